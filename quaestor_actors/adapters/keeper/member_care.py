"""Looks after the place of this host's etcd among the others, while it runs."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import TYPE_CHECKING, Final

from quaestor_actors.adapters.keeper.hosts import KeptEtcd, OtherHosts, ask_hosts, is_serving
from quaestor_actors.adapters.keeper.peer_port import KnownCluster, ask_digest, ask_members
from quaestor_actors.core.etcd.damage import Duty, duty
from quaestor_actors.core.etcd.founding import Host, HostReport, Silence, Standing, Step, explain_no_majority, next_step
from quaestor_actors.core.etcd.membership import (
    ListedMember,
    find_unnamed,
    is_next_to_secure,
    is_unneeded,
    needs_plain_port,
)
from quaestor_actors.core.etcd.upkeep import EtcdStatus

if TYPE_CHECKING:
    from quaestor_actors.adapters.etcd.members import EtcdMembers

MEMBERS_S: Final = 30.0
"""The pause between two checks of members that are as they should be."""
UNSTARTED_S: Final = 600.0
"""A member that has never run stays so long without a host: an operator may add it first, and its host later."""
RESTART_S: Final = 60.0
"""A restart that has not happened after this time is requested again."""


class MemberCare:
    """Repairs this host's member, and removes those of hosts that have left. It raises `StoreError` and `OSError`."""

    def __init__(
        self,
        kept: KeptEtcd,
        store: EtcdMembers,
        others: OtherHosts,
        *,
        restart: Callable[[str], None],
        report: Callable[[str], None],
    ) -> None:
        """Check nothing yet.

        Args:
            kept: the member.
            store: the way to it.
            others: the way to the other hosts.
            restart: has it end and start again, for a reason.
            report: gets each new reason for which it does not serve; empty: it does, or the reason is unknown.
        """
        self.kept, self.others = kept, others
        self._report = report
        self._trouble: str | None = None
        self.reports: Mapping[str, HostReport | Silence] = {}
        """Those of the other hosts, while etcd runs and does not serve."""
        self._store, self._restart_etcd = store, restart
        self._member_id = ""
        self._unstarted: dict[str, float] = {}
        """The members that have never run, each with the time when it was first seen."""
        self._start = ""
        """The start of etcd that the next three fields are about."""
        self._is_compared = False
        self._members_at = self._restart_at = -inf
        self._log = logging.getLogger("etcd")

    def take_hosts(self, kept: KeptEtcd, others: OtherHosts) -> None:
        """Go on with another list of hosts, or another way to them."""
        if kept.hosts != self.kept.hosts:
            self._members_at = -inf
        self.kept, self.others = kept, others

    def is_own(self, status: EtcdStatus) -> bool:
        """Return whether a server is the one that has this host's data."""
        if status.member_id != self._member_id:
            self._member_id = self.kept.files.state().member_id
        return status.member_id == self._member_id

    async def is_running(self, host: Host) -> bool:
        """Return whether the etcd of another host runs. It tells its members even while it defragments its file."""
        return isinstance(await ask_members(host.url, self.kept.tls), KnownCluster)

    async def check(self, status: EtcdStatus | None) -> None:
        """Do what is due; `status` is that of this host's etcd, or None if it does not answer."""
        if (start := self.kept.files.last_start) != self._start:
            self._start, self._is_compared, self._members_at, self._restart_at = start, False, -inf, -inf
        if status is None or not status.has_leader:
            await self._find_reason()
            return
        self._note("", {})
        if time.monotonic() >= self._members_at:
            self.kept.files.note_serving()
            if await self._correct_members(status):
                self._members_at = time.monotonic() + MEMBERS_S
        if status.is_damaged or not self._is_compared:
            await self._compare(status)

    def _note(self, trouble: str, reports: Mapping[str, HostReport | Silence]) -> None:
        self.reports = reports
        if trouble != self._trouble:
            self._trouble = trouble
            self._report(trouble)

    def _restart(self, reason: str) -> None:
        if time.monotonic() >= self._restart_at:
            self._restart_at = time.monotonic() + RESTART_S
            self._log.warning("etcd restarts: %s", reason)
            self._restart_etcd(reason)

    async def _find_reason(self) -> None:
        """Find out why etcd does not serve, and have it start again if its data is of no use as it is."""
        kept, own = self.kept, self.kept.files.state()
        if (waits := kept.files.waits) or own.standing is Standing.EMPTY:
            self._note(waits, {})
            return
        known = await ask_members(kept.this.url, kept.tls)
        members = known.members if isinstance(known, KnownCluster) else ()
        # etcd counts its majority by its own members, which may still include those of removed hosts.
        voters = [kept.locate(each) for each in members if each.member_id != own.member_id]
        reports = await ask_hosts(self.others, (*kept.others, *voters))
        of_voters = {each.address: reports[each.address] for each in (voters if members else kept.others)}
        alone_file = str(kept.files.alone.absolute())
        step = next_step(kept.this.address, own, kept.addresses, reports).step
        if step is Step.MOVE_ASIDE:
            self._restart("its data belongs to no member of the others")
        elif step is Step.GO_ON_ALONE:
            if not kept.files.has_started_alone:
                self._restart("an operator has declared the data of the other hosts lost")
        elif not self._use_plain_port(next((each for each in members if each.is_at(kept.this.url)), None), members):
            # Hosts that are not secured yet do not answer by TLS.
            is_known = not kept.files.has_plain_port
            trouble = explain_no_majority(of_voters, named=kept.addresses, alone_file=alone_file) if is_known else ""
            self._note(trouble, reports)

    def _use_plain_port(self, own: ListedMember | None, members: Sequence[ListedMember]) -> bool:
        """Restart etcd without TLS for its peers if they know it so, and return whether it needs that."""
        if own is None or self.kept.files.has_plain_port or not needs_plain_port(own, members, self.kept.this.url):
            return False
        self.kept.files.note_plain_port(is_ending=False)
        self._restart("the others know it without TLS, until all hosts are secured")
        return True

    async def _correct_members(self, status: EtcdStatus) -> bool:
        """Make the next change that brings etcd's members nearer to the hosts; return whether none is needed."""
        kept, members = self.kept, await self._store.members()
        own = next((each for each in members if each.member_id == status.member_id), None)
        if own is None or self._use_plain_port(own, members):
            return False
        if kept.is_of_other_host(own):
            kept.files.note_damage()
            self._restart(f"its data is a copy of that of {own.peer_urls[0]}")
            return False
        if kept.files.has_plain_port:
            await self._secure(own, members)
            return False
        if kept.this.url not in own.peer_urls:
            await self._store.move(own.member_id, kept.this.url)
            self._log.info("the others now reach this host's etcd at %s", kept.this.url)
        now = time.monotonic()
        self._unstarted = {
            each.member_id: self._unstarted.get(each.member_id, now) for each in members if not each.name
        }
        recent = (each for each, since in self._unstarted.items() if now < since + UNSTARTED_S)
        # The list of such a member may be newer than that of this host.
        stay = {own.member_id, *recent, *await self.others.announce(own, members)}
        unnamed = find_unnamed(members, [host.url for host in kept.hosts], stay)
        if unnamed is not None:
            await self._remove_if_unneeded(unnamed)
        return unnamed is None

    async def _secure(self, own: ListedMember, members: Sequence[ListedMember]) -> None:
        kept = self.kept
        if kept.this.url not in own.peer_urls:
            reports = await ask_hosts(self.others, (each.host for each in members if each != own and each.name))
            serving = [each.member_id for each in members if is_serving(reports.get(each.name, Silence.LOST))]
            if not is_next_to_secure(own, members, serving):
                return
            await self._store.move(own.member_id, kept.this.url)
        kept.files.note_plain_port(is_ending=True)
        self._restart("it changes to TLS between the hosts")

    async def _remove_if_unneeded(self, member: ListedMember) -> None:
        """Remove a member whose host is not named any more: else a majority of the previous hosts would be needed."""
        asked = (*self.kept.others, member.host) if member.name else self.kept.others
        if is_unneeded(member, self.kept.addresses, await ask_hosts(self.others, asked)):
            await self._store.remove(member.member_id)
            self._log.warning(
                "%s is not among the hosts any more: its member of etcd was removed", member.name or member.peer_urls[0]
            )

    async def _compare(self, status: EtcdStatus) -> None:
        """Compare the data with that of other hosts: after each start, and when etcd has found that they differ."""
        members = await self._store.members(is_certain=False)
        if len(members) == 1 and not status.is_damaged:
            self._is_compared = True
            return
        asked = await asyncio.gather(*(ask_digest(each.host.url, self.kept.tls, status.revision) for each in members))
        found = dict(zip((each.member_id for each in members), asked, strict=True))
        match duty(found.pop(status.member_id, None), [*found.values()]):
            case Duty.BEGIN_ANEW:
                self.kept.files.note_damage()
                self._restart("the data of this host is damaged, so it takes that of the others")
            case Duty.GO_ON:
                self._is_compared = True
                if status.is_damaged:
                    self._log.warning("all hosts that answer have the same data again")
                    await self._store.clear_damage_alarm()
            case Duty.WAIT if status.is_damaged:
                self._log.error("the data of the hosts differ, and etcd refuses all changes")
