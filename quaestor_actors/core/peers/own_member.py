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
    find_stored_member,
    list_candidates_ahead,
    plan_next_transaction,
)
from quaestor_actors.core.peers.peer import PeerRecord, encode_peer
from quaestor_actors.core.peers.session_state import (
    Effect,
    ForgetMemberEffect,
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

DUPLICATE_IDENTIFIER_WAIT_S = 1.0
"""The seconds that a joining member waits for another member with the same identifier to leave.

The other member may just have ended.
"""

SessionStateAndEffects = tuple[PeersSession, list[Effect]]


def reconcile_member(state: PeersSession, number: int, now: float, rules: SessionSettings) -> SessionStateAndEffects:
    """Bring a local member's leadership and its keys in the store in line with the session's state."""
    effects: list[Effect] = []
    previous = _find_previous_connection(state, number)
    if (
        previous is not None
        and not state.local_members[previous].is_connected
        and not state.local_members[previous].membership_end_reason
    ):
        state = _resume_membership(state, number, previous)
        effects.append(ForgetMemberEffect(number=previous))
        previous = None
    local = state.local_members[number]
    member, is_own = find_stored_member(state, local)
    is_own = is_own and previous is None
    # It may have been a member under the previous daemon.
    is_new = not local.has_joined and not is_own and not state.is_taking_over_lease
    if (
        not local.is_connected
        and not local.membership_end_reason
        and (is_new or local.has_heartbeat_timed_out(now, rules))
    ):
        local = replace(local, membership_end_reason="its connection to the peers daemon was lost")
    if local.membership_end_reason and not is_own and (previous is not None or _has_no_keys(state, local)):
        return state.drop_local_member(number), [*effects, ForgetMemberEffect(number=number)]
    rival = (
        state.local_members[previous].peer_record if previous is not None else None if member is None else member.peer
    )
    refused_at = _compute_duplicate_id_deadline(state, local, rival, now, rules, is_here=previous is not None)
    if rival is not None and now >= refused_at:
        return state.drop_local_member(number), [
            *effects,
            JoinRefused(number=number, kind="taken", reason=_describe_duplicate_identifier(local, rival)),
        ]
    if previous is None:
        local, told = _notify_member(state, number, local, now, rules, is_own=is_own)
        state, local, changes = _begin_key_transaction(state, number, local, now, rules)
        effects += (*told, *changes)
    check_at = _compute_next_reconcile_time(local, refused_at, now, rules)
    return state.with_local_member(
        number, replace(local, duplicate_identifier_deadline=refused_at, next_reconcile_at=check_at)
    ), effects


def compute_leadership_valid_until(state: PeersSession, local: LocalMember, rules: SessionSettings) -> float:
    """Return the time until which a member may trust what it knows about its leadership and its group."""
    return (
        0.0
        if state.lease is None
        else min(state.lease.expires_at, local.last_heartbeat_at + rules.ttl_s) - rules.lease_margin_s
    )


def _has_no_keys(state: PeersSession, local: LocalMember) -> bool:
    """Return whether the store is known to hold no keys of the member.

    A failed change may still take effect late.
    """
    if state.lease is None:
        return True
    is_known = (
        local.pending_transaction_number is None
        and state.are_keys_up_to_date
        and state.revision >= local.last_write_revision
    )
    return is_known and find_own_candidate(state, local) is None


def _compute_next_reconcile_time(local: LocalMember, refused_at: float, now: float, rules: SessionSettings) -> float:
    moments = (
        local.last_heartbeat_at + rules.ttl_s,
        local.leadership_expires_at,
        local.next_transaction_at,
        refused_at,
    )
    return min((each for each in moments if each > now), default=inf)


# Members with the same identifier


def _find_previous_connection(state: PeersSession, number: int) -> int | None:
    """Return the number of an earlier connection over which the same process joined under the same name."""
    local = state.local_members[number]
    for other in state.connections_by_name_or_location[local.name]:
        if other == number:
            return None
        if state.local_members[other].peer_record.is_same_process(local.peer_record):
            return other
    return None


def _resume_membership(state: PeersSession, number: int, previous: int) -> PeersSession:
    """Return the state after a process has continued its membership over another connection."""
    before, local = state.local_members[previous], state.local_members[number]
    peer = replace(local.peer_record, since=before.peer_record.since)
    after = replace(
        before,
        peer_record=peer,
        value=encode_peer(peer),
        is_connected=local.is_connected,
        membership_end_reason=local.membership_end_reason,
        last_heartbeat_at=local.last_heartbeat_at,
        has_joined=False,
        is_heartbeat_answered=False,
    )
    state = state.drop_local_member(previous).with_local_member(number, after)
    if after.pending_transaction_number is None:
        return state
    return replace(
        state,
        connections_by_pending_transaction=copy_with(
            state.connections_by_pending_transaction, {after.pending_transaction_number: number}
        ),
    )


def _compute_duplicate_id_deadline(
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
    is_other = rival is not None and (is_here or not rival.is_same_process(local.peer_record))
    # Without the store, the end of the other one would not be seen. A full one may keep the keys of an ended one.
    if (
        not is_other
        or local.membership_end_reason
        or not state.has_valid_lease(now, rules)
        or is_database_full_error(state.last_error)
    ):
        return inf
    if local.duplicate_identifier_deadline < inf:
        return local.duplicate_identifier_deadline
    # A rival here is either alive, or its end is noticed in a moment. One on a lost host vanishes with the lease.
    others = (state.local_members[number] for number in state.connections_by_name_or_location[local.name])
    is_alive = any(each is not local and each.is_connected and each.has_joined for each in others)
    return now + (DUPLICATE_IDENTIFIER_WAIT_S if is_alive else rules.ttl_s + 2 * DUPLICATE_IDENTIFIER_WAIT_S)


def _describe_duplicate_identifier(local: LocalMember, rival: PeerRecord) -> str:
    at = f"{rival.machine or 'another host'}, pid {rival.process.pid}"
    if rival.is_same_process(local.peer_record):
        at += ", which is this process"
    return f"{local.group} has a member {local.peer_record.identifier} already: {at}; choose another identifier"


# Messages to the member


def _notify_member(
    state: PeersSession, number: int, local: LocalMember, now: float, rules: SessionSettings, *, is_own: bool
) -> tuple[LocalMember, list[Effect]]:
    """Tell a member that it has joined, whether it leads, and whether it must stop."""
    own, group = find_own_candidate(state, local), state.get_group(local)
    if own is None and (local.has_stopped_leading or local.stop_reason):
        # It has handed over, and may lead again.
        local = replace(local, has_stopped_leading=False, stop_reason="")
    if (
        not local.is_connected
        or local.membership_end_reason
        or state.is_taking_over_lease
        or not (local.has_joined or is_own)
    ):
        return local, []
    effects: list[Effect] = []
    if not local.has_joined:
        member = find_stored_member(state, local)[0]
        if member is not None and member.peer.since != local.peer_record.since:
            # It was a member before the daemon started.
            peer = replace(local.peer_record, since=member.peer.since)
            local = replace(local, peer_record=peer, value=encode_peer(peer))
        local = replace(local, has_joined=True, last_heartbeat_at=now)
        effects.append(JoinAccepted(number=number))
    is_first = own is not None and own is group.leader
    must_stop = is_first and not local.stop_reason and (why := _find_reason_to_stop_leading(group, local))
    if must_stop:
        # A member that does not lead yet does not begin.
        local = replace(
            local, stop_reason=why, has_stopped_leading=local.has_stopped_leading or local.leadership_expires_at <= now
        )
    until = compute_leadership_valid_until(state, local, rules)
    leads = (
        is_first
        and state.has_reread_keys_after_lease_loss
        and not local.has_heartbeat_timed_out(now, rules)
        and not local.has_stopped_leading
        and now < until
    )
    token = group.token if leads else 0
    if not local.is_heartbeat_answered or token != local.token:
        effects.append(LeadershipStatus(number=number, token=token, until=until))
        local = replace(
            local,
            is_heartbeat_answered=True,
            token=token,
            leadership_expires_at=max(local.leadership_expires_at, until) if leads else local.leadership_expires_at,
        )
    if must_stop and not local.has_stopped_leading:
        effects.append(StopLeading(number=number, token=group.token, why=local.stop_reason))
    return local, effects


def _find_reason_to_stop_leading(group: GroupState, local: LocalMember) -> str:
    if not local.peer_record.may_lead:
        return "it is on standby"
    stored = group.members.get(local.peer_record.identifier)
    # By the stored record, or the member itself would count as that candidate.
    if stored is not None and stored.peer.is_drained and group.has_undrained_candidate:
        return "its host is drained"
    asked = group.hand_over
    if asked is None or asked.token != group.token:
        return ""
    is_ready = len(group.candidates) > 1 and (
        not asked.next_leader or find_candidate(group, asked.next_leader) is not None
    )
    if not is_ready or list_candidates_ahead(group, asked.next_leader):
        return ""
    return f"{asked.requester} asked it to hand over" + (f" to {asked.next_leader}" if asked.next_leader else "")


def _begin_key_transaction(
    state: PeersSession, number: int, local: LocalMember, now: float, rules: SessionSettings
) -> tuple[PeersSession, LocalMember, list[ChangeStore]]:
    """Begin the next etcd transaction on the member's keys, if one is due and possible."""
    is_busy = (
        local.pending_transaction_number is not None
        or now < local.next_transaction_at
        or state.revision < local.last_write_revision
    )
    if is_busy or state.lease is None or state.is_taking_over_lease:
        return state, local, []
    change = plan_next_transaction(state, local, state.lease, now, rules)
    if change is None:
        return state, local, []
    operations, conditions = change
    own, last = find_own_candidate(state, local), state.last_transaction_number + 1
    if own is not None and Delete(key=own.key) in operations:
        local = replace(local, has_stopped_leading=True, stop_reason=local.stop_reason or "it did not answer")
    conditions.append(
        HasRevision(key=keys.build_daemon_key(state.lease.number), mod_revision=state.lease_takeover_revision)
    )
    request = ChangeStore(number=last, operations=tuple(operations), conditions=tuple(conditions))
    state = replace(
        state,
        last_transaction_number=last,
        connections_by_pending_transaction=copy_with(state.connections_by_pending_transaction, {last: number}),
    )
    return state, replace(local, pending_transaction_number=last), [request]
