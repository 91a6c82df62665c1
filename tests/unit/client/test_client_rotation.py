"""The rotation of balancers, without a clock."""

from __future__ import annotations

import math
import pickle

import grpc
import pytest

from quaestor_actors.client.balancers import validate_addresses
from quaestor_actors.client.errors import (
    BalancerFailure,
    BalancersUnavailableError,
    ClientError,
    DiscoveryTimeoutError,
    NoLocationError,
)
from quaestor_actors.client.rotation import MAX_BACKOFF_S, BalancerRotation, Failover


def failed_call(code: grpc.StatusCode) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(), details="why")


def test__all_healthy__are_asked_in_turn() -> None:
    rotation = BalancerRotation(3, first=1)
    assert [rotation.next_order(0.0) for _ in range(4)] == [(1, 2, 0), (2, 0, 1), (0, 1, 2), (1, 2, 0)]


def test__failures_in_a_row__pause_grows_each_time() -> None:
    rotation = BalancerRotation(2)
    now = 100.0
    pauses = []
    for _ in range(2000):
        rotation.record_failure(0, asked_at=now, now=now)
        left_out_at = now
        # The other balancer comes first during the pause.
        while {rotation.next_order(now)[0] for _ in range(2)} == {1}:
            now += 0.05
        pauses.append(now - left_out_at)
        if len(pauses) == 12:
            break
    assert pauses[0] == pytest.approx(0.1, abs=0.06)
    assert pauses[1] == pytest.approx(0.2, abs=0.06)
    assert pauses[2] == pytest.approx(0.4, abs=0.06)
    assert pauses[-1] == pytest.approx(MAX_BACKOFF_S, abs=0.06)


def test__many_thousand_failures__still_have_a_pause() -> None:
    rotation = BalancerRotation(2)
    for failure in range(5000):
        rotation.record_failure(0, asked_at=failure, now=failure)
    assert rotation.next_order(4999.0 + MAX_BACKOFF_S - 1)[0] == 1


def test__questions_that_failed_at_the_same_time__count_as_one() -> None:
    rotation = BalancerRotation(2, first=1)
    for _ in range(16):
        rotation.record_failure(0, asked_at=0.0, now=1.0)
    rotation.next_order(1.15)
    assert rotation.next_order(1.15) == (0, 1)


def test__pause_over__one_question_tries_the_balancer_and_the_others_do_not() -> None:
    rotation = BalancerRotation(2)
    rotation.record_failure(0, asked_at=0.0, now=0.0)
    orders = [rotation.next_order(0.15) for _ in range(4)]
    assert [order[0] for order in orders] == [0, 1, 1, 1]


def test__answered__is_in_the_rotation_again() -> None:
    rotation = BalancerRotation(2)
    rotation.record_failure(0, asked_at=0.0, now=0.0)
    rotation.record_success(0)
    assert {rotation.next_order(0.01)[0] for _ in range(2)} == {0, 1}


def test__answered__the_next_failure_is_the_first_in_a_row() -> None:
    rotation = BalancerRotation(2)
    for failure in range(5):
        rotation.record_failure(0, asked_at=failure, now=failure)
    rotation.record_success(0)
    rotation.record_failure(0, asked_at=10.0, now=10.0)
    assert {rotation.next_order(10.09)[0] for _ in range(2)} == {1}
    assert {rotation.next_order(10.11)[0] for _ in range(2)} == {0, 1}


def test__failures_in_a_row__are_one_loss() -> None:
    rotation = BalancerRotation(1)
    for now in (1, 2):
        rotation.record_failure(0, asked_at=now, now=now)
    assert rotation.count_outages(0) == 1
    rotation.record_success(0)
    rotation.record_failure(0, asked_at=3, now=3)
    assert rotation.count_outages(0) == 2


def test__all_paused__are_asked_nevertheless_by_the_end_of_their_pauses() -> None:
    rotation = BalancerRotation(3)
    rotation.record_failure(0, asked_at=0.0, now=0.02)
    rotation.record_failure(1, asked_at=0.0, now=0.0)
    rotation.record_failure(2, asked_at=0.0, now=0.01)
    assert rotation.next_order(0.03) == (1, 2, 0)


def test__short_timeout_of_the_caller__does_not_pause_the_balancer() -> None:
    rotation = BalancerRotation(2)
    question = Failover(addresses=("a:1", "b:2"), rotation=rotation, timeout_s=1.0, deadline=0.2)
    assert question.begin_try(0.0) == 0.2
    question.record_failure(0, failed_call(grpc.StatusCode.DEADLINE_EXCEEDED), 0.2)
    assert isinstance(question.final_error(0.2), DiscoveryTimeoutError)
    with pytest.raises(DiscoveryTimeoutError, match=r"a:1: no answer within the timeout$"):
        question.begin_try(0.2)
    assert rotation.next_order(0.2)[0] == 0


def test__slow_balancer__is_paused() -> None:
    rotation = BalancerRotation(2)
    question = Failover(addresses=("a:1", "b:2"), rotation=rotation, timeout_s=1.0, deadline=math.inf)
    assert question.begin_try(0.0) == 1.0
    question.record_failure(0, failed_call(grpc.StatusCode.DEADLINE_EXCEEDED), 1.0)
    assert rotation.next_order(1.0) == (1, 0)


def test__invalid_request__is_raised_and_pauses_no_balancer() -> None:
    rotation = BalancerRotation(2)
    question = Failover(addresses=("a:1", "b:2"), rotation=rotation, timeout_s=1.0, deadline=math.inf)
    error = failed_call(grpc.StatusCode.INVALID_ARGUMENT)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        question.record_failure(0, error, 0.0)
    assert caught.value is error
    assert rotation.next_order(0.0)[0] == 0


@pytest.mark.parametrize("addresses", ["localhost:5150", [], ["localhost"], ["a:1", 7], None])
def test__unusable_addresses__are_an_error(addresses: object) -> None:
    with pytest.raises(ValueError, match="host:port"):
        validate_addresses(addresses)


@pytest.mark.parametrize(
    "error",
    [
        NoLocationError("Worker", "red"),
        BalancersUnavailableError((BalancerFailure("a:1", "gone"),)),
        DiscoveryTimeoutError(()),
    ],
)
def test__errors__are_failed_calls_and_can_be_pickled(error: ClientError) -> None:
    again = pickle.loads(pickle.dumps(error))  # noqa: S301 - our own
    assert type(again) is type(error)
    assert str(again) == str(error) == error.details()
    assert vars(again)["_pickle_arguments"] == vars(error)["_pickle_arguments"]
    assert error.code() in {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED}
    assert isinstance(error, grpc.RpcError)


def test__connection_to_a_balancer_that_fails__is_renewed_once_a_second() -> None:
    rotation = BalancerRotation(1)
    failures = [step / 4 for step in range(13)]
    assert [now for now in failures if rotation.record_failure(0, asked_at=now, now=now)] == [0.0, 1.0, 2.0, 3.0]
