"""Loads quaestor.loadbalancer.config.yml, which configures the balancer and external services."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

from quaestor_actors.config.agent_spec import build_agent_spec
from quaestor_actors.config.checks.agent_keys import ETCD_CLIENT_KEYS, ETCD_MEMBER_KEYS, reject_etcd_keys
from quaestor_actors.config.checks.certificate import check_ca_file, check_client_tls, check_server_tls
from quaestor_actors.config.checks.ports import (
    PortClaim,
    check_conflicts,
    check_port_count,
    is_same_host,
    list_claims,
    normalize_host,
)
from quaestor_actors.config.context import LoadContext
from quaestor_actors.config.digest import compute_config_digest
from quaestor_actors.config.files import ConfigFiles, open_files
from quaestor_actors.config.keys.agents import AgentSection, read_agents
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.original_project import translate_legacy
from quaestor_actors.config.keys.sections import ConfigSection, read_entries, read_section
from quaestor_actors.config.loaded import LoadedClusterConfig
from quaestor_actors.config.servers import read_dns, read_metrics, read_xds
from quaestor_actors.config.services import read_services, warn_of_unknown_services
from quaestor_actors.config.store import build_store, check_etcd_hosts, list_endpoints
from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile, locate_node
from quaestor_actors.config.yaml.values import is_null
from quaestor_actors.core.configuration import LOAD_BALANCER_FILE
from quaestor_actors.core.keys.balancer import GatewayKeys, LoadBalancerKeys
from quaestor_actors.core.location import join_address
from quaestor_actors.core.spec import (
    KEY_VALUE_STORE,
    WORKER,
    AgentSpec,
    BalancerSpec,
    ClusterSpec,
    MetricsSpec,
    StoreSpec,
)
from quaestor_actors.errors import ConfigError
from quaestor_actors.util import running_code
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from pathlib import Path

    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.core.configuration import Configuration

_LOCATION_KEYS = frozenset(
    {
        "agentType",
        "processCount",
        "ports",
        "hostName",
        "useTLS",
        "clientCertificate",
        "clientPrivateKeyFile",
        "caCertificateFile",
        "serviceNames",
        "excludeFromServiceRegistry",
        *ETCD_CLIENT_KEYS,
    }
)
"""The keys of an agent that say where its services are and how to connect to them."""

_PROBE_KEYS = frozenset(
    {
        "probe",
        "probePath",
        "probeCommand",
        "probeIntervalSeconds",
        "probeTimeoutSeconds",
        "failureThreshold",
        "maxBusySeconds",
        "watchdogSeconds",
        "notifyAccess",
        "notifySocket",
    }
)


_BUILTIN_RANKINGS = frozenset({"least_loaded", "original"})

_NO_MODULE_EXIT_CODE = 3
"""The exit code of `adapters.balancing.ranking_plugin` when it cannot find the plugin's module."""

_RANKING_TIMEOUT_S = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerFile:
    section: ConfigSection[LoadBalancerKeys]
    """Its `loadBalancerConfig`."""
    spec: BalancerSpec
    """It has the default for every key with an error."""
    stores: tuple[tuple[PlaceInFile, StoreSpec], ...]
    metrics: MetricsSpec | None
    """Only a balancer that runs alone uses them."""
    service_places: Mapping[str, PlaceInFile]
    agents: tuple[AgentSection, ...]
    gateways: Mapping[str, ConfigSection[GatewayKeys]]
    queue_hosts: Mapping[str, KeyEntry | None]


def read_balancer_file(
    file: Path, files: ConfigFiles, *, report: ConfigReport, environ: Mapping[str, str]
) -> BalancerFile | None:
    """Return None if the file has no usable YAML. A file with errors is read as far as possible."""
    root = files.load(file, report, environ=environ)
    if root is None:
        return None
    root = translate_legacy(root, report, starts_agents=False)
    entries = read_entries(root, ("loadBalancerConfig", "agents", "clusterConfig"), report=report, path="")
    entries = {key: entry for key, entry in entries.items() if not is_null(entry.value_node)}
    agents = read_agents(entries.get("agents"), report)
    is_cluster_file = "clusterConfig" in entries
    if is_cluster_file:
        agents = tuple(agent for agent in agents if agent.agent_type in {"", WORKER, KEY_VALUE_STORE})
    for agent in agents:
        _check_agent(agent, report, is_cluster_file=is_cluster_file)
    config = entries.get("loadBalancerConfig")
    place = locate_node(root, "loadBalancerConfig") if config is None else config.value_place
    node = None if config is None else config.value_node
    section = read_section(node, LoadBalancerKeys, report=report, place=place)
    context = LoadContext(directory=files.folder, links=files.links, environ=environ, report=report)
    return read_balancer_section(section, agents, context)


def read_balancer_section(
    section: ConfigSection[LoadBalancerKeys], agents: tuple[AgentSection, ...], context: LoadContext
) -> BalancerFile:
    """Read `loadBalancerConfig`. `agents` are the external services that its file names."""
    directory, report = context.directory, context.report
    certificate, key = check_server_tls(section, directory=directory, report=report)
    ca_file = check_ca_file(section, section.keys.ca_certificate_file, directory=directory, report=report)
    _check_mutual_tls(section, report)
    _check_ranking(section, report)
    metrics, metrics_claims = read_metrics(section, report)
    xds, xds_claims = read_xds(section, report)
    dns, dns_claims = read_dns(section, report)
    _check_ports(section, agents, report, (*metrics_claims, *xds_claims, *dns_claims))
    services, service_places, gateways, queue_hosts = read_services(section, report)
    spec = build_spec(
        BalancerSpec,
        section.keys,
        certificate=certificate,
        private_key_file=key,
        ca_certificate_file=ca_file,
        xds=xds,
        dns=dns,
        services=services,
        agents=tuple(_build_agent(agent, ca_file, context) for agent in agents),
    )
    stores = tuple(
        (agent.place, build_store(agent, list_endpoints(agent), read.tls, context))
        for agent, read in zip(agents, spec.agents, strict=True)
        if agent.agent_type == KEY_VALUE_STORE
    )
    return BalancerFile(
        section=section,
        spec=spec,
        stores=stores,
        metrics=metrics,
        service_places=service_places,
        agents=agents,
        gateways=gateways,
        queue_hosts=queue_hosts,
    )


def warn_of_unknown_workers(
    file: BalancerFile | None, managed_claims: Iterable[PortClaim], report: ConfigReport
) -> None:
    """Warn of each `Worker` address in the balancer's file at which the cluster runs no service."""
    known = {(own.port, normalize_host(own.host_name)) for own in managed_claims}
    workers = () if file is None else (agent for agent in file.agents if agent.agent_type == WORKER)
    for worker in list_claims(workers):
        is_known = (worker.port, normalize_host(worker.host_name)) in known
        if not is_known and worker.place is not None:
            address = join_address(worker.host_name, worker.port)
            report.warn(worker.place, f"{address} is not balanced; the cluster runs no such service")


def _check_mutual_tls(section: ConfigSection[LoadBalancerKeys], report: ConfigReport) -> None:
    if not section.keys.enforce_mutual_tls:
        return
    if "certificate" not in section.entries and "privateKeyFile" not in section.entries:
        report.add_error(section.locate_key("enforceMutualTls"), "needs certificate and privateKeyFile; name both")
    elif section.keys.ca_certificate_file is None and "caCertificateFile" not in section.invalid_keys:
        message = "without caCertificateFile every client with a certificate from any public CA may connect"
        report.warn(section.locate_key("enforceMutualTls"), message)


def _check_ranking(section: ConfigSection[LoadBalancerKeys], report: ConfigReport) -> None:
    """Try the user's own ranking. It is the user's code, so another process runs it."""
    if "ranking" in section.invalid_keys or section.keys.ranking in _BUILTIN_RANKINGS:
        return
    place = section.locate_key("ranking")
    # The balancer does not load rankings from the current directory, either.
    command = [*running_code.build_module_command("quaestor_actors.adapters.ranking_plugin"), section.keys.ranking]
    try:
        trial = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            timeout=_RANKING_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        message = f"{section.keys.ranking} takes longer than {_RANKING_TIMEOUT_S:g} s to import and rank"
        report.add_error(place, message, may_be_temporary=True)
        return
    if trial.returncode == 0:
        return
    output = trial.stderr.decode(errors="replace").strip().splitlines()
    why = (
        output[-1]
        if trial.returncode in {1, _NO_MODULE_EXIT_CODE} and output
        else f"the process exited with code {trial.returncode} while it imported the ranking"
    )
    if trial.returncode == _NO_MODULE_EXIT_CODE:
        # The balancer ranks by least_loaded until its next start.
        report.add_lack(place, why)
    else:
        report.add_error(place, why)


def _check_agent(agent: AgentSection, report: ConfigReport, *, is_cluster_file: bool) -> None:
    """A file that also configures a cluster may need the keys that the balancer ignores, so they get no warning."""
    section = agent.section
    if "processCount" in section.entries:
        check_port_count(agent, report)
    reject_etcd_keys(agent, report)
    match agent.agent_type:
        case "":
            return
        case "Worker":
            if not section.keys.ports and "ports" not in section.invalid_keys:
                report.add_error(
                    section.locate_key("ports"), f"ports is missing; name the ports on which {WORKER} listens"
                )
        case "KeyValueStore":
            check_etcd_hosts(agent, report)
        case _:
            message = f"has no effect here; the balancer only uses {WORKER} and {KEY_VALUE_STORE} agents"
            report.warn(agent.place, message)
    used = _LOCATION_KEYS if agent.agent_type == KEY_VALUE_STORE else _LOCATION_KEYS | ETCD_MEMBER_KEYS
    for key in () if is_cluster_file else section.entries.keys() - used:
        why = "always checks services by gRPC" if key in _PROBE_KEYS else "starts no process"
        report.warn(section.entries[key].key_place, f"has no effect here; the balancer {why}")


def _check_ports(
    section: ConfigSection[LoadBalancerKeys],
    agents: tuple[AgentSection, ...],
    report: ConfigReport,
    others: tuple[PortClaim, ...],
) -> None:
    own = []
    if "port" not in section.invalid_keys:
        keys = section.keys
        own = [PortClaim(owner="the load balancer", host_name=keys.host_name, port=keys.port, place=section.place)]
    # With `hosts` the ports belong to those hosts.
    here = (agent for agent in agents if not agent.keys.hosts)
    check_conflicts([*own, *others, *list_claims(here)], report=report, is_same_interface=is_same_host)


def _build_agent(agent: AgentSection, ca_file: str | None, context: LoadContext) -> AgentSpec:
    count = len(agent.keys.ports)
    tls = check_client_tls(agent, default_ca_file=ca_file, directory=context.directory, report=context.report)
    return build_agent_spec(agent, process_count=count, environ=context.environ, tls=tls)


def load_standalone_balancer(
    directory: Path, *, environ: Mapping[str, str], is_tolerant: bool = False, previous: Configuration | None = None
) -> LoadedClusterConfig:
    """Load a balancer that serves only external services, as a cluster without members.

    The arguments are as for `load_cluster`.

    Raises:
        ConfigError: with all errors, in file order.
    """
    files = open_files(directory, previous)
    file = files.find_main(LOAD_BALANCER_FILE)
    report = ConfigReport(file=str(file), is_tolerant=is_tolerant, assumed_links=files.assumed_links)
    files.warn_of_unread(file, LOAD_BALANCER_FILE, report)
    balancer = read_balancer_file(file, files, report=report, environ=environ)
    for gateway in () if balancer is None else balancer.gateways.values():
        report.add_error(gateway.place, "a balancer without a cluster starts no process; use `quaestor cluster`")
    if report.errors or balancer is None:
        raise ConfigError(report.list_sorted_errors())
    named = (agent for agent in balancer.agents if agent.agent_type == WORKER)
    warn_of_unknown_services(balancer.service_places, named, report, has_etcd=bool(balancer.stores))
    workers = (agent for agent in balancer.spec.agents if agent.agent_type == WORKER)
    spec = ClusterSpec(
        name=f"loadbalancer-{balancer.spec.port}",
        balancer=balancer.spec,
        static_agents=tuple(agent for agent in workers if not agent.exclude_from_registry),
        stores=tuple(store for _, store in balancer.stores),
        metrics=balancer.metrics,
        digest=compute_config_digest(filter(None, [files.unexpanded[file]])),
    )
    if not spec.static_agents and not spec.stores:
        message = f"no {WORKER} agent is registered, so only services that register themselves are balanced"
        report.warn(PlaceInFile(line=1, column=1, key_path="agents"), message)
    return LoadedClusterConfig(
        spec=spec,
        files=(file,),
        configuration=files.build_configuration(spec.digest),
        warnings=report.list_warnings(),
    )
