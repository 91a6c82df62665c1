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
from quaestor_actors.core.etcd.upkeep import EtcdMaintenanceSettings, EtcdMaintenanceState, EtcdStatus
from quaestor_actors.core.store import StoreDeniedError, StoreError

if TYPE_CHECKING:
    from quaestor_actors.adapters.keeper.member_repair import MembershipMaintainer

COMPACTION_DELAY_S: Final = 0.01
"""The seconds between two compactions, in which etcd deletes the old revisions."""
UNHEALTHY_CHECK_INTERVAL_S: Final = 1.0
"""The seconds between two checks while etcd does not serve."""
MIN_MEMBER_CHECK_INTERVAL_S: Final = 0.5
"""The minimum seconds between two checks of etcd's member list."""


class EtcdMaintainer:
    """Checks, compacts and defragments one etcd periodically. Call all methods on one event loop."""

    def __init__(self, store: EtcdAdminClient, rules: EtcdMaintenanceSettings) -> None:
        """Store the client for this host's server, and the server's limits."""
        self.membership_maintainer: MembershipMaintainer | None = None
        """The maintainer of etcd's membership, or None if this will always be the only server."""
        self._etcd_client, self._upkeep_rules = store, rules
        self._compaction_and_defrag_state: EtcdMaintenanceState | None = None
        """The state of compaction and defragmentation, or None if this server is not etcd's leader."""
        self._last_etcd_status: EtcdStatus | None = None
        self._status_checked_event = asyncio.Event()
        self._raft_log_flush_requested_event = asyncio.Event()
        self._last_errors_by_task: dict[str, str] = {}
        self._log = logging.getLogger("etcd")

    async def run(self) -> None:
        """Maintain etcd until the task is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            # Each of them may wait for seconds, in which the history must not grow.
            tasks.create_task(self._check_members_forever())
            tasks.create_task(self._flush_raft_log_on_request())
            while True:
                delay_s = await self._check_server()
                await asyncio.sleep(delay_s)

    async def _check_server(self) -> float:
        """Check the etcd server, and return the seconds until the next check.

        If the server is etcd's leader, this also compacts and defragments as needed.
        """
        try:
            self._last_etcd_status = await self._etcd_client.read_status()
        except StoreError as error:
            self._log.debug("etcd does not tell its status: %s", error)
            self._last_etcd_status = None
        if (
            self._last_etcd_status is not None
            and self.membership_maintainer is not None
            and not self.membership_maintainer.is_status_from_local_etcd(self._last_etcd_status)
        ):
            # The cluster has adopted another etcd that had the port, such as the service of the distribution.
            self._last_etcd_status = None
        self._status_checked_event.set()
        status, state, self._compaction_and_defrag_state = (
            self._last_etcd_status,
            self._compaction_and_defrag_state,
            None,
        )
        if status is None or not status.has_leader:
            return UNHEALTHY_CHECK_INTERVAL_S
        if status.is_leader:
            with self._catch_and_log_errors("compact and defragment"):
                return await self._run_leader_upkeep(state, status)
        return upkeep.UPKEEP_CHECK_INTERVAL_S

    async def _run_leader_upkeep(self, state: EtcdMaintenanceState | None, status: EtcdStatus) -> float:
        now = time.monotonic()
        if state is None:
            compacted = (
                await self._etcd_client.read_compacted_revision()
                if self._upkeep_rules.is_db_saved_by_peers_daemon
                else 0
            )
            state = EtcdMaintenanceState(
                last_status=status,
                compacted_revision=compacted,
                log_index_at_last_flush_check=status.log_index,
                next_defragment_at=now + upkeep.DEFRAGMENT_INTERVAL_S,
            )
        state, chores = upkeep.decide_upkeep(state, status, now, self._upkeep_rules)
        for revision in chores.compaction_revisions:
            await self._etcd_client.compact(revision)
            await asyncio.sleep(COMPACTION_DELAY_S)
        self._compaction_and_defrag_state = state
        if chores.should_flush_log:
            self._raft_log_flush_requested_event.set()
        if chores.should_defragment:
            await self._defragment_all_members(status, is_quiet=chores.is_quiet)
        return chores.next_check_delay_s

    async def _defragment_all_members(self, status: EtcdStatus, *, is_quiet: bool) -> None:
        """Defragment each member, this one last, and clear the space alarm if all then have free space."""
        free_space_results = []
        if (members := self.membership_maintainer) is not None:
            for host in members.local_etcd.other_hosts:
                free_space_results.append(await members.other_hosts.defragment(host, is_quiet=is_quiet))
                if free_space_results[-1] is None and not upkeep.can_stop_awaiting_defragmentation(
                    status, is_quiet=is_quiet, is_running=await members.is_etcd_running_on_host(host)
                ):
                    return
        free_space_results.append(await defragment(self._etcd_client, self._upkeep_rules, is_quiet=is_quiet))
        if status.is_full and False not in free_space_results:
            await self._etcd_client.clear_space_alarm()
            self._log.warning("etcd was full, has room again, and takes changes")

    async def _check_members_forever(self) -> None:
        while await self._status_checked_event.wait():
            self._status_checked_event.clear()
            if self.membership_maintainer is not None:
                with self._catch_and_log_errors("check the members of"):
                    await self.membership_maintainer.check_membership_and_data(self._last_etcd_status)
            await asyncio.sleep(MIN_MEMBER_CHECK_INTERVAL_S)

    async def _flush_raft_log_on_request(self) -> None:
        while await self._raft_log_flush_requested_event.wait():
            self._raft_log_flush_requested_event.clear()
            with self._catch_and_log_errors("free the memory of"):
                await self._etcd_client.append_no_op_raft_log_entries(upkeep.IN_MEMORY_LOG_ENTRIES)

    @contextmanager
    def _catch_and_log_errors(self, task: str) -> Iterator[None]:
        """Catch the etcd and OS errors of a maintenance task, and log each one that is new.

        The next check tries again.
        """
        try:
            yield
        except (StoreError, OSError) as error:
            if self._last_errors_by_task.get(task) != str(error):
                level = logging.WARNING if isinstance(error, StoreDeniedError | OSError) else logging.INFO
                self._log.log(level, "cannot %s etcd: %s", task, error)
            self._last_errors_by_task[task] = str(error)


async def defragment(store: EtcdAdminClient, rules: EtcdMaintenanceSettings, *, is_quiet: bool) -> bool:
    """Defragment a server's file if it needs that, and return whether it then has enough free space.

    Raises:
        StoreError: it does not answer, or refuses.
    """
    await store.wait_for_defragmentation()
    before = await store.read_status()
    if not upkeep.needs_defragmentation(before, rules, is_quiet=is_quiet):
        return upkeep.has_free_space(before, rules)
    await store.defragment()
    after = await store.read_status()
    text = "etcd at %s was defragmented, from %d to %d MB"
    logging.getLogger("etcd").info(text, store.address, before.size_bytes // 1_000_000, after.size_bytes // 1_000_000)
    return upkeep.has_free_space(after, rules)
