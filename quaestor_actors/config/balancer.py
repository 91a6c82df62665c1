"""Loads quaestor.loadbalancer.config.yml: the balancer, and external services for it to balance."""

from __future__ import annotations

import subprocess
from dataclasses import dataclass
from typing import TYPE_CHECKING

from quaestor_actors.config.agent_spec import agent_spec
from quaestor_actors.config.checks.certificate import check_authorities, check_certificate, check_client_tls
from quaestor_actors.config.checks.ports import (
    Claim,
    check_claims,
    check_port_count,
    claims_of,
    host_key,
    on_same_host,
)
from quaestor_actors.config.digest import digest_of
from quaestor_actors.config.discovery import read_dns, read_xds
from quaestor_actors.config.files import ConfigFiles, FormerFiles
from quaestor_actors.config.keys.agents import AgentSection, read_agents
from quaestor_actors.config.keys.models import LoadBalancerKeys
from quaestor_actors.config.keys.original_project import with_current_keys
from quaestor_actors.config.keys.sections import Section, read_entries, read_section
from quaestor_actors.config.loaded import LoadedCluster
from quaestor_actors.config.metrics import read_metrics
from quaestor_actors.config.services import read_services, warn_of_unknown_services
from quaestor_actors.config.store import (
    OF_CLIENTS,
    OF_MEMBERS,
    check_hosts,
    check_store_keys,
    external_addresses,
    store_spec,
)
from quaestor_actors.config.yaml.report import Place, Report, place_of
from quaestor_actors.config.yaml.values import is_null
from quaestor_actors.core.configuration import LOAD_BALANCER_FILE
from quaestor_actors.core.location import ClientTls, join_address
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

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from pathlib import Path

    from quaestor_actors.core.configuration import Configuration

_OF_SERVICES = frozenset(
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
        *OF_CLIENTS,
    }
)
"""Keys of an agent that locate its services. The other keys concern its processes and their health checks."""

_OF_PROBES = frozenset(
    {
        "probe",
        "probePath",
        "probeCommand",
        "probeIntervalSeconds",
        "probeTimeoutSeconds",
        "failureThreshold",
        "maxBusySeconds",
    }
)


_OUR_RANKINGS = frozenset({"least_loaded", "original"})

_NO_MODULE = 3
"""Exit code of `adapters.balancing.ranking_plugin` when the module of a ranking is missing."""

_RANKING_TRIAL_S = 10.0
"""Longer than any import should take."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerFile:
    """The contents of the load balancer's file."""

    given: frozenset[str]
    """The keys of `loadBalancerConfig` in the file."""
    broken: frozenset[str]
    """The keys with a fault."""
    spec: BalancerSpec
    """Has the default for every key with a fault."""
    workers: tuple[Claim, ...]
    """The addresses of the file's `Worker` agents."""
    stores: tuple[tuple[Place, StoreSpec], ...]
    """The etcds that may hold the registry, each with its place, in file order."""
    metrics: MetricsSpec | None
    """Only a balancer that runs alone uses this."""
    metrics_place: Place
    service_places: Mapping[str, Place]
    """The place of each name in `services`."""
    agents: tuple[AgentSection, ...]


def read_balancer_file(
    file: Path, files: ConfigFiles, *, report: Report, environ: Mapping[str, str]
) -> BalancerFile | None:
    """Read one of the files as far as possible, and report its faults; None: it has no usable document."""
    root = files.resolved(file, report, environ=environ)
    if root is None:
        return None
    root = with_current_keys(root, report, is_run=False)
    entries = read_entries(root, ("loadBalancerConfig", "agents", "clusterConfig"), report=report, path="")
    entries = {key: entry for key, entry in entries.items() if not is_null(entry.node)}
    agents = read_agents(entries.get("agents"), report)
    is_clusters = "clusterConfig" in entries
    if is_clusters:
        agents = tuple(agent for agent in agents if agent.agent_type in {"", WORKER, KEY_VALUE_STORE})
    for agent in agents:
        _check_agent(agent, report, is_clusters=is_clusters)
    config = entries.get("loadBalancerConfig")
    place = place_of(root, "loadBalancerConfig") if config is None else config.value
    node = None if config is None else config.node
    section = read_section(node, LoadBalancerKeys, report=report, place=place)
    return read_balancer(section, agents=agents, folder=files.folder, report=report, environ=environ)


def read_balancer(
    section: Section[LoadBalancerKeys],
    *,
    agents: tuple[AgentSection, ...],
    folder: Path,
    report: Report,
    environ: Mapping[str, str],
) -> BalancerFile:
    """Read `loadBalancerConfig`; report its faults.

    Args:
        section: the keys of `loadBalancerConfig`.
        agents: the external services that the file names.
        folder: the folder in which relative paths start.
        report: takes the faults.
        environ: the environment of this process.
    """
    certificate, key = check_certificate(section, folder=folder, report=report)
    authorities = check_authorities(section, section.keys.ca_certificate_file, folder=folder, report=report)
    _check_mutual_tls(section, report)
    _check_ranking(section, report)
    metrics, claims_of_metrics = read_metrics(section, report)
    xds, claims_of_xds = read_xds(section, report)
    dns, claims_of_dns = read_dns(section, report)
    _check_ports(section, agents, report, (*claims_of_metrics, *claims_of_xds, *claims_of_dns))
    services, service_places = read_services(section, report)
    spec = BalancerSpec(
        host_name=section.keys.host_name,
        port=section.keys.port,
        frontends=section.keys.frontends,
        certificate=certificate,
        private_key_file=key,
        enforce_mutual_tls=section.keys.enforce_mutual_tls,
        response_timeout_s=section.keys.service_response_timeout_seconds,
        recently_used_timeout_s=section.keys.recently_used_timeout_seconds,
        ranking=section.keys.ranking,
        load_report_max_age_s=section.keys.load_report_max_age_seconds,
        ca_certificate_file=authorities,
        xds=xds,
        dns=dns,
        services=services,
        agents=tuple(
            _service_spec(
                agent,
                tls=check_client_tls(agent, authorities=authorities, folder=folder, report=report),
                environ=environ,
            )
            for agent in agents
        ),
    )
    return BalancerFile(
        given=frozenset(section.entries),
        broken=section.broken,
        spec=spec,
        workers=tuple(claims_of(agent for agent in agents if agent.agent_type == WORKER)),
        stores=_stores(agents, spec, folder=folder, environ=environ, report=report),
        metrics=metrics,
        metrics_place=section.place_of("metrics"),
        service_places=service_places,
        agents=agents,
    )


def _stores(
    agents: tuple[AgentSection, ...],
    spec: BalancerSpec,
    *,
    folder: Path,
    environ: Mapping[str, str],
    report: Report,
) -> tuple[tuple[Place, StoreSpec], ...]:
    return tuple(
        (
            agent.type_place,
            store_spec(agent, external_addresses(agent), tls=read.tls, folder=folder, environ=environ, report=report),
        )
        for agent, read in zip(agents, spec.agents, strict=True)
        if agent.agent_type == KEY_VALUE_STORE
    )


def warn_of_unknown_workers(file: BalancerFile | None, managed: Iterable[Claim], report: Report) -> None:
    """Warn of `Worker` agents in the balancer's file that the cluster does not run."""
    known = {(own.port, host_key(own.host_name)) for own in managed}
    for worker in () if file is None else file.workers:
        is_known = (worker.port, host_key(worker.host_name)) in known
        if not is_known and worker.place is not None:
            address = join_address(worker.host_name, worker.port)
            report.warn(worker.place, f"{address} is not balanced; the cluster runs no such service")


def _check_mutual_tls(section: Section[LoadBalancerKeys], report: Report) -> None:
    if not section.keys.enforce_mutual_tls:
        return
    if "certificate" not in section.entries and "privateKeyFile" not in section.entries:
        report.fault(section.place_of("enforceMutualTls"), "needs certificate and privateKeyFile; name both")
    elif section.keys.ca_certificate_file is None and "caCertificateFile" not in section.broken:
        message = "without caCertificateFile every client with a certificate from any public CA may connect"
        report.warn(section.place_of("enforceMutualTls"), message)


def _check_ranking(section: Section[LoadBalancerKeys], report: Report) -> None:
    """Try out a user's ranking in a separate process, because it runs the user's code."""
    if "ranking" in section.broken or section.keys.ranking in _OUR_RANKINGS:
        return
    place = section.place_of("ranking")
    # The balancer does not load rankings from the current directory, either.
    command = [*running_code.build_command("quaestor_actors.adapters.ranking_plugin"), section.keys.ranking]
    try:
        trial = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            timeout=_RANKING_TRIAL_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        report.fault(place, f"{section.keys.ranking} takes longer than {_RANKING_TRIAL_S:g} s to import and rank")
        return
    if trial.returncode == 0:
        return
    output = trial.stderr.decode(errors="replace").strip().splitlines()
    why = (
        output[-1]
        if trial.returncode in {1, _NO_MODULE} and output
        else f"the process exited with code {trial.returncode} while it imported the ranking"
    )
    if trial.returncode == _NO_MODULE:
        # The balancer ranks by least_loaded until its next start.
        report.lack(place, why)
    else:
        report.fault(place, why)


def _check_agent(agent: AgentSection, report: Report, *, is_clusters: bool) -> None:
    """Report the faults of an agent. `is_clusters`: the file is for a cluster, too, which may use the other keys."""
    section = agent.section
    if "processCount" in section.entries:
        check_port_count(agent, report)
    check_store_keys(agent, report)
    match agent.agent_type:
        case "":
            return
        case "Worker":
            if not section.keys.ports and "ports" not in section.broken:
                report.fault(section.place_of("ports"), f"ports is missing; name the ports on which {WORKER} listens")
        case "KeyValueStore":
            check_hosts(agent, report)
        case _:
            message = f"has no effect here; the balancer only uses {WORKER} and {KEY_VALUE_STORE} agents"
            report.warn(agent.type_place, message)
    used = _OF_SERVICES if agent.agent_type == KEY_VALUE_STORE else _OF_SERVICES | OF_MEMBERS
    for key in () if is_clusters else section.entries.keys() - used:
        why = "always checks services by gRPC" if key in _OF_PROBES else "starts no process"
        report.warn(section.entries[key].key, f"has no effect here; the balancer {why}")


def _check_ports(
    section: Section[LoadBalancerKeys], agents: tuple[AgentSection, ...], report: Report, others: tuple[Claim, ...]
) -> None:
    own = []
    if "port" not in section.broken:
        keys = section.keys
        own = [Claim(owner="the load balancer", host_name=keys.host_name, port=keys.port, place=section.place)]
    # With `hosts` the ports belong to those hosts.
    here = (agent for agent in agents if not agent.section.keys.hosts)
    check_claims([*own, *others, *claims_of(here)], report=report, same_interface=on_same_host)


def _service_spec(agent: AgentSection, *, tls: ClientTls, environ: Mapping[str, str]) -> AgentSpec:
    count = len(agent.section.keys.ports)
    return agent_spec(agent, process_count=count, environ=environ, tls=tls)


def load_balancer(
    directory: Path, *, environ: Mapping[str, str], is_tolerant: bool = False, former: Configuration | None = None
) -> LoadedCluster:
    """Load a balancer that runs alone: a cluster without members, for external services.

    Args:
        directory: the folder of the file.
        environ: the environment of this process.
        is_tolerant: run the parts that can run. Something that this machine lacks for one part is then only a warning.
        former: load this configuration, whatever is in the folder now.

    Raises:
        ConfigError: with all faults, in file order.
    """
    files = ConfigFiles(directory) if former is None else FormerFiles(former)
    file = files.leading(LOAD_BALANCER_FILE)
    report = Report(file=str(file), is_tolerant=is_tolerant)
    files.warn_of_unread(file, LOAD_BALANCER_FILE, report)
    balancer = read_balancer_file(file, files, report=report, environ=environ)
    if report.faults or balancer is None:
        raise ConfigError(report.sorted_faults())
    named = (agent for agent in balancer.agents if agent.agent_type == WORKER)
    warn_of_unknown_services(balancer.service_places, named, report, has_etcd=bool(balancer.stores))
    workers = (agent for agent in balancer.spec.agents if agent.agent_type == WORKER)
    spec = ClusterSpec(
        name=f"loadbalancer-{balancer.spec.port}",
        balancer=balancer.spec,
        static_agents=tuple(agent for agent in workers if not agent.exclude_from_registry),
        stores=tuple(store for _, store in balancer.stores),
        metrics=balancer.metrics,
        digest=digest_of(filter(None, [files.as_written[file]])),
    )
    if not spec.static_agents and not spec.stores:
        message = f"no {WORKER} agent is registered, so only services that register themselves are balanced"
        report.warn(Place(line=1, column=1, path="agents"), message)
    return LoadedCluster(
        spec=spec, files=(file,), configuration=files.configuration(spec.digest), warnings=report.warning_lines()
    )
