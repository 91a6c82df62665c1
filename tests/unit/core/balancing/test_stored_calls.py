"""How a pool treats the calls that a gateway has stored, and which places it tells them."""

import pytest
from unit.core.balancing.test_pool import connect, enter, leave, offer, queue_of, tick

from quaestor_actors.core.balancing.call_record import CallState
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.pool import Pool
from quaestor_actors.core.balancing.pool_views import estimate_places
from quaestor_actors.core.balancing.tally import is_unserved


def test__stored_call__is_not_refused__and_is_not_counted_when_its_gateway_goes():
    pool = Pool([], max_waiting=1)
    offer(pool, a=1)
    gateway, caller = connect(pool), pool.callers.find("a")
    for _ in range(4):
        enter(pool, client=gateway, caller=caller, is_stored=True)
    assert (len(pool.waiting), pool.collect_ended()) == (3, [])
    pool.disconnect(gateway, now=1)
    assert [each.record.state for each in pool.collect_ended()] == [CallState.ENDED, *[CallState.WAITING] * 3]


@pytest.mark.parametrize("is_stored", [True, False])
def test__callers_that_leave__make_only_other_calls_late__and_a_deleted_request_shows_no_overload(is_stored):
    pool = queue_of(a=1)
    gateway, caller = connect(pool), pool.callers.find("a")
    running = enter(pool, client=gateway, caller=caller)
    for _ in range(3):
        enter(pool, client=gateway, caller=caller, is_stored=is_stored).left_s = 5.0
    for call in [each for each in gateway.calls.values() if each is not running]:
        pool.end(call, End.WITHDRAWN, now=5)
    assert [is_unserved(each.record) for each in pool.collect_ended()] == [not is_stored] * 3

    calls = [enter(pool, now, client=gateway, caller=caller, is_stored=is_stored) for now in (5.1, 9.9)]
    assert leave(pool, running, 10) == [calls[not is_stored]]


@pytest.mark.parametrize(
    ("is_stored", "digest", "at", "waits"),
    [(True, b"new", 5, True), (True, b"new", 3.5, False), (True, b"answered", 5, False), (False, b"new", 5, False)],
)
def test__late_repeat_of_a_stored_request__waits_for_its_end__unless_it_was_answered(is_stored, digest, at, waits):
    pool = Pool([], max_waiting=1000, bad_input_s=600)
    offer(pool, a=1, b=1, c=1)
    leave(pool, enter(pool, input=b"answered"), 2)
    first = enter(pool, 3, input=digest, is_stored=is_stored)
    tick(pool, at)
    repeat, other = (enter(pool, at, input=each, is_stored=is_stored) for each in (digest, b"other"))
    assert (repeat.slot is None, other.slot is None) == (waits, False)
    assert leave(pool, first, 10) == [repeat] * waits


def test__place__counts_the_calls_that_go_first():
    pool = queue_of(a=1)
    running, batch = enter(pool), connect(pool)
    background = enter(pool, is_background=True)
    backlog = [enter(pool, client=batch) for _ in range(50)]
    first, second = enter(pool, 1), enter(pool, 2)
    calls = running, first, second, backlog[0], backlog[9], background
    assert estimate_places(pool, calls, 2) == [1, 1, 2, 3, 12, 53]
    assert [estimate_places(pool, [each], 2) for each in calls] == [[1], [1], [2], [3], [12], [53]]
