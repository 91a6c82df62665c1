"""The answer to keeping a lease alive counts only if a majority follows the same leader before and after it."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

import grpc
import pytest
from support.simulated_etcd import Call, SimEtcdStore, kept, members, read

from quaestor_actors.adapters.etcd.store import MAX_CONFIRMATIONS
from quaestor_actors.core.store import LeaseNotFoundError, StoreUnavailableError

LEASE, TTL_S, OLD, NEW = 7, 10.0, 2, 3

CHANGED = grpc.aio.AioRpcError(
    grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata(), "etcdserver: leader changed"
)


class Keeping:
    """One attempt to keep the lease alive, call by call."""

    def __init__(self, *, has_others: bool = True) -> None:
        self.store = SimEtcdStore(keep_alive_timeout_s=1.0, on_close=lambda: None, has_others=has_others)
        self.work: Coroutine[Any, Any, float] = self.store.keep_alive(LEASE)
        self.call: Call = self.work.send(None)

    def say(self, answer: Any) -> Call:
        """Answer the last call, and return the next one."""
        self.call = self.work.throw(answer) if isinstance(answer, Exception) else self.work.send(answer)
        return self.call

    def end(self, answer: Any) -> float:
        """Answer the last call, which must be the final one."""
        with pytest.raises(StopIteration) as done:
            self.work.send(answer)
        return float(done.value.value)


def test__lease__is_held_when_a_majority_follows_the_same_leader() -> None:
    keeping = Keeping()
    assert keeping.say(kept(LEASE, TTL_S, OLD)).request.key == b"services/"
    assert not keeping.call.request.serializable
    assert keeping.end(read(OLD)) == TTL_S


@pytest.mark.parametrize("ttl_s", [TTL_S, 0.0], ids=["held", "gone"])
def test__answer_of_a_replaced_leader__does_not_count_even_if_another_server_answers(ttl_s: float) -> None:
    keeping = Keeping()
    asked = keeping.call.server
    # Another call has lost the connection to the first server.
    keeping.store.leave()
    assert keeping.say(kept(LEASE, ttl_s, OLD)).server != asked
    assert keeping.say(read(NEW)).request.ID == LEASE
    keeping.say(kept(LEASE, TTL_S, NEW))
    assert keeping.end(read(NEW)) == TTL_S


def test__leader_that_changes_meanwhile__causes_another_try() -> None:
    keeping = Keeping()
    keeping.say(kept(LEASE, TTL_S, OLD))
    assert keeping.say(CHANGED).request.ID == LEASE


def test__ended_lease__is_reported_when_a_majority_follows_the_same_leader() -> None:
    keeping = Keeping()
    keeping.say(kept(LEASE, 0.0, OLD))
    with pytest.raises(LeaseNotFoundError):
        keeping.say(read(OLD))


def test__leader_that_keeps_changing__keeps_no_lease_alive() -> None:
    keeping = Keeping()
    for term in range(MAX_CONFIRMATIONS - 1):
        keeping.say(kept(LEASE, TTL_S, term))
        keeping.say(read(term + 1))
    keeping.say(kept(LEASE, TTL_S, OLD))
    with pytest.raises(StoreUnavailableError, match="another leader with each answer"):
        keeping.say(read(NEW))


def test__majority__has_a_third_of_the_lease_to_answer() -> None:
    assert Keeping().say(kept(LEASE, 30.0, OLD)).timeout_s == 10.0
    assert Keeping().say(kept(LEASE, 2.0, OLD)).timeout_s == 1.0


def test__only_member__needs_no_confirmation() -> None:
    keeping = Keeping(has_others=False)
    keeping.say(kept(LEASE, TTL_S, OLD))
    assert keeping.end(members(1, of=1, term=OLD)) == TTL_S


@pytest.mark.parametrize(
    "answer",
    [members(1, 2, of=1, term=OLD), members(2, of=1, term=OLD), members(0, of=0, term=0), CHANGED],
    ids=["one of two", "another one", "a proxy", "no answer"],
)
def test__member_that_is_not_known_to_be_the_only_one__needs_a_majority(answer: Any) -> None:
    keeping = Keeping(has_others=False)
    keeping.say(kept(LEASE, TTL_S, OLD))
    assert keeping.say(answer).request.key
    assert keeping.end(read(OLD)) == TTL_S
