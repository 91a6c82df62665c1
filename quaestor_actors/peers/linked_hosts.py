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
from quaestor_actors.peers.links import Link
from quaestor_actors.peers.streams import ForeignCookieError, HostUnreachableError
from quaestor_actors.util import records

if TYPE_CHECKING:
    from quaestor_actors.peers.link_protocol import EtcdAdmissionRequest

HELLO_TIMEOUT_S = 1.0
ADMIT_TIMEOUT_S = 12.0
"""etcd may need some seconds before it changes its members."""
DEFRAGMENT_TIMEOUT_S = 300.0


def locate_etcd_files(name: str) -> EtcdFiles:
    return EtcdFiles(Path(name), data=Path(name, "data"), etcd=Path(name, "data", "etcd"))


def build_local_etcd(name: str, address: str, addresses: Iterable[str]) -> LocalEtcd:
    """`name` is the directory of its files, `address` is this daemon's, and `addresses` are those of all daemons."""
    return LocalEtcd(
        this_host=build_etcd_host(address),
        hosts=tuple(map(build_etcd_host, sorted(addresses))),
        files=locate_etcd_files(name),
        tls=EtcdPeerTlsFiles(*(f"{name}/{each}.pem" for each in ("authority", "certificate", "key"))),
    )


class LinkedEtcdHosts:
    """The `OtherHostsClient` of a peers daemon."""

    def __init__(self, link: Link, local_etcd: LocalEtcd) -> None:
        self._link, self._this_host = link, local_etcd.this_host

    async def fetch_report(self, host: EtcdMemberHost) -> EtcdHostReport | MissingReportReason:
        try:
            return records.decode(
                EtcdHostReport, await self._link.ask(host.address, "Hello", {}, timeout_s=HELLO_TIMEOUT_S)
            )
        except ForeignCookieError:
            return MissingReportReason.FOREIGN
        except HostUnreachableError:
            return MissingReportReason.LOST

    async def admit(self, host: EtcdMemberHost) -> EtcdJoinParameters | None:
        question: EtcdAdmissionRequest = {"url": self._this_host.url, "name": self._this_host.address}
        try:
            answer = await self._link.ask(host.address, "Admit", question, timeout_s=ADMIT_TIMEOUT_S)
        except HostUnreachableError:
            return None
        if "cluster" not in answer:
            raise CannotJoinError(answer["reason"])
        return EtcdJoinParameters(answer["cluster"], answer["member"])

    async def ask_for_vote(self, member_id: str, members: Sequence[ListedEtcdMember]) -> None:
        """Do nothing, because the daemon that has added the learner watches it."""

    async def defragment(self, host: EtcdMemberHost, *, is_quiet: bool) -> bool | None:
        try:
            answer = await self._link.ask(
                host.address, "Defragment", {"is_quiet": is_quiet}, timeout_s=DEFRAGMENT_TIMEOUT_S
            )
        except HostUnreachableError:
            return None
        return answer.get("has_room")

    async def publish_hosts(self, own: ListedEtcdMember, members: Sequence[ListedEtcdMember]) -> Collection[str]:  # noqa: ARG002 - as in `OtherHostsClient`
        """Do nothing, because a host's report already contains its current list."""
        return ()
