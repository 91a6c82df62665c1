"""Decides, for one peers daemon and one etcd, which processes are group members, which lead, and until when.

The daemon keeps the keys of all its members under one etcd lease. When a member's process ends, the daemon deletes
its keys at once. When the host is lost, the lease expires, and all its keys vanish.

Two members never believe at the same time that they lead, whatever hangs or is lost. A leader is always given an
expiry time, which comes before the lease can expire and before the daemon gives up on a silent member. Before that
time, the daemon deletes the leader's election key only if its process has ended or it has confirmed that it stopped.

Each etcd transaction is conditional on the facts from which it was planned. So it does no harm if it takes effect
late, or if its outcome is unknown. If it leaves the key of an unknown member behind, the daemon tracks that member
without a connection and watches its process, as it does for the members of a previous daemon.

A restarted daemon keeps the previous daemon's lease. It first writes a key of its own, on which all transactions are
conditional. From then on the previous daemon's requests cannot take effect, and the new one answers the members.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING, assert_never

from quaestor_actors.core import follower
from quaestor_actors.core.follower import (
    MAX_ETCD_RETRY_DELAY_S,
    MIN_ETCD_RETRY_DELAY_S,
    RETRY_DELAY_AFTER_REFUSAL_S,
    Follower,
    GrantedLease,
    LeaseLoss,
)
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import (
    GroupChange,
    GroupState,
    HandOverRequest,
    apply_group_events,
    encode_hand_over,
)
from quaestor_actors.core.peers.own_keys import find_candidate, find_own_candidate
from quaestor_actors.core.peers.own_member import Decision, reconcile_member
from quaestor_actors.core.peers.peer import encode_peer
from quaestor_actors.core.peers.session_state import (
    AnswerHandOver,
    Effect,
    Event,
    GroupChanged,
    HandOverRequested,
    HeartbeatReceived,
    JoinRefused,
    JoinRequested,
    LeaveRequested,
    LocalMember,
    PeerDisconnected,
    PeerProcessEnded,
    PeersSession,
    PeerUpdated,
    PendingHandOver,
    Request,
    SessionSettings,
    StoppedLeading,
    WatchProcess,
)
from quaestor_actors.core.revision_offset import parse_revision_offset
from quaestor_actors.core.sharded_map import copy_with
from quaestor_actors.core.store import Delete, Deleted, HasRevision, KeyValue, Listing, Put, WatchBatch
from quaestor_actors.core.store_requests import (
    ChangeStore,
    LeaseRequestFailed,
    ListOrWatchFailed,
    TransactionFailed,
    TransactionFinished,
)
from quaestor_actors.util.backoff import grow_delay

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import FailureKind

ERROR_VISIBLE_S = 3.0
"""How long the error of a failed transaction stays the session's last error."""

HAND_OVER_TIMEOUT_S = 10.0
"""How long a request to hand over waits for the leader to end its work."""


def create_session(*, now: float, lease: int = 0) -> PeersSession:
    """`lease` is that of the previous daemon, or 0."""
    found = GrantedLease(number=lease, expires_at=now) if lease else None
    return PeersSession(follower=Follower(lease=found), is_taking_over=found is not None)


def decide(state: PeersSession, event: Event, now: float, rules: SessionSettings) -> Decision:
    state, effects, touched = _handle(state, event, now, rules)
    if state.has_locked_out and state.revision >= state.takeover_revision:
        state, touched = replace(state, is_taking_over=False, has_locked_out=False), tuple(state.members)
    is_due = now >= state.wake_at
    if is_due:
        state, answers = _expire_hand_overs(state, now)
        effects += answers
        touched = (*touched, *(number for number, local in state.members.items() if local.wake_at <= now))
    waiting = list(dict.fromkeys(touched))
    for number in waiting:
        if (local := state.members.get(number)) is None:
            continue
        state, found = reconcile_member(state, number, now, rules)
        effects += found
        if number not in state.members:
            # Another member may have waited for its identifier, or its port.
            waiting += (other for key in local.index_keys for other in state.index.get(key, ()))
    if is_due:
        moments = (*(local.wake_at for local in state.members.values()), *(each.deadline for each in state.hand_overs))
        state = replace(state, wake_at=min(moments, default=inf))
    # A new leader here knows of its term before others hear that the hand-over is done.
    state, answers = _answer_hand_overs(state)
    state, requests = _plan_requests(state, now, rules)
    return state, [*effects, *answers, *requests]


def compute_next_deadline(state: PeersSession, rules: SessionSettings) -> float:
    """Return the latest time at which the caller must send ClockAdvanced."""
    return min((state.wake_at, *follower.list_deadlines(state.follower, rules)))


# Handling of events: each returns the state, the effects, and the members that need a check

_Handled = tuple[PeersSession, list[Effect], Iterable[int]]


def _handle(state: PeersSession, event: Event, now: float, rules: SessionSettings) -> _Handled:
    match event:
        case TransactionFinished() | TransactionFailed():
            return _on_outcome(state, event, now)
        case JoinRequested():
            return _on_join(state, event, now, rules)
        case HandOverRequested():
            return _on_hand_over(state, event, now)
        case (
            HeartbeatReceived()
            | PeerUpdated()
            | StoppedLeading()
            | LeaveRequested()
            | PeerDisconnected()
            | PeerProcessEnded()
        ):
            local = state.members.get(event.number)
            if local is None:
                return state, [], ()
            local = _on_member_event(state, event, local, now)
            state = replace(state, members=copy_with(state.members, {event.number: local}))
            # Another connection of the same process may wait for the end of this one.
            return state, [], state.index[local.name]
        case _:
            return _on_store_event(state, event, now, rules)


_MemberEvent = HeartbeatReceived | PeerUpdated | StoppedLeading | LeaveRequested | PeerDisconnected | PeerProcessEnded


def _on_member_event(state: PeersSession, event: _MemberEvent, local: LocalMember, now: float) -> LocalMember:
    match event:
        case HeartbeatReceived():
            # The answer to each heartbeat says anew how long the member may lead.
            return replace(local, heard_at=now, is_heartbeat_answered=False)
        case PeerUpdated():
            peer = replace(event.peer, services=local.services)
            return replace(local, heard_at=now, peer=peer, value=encode_peer(peer))
        case StoppedLeading():
            own = find_own_candidate(state, local)
            is_current_term = own is not None and own.create_revision == event.token
            why = local.stop_reason or event.why
            return replace(local, has_stopped=True, stop_reason=why, leads_until=0.0) if is_current_term else local
        case LeaveRequested():
            return replace(local, end_reason=local.end_reason or "it left", leads_until=0.0)
        case PeerDisconnected():
            return replace(local, is_connected=False)
        case PeerProcessEnded():
            return replace(local, end_reason=f"its process has ended (pid {local.peer.process.pid})", leads_until=0.0)
        case _:
            assert_never(event)


def _on_store_event(state: PeersSession, event: follower.Event, now: float, rules: SessionSettings) -> _Handled:
    before = state.follower
    following, update = follower.handle(before, event, now, rules)
    if now >= state.failed_at + ERROR_VISIBLE_S:
        following = follower.recover(following)
    state = replace(state, follower=following)
    match update:
        case Listing():
            return _on_listing(state, update, before, now, rules)
        case WatchBatch():
            return _apply_changes(state, update.events, now, rules)
        case LeaseLoss.POSSIBLE:
            return replace(state, has_reread=False), [], ()
        case LeaseLoss.CERTAIN:
            # The next lease is this daemon's own.
            state = replace(
                state,
                has_reread=False,
                is_taking_over=False,
                takeover_transaction=None,
                has_locked_out=False,
                takeover_revision=0,
            )
            return state, [], tuple(state.members)
        case LeaseRequestFailed(is_refused=True) | ListOrWatchFailed(is_refused=True):
            return _refuse_joins(state, tuple(state.members), update.reason)
        case _:
            return state, [], ()


def _on_listing(
    state: PeersSession, listing: Listing, before: Follower, now: float, rules: SessionSettings
) -> _Handled:
    if listing.revision < before.revision:
        # The store has lost data, and no change before that is awaited any more.
        for number, local in state.members.items():
            state = state.with_member(number, replace(local, written_revision=0))
    revisions = {entry.key: entry.mod_revision for entry in listing.entries}
    own_key = "" if state.lease is None else keys.build_daemon_key(state.lease.number)
    state = replace(state, has_reread=True, takeover_revision=revisions.get(own_key, 0))
    gone = (key for key in _known_keys(state) if key not in revisions)
    deleted = [Deleted(key=key, mod_revision=listing.revision) for key in gone]
    changes: list[KeyValue | Deleted] = [*deleted, *listing.entries]
    state, effects, _ = _apply_changes(state, changes, now, rules, is_initial_snapshot=before.revision == 0)
    return state, effects, tuple(state.members)


def _on_outcome(state: PeersSession, event: TransactionFinished | TransactionFailed, now: float) -> _Handled:
    if isinstance(event, TransactionFailed):
        state = replace(state, follower=follower.record_outage(state.follower, event.reason, now), failed_at=now)
    if event.number == state.takeover_transaction:
        return _on_takeover(state, event, now)
    number = state.writers.get(event.number)
    if number is None:
        return _on_hand_over_written(state, event)
    state = replace(state, writers=copy_with(state.writers, {}, (event.number,)))
    local = replace(state.members[number], transaction=None)
    if isinstance(event, TransactionFinished) and event.has_succeeded:
        local = replace(local, write_at=now, retry_delay_s=0.0, written_revision=event.revision)
    else:
        # The current content is in the store already, and the watch has yet to deliver it. Or a failed change was made
        # all the same, or will be: then its conditions do not hold for the next one.
        delay_s = max(MIN_ETCD_RETRY_DELAY_S, grow_delay(local.retry_delay_s, max_s=MAX_ETCD_RETRY_DELAY_S))
        if isinstance(event, TransactionFailed) and event.is_refused:
            state, refused, _ = _refuse_joins(state.with_member(number, local), (number,), event.reason)
            if refused:
                return state, refused, ()
            delay_s = RETRY_DELAY_AFTER_REFUSAL_S
        local = replace(local, write_at=now + delay_s, retry_delay_s=delay_s)
    return state.with_member(number, local), [], (number,)


def _refuse_joins(state: PeersSession, numbers: Iterable[int], reason: str) -> _Handled:
    """Refuse those members that have not joined yet. The others keep trying until an operator fixes the cause."""
    effects: list[Effect] = []
    for number in numbers:
        local = state.members[number]
        if local.is_connected and not local.has_joined:
            state = state.without_member(number)
            effects.append(JoinRefused(number=number, kind="etcd", reason=reason))
    return state, effects, ()


def _on_takeover(state: PeersSession, event: TransactionFinished | TransactionFailed, now: float) -> _Handled:
    state = replace(state, takeover_transaction=None)
    if isinstance(event, TransactionFinished) and event.has_succeeded:
        return replace(state, has_locked_out=True, takeover_revision=event.revision), [], ()
    # The key may have changed all the same.
    refused = isinstance(event, TransactionFailed) and event.is_refused
    at = now + follower.compute_retry_delay_s(state.follower, now, is_refused=refused)
    following = follower.relist(state.follower, "the daemon's key is unknown", at)
    return replace(state, follower=following), [], ()


def _on_join(state: PeersSession, event: JoinRequested, now: float, rules: SessionSettings) -> _Handled:
    peer = replace(event.peer, services=event.services)
    # The previous daemon may have told the process that it leads until then.
    until = now + rules.ttl_s if state.is_taking_over else 0.0
    local = LocalMember(group=event.group, peer=peer, value=encode_peer(peer), heard_at=now, leads_until=until)
    watch = WatchProcess(number=event.number, process=peer.process)
    return state.with_member(event.number, local), [watch], (event.number,)


# Requests to hand over


def _on_hand_over(state: PeersSession, event: HandOverRequested, now: float) -> _Handled:
    group = state.groups.get(event.group) or GroupState()

    def reply(reason: str = "", kind: FailureKind | None = "input", to: str = "") -> _Handled:
        answer = AnswerHandOver(
            number=event.number, request_number=event.request_number, to=to, kind=kind, reason=reason
        )
        return state, [answer], ()

    if _is_unreachable(state):
        return reply(state.last_error, "etcd")
    if group.leader is None or state.lease is None:
        return reply(f"no member leads {event.group}", "not_leader")
    if not keys.is_member_candidate(group.leader):
        return reply(f"{group.leader.value} leads {event.group}, and is another program: end its term there")
    if event.to == group.leader.value:
        return reply(kind=None, to=event.to)
    line = sorted(group.candidates.values(), key=lambda each: each.create_revision)[1:]
    # A member that has just handed over is not in the line for a moment.
    able = sorted(name for name, each in group.members.items() if each.peer.may_lead and name != group.leader.value)
    if group.has_undrained_candidate:
        # A drained member would hand over again at once.
        drained = {name for name in able if group.members[name].peer.is_drained}
        able, line = sorted({*able} - drained), [each for each in line if each.value not in drained]
    if not (able or line):
        return reply(f"{event.group} has no other member that may lead")
    if event.to not in {"", *able}:
        return reply(f"{event.to} cannot lead {event.group}; these can: {', '.join(able) or 'none of its members'}")
    if event.to and (program := _find_program_ahead(line, event.to)):
        return reply(f"{program} is another program, and leads {event.group} before {event.to}: end it first")
    number = state.last_transaction + 1
    request = HandOverRequest(token=group.token, next_leader=event.to, requester=event.requester)
    put = Put(key=keys.build_hand_over_key(event.group), value=encode_hand_over(request), lease=state.lease.number)
    condition = HasRevision(key=group.leader.key, mod_revision=group.leader.mod_revision)
    change = ChangeStore(number=number, operations=(put,), conditions=(condition,))
    pending = PendingHandOver(
        number=event.number,
        request_number=event.request_number,
        group=event.group,
        to=event.to,
        token=group.token,
        change=number,
        deadline=now + HAND_OVER_TIMEOUT_S,
    )
    wake_at = min(state.wake_at, pending.deadline)
    state = replace(state, last_transaction=number, hand_overs=(*state.hand_overs, pending), wake_at=wake_at)
    return state, [change], ()


def _find_program_ahead(line: Iterable[KeyValue], identifier: str) -> str:
    """Return the name of the first candidate before a member that is no member itself, or ""."""
    for each in line:
        if not keys.is_member_candidate(each):
            return each.value
        if each.value == identifier:
            break
    return ""


def _on_hand_over_written(state: PeersSession, event: TransactionFinished | TransactionFailed) -> _Handled:
    """Answer the request if its write has failed. Otherwise the watch reports the new leader, if any."""
    if isinstance(event, TransactionFinished):
        return state, [], ()
    failed = [each for each in state.hand_overs if each.change == event.number]
    kept = tuple(each for each in state.hand_overs if each.change != event.number)
    reason = f"{event.reason}; the leader may hand over all the same"
    return replace(state, hand_overs=kept), [_fail_hand_over(each, "etcd", reason) for each in failed], ()


def _expire_hand_overs(state: PeersSession, now: float) -> Decision:
    answers: list[Effect] = []
    for each in state.hand_overs:
        if now < each.deadline:
            continue
        group = state.groups.get(each.group) or GroupState()
        if _is_unreachable(state):
            answers.append(_fail_hand_over(each, "etcd", f"{state.last_error}; the leader may hand over all the same"))
        elif each.to and find_candidate(group, each.to) is None:
            reason = f"{each.to} does not answer; the leader hands over as soon as it does"
            answers.append(_fail_hand_over(each, "timeout", reason))
        else:
            reason = (
                f"the leader's work has not ended within {HAND_OVER_TIMEOUT_S:g} s; it hands over as soon as that ends"
            )
            answers.append(_fail_hand_over(each, "timeout", reason))
    return replace(state, hand_overs=tuple(each for each in state.hand_overs if now < each.deadline)), answers


def _answer_hand_overs(state: PeersSession) -> Decision:
    if not state.hand_overs:
        return state, []
    effects: list[Effect] = []
    kept = []
    for each in state.hand_overs:
        leader = (state.groups.get(each.group) or GroupState()).leader
        if leader is None or leader.create_revision == each.token:
            kept.append(each)
        else:
            effects.append(AnswerHandOver(number=each.number, request_number=each.request_number, to=leader.value))
    return replace(state, hand_overs=tuple(kept)), effects


def _fail_hand_over(pending: PendingHandOver, kind: FailureKind, reason: str) -> AnswerHandOver:
    return AnswerHandOver(number=pending.number, request_number=pending.request_number, kind=kind, reason=reason)


# Changes of the groups


def _apply_changes(
    state: PeersSession,
    events: Iterable[KeyValue | Deleted],
    now: float,
    rules: SessionSettings,
    *,
    is_initial_snapshot: bool = False,
) -> _Handled:
    by_group: dict[str, list[KeyValue | Deleted]] = {}
    for event in events:
        if (parsed := keys.parse_group_key(event.key)) is not None:
            by_group.setdefault(parsed.group, []).append(event)
        elif event.key == keys.FENCING_TOKEN_OFFSET_KEY:
            state = replace(state, offset=parse_revision_offset(event))
    effects: list[Effect] = []
    touched: dict[int, None] = {}
    for name, found in by_group.items():
        after, change = apply_group_events(
            state.groups.get(name) or GroupState(), found, is_initial_snapshot=is_initial_snapshot
        )
        if after.members or after.candidates:
            state = replace(state, groups=copy_with(state.groups, {name: after}))
        else:
            state, deletions = _forget_group(state, name, found)
            effects += deletions
        if change.changed or change.departed or change.has_new_leader:
            effects.append(GroupChanged(group=name, change=change, is_initial_snapshot=is_initial_snapshot))
        state, adopted = _adopt_members(state, name, change, now, rules)
        effects += adopted
        for identifier in change.affected:
            touched |= dict.fromkeys(state.index.get((name, identifier), ()))
    return state, effects, touched


def _forget_group(state: PeersSession, name: str, events: Iterable[KeyValue | Deleted]) -> Decision:
    """Drop a group without members, and delete the reason that this daemon wrote for the end of the last one.

    Every watch delivers the reason before its deletion. It would otherwise stay as long as the daemon's lease.
    """
    if name in state.groups:
        state = replace(state, groups=copy_with(state.groups, {}, (name,)))
    key = keys.build_end_reason_key(name)
    reason = {each.key: each for each in events}.get(key)
    if not isinstance(reason, KeyValue) or state.lease is None or reason.lease != state.lease.number:
        return state, []
    number, unchanged = state.last_transaction + 1, HasRevision(key=key, mod_revision=reason.mod_revision)
    deletion = ChangeStore(number=number, operations=(Delete(key=key),), conditions=(unchanged,))
    return replace(state, last_transaction=number), [deletion]


def _adopt_members(state: PeersSession, name: str, change: GroupChange, now: float, rules: SessionSettings) -> Decision:
    """Track as local members those that have keys under the daemon's lease but are unknown to it.

    They are the previous daemon's members, or come from a transaction that took effect late.
    """
    effects: list[Effect] = []
    for peer in change.changed:
        member = state.groups[name].members[peer.identifier]
        if state.lease is None or member.lease != state.lease.number:
            continue
        own = (state.members[number] for number in state.index.get((name, peer.identifier), ()))
        if any(each.peer.is_same_process(peer) for each in own):
            continue
        number = state.last_placeholder - 1
        # The predecessor may have told it until then that it leads.
        until = now + rules.ttl_s
        local = LocalMember(
            group=name,
            peer=peer,
            value=member.encoded_peer,
            is_connected=False,
            heard_at=now,
            has_joined=True,
            leads_until=until,
        )
        if peer.boot == rules.boot:
            effects.append(WatchProcess(number=number, process=peer.process))
        else:
            local = replace(local, end_reason="its machine was restarted", leads_until=0.0)
        state = replace(state, last_placeholder=number).with_member(number, local)
    return state, effects


def _known_keys(state: PeersSession) -> Iterable[str]:
    yield keys.FENCING_TOKEN_OFFSET_KEY
    for name, group in state.groups.items():
        yield from (keys.build_member_key(name, each) for each in group.members)
        yield from group.candidates


# Requests, and errors of the store


def _plan_requests(state: PeersSession, now: float, rules: SessionSettings) -> tuple[PeersSession, list[Request]]:
    # A list counts only while the lease certainly lasts.
    following, found = follower.collect_requests(state.follower, now, rules, may_list=state.has_valid_lease(now, rules))
    if following is not state.follower:
        state = replace(state, follower=following)
    requests: list[Request] = [*found]
    must_shut_out = state.is_taking_over and state.takeover_transaction is None and not state.has_locked_out
    if must_shut_out and state.lease is not None and state.is_current and state.has_reread:
        key, number = keys.build_daemon_key(state.lease.number), state.last_transaction + 1
        condition = HasRevision(key=key, mod_revision=state.takeover_revision)
        put = Put(key=key, value="", lease=state.lease.number)
        requests.append(ChangeStore(number=number, operations=(put,), conditions=(condition,)))
        state = replace(state, last_transaction=number, takeover_transaction=number)
    return state, requests


def _is_unreachable(state: PeersSession) -> bool:
    return state.last_error != "" and not state.follower.is_watching
