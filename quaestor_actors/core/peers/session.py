"""Decides for the peers daemon of one host, and one etcd: who has joined, who leads, and until when it may believe so.

The daemon holds one lease. Under it are the keys of all members that joined through the daemon. When a member's process
ends, the daemon deletes its keys at once. When the host is lost, the lease ends, and all its keys vanish.

A member is never told that it leads without a time at which this ends by itself: before the daemon's lease can end for
others, and before the daemon gives up a member that is silent. Until that time, the daemon deletes the key with which a
member leads only if the member's process has ended, or has confirmed that it stopped leading. So no two members can
believe at the same time that they lead, whatever hangs or is lost.

Each request to the store has the facts on which it was decided as conditions. A request that takes effect late, or
whose outcome is unknown, therefore does no harm. If it leaves a key without a member here, the daemon adopts it like
those of its predecessor: as a member without a connection, whose process it looks up.

A daemon that goes on with the lease of its predecessor first writes a key of its own, on which all changes depend. From
then on, no request of the predecessor can take effect, and the daemon begins to answer the members.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from math import inf
from typing import assert_never

from quaestor_actors.core import follower
from quaestor_actors.core.follower import FIRST_RETRY_S, LAST_RETRY_S, REFUSED_RETRY_S, Follower, Lease, LeaseLoss
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import Group, GroupChange, HandOver, applied, hand_over_value
from quaestor_actors.core.peers.own_keys import candidate_named, candidate_of
from quaestor_actors.core.peers.own_member import Step, look_after
from quaestor_actors.core.peers.peer import encode
from quaestor_actors.core.peers.session_state import (
    Altered,
    Disconnected,
    Effect,
    Event,
    GroupChanged,
    HandOverAnswered,
    HandOverAsked,
    Heard,
    Joining,
    LeavingGroup,
    Local,
    PendingHandOver,
    ProcessEnded,
    Refused,
    Request,
    Session,
    SessionRules,
    StoppedLeading,
    WatchProcess,
)
from quaestor_actors.core.revision_offset import read_offset
from quaestor_actors.core.store import Deleted, HasRevision, KeyValue, Listing, Put, WatchBatch
from quaestor_actors.core.store_requests import ChangeFailed, ChangeStore, FollowingFailed, LeaseFailed, StoreChanged

CALM_S = 3.0
"""The trouble is over when no change of the store has failed for so long."""

HAND_OVER_S = 10.0
"""How long a request to hand over waits for the leader's work to end, before it is answered."""


def create(*, now: float, lease: int = 0) -> Session:
    """Return the first state.

    Args:
        now: the present time.
        lease: that of the daemon before; 0: there is none.
    """
    found = Lease(number=lease, ends_at=now) if lease else None
    return Session(follower=Follower(lease=found), is_heir=found is not None)


def decide(state: Session, event: Event, now: float, rules: SessionRules) -> Step:
    """Return the next state, and the effects in their order."""
    state, effects, touched = _handle(state, event, now, rules)
    if state.has_shut_out and state.revision >= state.daemon_revision:
        state, touched = replace(state, is_heir=False, has_shut_out=False), tuple(state.locals)
    is_due = now >= state.look_at
    if is_due:
        state, answers = _give_up_hand_overs(state, now)
        effects += answers
        touched = (*touched, *(number for number, local in state.locals.items() if local.look_at <= now))
    waiting = list(dict.fromkeys(touched))
    for number in waiting:
        if (local := state.locals.get(number)) is None:
            continue
        state, found = look_after(state, number, now, rules)
        effects += found
        if number not in state.locals:
            # Another member may have waited for its identifier, or its port.
            waiting += (other for mark in local.marks for other in state.numbers.get(mark, ()))
    if is_due:
        moments = (*(local.look_at for local in state.locals.values()), *(each.until for each in state.hand_overs))
        state = replace(state, look_at=min(moments, default=inf))
    # A new leader here knows of its term before others hear that the hand-over is done.
    state, answers = _answer_hand_overs(state)
    state, requests = _next_requests(state, now, rules)
    return state, [*effects, *answers, *requests]


def next_deadline(state: Session, rules: SessionRules) -> float:
    """Return when ClockAdvanced is due, at the latest."""
    return min((state.look_at, *follower.deadlines(state.follower, rules)))


# Handling of events: each returns the state, the effects, and the members that need a look

Handled = tuple[Session, list[Effect], Iterable[int]]


def _handle(state: Session, event: Event, now: float, rules: SessionRules) -> Handled:
    match event:
        case StoreChanged() | ChangeFailed():
            return _handle_change(state, event, now)
        case Joining():
            return _joining(state, event, now, rules)
        case HandOverAsked():
            return _ask_hand_over(state, event, now)
        case Heard() | Altered() | StoppedLeading() | LeavingGroup() | Disconnected() | ProcessEnded():
            local = state.locals.get(event.number)
            if local is None:
                return state, [], ()
            local = _after(state, event, local, now)
            state = replace(state, locals=state.locals.changed(event.number, local))
            # Another connection of the same process may wait for the end of this one.
            return state, [], state.numbers[local.name]
        case _:
            return _follow(state, event, now, rules)


LocalEvent = Heard | Altered | StoppedLeading | LeavingGroup | Disconnected | ProcessEnded


def _after(state: Session, event: LocalEvent, local: Local, now: float) -> Local:
    match event:
        case Heard():
            # The answer to each sign of life says anew how long the member may lead.
            return replace(local, heard_at=now, is_told=False)
        case Altered():
            peer = replace(event.peer, services=local.services)
            return replace(local, heard_at=now, peer=peer, value=encode(peer))
        case StoppedLeading():
            own = candidate_of(state, local)
            is_present = own is not None and own.create_revision == event.token
            why = local.stop_why or event.why
            return replace(local, has_stopped=True, stop_why=why, until=0.0) if is_present else local
        case LeavingGroup():
            return replace(local, over=local.over or "it left", until=0.0)
        case Disconnected():
            return replace(local, is_connected=False)
        case ProcessEnded():
            return replace(local, over=f"its process has ended (pid {local.peer.process.pid})", until=0.0)
        case _:
            assert_never(event)


def _follow(state: Session, event: follower.Event, now: float, rules: SessionRules) -> Handled:
    before = state.follower
    following, update = follower.handle(before, event, now, rules)
    if now >= state.change_failed_at + CALM_S:
        following = follower.without_trouble(following)
    state = replace(state, follower=following)
    match update:
        case Listing():
            return _listed(state, update, before, now, rules)
        case WatchBatch():
            return _change_groups(state, update.events, now, rules)
        case LeaseLoss.POSSIBLE:
            return replace(state, is_sure=False), [], ()
        case LeaseLoss.CERTAIN:
            # The next lease is this daemon's own.
            state = replace(state, is_sure=False, is_heir=False, inheriting=None, has_shut_out=False, daemon_revision=0)
            return state, [], tuple(state.locals)
        case LeaseFailed(refused=True) | FollowingFailed(refused=True):
            return _refuse(state, tuple(state.locals), update.reason)
        case _:
            return state, [], ()


def _listed(state: Session, listing: Listing, before: Follower, now: float, rules: SessionRules) -> Handled:
    if listing.revision < before.revision:
        # The store has lost data, and no change before that is awaited any more.
        for number, local in state.locals.items():
            state = state.with_local(number, replace(local, awaited=0))
    revisions = {entry.key: entry.mod_revision for entry in listing.entries}
    own_key = "" if state.lease is None else keys.daemon_key(state.lease.number)
    state = replace(state, is_sure=True, daemon_revision=revisions.get(own_key, 0))
    gone = (key for key in _known_keys(state) if key not in revisions)
    deleted = [Deleted(key=key, mod_revision=listing.revision) for key in gone]
    changes: list[KeyValue | Deleted] = [*deleted, *listing.entries]
    state, effects, _ = _change_groups(state, changes, now, rules, is_first_look=before.revision == 0)
    return state, effects, tuple(state.locals)


def _handle_change(state: Session, event: StoreChanged | ChangeFailed, now: float) -> Handled:
    if isinstance(event, ChangeFailed):
        state = replace(state, follower=follower.with_trouble(state.follower, event.reason, now), change_failed_at=now)
    if event.number == state.inheriting:
        return _inherited(state, event, now)
    number = state.changing.get(event.number)
    if number is None:
        return _hand_over_asked(state, event)
    state = replace(state, changing=state.changing.without(event.number))
    local = replace(state.locals[number], changing=None)
    if isinstance(event, StoreChanged) and event.succeeded:
        local = replace(local, change_at=now, pause_s=0.0, awaited=event.revision)
    else:
        # The present content is in the store already, and the watch has yet to deliver it. Or a failed change was made
        # all the same, or will be: then its conditions do not hold for the next one.
        pause_s = min(max(FIRST_RETRY_S, 2 * local.pause_s), LAST_RETRY_S)
        if isinstance(event, ChangeFailed) and event.refused:
            state, refused, _ = _refuse(state.with_local(number, local), (number,), event.reason)
            if refused:
                return state, refused, ()
            pause_s = REFUSED_RETRY_S
        local = replace(local, change_at=now + pause_s, pause_s=pause_s)
    return state.with_local(number, local), [], (number,)


def _refuse(state: Session, numbers: Iterable[int], reason: str) -> Handled:
    """Refuse those that have not joined yet. The others go on trying, until an operator has corrected the cause."""
    effects: list[Effect] = []
    for number in numbers:
        local = state.locals[number]
        if local.is_connected and not local.has_joined:
            state = state.without_local(number)
            effects.append(Refused(number=number, kind="etcd", reason=reason))
    return state, effects, ()


def _inherited(state: Session, event: StoreChanged | ChangeFailed, now: float) -> Handled:
    """Handle the outcome of the change that shuts out the daemon before."""
    state = replace(state, inheriting=None)
    if isinstance(event, StoreChanged) and event.succeeded:
        return replace(state, has_shut_out=True, daemon_revision=event.revision), [], ()
    # The key may have changed all the same.
    refused = isinstance(event, ChangeFailed) and event.refused
    at = now + follower.retry_delay_s(state.follower, now, refused=refused)
    return replace(state, follower=follower.list_again(state.follower, "the daemon's key is unknown", at)), [], ()


def _joining(state: Session, event: Joining, now: float, rules: SessionRules) -> Handled:
    peer = replace(event.peer, services=event.services)
    # The daemon before may have told the process until then that it leads.
    until = now + rules.ttl_s if state.is_heir else 0.0
    local = Local(group=event.group, peer=peer, value=encode(peer), heard_at=now, until=until)
    watch = WatchProcess(number=event.number, process=peer.process)
    return state.with_local(event.number, local), [watch], (event.number,)


# Requests to hand over


def _ask_hand_over(state: Session, event: HandOverAsked, now: float) -> Handled:
    group = state.groups.get(event.group) or Group()

    def answered(reason: str = "", kind: str = "input", to: str = "") -> Handled:
        answer = HandOverAnswered(number=event.number, request=event.request, to=to, kind=kind, reason=reason)
        return state, [answer], ()

    if _is_cut_off(state):
        return answered(state.trouble, "etcd")
    if group.leader is None or state.lease is None:
        return answered(f"no member leads {event.group}", "not_leader")
    if not keys.is_of_member(group.leader):
        return answered(f"{group.leader.value} leads {event.group}, and is another program: end its term there")
    if event.to == group.leader.value:
        return answered(kind="", to=event.to)
    line = sorted(group.candidates.values(), key=lambda each: each.create_revision)[1:]
    # A member that has just handed over is not in the line for a moment.
    able = sorted(name for name, each in group.members.items() if each.peer.may_lead and name != group.leader.value)
    if not (able or line):
        return answered(f"{event.group} has no other member that may lead")
    if event.to not in {"", *able}:
        return answered(f"{event.to} cannot lead {event.group}; these can: {', '.join(able) or 'none of its members'}")
    if event.to and (program := _program_before(line, event.to)):
        return answered(f"{program} is another program, and leads {event.group} before {event.to}: end it first")
    number = state.last_change + 1
    request = HandOver(token=group.token, to=event.to, by=event.by)
    put = Put(key=keys.hand_over_key(event.group), value=hand_over_value(request), lease=state.lease.number)
    condition = HasRevision(key=group.leader.key, mod_revision=group.leader.mod_revision)
    change = ChangeStore(number=number, operations=(put,), conditions=(condition,))
    pending = PendingHandOver(
        asker=event.number,
        request=event.request,
        group=event.group,
        to=event.to,
        token=group.token,
        change=number,
        until=now + HAND_OVER_S,
    )
    look_at = min(state.look_at, pending.until)
    return replace(state, last_change=number, hand_overs=(*state.hand_overs, pending), look_at=look_at), [change], ()


def _program_before(line: Iterable[KeyValue], identifier: str) -> str:
    """Return the first candidate before a member that is no member itself; empty: there is none."""
    for each in line:
        if not keys.is_of_member(each):
            return each.value
        if each.value == identifier:
            break
    return ""


def _hand_over_asked(state: Session, event: StoreChanged | ChangeFailed) -> Handled:
    """Answer a request that did not reach the store. If the leader has changed meanwhile, the watch says so."""
    if isinstance(event, StoreChanged):
        return state, [], ()
    failed = [each for each in state.hand_overs if each.change == event.number]
    kept = tuple(each for each in state.hand_overs if each.change != event.number)
    reason = f"{event.reason}; the leader may hand over all the same"
    return replace(state, hand_overs=kept), [_not_handed(each, "etcd", reason) for each in failed], ()


def _give_up_hand_overs(state: Session, now: float) -> Step:
    answers: list[Effect] = []
    for each in state.hand_overs:
        if now < each.until:
            continue
        group = state.groups.get(each.group) or Group()
        if _is_cut_off(state):
            answers.append(_not_handed(each, "etcd", f"{state.trouble}; the leader may hand over all the same"))
        elif each.to and candidate_named(group, each.to) is None:
            reason = f"{each.to} does not answer; the leader hands over as soon as it does"
            answers.append(_not_handed(each, "timeout", reason))
        else:
            reason = f"the leader's work has not ended within {HAND_OVER_S:g} s; it hands over as soon as that ends"
            answers.append(_not_handed(each, "timeout", reason))
    return replace(state, hand_overs=tuple(each for each in state.hand_overs if now < each.until)), answers


def _answer_hand_overs(state: Session) -> Step:
    if not state.hand_overs:
        return state, []
    effects: list[Effect] = []
    kept = []
    for each in state.hand_overs:
        leader = (state.groups.get(each.group) or Group()).leader
        if leader is None or leader.create_revision == each.token:
            kept.append(each)
        else:
            effects.append(HandOverAnswered(number=each.asker, request=each.request, to=leader.value))
    return replace(state, hand_overs=tuple(kept)), effects


def _not_handed(pending: PendingHandOver, kind: str, reason: str) -> HandOverAnswered:
    return HandOverAnswered(number=pending.asker, request=pending.request, kind=kind, reason=reason)


# Changes of the groups


def _change_groups(
    state: Session,
    events: Iterable[KeyValue | Deleted],
    now: float,
    rules: SessionRules,
    *,
    is_first_look: bool = False,
) -> Handled:
    by_group: dict[str, list[KeyValue | Deleted]] = {}
    for event in events:
        if (parsed := keys.parse(event.key)) is not None:
            by_group.setdefault(parsed.group, []).append(event)
        elif event.key == keys.OFFSET_KEY:
            state = replace(state, offset=read_offset(event))
    effects: list[Effect] = []
    touched: dict[int, None] = {}
    for name, found in by_group.items():
        after, change = applied(state.groups.get(name) or Group(), found, is_first_look=is_first_look)
        if after.members or after.candidates:
            state = replace(state, groups=state.groups.changed(name, after))
        elif name in state.groups:
            state = replace(state, groups=state.groups.without(name))
        if change.changed or change.gone or change.has_new_leader:
            effects.append(GroupChanged(group=name, change=change, is_first_look=is_first_look))
        state, adopted = _adopt(state, name, change, now, rules)
        effects += adopted
        for identifier in change.concerned:
            touched |= dict.fromkeys(state.numbers.get((name, identifier), ()))
    return state, effects, touched


def _adopt(state: Session, name: str, change: GroupChange, now: float, rules: SessionRules) -> Step:
    """Adopt members under the daemon's lease that it does not know: of its predecessor, or from a late change."""
    effects: list[Effect] = []
    for peer in change.changed:
        member = state.groups[name].members[peer.identifier]
        if state.lease is None or member.lease != state.lease.number:
            continue
        own = (state.locals[number] for number in state.numbers.get((name, peer.identifier), ()))
        if any(each.peer.is_same_process(peer) for each in own):
            continue
        number = state.last_adopted - 1
        # The predecessor may have told it until then that it leads.
        until = now + rules.ttl_s
        local = Local(
            group=name, peer=peer, value=member.value, is_connected=False, heard_at=now, has_joined=True, until=until
        )
        if peer.boot == rules.boot:
            effects.append(WatchProcess(number=number, process=peer.process))
        else:
            local = replace(local, over="its machine was restarted", until=0.0)
        state = replace(state, last_adopted=number).with_local(number, local)
    return state, effects


def _known_keys(state: Session) -> Iterable[str]:
    yield keys.OFFSET_KEY
    for name, group in state.groups.items():
        yield from (keys.member_key(name, each) for each in group.members)
        yield from group.candidates


# Requests, and trouble with the store


def _next_requests(state: Session, now: float, rules: SessionRules) -> tuple[Session, list[Request]]:
    # A list counts only while the lease certainly lasts.
    following, found = follower.next_requests(state.follower, now, rules, may_list=state.is_entitled(now, rules))
    if following is not state.follower:
        state = replace(state, follower=following)
    requests: list[Request] = [*found]
    must_shut_out = state.is_heir and state.inheriting is None and not state.has_shut_out
    if must_shut_out and state.lease is not None and state.is_current and state.is_sure:
        key, number = keys.daemon_key(state.lease.number), state.last_change + 1
        condition = HasRevision(key=key, mod_revision=state.daemon_revision)
        put = Put(key=key, value="", lease=state.lease.number)
        requests.append(ChangeStore(number=number, operations=(put,), conditions=(condition,)))
        state = replace(state, last_change=number, inheriting=number)
    return state, requests


def _is_cut_off(state: Session) -> bool:
    """Return whether the store does not answer at present."""
    return state.trouble != "" and not state.follower.is_watching
