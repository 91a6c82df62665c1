"""Decides which messages a peers daemon sends to one of its members, and when it updates that member's keys."""

from __future__ import annotations

from dataclasses import replace
from math import inf

from quaestor_actors.core.etcd.space import is_database_full_error
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import GroupState
from quaestor_actors.core.peers.own_keys import (
    find_candidate,
    find_own_candidate,
    find_stored,
    list_ahead,
    plan_transaction,
)
from quaestor_actors.core.peers.peer import PeerRecord, encode_peer
from quaestor_actors.core.peers.session_state import (
    Effect,
    ForgetMember,
    JoinAccepted,
    JoinRefused,
    LeadershipStatus,
    LocalMember,
    PeersSession,
    SessionSettings,
    StopLeading,
)
from quaestor_actors.core.sharded_map import copy_with
from quaestor_actors.core.store import Delete, HasRevision
from quaestor_actors.core.store_requests import ChangeStore

RIVAL_WAIT_S = 1.0
"""How long a joining member waits for a rival, a member with the same identifier, which may just have ended."""

Decision = tuple[PeersSession, list[Effect]]


def reconcile_member(state: PeersSession, number: int, now: float, rules: SessionSettings) -> Decision:
    """Bring a local member's leadership and its keys in the store in line with the session's state."""
    effects: list[Effect] = []
    previous = _find_previous(state, number)
    if previous is not None and not state.members[previous].is_connected and not state.members[previous].end_reason:
        state = _resume(state, number, previous)
        effects.append(ForgetMember(number=previous))
        previous = None
    local = state.members[number]
    member, is_own = find_stored(state, local)
    is_own = is_own and previous is None
    # It may have been a member under the previous daemon.
    is_new = not local.has_joined and not is_own and not state.is_taking_over
    if not local.is_connected and not local.end_reason and (is_new or local.is_silent(now, rules)):
        local = replace(local, end_reason="its connection to the peers daemon was lost")
    if local.end_reason and not is_own and (previous is not None or _has_no_keys(state, local)):
        return state.without_member(number), [*effects, ForgetMember(number=number)]
    rival = state.members[previous].peer if previous is not None else None if member is None else member.peer
    refused_at = _time_to_refuse(state, local, rival, now, rules, is_here=previous is not None)
    if rival is not None and now >= refused_at:
        refused = JoinRefused(number=number, kind="taken", reason=_describe_rival(local, rival))
        return state.without_member(number), [*effects, refused]
    if previous is None:
        local, told = _tell(state, number, local, now, rules, is_own=is_own)
        state, local, changes = _begin_transaction(state, number, local, now, rules)
        effects += (*told, *changes)
    moments = local.heard_at + rules.ttl_s, local.leads_until, local.write_at, refused_at
    wake_at = min((each for each in moments if each > now), default=inf)
    return state.with_member(number, replace(local, refuse_at=refused_at, wake_at=wake_at)), effects


def _valid_until(state: PeersSession, local: LocalMember, rules: SessionSettings) -> float:
    """Return the time until which a member may trust what it knows about its leadership and its group."""
    if state.lease is None:
        return 0.0
    return min(state.lease.expires_at, local.heard_at + rules.ttl_s) - rules.lease_margin_s


def _has_no_keys(state: PeersSession, local: LocalMember) -> bool:
    """Return whether that is certain: a failed change may still take effect late."""
    if state.lease is None:
        return True
    is_known = local.transaction is None and state.is_current and state.revision >= local.written_revision
    return is_known and find_own_candidate(state, local) is None


# Members with the same identifier


def _find_previous(state: PeersSession, number: int) -> int | None:
    """Return the number of an earlier connection over which the same process joined under the same name."""
    local = state.members[number]
    for other in state.index[local.name]:
        if other == number:
            return None
        if state.members[other].peer.is_same_process(local.peer):
            return other
    return None


def _resume(state: PeersSession, number: int, previous: int) -> PeersSession:
    """Continue a process's membership over another connection."""
    before, local = state.members[previous], state.members[number]
    peer = replace(local.peer, since=before.peer.since)
    after = replace(
        before,
        peer=peer,
        value=encode_peer(peer),
        is_connected=local.is_connected,
        end_reason=local.end_reason,
        heard_at=local.heard_at,
        has_joined=False,
        is_heartbeat_answered=False,
    )
    state = state.without_member(previous).with_member(number, after)
    if after.transaction is None:
        return state
    return replace(state, writers=copy_with(state.writers, {after.transaction: number}))


def _time_to_refuse(
    state: PeersSession,
    local: LocalMember,
    rival: PeerRecord | None,
    now: float,
    rules: SessionSettings,
    *,
    is_here: bool,
) -> float:
    """Return the time at which a member is refused if another member still has its identifier."""
    # A rival that is the same process is its own previous connection, or its own key under a previous lease.
    is_other = rival is not None and (is_here or not rival.is_same_process(local.peer))
    # Without the store, the end of the other one would not be seen. A full one may keep the keys of an ended one.
    if (
        not is_other
        or local.end_reason
        or not state.has_valid_lease(now, rules)
        or is_database_full_error(state.last_error)
    ):
        return inf
    if local.refuse_at < inf:
        return local.refuse_at
    # A rival here is either alive, or its end is noticed in a moment. One on a lost host vanishes with the lease.
    others = (state.members[number] for number in state.index[local.name])
    is_alive = any(each is not local and each.is_connected and each.has_joined for each in others)
    return now + (RIVAL_WAIT_S if is_alive else rules.ttl_s + 2 * RIVAL_WAIT_S)


def _describe_rival(local: LocalMember, rival: PeerRecord) -> str:
    at = f"{rival.machine or 'another host'}, pid {rival.process.pid}"
    if rival.is_same_process(local.peer):
        at += ", which is this process"
    return f"{local.group} has a member {local.peer.identifier} already: {at}; choose another identifier"


# Messages to the member


def _tell(
    state: PeersSession, number: int, local: LocalMember, now: float, rules: SessionSettings, *, is_own: bool
) -> tuple[LocalMember, list[Effect]]:
    """Tell a member that it has joined, whether it leads, and whether it must stop."""
    own, group = find_own_candidate(state, local), state.get_group(local)
    if own is None and (local.has_stopped or local.stop_reason):
        # It has handed over, and may lead again.
        local = replace(local, has_stopped=False, stop_reason="")
    if not local.is_connected or local.end_reason or state.is_taking_over or not (local.has_joined or is_own):
        return local, []
    effects: list[Effect] = []
    if not local.has_joined:
        member = find_stored(state, local)[0]
        if member is not None and member.peer.since != local.peer.since:
            # It was a member before the daemon started.
            peer = replace(local.peer, since=member.peer.since)
            local = replace(local, peer=peer, value=encode_peer(peer))
        local = replace(local, has_joined=True, heard_at=now)
        effects.append(JoinAccepted(number=number))
    is_first = own is not None and own is group.leader
    must_stop = is_first and not local.stop_reason and (why := _reason_to_stop(group, local))
    if must_stop:
        # A member that does not lead yet does not begin.
        local = replace(local, stop_reason=why, has_stopped=local.has_stopped or local.leads_until <= now)
    until = _valid_until(state, local, rules)
    leads = is_first and state.has_reread and not local.is_silent(now, rules) and not local.has_stopped and now < until
    token = group.token if leads else 0
    if not local.is_heartbeat_answered or token != local.token:
        effects.append(LeadershipStatus(number=number, token=token, until=until))
        leads_until = max(local.leads_until, until) if leads else local.leads_until
        local = replace(local, is_heartbeat_answered=True, token=token, leads_until=leads_until)
    if must_stop and not local.has_stopped:
        effects.append(StopLeading(number=number, token=group.token, why=local.stop_reason))
    return local, effects


def _reason_to_stop(group: GroupState, local: LocalMember) -> str:
    if not local.peer.may_lead:
        return "it is on standby"
    stored = group.members.get(local.peer.identifier)
    # By the stored record, or the member itself would count as that candidate.
    if stored is not None and stored.peer.is_drained and group.has_undrained_candidate:
        return "its host is drained"
    asked = group.hand_over
    if asked is None or asked.token != group.token:
        return ""
    is_ready = len(group.candidates) > 1 and (
        not asked.next_leader or find_candidate(group, asked.next_leader) is not None
    )
    if not is_ready or list_ahead(group, asked.next_leader):
        return ""
    return f"{asked.requester} asked it to hand over" + (f" to {asked.next_leader}" if asked.next_leader else "")


def _begin_transaction(
    state: PeersSession, number: int, local: LocalMember, now: float, rules: SessionSettings
) -> tuple[PeersSession, LocalMember, list[ChangeStore]]:
    is_busy = local.transaction is not None or now < local.write_at or state.revision < local.written_revision
    if is_busy or state.lease is None or state.is_taking_over:
        return state, local, []
    change = plan_transaction(state, local, state.lease, now, rules)
    if change is None:
        return state, local, []
    operations, conditions = change
    own, last = find_own_candidate(state, local), state.last_transaction + 1
    if own is not None and Delete(key=own.key) in operations:
        local = replace(local, has_stopped=True, stop_reason=local.stop_reason or "it did not answer")
    conditions.append(HasRevision(key=keys.build_daemon_key(state.lease.number), mod_revision=state.takeover_revision))
    request = ChangeStore(number=last, operations=tuple(operations), conditions=tuple(conditions))
    state = replace(state, last_transaction=last, writers=copy_with(state.writers, {last: number}))
    return state, replace(local, transaction=last), [request]
