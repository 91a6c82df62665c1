"""Compacts and defragments the etcd on this host, and runs the checks of its membership."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from quaestor_actors.adapters.etcd.members import EtcdAdminClient
from quaestor_actors.core.etcd import upkeep
from quaestor_actors.core.etcd.upkeep import EtcdStatus, UpkeepRules, UpkeepState
from quaestor_actors.core.store import StoreDeniedError, StoreError

if TYPE_CHECKING:
    from quaestor_actors.adapters.keeper.member_repair import MembershipMaintainer

COMPACTION_DELAY_S: Final = 0.01
"""The pause between two compactions, in which etcd deletes the old revisions."""
OUTAGE_INTERVAL_S: Final = 1.0
MIN_MEMBER_INTERVAL_S: Final = 0.5


class EtcdMaintainer:
    """Checks, compacts and defragments one etcd periodically. Call all methods on one event loop."""

    def __init__(self, store: EtcdAdminClient, rules: UpkeepRules) -> None:
        self.membership_maintainer: MembershipMaintainer | None = None
        """None if this will always be the only server."""
        self._client, self._rules = store, rules
        self._state: UpkeepState | None = None
        """None if this server is not etcd's leader."""
        self._status: EtcdStatus | None = None
        self._checked = asyncio.Event()
        self._must_flush = asyncio.Event()
        self._errors: dict[str, str] = {}
        self._log = logging.getLogger("etcd")

    async def run(self) -> None:
        """Maintain etcd until the task is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            # Each of them may wait for seconds, in which the history must not grow.
            tasks.create_task(self._check_members())
            tasks.create_task(self._flush_log())
            while True:
                delay_s = await self._check_server()
                await asyncio.sleep(delay_s)

    async def _check_server(self) -> float:
        """Check the server, do the upkeep if it is etcd's leader, and return the time until the next check."""
        try:
            self._status = await self._client.read_status()
        except StoreError as error:
            self._log.debug("etcd does not tell its status: %s", error)
            self._status = None
        members = self.membership_maintainer
        if self._status is not None and members is not None and not members.is_own(self._status):
            # The cluster has adopted another etcd that had the port, such as the service of the distribution.
            self._status = None
        self._checked.set()
        status, state, self._state = self._status, self._state, None
        if status is None or not status.has_leader:
            return OUTAGE_INTERVAL_S
        if status.is_leader:
            with self._trying_to("compact and defragment"):
                return await self._do_upkeep(state, status)
        return upkeep.UPKEEP_CHECK_INTERVAL_S

    async def _do_upkeep(self, state: UpkeepState | None, status: EtcdStatus) -> float:
        now = time.monotonic()
        if state is None:
            compacted = await self._client.read_compacted_revision() if self._rules.is_attended else 0
            state = UpkeepState(
                last_status=status,
                compacted_revision=compacted,
                counted_from=status.log_index,
                defragment_at=now + upkeep.DEFRAGMENT_INTERVAL_S,
            )
        state, chores = upkeep.decide_upkeep(state, status, now, self._rules)
        for revision in chores.compactions:
            await self._client.compact(revision)
            await asyncio.sleep(COMPACTION_DELAY_S)
        self._state = state
        if chores.should_flush_log:
            self._must_flush.set()
        if chores.should_defragment:
            await self._defragment_all(status, is_quiet=chores.is_quiet)
        return chores.delay_s

    async def _defragment_all(self, status: EtcdStatus, *, is_quiet: bool) -> None:
        """Defragment each member, this one last, and clear the space alarm if all then have free space."""
        have_room = []
        if (members := self.membership_maintainer) is not None:
            for host in members.local_etcd.other_hosts:
                have_room.append(await members.other_hosts.defragment(host, is_quiet=is_quiet))
                if have_room[-1] is None and not upkeep.may_defragment_next(
                    status, is_quiet=is_quiet, is_running=await members.is_running(host)
                ):
                    return
        have_room.append(await defragment(self._client, self._rules, is_quiet=is_quiet))
        if status.is_full and False not in have_room:
            await self._client.clear_space_alarm()
            self._log.warning("etcd was full, has room again, and takes changes")

    async def _check_members(self) -> None:
        while await self._checked.wait():
            self._checked.clear()
            if self.membership_maintainer is not None:
                with self._trying_to("check the members of"):
                    await self.membership_maintainer.check(self._status)
            await asyncio.sleep(MIN_MEMBER_INTERVAL_S)

    async def _flush_log(self) -> None:
        while await self._must_flush.wait():
            self._must_flush.clear()
            with self._trying_to("free the memory of"):
                await self._client.pad_log(upkeep.IN_MEMORY_LOG_ENTRIES)

    @contextmanager
    def _trying_to(self, task: str) -> Iterator[None]:
        """Catch a task's errors, and log each one that is new. The next check tries again."""
        try:
            yield
        except (StoreError, OSError) as error:
            if self._errors.get(task) != str(error):
                level = logging.WARNING if isinstance(error, StoreDeniedError | OSError) else logging.INFO
                self._log.log(level, "cannot %s etcd: %s", task, error)
            self._errors[task] = str(error)


async def defragment(store: EtcdAdminClient, rules: UpkeepRules, *, is_quiet: bool) -> bool:
    """Defragment a server's file if it needs that, and return whether it then has enough free space.

    Raises:
        StoreError: it does not answer, or refuses.
    """
    await store.await_defragmentation()
    before = await store.read_status()
    if not upkeep.needs_defragmentation(before, rules, is_quiet=is_quiet):
        return upkeep.has_free_space(before, rules)
    await store.defragment()
    after = await store.read_status()
    text = "etcd at %s was defragmented, from %d to %d MB"
    logging.getLogger("etcd").info(text, store.address, before.size_bytes // 1_000_000, after.size_bytes // 1_000_000)
    return upkeep.has_free_space(after, rules)
