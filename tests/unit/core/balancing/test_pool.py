"""Which call of a pool gets which slot. client/test_pool_model.py judges a pool together with its clients."""

from __future__ import annotations

import heapq
import math
import random
from itertools import count

import pytest

from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.pool import (
    CLIENT_SILENCE_S,
    MAX_WAITING_CALLS,
    TICK_S,
    AskForPing,
    Call,
    Client,
    Disconnect,
    EndPassingOn,
    Grant,
    Offer,
    Outcome,
    PollLoad,
    Pool,
    Refuse,
)
from quaestor_actors.core.balancing.timing import AVOID_S, CLIENT_ARRIVAL_S

NUMBERS = count(1)
COUNTING = {"failed_requests": 0}


def queue_of(**capacities):
    queue = Pool({})
    offer(queue, **capacities)
    return queue


def offer(queue, **capacities):
    queue.set_members({name: Offer(capacity) for name, capacity in capacities.items()}, now=0)


def connect(queue, **fields):
    queue.connect(client := Client(**fields), is_resumed=False, now=0)
    return client


def make_call(**fields):
    return Call(**{"client": Client(), "number": next(NUMBERS), **fields})


def decide(queue, now, chance=0.99):
    return queue.grant(lambda: chance, now=now)


def grant(queue, now):
    return [each.call for each in decide(queue, now) if isinstance(each, Grant)]


def enter(queue, now=0.0, **fields):
    queue.enter(call := make_call(**{"began_at": now, **fields}), now=now)
    grant(queue, now)
    return call


def leave(queue, call, now, outcome=Outcome.ANSWERED):
    queue.end(call, outcome, now=now)
    return grant(queue, now)


def report(queue, address, running, now, **fields):
    queue.record_load(address, LoadReport(**{"request_capacity": 1, "current_requests": running, **fields}), now=now)
    return grant(queue, now)


def tick(queue, now, times=1):
    effects = []
    for number in range(times):
        queue.tick(now=now + number * TICK_S)
        effects += decide(queue, now + number * TICK_S)
    return effects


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
    offer(queue, b=1)
    assert grant(queue, 1) == [second]
    offer(queue, a=1, b=1)
    assert (grant(queue, 2), queue.waiting) == ([], [third])


def test__full_queue__refuses_a_call_until_one_leaves():
    queue = queue_of()
    calls = [enter(queue) for _ in range(MAX_WAITING_CALLS)]
    queue.enter(refused := make_call(began_at=0), now=0)
    assert decide(queue, 0) == [Refuse(refused, "1000 calls wait already")]
    leave(queue, calls[5], 0, Outcome.ABANDONED)
    assert enter(queue) in queue.waiting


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


def test__call_that_is_abandoned_before_a_report_shows_it__keeps_its_slot_until_the_member_is_asked():
    queue = queue_of(a=1)
    report(queue, "a", 0, 0)
    first, second = enter(queue), enter(queue)
    queue.end(first, Outcome.ABANDONED, now=0.03)
    assert decide(queue, 0.03) == [PollLoad("a")]
    assert [report(queue, "a", running, 1) for running in (1, 0)] == [[], [second]]


def test__report_that_precedes_an_answer__frees_no_slot_of_an_abandoned_call():
    queue = queue_of(a=2)
    abandoned, answered, third, fourth = (enter(queue) for _ in range(4))
    report(queue, "a", 2, 0.1, request_capacity=2)
    leave(queue, abandoned, 1, Outcome.ABANDONED)
    assert report(queue, "a", 1, 2, request_capacity=2) + leave(queue, answered, 2.001) == [third]
    assert tick(queue, 2 + TICK_S) == [PollLoad("a")]
    assert report(queue, "a", 1, 2 + TICK_S, request_capacity=2) == [fourth], "the abandoned call has ended, too"


def test__slot_that_a_counting_member_does_not_report__goes_to_another_client__but_only_after_a_fresh_report():
    queue = queue_of(a=1)
    report(queue, "a", 0, 0, **COUNTING)
    late, other = connect(queue), connect(queue)
    unused, older, younger = (enter(queue, client=each) for each in (late, late, other))
    assert tick(queue, 1, times=3) == [PollLoad("a")] * 3
    report(queue, "a", 0, 1.2, **COUNTING)
    assert tick(queue, 1.2) == [AskForPing(late), Grant(younger, "a", may_pass_on=False)]
    assert leave(queue, younger, 2) == [], "it may still hang"
    queue.hear(late)
    assert leave(queue, unused, 3) == [older]
    assert queue.collect_results() == {"": {"a": CallCounts(2, 0)}}


def test__report_that_is_older_than_one_call__is_no_evidence_against_another():
    queue = queue_of(a=2)
    enter(queue, client=connect(queue))
    report(queue, "a", 1, 5, request_capacity=2, **COUNTING)
    tick(queue, 5)
    enter(queue, 5.01, client=connect(queue))
    assert tick(queue, 5.2, times=3) == [PollLoad("a")] * 3


@pytest.mark.parametrize("receipt", ["sent", "missing", "unknown to the client"])
def test__slot_at_a_member_that_does_not_count__lapses_without_its_receipt(receipt):
    queue = queue_of(a=1)
    client = connect(queue, sends_receipts=receipt != "unknown to the client")
    first, second = enter(queue, client=client), enter(queue, client=connect(queue))
    if receipt == "sent":
        queue.hold(make_call(client=client, number=first.number, began_at=0), "a", now=0)
    assert tick(queue, 2) == [], "after a pause of the balancer, the receipt may be unread"
    tick(queue, 2 + TICK_S)
    assert (second.address == "a") == (receipt == "missing")


def test__call_that_asks_again__keeps_its_place__and_gets_more_time():
    queue = queue_of(a=1)
    first, _ = enter(queue), enter(queue, 0.01)
    again = enter(queue, 0.02, client=first.client, number=first.number, began_at=0)
    assert (again.address, again.grant_s) == ("a", 2 * CLIENT_ARRIVAL_S)


def test__client_that_leaves_a_slot_unused__lets_others_go_first_for_a_while():
    queue, client = queue_of(a=1), Client()
    unused, *own = (enter(queue, client=client) for _ in range(3))
    others = [enter(queue, 0.01) for _ in range(2)]
    assert leave(queue, unused, 0.1, Outcome.UNUSED) == [others[0]]
    assert leave(queue, others[0], 0.2) == [others[1]]
    assert leave(queue, others[1], 0.3) == [own[0]], "no other wants the slot"
    enter(queue, 0.4)
    assert leave(queue, own[0], 2) == [own[1]]


@pytest.mark.parametrize(("sends_receipts", "has_slot"), [(False, False), (True, False), (True, True)])
def test__silent_client__loses_its_calls__unless_it_only_waits_and_sends_receipts(sends_receipts, has_slot):
    queue = queue_of()
    call = enter(queue, client=(client := connect(queue, sends_receipts=sends_receipts)))
    if has_slot:
        queue.hold(call, "a", now=0)
    effects = tick(queue, TICK_S, times=round(CLIENT_SILENCE_S / TICK_S) + 2)
    assert effects == [Disconnect(client, "the client has sent nothing for 3 s")] * (has_slot or not sends_receipts)


def test__results__count_what_a_member_has_begun__by_the_network_of_the_client():
    queue = queue_of(a=1)
    for now, outcome in enumerate(Outcome):
        leave(queue, enter(queue, 100 * now, client=Client(network="here")), 100 * now + 1, outcome)
    expired = enter(queue, 1000, deadline=1001, client=(client := connect(queue, network="there")))
    tick(queue, 1001.01)
    leave(queue, expired, 1001.02, Outcome.ABANDONED)
    # Its client does not say that it was sent.
    enter(queue, 1002, deadline=1003, client=client)
    tick(queue, 1004)
    assert client.calls == {}
    assert queue.collect_results() == {"here": {"a": CallCounts(2, 1)}, "there": {"a": CallCounts(1, 1)}}
    assert queue.collect_results() == {}


@pytest.mark.parametrize("change", ["another client", "the member leaves", "overload"])
def test__only_client__passes_its_slots_on__until_the_pool_might_decide_otherwise(change):
    queue = queue_of(a=1)
    client = connect(queue, sends_receipts=True)
    queue.enter(first := make_call(client=client, began_at=0), now=0)
    assert decide(queue, 0) == [Grant(first, "a", may_pass_on=True)]
    second, *_ = (enter(queue, client=client, deadline=10) for _ in range(9))
    queue.end(first, Outcome.ANSWERED, now=1)
    queue.pass_on(second, "a", now=1)
    assert (decide(queue, 1), len(queue.waiting)) == ([], 8)
    if change == "another client":
        connect(queue)
    elif change == "the member leaves":
        offer(queue)
    assert decide(queue, 3 if change == "overload" else 1) == [EndPassingOn(client)]


def test__services_that_share_a_load__share_its_slots_in_the_order_of_their_calls():
    loads = {}
    one, other = Pool(loads), Pool(loads)
    for queue in (one, other):
        offer(queue, a=1)
        report(queue, "a", 0, 0, load_id=7)
    first, second, third = (enter(queue, now) for now, queue in enumerate((one, other, one)))
    assert [leave(one, first, 3), leave(other, second, 4)] == [[second], [third]]
    report(other, "a", 0, 5, load_id=8)
    assert enter(other, 5).address == "a", "another process has the port"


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
    assert grant(queue, AVOID_S) == [avoiding]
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
    assert [each.address for each in grant(queue, 10)] == ["bad"]


def test__member_that_answers_again__rests_no_more__and_its_next_error_is_a_first_one():
    queue = queue_of(a=1)
    leave(queue, enter(queue), 1)
    for now in (10, 20):
        for _ in range(2):
            leave(queue, enter(queue, now), now, Outcome.FAILED)
        call = enter(queue, now)
        assert (call.address, grant(queue, now + 2)) == (None, [call])
        for outcome in (Outcome.ANSWERED, Outcome.FAILED, Outcome.ANSWERED):
            following = enter(queue, now + 2)
            assert leave(queue, call, now + 2, outcome) == [following]
            call = following
        leave(queue, call, now + 3)


def test__reduced_share__gets_a_call_by_lot_or_when_the_others_are_full():
    queue = queue_of()
    queue.set_members({"ejected": Offer(4, 0.0), "new": Offer(4, 0.1), "old": Offer(2)}, now=0)
    assert [enter(queue).address for _ in range(4)] == ["old", "old", "new", None]
    queue = queue_of()
    queue.set_members({"new": Offer(4, 0.1), "old": Offer(2)}, now=0)
    queue.enter(make_call(began_at=0), now=0)
    assert decide(queue, 0, chance=0.05)[0].address == "new"


@pytest.mark.parametrize(("chance", "address"), [(0.01, "new"), (0.05, "free")])
def test__lot_of_a_reduced_share__is_drawn_among_busy_members_too(chance, address):
    queue = queue_of()
    queue.set_members({"new": Offer(1, 0.1), "free": Offer(1), "a": Offer(1), "b": Offer(1)}, now=0)
    for busy in "ab":
        queue.hold(make_call(began_at=0), busy, now=0)
    queue.enter(make_call(began_at=0), now=0)
    assert decide(queue, 0, chance)[0].address == address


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
        call = make_call(began_at=at, deadline=at + timeout_s)
        work[call] = 1.0 if is_constant else chance.expovariate(1)
        events += [(at, id(call), "comes", call), (call.deadline, id(call), "expires", call)]
    heapq.heapify(events)
    while events:
        now, _, event, call = heapq.heappop(events)
        if event == "comes":
            queue.enter(call, now=now)
        elif event == "ends" or call.address is None:
            queue.end(call, Outcome.ANSWERED if now < call.deadline else Outcome.ABANDONED, now=now)
            useful_s += work[call] * (now < call.deadline)
        for each in grant(queue, now):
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
    queue.hold(outside := make_call(began_at=0, deadline=3), "a", now=0)
    first, _ = enter(queue, 1, deadline=4), enter(queue, 2.8, deadline=5.8)
    assert leave(queue, outside, 2.9) == [first]


def test__one_pause__is_no_overload():
    queue = queue_of(a=1)
    for now in range(20):
        leave(queue, enter(queue, now, deadline=now + 3), now + 0.2)
    paused = enter(queue, 20, deadline=23)
    first, _ = (enter(queue, at, deadline=at + 3) for at in (26.5, 27.9))
    assert leave(queue, paused, 28) == [first]
