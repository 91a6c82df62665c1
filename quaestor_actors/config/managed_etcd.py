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

from quaestor_actors.config.checks.agent_keys import ETCD_MEMBER_KEYS
from quaestor_actors.config.checks.ports import PortClaim, check_port_count
from quaestor_actors.config.checks.this_host import (
    OwnHostError,
    choose_address,
    identify_this_host,
    list_local_addresses,
    resolve_addresses,
)
from quaestor_actors.config.etcd_data import DataLocator, check_data_directory, needs_data_flag
from quaestor_actors.config.keys.agents import AgentSection
from quaestor_actors.config.store import DEFAULT_ETCD_PORT, Endpoints, check_etcd_hosts, deduplicate, list_endpoints
from quaestor_actors.core.etcd.exposure import OPEN_ETCD_REMEDY, OPEN_ETCD_WARNING, find_unprotected_addresses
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
from quaestor_actors.core.spec import KEY_VALUE_STORE
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.etcd_program import detect_etcd_version

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from quaestor_actors.config.yaml.report import ConfigReport
    from quaestor_actors.core.spec import AgentSpec, ClusterSpec, HostSpec

_LOOPBACK: Final = "127.0.0.1"
_HIGHEST_PORT: Final = 65535

_QUORUM_TIMEOUT_S: Final = 120.0
"""An etcd on several hosts serves only when most of them are up, and people need time to start them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdAgent:
    """The agent `KeyValueStore`, with its computed addresses and ports."""

    agent: AgentSection
    is_managed: bool
    """False for an external etcd."""
    is_generated: bool
    """False if the command line runs as the user wrote it."""
    host_name: str
    """The name under which clients reach the member on this machine."""
    listen_address: str
    """It equals `host_name` if the command line is not generated."""
    ports: tuple[int, ...]
    """The ports for clients."""
    peer_port: int
    data_directory: str
    """Empty if quaestor does not choose one."""

    @property
    def cookie_tls(self) -> ClientTls:
        """The files with which this host connects to the etcd of `clusterConfig.etcd`. The launcher writes them."""
        directory = self.data_directory
        return ClientTls(
            ca_certificate_file=f"{directory}/{CA_CERTIFICATE_FILE}",
            client_certificate=f"{directory}/{HOST_CERTIFICATE_FILE}",
        )

    @property
    def is_shared(self) -> bool:
        """Whether this machine runs one member of an etcd that has several."""
        return self.is_managed and bool(self.agent.keys.hosts)

    @property
    def addresses(self) -> Endpoints:
        """This machine's come first."""
        if not self.is_managed:
            return list_endpoints(self.agent)
        keys = self.agent.keys
        own = ((self.host_name, port) for port in self.ports)
        return deduplicate([*own, *((host, self.ports[0]) for host in keys.hosts), *keys.endpoints])

    def list_claims(self) -> list[PortClaim]:
        if not self.is_managed:
            return []
        section, own = self.agent.section, self.agent.place
        # A list of ports with an error reads as empty.
        places = [
            section.entries["ports"].locate_item(at) if section.keys.ports else own for at in range(len(self.ports))
        ]
        claimed = list(zip(self.ports, places, strict=True))
        is_peer_port_given = section.keys.peer_port is not None
        # With too many ports, which is an error, the peer port may be one of them.
        if self.is_generated and (is_peer_port_given or self.peer_port not in self.ports):
            claimed.append((self.peer_port, section.locate_key("peerPort") if is_peer_port_given else own))
        owner = self.agent.agent_type
        return [
            PortClaim(owner=owner, host_name=self.listen_address, port=port, place=place) for port, place in claimed
        ]


def read_etcd_agent(
    agent: AgentSection, locator: DataLocator, report: ConfigReport, *, own: HostSpec | None = None
) -> EtcdAgent:
    """`own` is this machine among the cluster's hosts. The agent has no members if it is pinned to other hosts."""
    section, keys = agent.section, agent.keys
    is_managed = keys.process_count > 0
    ports = keys.ports or (DEFAULT_ETCD_PORT,)
    is_written = "executablePath" in section.entries and not keys.hosts and not agent.has_cookie_tls
    is_generated = is_managed and (not is_written or needs_data_flag(agent, locator, ports[0]))
    check_etcd_hosts(agent, report)
    if is_generated and keys.process_count != 1:
        message = "one host runs one etcd; set this to 1, and name the other hosts in `hosts`"
        report.add_error(section.locate_key("processCount"), message)
    elif not keys.hosts:
        check_port_count(agent, report)
    if is_managed and not keys.ports and keys.process_count > 1 and not is_generated:
        report.add_error(section.locate_key("ports"), "ports is missing; name the ports on which etcd listens")
    if not is_generated and agent.runs_here:
        why = "without hosts, executablePath is started as it is written" if is_managed else "processCount is 0"
        for key in ETCD_MEMBER_KEYS & section.entries.keys():
            report.warn(section.entries[key].key_place, f"has no effect; {why}")
    has_directory = is_generated or agent.has_cookie_tls
    host_name, address = _find_own_address(agent, own, report) if is_generated else (keys.host_name, keys.host_name)
    return EtcdAgent(
        agent=agent,
        is_managed=is_managed,
        is_generated=is_generated,
        host_name=host_name,
        listen_address=address,
        ports=ports,
        peer_port=_choose_peer_port(agent, ports[0], report) if is_generated else 0,
        data_directory=check_data_directory(agent, locator, ports[0], report) if has_directory else "",
    )


def _find_own_address(agent: AgentSection, host: HostSpec | None, report: ConfigReport) -> tuple[str, str]:
    """Return the name of the member on this machine, and the address on which it listens."""
    section, keys = agent.section, agent.keys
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
        return keys.host_name, choose_address(
            keys.host_name, addresses=resolve_addresses(keys.host_name), local_ips=local
        )
    except OwnHostError as error:
        place = section.locate_key("hosts" if chosen is None and keys.hosts else "hostName")
        report.add_error(place, str(error), may_be_temporary=error.may_be_temporary)
        return fallback


def _choose_peer_port(agent: AgentSection, port: int, report: ConfigReport) -> int:
    section = agent.section
    if section.keys.peer_port is None and port == _HIGHEST_PORT and "peerPort" not in section.invalid_keys:
        report.add_error(section.locate_key("ports"), f"peerPort is missing, and there is no port after {port}; set it")
    return section.keys.peer_port or min(port + 1, _HIGHEST_PORT)


def with_etcd_arguments(etcd: EtcdAgent, spec: AgentSpec, *, cluster: str, report: ConfigReport) -> AgentSpec:
    """Add the generated address, ports and command line to the agent's specification."""
    if not etcd.is_managed:
        return spec
    if not etcd.is_generated:
        return replace(spec, ports=etcd.ports) if spec.process_count == 1 else spec
    section = etcd.agent.section
    _check_arguments(etcd.agent, report)
    version = () if spec.executable is None else detect_etcd_version(spec.executable)
    others = (
        *list_workaround_arguments(version, is_attended=False),
        *list_auto_compaction_arguments(parse_flags(shlex.split(spec.arguments))),
    )
    tls = build_tls_arguments(etcd.data_directory) if etcd.agent.has_cookie_tls else ()
    derived = shlex.join([*build_etcd_arguments(_build_member(etcd, cluster)), *others, *tls])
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


def _build_member(etcd: EtcdAgent, cluster: str) -> EtcdMember:
    keys = etcd.agent.keys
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
            advertised_host=own, listen_address=own, port=etcd.peer_port, use_tls=etcd.agent.has_cookie_tls
        )
    return EtcdMember(
        client_listener=clients,
        peer_listener=peers,
        all_member_hosts=keys.hosts or (peers.advertised_host,),
        data_directory=etcd.data_directory,
        token=cluster,
    )


def _check_arguments(agent: AgentSection, report: ConfigReport) -> None:
    section, keys = agent.section, agent.keys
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
    if not keys.use_tls or agent.has_cookie_tls:
        return
    needed = ["cert-file", "key-file", *(["peer-cert-file", "peer-key-file"] if keys.hosts else [])]
    if missing := [f"--{name}" for name in needed if name not in given]:
        report.add_error(section.locate_key("useTLS"), f"etcd needs {', '.join(missing)} in commandLineArguments")


def warn_of_open_etcd(
    spec: ClusterSpec, agents: Iterable[AgentSection], environ: Mapping[str, str], report: ConfigReport
) -> None:
    """Warn if the cluster's etcd is open to the network and unprotected. Only `doctor` can check an external etcd."""
    if addresses := find_unprotected_addresses(spec, environ):
        place = next(agent.place for agent in agents if agent.agent_type == KEY_VALUE_STORE)
        report.warn(place, f"{OPEN_ETCD_WARNING}, at {', '.join(addresses)}; {OPEN_ETCD_REMEDY}")
