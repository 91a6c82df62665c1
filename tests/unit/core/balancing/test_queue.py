"""Which call of a queue gets which slot."""

from __future__ import annotations

import heapq
import math
import random

import pytest

from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.queue import AVOID_S, MAX_WAITING_CALLS, UNUSED_SLOT_S, Call, CallQueue, Outcome


def queue_of(**capacities):
    queue = CallQueue()
    queue.set_members({name: (capacity, 1.0) for name, capacity in capacities.items()})
    return queue


def enter(queue, now=0.0, **fields):
    call = Call(**{"began_at": now, **fields})
    assert queue.enter(call, now=now)
    queue.grant(now=now)
    return call


def leave(queue, call, now, outcome=Outcome.ANSWERED):
    queue.leave(call, outcome, now=now)
    return queue.grant(now=now)


def report(queue, address, running, now, **fields):
    queue.record_load(address, LoadReport(**{"request_capacity": 1, "current_requests": running, **fields}), now=now)
    return queue.grant(now=now)


def test__calls__get_the_first_free_slot_in_their_order():
    queue = queue_of(a=1, b=2)
    calls = [enter(queue, now) for now in range(5)]
    assert [each.address for each in calls] == ["a", "b", "b", None, None]
    returning = enter(queue, 5, began_at=3.5)
    assert [leave(queue, each, 6) for each in calls[:3]] == [[calls[3]], [returning], [calls[4]]]
    assert calls[3].address == "a"


def test__new_member__takes_from_the_backlog__and_one_that_returns_has_kept_its_call():
    queue = queue_of(a=1)
    _, second, third = (enter(queue) for _ in range(3))
    queue.set_members({"b": (1, 1.0)})
    assert queue.grant(now=1) == [second]
    queue.set_members({"a": (1, 1.0), "b": (1, 1.0)})
    assert (queue.grant(now=2), queue.waiting) == ([], [third])


def test__full_queue__refuses_a_call_until_one_leaves():
    queue = queue_of()
    calls = [enter(queue) for _ in range(MAX_WAITING_CALLS)]
    assert not queue.enter(Call(began_at=0), now=0)
    leave(queue, calls[5], 0, Outcome.ABANDONED)
    assert queue.enter(Call(began_at=0), now=0)


def test__abandoned_call__keeps_its_slot_while_its_member_reports_it():
    queue = queue_of(a=1)
    first, second, third = (enter(queue) for _ in range(3))
    report(queue, "a", 1, 0.1)
    assert leave(queue, first, 1, Outcome.ABANDONED) == []
    assert report(queue, "a", 0, 2) == [second]
    report(queue, "a", 1, 2.1)
    assert leave(queue, second, 3) == [third], "an answer needs no report"


@pytest.mark.parametrize("load", [{"current_requests": 1}, {"known_load_rate": 7.0}])
def test__load_that_holds_no_slot__takes_one__unless_its_report_is_outdated(load):
    queue = queue_of(a=1)
    leave(queue, enter(queue), 1)
    report(queue, "a", 0, 1.001, **load)
    leave(queue, prompt := enter(queue, 1.002), 2)
    report(queue, "a", 0, 3, **load)
    assert (prompt.address, enter(queue, 3).address) == ("a", None)


@pytest.mark.parametrize(("started", "returns"), [(1, True), (0, False), (None, False)])
def test__slot_that_a_counting_member_does_not_report__returns(started, returns):
    queue = queue_of(a=1)
    unused, second, _ = (enter(queue) for _ in range(3))
    assert report(queue, "a", 0, 1, started_requests=started) == []
    assert report(queue, "a", 0, UNUSED_SLOT_S, started_requests=started) == [second] * returns
    assert leave(queue, unused, 3) == [second] * (not returns)


def test__long_calls__cost_calls_with_short_timeouts_no_turn():
    queue = queue_of(a=1)
    leave(queue, enter(queue, deadline=30), 3)
    running = enter(queue, 3, deadline=5)
    short, *_ = (enter(queue, 3, deadline=deadline) for deadline in (5, 33, 33))
    assert leave(queue, running, 3.3) == [short]


def test__avoided_member__goes_to_later_calls_for_a_moment():
    queue = queue_of(a=1, b=1)
    first, _ = enter(queue), enter(queue)
    avoiding, later = enter(queue, avoided={"a"}), enter(queue)
    assert leave(queue, first, 0.1) == [later]
    assert leave(queue, later, 0.2) == []
    assert queue.grant(now=AVOID_S) == [avoiding]
    assert enter(queue_of(a=1), avoided={"a"}).address == "a", "there is no other"


@pytest.mark.parametrize("has_answers", [True, False])
def test__member_that_fails_at_once__does_not_take_the_backlog(has_answers):
    queue = queue_of(good=1, bad=1)
    if has_answers:
        leave(queue, enter(queue, -5, avoided={"bad"}), -1)
    calls = [enter(queue) for _ in range(20)]
    failing, now = [each for each in calls if each.address == "bad"], 1.0
    while failing:
        failing = leave(queue, failing[0], now := now + 0.001, Outcome.FAILED)
    assert len(queue.waiting) == 17
    assert [each.address for each in queue.grant(now=10)] == ["bad"]


def test__member_that_answers_again__rests_no_more__and_its_next_error_is_a_first_one():
    queue = queue_of(a=1)
    leave(queue, enter(queue), 1)
    for now in (10, 20):
        for _ in range(2):
            leave(queue, enter(queue, now), now, Outcome.FAILED)
        call = enter(queue, now)
        assert (call.address, queue.grant(now=now + 2)) == (None, [call])
        for outcome in (Outcome.ANSWERED, Outcome.FAILED, Outcome.ANSWERED):
            following = enter(queue, now + 2)
            assert leave(queue, call, now + 2, outcome) == [following]
            call = following
        leave(queue, call, now + 3)


def test__reduced_share__gets_a_call_by_lot_or_when_the_others_are_full():
    queue = CallQueue()
    queue.set_members({"ejected": (4, 0.0), "new": (4, 0.1), "old": (2, 1.0)})
    assert [enter(queue).address for _ in range(4)] == ["old", "old", "new", None]
    queue = CallQueue()
    queue.set_members({"new": (4, 0.1), "old": (2, 1.0)})
    queue.enter(Call(began_at=0), now=0)
    assert queue.grant(now=0, drawn="new")[0].address == "new"


def test__free_members__take_turns__unless_one_is_clearly_slower():
    queue, addresses = queue_of(a=1, b=1, slow=1), []
    for now in range(0, 700, 100):
        addresses.append((call := enter(queue, now)).address)
        leave(queue, call, now + (20 if call.address == "slow" else 1))
    assert addresses == ["a", "b", "slow", "a", "b", "a", "b"]


def simulate(*, load, timeout_s, is_constant):
    """Send calls of 1 s on average to eight slots. Return the useful share of these, and the order of the starts."""
    chance, queue = random.Random(1), queue_of(**dict.fromkeys("abcdefgh", 1))
    events, work, at, useful_s, starts = [], {}, 0.0, 0.0, []
    for _ in range(1500):
        at += chance.expovariate(8 * load)
        call = Call(began_at=at, deadline=at + timeout_s)
        work[call] = 1.0 if is_constant else chance.expovariate(1)
        events += [(at, id(call), "comes", call), (call.deadline, id(call), "expires", call)]
    heapq.heapify(events)
    while events:
        now, _, event, call = heapq.heappop(events)
        if event == "comes":
            queue.enter(call, now=now)
        elif event == "ends" or call.address is None:
            queue.leave(call, Outcome.ANSWERED if now < call.deadline else Outcome.ABANDONED, now=now)
            useful_s += work[call] * (now < call.deadline)
        for each in queue.grant(now=now):
            starts.append(each.began_at)
            heapq.heappush(events, (now + work[each], id(each), "ends", each))
    return useful_s / (8 * at), starts


@pytest.mark.parametrize(("timeout_s", "is_constant"), [(2, True), (10, False)])
def test__overload__costs_only_the_excess(timeout_s, is_constant):
    assert simulate(load=1.5, timeout_s=timeout_s, is_constant=is_constant)[0] >= 0.85


@pytest.mark.parametrize(("load", "timeout_s"), [(0.85, 20), (1.5, math.inf)])
def test__without_overload_or_without_deadlines__no_call_loses_its_turn(load, timeout_s):
    _, starts = simulate(load=load, timeout_s=timeout_s, is_constant=False)
    assert starts == sorted(starts)


def test__calls_that_ran_without_the_queue__do_not_make_later_ones_seem_long():
    queue = queue_of(a=1)
    queue.hold(outside := Call(began_at=0, deadline=3), "a", now=0)
    first, _ = enter(queue, 1, deadline=4), enter(queue, 2.8, deadline=5.8)
    assert leave(queue, outside, 2.9) == [first]


def test__one_pause__is_no_overload():
    queue = queue_of(a=1)
    for now in range(20):
        leave(queue, enter(queue, now, deadline=now + 3), now + 0.2)
    paused = enter(queue, 20, deadline=23)
    first, _ = (enter(queue, at, deadline=at + 3) for at in (26.5, 27.9))
    assert leave(queue, paused, 28) == [first]
