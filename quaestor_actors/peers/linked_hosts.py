"""Sends requests to the other hosts of a multi-host etcd, through their peers daemons."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.adapters.keeper.data import EtcdFiles
from quaestor_actors.adapters.keeper.hosts import EtcdJoinParameters, LocalEtcd
from quaestor_actors.adapters.keeper.peer_port import EtcdPeerTlsFiles
from quaestor_actors.core.etcd.founding import EtcdHostReport, EtcdMemberHost, MissingReportReason
from quaestor_actors.core.etcd.membership import CannotJoinError, ListedEtcdMember
from quaestor_actors.core.peers.hosts import build_etcd_host
from quaestor_actors.peers.links import PeersDaemonLink
from quaestor_actors.peers.streams import ForeignCookieError, HostUnreachableError
from quaestor_actors.util import records

if TYPE_CHECKING:
    from quaestor_actors.peers.link_protocol import EtcdAdmissionRequest

HOST_RESPONSE_TIMEOUT_S = 1.0
ADD_ETCD_MEMBER_TIMEOUT_S = 12.0
"""The seconds to wait for another host to add this one as an etcd member.

etcd may need some seconds before it changes its members.
"""
DEFRAGMENT_TIMEOUT_S = 300.0


def locate_etcd_files(name: str) -> EtcdFiles:
    """Return the paths of a multi-host etcd's files in the peers daemon's directory."""
    return EtcdFiles(Path(name), data=Path(name, "data"), etcd=Path(name, "data", "etcd"))


def build_local_etcd(name: str, address: str, addresses: Iterable[str]) -> LocalEtcd:
    """Return the settings of the etcd process that this host runs as part of a multi-host etcd.

    `name` is the directory of its files, `address` is this peers daemon's address, and `addresses` are those of all
    peers daemons.
    """
    return LocalEtcd(
        this_host=build_etcd_host(address),
        hosts=tuple(map(build_etcd_host, sorted(addresses))),
        files=locate_etcd_files(name),
        tls=EtcdPeerTlsFiles(*(f"{name}/{each}.pem" for each in ("authority", "certificate", "key"))),
    )


class LinkedEtcdHosts:
    """A client that sends requests to the other hosts of a multi-host etcd, via their peers daemons.

    It implements `OtherHostsClient`.
    """

    def __init__(self, link: PeersDaemonLink, local_etcd: LocalEtcd) -> None:
        """Store the link to the other hosts' peers daemons, and this host's member."""
        self._link, self._this_host, self._files = link, local_etcd.this_host, local_etcd.files

    async def fetch_report(self, host: EtcdMemberHost) -> EtcdHostReport | MissingReportReason:
        """Return the state of a host's etcd, or the reason why the host does not answer."""
        try:
            return records.decode(
                EtcdHostReport, await self._link.ask(host.address, "Hello", {}, timeout_s=HOST_RESPONSE_TIMEOUT_S)
            )
        except ForeignCookieError:
            return MissingReportReason.FOREIGN
        except HostUnreachableError:
            return MissingReportReason.LOST

    async def admit(self, host: EtcdMemberHost) -> EtcdJoinParameters | None:
        """Ask another host to add this host to the etcd cluster. Return None if it does not answer.

        Raises:
            CannotJoinError: it refuses.
        """
        ticket = self._files.read_disk_state().random_bootstrap_id  # A daemon of 0.3.0 needs it.
        question: EtcdAdmissionRequest = {"url": self._this_host.url, "name": self._this_host.address, "ticket": ticket}
        try:
            answer = await self._link.ask(host.address, "Admit", question, timeout_s=ADD_ETCD_MEMBER_TIMEOUT_S)
        except HostUnreachableError:
            return None
        if "cluster" not in answer:
            raise CannotJoinError(answer["reason"])
        return EtcdJoinParameters(answer["cluster"], answer["member"])

    async def ask_for_vote(self, member_id: str, members: Sequence[ListedEtcdMember]) -> None:
        """Do nothing, because the daemon that has added the learner watches it."""

    async def defragment(self, host: EtcdMemberHost, *, is_quiet: bool) -> bool | None:
        """Ask a host to defragment its etcd if needed, and return whether it then has free space.

        Return None if that is unknown.
        """
        try:
            answer = await self._link.ask(
                host.address, "Defragment", {"is_quiet": is_quiet}, timeout_s=DEFRAGMENT_TIMEOUT_S
            )
        except HostUnreachableError:
            return None
        return answer.get("has_room")

    async def publish_host_list(self, own: ListedEtcdMember, members: Sequence[ListedEtcdMember]) -> Collection[str]:  # noqa: ARG002 - as in `OtherHostsClient`
        """Do nothing and return an empty collection, because peers daemons need not publish a host list.

        The report that `fetch_report` gets from a host already contains that host's current list.
        """
        return ()
