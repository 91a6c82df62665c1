"""Which method the reason of an overrun names. client/test_supervised_pool_model.py has what follows from one."""

import pytest
from support.pool_calls import make_call

from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.members import Offer
from quaestor_actors.core.balancing.pool import Pool
from quaestor_actors.core.balancing.stuck_calls import find_overrun

LIMIT_S = 5


def judge(*, reported_at, oldest):
    """A member has had two calls since the times 0 and 1, and is asked for a report at 7."""
    pool = Pool([], max_waiting=10)
    pool.set_members({"a:1": Offer(2)}, now=0)
    for number, method in enumerate(["/W/Ping", "/W/Transcribe"]):
        pool.claim(make_call(began_at=number, method=method), "a:1", now=number)
    report = LoadReport(request_capacity=2, current_requests=2, oldest_request=oldest)
    pool.record_load("a:1", report, now=reported_at)
    member = pool.members["a:1"]
    member.load.polled_at = 7
    return find_overrun(member, LIMIT_S, 8).reason


def test__member_that_reports_a_late_call__only_its_method_is_named():
    assert judge(reported_at=7, oldest=("/W/Transcribe", 6)).startswith("a call of /W/Transcribe has run")


@pytest.mark.parametrize("oldest", [("", 0), ("/W/Ping", 0.5)])
def test__member_that_has_been_silent_since__any_of_its_calls_may_hold_the_gil(oldest):
    assert judge(reported_at=0.5, oldest=oldest).startswith("a call of /W/Ping or /W/Transcribe has run")
