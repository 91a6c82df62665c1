"""Turns the `gateway` of the services on one port into an agent, whose one member runs `quaestor_actors.gateway`.

As a member, it is supervised and replaced like any other, and keeps running while quaestor restarts.
"""

from __future__ import annotations

import json
import shlex
import sys
from dataclasses import fields, replace
from itertools import combinations
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.checks.certificate import check_client_tls, try_handshake
from quaestor_actors.config.checks.ports import may_share_interface
from quaestor_actors.config.checks.registered_host import belongs_in_registry, is_wildcard
from quaestor_actors.config.keys.agents import AgentSection
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.sections import ConfigSection
from quaestor_actors.config.keys.value_rules import find_name_error
from quaestor_actors.config.yaml.nodes import find_value
from quaestor_actors.config.yaml.report import ConfigReport
from quaestor_actors.core.gateway import COMMAND, GatewaySpec, has_routes, name_shared_gateway
from quaestor_actors.core.gateway_routes import REST, list_routes
from quaestor_actors.core.keys.agent import AgentKeys
from quaestor_actors.core.location import is_loopback, join_address
from quaestor_actors.core.probe import AUTO_PATH, HEALTH_PATHS, ProbeKind
from quaestor_actors.core.spec import StopSignalTarget
from quaestor_actors.util import records

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence
    from pathlib import Path

    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.core.keys.balancer import GatewayKeys
    from quaestor_actors.core.spec import BalancerSpec

WATCHDOG_S: Final = 30.0
LAST_ANSWER_S: Final = 45.0
NEXT_CALL_S: Final = 60.0
"""By default, a request may wait for a call that takes all of `maxCallSeconds`, and for so much longer."""

_FIRST_FIELDS: Final = 10
"""Those of `GatewaySpec` in 0.5.0."""


def build_gateways(
    gateways: Mapping[str, ConfigSection[GatewayKeys]],
    balancer: BalancerSpec,
    agents: Sequence[AgentSection],
    *,
    own_address: str | None,
    addresses: Mapping[str, str],
    ca_file: str | None,
    directory: Path,
    report: ConfigReport,
) -> Iterator[AgentSection]:
    """Each runs on the hosts that have a balancer.

    If the cluster has several hosts, `own_address` is that of this one, and `addresses` are those of all, by name.
    """
    beside = next(each for each in agents if each.is_builtin_balancer)
    host = (own_address or "localhost") if is_wildcard(balancer.host_name) else balancer.host_name
    with_balancer = [at for name, at in addresses.items() if not beside.hosts or name in beside.hosts]
    ports: dict[int, dict[GatewaySpec, ConfigSection[GatewayKeys]]] = {}
    for name, section in gateways.items():
        scope, service = name.split("/", 1) if "/" in name else ("", name)
        if "{" in section.keys.host:
            report.add_error(section.locate_key("host"), "takes no placeholder; write 0.0.0.0 for all addresses")
            continue
        if problem := try_handshake(balancer, host, report):
            report.add_error(section.place, f"could not connect to the balancer: {problem}")
        workers = _list_workers(name, agents)
        if not scope and not any(each.keys.service_names for each in agents):
            report.warn(section.place, f"no agent offers this service; give one serviceNames: [{service}]")
        if workers and all(each.keys.probe is ProbeKind.GRPC for each in workers):
            report.warn(section.place, f"forwards only HTTP/1.1, but {workers[0].agent_type} has probe grpc")
        if section.keys.strip_prefix and section.keys.path_prefix is None:
            report.warn(section.locate_key("stripPrefix"), "has no effect without pathPrefix")
        # The agent's own check reports the errors of these files.
        ignored = ConfigReport(file="", assumed_links=report.assumed_links)
        with_tls = (each for each in workers if each.keys.use_tls)
        files = (
            check_client_tls(each, default_ca_file=ca_file, directory=directory, report=ignored) for each in with_tls
        )
        limits = [each.keys.max_call_seconds or 0.0 for each in workers]
        max_call_s, max_wait_s = max(limits, default=0.0), section.keys.max_wait_seconds
        paths = [each.keys.probe_path for each in workers if each.keys.probe is ProbeKind.HTTP]
        startup_s = max((each.keys.startup_wait_seconds for each in workers), default=max_wait_s)
        spec = build_spec(
            GatewaySpec,
            section.keys,
            port=section.keys.port or 0,
            max_wait_s=max_wait_s if "maxWaitSeconds" in section.entries else max(max_wait_s, max_call_s + NEXT_CALL_S),
            # The gateway does not know which agent a member belongs to.
            max_call_s=max_call_s if limits and all(limits) else None,
            probe_paths=tuple(sorted({at for each in paths for at in (HEALTH_PATHS if each == AUTO_PATH else [each])})),
            cancels_on_disconnect=balancer.find_service(name).cancels_on_disconnect,
            loading_s=startup_s if section.keys.retry_when_not_ready else 0.0,
            path_prefix=section.keys.path_prefix and section.keys.path_prefix.removesuffix("/"),
            service=service,
            scope=scope,
            balancer=join_address(host, balancer.port),
            balancer_tls=balancer.own_client_tls,
            member_tls=next(files, None),
        )
        spec = _add_storing(spec, section, balancer, own_address, with_balancer, report)
        ports.setdefault(spec.port, {})[spec] = section
    for sections in (each for port in ports.values() for each in _group_by_gateway(port, report)):
        first, section = next(iter(sections.items()))
        is_routed = has_routes(sections)
        agent_type = name_shared_gateway(first.port) if is_routed else f"{first.name.replace('/', '-')}-gateway"
        if problem := _explain_name(agent_type, agents):
            report.add_error(section.place, f"would be the agent {agent_type}, but {problem}")
        else:
            built = _build_section(list(sections), section)
            yield replace(beside, section=built, agent_type=agent_type, place=section.place)


def mark_http_services(
    balancer: BalancerSpec, with_gateway: Collection[str], agents: Sequence[AgentSection]
) -> BalancerSpec:
    def is_http(name: str) -> bool:
        probes = (each.keys.probe for each in _list_workers(name, agents))
        return name in with_gateway and ProbeKind.GRPC not in probes

    return replace(balancer, services=tuple(replace(each, is_http=is_http(each.name)) for each in balancer.services))


def find_gateways(config: yaml.Node) -> list[yaml.Node]:
    """Return the value of each `gateway` in a `loadBalancerConfig` that has not been checked."""
    services = find_value(config, "services")
    pairs = services.value if isinstance(services, yaml.MappingNode) else []
    return [gateway for _, each in pairs if (gateway := find_value(each, "gateway")) is not None]


def refuse_gateways(config: KeyEntry, report: ConfigReport) -> None:
    """For the `loadBalancerConfig` of a cluster without a balancer, which is not read otherwise."""
    if find_gateways(config.value_node):
        report.add_error(config.key_place, "a gateway needs the balancer; add `LoadBalancer: {}` to the agents")


def _add_storing(
    spec: GatewaySpec,
    section: ConfigSection[GatewayKeys],
    balancer: BalancerSpec,
    own_address: str | None,
    addresses: Sequence[str],
    report: ConfigReport,
) -> GatewaySpec:
    """Add what only a gateway with `async` needs, so that no other is replaced when that changes."""
    if not spec.is_async:
        for key in sorted(section.entries.keys() & {"keepSeconds", "maxStoredMegabytes"}):
            report.warn(section.locate_key(key), "has no effect without `async: true`")
        return spec
    others = sorted(join_address(each, balancer.port) for each in addresses if each != own_address)
    if own_address and others and is_loopback(balancer.host_name) and balancer.host_name != own_address:
        text = f"other hosts ask for stored requests at the balancer, but that listens on {balancer.host_name}"
        report.add_error(section.locate_key("async"), f"{text}; remove its hostName")
    return replace(
        spec, max_waiting_calls=balancer.find_service(spec.name).max_waiting_calls, other_balancers=tuple(others)
    )


def _group_by_gateway(
    sections: Mapping[GatewaySpec, ConfigSection[GatewayKeys]], report: ConfigReport
) -> list[Mapping[GatewaySpec, ConfigSection[GatewayKeys]]]:
    """The services of a port have one gateway, unless they have no routes and listen on different addresses."""
    hosts = combinations((each.host for each in sections), 2)
    if not has_routes(sections) and not any(may_share_interface(*two) for two in hosts):
        return [{spec: section} for spec, section in sections.items()]
    first, owners = next(iter(sections)), dict[tuple[str, str], GatewaySpec]()
    for spec, section in sections.items():
        if spec.host != first.host:
            text = f"{spec.name} listens on {spec.host}, but {first.name} on {first.host}, and both on port {spec.port}"
            report.add_error(section.locate_key("host"), f"{text}; give them the same host, or different ports")
        for key, value in list_routes(spec.models, spec.path_prefix):
            if (owner := owners.setdefault((key, value), spec)) is spec:
                continue
            both = f"both {owner.name} and {spec.name}"
            if value == REST:
                text = f"{both} take the rest of port {spec.port}; give one models, a pathPrefix or another port"
            else:
                text = f"{value} leads to {both} on port {spec.port}; keep it for only one of them"
            report.add_error(section.locate_key(key if key in section.entries else "port"), text)
        if spec.path_prefix == "/v1" and any(each.models for each in sections if each is not spec):
            report.warn(
                section.locate_key("pathPrefix"), "takes all requests of OpenAI's clients, whatever their model"
            )
    return [sections]


def _list_workers(service: str, agents: Sequence[AgentSection]) -> list[AgentSection]:
    return [each for each in agents if belongs_in_registry(each) and service in each.keys.service_names]


def _explain_name(name: str, agents: Sequence[AgentSection]) -> str:
    if any(each.agent_type.lower() == name.lower() for each in agents):
        return "another has that name; rename that one"
    return "that is no valid name; give the service a shorter, plain one" if find_name_error(name) else ""


def _build_argument(spec: GatewaySpec) -> str:
    """A gateway is replaced when its argument changes. So a key that 0.5.0 lacks is left out unless it is set."""
    settings = records.encode(spec)
    for field in fields(spec)[_FIRST_FIELDS:]:
        if getattr(spec, field.name) == field.default:
            del settings[field.name]
    return json.dumps(settings, separators=(",", ":"))


def _build_section(specs: Sequence[GatewaySpec], gateway: ConfigSection[GatewayKeys]) -> ConfigSection[AgentKeys]:
    keys = AgentKeys(
        executable_path=sys.executable,
        command_line_arguments=f"{COMMAND} {shlex.join(map(_build_argument, specs))}",
        host_name=specs[0].host,
        ports=(specs[0].port,),
        # A check from outside would adopt any other server on the port.
        probe=ProbeKind.NOTIFY,
        watchdog_seconds=WATCHDOG_S,
        startup_wait_seconds=WATCHDOG_S,
        # Beside its successor, it still serves the requests that wait.
        max_shutdown_time_seconds=max(each.max_wait_s + (each.max_call_s or 0) for each in specs) + LAST_ANSWER_S,
        # Its other processes search the bodies of those requests.
        stop_signal_target=StopSignalTarget.MAIN if has_routes(specs) else StopSignalTarget.GROUP,
    )
    port = gateway.entries["port"]
    node = port.value_node
    ports = replace(port, value_node=yaml.SequenceNode(node.tag, [node], node.start_mark, node.end_mark))
    return ConfigSection(keys=keys, entries={"ports": ports}, invalid_keys=frozenset(), place=gateway.place)
