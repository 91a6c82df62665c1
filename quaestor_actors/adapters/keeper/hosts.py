"""This host's member of an etcd that quaestor manages, and the keeper's interface to the other hosts."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple, Protocol

from quaestor_actors.adapters.keeper.data import EtcdFiles
from quaestor_actors.adapters.keeper.peer_port import EtcdPeerTlsFiles
from quaestor_actors.core.etcd.founding import EtcdHostReport, EtcdMemberHost, MissingReportReason
from quaestor_actors.core.etcd.membership import ListedEtcdMember
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalEtcd:
    this_host: EtcdMemberHost
    hosts: tuple[EtcdMemberHost, ...]
    """All hosts of the etcd, including this one."""
    files: EtcdFiles
    tls: EtcdPeerTlsFiles

    @property
    def addresses(self) -> frozenset[str]:
        return frozenset(each.address for each in self.hosts)

    @property
    def other_hosts(self) -> tuple[EtcdMemberHost, ...]:
        return tuple(each for each in self.hosts if each.address != self.this_host.address)

    def find_host(self, member: ListedEtcdMember) -> EtcdMemberHost:
        """A host that the configuration does not name is built from the member's entry in etcd's list."""
        listed = (each for each in self.hosts if member.has_peer_url(each.url))
        return next(listed, member.host if member.name else EtcdMemberHost(member.peer_urls[0], member.peer_urls[0]))

    def is_elsewhere(self, member: ListedEtcdMember) -> bool:
        """Return whether an etcd member is at the address of another configured host.

        If this host has that member's data, the data is a copy.
        """
        return member.has_peer_url(*(each.url for each in self.other_hosts))


class EtcdJoinParameters(NamedTuple):
    initial_cluster: str
    """The value of etcd's `--initial-cluster` flag, which lists all members as `name=url,...`."""
    member_id: str


class OtherHostsClient(Protocol):
    """How the keeper queries the other hosts of an etcd.

    For the etcd of groups, it talks to their peers daemons. For the etcd of a cluster, it talks to their etcd servers,
    because those hosts have no other port.
    """

    async def fetch_report(self, host: EtcdMemberHost) -> EtcdHostReport | MissingReportReason:
        """Return the state of a host's etcd, or the reason why the host does not answer."""

    async def admit(self, host: EtcdMemberHost) -> EtcdJoinParameters | None:
        """Ask another host to add this host to etcd, and return None if it does not answer.

        Raises:
            CannotJoinError: it refuses.
        """

    async def ask_for_vote(self, member_id: str, members: Sequence[ListedEtcdMember]) -> None:
        """Try to have this host's learner promoted."""

    async def defragment(self, host: EtcdMemberHost, *, is_quiet: bool) -> bool | None:
        """Have a host defragment its etcd if needed, and return whether it then has free space.

        The result is None if that is unknown.
        """

    async def publish_hosts(self, own: ListedEtcdMember, members: Sequence[ListedEtcdMember]) -> Collection[str]:
        """Publish this host's list of hosts, and return the ids of the members with a newer list.

        Raises:
            StoreError: that has failed.
        """


async def fetch_reports(
    others: OtherHostsClient, hosts: Iterable[EtcdMemberHost]
) -> dict[str, EtcdHostReport | MissingReportReason]:
    """Return the reports by address."""
    asked = {host.address: host for host in hosts}
    return dict(zip(asked, await asyncio.gather(*map(others.fetch_report, asked.values())), strict=True))


def is_serving(report: EtcdHostReport | MissingReportReason) -> bool:
    """Return whether a host answers, and its etcd has a majority."""
    return isinstance(report, EtcdHostReport) and report.members is not None
