"""Loads quaestor.cluster.config.yml, and the load balancer's file if the cluster has the built-in balancer."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import yaml

from quaestor_actors.config.actors import read_actors
from quaestor_actors.config.agent_hosts import place_agents
from quaestor_actors.config.agent_spec import build_agent_spec, with_release
from quaestor_actors.config.balancer import (
    BalancerFile,
    read_balancer_file,
    read_balancer_section,
    warn_of_unknown_workers,
)
from quaestor_actors.config.checks import process
from quaestor_actors.config.checks.agent_keys import check_agent_keys, check_job_count, check_local_zone
from quaestor_actors.config.checks.certificate import check_ca_file, check_client_tls
from quaestor_actors.config.checks.dependencies import check_dependencies
from quaestor_actors.config.checks.ports import (
    PortClaim,
    check_conflicts,
    check_member_ports,
    check_port_count,
    list_claims,
    may_share_interface,
)
from quaestor_actors.config.checks.probing import check_assume_healthy
from quaestor_actors.config.checks.registered_host import check_registration, choose_host_name
from quaestor_actors.config.checks.supervision import check_auto_shutdown
from quaestor_actors.config.context import LoadContext
from quaestor_actors.config.digest import compute_config_digest, compute_step_digest
from quaestor_actors.config.env_files import EnvFileReader
from quaestor_actors.config.etcd_data import DataLocator
from quaestor_actors.config.files import ConfigFiles, open_files
from quaestor_actors.config.gateway import build_gateways, mark_http_services, refuse_gateways
from quaestor_actors.config.hosts import ConfiguredHosts, check_cookie, expects_others, read_hosts
from quaestor_actors.config.includes import IncludedFile, read_includes
from quaestor_actors.config.keys.agents import AgentSection, check_unique_types, read_agents
from quaestor_actors.config.keys.defaults import read_defaults
from quaestor_actors.config.keys.entries import KeyEntry
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.original_project import translate_legacy
from quaestor_actors.config.keys.sections import ConfigSection, read_entries, read_section
from quaestor_actors.config.loaded import LoadedClusterConfig
from quaestor_actors.config.managed_etcd import EtcdAgent, read_etcd_agent, warn_of_open_etcd, with_etcd_arguments
from quaestor_actors.config.notify import read_receivers
from quaestor_actors.config.own_etcd import add_etcd_agent
from quaestor_actors.config.servers import read_api, read_metrics
from quaestor_actors.config.services import resolve_queue_hosts, warn_of_unknown_services
from quaestor_actors.config.store import build_store, warn_of_unused_stores
from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile, locate_node
from quaestor_actors.config.yaml.values import is_null
from quaestor_actors.core.agent.known_programs import describe_second_process_risk
from quaestor_actors.core.configuration import CLUSTER_FILE, LOAD_BALANCER_FILE
from quaestor_actors.core.keys.balancer import LoadBalancerKeys
from quaestor_actors.core.keys.cluster import ClusterKeys
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.restart import Intensity
from quaestor_actors.core.spec import (
    BALANCER_SERVICE,
    KEY_VALUE_STORE,
    AgentSpec,
    BalancerSpec,
    ClusterSpec,
    Condition,
    StoreSpec,
)
from quaestor_actors.errors import ConfigError
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import find_current_directory

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from quaestor_actors.core.configuration import Configuration

_BALANCER_AGENT_KEYS = frozenset(
    {
        "agentType",
        "processCount",
        "ports",
        "hostName",
        "startupWaitSeconds",
        "essential",
        "excludeFromServiceRegistry",
        "clusterShutdownAction",
        "hosts",
        # These keys get errors of their own.
        "floating",
        "schedule",
    }
)
"""The keys that have an effect on the agent of the built-in balancer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Context(LoadContext):
    """What the readers of all agents share."""

    cluster: str
    hosts: ConfiguredHosts
    ca_file: str | None
    """For agents that name none."""
    current_directory: Path
    env_files: EnvFileReader


@dataclass(frozen=True, slots=True, kw_only=True)
class _Balancer:
    """The built-in balancer, from its agent and from its own file."""

    agent: AgentSection
    file: Path
    """It need not exist."""
    report: ConfigReport
    spec: BalancerSpec
    stores: tuple[tuple[PlaceInFile, StoreSpec], ...]
    gateways: tuple[AgentSection, ...]


def load_cluster(
    directory: Path,
    *,
    environ: Mapping[str, str],
    host: str | None = None,
    is_tolerant: bool = False,
    previous: Configuration | None = None,
    find_in_force: Callable[[str], Configuration | None] | None = None,
    find_running_host: Callable[[Path, str | None], str | None] | None = None,
) -> LoadedClusterConfig:
    """Load a cluster's configuration for one host, including the file of the built-in balancer.

    The balancer's file is read if the cluster has a `LoadBalancer` agent without an executable.

    The result describes the cluster for this host only: it leaves out agents that run only on other hosts.

    Args:
        directory: the directory of the files.
        environ: the environment of this process, with PATH, the cookie and the switch that turns health checks off.
        host: the name of this host, if the cluster has several, or None to find it by the addresses of this machine.
        is_tolerant: run the parts that can run. Something that this machine lacks for one part is then only a warning.
        previous: load this configuration, whatever is in the directory now.
        find_in_force: returns the configuration in force of a cluster, for files that do not answer.
        find_running_host: returns the host as which the cluster of a file and a name runs here, if it does.

    Raises:
        ConfigError: with all errors of both files, in file order.
    """
    files = open_files(directory, previous)
    file, folder = files.find_main(CLUSTER_FILE), files.folder
    report = ConfigReport(file=str(file), is_tolerant=is_tolerant, assumed_links=files.assumed_links)
    files.warn_of_unread(file, CLUSTER_FILE, report)
    check_assume_healthy(environ, PlaceInFile(), report)
    root = files.load(file, report, environ=environ)
    if root is None:
        raise ConfigError(report.list_sorted_errors(), configuration=files.build_configuration(""))
    root = translate_legacy(root, report, starts_agents=True)
    entries = _read_top_level(root, report)
    section = _read_cluster(root, entries.get("clusterConfig"), report)
    if find_in_force is not None and section.keys.name:
        files.find_in_force = partial(find_in_force, section.keys.name)
    running_host = (
        find_running_host(file, section.keys.name) if find_running_host and "hosts" in section.entries else None
    )
    context = _Context(
        cluster=section.keys.name or "",
        hosts=read_hosts(section, chosen_host=host, report=report, running_host=running_host),
        ca_file=check_ca_file(section, section.keys.ca_certificate_file, directory=folder, report=report),
        directory=folder,
        current_directory=find_current_directory(),
        links=files.links,
        environ=environ,
        env_files=EnvFileReader(files, report),
        report=report,
    )
    included = read_includes(entries.get("include"), files, environ=environ, report=report)
    agents = add_etcd_agent(_read_agents(entries, included, report), section, context.hosts, report)
    agents = place_agents(agents, context.hosts, report)
    balancer = _read_balancer(agents, entries.get("loadBalancerConfig"), files, context)
    agents += () if balancer is None else balancer.gateways
    types = [agent.agent_type for agent in agents]
    actors = read_actors(section, context.hosts, types, context)
    etcd = _read_etcd(agents, context)
    metrics, metrics_claims = read_metrics(section, report)
    names = [*types, *(actor.name for actor in actors)]
    api, api_claims = read_api(section, names=names, directory=folder, report=report)
    notify = read_receivers(section, names, context)
    claims = _list_all_claims(agents, etcd, balancer, context, (*metrics_claims, *api_claims))
    check_conflicts(claims, report=report, is_same_interface=may_share_interface)
    check_member_ports(claims, section, report)
    check_auto_shutdown(section, agents, report)
    queued = () if balancer is None else balancer.spec.queued_services
    specs = _build_agents(agents, etcd, queued, context)
    stores = _build_stores(etcd, specs, balancer, context)
    here = [agent for agent in agents if agent.runs_here]
    check_registration(here, own_host=_find_etcd_host(etcd, context.hosts), stores=stores, report=report)
    spec = _build_cluster(section, specs, balancer.spec if balancer and balancer.agent.runs_here else None, stores)
    warn_of_open_etcd(spec, agents, environ, report)
    read_files, reports = [file], [report]
    if balancer is not None:
        read_files += [balancer.file] if files.has_file(balancer.file) else []
        reports.append(balancer.report)
    spec = replace(
        _add_hosts(spec, section, context),
        tls_of_remote_services=tuple(_iter_remote_tls(agents, context)),
        remote_queues=queued if spec.balancer is None else (),
        metrics=metrics,
        api=api,
        notify=notify,
        digest=_compute_digest(files, [*read_files, *(each.file for each in included)]),
        actors=actors,
    )
    configuration = files.build_configuration(spec.digest)
    if errors := [error for each in reports for error in each.list_sorted_errors()]:
        incomplete_spec = replace(spec, lacks=tuple(error.message for each in reports for error in each.sort_errors()))
        raise ConfigError(tuple(errors), incomplete_spec, configuration)
    return LoadedClusterConfig(
        spec=spec,
        files=tuple(read_files),
        configuration=configuration,
        warnings=tuple(line for each in reports for line in each.list_warnings()),
        included_files=tuple(each.file for each in included),
    )


def _compute_digest(files: ConfigFiles, read_files: list[Path]) -> str:
    """Hash the files before their variables are expanded, since the values may differ between hosts."""
    root, *others = (files.unexpanded[file] for file in read_files)
    # The errors of this file are in the report already.
    leading = None if root is None else translate_legacy(root, ConfigReport(file=""), starts_agents=True)
    return compute_config_digest(filter(None, (leading, *others)))


def _read_etcd(agents: tuple[AgentSection, ...], context: _Context) -> EtcdAgent | None:
    agent = next((agent for agent in agents if agent.agent_type == KEY_VALUE_STORE), None)
    if agent is None:
        return None
    places = DataLocator(cluster=context.cluster, directory=context.directory, environ=context.environ)
    return read_etcd_agent(agent, places, context.report, own=context.hosts.own_host)


def _read_balancer(
    agents: tuple[AgentSection, ...], config: KeyEntry | None, files: ConfigFiles, context: _Context
) -> _Balancer | None:
    """`config` is the `loadBalancerConfig` in the cluster's file."""
    agent = next((agent for agent in agents if agent.is_builtin_balancer), None)
    if agent is None:
        if config is not None:
            refuse_gateways(config, context.report)
        return None
    file = files.find_other(LOAD_BALANCER_FILE)
    report = ConfigReport(file=str(file), is_tolerant=context.report.is_tolerant, assumed_links=files.assumed_links)
    files.warn_of_unread(file, LOAD_BALANCER_FILE, report)
    contents = _read_balancer_keys(file, files, config, agents, context, report)
    _check_balancer(agent, contents, context.report)
    sections = {} if contents is None else contents.gateways
    spec = mark_http_services(_build_balancer(agent, contents, context.ca_file), sections, agents)
    named = {} if contents is None else contents.queue_hosts
    resolved = (
        resolve_queue_hosts(each, named.get(each.name), agent, context.hosts, context.report) for each in spec.services
    )
    spec = replace(spec, services=tuple(resolved))
    stores = () if contents is None else contents.stores
    gateways = build_gateways(
        sections,
        spec,
        agents,
        own_address=None if context.hosts.own_host is None else context.hosts.own_host.address,
        addresses={each.name: each.address for each in context.hosts.specs},
        ca_file=context.ca_file,
        directory=context.directory,
        report=context.report,
    )
    return _Balancer(agent=agent, file=file, report=report, spec=spec, stores=stores, gateways=tuple(gateways))


def _read_balancer_keys(
    file: Path,
    files: ConfigFiles,
    config: KeyEntry | None,
    agents: tuple[AgentSection, ...],
    context: _Context,
    report: ConfigReport,
) -> BalancerFile | None:
    """Read the balancer's own file, whose errors go to `report`, or else the cluster's `loadBalancerConfig`."""
    if files.has_file(file):
        read = read_balancer_file(file, files, report=report, environ=context.environ)
        warn_of_unknown_workers(read, list_claims(agents), report)
        if config is not None:
            context.report.warn(config.key_place, f"has no effect beside {file.name}; remove one of them")
    elif config is not None:
        report = context.report
        section = read_section(config.value_node, LoadBalancerKeys, report=report, place=config.value_place)
        read = read_balancer_section(section, (), context)
    else:
        return None
    if read is None:
        return None
    has_etcd = bool(read.stores) or any(agent.agent_type == KEY_VALUE_STORE for agent in agents)
    warn_of_unknown_services(read.service_places, agents, report, has_etcd=has_etcd)
    if read.metrics is not None:
        report.warn(
            read.section.locate_key("metrics"), f"has no effect here; write it in clusterConfig of {CLUSTER_FILE}"
        )
    return read


def _read_top_level(root: yaml.Node, report: ConfigReport) -> dict[str, KeyEntry]:
    known = ("clusterConfig", "agents", "agentDefaults", "include", "loadBalancerConfig")
    entries = read_entries(root, known, report=report, path="")
    entries = {key: entry for key, entry in entries.items() if not is_null(entry.value_node)}
    # One error is enough for a misspelt key, and for a root that is not a mapping.
    if isinstance(root, yaml.MappingNode) and {"agents", "include"}.isdisjoint({*entries, *report.misspelt_paths}):
        report.add_error(locate_node(root, "agents"), "missing; list the agents of the cluster, or write [] for none")
    return entries


def _read_agents(
    entries: Mapping[str, KeyEntry], included_files: tuple[IncludedFile, ...], report: ConfigReport
) -> tuple[AgentSection, ...]:
    defaults = read_defaults(entries.get("agentDefaults"), report)
    agents = read_agents(entries.get("agents"), report, defaults)
    for each in included_files:
        agents += read_agents(each.agents, report.for_file(str(each.file)), defaults)
    check_unique_types(agents, report)
    check_job_count(agents, report)
    return agents


def _read_cluster(root: yaml.Node, entry: KeyEntry | None, report: ConfigReport) -> ConfigSection[ClusterKeys]:
    place = locate_node(root, "clusterConfig") if entry is None else entry.value_place
    node = None if entry is None else entry.value_node
    section = read_section(node, ClusterKeys, report=report, place=place)
    is_readable = isinstance(root, yaml.MappingNode) and (node is None or isinstance(node, yaml.MappingNode))
    if is_readable and "clusterConfig" not in report.misspelt_paths and section.lacks("name"):
        report.add_error(place.with_key_path("clusterConfig.name"), "missing; give the cluster a name")
    return section


def _check_balancer(agent: AgentSection, file: BalancerFile | None, report: ConfigReport) -> None:
    section = agent.section
    if section.keys.process_count != 1:
        report.add_error(
            section.locate_key("processCount"), "the built-in LoadBalancer is exactly 1 process; remove this"
        )
    elif len(section.keys.ports) > 1:
        report.add_error(section.locate_key("ports"), "the built-in LoadBalancer has one port; remove the others")
    elif section.keys.ports and file is not None and _contradicts_port(section.keys.ports[0], file):
        report.add_error(
            section.entries["ports"].locate_item(0),
            f"port {section.keys.ports[0]} contradicts port {file.spec.port} in {LOAD_BALANCER_FILE}; remove one",
        )
    unused = section.keys.find_changed() - _BALANCER_AGENT_KEYS
    if section.keys.service_names == (BALANCER_SERVICE,):
        unused -= {"serviceNames"}
    for key in unused:
        report.warn(section.entries[key].key_place, "has no effect on the built-in LoadBalancer")


def _contradicts_port(port: int, file: BalancerFile) -> bool:
    return file.section.get_valid_entry("port") is not None and port != file.spec.port


def _build_balancer(agent: AgentSection, file: BalancerFile | None, ca_file: str | None) -> BalancerSpec:
    """Each value comes from the balancer's own file, or else from its agent, or else from the defaults."""
    keys = agent.keys
    spec, given = (BalancerSpec(), {}) if file is None else (file.spec, file.section.entries)
    if "port" not in given and keys.ports:
        spec = replace(spec, port=keys.ports[0])
    if "hostName" not in given:
        spec = replace(spec, host_name=keys.host_name)
    return replace(spec, ca_certificate_file=spec.ca_certificate_file or ca_file)


def _find_etcd_host(etcd: EtcdAgent | None, hosts: ConfiguredHosts) -> str | None:
    """Return this machine's name in the `hosts` of the etcd agent, unless `clusterConfig` has `hosts` of its own."""
    return None if hosts.has_hosts_key or etcd is None or not etcd.is_shared else etcd.host_name


def _list_all_claims(
    agents: tuple[AgentSection, ...],
    etcd: EtcdAgent | None,
    balancer: _Balancer | None,
    context: _Context,
    others: tuple[PortClaim, ...],
) -> list[PortClaim]:
    claims = [*others]
    if balancer is not None:
        spec, hosts = balancer.spec, frozenset(balancer.agent.hosts)
        claims.append(
            PortClaim(owner="the load balancer", host_name=spec.host_name, port=spec.port, place=None, hosts=hosts)
        )
    claims += context.hosts.claims
    for agent in agents:
        if etcd is not None and agent is etcd.agent:
            claims += etcd.list_claims()
        elif not agent.is_builtin_balancer:
            check_port_count(agent, context.report)
            claims += list_claims([agent], host_name=choose_host_name(agent, _find_etcd_host(etcd, context.hosts)))
    return claims


def _build_agents(
    agents: tuple[AgentSection, ...],
    etcd: EtcdAgent | None,
    queued: tuple[str, ...],
    context: _Context,
) -> tuple[AgentSpec, ...]:
    depends_on = check_dependencies(agents, context.report, hosts=context.hosts.names)
    one_off = {name for targets in depends_on.values() for name, until in targets if until is Condition.COMPLETED}
    specs = []
    for agent in agents:
        is_one_off = agent.agent_type in one_off
        check_agent_keys(agent, queued, context.report, is_one_off=is_one_off)
        # Every host uses etcd, so every specification has its agent, even where etcd does not run.
        if agent.runs_here or agent.agent_type == KEY_VALUE_STORE:
            spec = _build_agent(agent, etcd, depends_on.get(agent.agent_type, ()), context, is_one_off=is_one_off)
            if agent.floating is not None and is_one_off:
                digest = compute_step_digest(agent.keys, spec, cluster=context.cluster, directory=context.directory)
                # Each host has the member: it runs there, or takes the result of another host.
                spec = replace(spec, step_digest=digest, numbers=(1,))
            specs.append(spec)
    return tuple(specs)


def _iter_remote_tls(agents: tuple[AgentSection, ...], context: _Context) -> Iterator[tuple[str, ClientTls]]:
    """Yield the certificates of agents on other hosts, by service. It is no error if this machine lacks the files."""
    for agent in agents:
        keys = agent.keys
        if keys.use_tls and not agent.runs_here:
            report = ConfigReport(file="", assumed_links=context.report.assumed_links)
            tls = check_client_tls(agent, default_ca_file=context.ca_file, directory=context.directory, report=report)
            yield from ((name, tls) for name in keys.service_names if not report.list_sorted_errors())


def _build_agent(
    agent: AgentSection,
    etcd: EtcdAgent | None,
    depends_on: tuple[tuple[str, Condition], ...],
    context: _Context,
    *,
    is_one_off: bool,
) -> AgentSpec:
    """Also report what this machine lacks for the agent."""
    report, environ, directory = context.report, context.environ, context.directory
    count = agent.keys.process_count
    if agent.is_builtin_balancer:
        # The balancer never completes. As a significant agent it would block `autoShutdown` for ever.
        return replace(build_agent_spec(agent, process_count=count, environ=environ), significant=False)
    tls = check_client_tls(agent, default_ca_file=context.ca_file, directory=directory, report=report)
    if etcd is not None and agent.has_cookie_tls:
        tls = etcd.cookie_tls
    if not agent.runs_here:
        return build_agent_spec(agent, process_count=count, environ=environ, tls=tls)
    process.check_user(agent, report)
    process.check_rlimits(agent, report)
    process.warn_of_windows_paths(agent, report)
    process.check_stop_target(agent, report)
    check_local_zone(agent, environ, report)
    spec = build_agent_spec(
        agent,
        process_count=count,
        environ=environ,
        executable=process.check_executable(agent, [directory, context.current_directory], context),
        working_directory=process.check_directory(agent, context),
        depends_on=depends_on,
        tls=tls,
    )
    secrets = context.env_files.read_secrets(agent)
    spec = replace(
        spec,
        host_name=choose_host_name(agent, _find_etcd_host(etcd, context.hosts)),
        secrets=secrets.variables,
        missing_env_file=secrets.missing_file,
        limit_places=process.locate_limits(agent, report),
    )
    process.check_interpreter(agent, spec, context)
    process.check_probe_program(agent, spec, context)
    spec = with_release(spec, directory, context.links, is_one_off=is_one_off)
    if (risk := describe_second_process_risk(spec)) is not None:
        report.warn(agent.section.locate_key("executablePath"), "; ".join(risk))
    if etcd is not None and agent is etcd.agent:
        # Its library for certificates is slow to load.
        from quaestor_actors.config.checks.etcd_certificates import check_etcd_certificates  # noqa: PLC0415 - loads cryptography

        spec = with_etcd_arguments(etcd, spec, cluster=context.cluster, report=report)
        check_etcd_certificates(spec, agent.section.locate_key("commandLineArguments"), report)
    return spec


def _build_stores(
    etcd: EtcdAgent | None,
    specs: tuple[AgentSpec, ...],
    balancer: _Balancer | None,
    context: _Context,
) -> tuple[StoreSpec, ...]:
    """Return the connection settings of the cluster's etcd, or else of those in the balancer's file."""
    if etcd is None:
        return () if balancer is None else tuple(store for _, store in balancer.stores)
    tls = next(spec.tls for spec in specs if spec.agent_type == KEY_VALUE_STORE)
    own = build_store(etcd.agent, etcd.addresses, tls, context)
    if balancer is not None:
        warn_of_unused_stores(balancer.stores, own, balancer.report)
    return (own,)


def _add_hosts(spec: ClusterSpec, section: ConfigSection[ClusterKeys], context: _Context) -> ClusterSpec:
    hosts = context.hosts
    if not hosts.has_hosts_key:
        return spec
    host = "" if hosts.own_host is None else hosts.own_host.name
    cookie_file = check_cookie(section, context, host=host, is_needed=len(hosts.specs) > 1)
    return replace(
        spec,
        hosts=hosts.specs,
        host=host,
        allowed_networks=tuple(dict.fromkeys(section.keys.allowed_networks)),
        cookie_file=cookie_file,
        expects_other_hosts=expects_others(section),
    )


def _build_cluster(
    section: ConfigSection[ClusterKeys],
    agents: tuple[AgentSpec, ...],
    balancer: BalancerSpec | None,
    stores: tuple[StoreSpec, ...],
) -> ClusterSpec:
    keys = section.keys
    return build_spec(
        ClusterSpec,
        keys,
        name=keys.name or "",
        # These count only together with `hosts`; see `_add_hosts`.
        allowed_networks=(),
        cookie_file=None,
        intensity=Intensity(limit=keys.intensity, period_s=keys.period_seconds),
        log_level=keys.log_level.value,
        agents=agents,
        balancer=balancer,
        stores=stores,
    )
