"""The decisions of a restore: names of values, batches, the records of jobs, and the offset of tokens."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quaestor_actors.core.backup import changes
from quaestor_actors.core.backup.contents import JobHistoryKey
from quaestor_actors.core.job.record import DueRun, JobHistory, JobRun, merge_restored_history
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.keys import GroupDataKey
from quaestor_actors.core.revision_offset import choose_revision_offset
from quaestor_actors.core.store import MAX_OPERATIONS, Put


@pytest.mark.parametrize("state", ["", "stock", "a/b%2F"])
@pytest.mark.parametrize("key", ["pear", "/", "a//b/c/d", "%2F"])
def test__value__has_its_name_again_from_its_key(state: str, key: str):
    name = GroupDataKey("shop/1%", state, key)
    assert keys.parse_group_data_key(name.etcd_key) == name


@pytest.mark.parametrize(
    "key",
    [
        keys.build_write_guard_key_prefix(7, "daemon") + "1",
        f"{keys.GROUP_DATA_PREFIX}shop",
        f"{keys.GROUP_DATA_PREFIX}/shop/a",
    ],
)
def test__other_keys__are_no_values(key: str):
    assert keys.parse_group_data_key(key) is None


def test__batches__fit_a_transaction_by_number_and_by_size():
    small, large = Put(key="a", value="1"), Put(key="b", value="ä" * 500_000)
    sizes = [len(batch) for batch in changes.split_into_batches([*[small] * MAX_OPERATIONS, large, large, small])]
    assert sizes == [MAX_OPERATIONS - 1, 1, 1, 1, 1]


def test__job_on_another_host__takes_a_paused_record_first():
    paused, active = JobHistory(paused="by hand"), JobHistory()
    saved = {JobHistoryKey("Sweep", "a1"): paused, JobHistoryKey("Sweep", "a2"): active}
    jobs = [JobHistoryKey("Sweep", "a2"), JobHistoryKey("Sweep"), JobHistoryKey("New")]
    assert changes.choose_histories(saved, jobs) == {jobs[0]: active, jobs[1]: paused}


def test__restored_record__starts_no_run_and_keeps_the_present_one():
    old, new = JobRun(number=7, outcome="running", at=10.0), JobRun(number=1, outcome="running", at=900.0)
    saved = JobHistory(schedule="old", covered=((0.0, 10.0),), runs=(old,), due=DueRun(at=None, reason="by hand"))
    restored = merge_restored_history(saved, JobHistory(schedule="new", covered=((800.0, 900.0),), runs=(new,)))
    assert (restored.schedule, restored.covered, restored.due) == ("new", ((800.0, 900.0),), None)
    assert (restored.runs[0].outcome, restored.current_run) == ("unknown", replace(new, number=8))
    assert merge_restored_history(saved, saved).runs == (old,)


def test__offset__with_a_clock_that_is_behind__is_still_above_all_known_tokens():
    assert choose_revision_offset(1.0, 5_000_000) == 5_000_000
