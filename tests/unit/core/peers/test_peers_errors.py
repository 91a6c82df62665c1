"""An etcd that refuses the user, fails, or has lost its data: what the members hear, and how often the daemon tries."""

from __future__ import annotations

from dataclasses import replace

import pytest
from unit.core.peers.many_peers import ManyPeers

from quaestor_actors.core.etcd.space import DATABASE_FULL_MESSAGE
from quaestor_actors.core.peers import session
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.peers.session_state import (
    Effect,
    Event,
    JoinRefused,
    JoinRequested,
    PeersSession,
    Request,
    SessionSettings,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.store import Delete, Listing, Put
from quaestor_actors.core.store_requests import (
    ChangeStore,
    ClockAdvanced,
    GrantLease,
    KeysListed,
    LeaseConfirmed,
    LeaseRequestFailed,
    ListAllKeys,
    ListOrWatchFailed,
    TransactionFailed,
)

RULES = SessionSettings(boot="b")
DENIED = "etcd refuses the user: permission denied"


def joining(number: int) -> JoinRequested:
    process = ProcessId(pid=number, start_ticks=1)
    return JoinRequested(
        number=number, group="shop", peer=PeerRecord(identifier=f"m{number}", boot="b", process=process)
    )


def begin() -> tuple[PeersSession, list[Effect]]:
    """Return a session with a member that waits for the lease."""
    state, _ = session.decide(session.create_session(now=0.0), joining(1), 0.0, RULES)
    return session.decide(state, LeaseConfirmed(lease=7, ttl_s=5.0), 0.0, RULES)


def refusals(effects: list[Effect]) -> list[Effect]:
    return [effect for effect in effects if isinstance(effect, JoinRefused)]


REFUSED = [JoinRefused(number=1, kind="etcd", reason=DENIED)]


def test__user_that_etcd_refuses__cannot_join() -> None:
    state, effects = session.decide(session.create_session(now=0.0), joining(1), 0.0, RULES)
    assert any(isinstance(effect, GrantLease) for effect in effects)
    state, effects = session.decide(state, LeaseRequestFailed(reason=DENIED, is_refused=True), 0.1, RULES)
    assert refusals(effects) == REFUSED
    assert session.compute_next_deadline(state, RULES) == pytest.approx(5.0)


def test__user_that_may_not_read__cannot_join() -> None:
    state, effects = begin()
    number = next(effect.number for effect in effects if isinstance(effect, ListAllKeys))
    failed = ListOrWatchFailed(number=number, reason=DENIED, is_refused=True)
    assert refusals(session.decide(state, failed, 0.1, RULES)[1]) == REFUSED


def test__user_that_may_not_write__cannot_join() -> None:
    state, effects = begin()
    number = next(effect.number for effect in effects if isinstance(effect, ListAllKeys))
    listed = KeysListed(number=number, listing=Listing(revision=1, entries=()))
    state, effects = session.decide(state, listed, 0.1, RULES)
    change = next(effect.number for effect in effects if isinstance(effect, ChangeStore))
    failed = TransactionFailed(number=change, reason=DENIED, is_refused=True)
    assert refusals(session.decide(state, failed, 0.2, RULES)[1]) == REFUSED


@pytest.mark.parametrize("refused", [False, True])
def test__members__stay_while_etcd_fails_and_the_daemon_tries_less_and_less_often(refused: bool) -> None:  # noqa: FBT001 - by name
    daemon = ManyPeers()
    for number in range(20):
        daemon.join(number, "shop")
    state, now, requests = daemon.state, 0.0, 0
    for _ in range(2000):
        now = session.compute_next_deadline(state, RULES)
        if now > 60.0:
            break
        state, effects = session.decide(state, ClockAdvanced(), now, RULES)
        for effect in effects:
            assert not isinstance(effect, JoinRefused)
            if isinstance(effect, Request):
                requests += 1
                state, more = session.decide(state, failure_of(effect, refused=refused), now, RULES)
                assert not refusals(more)
    assert now > 60.0
    assert requests < (20 if refused else 150)
    assert len(state.members) == 0 or state.last_error


class FullPeers(ManyPeers):
    """A daemon whose etcd can become full."""

    refused: tuple[type, ...] = ()
    """The operations that etcd refuses."""

    def _answers(self, request: Request) -> list[Event]:
        if isinstance(request, ChangeStore) and any(isinstance(each, self.refused) for each in request.operations):
            return [TransactionFailed(number=request.number, reason=f"a:1 {DATABASE_FULL_MESSAGE}: delete data")]
        return super()._answers(request)


def test__leader_ends_while_etcd_is_full__the_next_member_leads() -> None:
    daemon = FullPeers()
    daemon.join(1, "shop")
    daemon.join(2, "shop")
    daemon.refused = (Put,)
    daemon.end(1)
    daemon.now += 0.1
    daemon.on(ClockAdvanced())
    assert list(daemon.state.groups["shop"].members) == ["m2"]
    assert daemon.state.members[2].token


def test__full_etcd_keeps_an_ended_member__its_successor_waits_and_joins_later() -> None:
    daemon = FullPeers()
    daemon.join(1, "shop")
    daemon.refused = (Put, Delete)
    daemon.end(1)
    daemon.on(replace(joining(2), peer=replace(joining(2).peer, identifier="m1")))
    for step in range(24):
        daemon.now += 0.5
        daemon.refused = daemon.refused if step < 20 else ()
        daemon.on(ClockAdvanced())
    assert (daemon.told["JoinRefused"], daemon.told["JoinAccepted"]) == (0, 2)


def failure_of(request: Request, *, refused: bool) -> TransactionFailed | ListOrWatchFailed | LeaseRequestFailed:
    match request:
        case ChangeStore(number=number):
            return TransactionFailed(number=number, reason=DENIED, is_refused=refused)
        case ListAllKeys(number=number):
            return ListOrWatchFailed(number=number, reason=DENIED, is_refused=refused)
        case _:
            return LeaseRequestFailed(reason=DENIED, is_refused=refused)
