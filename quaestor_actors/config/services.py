"""Reads `services` of `loadBalancerConfig`, which has the balancing settings of each service."""

from __future__ import annotations

from dataclasses import replace
from difflib import get_close_matches
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.agent_hosts import resolve_hosts
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.messages import suggest_name
from quaestor_actors.config.keys.sections import ConfigSection
from quaestor_actors.config.servers import check_packages, read_server
from quaestor_actors.core.keys.balancer import BalancingKeys, GatewayKeys, LoadBalancerKeys
from quaestor_actors.core.spec import ServiceSpec

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from quaestor_actors.config.hosts import ConfiguredHosts
    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile

_TYPO_SIMILARITY: Final = 0.8
"""`Greter` and `Greeter` are more similar than this."""

_QUEUE_KEYS: Final = frozenset({"order", "maxWaitingCalls", "cancelOnDisconnect", "badInputSeconds", "queueHosts"})
_GATEWAY_PACKAGES: Final = ("aiohttp", "httptools", "uvloop")
_MODEL_PACKAGES: Final = ("msgspec", "python-multipart")


def read_services(
    balancer: ConfigSection[LoadBalancerKeys], report: ConfigReport
) -> tuple[
    tuple[ServiceSpec, ...], dict[str, PlaceInFile], dict[str, ConfigSection[GatewayKeys]], dict[str, KeyEntry | None]
]:
    """Return the services' settings, their places in the file, their gateways, and their keys `queueHosts`.

    The settings are sorted by name, and services that have only default values are left out. Thus reordering the
    services, or writing out a default, does not count as a change of the configuration.
    """
    services, places, gateways, queue_hosts = [], {}, {}, {}
    for name, place, section in sorted(balancer.read_named("services", BalancingKeys, report)):
        keys = section.keys
        if keys.affinity_key is not None and keys.same_host_first:
            message = "contradicts affinityKey, which chooses the same member from every host; remove one of them"
            report.add_error(section.locate_key("sameHostFirst"), message)
        if keys.queue and (keys.affinity_key is not None or keys.same_host_first):
            other = "sameHostFirst" if keys.same_host_first else "affinityKey"
            message = f"contradicts {other}: a queue gives each call to the first free member; remove one of them"
            report.add_error(section.locate_key("queue"), message)
        elif keys.queue and balancer.keys.frontends != 1:
            report.add_error(section.locate_key("queue"), "a queue is kept by one process; remove frontends")
        for key in () if keys.queue else sorted(section.entries.keys() & _QUEUE_KEYS):
            report.warn(section.entries[key].key_place, "has no effect without queue: true")
        if "xdsRetries" in section.entries and balancer.lacks("xds"):
            report.warn(section.entries["xdsRetries"].key_place, "has no effect without xds in loadBalancerConfig")
        gateway = read_server(section, "gateway", GatewayKeys, report, port=8000, packages=_GATEWAY_PACKAGES)
        packages = _MODEL_PACKAGES if gateway and gateway.keys.models else ()
        if gateway and gateway.keys.port and check_packages("gateway", packages, gateway.locate_key("models"), report):
            gateways[name] = gateway
        if gateway and not keys.queue and "queue" not in section.invalid_keys:
            report.add_error(section.entries["gateway"].key_place, "needs the service's queue; add queue: true")
        queue_hosts[name] = section.get_valid_entry("queueHosts")
        cancels = keys.cancel_on_disconnect or (gateway is not None and gateway.keys.cancel_on_disconnect)
        service = build_spec(ServiceSpec, keys, name=name, order=keys.order.value, cancels_on_disconnect=cancels)
        places[name] = place
        if service != ServiceSpec(name=name):
            services.append(service)
    return tuple(services), places, gateways, queue_hosts


def resolve_queue_hosts(
    service: ServiceSpec, entry: KeyEntry | None, balancer: AgentSection, hosts: ConfiguredHosts, report: ConfigReport
) -> ServiceSpec:
    """Return the service with its `queueHosts` as `clusterConfig` spells them. `balancer` is the agent."""
    if entry is None:
        return service
    if not hosts.has_hosts_key:
        report.add_error(entry.key_place, "clusterConfig has no hosts; add them there, or remove this")
        return service
    names = resolve_hosts(entry, service.queue_hosts, hosts, report)
    for name in (each for each in names if balancer.hosts and each not in balancer.hosts):
        report.add_error(entry.value_place, f"{name} runs no balancer; add it to the hosts of {balancer.agent_type}")
    return replace(service, queue_hosts=names)


def warn_of_unknown_services(
    places: Mapping[str, PlaceInFile], agents: Iterable[AgentSection], report: ConfigReport, *, has_etcd: bool
) -> None:
    """Warn of settings for a service that probably does not exist.

    With etcd, other clusters may offer any service, so only a name that resembles a typing error is suspect.
    """
    registering = [agent.section for agent in agents if not agent.keys.exclude_from_service_registry]
    offered = sorted({name for section in registering for name in section.keys.service_names})
    # Without any such agent, all services register themselves.
    if not offered or any("serviceNames" in section.invalid_keys for section in registering):
        return
    without_settings = [name.lower() for name in offered if name not in places]
    for name, place in places.items():
        # The services of agents have no scope.
        if name in offered or "/" in name:
            continue
        if not has_etcd or get_close_matches(name.lower()[:100], without_settings, n=1, cutoff=_TYPO_SIMILARITY):
            other = "another cluster offers it, or it registers itself" if has_etcd else "it registers itself"
            hint = suggest_name(name, offered)
            report.warn(place, f"no agent offers this service ({hint}); the keys have no effect unless {other}")
