"""Which call of a pool gets which slot. client/test_pool_model.py judges a pool together with its clients."""

from __future__ import annotations

import heapq
import math
import random
from itertools import count

import pytest

from quaestor_actors.core.balancing.calls import Call, Client, Outcome
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.pool import (
    CLIENT_SILENCE_S,
    MIN_TIMED_CALLS,
    AskForPing,
    Disconnect,
    EndPassingOn,
    Grant,
    Judge,
    Offer,
    PollLoad,
    Pool,
    Refuse,
    Result,
)
from quaestor_actors.core.balancing.timing import AVOID_S, CLIENT_ARRIVAL_S, TICK_S

NUMBERS = count(1)
COUNTING = {"failed_requests": 0}


def queue_of(**capacities):
    queue = Pool({}, max_waiting=1000)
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
    _, second, _ = (enter(queue) for _ in range(3))
    offer(queue, b=1)
    assert grant(queue, 1) == [second]
    offer(queue, a=1, b=1)
    assert (grant(queue, 2), len(queue.waiting)) == ([], 1)


def test__full_line__refuses_only_its_own_calls__until_one_leaves():
    queue, client = Pool({}, max_waiting=3), Client()
    calls = [enter(queue, client=client) for _ in range(3)]
    queue.enter(refused := make_call(client=client, began_at=0), now=0)
    assert decide(queue, 0) == [Refuse(refused, "3 calls wait already")]
    leave(queue, calls[1], 0, Outcome.ABANDONED)
    for each in (client, *[Client()] * 3, Client()):
        enter(queue, client=each)
    for _ in range(5):
        enter(queue, client=client, is_background=True)
    assert len(queue.waiting) == 12
    queue.enter(refused := make_call(began_at=0), now=0)
    assert decide(queue, 0) == [Refuse(refused, "3 other clients wait already")]


@pytest.mark.parametrize("slots", [1, 4])
def test__backlog__delays_no_client_with_a_few_calls__and_keeps_its_order(slots):
    queue, bulk = queue_of(a=slots), Client()
    backlog = [enter(queue, client=bulk) for _ in range(20)]
    few = enter(queue, 1)
    assert leave(queue, backlog[0], 2) == [few]
    assert leave(queue, few, 3) == [backlog[slots]]


def test__long_line__is_no_backlog_while_all_are_long():
    queue, first, second = queue_of(a=2), Client(), Client()
    running, _, oldest, *_ = (enter(queue, client=first) for _ in range(7))
    for _ in range(3):
        enter(queue, 1, client=second)
    assert leave(queue, running, 2) == [oldest]


def test__backlogs__share_the_slots_equally():
    queue, first, second = queue_of(a=4), Client(), Client()
    running = [enter(queue, client=first) for _ in range(20)][:4]
    for _ in range(20):
        enter(queue, 1, client=second)
    for now in range(2, 10):
        running += leave(queue, running.pop(0), now)
    assert sum(each.client is first for each in running) == 2


def test__callers_of_one_client__share_the_slots_as_clients_do__and_are_forgotten_with_their_calls():
    queue, gateway = queue_of(a=4), Client()
    running = [enter(queue, client=gateway, caller_name="first") for _ in range(20)][:4]
    for _ in range(20):
        enter(queue, 1, client=gateway, caller_name="second")
    for now in range(2, 10):
        running += leave(queue, running.pop(0), now)
    assert sum(each.caller_name == "first" for each in running) == 2
    while running:
        running += leave(queue, running.pop(), 10)
    assert gateway.callers == {}


def test__backlog__is_not_starved_by_clients_that_keep_the_pool_busy():
    queue, bulk = queue_of(a=1), Client()
    running, *_ = (enter(queue, client=bulk) for _ in range(20))
    served = []
    for now in range(1, 10):
        if running.client is not bulk or now == 1:
            enter(queue, now - 0.5)
        (running,) = leave(queue, running, now)
        served.append(running.client is bulk)
    assert sum(served) >= 3


def test__backlog_of_long_calls__costs_a_call_with_a_short_timeout_no_turn():
    queue, bulk = queue_of(a=8), Client()
    leave(queue, enter(queue, deadline=2), 1)
    running, *_ = (enter(queue, 1, client=bulk) for _ in range(100))
    hurried = enter(queue, 2, deadline=4)
    assert leave(queue, running, 3.1) == [hurried]


def test__background_call__gets_only_a_slot_that_no_other_wants():
    queue, client = queue_of(a=1), Client()
    running, background = (enter(queue, client=client, is_background=True) for _ in range(2))
    for now, wanted in enumerate([enter(queue, 1, client=client) for _ in range(3)], start=2):
        assert leave(queue, running, now) == [running := wanted]
    assert leave(queue, running, 9) == [background]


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
    assert queue.collect_results() == [Result("", "a", Outcome.ANSWERED)] * 2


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


def test__slot_of_a_gateway__needs_no_receipt():
    queue = queue_of(a=1)
    call = enter(queue, client=connect(queue, sends_receipts=True), caller_name="someone")
    tick(queue, 0.5, times=3)
    assert (call.owes_receipt, call.address) == (False, "a")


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
    for now, outcome in enumerate(sorted(Outcome, key=lambda each: each is Outcome.FAILED)):
        leave(queue, enter(queue, 100 * now, client=Client(network="here")), 100 * now + 1, outcome)
    queue.resume(results := queue.collect_results())
    assert results == [Result("here", "a", each) for each in (Outcome.ANSWERED, Outcome.FAILED)]
    expired = enter(queue, 1000, deadline=1001, client=(client := connect(queue, network="there")))
    tick(queue, 1001.01)
    leave(queue, expired, 1001.02, Outcome.ABANDONED)
    # Its client does not say that it was sent.
    enter(queue, 1002, deadline=1003, client=client)
    tick(queue, 1004)
    assert client.calls == {}
    assert queue.collect_results() == [Result("there", "a", Outcome.ABANDONED)]


@pytest.mark.parametrize("change", ["another client", "another caller", "the member leaves", "overload"])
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
    elif change == "another caller":
        queue.enter(make_call(client=client, began_at=1, caller_name="other"), now=1)
    elif change == "the member leaves":
        offer(queue)
    assert decide(queue, 3 if change == "overload" else 1) == [EndPassingOn(client)]


def test__services_that_share_a_load__share_its_slots_in_the_order_of_their_calls():
    loads = {}
    one, other = (Pool(loads, max_waiting=1000) for _ in range(2))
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


def test__member_that_a_client_cannot_reach__gets_none_of_its_calls_for_a_moment():
    queue, client = queue_of(far=1, near=1), Client()
    bounced, _, *own = (enter(queue, client=client) for _ in range(4))
    queue.avoid(client, ["far"], now=0)
    assert leave(queue, bounced, 0, Outcome.UNUSED) == []
    assert leave(queue, enter(queue, 0.1), 0.2) == [], "another client gets it"
    assert grant(queue, AVOID_S) == own[:1]


def test__call_that_avoids_the_only_member_that_its_client_reaches__gets_that_one():
    queue, client = queue_of(far=1, near=1), Client()
    queue.avoid(client, ["far"], now=0)
    assert enter(queue, client=client, avoided={"near"}).address == "near"


def test__member_that_refuses_a_call__is_full_until_another_ends_there():
    queue = queue_of(a=2)
    running, refused, third, fourth = (enter(queue) for _ in range(4))
    assert leave(queue, refused, 0, Outcome.REFUSED) + grant(queue, 100) == []
    assert leave(queue, running, 101) == [third, fourth]
    assert [leave(queue, each, 102, Outcome.REFUSED) for each in (third, fourth)] == [[], []]
    last = enter(queue, 102)
    assert (last.address, grant(queue, 102 + AVOID_S)) == (None, [last])


def test__member_that_has_failed_a_call__waits_for_its_verdict():
    queue = queue_of(a=1)
    first, second = enter(queue), enter(queue)
    queue.end(first, Outcome.FAILED, now=0)
    assert decide(queue, 0) == [Judge()]
    queue.resume(queue.collect_results())
    assert grant(queue, 0) == [second]


def test__failures_of_one_client__are_evidence_only_if_its_later_calls_are_answered_elsewhere():
    queue, client = queue_of(good=1, bad=1), Client()
    earlier, failing, *_ = (enter(queue, client=client) for _ in range(20))

    def fail(call, now):
        queue.end(call, Outcome.FAILED, now=now)
        queue.resume(results := queue.collect_results())
        return results[-1].is_evidence, next(iter(grant(queue, now)), None)

    evidence = []
    while failing:
        is_evidence, failing = fail(failing, 0.1)
        evidence.append(is_evidence)
    assert evidence == [True, False, False]
    assert leave(queue, enter(queue, 0.2), 0.3, Outcome.ABANDONED) == [], "another client gets the member"
    (later,) = leave(queue, earlier, 1)
    assert fail(*(each for each in leave(queue, later, 2) if each.address == "bad"), 2) == (True, None)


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
    for now in range(0, 2400, 100):
        addresses.append((call := enter(queue, now)).address)
        leave(queue, call, now + (20 if call.address == "slow" else 1))
    assert addresses == ["a", "b", "slow"] * MIN_TIMED_CALLS + ["a", "b"] * 3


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


@pytest.mark.parametrize(
    ("is_waiting", "outcome", "now", "result"),
    [
        (False, Outcome.ANSWERED, 2, "answered"),
        (False, Outcome.FAILED, 2, "failed"),
        (False, Outcome.REFUSED, 2, "refused"),
        (False, Outcome.ABANDONED, 2, "cancelled"),
        (False, Outcome.ABANDONED, 5, "expired_running"),
        (True, Outcome.UNUSED, 2, "cancelled"),
        (True, Outcome.UNUSED, 5, "expired_waiting"),
    ],
)
def test__call_whose_client_names_no_result__counts_by_its_outcome_and_deadline(is_waiting, outcome, now, result):
    queue = queue_of(a=0 if is_waiting else 1)
    leave(queue, enter(queue, 1, began_at=0, deadline=5), now, outcome)
    ended = [(each.result, each.wait_s, each.work_s) for each in queue.collect_ended()]
    assert ended == [(result, now, 0) if is_waiting else (result, 1, now - 1)]


@pytest.mark.parametrize(("may_resume", "results"), [(False, ["cancelled"] * 2), (True, [])])
def test__client_that_leaves__has_its_calls_cancelled__unless_it_goes_on_elsewhere(may_resume, results):
    client = connect(queue := queue_of(a=1))
    enter(queue, client=client), enter(queue, client=client)
    queue.disconnect(client, may_resume=may_resume, now=1)
    assert [each.result for each in queue.collect_ended()] == results


def test__holders__are_the_calls_with_slots__and_those_that_only_a_member_reports():
    queue = queue_of(a=1, b=1)
    report(queue, "b", 1, 0, **COUNTING)
    enter(queue, 1, client=Client(name="shop"), method="/S/Do")
    assert list(queue.list_holders(3)) == [("a", "shop", "/S/Do", 2, False), ("b", "", "", None, False)]


def test__call_that_is_given_up__stays_a_holder_and_is_stuck__while_its_member_reports_it():
    queue = queue_of(a=1)
    report(queue, "a", 0, 0, **COUNTING)
    call = make_call(client=Client(name="shop"), method="/S/Do", began_at=1)
    queue.enter(call, now=1)
    assert grant(queue, 1) == [call]
    queue.end(call, Outcome.ABANDONED, now=2)
    report(queue, "a", 1, 3, **COUNTING)
    assert (list(queue.list_holders(9)), queue.measure_member("a", 9).stuck_s) == ([("a", "shop", "/S/Do", 8, True)], 8)
    report(queue, "a", 0, 10, **COUNTING)
    assert (list(queue.list_holders(10)), queue.measure_member("a", 10).stuck_s) == ([], 0)


def test__full_pool__is_blocked_until_any_call_is_answered():
    queue = queue_of(a=1)
    report(queue, "a", 1, 0, **COUNTING)
    tick(queue, 1)
    assert (queue.describe(11).blocked_s, queue.needs_ticks) == (10, True)
    report(queue, "a", 1, 11, answered_requests=1, **COUNTING)
    assert (queue.describe(11).blocked_s, queue.needs_ticks) == (0, False)
