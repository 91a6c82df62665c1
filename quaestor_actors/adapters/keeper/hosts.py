"""This host's member of an etcd that quaestor manages, and the keeper's interface to the other hosts."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from quaestor_actors.adapters.keeper.data import EtcdFiles
from quaestor_actors.adapters.keeper.peer_port import PeerTls
from quaestor_actors.core.etcd.founding import EtcdHost, HostReport, NoReport
from quaestor_actors.core.etcd.membership import ListedMember


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalEtcd:
    """The member of an etcd on this host."""

    this_host: EtcdHost
    hosts: tuple[EtcdHost, ...]
    """All hosts of the etcd, including this one."""
    files: EtcdFiles
    tls: PeerTls

    @property
    def addresses(self) -> frozenset[str]:
        """The addresses of all hosts."""
        return frozenset(each.address for each in self.hosts)

    @property
    def other_hosts(self) -> tuple[EtcdHost, ...]:
        """The other hosts."""
        return tuple(each for each in self.hosts if each.address != self.this_host.address)

    def find_host(self, member: ListedMember) -> EtcdHost:
        """Return the configured host of a member, or else the host as the member names itself."""
        listed = (each for each in self.hosts if member.is_at(each.url))
        return next(listed, member.host if member.name else EtcdHost(member.peer_urls[0], member.peer_urls[0]))

    def belongs_to_other_host(self, member: ListedMember) -> bool:
        """Return whether a member is at the address of another host. If this host has its data, that is a copy."""
        return member.is_at(*(each.url for each in self.other_hosts))


class NewMembership(NamedTuple):
    """What a newly admitted member needs to start: the initial cluster and its id."""

    initial_cluster: str
    """All members, as `name=url,...`."""
    member_id: str


class OtherHosts(Protocol):
    """The keeper's client for the other hosts.

    Groups ask each other's peers daemons. Clusters ask each other's etcds, because they have no further port.
    """

    async def fetch_report(self, host: EtcdHost) -> HostReport | NoReport:
        """Return the state of a host's etcd, or the reason why the host does not answer."""

    async def admit(self, host: EtcdHost, ticket: str) -> NewMembership | None:
        """Ask a host to add this host as a member; return None if it does not answer.

        Raises:
            CannotJoinError: it refuses.
        """

    async def defragment(self, host: EtcdHost, *, is_quiet: bool) -> bool | None:
        """Have a host defragment if needed; return whether it then has free space, or None if unknown."""

    async def announce_hosts(self, own: ListedMember, members: Sequence[ListedMember]) -> Collection[str]:
        """Publish this host's list of hosts, and return the members known to have published theirs later.

        Raises:
            StoreError: that has failed.
        """


async def fetch_host_reports(others: OtherHosts, hosts: Iterable[EtcdHost]) -> dict[str, HostReport | NoReport]:
    """Return the report of each host by its address."""
    asked = {host.address: host for host in hosts}
    return dict(zip(asked, await asyncio.gather(*map(others.fetch_report, asked.values())), strict=True))


def is_serving(report: HostReport | NoReport) -> bool:
    """Return whether a host answers, and its etcd has a majority."""
    return isinstance(report, HostReport) and report.members is not None
