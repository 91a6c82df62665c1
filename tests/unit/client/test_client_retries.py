"""Which failed calls are repeated, without gRPC."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from grpc import ChannelConnectivity as State
from grpc import StatusCode
from grpc.aio import AioRpcError, Metadata

from quaestor_actors.client import ServiceLocation
from quaestor_actors.client.connections import Connection
from quaestor_actors.client.retries import MAX_FREE_REPEATS, CallTries, RetryBudget
from quaestor_actors.client.status import read_status
from quaestor_actors.util.server_errors import DEADLINE_REFUSAL, REFUSAL_KEY, SHUTDOWN_REFUSAL

BROKEN = StatusCode.UNAVAILABLE, "in words of a later version", State.IDLE
UNREACHABLE = StatusCode.UNAVAILABLE, "failed to connect to all addresses; last error: refused", State.TRANSIENT_FAILURE
ANSWERED = StatusCode.UNAVAILABLE, "the database is away"


def read(code, details, state=State.READY, *, trailers=((REFUSAL_KEY, "grpc-python/1 quaestor/a:1"),)):
    channel = SimpleNamespace(check_connectivity_state=lambda _: state.value[0])
    connection = Connection(ServiceLocation("S", "a", 1), channel)
    return read_status(AioRpcError(code, Metadata(), Metadata(*trailers), details), connection, None)


def count_tries(status, *, budget=None, max_tries=3, members=100, is_queued=False, is_idempotent=True, **ending):
    tries = CallTries(budget or RetryBudget(), max_tries=max_tries, timeout_s=None, is_idempotent=is_idempotent)
    tries.is_queued = is_queued
    for count in range(1, 100):
        if not tries.should_retry(read(*status, **ending), ServiceLocation("S", "a", count % members)):
            return count
    raise AssertionError


@pytest.mark.parametrize("status", [UNREACHABLE, SHUTDOWN_REFUSAL])
def test__call_that_no_server_has_begun__is_repeated_once_at_each_member_for_free(status):
    assert count_tries(status, max_tries=1, members=4) == 5
    assert count_tries(status, max_tries=1, is_idempotent=None) == MAX_FREE_REPEATS + 1


@pytest.mark.parametrize(
    ("status", "tries"),
    [
        (ANSWERED, 3),
        ((StatusCode.RESOURCE_EXHAUSTED, "busy"), 3),
        ((StatusCode.RESOURCE_EXHAUSTED, "Received message larger than max (5 vs. 4)"), 1),
        ((StatusCode.INTERNAL, ""), 1),
        (BROKEN, 2),
        ((StatusCode.UNAVAILABLE, "Stream removed (Socket closed)"), 2),
    ],
)
def test__sent_call__has_few_tries__and_one_if_it_may_not_run_twice(status, tries):
    assert (count_tries(status), count_tries(status, max_tries=1)) == (tries, 1)
    assert count_tries(status, is_idempotent=None) == 1


@pytest.mark.parametrize("is_queued", [False, True])
@pytest.mark.parametrize(
    "status", [SHUTDOWN_REFUSAL, UNREACHABLE[:2], (StatusCode.RESOURCE_EXHAUSTED, "Concurrent RPC limit exceeded!")]
)
def test__status_that_a_server_may_have_passed_on__costs_a_try(status, is_queued):
    assert [count_tries(status, max_tries=each, is_queued=is_queued, trailers=()) for each in (1, 3)] == [1, 3]


@pytest.mark.parametrize("agent", ["1", "quaestor/a:12", "quaestor/b:1"])
def test__refusal_that_names_another_member__was_passed_on__so_the_call_has_begun(agent):
    assert count_tries(SHUTDOWN_REFUSAL, is_idempotent=None, trailers=[(REFUSAL_KEY, agent)]) == 1


def test__refusals_in_a_queue__are_free_at_the_same_member__but_bounded():
    assert count_tries(SHUTDOWN_REFUSAL, max_tries=1, members=1, is_queued=True) == MAX_FREE_REPEATS + 1


def test__call_whose_connection_another_call_has_failed_to_renew__may_have_been_begun():
    assert count_tries((StatusCode.UNAVAILABLE, "Socket closed", State.TRANSIENT_FAILURE), max_tries=1) == 1


def test__call_that_two_overloaded_members_refuse__fails():
    assert (count_tries(DEADLINE_REFUSAL), count_tries(DEADLINE_REFUSAL, max_tries=1)) == (2, 2)


def test__all_calls_fail__the_load_grows_by_a_fifth__but_a_crash_costs_no_call():
    budget = RetryBudget()
    assert 1200 <= sum(count_tries(ANSWERED, budget=budget) for _ in range(1000)) <= 1210
    assert {count_tries(BROKEN, budget=budget) for _ in range(100)} == {2}
