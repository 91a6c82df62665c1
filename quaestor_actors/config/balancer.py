"""Loads quaestor.loadbalancer.config.yml, which configures the balancer and external services."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

from quaestor_actors.config.agent_spec import build_agent_spec
from quaestor_actors.config.checks.certificate import check_ca_file, check_client_tls, check_server_certificate
from quaestor_actors.config.checks.ports import (
    PortClaim,
    check_port_conflicts,
    check_port_count,
    is_same_host,
    list_port_claims,
    normalize_host_name,
)
from quaestor_actors.config.context import LoadContext
from quaestor_actors.config.digest import compute_config_digest
from quaestor_actors.config.discovery import read_dns_section, read_xds_section
from quaestor_actors.config.files import ConfigFiles, open_config_files
from quaestor_actors.config.keys.agents import AgentSection, read_agents
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.original_project import translate_legacy_keys
from quaestor_actors.config.keys.sections import ConfigSection, read_entries, read_section
from quaestor_actors.config.loaded import LoadedClusterConfig
from quaestor_actors.config.metrics import read_metrics_section
from quaestor_actors.config.services import read_services_section, warn_of_unknown_services
from quaestor_actors.config.store import (
    ETCD_CLIENT_KEYS,
    ETCD_MEMBER_KEYS,
    build_etcd_store_spec,
    check_etcd_hosts,
    list_external_etcd_addresses,
    reject_misplaced_etcd_keys,
)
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

    from quaestor_actors.core.configuration import Configuration

_SERVICE_LOCATION_KEYS = frozenset(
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
"""The keys of an agent that say where its services are and how to connect to them.

The other keys concern its processes and their health checks.
"""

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
    }
)


_BUILTIN_RANKINGS = frozenset({"least_loaded", "original"})

_NO_MODULE_EXIT_CODE = 3
"""The exit code of `adapters.balancing.ranking_plugin` when it cannot find the plugin's module."""

_RANKING_TEST_TIMEOUT_S = 10.0
"""The seconds allowed for importing and testing a user's ranking plugin.

No import should take that long.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerFile:
    """The parsed contents of the load balancer's configuration file."""

    section: ConfigSection[LoadBalancerKeys]
    """Its `loadBalancerConfig`."""
    spec: BalancerSpec
    """The balancer's specification, with the default for every key that has an error."""
    stores: tuple[tuple[PlaceInFile, StoreSpec], ...]
    """The etcd clusters that may hold the registry, each with its position in the file, in file order."""
    metrics: MetricsSpec | None
    """The metrics settings. Only a balancer that runs alone uses them."""
    service_places_in_file: Mapping[str, PlaceInFile]
    """The position in the file of each service name under `services`."""
    agents: tuple[AgentSection, ...]
    gateways: Mapping[str, ConfigSection[GatewayKeys]]


def read_balancer_file(
    file: Path, files: ConfigFiles, *, report: ConfigReport, environ: Mapping[str, str]
) -> BalancerFile | None:
    """Read the balancer's file and report its errors, or return None if it has no usable YAML.

    A file with errors is read as far as possible.
    """
    root = files.load_expanded_document(file, report, environ=environ)
    if root is None:
        return None
    root = translate_legacy_keys(root, report, starts_agents=False)
    entries = read_entries(root, ("loadBalancerConfig", "agents", "clusterConfig"), report=report, path="")
    entries = {key: entry for key, entry in entries.items() if not is_null(entry.value_node)}
    agents = read_agents(entries.get("agents"), report)
    is_cluster_file = "clusterConfig" in entries
    if is_cluster_file:
        agents = tuple(agent for agent in agents if agent.agent_type in {"", WORKER, KEY_VALUE_STORE})
    for agent in agents:
        _check_external_agent(agent, report, is_cluster_file=is_cluster_file)
    config = entries.get("loadBalancerConfig")
    place = locate_node(root, "loadBalancerConfig") if config is None else config.value_place
    node = None if config is None else config.value_node
    section = read_section(node, LoadBalancerKeys, report=report, place=place)
    context = LoadContext(
        directory=files.absolute_config_directory, links=files.symlink_targets, environ=environ, report=report
    )
    return read_balancer_section(section, agents, context)


def read_balancer_section(
    section: ConfigSection[LoadBalancerKeys], agents: tuple[AgentSection, ...], context: LoadContext
) -> BalancerFile:
    """Read the `loadBalancerConfig` section, and report its errors.

    Args:
        section: the keys of `loadBalancerConfig`.
        agents: the external services that the file names.
        context: the surroundings, and the report.
    """
    directory, report = context.directory, context.report
    certificate, key = check_server_certificate(section, directory=directory, report=report)
    ca_file = check_ca_file(section, section.keys.ca_certificate_file, directory=directory, report=report)
    _check_mutual_tls(section, report)
    _check_ranking_plugin(section, report)
    metrics, claims_of_metrics = read_metrics_section(section, report)
    xds, claims_of_xds = read_xds_section(section, report)
    dns, claims_of_dns = read_dns_section(section, report)
    _check_balancer_port_conflicts(section, agents, report, (*claims_of_metrics, *claims_of_xds, *claims_of_dns))
    services, service_places, gateways = read_services_section(section, report)
    spec = build_spec(
        BalancerSpec,
        section.keys,
        certificate=certificate,
        private_key_file=key,
        ca_certificate_file=ca_file,
        xds=xds,
        dns=dns,
        services=services,
        agents=tuple(_build_external_agent_spec(agent, ca_file, context) for agent in agents),
    )
    stores = tuple(
        (
            agent.agent_name_position,
            build_etcd_store_spec(agent, list_external_etcd_addresses(agent), read.tls, context),
        )
        for agent, read in zip(agents, spec.agents, strict=True)
        if agent.agent_type == KEY_VALUE_STORE
    )
    return BalancerFile(
        section=section,
        spec=spec,
        stores=stores,
        metrics=metrics,
        service_places_in_file=service_places,
        agents=agents,
        gateways=gateways,
    )


def warn_of_unknown_workers(
    file: BalancerFile | None, managed_claims: Iterable[PortClaim], report: ConfigReport
) -> None:
    """Warn of each `Worker` address in the balancer's file at which the cluster runs no service."""
    known = {(own.port, normalize_host_name(own.host_name)) for own in managed_claims}
    workers = () if file is None else (agent for agent in file.agents if agent.agent_type == WORKER)
    for worker in list_port_claims(workers):
        is_known = (worker.port, normalize_host_name(worker.host_name)) in known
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


def _check_ranking_plugin(section: ConfigSection[LoadBalancerKeys], report: ConfigReport) -> None:
    """Test the user's own algorithm for ranking locations, and report an error if it fails.

    The test runs in a separate process, because the plugin is the user's code.
    """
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
            timeout=_RANKING_TEST_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        message = f"{section.keys.ranking} takes longer than {_RANKING_TEST_TIMEOUT_S:g} s to import and rank"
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
        report.add_missing_prerequisite(place, why)
    else:
        report.add_error(place, why)


def _check_external_agent(agent: AgentSection, report: ConfigReport, *, is_cluster_file: bool) -> None:
    """Validate an agent in the balancer's configuration file, and warn of keys that the balancer ignores.

    With `is_cluster_file`, the file also configures a cluster, which may need those keys, so they get no warning.
    """
    section = agent.parsed_section
    if "processCount" in section.entries:
        check_port_count(agent, report)
    reject_misplaced_etcd_keys(agent, report)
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
            report.warn(agent.agent_name_position, message)
    used = _SERVICE_LOCATION_KEYS if agent.agent_type == KEY_VALUE_STORE else _SERVICE_LOCATION_KEYS | ETCD_MEMBER_KEYS
    for key in () if is_cluster_file else section.entries.keys() - used:
        why = "always checks services by gRPC" if key in _PROBE_KEYS else "starts no process"
        report.warn(section.entries[key].key_place, f"has no effect here; the balancer {why}")


def _check_balancer_port_conflicts(
    section: ConfigSection[LoadBalancerKeys],
    agents: tuple[AgentSection, ...],
    report: ConfigReport,
    others: tuple[PortClaim, ...],
) -> None:
    own = []
    if "port" not in section.invalid_keys:
        keys = section.keys
        own = [
            PortClaim(program_label="the load balancer", host_name=keys.host_name, port=keys.port, place=section.place)
        ]
    # With `hosts` the ports belong to those hosts.
    here = (agent for agent in agents if not agent.parsed_section.keys.hosts)
    check_port_conflicts([*own, *others, *list_port_claims(here)], report=report, is_same_interface=is_same_host)


def _build_external_agent_spec(agent: AgentSection, ca_file: str | None, context: LoadContext) -> AgentSpec:
    count = len(agent.parsed_section.keys.ports)
    tls = check_client_tls(agent, default_ca_file=ca_file, directory=context.directory, report=context.report)
    return build_agent_spec(agent, process_count=count, environ=context.environ, tls=tls)


def load_standalone_balancer(
    directory: Path, *, environ: Mapping[str, str], is_tolerant: bool = False, previous: Configuration | None = None
) -> LoadedClusterConfig:
    """Load the configuration of a standalone balancer, which serves external services only.

    The result is a cluster without members.

    Args:
        directory: the directory of the file.
        environ: the environment of this process.
        is_tolerant: run the parts that can run. Something that this machine lacks for one part is then only a warning.
        previous: load this configuration, whatever is in the directory now.

    Raises:
        ConfigError: with all errors, in file order.
    """
    files = open_config_files(directory, previous)
    file = files.find_main_file(LOAD_BALANCER_FILE)
    report = ConfigReport(file=str(file), is_tolerant=is_tolerant, assumed_links=files.assumed_links)
    files.warn_of_unread_files(file, LOAD_BALANCER_FILE, report)
    balancer = read_balancer_file(file, files, report=report, environ=environ)
    for gateway in () if balancer is None else balancer.gateways.values():
        report.add_error(gateway.place, "a balancer without a cluster starts no process; use `quaestor cluster`")
    if report.errors or balancer is None:
        raise ConfigError(report.list_sorted_errors())
    named = (agent for agent in balancer.agents if agent.agent_type == WORKER)
    warn_of_unknown_services(balancer.service_places_in_file, named, report, has_etcd=bool(balancer.stores))
    workers = (agent for agent in balancer.spec.agents if agent.agent_type == WORKER)
    spec = ClusterSpec(
        name=f"loadbalancer-{balancer.spec.port}",
        balancer=balancer.spec,
        static_agents=tuple(agent for agent in workers if not agent.exclude_from_registry),
        stores=tuple(store for _, store in balancer.stores),
        metrics=balancer.metrics,
        digest=compute_config_digest(filter(None, [files.unexpanded_yaml_by_file[file]])),
    )
    if not spec.static_agents and not spec.stores:
        message = f"no {WORKER} agent is registered, so only services that register themselves are balanced"
        report.warn(PlaceInFile(line=1, column=1, key_path="agents"), message)
    return LoadedClusterConfig(
        spec=spec,
        files=(file,),
        configuration=files.build_configuration(spec.digest),
        warnings=report.list_warning_lines(),
    )
