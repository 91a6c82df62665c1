"""Loads quaestor.cluster.config.yml, and the load balancer's file if the cluster has the built-in balancer."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import yaml

from quaestor_actors.config.actors import read_actors
from quaestor_actors.config.agent_hosts import assign_agents_to_hosts
from quaestor_actors.config.agent_spec import build_agent_spec, with_resolved_release_directory
from quaestor_actors.config.api import read_api_section
from quaestor_actors.config.balancer import (
    BalancerFile,
    read_balancer_file,
    read_balancer_section,
    warn_of_unknown_workers,
)
from quaestor_actors.config.checks.certificate import check_ca_file, check_client_tls
from quaestor_actors.config.checks.cookie_file import check_cookie_file
from quaestor_actors.config.checks.dependencies import check_dependencies
from quaestor_actors.config.checks.job import check_job_count, check_job_keys, warn_of_unknown_local_zone
from quaestor_actors.config.checks.member_values import check_member_placeholders
from quaestor_actors.config.checks.open_etcd import warn_of_exposed_etcd
from quaestor_actors.config.checks.pool import check_pool_keys
from quaestor_actors.config.checks.ports import (
    PortClaim,
    check_member_port_range,
    check_port_conflicts,
    check_port_count,
    list_port_claims,
    may_be_same_interface,
)
from quaestor_actors.config.checks.probing import check_probe_keys, warn_of_invalid_assume_healthy
from quaestor_actors.config.checks.process import (
    check_executable,
    check_rlimits,
    check_user,
    check_working_directory,
    locate_memory_and_cpu_limit_keys,
    warn_of_missing_interpreter,
    warn_of_missing_probe_program,
    warn_of_stop_that_cuts_off_tasks,
    warn_of_windows_paths,
)
from quaestor_actors.config.checks.registered_host import choose_registered_host, warn_of_loopback_registration
from quaestor_actors.config.checks.supervision import (
    check_auto_shutdown,
    check_restart_keys,
    warn_of_drain_without_discovery,
)
from quaestor_actors.config.context import LoadContext
from quaestor_actors.config.digest import compute_config_digest
from quaestor_actors.config.env_files import EnvFileReader
from quaestor_actors.config.etcd_data import EtcdDataLocator
from quaestor_actors.config.files import ConfigFiles, open_config_files
from quaestor_actors.config.gateway import build_gateway_agents, refuse_gateways
from quaestor_actors.config.hosts import ConfiguredHosts, is_ready_for_other_hosts, read_hosts
from quaestor_actors.config.includes import IncludedFile, read_includes
from quaestor_actors.config.keys.agents import AgentSection, check_unique_agent_types, read_agents
from quaestor_actors.config.keys.defaults import read_agent_defaults
from quaestor_actors.config.keys.entries import KeyEntry
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.original_project import translate_legacy_keys
from quaestor_actors.config.keys.sections import ConfigSection, read_entries, read_section
from quaestor_actors.config.loaded import LoadedClusterConfig
from quaestor_actors.config.managed_etcd import EtcdAgentConfig, read_etcd_agent, with_generated_etcd_arguments
from quaestor_actors.config.metrics import read_metrics_section
from quaestor_actors.config.notify import read_notify_section
from quaestor_actors.config.own_etcd import add_agent_for_etcd_setting
from quaestor_actors.config.services import warn_of_unknown_services
from quaestor_actors.config.step_digest import compute_one_off_step_digest
from quaestor_actors.config.store import (
    build_etcd_store_spec,
    reject_misplaced_etcd_keys,
    warn_of_ignored_balancer_etcds,
)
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

_BUILTIN_BALANCER_AGENT_KEYS = frozenset(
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
"""The configuration keys that are accepted on the agent of the built-in balancer.

Any other key that differs from its default gets a "has no effect" warning.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class _ClusterLoadContext(LoadContext):
    """The cluster-wide values that are needed to load each agent's configuration."""

    cluster: str
    """The name of the cluster."""
    hosts: ConfiguredHosts
    ca_file: str | None
    """The absolute path of the default CA certificate file, for agents that name none."""
    current_directory: Path
    env_files: EnvFileReader


@dataclass(frozen=True, slots=True, kw_only=True)
class _BuiltinBalancer:
    """The configuration of a cluster's built-in balancer, from its agent and from its own file."""

    agent: AgentSection
    config_file_path: Path
    """The path of the balancer's own file, which need not exist."""
    report: ConfigReport
    """The report that collects the errors of the balancer's own file."""
    balancer_spec: BalancerSpec
    stores: tuple[tuple[PlaceInFile, StoreSpec], ...]
    """The etcd clusters that the balancer's own file names, each with its position in the file."""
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
    files = open_config_files(directory, previous)
    file, config_directory = files.find_main_file(CLUSTER_FILE), files.absolute_config_directory
    report = ConfigReport(file=str(file), is_tolerant=is_tolerant, assumed_links=files.assumed_links)
    files.warn_of_unread_files(file, CLUSTER_FILE, report)
    warn_of_invalid_assume_healthy(environ, PlaceInFile(), report)
    root = files.load_expanded_document(file, report, environ=environ)
    if root is None:
        raise ConfigError(report.list_sorted_errors(), configuration=files.build_configuration(""))
    root = translate_legacy_keys(root, report, starts_agents=True)
    entries = _read_top_level_entries(root, report)
    section = _read_cluster_section(root, entries.get("clusterConfig"), report)
    if find_in_force is not None and section.keys.name:
        files.configuration_in_force_getter = partial(find_in_force, section.keys.name)
    running_host = (
        find_running_host(file, section.keys.name) if find_running_host and "hosts" in section.entries else None
    )
    context = _ClusterLoadContext(
        cluster=section.keys.name or "",
        hosts=read_hosts(section, chosen_host=host, report=report, running_host=running_host),
        ca_file=check_ca_file(section, section.keys.ca_certificate_file, directory=config_directory, report=report),
        directory=config_directory,
        current_directory=find_current_directory(),
        links=files.symlink_targets,
        environ=environ,
        env_files=EnvFileReader(files, report),
        report=report,
    )
    included = read_includes(entries.get("include"), files, environ=environ, report=report)
    agents = add_agent_for_etcd_setting(_read_all_agents(entries, included, report), section, context.hosts, report)
    agents = assign_agents_to_hosts(agents, context.hosts, report)
    balancer = _read_builtin_balancer(agents, entries.get("loadBalancerConfig"), files, context)
    agents += () if balancer is None else balancer.gateways
    types = [agent.agent_type for agent in agents]
    actors = read_actors(section, context.hosts, types, context)
    etcd = _read_etcd_config(agents, context)
    metrics, claims_of_metrics = read_metrics_section(section, report)
    names = [*types, *(actor.name for actor in actors)]
    api, claims_of_api = read_api_section(section, names=names, directory=config_directory, report=report)
    notify = read_notify_section(section, names, context)
    claims = _list_cluster_port_claims(agents, etcd, balancer, context, (*claims_of_metrics, *claims_of_api))
    check_port_conflicts(claims, report=report, is_same_interface=may_be_same_interface)
    check_member_port_range(claims, section, report)
    check_auto_shutdown(section, agents, report)
    queued = () if balancer is None else balancer.balancer_spec.queued_services
    specs = _build_agent_specs(agents, etcd, queued, context)
    stores = _build_etcd_store_specs(etcd, specs, balancer, context)
    here = [agent for agent in agents if agent.runs_on_this_host]
    warn_of_loopback_registration(
        here, own_host=_find_own_name_in_etcd_hosts(etcd, context.hosts), stores=stores, report=report
    )
    spec = _build_cluster_spec(
        section, specs, balancer.balancer_spec if balancer and balancer.agent.runs_on_this_host else None, stores
    )
    warn_of_exposed_etcd(spec, agents, environ, report)
    read_files, reports = [file], [report]
    if balancer is not None:
        read_files += [balancer.config_file_path] if files.has_file(balancer.config_file_path) else []
        reports.append(balancer.report)
    spec = replace(
        _add_multi_host_settings(spec, section, context),
        tls_of_remote_services=tuple(_iter_tls_of_remote_services(agents, context)),
        remote_queues=queued if spec.balancer is None else (),
        metrics=metrics,
        api=api,
        notify=notify,
        digest=_hash_unexpanded_config_files(files, [*read_files, *(each.file for each in included)]),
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
        warnings=tuple(line for each in reports for line in each.list_warning_lines()),
        included_files=tuple(each.file for each in included),
    )


def _hash_unexpanded_config_files(files: ConfigFiles, read_files: list[Path]) -> str:
    """Return the digest of the configuration files before their variables are expanded.

    The values of the variables may differ between hosts.
    """
    root, *others = (files.unexpanded_yaml_by_file[file] for file in read_files)
    # The errors of this file are in the report already.
    leading = None if root is None else translate_legacy_keys(root, ConfigReport(file=""), starts_agents=True)
    return compute_config_digest(filter(None, (leading, *others)))


def _read_etcd_config(agents: tuple[AgentSection, ...], context: _ClusterLoadContext) -> EtcdAgentConfig | None:
    agent = next((agent for agent in agents if agent.agent_type == KEY_VALUE_STORE), None)
    if agent is None:
        return None
    places = EtcdDataLocator(cluster=context.cluster, directory=context.directory, environ=context.environ)
    return read_etcd_agent(agent, places, context.report, own=context.hosts.own_host)


def _read_builtin_balancer(
    agents: tuple[AgentSection, ...], config: KeyEntry | None, files: ConfigFiles, context: _ClusterLoadContext
) -> _BuiltinBalancer | None:
    """Return the built-in balancer of a cluster, or None if it has none. Report its errors.

    Args:
        agents: all agents of the cluster.
        config: `loadBalancerConfig` in the cluster's file.
        files: the files of the cluster.
        context: the values that all agents share.
    """
    agent = next((agent for agent in agents if agent.is_builtin_balancer), None)
    if agent is None:
        if config is not None:
            refuse_gateways(config, context.report)
        return None
    file = files.find_secondary_file(LOAD_BALANCER_FILE)
    report = ConfigReport(file=str(file), is_tolerant=context.report.is_tolerant, assumed_links=files.assumed_links)
    files.warn_of_unread_files(file, LOAD_BALANCER_FILE, report)
    contents = _read_balancer_config(file, files, config, agents, context, report)
    _check_builtin_balancer(agent, contents, context.report)
    spec = _build_balancer_spec(agent, contents, context.ca_file)
    stores = () if contents is None else contents.stores
    gateways = build_gateway_agents(
        {} if contents is None else contents.gateways,
        spec,
        agents,
        own_address=None if context.hosts.own_host is None else context.hosts.own_host.address,
        ca_file=context.ca_file,
        directory=context.directory,
        report=context.report,
    )
    return _BuiltinBalancer(
        agent=agent, config_file_path=file, report=report, balancer_spec=spec, stores=stores, gateways=tuple(gateways)
    )


def _read_balancer_config(
    file: Path,
    files: ConfigFiles,
    config: KeyEntry | None,
    agents: tuple[AgentSection, ...],
    context: _ClusterLoadContext,
    report: ConfigReport,
) -> BalancerFile | None:
    """Read the balancer's settings from its own file, or else from the cluster's `loadBalancerConfig`.

    Args:
        file: the path of the balancer's own file.
        files: the files of the cluster.
        config: `loadBalancerConfig` in the cluster's file.
        agents: all agents of the cluster.
        context: the values that all agents share.
        report: collects the errors of the balancer's own file.
    """
    if files.has_file(file):
        read = read_balancer_file(file, files, report=report, environ=context.environ)
        warn_of_unknown_workers(read, list_port_claims(agents), report)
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
    warn_of_unknown_services(read.service_places_in_file, agents, report, has_etcd=has_etcd)
    if read.metrics is not None:
        report.warn(
            read.section.locate_key("metrics"), f"has no effect here; write it in clusterConfig of {CLUSTER_FILE}"
        )
    return read


def _read_top_level_entries(root: yaml.Node, report: ConfigReport) -> dict[str, KeyEntry]:
    known = ("clusterConfig", "agents", "agentDefaults", "include", "loadBalancerConfig")
    entries = read_entries(root, known, report=report, path="")
    entries = {key: entry for key, entry in entries.items() if not is_null(entry.value_node)}
    # One error is enough for a misspelt key, and for a root that is not a mapping.
    if isinstance(root, yaml.MappingNode) and {"agents", "include"}.isdisjoint({*entries, *report.misspelt_key_paths}):
        report.add_error(locate_node(root, "agents"), "missing; list the agents of the cluster, or write [] for none")
    return entries


def _read_all_agents(
    entries: Mapping[str, KeyEntry], included_files: tuple[IncludedFile, ...], report: ConfigReport
) -> tuple[AgentSection, ...]:
    defaults = read_agent_defaults(entries.get("agentDefaults"), report)
    agents = read_agents(entries.get("agents"), report, defaults)
    for each in included_files:
        agents += read_agents(each.agents, report.create_report_for_other_file(str(each.file)), defaults)
    check_unique_agent_types(agents, report)
    check_job_count(agents, report)
    return agents


def _read_cluster_section(root: yaml.Node, entry: KeyEntry | None, report: ConfigReport) -> ConfigSection[ClusterKeys]:
    place = locate_node(root, "clusterConfig") if entry is None else entry.value_place
    node = None if entry is None else entry.value_node
    section = read_section(node, ClusterKeys, report=report, place=place)
    is_readable = isinstance(root, yaml.MappingNode) and (node is None or isinstance(node, yaml.MappingNode))
    if is_readable and "clusterConfig" not in report.misspelt_key_paths and section.lacks("name"):
        report.add_error(place.with_key_path("clusterConfig.name"), "missing; give the cluster a name")
    return section


def _check_builtin_balancer(agent: AgentSection, file: BalancerFile | None, report: ConfigReport) -> None:
    section = agent.parsed_section
    if section.keys.process_count != 1:
        report.add_error(
            section.locate_key("processCount"), "the built-in LoadBalancer is exactly 1 process; remove this"
        )
    elif len(section.keys.ports) > 1:
        report.add_error(section.locate_key("ports"), "the built-in LoadBalancer has one port; remove the others")
    elif section.keys.ports and file is not None and _conflicts_with_balancer_port(section.keys.ports[0], file):
        report.add_error(
            section.entries["ports"].locate_item(0),
            f"port {section.keys.ports[0]} contradicts port {file.spec.port} in {LOAD_BALANCER_FILE}; remove one",
        )
    unused = section.keys.find_non_default_keys() - _BUILTIN_BALANCER_AGENT_KEYS
    if section.keys.service_names == (BALANCER_SERVICE,):
        unused -= {"serviceNames"}
    for key in unused:
        report.warn(section.entries[key].key_place, "has no effect on the built-in LoadBalancer")


def _conflicts_with_balancer_port(port: int, file: BalancerFile) -> bool:
    return file.section.get_valid_entry("port") is not None and port != file.spec.port


def _build_balancer_spec(agent: AgentSection, file: BalancerFile | None, ca_file: str | None) -> BalancerSpec:
    """Build the built-in balancer's specification.

    Each value comes from the balancer's own file, or else from its agent, or else from the defaults.
    """
    keys = agent.parsed_section.keys
    spec, given = (BalancerSpec(), {}) if file is None else (file.spec, file.section.entries)
    if "port" not in given and keys.ports:
        spec = replace(spec, port=keys.ports[0])
    if "hostName" not in given:
        spec = replace(spec, host_name=keys.host_name)
    return replace(spec, ca_certificate_file=spec.ca_certificate_file or ca_file)


def _find_own_name_in_etcd_hosts(etcd: EtcdAgentConfig | None, hosts: ConfiguredHosts) -> str | None:
    """Return the name under which this machine appears in the `hosts` list of the etcd agent.

    Return None if etcd does not run on several machines, or if `clusterConfig` has its own `hosts` list.
    """
    return None if hosts.has_hosts_key or etcd is None or not etcd.has_multiple_hosts else etcd.host_name


def _list_cluster_port_claims(
    agents: tuple[AgentSection, ...],
    etcd: EtcdAgentConfig | None,
    balancer: _BuiltinBalancer | None,
    context: _ClusterLoadContext,
    others: tuple[PortClaim, ...],
) -> list[PortClaim]:
    claims = [*others]
    if balancer is not None:
        claims.append(
            PortClaim(
                program_label="the load balancer",
                host_name=balancer.balancer_spec.host_name,
                port=balancer.balancer_spec.port,
                place=None,
                hosts=frozenset(balancer.agent.hosts),
            )
        )
    claims += context.hosts.admin_port_claims
    for agent in agents:
        if etcd is not None and agent is etcd.agent:
            claims += etcd.list_port_claims()
        elif not agent.is_builtin_balancer:
            check_port_count(agent, context.report)
            claims += list_port_claims(
                [agent], host_name=choose_registered_host(agent, _find_own_name_in_etcd_hosts(etcd, context.hosts))
            )
    return claims


def _build_agent_specs(
    agents: tuple[AgentSection, ...],
    etcd: EtcdAgentConfig | None,
    queued: tuple[str, ...],
    context: _ClusterLoadContext,
) -> tuple[AgentSpec, ...]:
    depends_on = check_dependencies(agents, context.report, hosts=context.hosts.names)
    one_off = {name for targets in depends_on.values() for name, until in targets if until is Condition.COMPLETED}
    specs = []
    for agent in agents:
        check_job_keys(agent, context.report, is_one_off=agent.agent_type in one_off)
        if not agent.is_builtin_balancer:
            reject_misplaced_etcd_keys(agent, context.report, may_be_pinned=True)
            check_member_placeholders(agent, context.report)
            check_pool_keys(agent, queued, context.report, is_one_off=agent.agent_type in one_off)
        if not agent.is_builtin_balancer and "schedule" not in agent.parsed_section.entries:
            check_restart_keys(agent, context.report)
            check_probe_keys(agent, context.report)
            warn_of_drain_without_discovery(agent, context.report)
        # Every host uses etcd, so every specification has its agent, even where etcd does not run.
        if agent.runs_on_this_host or agent.agent_type == KEY_VALUE_STORE:
            spec = _check_and_build_agent_spec(
                agent, etcd, depends_on.get(agent.agent_type, ()), context, is_one_off=agent.agent_type in one_off
            )
            if agent.floating_placement_settings is not None and agent.agent_type in one_off:
                digest = compute_one_off_step_digest(
                    agent.parsed_section.keys, spec, cluster=context.cluster, directory=context.directory
                )
                # Each host has the member: it runs there, or takes the result of another host.
                spec = replace(spec, step_digest=digest, numbers=(1,))
            specs.append(spec)
    return tuple(specs)


def _iter_tls_of_remote_services(
    agents: tuple[AgentSection, ...], context: _ClusterLoadContext
) -> Iterator[tuple[str, ClientTls]]:
    """Yield the certificates of agents on other hosts, by service. It is no error if this machine lacks the files."""
    for agent in agents:
        keys = agent.parsed_section.keys
        if keys.use_tls and not agent.runs_on_this_host:
            report = ConfigReport(file="", assumed_links=context.report.assumed_links)
            tls = check_client_tls(agent, default_ca_file=context.ca_file, directory=context.directory, report=report)
            yield from ((name, tls) for name in keys.service_names if not report.list_sorted_errors())


def _check_and_build_agent_spec(
    agent: AgentSection,
    etcd: EtcdAgentConfig | None,
    depends_on: tuple[tuple[str, Condition], ...],
    context: _ClusterLoadContext,
    *,
    is_one_off: bool,
) -> AgentSpec:
    """Build an agent's specification, and report its missing prerequisites on this machine."""
    report, environ, directory = context.report, context.environ, context.directory
    count = agent.parsed_section.keys.process_count
    if agent.is_builtin_balancer:
        # The balancer never completes. As a significant agent it would block `autoShutdown` for ever.
        return replace(build_agent_spec(agent, process_count=count, environ=environ), significant=False)
    tls = check_client_tls(agent, default_ca_file=context.ca_file, directory=directory, report=report)
    if etcd is not None and agent.uses_cookie_derived_tls:
        tls = etcd.cookie_derived_tls
    if not agent.runs_on_this_host:
        return build_agent_spec(agent, process_count=count, environ=environ, tls=tls)
    check_user(agent, report)
    check_rlimits(agent, report)
    warn_of_windows_paths(agent, report)
    warn_of_stop_that_cuts_off_tasks(agent, report)
    warn_of_unknown_local_zone(agent, environ, report)
    spec = build_agent_spec(
        agent,
        process_count=count,
        environ=environ,
        executable=check_executable(agent, [directory, context.current_directory], context),
        working_directory=check_working_directory(agent, context),
        depends_on=depends_on,
        tls=tls,
    )
    secrets = context.env_files.read_agent_secrets(agent)
    spec = replace(
        spec,
        host_name=choose_registered_host(agent, _find_own_name_in_etcd_hosts(etcd, context.hosts)),
        secrets=secrets.variables,
        missing_env_file=secrets.missing_file,
        limit_places=locate_memory_and_cpu_limit_keys(agent, report),
    )
    warn_of_missing_interpreter(agent, spec, context)
    warn_of_missing_probe_program(agent, spec, context)
    spec = with_resolved_release_directory(spec, directory, context.links, is_one_off=is_one_off)
    if (risk := describe_second_process_risk(spec)) is not None:
        report.warn(agent.parsed_section.locate_key("executablePath"), "; ".join(risk))
    if etcd is not None and agent is etcd.agent:
        # Its library for certificates is slow to load.
        from quaestor_actors.config.checks.etcd_certificates import check_etcd_certificates  # noqa: PLC0415 - loads cryptography

        spec = with_generated_etcd_arguments(etcd, spec, cluster=context.cluster, report=report)
        check_etcd_certificates(spec, agent.parsed_section.locate_key("commandLineArguments"), report)
    return spec


def _build_etcd_store_specs(
    etcd: EtcdAgentConfig | None,
    specs: tuple[AgentSpec, ...],
    balancer: _BuiltinBalancer | None,
    context: _ClusterLoadContext,
) -> tuple[StoreSpec, ...]:
    """Return the connection settings of the cluster's etcd, or else of those in the balancer's file."""
    if etcd is None:
        return () if balancer is None else tuple(store for _, store in balancer.stores)
    tls = next(spec.tls for spec in specs if spec.agent_type == KEY_VALUE_STORE)
    own = build_etcd_store_spec(etcd.agent, etcd.addresses, tls, context)
    if balancer is not None:
        warn_of_ignored_balancer_etcds(
            balancer.stores, used_stores=[own], used_stores_file=CLUSTER_FILE, report=balancer.report
        )
    return (own,)


def _add_multi_host_settings(
    spec: ClusterSpec, section: ConfigSection[ClusterKeys], context: _ClusterLoadContext
) -> ClusterSpec:
    """Return the cluster's specification with its hosts, allowed networks and cookie file added.

    A cookie that is missing or unusable is reported.
    """
    hosts = context.hosts
    if not hosts.has_hosts_key:
        return spec
    host = "" if hosts.own_host is None else hosts.own_host.name
    cookie_file = check_cookie_file(section, context, host=host, is_needed=len(hosts.valid_host_specs) > 1)
    return replace(
        spec,
        hosts=hosts.valid_host_specs,
        host=host,
        allowed_networks=tuple(dict.fromkeys(section.keys.allowed_networks)),
        cookie_file=cookie_file,
        expects_other_hosts=is_ready_for_other_hosts(section),
    )


def _build_cluster_spec(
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
        # These count only together with `hosts`; see `_add_multi_host_settings`.
        allowed_networks=(),
        cookie_file=None,
        intensity=Intensity(limit=keys.intensity, period_s=keys.period_seconds),
        log_level=keys.log_level.value,
        agents=agents,
        balancer=balancer,
        stores=stores,
    )
