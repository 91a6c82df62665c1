"""An overloaded pool whose callers come through a gateway, and leave when they like."""

import heapq
import math
import random
from itertools import count

import pytest
from support.pool_calls import make_call

from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.calls import Client
from quaestor_actors.core.balancing.effects import Grant
from quaestor_actors.core.balancing.members import Offer
from quaestor_actors.core.balancing.patience import REMEMBERED_CALLS, Patience
from quaestor_actors.core.balancing.pool import Pool

SLOTS = 4


def simulate(draw_timeout_s, *, load=1.5, callers=1, is_constant=False, is_stated=False, calls=1500, seed=1):
    """Send calls of 1 s on average. Return the useful answers by the capacity, and each timeout with its wait."""
    chance, pool, gateway, numbers = random.Random(seed), Pool([], max_waiting=1000), Client(), count()
    pool.set_members({str(each): Offer(1) for each in range(SLOTS)}, now=0)
    events, at, timeouts, waits, useful = [], 0.0, {}, {}, 0
    for _ in range(calls):
        at, timeout_s = at + chance.expovariate(SLOTS * load), draw_timeout_s(chance)
        caller, patience_s = pool.callers.find(str(chance.randrange(callers))), timeout_s if is_stated else math.inf
        call = make_call(began_at=at, client=gateway, caller=caller, patience_s=patience_s)
        timeouts[call] = timeout_s
        events += [(at, next(numbers), "comes", call), (at + timeout_s, next(numbers), "leaves", call)]
    heapq.heapify(events)
    while events:
        now, _, event, call = heapq.heappop(events)
        if event == "comes":
            pool.enter(call, now=now)
        elif event == "ends":
            useful += call.left_s == math.inf and now < at
            pool.end(call, End.ANSWERED if call.left_s == math.inf else End.UNREAD, now=now)
        elif call.number in gateway.calls:
            call.left_s = timeouts[call]
            if call.slot is None:
                pool.end(call, End.WITHDRAWN, now=now)
        for each in (each.slot.call for each in pool.grant(chance.random, now=now) if isinstance(each, Grant)):
            waits[each] = now - each.began_at
            heapq.heappush(events, (now + (1 if is_constant else chance.expovariate(1)), next(numbers), "ends", each))
    return useful / (SLOTS * at), [(timeout_s, waits.get(call)) for call, timeout_s in timeouts.items()]


@pytest.mark.parametrize(
    ("draw_timeout_s", "options"),
    [
        (lambda _: 5.5, {}),
        (lambda _: 5.5, {"callers": 200}),
        (lambda _: 2, {"is_constant": True}),
        (lambda chance: chance.choice((3, 6, 12)), {"is_constant": True, "callers": 20}),
        (lambda chance: chance.uniform(3, 8), {"is_constant": True}),
    ],
)
def test__unknown_timeouts__cost_little_more_than_the_excess(draw_timeout_s, options):
    assert simulate(draw_timeout_s, **options)[0] >= 0.9


def test__stated_timeouts__need_no_learning():
    useful, _ = simulate(lambda chance: chance.uniform(2, 4), is_constant=True, is_stated=True, calls=200)
    assert useful >= 0.95


@pytest.mark.parametrize("callers", [1, 200])
def test__patient_callers__are_all_served__hardly_later_than_the_impatient_leave(callers):
    useful, calls = simulate(lambda chance: 300 if chance.random() < 0.3 else 4, callers=callers, is_constant=True)
    assert useful >= 0.9
    assert max(wait_s for timeout_s, wait_s in calls if timeout_s == 300) < 8


def test__few_departures__change_nothing__and_many_are_forgotten():
    patience = Patience()
    for _ in range(2):
        patience.record(4, has_left=True)
    assert patience.expect_timeout_s(0) == math.inf
    patience.record(4, has_left=True)
    assert [patience.expect_timeout_s(age_s) for age_s in (0, 4.1, 5)] == [4, 4, math.inf]
    for _ in range(100):
        patience.record(10, has_left=False)
    assert patience.expect_timeout_s(0) == math.inf, "nearly all stay"
    for _ in range(REMEMBERED_CALLS):
        patience.record(1, has_left=False)
    assert patience.expect_timeout_s(0) == math.inf
