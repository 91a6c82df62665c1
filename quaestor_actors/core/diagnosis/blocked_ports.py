"""Lists the ports that hosts need between them, and decides from connection attempts which of them are blocked."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.core.etcd.agent import find_managed_etcd, read_etcd_flags
from quaestor_actors.core.etcd.majority import format_address_list
from quaestor_actors.core.location import split_address
from quaestor_actors.core.port_numbers import derive_peers_port
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.tree.actor_settings import list_queue_balancers
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

ACTORS, GROUPS, ETCD_CLIENTS, ETCD_MEMBERS = "actors", "messages of groups", "etcd's clients", "etcd's members"
QUEUES = "the queues of services"

REFUSED = "connection refused"
"""The error of a port on which nothing listens. A firewall that rejects connections may cause it, too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PortProbe(WireMessage):
    """An attempt to connect to a port of a host."""

    host: str
    address: str
    port: int
    purpose: str
    error: str = ""


def list_port_probes(spec: ClusterSpec) -> Iterator[PortProbe]:
    """Yield the fixed ports that this host must reach. Its own are included, to show on which of them it listens."""
    etcd = find_managed_etcd(spec)
    members = read_etcd_flags(etcd).get("initial-cluster", "") if etcd else ""
    urls = [urlsplit(each.partition("=")[2]) for each in members.split(",")]
    balancers = {host: split_address(address)[1] for address, host in list_queue_balancers(spec).items()}
    for host in spec.hosts:
        purposes = {
            host.admin_port: ACTORS,
            # Groups of several hosts need an etcd.
            **({derive_peers_port(spec, host.name): GROUPS} if spec.stores else {}),
            **{port: ETCD_CLIENTS for store in spec.stores for at, port in store.endpoints if at == host.address},
            **{url.port or 0: ETCD_MEMBERS for url in urls if url.hostname == host.address},
            balancers.get(host.name, 0): QUEUES,
        }
        for port, purpose in purposes.items():
            if port:
                yield PortProbe(host=host.name, address=host.address, port=port, purpose=purpose)


def find_blocked_ports(probes: Mapping[str, Sequence[PortProbe]], *, joined: Collection[str]) -> Iterator[Finding]:
    """Yield a finding for each port that some hosts cannot reach, unless its host or its program may be down.

    A host that is silent on all ports and sends nothing looks like one that is switched off, so it is not reported.
    A refused connection counts only if a program is known to listen on that port.
    `probes` has the finished attempts by the host that made them, and `joined` the hosts whose greetings arrive.
    """
    made = [probe for each in probes.values() for probe in each]
    running = {*joined, *(probe.host for probe in made if probe.error in {"", REFUSED})}
    listening = {
        (probe.host, probe.port)
        for probe in made
        if not probe.error or (probe.purpose == ACTORS and probe.host in joined)
    }
    for probe in dict.fromkeys(each for each in made if each.error and each.host in running):
        sources = [name for name, each in probes.items() if name != probe.host and probe in each]
        is_used = (probe.host, probe.port) in listening
        # A host without a peers daemon needs no port for it.
        if sources and (is_used or (probe.error != REFUSED and probe.purpose != GROUPS)):
            yield Finding(
                check="ports",
                severity=Severity.ERROR,
                what=f"{format_address_list(sources)} cannot reach port {probe.port} of {probe.host}, "
                f"for {probe.purpose}: {probe.error}",
                where=f"{probe.address}:{probe.port}",
                remedy=f"probably a firewall blocks it: allow TCP port {probe.port} between the hosts",
            )
