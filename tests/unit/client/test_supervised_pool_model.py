"""Draws calls, commands and faults for a pool with its supervisor, and judges by what the processes really run."""

import math
from functools import partial

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.agent_story import by_name
from support.pool_story import (
    IDLE_S,
    LOAD_S,
    MAX_CALL_S,
    PATIENT_S,
    SMALL,
    STUCK_S,
    await_verdict,
    codes,
    repeat,
    story,
)
from support.profiles import story_counts
from support.simple_pool import POLL, WORK

from quaestor_actors.core.agent.state import AgentSpecChanged
from quaestor_actors.core.balancing.harm import SERVED_S
from quaestor_actors.core.spec import CallOrder

SHAPES = st.fixed_dictionaries(
    {
        "count": st.integers(2, 3),
        "min_members": st.sampled_from([0, 1, None]),
        "max_surge": st.integers(0, 1),
        "capacity": st.integers(1, 2),
        "has_sdk": st.booleans(),
        "balancers": st.integers(1, 2),
        "order": st.sampled_from(CallOrder),
    }
)
_NUMBERS = st.integers(0, 2)
STEPS = {
    "call": st.tuples(_NUMBERS, st.integers(1, 5), st.sampled_from([0.3, 0.02, 4])),
    "idempotent": st.tuples(_NUMBERS, st.integers(1, 5), st.sampled_from([0.3, 4])),
    "hurry": st.tuples(_NUMBERS, st.integers(1, 5), st.sampled_from([0.3, 4])),
    "kill_client": st.tuples(_NUMBERS),
    "request": st.tuples(_NUMBERS, st.integers(1, 5), st.sampled_from([0.3, 0.02, 4]), st.sampled_from(["first", ""])),
    "stream": st.tuples(_NUMBERS, st.integers(1, 5), st.sampled_from([0.3, 4])),
    "hang": st.tuples(_NUMBERS),
    "hang_request": st.tuples(_NUMBERS),
    "retry_crash": st.tuples(_NUMBERS, st.booleans()),
    "retry_hang": st.tuples(_NUMBERS, st.booleans()),
    "try_release": st.just(()),
    "scale": st.tuples(st.integers(2, 4)),
    "deploy": st.just(()),
    "roll": st.just(()),
    "restart": st.tuples(_NUMBERS),
    "leak": st.tuples(_NUMBERS),
    "sicken": st.tuples(_NUMBERS),
    "drain": st.tuples(_NUMBERS, st.sampled_from([0.2, 5])),
    "restart_supervisor": st.just(()),
    "kill_balancer": st.tuples(_NUMBERS, st.sampled_from([0.2, 8])),
    "hang_balancer": st.tuples(_NUMBERS, st.sampled_from([0.2, 8])),
}
# Some calls come just when a member goes to rest.
_PAUSES = st.sampled_from([0.1, 1, LOAD_S + 0.5, IDLE_S + 0.02, IDLE_S + 0.3, LOAD_S + IDLE_S + 0.4])


def draw_steps(kinds):
    names = st.just("call") | st.sampled_from(["call", *sorted(kinds)])
    return st.lists(names.flatmap(lambda name: st.tuples(st.just(name), STEPS[name], _PAUSES)), min_size=2, max_size=10)


_KINDS = st.sets(st.sampled_from(sorted(STEPS)), max_size=3)
# Stuck calls in an outage are the hardest case, and too rare by chance.
_HARD_KINDS = st.tuples(st.sampled_from(["hang", "hang_request"]), st.sampled_from(["kill_balancer", "hang_balancer"]))
STORIES = st.one_of(_KINDS, _KINDS, _HARD_KINDS).flatmap(draw_steps)


def judge(shape, steps):
    with story(**shape) as pool:
        world = pool.world
        for name, arguments, pause_s in steps:
            getattr(pool, name)(*arguments)
            world.run(pause_s, pool.check_count)
        world.run(20 * bool(pool.bad_inputs), pool.check_count)
        pool.finish()
        world.check_once()
        world.check_capacity(pool.outages)
        pool.check_calls()
        pool.check_bad_inputs()
        pool.check_verdicts()

        world.run(40)
        least = pool.count if shape["min_members"] is None else shape["min_members"]
        left = [each.call for process in world.alive for each in process.present]
        assert (len(world.alive), left) == (least, [])
        # Whatever it has done, a caller that is alone gets every slot.
        world.run(SERVED_S - 40)
        last = pool.call(0, pool.count * shape["capacity"], LOAD_S + 1)
        world.run(2 * LOAD_S + 1.5)
        assert codes(last) == ["OK"] * len(last), "all members can still serve"


@pytest.mark.parametrize("stories", story_counts(30))
def test__supervised_pool__loses_only_stuck_calls__and_returns_to_its_size(stories):
    settings(max_examples=stories)(given(SHAPES, STORIES)(judge))()


HARD_STORIES = [
    # A second call gets stuck at a member that already retires for the first.
    ({**SMALL, "count": 2, "min_members": 1, "capacity": 2}, [("hang", (0,), 1), ("hang", (0,), 1)]),
    # While the balancer hangs, a good call gets behind a stuck one at its member.
    (
        {**SMALL, "count": 3, "min_members": 0, "max_surge": 0},
        [("call", (1, 2, 4), 1), ("hang_balancer", (0, 8), 0.1), ("hang", (0,), 1)],
    ),
    # The queue moves twice during a stuck call.
    (
        {**SMALL, "count": 2, "min_members": None, "has_sdk": False, "balancers": 2},
        [("hang_balancer", (0, 8), 0.1), ("hang", (0,), 1)],
    ),
]


@pytest.mark.parametrize(("shape", "steps"), HARD_STORIES)
def test__story_that_is_rarely_drawn__keeps_the_same_promises(shape, steps):
    judge(shape, steps)


@pytest.mark.parametrize(("calls", "capacity", "started"), [(1, 1, 1), (2, 1, 2), (9, 1, 3), (2, 2, 1), (3, 2, 2)])
def test__calls_at_rest__start_only_the_members_that_they_need__and_wait_only_for_the_load(calls, capacity, started):
    with story(min_members=0, capacity=capacity) as pool:
        assert pool.world.processes == {}
        first, *_ = pool.call(0, calls, 0.3)
        pool.finish()
        assert len(pool.world.processes) == started
        assert first.starts[0] - first.began_at < LOAD_S + 0.2


def test__light_traffic_after_a_burst__stays_on_one_member__and_the_others_rest():
    with story(min_members=0) as pool:
        pool.call(0, 3, 1)
        pool.finish()
        for _ in range(2 * IDLE_S + 2):
            pool.call(0, 1, 0.1)
            pool.world.run(0.5)
        assert (len(pool.world.processes), len(pool.world.alive)) == (3, 1)


@pytest.mark.parametrize("has_sdk", [True, False])
def test__call_just_when_its_member_goes_to_rest__runs_once(has_sdk):
    for late_ms in range(-8, 40, 2):
        with story(min_members=0, has_sdk=has_sdk, drain_s=0) as pool:
            (first,) = pool.call(0, 1, 0.1)
            pool.finish()
            pool.world.run(first.ends[0][0] + IDLE_S + late_ms / 1000 - pool.world.now)
            (second,) = pool.call(1, 1, 3)
            pool.finish()
            assert (codes([second]), len(second.starts)) == (["OK"], 1), late_ms


@pytest.mark.parametrize("fault", ["kill_balancer", "hang_balancer"])
@pytest.mark.parametrize("balancers", [1, 2])
def test__balancer_that_does_not_answer__lets_no_member_rest(fault, balancers):
    with story(min_members=0, balancers=balancers) as pool:
        pool.call(0, 2, 1)
        pool.finish()
        getattr(pool, fault)(0, 3 * IDLE_S)
        pool.world.run(3 * IDLE_S)
        assert len(pool.world.alive) == 2
        pool.world.run(2 * IDLE_S)
        assert pool.world.alive == []


def test__members_that_cannot_start__waiting_callers_learn_why():
    with story(count=2, min_members=0) as pool:
        pool.world.load_error = "no module named model"
        hurried, patient = pool.call(0, 1, 1, timeout_s=2 * LOAD_S) + pool.call(1, 1, 1)
        pool.finish()
        assert codes([hurried, patient]) == ["DEADLINE_EXCEEDED", "UNAVAILABLE"]
        assert ["no module named model" in each.error for each in (hurried, patient)] == [True, True]


@pytest.mark.parametrize(("has_sdk", "timeout_s"), [(True, PATIENT_S), (True, 1), (False, PATIENT_S), (False, 1)])
@pytest.mark.parametrize("holds_gil", [True, False])
def test__stuck_call__costs_one_process__also_with_the_gil_or_without_its_caller(has_sdk, timeout_s, holds_gil):
    with story(has_sdk=has_sdk) as pool:
        world, call = pool.world, pool.hang(0, timeout_s)
        world.run(0.1)
        (process,) = [each for each in world.members if each.running]
        process.lane.hold(STUCK_S * holds_gil)
        world.run(MAX_CALL_S + 1.5)
        assert (process.cut, len(call.starts), codes([call])) == ([call], 1, ["DEADLINE_EXCEEDED"])
        assert "maxCallSeconds (6 s)" in call.error or timeout_s < MAX_CALL_S
        world.run(20)
        assert (len(world.processes), len(world.alive)) == (4, 3)


@pytest.mark.parametrize("has_sdk", [True, False])
@pytest.mark.parametrize("step", ["leak", "roll", "deploy"])
def test__only_member_under_a_backlog__is_replaced_without_a_gap(step, has_sdk):
    with story(count=1, has_sdk=has_sdk) as pool:
        (old,), calls = pool.world.alive, pool.call(0, 20, 0.3)
        pool.world.run(1)
        getattr(pool, step)(*[0] * (step == "leak"))
        pool.finish()
        assert (old.ended_at < calls[-1].starts[0], old.cut) == (True, [])
        assert calls[-1].ends[0][0] - calls[0].began_at < 20 * 0.3 + 0.2


@pytest.mark.parametrize("has_sdk", [True, False])
def test__unhealthy_member__its_successor_loads_while_it_finishes_its_call(has_sdk):
    with story(count=1, has_sdk=has_sdk) as pool:
        (old,), (running, waiting) = pool.world.alive, pool.call(0, 2, LOAD_S + 1)
        pool.world.run(0.1)
        pool.sicken(0)
        pool.finish()
        assert (codes([running, waiting]), old.cut, len(pool.world.processes)) == (["OK", "OK"], [], 2)
        assert waiting.starts[0] - running.ends[0][0] < 0.3
        assert pool.supervisor.state.members["W/1"].failures == 1


def test__stuck_call_in_a_trial__fails_a_release_that_has_answered_nothing():
    with story(count=1, min_members=0, settle_time_s=30) as pool:
        pool.supervisor.feed(AgentSpecChanged(configured=by_name("new", 1), last_good=by_name("first", 1)))
        pool.world.run(LOAD_S + 1)
        assert not pool.supervisor.state.trial.stop_reason
        pool.hang(0)
        pool.world.run(MAX_CALL_S + 5)
        assert "maxCallSeconds" in pool.supervisor.state.trial.stop_reason


@pytest.mark.long
@pytest.mark.parametrize("has_sdk", [True, False])
@pytest.mark.parametrize(("count", "max_surge"), [(2, 1), (1, 1), (1, 0)])
@pytest.mark.parametrize("is_broken", [True, False])
def test__release_that_fails_the_real_work__fails_beside_polls(has_sdk, count, max_surge, is_broken):
    with story(count, has_sdk=has_sdk, max_surge=max_surge, settle_time_s=8) as pool:
        repeat(pool, "monitor", every_s=0.04, work_s=0, method=POLL)
        repeat(pool, "shop", every_s=1.5, work_s=0.1)
        pool.world.run(20)
        pool.try_release(is_broken=is_broken)
        assert ("its new process failed" in await_verdict(pool)) == is_broken


@pytest.mark.parametrize("has_sdk", [True, False])
@pytest.mark.parametrize("begins_s", [0, 20 + LOAD_S + 2], ids=["before", "during the trial"])
def test__release_that_fails_the_real_work__fails_beside_polls_of_the_same_method(has_sdk, begins_s):
    with story(2, has_sdk=has_sdk, settle_time_s=8) as pool:
        repeat(pool, "monitor", every_s=0.3, work_s=0)
        pool.world.at(pool.world.now + begins_s, partial(repeat, pool, "shop", every_s=0.2, work_s=0.1))
        pool.world.run(20)
        pool.try_release(is_broken=True)
        assert "its new process failed" in await_verdict(pool)


def test__trial_with_polls_and_little_real_work__says_that_it_saw_too_few_calls():
    with story(2) as pool:
        repeat(pool, "monitor", every_s=0.04, work_s=0.01, method=POLL)
        repeat(pool, "shop", every_s=3, work_s=0.1)
        pool.world.run(20)
        pool.try_release()
        assert await_verdict(pool) == ""
        remarks = pool.supervisor.state.trial_remarks[1]
        assert [each.partition(":")[0] for each in remarks if "too few calls" in each] == [f"A ({WORK})"]


@pytest.mark.parametrize("has_sdk", [True, False])
@pytest.mark.parametrize(("count", "max_surge"), [(3, 1), (1, 1), (1, 0)])
@pytest.mark.parametrize("begins_s", [0, 5 + LOAD_S + 0.5], ids=["before", "during the trial"])
def test__bad_input_of_one_caller__fails_no_good_release(has_sdk, count, max_surge, begins_s):
    with story(count, has_sdk=has_sdk, max_surge=max_surge, settle_time_s=8) as pool:
        repeat(pool, "shop", every_s=0.7, work_s=0.1)
        pool.world.at(pool.world.now + begins_s, partial(repeat, pool, "bad", every_s=0.05, work_s=0, fails=True))
        pool.world.run(5)
        pool.try_release()
        assert await_verdict(pool) == ""


@pytest.mark.parametrize("has_sdk", [True, False])
def test__crash__names_the_call_that_the_member_held__and_no_earlier_one(has_sdk):
    with story(1, has_sdk=has_sdk) as pool:
        pool.request(0, 1, 0.1, "earlier", fails=True)
        (call,) = pool.request(0, 1, 5, "shop")
        pool.world.run(0.5)
        pool.supervisor.crash(*pool.world.alive)
        pool.world.run(0.5)
        held = f"it held {WORK} from shop (id {call.tries.request_id})"
        assert pool.supervisor.state.members["W/1"].cause == f"killed by SIGSEGV; {held}"


@pytest.mark.parametrize(("has_sdk", "timeout_s"), [(True, 1), (False, PATIENT_S)])
def test__overrun__names_its_call(has_sdk, timeout_s):
    with story(1, has_sdk=has_sdk) as pool:
        call = pool.hang(0, timeout_s)
        pool.world.run(MAX_CALL_S + 1.5)
        assert f"(id {call.tries.request_id})" in pool.supervisor.state.members["W/1"].cause


def test__stuck_calls_in_a_row__delay_no_good_call_by_a_backoff():
    with story(count=1) as pool:
        for _ in range(6):
            pool.hang(0)
            (good,) = pool.call(0, 1, 0.1)
            pool.finish()
            assert good.starts[0] - good.began_at < MAX_CALL_S + LOAD_S + 1.5


def give_up(pool, work_s):
    """Return the only process, and a call at it whose caller has just left."""
    pool.call(0, 1, 0.1)
    pool.finish()
    (process,), (call,) = pool.world.alive, pool.call(0, 1, work_s, timeout_s=0.5)
    pool.finish()
    return process, call


@pytest.mark.parametrize("step", ["restart", "roll_back"])
@pytest.mark.parametrize(("max_call_s", "work_s", "ends_after_s"), [(None, 8, 8), (9, 8, 8), (6, STUCK_S, 6)])
def test__replacement__waits_for_a_call_whose_caller_has_left__until_its_limit(step, max_call_s, work_s, ends_after_s):
    with story(count=1, max_call_s=max_call_s) as pool:
        old, call = give_up(pool, work_s)
        getattr(pool, step)(*[0] * (step == "restart"))
        pool.world.run(10)
        assert old.cut == [call] * (work_s == STUCK_S)
        assert old.ended_at - call.starts[0] == pytest.approx(ends_after_s, abs=0.3)


@pytest.mark.parametrize("timeout_s", [0.5, PATIENT_S])
def test__call_whose_caller_has_left__may_finish_beside_a_stuck_one(timeout_s):
    with story(count=1, capacity=2) as pool:
        (old,), stuck = pool.world.alive, pool.hang(0, timeout_s)
        pool.world.run(MAX_CALL_S - 2)
        pool.call(1, 1, MAX_CALL_S - 1, timeout_s=0.5)
        pool.world.run(MAX_CALL_S + 1)
        assert old.cut == [stuck]


@pytest.mark.parametrize("step", ["restart", "roll"])
@pytest.mark.parametrize(
    ("sets_drain_time", "max_call_s", "ends_after_s"), [(True, None, 20), (True, 6, 6), (False, None, 20)]
)
def test__call_given_up_at_a_server_without_load_reports__gets_the_drain_time(
    step, sets_drain_time, max_call_s, ends_after_s
):
    with story(1, has_sdk=False, max_surge=0, max_call_s=max_call_s, waits_without_load_report=sets_drain_time) as pool:
        old, call = give_up(pool, STUCK_S)
        asked_at = pool.world.now
        getattr(pool, step)(*[0] * (step == "restart"))
        pool.world.run(25)
        assert old.ended_at - (call.starts[0] if max_call_s else asked_at) == pytest.approx(ends_after_s, abs=0.3)


def test__call_given_up_at_a_server_without_load_reports__gets_its_drain_time_after_a_later_answer():
    with story(1, has_sdk=False, capacity=2, max_call_s=None, waits_without_load_report=True) as pool:
        old, _ = give_up(pool, 8)
        pool.call(0, 1, 0.1)
        pool.finish()
        pool.restart(0)
        pool.world.run(25)
        assert (old.ended_at < math.inf, old.cut) == (True, [])


def test__call_given_up_at_a_server_without_load_reports__lets_it_rest():
    with story(count=1, min_members=0, has_sdk=False, max_call_s=None, waits_without_load_report=True) as pool:
        old, _ = give_up(pool, 1)
        pool.world.run(IDLE_S + 0.5)
        assert old.ended_at < math.inf


@pytest.mark.parametrize("has_sdk", [True, False])
@pytest.mark.parametrize("step", ["restart", "roll", "deploy"])
@pytest.mark.parametrize("fault", [None, "restart_supervisor", "kill_balancer"])
def test__replacement__waits_for_as_long_as_a_caller_does(has_sdk, step, fault):
    with story(1, has_sdk=has_sdk, max_call_s=None) as pool:
        (old,), (call,) = pool.world.alive, pool.call(0, 1, 100)
        pool.world.run(1)
        getattr(pool, step)(*[0] * (step == "restart"))
        pool.world.run(10)
        if fault is not None:
            getattr(pool, fault)(*[0, 30] * (fault == "kill_balancer"))
        pool.finish()
        pool.world.run(1)
        assert (codes([call]), old.cut, old.ended_at < math.inf) == (["OK"], [], True)


@pytest.mark.parametrize("cause", ["drainSeconds", "the caller leaves", "unhealthy"])
def test__replacement__cuts_a_call_off__only_for_a_cause(cause):
    with story(1, has_sdk=False, max_call_s=None, waits_without_load_report=cause == "drainSeconds") as pool:
        (old,), (call,) = pool.world.alive, pool.request(0, 1, STUCK_S, "shop")
        pool.world.run(1)
        (pool.sicken if cause == "unhealthy" else pool.restart)(0)
        pool.world.run(1)
        if cause == "the caller leaves":
            call.cancel()
        pool.world.run(21)
        assert old.cut == [call]


@pytest.mark.parametrize("capacity", [1, 2])
@pytest.mark.parametrize("has_sdk", [True, False])
def test__call_of_a_killed_client__takes_room_until_it_is_seen_to_end__or_its_process_is_replaced(has_sdk, capacity):
    with story(1, has_sdk=has_sdk, capacity=capacity, max_call_s=None) as pool:
        (old,), _ = pool.world.alive, pool.request(0, 1, 4, "shop")
        pool.world.run(1)
        pool.kill_client(0)
        later = pool.call(1, 3, 1)
        pool.world.run(20)
        assert (codes(later), pool.world.overfilled, old.cut) == (["OK"] * 3, [], [])
        (member,) = pool.supervisor.state.members.values()
        assert (old.ended_at < math.inf, "may still work on" in member.reason) == (not has_sdk,) * 2
        assert member.failures == 0


@pytest.mark.parametrize("step", ["deploy", "try_release"])
def test__client_that_is_killed_in_a_deploy__fails_no_release(step):
    with story(2, has_sdk=False) as pool:
        getattr(pool, step)()
        pool.world.run(LOAD_S + 1)
        pool.request(0, 3, 1, "shop")
        pool.world.run(0.5)
        pool.kill_client(0)
        pool.finish()
        pool.world.run(30)
        pool.check_verdicts()
        assert [each.release for each in pool.world.alive] == ["1"] * 2
