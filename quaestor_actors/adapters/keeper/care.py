"""Looks after an etcd that runs on this host: it keeps it small, and has `MemberCare` keep it among the others."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from quaestor_actors.adapters.etcd.members import EtcdMembers
from quaestor_actors.core.etcd import upkeep
from quaestor_actors.core.etcd.upkeep import EtcdStatus, Upkeep, UpkeepRules
from quaestor_actors.core.store import StoreDeniedError, StoreError

if TYPE_CHECKING:
    from quaestor_actors.adapters.keeper.member_care import MemberCare

STEP_S: Final = 0.01
"""The pause between two compactions, in which etcd deletes the changes."""
TROUBLE_PAUSE_S: Final = 1.0
"""The pause between two checks while etcd does not serve."""
MEMBERS_PAUSE_S: Final = 0.5
"""The least pause between two checks of the members."""


class EtcdCare:
    """Checks one etcd again and again. All methods belong on one event loop."""

    def __init__(self, store: EtcdMembers, rules: UpkeepRules) -> None:
        """Take the way to this host's server, and its limits."""
        self.members: MemberCare | None = None
        """None: it is the only server, and will always be."""
        self._store, self._rules = store, rules
        self._upkeep: Upkeep | None = None
        """None: this server does not lead."""
        self._status: EtcdStatus | None = None
        self._is_checked = asyncio.Event()
        self._needs_flush = asyncio.Event()
        self._errors: dict[str, str] = {}
        self._log = logging.getLogger("etcd")

    async def run(self) -> None:
        """Look after etcd until this is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            # Each of them may wait for seconds, in which the history must not grow.
            tasks.create_task(self._keep_members())
            tasks.create_task(self._keep_log_small())
            while True:
                pause_s = await self._check()
                await asyncio.sleep(pause_s)

    async def _check(self) -> float:
        """Check the server, do the leader's part, and return the pause before the next check."""
        try:
            self._status = await self._store.status()
        except StoreError as error:
            self._log.debug("etcd does not tell its status: %s", error)
            self._status = None
        if self._status is not None and self.members is not None and not self.members.is_own(self._status):
            # The cluster has adopted another etcd that had the port, such as the service of the distribution.
            self._status = None
        self._is_checked.set()
        status, state, self._upkeep = self._status, self._upkeep, None
        if status is None or not status.has_leader:
            return TROUBLE_PAUSE_S
        if status.is_leader:
            with self._logging_errors("compact and defragment"):
                return await self._lead(state, status)
        return upkeep.PAUSE_S

    async def _lead(self, state: Upkeep | None, status: EtcdStatus) -> float:
        now = time.monotonic()
        if state is None:
            compacted = await self._store.read_compacted() if self._rules.is_attended else 0
            state = Upkeep(
                last=status, compacted=compacted, written_since=status.log_index, round_at=now + upkeep.ROUND_S
            )
        state, chores = upkeep.decide(state, status, now, self._rules)
        for revision in chores.compactions:
            await self._store.compact(revision)
            await asyncio.sleep(STEP_S)
        self._upkeep = state
        if chores.flushes_log:
            self._needs_flush.set()
        if chores.defragments:
            await self._defragment_all(status, is_quiet=chores.is_quiet)
        return chores.pause_s

    async def _defragment_all(self, status: EtcdStatus, *, is_quiet: bool) -> None:
        """Defragment one member after the other, this one last, and clear the space alarm if all have room."""
        rooms = []
        if (members := self.members) is not None:
            for host in members.kept.others:
                rooms.append(await members.others.defragment(host, is_quiet=is_quiet))
                if rooms[-1] is None and not upkeep.may_skip_member(
                    status, is_quiet=is_quiet, is_running=await members.is_running(host)
                ):
                    return
        rooms.append(await defragment(self._store, self._rules, is_quiet=is_quiet))
        if status.is_full and False not in rooms:
            await self._store.clear_space_alarm()
            self._log.warning("etcd was full, has room again, and takes changes")

    async def _keep_members(self) -> None:
        while await self._is_checked.wait():
            self._is_checked.clear()
            if self.members is not None:
                with self._logging_errors("check the members of"):
                    await self.members.check(self._status)
            await asyncio.sleep(MEMBERS_PAUSE_S)

    async def _keep_log_small(self) -> None:
        while await self._needs_flush.wait():
            self._needs_flush.clear()
            with self._logging_errors("free the memory of"):
                await self._store.write_empty_entries(upkeep.MEMORY_ENTRIES)

    @contextmanager
    def _logging_errors(self, task: str) -> Iterator[None]:
        """Log each new reason for which a task fails. The next check tries again."""
        try:
            yield
        except (StoreError, OSError) as error:
            if self._errors.get(task) != str(error):
                level = logging.WARNING if isinstance(error, StoreDeniedError | OSError) else logging.INFO
                self._log.log(level, "cannot %s etcd: %s", task, error)
            self._errors[task] = str(error)


async def defragment(store: EtcdMembers, rules: UpkeepRules, *, is_quiet: bool) -> bool:
    """Defragment a server's file if it needs that, and return whether it has room then.

    Raises:
        StoreError: it does not answer, or refuses.
    """
    await store.await_database()
    before = await store.status()
    if not upkeep.needs_defragmentation(before, rules, is_quiet=is_quiet):
        return upkeep.has_room(before, rules)
    await store.defragment()
    after = await store.status()
    text = "etcd at %s was defragmented, from %d to %d MB"
    logging.getLogger("etcd").info(text, store.address, before.size_bytes // 1_000_000, after.size_bytes // 1_000_000)
    return upkeep.has_room(after, rules)
