"""Which histories of calls are a trouble, and what a tally keeps of them."""

import math

import pytest
from support.call_records import make_record

from quaestor_actors.adapters.records.counter_file import MetricCounterFile
from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.balancing.service_health import KindTallies, PoolState, find_trouble
from quaestor_actors.core.balancing.tally import HISTORY_S, STEP_S, Tally, add_rows, pack_rows, unpack_rows
from quaestor_actors.core.metrics.counter_files import CALL_DURATION_BUCKETS

START = 1_000_003
FULL = PoolState(slots=2, used_slots=2, members=2, busy_members=2, waiting=5, held=2, blocked_s=0, longest_s=0.5)
IDLE = FULL._replace(used_slots=0, busy_members=0, waiting=0, held=0)
GOOD = {"answered": 10}
ODD_CALLS = {
    "starved": make_record(CallResult.EXPIRED_WAITING, 5, 0, is_background=True),
    "given up": make_record(CallResult.CANCELLED, 3, 0),
    "stopped": make_record(CallResult.CANCELLED, 1, 30),
}


def list_causes(*phases, all_fail=False):
    """Return the cause in each second. A phase has its seconds, its calls a second by result, and its pool."""
    tally, now, causes = Tally(MetricCounterFile(None), has_queue=True), START, []
    for seconds, rates, pool in phases:
        for second in range(seconds):
            now += 1
            for name, rate in rates.items():
                for _ in range(int(rate * (second + 1)) - int(rate * second)):
                    tally.count_call(ODD_CALLS.get(name) or make_record(CallResult(name), 0.1, 0.1), now=now)
            tally.sample(busy=pool.busy_members, members=pool.members, now=now)
            is_answering = any(rates.get(each) for each in ("answered", "failed"))
            state = pool._replace(blocked_s=0 if is_answering or pool.used_slots < pool.slots else second)
            trouble = find_trouble(tally, state, all_fail=all_fail, now=now)
            causes.append(trouble and trouble.cause)
    return causes


PEAK = 12, {"answered": 10, "expired_waiting": 30, "refused": 30}, FULL
HEALTHY = {
    "a short peak": [(30, GOOD, FULL), PEAK, (60, GOOD, FULL)],
    "peaks with calls between": [PEAK, (20, GOOD, FULL)] * 4,
    "peaks with pauses between": [PEAK, (15, {}, IDLE)] * 4,
    "a backlog": [(200, GOOD, FULL._replace(waiting=10_000))],
    "background calls that starve": [(100, {"answered": 10, "starved": 10}, FULL)],
    "calls that take minutes": [(200, {}, FULL._replace(longest_s=180)), (1, GOOD, FULL)] * 2,
    "long first calls": [(500, {}, FULL._replace(longest_s=0))],
    "long calls that nobody waits behind": [(5, GOOD, FULL), (300, {}, FULL._replace(waiting=0))],
    "one impatient caller": [(1, {"expired_waiting": 1}, FULL), (25, {}, FULL)],
    "a bulk job that is cancelled": [(1, {"given up": 500}, FULL), (25, GOOD, FULL)],
    "callers that often cancel": [(100, {"answered": 2, "cancelled": 8}, FULL)],
    "streams that their readers stop": [(100, {"answered": 2, "stopped": 8}, FULL)],
    "some bad requests": [(100, {"answered": 9, "failed": 1}, IDLE)],
    "a few late calls": [(100, {"answered": 50, "expired_waiting": 1, "expired_running": 1}, FULL)],
    "a member that restarts": [(5, GOOD, FULL), (25, {}, FULL._replace(slots=0, used_slots=0)), (5, GOOD, FULL)],
}


@pytest.mark.parametrize("name", HEALTHY)
def test__odd_but_healthy_calls__are_no_trouble(name):
    assert set(list_causes(*HEALTHY[name])) == {None}


@pytest.mark.parametrize(
    ("rates", "pool", "cause", "within_s"),
    [
        ({"expired_waiting": 4}, FULL._replace(held=0), "stalled", 10),
        ({}, FULL, "stalled", 30),
        ({"cancelled": 1}, FULL, "stalled", 30),
        ({"expired_waiting": 1}, FULL._replace(slots=0, used_slots=0), "no_member", 10),
        ({"answered": 10, "expired_waiting": 1}, FULL, "overloaded", 30),
        ({"answered": 10, "given up": 10}, FULL, "overloaded", 25),
        ({"answered": 10, "refused": 10}, FULL, "overloaded", 25),
        ({"answered": 1 / 30, "expired_waiting": 1 / 30}, FULL._replace(longest_s=60), "overloaded", 250),
        ({"answered": 5, "failed": 5}, IDLE, "failing", 25),
        ({"answered": 1, "expired_running": 5}, IDLE, "too_slow", 25),
    ],
)
def test__service_that_fails_its_callers__has_its_cause_soon__until_calls_are_served(rates, pool, cause, within_s):
    causes = list_causes((60, GOOD, IDLE), (within_s + 60, rates, pool), (30, GOOD, IDLE))
    assert set(causes[60 + within_s : 120 + within_s]) == {cause}
    assert set(causes[-15:]) == {None}


@pytest.mark.parametrize(("all_fail", "cause"), [(True, "failing"), (False, None)])
def test__failures_in_a_row__are_a_trouble_at_once__if_all_members_have_some(all_fail, cause):
    causes = list_causes((60, {"answered": 150}, IDLE), (1, {"failed": 60}, IDLE), (65, {}, IDLE), all_fail=all_fail)
    assert (causes[60], causes[-1]) == (cause, None)


def test__reported_calls__are_judged_without_a_queue():
    tally = Tally(MetricCounterFile(None), has_queue=False)
    for second in range(30):
        tally.count_reported(10, 5, now=START + second)
    assert (
        find_trouble(tally, None, all_fail=False, now=START + 30).reason
        == "150 of 300 calls have failed at its members"
    )


def test__tally__outlasts_its_process__and_keeps_an_hour_in_a_fixed_size(tmp_path):
    sizes = []
    for hour in range(3):
        tally = Tally(MetricCounterFile(tmp_path / "calls"), has_queue=True)
        for now in range(hour * HISTORY_S, (hour + 1) * HISTORY_S, STEP_S):
            tally.count_call(make_record(CallResult.ANSWERED, 600, hour + 0.9), now=START + now)
        sizes.append((tmp_path / "calls").stat().st_size)
    last_hour = add_rows(unpack_rows(pack_rows(tally.iter_rows(START + now))))
    assert (tally.totals.ended, last_hour.ended, len(set(sizes)), sizes[0] < 2**19) == (3 * 720, 720, 1, True)
    assert CALL_DURATION_BUCKETS.compute_mean_s(last_hour.work) == pytest.approx(2.9)
    assert [CALL_DURATION_BUCKETS.estimate_quantile_s(each, 0.5) for each in (last_hour.wait, last_hour.work)] == [
        600,
        2.5,
    ]


def test__call_within_its_limit__is_no_stall():
    tally, pool = Tally(MetricCounterFile(None), has_queue=True), FULL._replace(max_call_s=900)
    troubles = [find_trouble(tally, pool._replace(blocked_s=each), all_fail=False, now=START) for each in (400, 901)]
    assert [each and each.cause for each in troubles] == [None, "stalled"]


def judge_kinds(seconds, *senders):
    """Return the trouble in each second. A sender has the seconds between its calls, and their fields."""
    tally = Tally(MetricCounterFile(None), has_queue=True)
    kinds, troubles = KindTallies(lambda: Tally(MetricCounterFile(None), has_queue=False)), []
    for second in range(seconds):
        for every_s, fields in senders:
            for _ in range(math.floor((second + 1) / every_s) - math.floor(second / every_s)):
                tally.count_call(record := make_record(at=START + second, **fields), now=record.at)
                kinds.count_call(record)
        troubles.append(find_trouble(tally, IDLE, kinds, all_fail=False, now=START + second))
    return troubles


POLLS = 0.1, {"kind": "GET /health"}


@pytest.mark.parametrize(("every_s", "found_s"), [(0.5, 25), (2, 25), (100, 1000)])
def test__kind_that_fails__is_a_trouble_beside_polls(every_s, found_s):
    failures = every_s, {"result": "failed", "kind": "POST /predict", "work_s": every_s}
    troubles = judge_kinds(found_s + 1, POLLS, failures)
    assert troubles[:15] == [None] * 15
    assert troubles[-1].cause == "failing"
    assert "calls of POST /predict from shop have failed" in troubles[-1].reason


@pytest.mark.parametrize(("is_too_late", "cause"), [(True, "too_slow"), (False, None)])
def test__http_callers_that_all_leave_before_the_answer__are_a_trouble(is_too_late, cause):
    trouble = judge_kinds(40, (1, {"kind": "POST /predict", "result": "cancelled", "is_too_late": is_too_late}))[-1]
    assert (trouble and trouble.cause) == cause


def test__kind_that_fails_now_and_then__is_no_trouble():
    calls = (0.5, {"kind": "POST /predict"}), (10, {"kind": "POST /predict", "result": "failed"})
    assert set(judge_kinds(120, POLLS, *calls)) == {None}


def test__bad_input_that_outnumbers_the_good_calls__is_reported_as_that_alone():
    bad = 0.05, {"kind": "POST /predict", "result": "failed", "caller": "10.0.0.9", "is_bad_input": True}
    troubles = judge_kinds(60, (1, {"kind": "POST /predict"}), bad)
    assert {each.cause for each in troubles if each} == {"bad_input"}
    assert "calls of POST /predict from 10.0.0.9 have failed" in troubles[-1].reason


@pytest.mark.parametrize(("key", "cause"), [("split", "two_queues"), ("idle", "idle_slots")])
def test__queue_that_wastes_slots__is_a_trouble__and_explains_an_overload(key, cause):
    pool, tally = FULL._replace(**{key: (7, "as seen")}), Tally(MetricCounterFile(None), has_queue=True)
    assert find_trouble(tally, pool, all_fail=False, now=START) == (cause, START - 7, "as seen")
    for now in range(START, START + 60):
        for result in (CallResult.ANSWERED, CallResult.EXPIRED_WAITING) * 5:
            tally.count_call(make_record(result, 0.1, 0.1), now=now)
    trouble = find_trouble(tally, pool, all_fail=False, now=now)
    assert (trouble.cause, trouble.reason.rpartition("; ")[2]) == ("overloaded", "as seen")
