"""The other hosts that keep the etcd of groups together with this one: their peers daemons answer for them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from pathlib import Path

from quaestor_actors.adapters.keeper.data import EtcdFiles
from quaestor_actors.adapters.keeper.hosts import Admitted, KeptEtcd
from quaestor_actors.adapters.keeper.peer_port import PeerTls
from quaestor_actors.core.etcd.founding import Host, HostReport, Silence, from_document
from quaestor_actors.core.etcd.membership import CannotJoinError, ListedMember
from quaestor_actors.core.peers.hosts import etcd_host
from quaestor_actors.peers.links import Link
from quaestor_actors.peers.streams import ForeignCookieError, UnreachableError

ANSWER_S = 1.0
ADMISSION_S = 12.0
"""etcd may need some seconds before it changes its members."""
DEFRAGMENT_S = 300.0


def locate_files(name: str) -> EtcdFiles:
    """Return the files of such an etcd, in the daemon's directory."""
    return EtcdFiles(Path(name), data=Path(name, "data"), etcd=Path(name, "data", "etcd"))


def describe_etcd(name: str, address: str, addresses: Iterable[str]) -> KeptEtcd:
    """Return the member on this host, by the name of its files and the addresses of this daemon and of all."""
    return KeptEtcd(
        this=etcd_host(address),
        hosts=tuple(map(etcd_host, sorted(addresses))),
        files=locate_files(name),
        tls=PeerTls(*(f"{name}/{each}.pem" for each in PeerTls._fields)),
    )


class LinkedHosts:
    """Implements `OtherHosts` for groups."""

    def __init__(self, link: Link, this: Host) -> None:
        """Take the way to the other daemons, and this host."""
        self._link, self._this = link, this

    async def report(self, host: Host) -> HostReport | Silence:
        """Return what a host has, or why it does not say so."""
        try:
            return from_document(await self._link.ask(host.address, "Hello", {}, timeout_s=ANSWER_S))
        except ForeignCookieError:
            return Silence.FOREIGN
        except UnreachableError:
            return Silence.LOST

    async def admit(self, host: Host, ticket: str) -> Admitted | None:
        """Have a host make this one a member; None: it does not answer.

        Raises:
            CannotJoinError: it refuses.
        """
        question = {"url": self._this.url, "name": self._this.address, "ticket": ticket}
        try:
            answer = await self._link.ask(host.address, "Admit", question, timeout_s=ADMISSION_S)
        except UnreachableError:
            return None
        if "cluster" not in answer:
            raise CannotJoinError(answer["reason"])
        return Admitted(answer["cluster"], answer["member"])

    async def defragment(self, host: Host, *, is_quiet: bool) -> bool | None:
        """Have a host defragment its file if it needs to; return whether it has room then, None if it does not say."""
        try:
            answer = await self._link.ask(host.address, "Defragment", {"is_quiet": is_quiet}, timeout_s=DEFRAGMENT_S)
        except UnreachableError:
            return None
        has_room: bool | None = answer.get("has_room")
        return has_room

    async def announce(self, own: ListedMember, members: Sequence[ListedMember]) -> Collection[str]:  # noqa: ARG002 - as in `OtherHosts`
        """Return no members: each report has the hosts that its daemon names now."""
        return ()
