"""Which failed calls are repeated, without gRPC."""

from __future__ import annotations

import itertools

import pytest
from grpc import StatusCode
from grpc.aio import AioRpcError, Metadata

from quaestor_actors.client import ServiceLocation
from quaestor_actors.client.retries import MAX_FREE_REPEATS, CallTries, RetryBudget
from quaestor_actors.util.server_errors import DEADLINE_REFUSAL, REFUSAL_TRAILER, SHUTDOWN_REFUSAL

BROKEN = StatusCode.UNAVAILABLE, "Stream removed (Socket closed)"
UNREACHABLE = StatusCode.UNAVAILABLE, "failed to connect to all addresses; last error: ipv4:127.0.0.1:{port}: refused"
ANSWERED = StatusCode.UNAVAILABLE, "the database is away"


def count_tries(status, *, budget=None, max_tries=3, members=100, trailers=(REFUSAL_TRAILER,)):
    tries, (code, details) = CallTries(budget or RetryBudget(), max_tries=max_tries, timeout_s=None), status
    for count in itertools.count(1):
        port = count % members
        error = AioRpcError(code, Metadata(), Metadata(*trailers), details.format(port=port))
        if not tries.should_retry(error, ServiceLocation("S", "a", port)):
            return count
    raise AssertionError


@pytest.mark.parametrize("status", [UNREACHABLE, SHUTDOWN_REFUSAL])
def test__call_that_no_server_has_begun__is_repeated_once_at_each_member_for_free(status):
    assert count_tries(status, max_tries=1, members=4) == 5
    assert count_tries(status, max_tries=1) == MAX_FREE_REPEATS + 1


@pytest.mark.parametrize(
    ("status", "tries"),
    [
        (ANSWERED, 3),
        ((StatusCode.RESOURCE_EXHAUSTED, "busy"), 3),
        ((StatusCode.RESOURCE_EXHAUSTED, "Received message larger than max (5 vs. 4)"), 1),
        ((StatusCode.INTERNAL, ""), 1),
        (BROKEN, 2),
    ],
)
def test__sent_call__has_few_tries__and_one_if_it_may_not_run_twice(status, tries):
    assert (count_tries(status), count_tries(status, max_tries=1)) == (tries, 1)


def test__refusal_that_a_server_may_have_passed_on__repeats_no_call_that_may_not_run_twice():
    assert count_tries(SHUTDOWN_REFUSAL, max_tries=1, trailers=()) == 1
    assert count_tries(SHUTDOWN_REFUSAL, trailers=()) == 3
    grpcs_own = StatusCode.RESOURCE_EXHAUSTED, "Concurrent RPC limit exceeded!"
    assert (count_tries(grpcs_own, max_tries=1), count_tries(grpcs_own) > MAX_FREE_REPEATS) == (1, True)


def test__call_that_two_overloaded_members_refuse__fails():
    assert (count_tries(DEADLINE_REFUSAL), count_tries(DEADLINE_REFUSAL, max_tries=1)) == (2, 2)


def test__all_calls_fail__the_load_grows_by_a_fifth__but_a_crash_costs_no_call():
    budget = RetryBudget()
    assert 1200 <= sum(count_tries(ANSWERED, budget=budget) for _ in range(1000)) <= 1210
    assert {count_tries(BROKEN, budget=budget) for _ in range(100)} == {2}
