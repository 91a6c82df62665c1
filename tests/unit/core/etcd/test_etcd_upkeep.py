"""When the leader of etcd compacts, defragments and frees memory. test_etcd_care.py has real servers."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest

from quaestor_actors.core.etcd import upkeep
from quaestor_actors.core.etcd.upkeep import (
    Chores,
    EtcdStatus,
    UpkeepRules,
    UpkeepState,
    decide_upkeep,
    needs_defragmentation,
)

MB = 1_000_000
RULES = UpkeepRules()
ATTENDED = UpkeepRules(is_attended=True)
EMPTY = EtcdStatus(member_id="1", has_leader=True, is_leader=True, revision=1, log_index=1, size_bytes=0, used_bytes=0)


class Leader:
    """A server whose keys are rewritten, and its keeper."""

    def __init__(self, rules: UpkeepRules = RULES, *, values_bytes: int = 0) -> None:
        self.rules, self.values_bytes = rules, values_bytes
        self.status = replace(EMPTY, size_bytes=values_bytes, used_bytes=values_bytes)
        self.state = UpkeepState(last_status=self.status, defragment_at=upkeep.DEFRAGMENT_INTERVAL_S)
        self.done: list[Chores] = []

    def write(self, changes: int, each_bytes: int) -> None:
        before = self.status
        used = before.used_bytes + changes * each_bytes
        self.status = replace(
            before,
            revision=before.revision + changes,
            log_index=before.log_index + changes,
            used_bytes=used,
            size_bytes=max(used, before.size_bytes),
        )

    def check(self, now: float = 0.0) -> Chores:
        self.state, chores = decide_upkeep(self.state, self.status, now, self.rules)
        if self.status.revision in chores.compactions:
            self.status = replace(self.status, used_bytes=self.values_bytes)
        if chores.should_flush_log:
            self.status = replace(self.status, log_index=self.status.log_index + upkeep.IN_MEMORY_LOG_ENTRIES)
        self.done.append(chores)
        return chores


@pytest.mark.parametrize("rules", [RULES, ATTENDED])
@pytest.mark.parametrize("values_bytes", [0, 500 * MB])
def test__large_key_that_is_rewritten__leaves_the_file_small_and_is_pushed_out_of_the_log(
    rules: UpkeepRules, values_bytes: int
) -> None:
    leader = Leader(rules, values_bytes=values_bytes)
    for _ in range(2000):
        leader.write(10, 200_000)
        leader.check()
    assert leader.status.size_bytes < values_bytes + 1.2 * upkeep.MAX_HISTORY_BYTES
    flushes = sum(each.should_flush_log for each in leader.done)
    assert flushes == pytest.approx(4000 * MB / upkeep.LOG_FLUSH_BYTES, rel=0.2)
    assert not any(each.should_defragment for each in leader.done)


def test__many_small_changes__need_no_empty_entries() -> None:
    leader = Leader()
    for _ in range(500):
        leader.write(1000, 1000)
        leader.check()
    assert any(each.compactions for each in leader.done)
    assert not any(each.should_flush_log for each in leader.done)


def test__large_values__leave_room_for_a_history() -> None:
    leader = Leader(values_bytes=500 * MB)
    leader.write(1, 100)
    assert leader.check().compactions
    for _ in range(100):
        leader.write(1, 100)
        assert not leader.check().compactions


def test__retention_of_the_user__holds_until_half_of_the_quota() -> None:
    leader = Leader(UpkeepRules(has_own_retention=True))
    leader.write(1000, MB)
    assert not leader.check().compactions
    leader.write(100, MB)
    assert leader.check().compactions


def test__attended_etcd__is_saved_after_each_change_and_keeps_the_last_ones() -> None:
    leader = Leader(ATTENDED)
    assert leader.check().compactions == ()
    leader.write(8, 1)
    assert leader.check().compactions == (1,)
    leader.write(upkeep.MAX_HISTORY_REVISIONS + 4991, 1)
    steps = (1, *leader.check().compactions)
    assert steps[-1] == 5_000
    assert all(0 < after - before <= upkeep.COMPACTION_STEP for before, after in pairwise(steps))


def test__growth__shortens_the_pause_while_it_lasts() -> None:
    leader = Leader()
    leader.write(10, MB)
    assert [leader.check().delay_s for _ in range(2)] == [
        upkeep.BUSY_CHECK_INTERVAL_S,
        upkeep.UPKEEP_CHECK_INTERVAL_S,
    ]


def test__full_database__is_compacted_then_defragmented_and_not_for_ever() -> None:
    leader = Leader(values_bytes=upkeep.DEFAULT_QUOTA_BYTES)
    leader.status = replace(leader.status, is_full=True)
    assert leader.check().compactions
    assert [leader.check().should_defragment for _ in range(4)] == [True, True, False, False]
    assert leader.check(now=upkeep.DEFRAGMENT_INTERVAL_S).should_defragment
    leader.write(1, 0)
    assert [leader.check().should_defragment for _ in range(2)] == [False, True]


@pytest.mark.parametrize(
    ("size_mb", "used_mb", "is_quiet", "needs"),
    [
        (60, 1, True, False),
        (200, 1, True, True),
        (200, 1, False, False),
        (200, 120, True, False),
        (1500, 1, False, True),
    ],
)
def test__file__is_defragmented_if_mostly_free_at_a_quiet_moment_or_near_the_quota(
    size_mb: int, used_mb: int, is_quiet: bool, needs: bool  # noqa: FBT001 - by name
) -> None:  # fmt: skip
    status = replace(EMPTY, size_bytes=size_mb * MB, used_bytes=used_mb * MB)
    assert needs_defragmentation(status, RULES, is_quiet=is_quiet) is needs
