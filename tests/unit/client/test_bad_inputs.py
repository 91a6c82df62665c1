"""What bad inputs cost a pool with its supervisor, on the model of `pool_story.py`."""

from functools import partial

import pytest
from support.agent_story import by_name
from support.pool_story import LOAD_S, STUCK_S, await_verdict, codes, count_starts, repeat, story
from support.simple_pool import POLL, World

from quaestor_actors.core.agent.state import AgentSpecChanged
from quaestor_actors.core.balancing.tally import is_unserved
from quaestor_actors.core.restart import Backoff, Intensity
from quaestor_actors.core.states import AgentPhase

MEMORY_S = World.bad_input_s
REFUSED = "INVALID_ARGUMENT"
WAYS = pytest.mark.parametrize(("has_sdk", "is_request"), [(True, False), (False, True)], ids=["SDK", "gateway"])


def keep_calling(pool, seconds, *, every_s=0.3, caller="shop", **options):
    calls = []
    for number in range(round(seconds / every_s)):
        send = partial(pool.request, 0, 1, 0.2, caller, timeout_s=5, **options)
        pool.world.at(pool.world.now + number * every_s, lambda send=send: calls.extend(send()))
    return calls


def send(pool, data, *, work_s=0.01, caller="shop", **options):
    """Return the status of one request."""
    calls = pool.request(0, 1, work_s, caller, data=data, **options)
    while not calls[0].ends:
        pool.world.run(0.05)
    return codes(calls)[0]


def convict(pool):
    assert [send(pool, b"bad", effect="crash") for _ in range(3)] == ["UNAVAILABLE", "UNAVAILABLE", REFUSED]


def kill_during(pool, data, count=1):
    calls = pool.request(0, count, 5, "shop", data=data)
    while not all(each.starts for each in calls):
        pool.world.run(0.1)
    for process in [each for each in pool.world.alive if each.running]:
        pool.supervisor.crash(process, "SIGKILL")
    pool.world.run(0.1)


def describe(pool):
    return next(iter(pool.world.balancers.values())).queues.describe()["A"]


def count_new_processes(pool):
    return len(pool.world.processes) - pool.count


# An input


@WAYS
@pytest.mark.parametrize("fault", ["retry_crash", "retry_hang"])
def test__retried_bad_input__costs_two_processes__and_no_good_call(has_sdk, is_request, fault):
    with story(4, has_sdk=has_sdk) as pool:
        good = keep_calling(pool, 40)
        pool.world.run(2)
        bad = getattr(pool, fault)(0, is_request, caller="shop", tries=25)
        pool.world.run(45)
        assert (set(codes(good)), count_new_processes(pool), codes(bad)[-1]) == ({"OK"}, 2, REFUSED)
        assert "has crashed or hung 2 processes, so it is refused for another 9 min" in bad[-1].error
        assert "has crashed or hung 2 processes; it is refused for badInputSeconds (600 s)" in describe(pool).harm[1]
        assert not any(map(is_unserved, pool.world.counted)), "nothing should advise more members"


def test__key_at_zero__refuses_and_holds_back_nothing(monkeypatch):
    monkeypatch.setattr(World, "bad_input_s", 0)
    with story(4) as pool:
        assert {send(pool, b"bad", effect="crash") for _ in range(4)} == {"UNAVAILABLE"}
        pool.world.run(10)
        hanging = pool.retry_hang(0, is_request=True, tries=3)
        pool.world.run(4)
        assert count_starts(hanging) == 3


def test__repeats_that_wait_together__are_tried_one_at_a_time():
    with story(4, has_sdk=False) as pool:
        send(pool, b"bad", effect="crash")
        pool.world.run(0.1)
        repeats = pool.request(0, 3, 1, "shop", data=b"bad", effect="crash")
        pool.finish()
        assert codes(repeats) == ["UNAVAILABLE", REFUSED, REFUSED]


def test__bad_input_among_long_calls_at_the_same_members__costs_three_processes():
    with story(2, capacity=4, has_sdk=False) as pool:
        for number in range(6):
            repeat(pool, f"shop {number}", every_s=5.5, work_s=5)
        pool.world.run(1)
        bad = pool.retry_crash(0, is_request=True, tries=20)
        pool.world.run(32)
        assert (count_starts(bad), codes(bad)[-1]) == (3, REFUSED)
        assert describe(pool).harm[1].endswith("it is refused for badInputSeconds (600 s)"), "nobody else is blamed"


def test__member_that_ends_a_while_after_its_server__is_a_death_all_the_same():
    with story(4, has_sdk=False) as pool:
        crash = pool.supervisor.crash

        def crash_slowly(process):
            process.kill()
            process.present.clear()
            pool.world.members.remove(process)
            pool.world.deregister(process)
            pool.world.at(pool.world.now + 5, crash, process)

        pool.supervisor.crash = crash_slowly
        assert [send(pool, b"bad", effect="crash") for _ in range(3)] == ["UNAVAILABLE", "UNAVAILABLE", REFUSED]


def test__refusal__ends_with_its_time__and_a_further_try_costs_one_process():
    with story(2) as pool:
        convict(pool)
        pool.world.run(MEMORY_S - 5)
        assert send(pool, b"bad", effect="crash") == REFUSED
        pool.world.run(5)
        assert [send(pool, b"bad", effect="crash") for _ in range(2)] == ["UNAVAILABLE", REFUSED]


@pytest.mark.parametrize("way", ["deploy", "operator"])
def test__deploy_or_operator__forgives(way):
    with story(2) as pool:
        convict(pool)
        (pool.deploy if way == "deploy" else pool.supervisor.pools.forgive)()
        pool.world.run(15)
        assert (describe(pool).harm, send(pool, b"bad")) == (None, "OK")


# Innocent inputs


@pytest.mark.parametrize("count", [1, 3], ids=["one member", "all at once"])
def test__one_kill__refuses_nothing(count):
    with story(3) as pool:
        kill_during(pool, b"same", count)
        assert send(pool, b"same") == "OK"


@pytest.mark.parametrize("calls", [1, 2])
def test__members_that_are_killed_one_after_the_other__refuse_no_call_that_was_repeated_meanwhile(calls):
    with story(4) as pool:
        inputs = [b"%d" % number for number in range(calls)]
        first = [each for data in inputs for each in pool.call(0, 1, 5, data=data, is_idempotent=True)]
        for _ in range(4):
            pool.world.run(0.2)
            pool.supervisor.crash(max(pool.world.members, key=lambda each: len(each.running)), "SIGKILL")
        pool.finish()
        assert (count_starts(first), {send(pool, data) for data in inputs}) == (2 * calls, {"OK"})


def test__few_inputs_of_an_outage__get_another_try_after_the_next_answer_of_their_kind():
    with story(3) as pool:
        repeat(pool, "monitor", every_s=0.5, work_s=0, method=POLL)
        outage = [send(pool, data, effect="crash") for data in (b"one", b"two") for _ in range(3)]
        assert (outage.count(REFUSED), send(pool, b"one")) == (2, REFUSED)
        assert [send(pool, data) for data in (b"new", b"one", b"two")] == ["OK"] * 3
        assert describe(pool).harm is None


def test__input_that_was_answered__is_not_refused_after_any_number_of_kills():
    with story(2) as pool:
        send(pool, b"same")
        for _ in range(3):
            kill_during(pool, b"same")
        assert send(pool, b"same") == "OK"


@pytest.mark.parametrize("has_sdk", [True, False])
def test__input_that_shares_a_member_with_bad_ones__runs_alone__and_is_answered(has_sdk):
    with story(1, capacity=2, has_sdk=has_sdk) as pool:
        for data in b"bad", b"worse":
            pool.request(0, 1, 3, "shop", data=b"good")
            pool.request(0, 1, 1, "other", data=data, effect="crash")
            pool.finish()
        pool.world.run(LOAD_S + 1)
        steady = keep_calling(pool, 10, every_s=0.1, caller="steady")
        pool.world.run(1)
        (good,) = pool.request(0, 1, 1, "shop", data=b"good")
        pool.world.run(15)
        assert (codes([good]), good.starts[0] - good.began_at < 0.5) == (["OK"], True)
        assert not [each for each in steady if good.starts[0] - 0.19 < each.starts[0] < good.starts[0] + 1]


def test__release_that_crashes_on_everything__refuses_no_input_for_long__and_backs_off():
    with story(2, backoff=Backoff(initial_s=1, cap_s=2)) as pool:
        pool.world.crashing_releases.add("1")
        pool.deploy()
        pool.world.run(10)
        inputs = [b"input %d" % number for number in range(5)]
        assert [send(pool, data) for data in inputs for _ in range(3)][-6:] == ["UNAVAILABLE"] * 6
        assert any("in a row" in each for each in pool.supervisor.reasons)
        # The cause passes without a deploy.
        pool.world.crashing_releases.clear()
        for process in pool.world.alive:
            process.crashes_at_work = False
        assert {send(pool, data) for data in reversed(inputs)} == {"OK"}


# Abandoned work


@pytest.mark.parametrize(("has_sdk", "is_request"), [(True, False), (False, True), (False, False)])
def test__repeat_of_a_call_that_still_runs__takes_no_further_member(has_sdk, is_request):
    with story(4, has_sdk=has_sdk, max_call_s=None) as pool:
        pool.retry_hang(0, is_request)
        pool.world.run(20)
        assert sum(bool(each.running) for each in pool.world.alive) == 1
        if has_sdk or is_request:
            assert "still runs after its caller has left; its repeats wait" in describe(pool).harm[1]
            assert describe(pool).blocked_s == 0


@WAYS
def test__repeat_of_a_call_that_has_overrun__does_not_prolong_its_process(has_sdk, is_request):
    with story(1, capacity=2, has_sdk=has_sdk) as pool:
        (old,), (first, *_) = pool.world.alive, pool.retry_hang(0, is_request)
        pool.world.run(20)
        assert old.cut == [first]


def test__repeat_that_waits__wakes_no_member():
    with story(4, min_members=1, max_call_s=None) as pool:
        pool.retry_hang(0, is_request=True)
        pool.world.run(20)
        assert len(pool.world.processes) == 1


def test__calls_that_all_have_one_input__get_every_slot__also_beside_some_that_hang():
    with story(4, max_call_s=None) as pool:
        first = pool.request(0, 4, 1, "shop", data=b"same")
        pool.world.run(1.1)
        pool.retry_hang(0, is_request=True, caller="shop", data=b"same", tries=2)
        pool.world.run(3)
        later = pool.request(0, 2, 1, "shop", data=b"same")
        pool.world.run(1.1)
        assert codes(first + later) == ["OK"] * 6


def test__input_that_was_answered__and_now_hangs_beside_others__takes_two_members():
    with story(4, max_call_s=None) as pool:
        send(pool, b"same")
        keep_calling(pool, 20)
        pool.retry_hang(0, is_request=True, caller="shop", data=b"same")
        pool.world.run(21)
        assert sum(bool(each.running) for each in pool.world.alive) == 2


def test__caller_with_two_hanging_calls__leaves_a_monitor_one_slot__and_gets_the_other():
    with story(4, max_call_s=None) as pool:
        repeat(pool, "monitor", every_s=1, work_s=0, method=POLL)
        for _ in range(2):
            pool.retry_hang(0, is_request=True, caller="shop", tries=1)
        pool.world.run(2.5)
        calls = pool.request(0, 2, 1, "shop")
        pool.world.run(0.2)
        assert count_starts(calls) == 1


@WAYS
@pytest.mark.parametrize("fault", ["retry_crash", "retry_hang"])
@pytest.mark.parametrize("count", [2, pytest.param(4, marks=pytest.mark.long)])
def test__different_bad_inputs_of_one_caller__leave_the_members_that_others_need(has_sdk, is_request, fault, count):
    with story(count, has_sdk=has_sdk, max_call_s=30) as pool:
        good, free = keep_calling(pool, 60, every_s=0.15 if count > 2 else 0.3), []
        pool.world.run(2)
        for _ in range(45):
            getattr(pool, fault)(1, is_request, tries=1)
            pool.world.run(1.2)
            free.append(sum(all(one.call in good for one in each.running) for each in pool.world.members))
        assert "different requests have crashed or hung members" in describe(pool).harm[1]
        pool.world.run(10)
        assert (set(codes(good)), min(free[2:]) >= count / 2) == ({"OK"}, True)


def test__patient_caller_with_good_and_hanging_inputs__leaves_another_its_member__also_before_any_overrun():
    with story(4, has_sdk=False) as pool:
        other = keep_calling(pool, 30, caller="other")
        keep_calling(pool, 30)
        pool.world.run(2)
        for _ in range(20):
            pool.request(0, 1, STUCK_S, "shop")
            pool.world.run(1.2)
        assert "from shop" in describe(pool).harm[1]
        pool.world.run(5)
        assert max(each.starts[0] - each.began_at for each in other) < 0.3


def test__caller_that_has_done_harm__gets_every_slot_while_it_is_alone():
    with story(4, max_call_s=None) as pool:
        for _ in range(2):
            pool.retry_hang(0, is_request=True, caller="shop", tries=1)
        pool.world.run(2)
        calls = pool.request(0, 2, 1, "shop")
        pool.world.run(1.1)
        assert codes(calls) == ["OK"] * 2


def test__one_kill_of_half_of_the_members__holds_no_caller_back():
    with story(4) as pool:
        send(pool, b"first")
        send(pool, b"monitor", caller="monitor")
        pool.request(0, 1, 5, "shop")
        kill_during(pool, b"second")
        calls = pool.request(0, 2, 0.1, "shop")
        pool.world.run(0.2)
        assert codes(calls) == ["OK"] * 2


# The members and their release


def test__bad_inputs_among_good_ones__cause_no_backoff():
    with story(1, backoff=Backoff(initial_s=20)) as pool:
        for number in range(5):
            began_at = pool.world.now
            assert [send(pool, b"good"), send(pool, b"%d" % number, effect="crash")] == ["OK", "UNAVAILABLE"]
            assert pool.world.now - began_at < LOAD_S + 1
        assert pool.supervisor.state.members["W/1"].failures == 5, "nothing has shown whose fault that is"


@pytest.mark.long
@pytest.mark.parametrize("fault", ["retry_crash", "retry_hang"])
@pytest.mark.parametrize(("count", "max_surge"), [(3, 1), (1, 1), (1, 0)])
@pytest.mark.parametrize("begins_s", [0, LOAD_S + 2], ids=["before", "during the trial"])
def test__retried_bad_input__fails_no_good_release(fault, count, max_surge, begins_s):
    with story(count, has_sdk=False, max_surge=max_surge, settle_time_s=15) as pool:
        repeat(pool, "shop", every_s=0.3, work_s=0.1)
        pool.world.run(5)
        pool.world.at(pool.world.now + begins_s, partial(getattr(pool, fault), 0, is_request=True, tries=30))
        pool.try_release()
        assert await_verdict(pool) == ""


@pytest.mark.long
@pytest.mark.parametrize("effect", ["crash", ""], ids=["crash", "hang"])
@pytest.mark.parametrize(("inputs", "has_failed"), [(1, False), (2, True)])
@pytest.mark.parametrize("tries", [1, 3])
def test__new_process_that_has_answered__may_die_of_one_new_input(effect, inputs, has_failed, tries):
    with story(1, max_surge=0, settle_time_s=20) as pool:
        pool.try_release()
        pool.world.run(LOAD_S + 1)
        for number in range(inputs):
            send(pool, b"good")
            for _ in range(tries):
                send(pool, b"%d" % number, effect=effect, work_s=0.01 if effect else STUCK_S)
        assert bool(await_verdict(pool)) == has_failed
        assert has_failed or "put down to bad input" in pool.supervisor.state.trial_remarks[1][-1]


def test__new_process_that_dies_of_what_the_old_release_has_answered__fails_the_change():
    with story(1, max_surge=0, settle_time_s=20) as pool:
        send(pool, b"same")
        pool.try_release()
        pool.world.run(LOAD_S + 1)
        send(pool, b"good")
        send(pool, b"same", effect="crash")
        assert "killed by SIGSEGV" in await_verdict(pool)


@pytest.mark.parametrize("data", [None, b"same"], ids=["different inputs", "one input"])
@pytest.mark.parametrize(("count", "max_surge"), [(2, 1), (1, 0)])
def test__release_that_crashes_on_the_real_work__fails_beside_polls(data, count, max_surge):
    with story(count, max_surge=max_surge, settle_time_s=8) as pool:
        pool.world.crashing_releases.add("1")
        repeat(pool, "monitor", every_s=0.2, work_s=0, method=POLL)
        repeat(pool, "shop", every_s=1, work_s=0.1, **({"data": data} if data else {}))
        pool.world.run(5)
        pool.try_release()
        assert "killed by SIGSEGV" in await_verdict(pool)


def test__rollback_from_a_release_that_fails_every_call__replaces_all_members_at_once():
    with story(4) as pool:
        pool.world.broken_releases.add("1")
        pool.deploy()
        pool.world.run(15)
        calls = keep_calling(pool, 20)
        pool.world.run(5)
        began_at, old, new = pool.world.now, by_name("1", 4), by_name("first", 4)
        pool.supervisor.feed(AgentSpecChanged(configured=new, last_good=old, change_number=9, is_rollback=True))
        pool.world.run(20)
        assert set(codes(each for each in calls if each.began_at > began_at + 0.2)) == {"OK"}
        assert pool.supervisor.state.trial.is_proven


# Spoiled members


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("data", [None, b"same"], ids=["different inputs", "one input"])
def test__spoiled_member__gets_a_new_process__also_beside_polls(count, data):
    with story(count, has_sdk=False) as pool:
        # In step with the calls, the polls would take all turns of some members.
        repeat(pool, "monitor", every_s=0.23, work_s=0, method=POLL)
        calls = keep_calling(pool, 40, **({"data": data} if data else {}))
        pool.world.run(3)
        send(pool, b"bad", effect="spoil")
        pool.world.run(30)
        assert (count_new_processes(pool), any(each.is_broken for each in pool.world.alive)) == (1, False)
        pool.world.run(10)
        assert set(codes(calls[-20:])) == {"OK"}


def test__database_that_is_down__costs_each_member_one_restart__and_no_agent():
    with story(3, has_sdk=False, intensity=Intensity(limit=1, period_s=600)) as pool:
        repeat(pool, "monitor", every_s=0.2, work_s=0, method=POLL)
        keep_calling(pool, 5)
        pool.world.run(5)
        keep_calling(pool, 120, fails=True)
        # A cache answers a few.
        keep_calling(pool, 120, every_s=7.1)
        pool.world.run(120)
        assert (count_new_processes(pool) <= 3, pool.supervisor.state.phase) == (True, AgentPhase.RUNNING)


@pytest.mark.parametrize(("count", "new"), [(2, 0), (1, 1)])
def test__one_input_that_fails_again_and_again__costs_a_process_only_if_no_other_member_can_try_it(count, new):
    with story(count) as pool:
        send(pool, b"good")
        keep_calling(pool, 60, data=b"bad", fails=True)
        pool.world.run(60)
        assert count_new_processes(pool) == new


# Members that rest


@pytest.mark.parametrize("has_calls", [False, True])
def test__member_that_was_woken_for_its_turn_in_a_trial__rests_before_the_verdict__unless_it_has_got_calls(has_calls):
    with story(2, min_members=0) as pool:
        change = AgentSpecChanged(configured=by_name("new", 2), last_good=by_name("first", 2), must_rest=True)
        pool.supervisor.feed(change)
        pool.request(0, has_calls, 0.1, "shop")
        while not (state := pool.supervisor.state).trial.find_finished_stage(state.members):
            pool.world.run(0.1)
            assert pool.world.now < 200
        assert (len(pool.world.processes), len(pool.world.alive)) == (1, has_calls)
