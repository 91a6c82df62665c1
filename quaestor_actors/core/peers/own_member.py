"""Looks after one member that joined here: its messages, and the changes of its keys."""

from __future__ import annotations

from dataclasses import replace
from math import inf

from quaestor_actors.core.etcd.space import is_full_refusal
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import Group
from quaestor_actors.core.peers.own_keys import ahead_of, candidate_named, candidate_of, member_of, next_change
from quaestor_actors.core.peers.peer import Peer, encode
from quaestor_actors.core.peers.session_state import (
    Effect,
    Forget,
    Joined,
    Leads,
    Local,
    Refused,
    Session,
    SessionRules,
    StopLeading,
)
from quaestor_actors.core.store import Delete, HasRevision
from quaestor_actors.core.store_requests import ChangeStore

TWIN_S = 1.0
"""How long a new member waits for the end of another one with its identifier, which may just have ended."""

Step = tuple[Session, list[Effect]]


def look_after(state: Session, number: int, now: float, rules: SessionRules) -> Step:
    """Bring a member's term, and its keys in the store, to what they should be now."""
    effects: list[Effect] = []
    former = _former(state, number)
    if former is not None and not state.locals[former].is_connected and not state.locals[former].over:
        state = _continued(state, number, former)
        effects.append(Forget(number=former))
        former = None
    local = state.locals[number]
    member, is_own = member_of(state, local)
    is_own = is_own and former is None
    # Under the daemon before, it may have been a member.
    is_new = not local.has_joined and not is_own and not state.is_heir
    if not local.is_connected and not local.over and (is_new or local.is_silent(now, rules)):
        local = replace(local, over="its connection to the peers daemon was lost")
    if local.over and not is_own and (former is not None or _has_no_keys(state, local)):
        return state.without_local(number), [*effects, Forget(number=number)]
    rival = state.locals[former].peer if former is not None else None if member is None else member.peer
    refused_at = _refused_at(state, local, rival, now, rules, is_here=former is not None)
    if rival is not None and now >= refused_at:
        return state.without_local(number), [
            *effects,
            Refused(number=number, kind="taken", reason=_taken(local, rival)),
        ]
    if former is None:
        local, told = _tell(state, number, local, now, rules, is_own=is_own)
        state, local, changes = _change(state, number, local, now, rules)
        effects += (*told, *changes)
    look_at = _next_look(local, refused_at, now, rules)
    return state.with_local(number, replace(local, refused_at=refused_at, look_at=look_at)), effects


def certain_until(state: Session, local: Local, rules: SessionRules) -> float:
    """Return how long the knowledge of a member is certain: about its own term, and about its group."""
    return 0.0 if state.lease is None else min(state.lease.ends_at, local.heard_at + rules.ttl_s) - rules.margin_s


def _has_no_keys(state: Session, local: Local) -> bool:
    """Return whether the member has certainly no keys in the store, unless a failed change takes effect late."""
    if state.lease is None:
        return True
    is_known = local.changing is None and state.is_current and state.revision >= local.awaited
    return is_known and candidate_of(state, local) is None


def _next_look(local: Local, refused_at: float, now: float, rules: SessionRules) -> float:
    moments = (local.heard_at + rules.ttl_s, local.until, local.change_at, refused_at)
    return min((each for each in moments if each > now), default=inf)


# Members with the same identifier


def _former(state: Session, number: int) -> int | None:
    """Return the number of an earlier connection of the same process, with which it has joined under the same name."""
    local = state.locals[number]
    for other in state.numbers[local.name]:
        if other == number:
            return None
        if state.locals[other].peer.is_same_process(local.peer):
            return other
    return None


def _continued(state: Session, number: int, former: int) -> Session:
    """Return the state after a process went on with its membership over another connection."""
    before, local = state.locals[former], state.locals[number]
    peer = replace(local.peer, since=before.peer.since)
    after = replace(
        before,
        peer=peer,
        value=encode(peer),
        is_connected=local.is_connected,
        over=local.over,
        heard_at=local.heard_at,
        has_joined=False,
        is_told=False,
    )
    state = state.without_local(former).with_local(number, after)
    if after.changing is None:
        return state
    return replace(state, changing=state.changing.changed(after.changing, number))


def _refused_at(
    state: Session, local: Local, rival: Peer | None, now: float, rules: SessionRules, *, is_here: bool
) -> float:
    """Return when a member is refused if the other one with its identifier has not ended."""
    # A rival that is the same process is its own former connection, or its own key under a former lease.
    is_other = rival is not None and (is_here or not rival.is_same_process(local.peer))
    # Without the store, the end of the other one would not be seen. A full one may keep the keys of an ended one.
    if not is_other or local.over or not state.is_entitled(now, rules) or is_full_refusal(state.trouble):
        return inf
    if local.refused_at < inf:
        return local.refused_at
    # A rival here is either alive, or its end is noticed in a moment. One on a lost host vanishes with the lease.
    others = (state.locals[number] for number in state.numbers[local.name])
    is_alive = any(each is not local and each.is_connected and each.has_joined for each in others)
    return now + (TWIN_S if is_alive else rules.ttl_s + 2 * TWIN_S)


def _taken(local: Local, rival: Peer) -> str:
    at = f"{rival.machine or 'another host'}, pid {rival.process.pid}"
    if rival.is_same_process(local.peer):
        at += ", which is this process"
    return f"{local.group} has a member {local.peer.identifier} already: {at}; choose another identifier"


# Messages to the member


def _tell(
    state: Session, number: int, local: Local, now: float, rules: SessionRules, *, is_own: bool
) -> tuple[Local, list[Effect]]:
    """Tell a member that it has joined, whether it leads, and whether it must stop."""
    own, group = candidate_of(state, local), state.group_of(local)
    if own is None and (local.has_stopped or local.stop_why):
        # It has handed over, and may lead again.
        local = replace(local, has_stopped=False, stop_why="")
    if not local.is_connected or local.over or state.is_heir or not (local.has_joined or is_own):
        return local, []
    effects: list[Effect] = []
    if not local.has_joined:
        member = member_of(state, local)[0]
        if member is not None and member.peer.since != local.peer.since:
            # It was a member before the daemon started.
            peer = replace(local.peer, since=member.peer.since)
            local = replace(local, peer=peer, value=encode(peer))
        local = replace(local, has_joined=True, heard_at=now)
        effects.append(Joined(number=number))
    is_first = own is not None and own is group.leader
    must_stop = is_first and not local.stop_why and (why := _reason_to_stop(group, local))
    if must_stop:
        # A member that does not lead yet does not begin.
        local = replace(local, stop_why=why, has_stopped=local.has_stopped or local.until <= now)
    until = certain_until(state, local, rules)
    leads = is_first and state.is_sure and not local.is_silent(now, rules) and not local.has_stopped and now < until
    token = group.token if leads else 0
    if not local.is_told or token != local.token:
        effects.append(Leads(number=number, token=token, until=until))
        local = replace(local, is_told=True, token=token, until=max(local.until, until) if leads else local.until)
    if must_stop and not local.has_stopped:
        effects.append(StopLeading(number=number, token=group.token, why=local.stop_why))
    return local, effects


def _reason_to_stop(group: Group, local: Local) -> str:
    if not local.peer.may_lead:
        return "it is on standby"
    asked = group.hand_over
    if asked is None or asked.token != group.token:
        return ""
    is_ready = len(group.candidates) > 1 and (not asked.to or candidate_named(group, asked.to) is not None)
    if not is_ready or ahead_of(group, asked.to):
        return ""
    return f"{asked.by} had it hand over" + (f" to {asked.to}" if asked.to else "")


def _change(
    state: Session, number: int, local: Local, now: float, rules: SessionRules
) -> tuple[Session, Local, list[ChangeStore]]:
    """Begin the next change of the member's keys, if one is due and possible."""
    is_busy = local.changing is not None or now < local.change_at or state.revision < local.awaited
    if is_busy or state.lease is None or state.is_heir:
        return state, local, []
    change = next_change(state, local, state.lease, now, rules)
    if change is None:
        return state, local, []
    operations, conditions = change
    own, last = candidate_of(state, local), state.last_change + 1
    if own is not None and Delete(key=own.key) in operations:
        local = replace(local, has_stopped=True, stop_why=local.stop_why or "it did not answer")
    conditions.append(HasRevision(key=keys.daemon_key(state.lease.number), mod_revision=state.daemon_revision))
    request = ChangeStore(number=last, operations=tuple(operations), conditions=tuple(conditions))
    state = replace(state, last_change=last, changing=state.changing.changed(last, number))
    return state, replace(local, changing=last), [request]
