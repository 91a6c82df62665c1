"""An etcd that quaestor keeps on one host or several, and the way from its keeper to the other hosts."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from quaestor_actors.adapters.keeper.data import EtcdFiles
from quaestor_actors.adapters.keeper.peer_port import PeerTls
from quaestor_actors.core.etcd.founding import Host, HostReport, Silence
from quaestor_actors.core.etcd.membership import ListedMember


@dataclass(frozen=True, slots=True, kw_only=True)
class KeptEtcd:
    """The member of an etcd on this host."""

    this: Host
    hosts: tuple[Host, ...]
    """All, with this one."""
    files: EtcdFiles
    tls: PeerTls

    @property
    def addresses(self) -> frozenset[str]:
        """The addresses of all hosts."""
        return frozenset(each.address for each in self.hosts)

    @property
    def others(self) -> tuple[Host, ...]:
        """The other hosts."""
        return tuple(each for each in self.hosts if each.address != self.this.address)

    def locate(self, member: ListedMember) -> Host:
        """Return the host of a member: one of the list, or else as the member names itself."""
        listed = (each for each in self.hosts if member.is_at(each.url))
        return next(listed, member.host if member.name else Host(member.peer_urls[0], member.peer_urls[0]))

    def is_of_other_host(self, member: ListedMember) -> bool:
        """Return whether a member is at the address of another host. If this host has its data, that is a copy."""
        return member.is_at(*(each.url for each in self.others))


class Admitted(NamedTuple):
    """The place of a new member."""

    cluster: str
    """All members, as `name=url,...`."""
    member_id: str


class OtherHosts(Protocol):
    """Groups ask each other's peers daemons. Clusters ask each other's etcds, because they have no further port."""

    async def report(self, host: Host) -> HostReport | Silence:
        """Return what a host has, or why it does not say so."""

    async def admit(self, host: Host, ticket: str) -> Admitted | None:
        """Have a host make this one a member; None: it does not answer.

        Raises:
            CannotJoinError: it refuses.
        """

    async def defragment(self, host: Host, *, is_quiet: bool) -> bool | None:
        """Have a host defragment its file if it needs to; return whether it has room then, None if it does not say."""

    async def announce(self, own: ListedMember, members: Sequence[ListedMember]) -> Collection[str]:
        """Let the others know which hosts this one names, and return the members that are known to have done so later.

        Raises:
            StoreError: that has failed.
        """


async def ask_hosts(others: OtherHosts, hosts: Iterable[Host]) -> dict[str, HostReport | Silence]:
    """Return the report of each host by its address."""
    asked = {host.address: host for host in hosts}
    return dict(zip(asked, await asyncio.gather(*map(others.report, asked.values())), strict=True))


def is_serving(report: HostReport | Silence) -> bool:
    """Return whether a host answers, and its etcd has a majority."""
    return isinstance(report, HostReport) and report.members is not None
