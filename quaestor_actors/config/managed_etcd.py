"""Generates the command line of an etcd that the cluster runs itself, from the list of its hosts.

A `KeyValueStore` agent is one of three kinds. With `processCount: 0`, it is an external etcd. With `executablePath`, it
is started exactly as configured. Otherwise this module generates its arguments.

The arguments are generated in spite of `executablePath` if the agent has `hosts`, or has data from an earlier start
with generated arguments. They are also generated for the agent that `clusterConfig.etcd` creates.
"""

from __future__ import annotations

import shlex
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.ports import PortClaim, check_port_count
from quaestor_actors.config.checks.this_host import (
    HostIdentificationError,
    identify_this_host,
    list_local_addresses,
    resolve_addresses,
    select_listen_address,
)
from quaestor_actors.config.etcd_data import EtcdDataLocator, check_data_directory, should_add_etcd_data_dir_flag
from quaestor_actors.config.keys.agents import AgentSection
from quaestor_actors.config.store import (
    DEFAULT_ETCD_PORT,
    ETCD_MEMBER_KEYS,
    HostPortPairs,
    check_etcd_hosts,
    deduplicate_addresses,
    list_external_etcd_addresses,
)
from quaestor_actors.core.etcd.flags import (
    CA_CERTIFICATE_FILE,
    GENERATED_FLAGS,
    HOST_CERTIFICATE_FILE,
    EtcdListener,
    EtcdMember,
    build_etcd_arguments,
    build_tls_arguments,
    convert_variable_to_flag,
    parse_flags,
)
from quaestor_actors.core.etcd.known_bugs import list_workaround_arguments
from quaestor_actors.core.etcd.upkeep import list_auto_compaction_arguments
from quaestor_actors.core.location import ClientTls
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.etcd_program import detect_etcd_version

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import ConfigReport
    from quaestor_actors.core.spec import AgentSpec, HostSpec

_LOOPBACK: Final = "127.0.0.1"
_HIGHEST_PORT: Final = 65535

_QUORUM_TIMEOUT_S: Final = 120.0
"""The seconds that an etcd on several hosts may take to start serving.

It serves only when most hosts are up, and people need time to start them.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdAgentConfig:
    """The configuration of a cluster's etcd agent (`KeyValueStore`), with computed addresses and ports."""

    agent: AgentSection
    is_run_by_cluster: bool
    """Whether this cluster starts the etcd processes itself, rather than using an external etcd."""
    has_generated_arguments: bool
    """Whether quaestor generates etcd's command line, rather than running it as the user wrote it."""
    host_name: str
    """The host name under which clients reach the etcd member on this machine."""
    listen_address: str
    """The address on which this machine's etcd member listens.

    It equals `host_name` if the command line is not generated.
    """
    ports: tuple[int, ...]
    """The ports on which etcd accepts clients."""
    peer_port: int
    data_directory: str
    """The absolute path of etcd's data directory, or an empty string if quaestor does not choose one."""

    @property
    def cookie_derived_tls(self) -> ClientTls:
        """The certificate files with which this host connects to the etcd of `clusterConfig.etcd`.

        The launcher writes them.
        """
        directory = self.data_directory
        return ClientTls(
            ca_certificate_file=f"{directory}/{CA_CERTIFICATE_FILE}",
            client_certificate=f"{directory}/{HOST_CERTIFICATE_FILE}",
        )

    @property
    def has_multiple_hosts(self) -> bool:
        """Whether this machine runs one member of an etcd that has several."""
        return self.is_run_by_cluster and bool(self.agent.parsed_section.keys.hosts)

    @property
    def addresses(self) -> HostPortPairs:
        """The host and port of each etcd endpoint that clients can use, with this machine's first."""
        if not self.is_run_by_cluster:
            return list_external_etcd_addresses(self.agent)
        keys = self.agent.parsed_section.keys
        own = ((self.host_name, port) for port in self.ports)
        return deduplicate_addresses([*own, *((host, self.ports[0]) for host in keys.hosts), *keys.endpoints])

    def list_port_claims(self) -> list[PortClaim]:
        """Return the ports that etcd uses on this machine, for the check for port conflicts."""
        if not self.is_run_by_cluster:
            return []
        section, own = self.agent.parsed_section, self.agent.agent_name_position
        # A list of ports with an error reads as empty.
        places = [
            section.entries["ports"].locate_item(at) if section.keys.ports else own for at in range(len(self.ports))
        ]
        claimed = list(zip(self.ports, places, strict=True))
        is_peer_port_given = section.keys.peer_port is not None
        # With too many ports, which is an error, the peer port may be one of them.
        if self.has_generated_arguments and (is_peer_port_given or self.peer_port not in self.ports):
            claimed.append((self.peer_port, section.locate_key("peerPort") if is_peer_port_given else own))
        owner = self.agent.agent_type
        return [
            PortClaim(program_label=owner, host_name=self.listen_address, port=port, place=place)
            for port, place in claimed
        ]


def read_etcd_agent(
    agent: AgentSection, locator: EtcdDataLocator, report: ConfigReport, *, own: HostSpec | None = None
) -> EtcdAgentConfig:
    """Read the etcd agent's configuration, and report errors in its hosts, ports and data directory.

    Args:
        agent: the agent; it has no members if it is pinned to other hosts.
        locator: finds its data directory.
        report: collects the errors and warnings.
        own: this machine among the cluster's hosts, if it has any.
    """
    section, keys = agent.parsed_section, agent.parsed_section.keys
    is_managed = keys.process_count > 0
    ports = keys.ports or (DEFAULT_ETCD_PORT,)
    is_written = "executablePath" in section.entries and not keys.hosts and not agent.uses_cookie_derived_tls
    is_derived = is_managed and (not is_written or should_add_etcd_data_dir_flag(agent, locator, ports[0]))
    check_etcd_hosts(agent, report)
    if is_derived and keys.process_count != 1:
        message = "one host runs one etcd; set this to 1, and name the other hosts in `hosts`"
        report.add_error(section.locate_key("processCount"), message)
    elif not keys.hosts:
        check_port_count(agent, report)
    if is_managed and not keys.ports and keys.process_count > 1 and not is_derived:
        report.add_error(section.locate_key("ports"), "ports is missing; name the ports on which etcd listens")
    if not is_derived and agent.runs_on_this_host:
        why = "without hosts, executablePath is started as it is written" if is_managed else "processCount is 0"
        for key in ETCD_MEMBER_KEYS & section.entries.keys():
            report.warn(section.entries[key].key_place, f"has no effect; {why}")
    has_directory = is_derived or agent.uses_cookie_derived_tls
    host_name, address = (
        _find_own_name_and_address(agent, own, report) if is_derived else (keys.host_name, keys.host_name)
    )
    return EtcdAgentConfig(
        agent=agent,
        is_run_by_cluster=is_managed,
        has_generated_arguments=is_derived,
        host_name=host_name,
        listen_address=address,
        ports=ports,
        peer_port=_choose_peer_port(agent, ports[0], report) if is_derived else 0,
        data_directory=check_data_directory(agent, locator, ports[0], report) if has_directory else "",
    )


def _find_own_name_and_address(agent: AgentSection, host: HostSpec | None, report: ConfigReport) -> tuple[str, str]:
    """Return the host name and the listen address of the etcd member on this machine."""
    section, keys = agent.parsed_section, agent.parsed_section.keys
    known = None if host is None else host.address
    chosen = keys.host_name if "hostName" in section.entries else known
    fallback = keys.host_name, _LOOPBACK
    if section.invalid_keys & {"hostName", "hosts"}:
        return fallback
    local = list_local_addresses()
    try:
        if keys.hosts:
            return identify_this_host(
                {host: resolve_addresses(host) for host in keys.hosts}, chosen_host=chosen, local_ips=local
            )
        return keys.host_name, select_listen_address(
            keys.host_name, addresses=resolve_addresses(keys.host_name), local_ips=local
        )
    except HostIdentificationError as error:
        place = section.locate_key("hosts" if chosen is None and keys.hosts else "hostName")
        report.add_error(place, str(error), may_be_temporary=error.may_be_temporary)
        return fallback


def _choose_peer_port(agent: AgentSection, port: int, report: ConfigReport) -> int:
    section = agent.parsed_section
    if section.keys.peer_port is None and port == _HIGHEST_PORT and "peerPort" not in section.invalid_keys:
        report.add_error(section.locate_key("ports"), f"peerPort is missing, and there is no port after {port}; set it")
    return section.keys.peer_port or min(port + 1, _HIGHEST_PORT)


def with_generated_etcd_arguments(
    etcd: EtcdAgentConfig, spec: AgentSpec, *, cluster: str, report: ConfigReport
) -> AgentSpec:
    """Return the etcd agent's specification with the generated address, ports and command line.

    Arguments that cannot work are reported.

    Args:
        etcd: the agent.
        spec: the specification as the file gives it.
        cluster: the name of the cluster.
        report: collects the errors.
    """
    if not etcd.is_run_by_cluster:
        return spec
    if not etcd.has_generated_arguments:
        return replace(spec, ports=etcd.ports) if spec.process_count == 1 else spec
    section = etcd.agent.parsed_section
    _check_etcd_arguments(etcd.agent, report)
    version = () if spec.executable is None else detect_etcd_version(spec.executable)
    others = (
        *list_workaround_arguments(version, is_attended=False),
        *list_auto_compaction_arguments(parse_flags(shlex.split(spec.arguments))),
    )
    tls = build_tls_arguments(etcd.data_directory) if etcd.agent.uses_cookie_derived_tls else ()
    derived = shlex.join([*build_etcd_arguments(_build_etcd_member(etcd, cluster)), *others, *tls])
    is_quorum_needed = section.keys.hosts and "startupWaitSeconds" not in section.entries
    return replace(
        spec,
        host_name=etcd.host_name,
        ports=etcd.ports,
        # Of a repeated argument etcd takes the last one, so the user's argument wins.
        arguments=f"{derived} {spec.arguments}".rstrip(),
        startup_deadline_s=_QUORUM_TIMEOUT_S if is_quorum_needed else spec.startup_deadline_s,
        is_program_found="executablePath" not in section.entries,
    )


def _build_etcd_member(etcd: EtcdAgentConfig, cluster: str) -> EtcdMember:
    keys = etcd.agent.parsed_section.keys
    port = etcd.ports[0]
    clients = EtcdListener(
        advertised_host=etcd.host_name, listen_address=etcd.listen_address, port=port, use_tls=keys.use_tls
    )
    if keys.hosts:
        peers = replace(clients, port=etcd.peer_port)
    else:
        # A single member only talks to itself. A public peer address would need certificates for nothing.
        own = etcd.listen_address if etcd.listen_address.startswith("127.") else _LOOPBACK
        peers = EtcdListener(
            advertised_host=own, listen_address=own, port=etcd.peer_port, use_tls=etcd.agent.uses_cookie_derived_tls
        )
    return EtcdMember(
        client_listener=clients,
        peer_listener=peers,
        all_member_hosts=keys.hosts or (peers.advertised_host,),
        data_directory=etcd.data_directory,
        token=cluster,
    )


def _check_etcd_arguments(agent: AgentSection, report: ConfigReport) -> None:
    """Report missing TLS arguments and conflicting settings in the user's etcd arguments.

    `--config-file` is an error, because etcd then ignores all other arguments.
    """
    section, keys = agent.parsed_section, agent.parsed_section.keys
    if section.invalid_keys & {"commandLineArguments", "environmentVariables", "useTLS"}:
        return
    arguments = parse_flags(shlex.split(keys.command_line_arguments))
    variables = {convert_variable_to_flag(name): name for name in keys.environment_variables}
    for flag, name in variables.items():
        if flag in GENERATED_FLAGS or flag in arguments:
            message = f"etcd refuses {name} beside the argument --{flag}; use commandLineArguments instead"
            report.add_error(section.locate_key("environmentVariables"), message)
    given = arguments.keys() | variables.keys()
    if "config-file" in given:
        message = "with --config-file etcd ignores all other arguments; name executablePath, and remove hosts"
        report.add_error(section.locate_key("commandLineArguments"), message)
    if not keys.use_tls or agent.uses_cookie_derived_tls:
        return
    needed = ["cert-file", "key-file", *(["peer-cert-file", "peer-key-file"] if keys.hosts else [])]
    if missing := [f"--{name}" for name in needed if name not in given]:
        report.add_error(section.locate_key("useTLS"), f"etcd needs {', '.join(missing)} in commandLineArguments")
