"""Which call of a pool gets which slot. client/test_pool_model.py judges a pool together with its clients."""

from __future__ import annotations

import heapq
import math
import random
import statistics
from collections import defaultdict
from itertools import accumulate, count

import pytest
from support.pool_calls import find_address, make_call

from quaestor_actors.core.balancing.call_result import ANSWERS, End
from quaestor_actors.core.balancing.calls import Caller, Client
from quaestor_actors.core.balancing.effects import AskForPing, Disconnect, EndPassingOn, Grant, PollLoad, Refuse
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.members import CRASH_SPAN_S, Offer
from quaestor_actors.core.balancing.pool import IDLE_SILENCE_S, Pool
from quaestor_actors.core.balancing.pool_views import describe, list_calls, list_holders, measure_member
from quaestor_actors.core.balancing.slot import SlotState
from quaestor_actors.core.balancing.supervisors import Supervisors
from quaestor_actors.core.balancing.timing import AVOID_S, CLIENT_ARRIVAL_S, CLIENT_SILENCE_S, TICK_S

COUNTING = {"failed_requests": 0}


def queue_of(**capacities):
    queue = Pool([], max_waiting=1000, cancels_on_disconnect=True)
    offer(queue, **capacities)
    return queue


def offer(queue, **capacities):
    queue.set_members({name: Offer(capacity) for name, capacity in capacities.items()}, now=0)


def connect(queue, **fields):
    queue.connect(client := Client(**fields), is_resumed=False, now=0)
    return client


def decide(queue, now, chance=0.99):
    return queue.grant(lambda: chance, now=now)


def grant(queue, now):
    return [each.slot.call for each in decide(queue, now) if isinstance(each, Grant)]


def enter(queue, now=0.0, **fields):
    queue.enter(call := make_call(**{"began_at": now, **fields}), now=now)
    grant(queue, now)
    return call


def leave(queue, call, now, end=End.ANSWERED):
    queue.end(call, end, now=now)
    return grant(queue, now)


def judge(queue):
    """Return what ejection would learn, and let the members go on as its verdict does."""
    tries = [each for each in queue.collect_ended() if each.evidence]
    queue.resume(each.evidence.member for each in tries if each.end is End.FAILED)
    return [(each.evidence.network, each.record.address, each.end, each.evidence.counts) for each in tries]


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
    assert [find_address(each) for each in calls] == ["a", "b", "b", None, None]
    returning = enter(queue, 5, began_at=3.5)
    assert [leave(queue, each, 6) for each in calls[:3]] == [[calls[3]], [returning], [calls[4]]]
    assert find_address(calls[3]) == "a"


def test__new_member__takes_from_the_backlog__and_one_that_returns_has_kept_its_call():
    queue = queue_of(a=1)
    _, second, _ = (enter(queue) for _ in range(3))
    offer(queue, b=1)
    assert grant(queue, 1) == [second]
    offer(queue, a=1, b=1)
    assert (grant(queue, 2), len(queue.waiting)) == ([], 1)


def test__full_line__refuses_only_its_own_calls__until_one_leaves():
    queue, client = Pool([], max_waiting=3), Client()
    calls = [enter(queue, client=client) for _ in range(3)]
    queue.enter(refused := make_call(client=client, began_at=0), now=0)
    assert decide(queue, 0) == [Refuse(refused, "3 calls wait already")]
    leave(queue, calls[1], 0, End.CANCELLED)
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


def test__callers_of_one_client__share_the_slots_as_clients_do():
    queue, gateway = queue_of(a=4), Client()
    running = [enter(queue, client=gateway, caller=queue.callers.find("first")) for _ in range(20)][:4]
    for _ in range(20):
        enter(queue, 1, client=gateway, caller=queue.callers.find("second"))
    for now in range(2, 10):
        running += leave(queue, running.pop(0), now)
    assert sum(each.caller.name == "first" for each in running) == 2


@pytest.mark.parametrize("is_gateway", [False, True])
def test__backlog__is_not_starved_by_callers_that_keep_the_pool_busy(is_gateway):
    queue, client = queue_of(a=1), Client()
    bulk = queue.callers.find("bulk") if is_gateway else client.caller
    running, *_ = (enter(queue, client=client, caller=bulk) for _ in range(20))
    served = []
    for now in range(1, 10):
        if running.caller is not bulk or now == 1:
            enter(queue, now - 0.5, **{"client": client, "caller": queue.callers.find(str(now))} if is_gateway else {})
        (running,) = leave(queue, running, now)
        served.append(running.caller is bulk)
    assert 3 <= sum(served) <= 6


def serve(slots, arrivals, *, threads=0):
    """Return the response times of calls, each given by its time, caller and work, beside a batch loop's threads."""
    queue, clients, chance = queue_of(**dict.fromkeys("abcd"[:slots], 1)), defaultdict(Client), random.Random(1)
    numbers, work, times = count(), {}, []
    events = [(at, next(numbers), (caller, work_s)) for at, caller, work_s in [(0, "batch", 1)] * threads + arrivals]
    while len(times) < len(arrivals):
        now, _, event = heapq.heappop(events)
        if isinstance(event, tuple):
            queue.enter(call := make_call(began_at=now, client=clients[event[0]]), now=now)
            work[call] = event[1]
        else:
            queue.end(event, End.ANSWERED, now=now)
            if event.client is clients["batch"]:
                heapq.heappush(events, (now + 0.001, next(numbers), ("batch", chance.expovariate(1))))
            else:
                times.append(now - event.began_at)
        for each in grant(queue, now):
            heapq.heappush(events, (now + work[each], next(numbers), each))
    return times


def draw_arrivals(rate, callers, calls):
    chance = random.Random(callers)
    times = accumulate(chance.expovariate(rate) for _ in range(calls))
    return [(at, chance.randrange(callers), chance.expovariate(1)) for at in times]


@pytest.mark.parametrize(("slots", "callers"), [(1, 4), (2, 2), (2, 4), (2, 16), (4, 4)])
def test__equal_callers__are_served_as_by_first_come(slots, callers):
    arrivals = draw_arrivals(0.9 * slots, callers, 3000)
    in_one_line = [(at, 0, work_s) for at, _, work_s in arrivals]
    p99, first_come = (statistics.quantiles(serve(slots, each), n=100)[-1] for each in (arrivals, in_one_line))
    assert p99 <= 1.1 * first_come


@pytest.mark.parametrize("threads", [10, 100])
def test__batch_loop__is_a_backlog__although_its_calls_come_one_by_one(threads):
    assert statistics.fmean(serve(2, draw_arrivals(0.2, 1, 100), threads=threads)) < 2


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
    assert leave(queue, first, 1, End.CANCELLED) == []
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
    assert (find_address(prompt), find_address(enter(queue, 3))) == ("a", None)


def test__call_that_is_abandoned_before_a_report_shows_it__keeps_its_slot_until_the_member_is_asked():
    queue = queue_of(a=1)
    report(queue, "a", 0, 0)
    first, second = enter(queue), enter(queue)
    queue.end(first, End.CANCELLED, now=0.03)
    assert decide(queue, 0.03) == [PollLoad("a")]
    assert [report(queue, "a", running, 1) for running in (1, 0)] == [[], [second]]


def test__report_that_precedes_an_answer__frees_no_slot_of_an_abandoned_call():
    queue = queue_of(a=2)
    abandoned, answered, third, fourth = (enter(queue) for _ in range(4))
    report(queue, "a", 2, 0.1, request_capacity=2)
    leave(queue, abandoned, 1, End.CANCELLED)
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
    assert tick(queue, 1.2) == [AskForPing(late), Grant(younger.slot, may_pass_on=False)]
    assert leave(queue, younger, 2) == [], "it may still hang"
    queue.hear(late, now=2)
    assert leave(queue, unused, 3) == [older]
    assert judge(queue) == [("", "a", End.ANSWERED, True)] * 2


def test__report_that_is_older_than_one_call__is_no_evidence_against_another():
    queue = queue_of(a=2)
    enter(queue, client=connect(queue))
    report(queue, "a", 1, 5, request_capacity=2, **COUNTING)
    tick(queue, 5)
    enter(queue, 5.01, client=connect(queue))
    assert tick(queue, 5.7, times=3) == [PollLoad("a")] * 3


@pytest.mark.parametrize("receipt", ["sent", "missing", "unknown to the client"])
def test__slot_at_a_member_that_does_not_count__lapses_without_its_receipt(receipt):
    queue = queue_of(a=1)
    client = connect(queue, sends_receipts=receipt != "unknown to the client")
    first, second = enter(queue, client=client), enter(queue, client=connect(queue))
    if receipt == "sent":
        queue.claim(make_call(client=client, number=first.number, began_at=0), "a", now=0)
    assert tick(queue, 2) == [], "after a pause of the balancer, the receipt may be unread"
    tick(queue, 2 + TICK_S)
    assert (find_address(second) == "a") == (receipt == "missing")


def test__slot_of_a_gateway__needs_no_receipt():
    queue = queue_of(a=1)
    call = enter(queue, client=connect(queue, sends_receipts=True), caller=queue.callers.find("someone"))
    tick(queue, 0.5, times=3)
    assert (call.slot.state, find_address(call)) == (SlotState.RUNNING, "a")


def test__call_that_asks_again__keeps_its_place__and_gets_more_time():
    queue = queue_of(a=1)
    first, _ = enter(queue), enter(queue, 0.01)
    again = enter(queue, 0.2, client=first.client, number=first.number, began_at=0)
    assert (find_address(again), again.slot.grant_s) == ("a", CLIENT_ARRIVAL_S + 2 * 0.2)


def test__client_that_is_prompt_again_after_a_pause__gets_no_more_time_than_others():
    queue = queue_of(a=1)
    first = enter(queue, client=(client := connect(queue, sends_receipts=True)))
    again = enter(queue, 2, client=client, number=first.number, began_at=0)
    queue.claim(make_call(client=client, number=again.number, began_at=0), "a", now=2)
    leave(queue, again, 2.1)
    assert enter(queue, 2.2, client=client).slot.grant_s == CLIENT_ARRIVAL_S


def test__client_that_leaves_a_slot_unused__lets_others_go_first_for_a_while():
    queue, client = queue_of(a=1), Client()
    unused, *own = (enter(queue, client=client) for _ in range(3))
    others = [enter(queue, 0.01) for _ in range(2)]
    assert leave(queue, unused, 0.1, End.WITHDRAWN) == [others[0]]
    assert leave(queue, others[0], 0.2) == [others[1]]
    assert leave(queue, others[1], 0.3) == [own[0]], "no other wants the slot"
    enter(queue, 0.4)
    assert leave(queue, own[0], 2) == [own[1]]


@pytest.mark.parametrize(("sends_receipts", "silence_s"), [(False, CLIENT_SILENCE_S), (True, IDLE_SILENCE_S)])
def test__silent_client__loses_its_calls__but_later_if_it_sends_receipts(sends_receipts, silence_s):
    queue = queue_of()
    enter(queue, client=(client := connect(queue, sends_receipts=sends_receipts)))
    effects = tick(queue, TICK_S, times=round(silence_s / TICK_S) + 2)
    assert effects == [Disconnect(client, f"the client has sent nothing for {silence_s:g} s")]
    assert [each.record.result for each in queue.collect_ended()] == ["cancelled"]


def test__silent_client__loses_its_slot__and_has_its_call_counted_when_it_is_back():
    queue = queue_of(a=1)
    queue.claim(paused := make_call(client=connect(queue, sends_receipts=True)), "a", now=0)
    second, third = enter(queue), enter(queue)
    effects = tick(queue, TICK_S, times=round(CLIENT_SILENCE_S / TICK_S) + 2)
    assert effects == [AskForPing(paused.client), Grant(second.slot, may_pass_on=False)]
    queue.hear(paused.client, now=5)
    assert leave(queue, second, 6) == [], "the first call still runs"
    assert leave(queue, paused, 7) == [third]
    assert [each.record.result for each in queue.collect_ended()] == ["answered"] * 2


def test__call_at_a_member_that_may_work_on__keeps_its_slot_beyond_its_deadline_and_its_clients_silence():
    offer(queue := Pool([], max_waiting=1000), a=1)
    queue.claim(late := make_call(client=connect(queue, sends_receipts=True), deadline=1), "a", now=0)
    waiting = enter(queue)
    assert tick(queue, TICK_S, times=round(2 * CLIENT_SILENCE_S / TICK_S)) == [AskForPing(late.client)]
    assert leave(queue, late, 7, End.LATE) == [waiting]
    assert [each.record.result for each in queue.collect_ended()] == ["expired_running"]


def test__loose_call__takes_room__until_its_client_is_back__or_the_process_is_another__or_nobody_replaces_that():
    offer(queue := Pool([], max_waiting=1000), a=1)
    first, second, third, fourth = enter(queue, client=connect(queue), id="1"), *(enter(queue) for _ in range(3))
    queue.disconnect(first.client, now=1)
    assert grant(queue, 1) == []
    queue.claim(back := make_call(client=connect(queue), id="1", number=first.number), "a", now=2)
    assert leave(queue, back, 3) == [second]
    assert leave(queue, second, 4, End.LOST) == []
    queue.set_members({"a": Offer(1, incarnation=2)}, now=5)
    assert grant(queue, 5) == [third]
    assert leave(queue, third, 6, End.CANCELLED) == []
    for now, granted in (60, []), (80, [fourth]):
        Supervisors(queue, 1).tick(now)
        assert grant(queue, now) == granted


def test__ejection__learns_what_a_member_has_begun__by_the_network_of_the_client():
    queue = queue_of(a=1)
    for now, end in enumerate(sorted(End, key=lambda each: each is End.FAILED)):
        leave(queue, enter(queue, 100 * now, client=Client(network="here")), 100 * now + 1, end)
    assert [each[:3] for each in judge(queue)] == [("here", "a", end) for end in (*ANSWERS, End.LATE, End.FAILED)]
    expired = enter(queue, 1000, deadline=1001, client=(client := connect(queue, network="there")))
    tick(queue, 1001.01)
    leave(queue, expired, 1001.02, End.EXPIRED_RUNNING)
    # Its client does not say that it was sent.
    enter(queue, 1002, deadline=1003, client=client)
    tick(queue, 1004)
    assert client.calls == {}
    assert judge(queue) == [("there", "a", End.EXPIRED_RUNNING, True)]


@pytest.mark.parametrize("change", ["another client", "another caller", "the member leaves", "overload"])
def test__only_client__passes_its_slots_on__until_the_pool_might_decide_otherwise(change):
    queue = queue_of(a=1)
    client = connect(queue, sends_receipts=True)
    queue.enter(first := make_call(client=client, began_at=0), now=0)
    assert decide(queue, 0) == [Grant(first.slot, may_pass_on=True)]
    second, *_ = (enter(queue, client=client, deadline=10) for _ in range(9))
    queue.end(first, End.ANSWERED, now=1)
    queue.pass_on(second, "a", now=1)
    assert (decide(queue, 1), len(queue.waiting)) == ([], 8)
    if change == "another client":
        connect(queue)
    elif change == "another caller":
        queue.enter(make_call(client=client, began_at=1, caller=queue.callers.find("other")), now=1)
    elif change == "the member leaves":
        offer(queue)
    assert decide(queue, 3 if change == "overload" else 1) == [EndPassingOn(client)]


def test__services_that_share_a_load__share_its_slots_in_the_order_of_their_calls():
    pools = []
    one, other = (Pool(pools, max_waiting=1000) for _ in range(2))
    for queue in (one, other):
        offer(queue, a=1)
        report(queue, "a", 0, 0, load_id=7)
    first, second, third = (enter(queue, now) for now, queue in enumerate((one, other, one)))
    assert [leave(one, first, 3), leave(other, second, 4)] == [[second], [third]]
    report(other, "a", 0, 5, load_id=8)
    assert find_address(enter(other, 5)) == "a", "another process has the port"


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
    assert find_address(enter(queue_of(a=1), avoided={"a"})) == "a", "there is no other"


def test__member_that_a_client_cannot_reach__gets_none_of_its_calls_for_a_moment():
    queue, client = queue_of(far=1, near=1), Client()
    bounced, _, *own = (enter(queue, client=client) for _ in range(4))
    queue.avoid(client, ["far"], now=0)
    assert leave(queue, bounced, 0, End.WITHDRAWN) == []
    assert leave(queue, enter(queue, 0.1), 0.2) == [], "another client gets it"
    assert grant(queue, AVOID_S) == own[:1]


def test__call_that_avoids_the_only_member_that_its_client_reaches__gets_that_one():
    queue, client = queue_of(far=1, near=1), Client()
    queue.avoid(client, ["far"], now=0)
    assert find_address(enter(queue, client=client, avoided={"near"})) == "near"


def test__retry_that_waits_for_another_member__holds_up_no_later_call__also_if_their_client_avoids_all():
    queue, client = queue_of(free=1, busy=1), Client()
    queue.claim(make_call(), "busy", now=0)
    queue.avoid(client, ["free", "busy"], now=0)
    calls = enter(queue, client=client, avoided={"free"}), enter(queue, client=client)
    assert list(map(find_address, calls)) == [None, "free"]


def test__member_that_refuses_a_call__is_full_until_another_ends_there():
    queue = queue_of(a=2)
    running, refused, third, fourth = (enter(queue) for _ in range(4))
    assert leave(queue, refused, 0, End.REFUSED) + grant(queue, 100) == []
    assert leave(queue, running, 101) == [third, fourth]
    assert [leave(queue, each, 102, End.REFUSED) for each in (third, fourth)] == [[], []]
    last = enter(queue, 102)
    assert (find_address(last), grant(queue, 102 + AVOID_S)) == (None, [last])


def test__member_that_has_failed_a_call__waits_for_its_verdict():
    queue = queue_of(a=1)
    first, second = enter(queue), enter(queue)
    queue.end(first, End.FAILED, now=0)
    assert decide(queue, 0) == []
    judge(queue)
    assert grant(queue, 0) == [second]


def test__member_that_has_dropped_a_connection__gets_no_call_while_it_may_be_dying():
    queue = queue_of(a=1)
    first, second = enter(queue), enter(queue)
    first.slot.is_cut = True
    leave(queue, first, 1, End.FAILED)
    judge(queue)
    assert (grant(queue, 1.01), grant(queue, 1 + CRASH_SPAN_S)) == ([], [second])


def test__failures_of_one_client__are_evidence_only_if_its_later_calls_are_answered_elsewhere():
    queue, client = queue_of(good=1, bad=1), Client()
    earlier, failing, *_ = (enter(queue, client=client) for _ in range(20))

    def fail(call, now):
        queue.end(call, End.FAILED, now=now)
        return judge(queue)[-1][-1], next(iter(grant(queue, now)), None)

    evidence = []
    while failing:
        is_evidence, failing = fail(failing, 0.1)
        evidence.append(is_evidence)
    assert evidence == [True, False, False]
    assert leave(queue, enter(queue, 0.2), 0.3, End.CANCELLED) == [], "another client gets the member"
    (later,) = leave(queue, earlier, 1)
    assert fail(*(each for each in leave(queue, later, 2) if find_address(each) == "bad"), 2) == (True, None)


def test__member_that_fails_now_and_then__is_never_avoided():
    queue, client = queue_of(flaky=1, busy=1), Client()
    queue.claim(make_call(), "busy", now=0)
    for now in range(20):
        call = enter(queue, now, client=client)
        assert find_address(call) == "flaky"
        leave(queue, call, now + 0.5, End.FAILED if now % 3 else End.ANSWERED)
        judge(queue)


def test__failures_of_one_of_a_gateway_s_callers__keep_only_that_one_away__even_between_its_calls():
    queue, gateway = queue_of(a=1, busy=1), Client()
    queue.claim(make_call(), "busy", now=0)
    for _ in range(3):
        leave(queue, enter(queue, client=gateway, caller=queue.callers.find("bad")), 0.1, End.FAILED)
        judge(queue)
    bad, good = (enter(queue, 0.2, client=gateway, caller=queue.callers.find(each)) for each in ("bad", "good"))
    assert (find_address(bad), find_address(good)) == (None, "a")


def test__waiting_calls__are_listed_with_the_reason():
    queue = queue_of()
    enter(queue, id="first", client=(client := Client()))

    def list_reasons():
        return {each.id: each.waits_for for each in list_calls(queue, 0) if each.state == "waiting"}

    assert list_reasons() == {"first": "no member takes calls"}
    offer(queue, a=1, b=1)
    queue.claim(make_call(), "a", now=0)
    assert list_reasons() == {"first": "the members are busy"}
    queue.avoid(client, ["b"], now=0)
    assert list_reasons() == {"first": "its client gets no connection to the free member"}


def test__call_given_up_at_a_member_that_has_left__is_not_listed():
    queue = queue_of(a=1)
    queue.claim(call := make_call(), "a", now=0)
    report(queue, "a", 1, 0, **COUNTING)
    leave(queue, call, 1, End.LOST)
    assert len(list(list_holders(queue, 1))) == 1
    offer(queue)
    assert list(list_holders(queue, 1)) == []


def test__reduced_share__gets_a_call_by_lot_or_when_the_others_are_full():
    queue = queue_of()
    queue.set_members({"ejected": Offer(4, 0.0), "new": Offer(4, 0.1), "old": Offer(2)}, now=0)
    assert [find_address(enter(queue)) for _ in range(4)] == ["old", "old", "new", None]
    queue = queue_of()
    queue.set_members({"new": Offer(4, 0.1), "old": Offer(2)}, now=0)
    queue.enter(make_call(began_at=0), now=0)
    assert decide(queue, 0, chance=0.05)[0].slot.address == "new"


@pytest.mark.parametrize(("chance", "address"), [(0.01, "new"), (0.05, "free")])
def test__lot_of_a_reduced_share__is_drawn_among_busy_members_too(chance, address):
    queue = queue_of()
    queue.set_members({"new": Offer(1, 0.1), "free": Offer(1), "a": Offer(1), "b": Offer(1)}, now=0)
    for busy in "ab":
        queue.claim(make_call(began_at=0), busy, now=0)
    queue.enter(make_call(began_at=0), now=0)
    assert decide(queue, 0, chance)[0].slot.address == address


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
        elif event == "ends" or find_address(call) is None:
            queue.end(call, End.ANSWERED if now < call.deadline else call.name_end(now=now), now=now)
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
    queue.claim(outside := make_call(began_at=0, deadline=3), "a", now=0)
    first, _ = enter(queue, 1, deadline=4), enter(queue, 2.8, deadline=5.8)
    assert leave(queue, outside, 2.9) == [first]


def test__member_that_loads_for_one_method__pauses_only_that():
    queue, gateway = queue_of(a=1), Client()
    calls = [{"client": gateway, "caller": queue.callers.find("x"), "method": each} for each in ("GET /", "POST /")]
    first, second, other = (enter(queue, **calls[each]) for each in (0, 0, 1))
    assert leave(queue, first, 0, End.REFUSED) == [other]
    assert leave(queue, other, 0.1) == [second], "a POST shows that it has loaded"


def test__one_pause__is_no_overload():
    queue = queue_of(a=1)
    for now in range(20):
        leave(queue, enter(queue, now, deadline=now + 3), now + 0.2)
    paused = enter(queue, 20, deadline=23)
    first, _ = (enter(queue, at, deadline=at + 3) for at in (26.5, 27.9))
    assert leave(queue, paused, 28) == [first]


@pytest.mark.parametrize(("is_moving", "results"), [(False, ["cancelled"] * 2), (True, [])])
def test__client_that_leaves__has_its_calls_cancelled__unless_it_goes_on_elsewhere(is_moving, results):
    client = connect(queue := queue_of(a=1))
    enter(queue, client=client), enter(queue, client=client)
    queue.disconnect(client, is_moving=is_moving, now=1)
    assert [each.record.result for each in queue.collect_ended() if each.record.result] == results


def test__holders__are_the_calls_with_slots__and_those_that_only_a_member_reports():
    queue = queue_of(a=1, b=1)
    report(queue, "b", 1, 0, **COUNTING)
    enter(queue, 1, client=Client(caller=Caller("shop")), method="/S/Do")
    assert list(list_holders(queue, 3)) == [("a", "shop", "/S/Do", 2, False), ("b", "", "", None, False)]


def test__call_that_is_given_up__stays_a_holder_and_is_stuck__while_its_member_reports_it():
    queue = queue_of(a=1)
    report(queue, "a", 0, 0, **COUNTING)
    call = make_call(client=Client(caller=Caller("shop")), method="/S/Do", began_at=1)
    queue.enter(call, now=1)
    assert grant(queue, 1) == [call]
    queue.end(call, End.CANCELLED, now=2)
    report(queue, "a", 1, 3, **COUNTING)
    assert (list(list_holders(queue, 9)), measure_member(queue, "a", queue.kinds.all, 9).stuck_s) == (
        [("a", "shop", "/S/Do", 8, True)],
        8,
    )
    report(queue, "a", 0, 10, **COUNTING)
    assert (list(list_holders(queue, 10)), measure_member(queue, "a", queue.kinds.all, 10).stuck_s) == ([], 0)


def test__full_pool__is_blocked_until_any_call_is_answered():
    queue = queue_of(a=1)
    report(queue, "a", 1, 0, **COUNTING)
    tick(queue, 1)
    assert (describe(queue, 11).blocked_s, queue.needs_ticks) == (10, True)
    report(queue, "a", 1, 11, answered_requests=1, **COUNTING)
    assert (describe(queue, 11).blocked_s, queue.needs_ticks) == (0, False)
