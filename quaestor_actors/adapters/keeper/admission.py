"""Admits a host without data through one server of etcd."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from quaestor_actors.adapters.keeper.hosts import Admitted, KeptEtcd, OtherHosts, ask_hosts, is_serving
from quaestor_actors.adapters.keeper.peer_port import KnownCluster, ask_members
from quaestor_actors.core.etcd.founding import Host
from quaestor_actors.core.etcd.membership import Admission, CannotJoinError, ListedMember, admission, initial_cluster
from quaestor_actors.core.store import StoreError, StoreUnavailableError

if TYPE_CHECKING:
    from quaestor_actors.adapters.etcd.members import EtcdMembers

RETRY_S = 0.5
CHANGE_S = 6.0
"""How long etcd may refuse a change of its members after the one before."""


class Admitter:
    """Changes the members of etcd for a newcomer. It runs on the host of the server, or on that of the newcomer."""

    def __init__(self, server: Host, store: EtcdMembers, kept: KeptEtcd, others: OtherHosts) -> None:
        """Take the server and the way to it, this host, and the way to the others."""
        self._server, self._store, self._kept, self._others = server, store, kept, others

    async def admit(self, newcomer: Host, ticket: str, urls: Collection[str]) -> Admitted:
        """Make a host a member.

        Args:
            newcomer: the host.
            ticket: its ticket.
            urls: those of all hosts, as the host of the server names them.

        Raises:
            CannotJoinError: it may not join.
            StoreError: etcd refuses the change, or does not answer.
        """
        files, key = self._kept.files, invitation_key(newcomer, self._server, self._kept.this)
        end = asyncio.get_running_loop().time() + CHANGE_S
        while True:
            is_expected = files.invited.get(key) == ticket
            # There may be no majority without the newcomer.
            members = await (self._list_uncertain() if is_expected else self._store.members())
            unnamed = [each for each in members if each.name and not each.is_at(*urls)]
            reports = await ask_hosts(self._others, (each.host for each in unnamed))
            serving = [each.member_id for each in unnamed if is_serving(reports[each.name])]
            change = admission(members, newcomer.url, urls, is_expected=is_expected, serving=serving)
            if change == Admission():
                return describe_place(members, newcomer)
            try:
                if change.removes:
                    await self._store.remove(change.removes)
                    text = "%s takes the place of the member %s of etcd"
                    logging.getLogger("etcd").warning(text, newcomer.address, change.removes)
                else:
                    # The answer may be lost, and the host asks again then.
                    files.invite(key, ticket)
                    await self._store.add(newcomer.url)
            except StoreUnavailableError:
                if asyncio.get_running_loop().time() > end:
                    raise
                await asyncio.sleep(RETRY_S)

    async def _list_uncertain(self) -> Sequence[ListedMember]:
        found = await ask_members(self._server.url, self._kept.tls)
        if not isinstance(found, KnownCluster):
            raise StoreUnavailableError(f"its etcd does not answer at {self._server.url}")
        return found.members


def invitation_key(newcomer: Host, server: Host, this: Host) -> str:
    """Return the key of an invitation. It counts only at its server, as another one may list the previous member."""
    return newcomer.url if server == this else f"{newcomer.url} at {server.url}"


def describe_place(members: Sequence[ListedMember], newcomer: Host) -> Admitted:
    """Return the place of a host that is among the members."""
    (own,) = (each for each in members if each.is_at(newcomer.url))
    return Admitted(initial_cluster(members, newcomer.url, newcomer.address), own.member_id)


def explain_refusal(server: Host, error: StoreError | CannotJoinError) -> str:
    """Return why a host has not admitted another one."""
    return f"{server.address} cannot take this host in: {error}"
