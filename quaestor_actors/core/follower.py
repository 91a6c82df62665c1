"""Holds a lease, and follows the keys below a prefix: the one machine for everything that keeps a copy of etcd's keys.

The keys are listed, and then watched from the next revision. They are listed again when the watch breaks, when the
store has compacted or lost what the watch needs, and when the lease may have ended.

Some versions of etcd lose changes of a watch without an error (https://github.com/etcd-io/etcd/issues/18089). So from
time to time a *check* reads the keys beside the watch. If the watch does not deliver a difference, they are listed.

An owner passes each event to `handle`, applies the update to its own copy, and performs what `next_requests` returns.
It sends ClockAdvanced at the `deadlines`.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Protocol, assert_never

from quaestor_actors.core.store import Deleted, KeyValue, Listing, WatchBatch
from quaestor_actors.core.store_requests import (
    Checked,
    CheckKeys,
    ClockAdvanced,
    FollowingFailed,
    GrantLease,
    KeepAlive,
    LeaseFailed,
    LeaseGone,
    LeaseHeld,
    ListAll,
    Listed,
    Watched,
    WatchKeys,
)
from quaestor_actors.core.table import Table

FIRST_RETRY_S = 0.05
LAST_RETRY_S = 0.5
"""The store is tried again after a fifth of the time for which it has been away, within these limits. The first delay
is short, because the next request goes to another endpoint."""

REFUSED_RETRY_S = 5.0
"""The delay after a refusal: to check a password takes the store a tenth of a second."""

CHECK_S = 60.0
LONGEST_CHECK_S = 900.0
CHECK_FACTOR = 1000
"""The time between two checks is so many times what the last one took, within these limits."""

LAG_S = 3.0
"""A watch that delivers nothing for so long, although a check has found a difference, has lost it."""

LOST_DATA = "etcd has lost data"
LOST_CHANGES = "etcd has not sent all changes"

Event = ClockAdvanced | LeaseHeld | LeaseGone | LeaseFailed | Listed | Watched | Checked | FollowingFailed
Request = GrantLease | KeepAlive | ListAll | WatchKeys | CheckKeys


class LeaseRules(Protocol):
    """The settings of an owner that holds a lease. Times are seconds."""

    @property
    def ttl_s(self) -> float:
        """How long the lease lasts."""

    @property
    def refresh_s(self) -> float:
        """How often it is kept alive."""


class Phase(Enum):
    """Which request about the keys is under way."""

    NONE = auto()
    LISTING = auto()
    BEGINNING = auto()
    """A watch that the store has not confirmed yet."""
    WATCHING = auto()


class LeaseLoss(Enum):
    """An update: keys under the lease may have vanished. All keys are listed again."""

    CERTAIN = auto()
    POSSIBLE = auto()
    """The store has confirmed the lease too late. etcd also confirms one that ends at that moment, and its keys with it
    (https://github.com/etcd-io/etcd/issues/14758)."""


Update = Listing | WatchBatch | LeaseLoss | LeaseFailed | FollowingFailed | None
"""What an event means for the owner: all keys, changes of them, the loss of the lease, a failure, or nothing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Lease:
    """A lease that the store has granted."""

    number: int
    ends_at: float
    """By the owner's clock. It is counted from before the request to the store, to be on the safe side."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Trouble:
    """Why the store cannot be used at present."""

    since: float
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """A comparison of the known keys with those of the store."""

    asked_at: float
    revision: int
    """Before the answer, the known revision at the request; then that of the answer."""
    delivered: Table[str, bool] = field(default_factory=Table)
    """The keys that the watch has delivered between request and answer."""
    missing: frozenset[str] = frozenset()
    """After the answer: the keys that differ, and that the watch has yet to deliver."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Follower:
    """The whole state. Times are seconds of the owner's clock."""

    lease: Lease | None = None
    lease_is_sound: bool = True
    """Whether no request about the lease has failed since the last answer."""
    lease_at: float = 0.0
    """When the next request about the lease is due."""
    lease_request: GrantLease | KeepAlive | None = None
    """The one that is under way."""
    lease_asked_at: float = 0.0

    resumes: bool = False
    """Whether a broken watch goes on, with a check, and without a list: for owners that pass on each change."""
    revision: int = 0
    """The revision up to which the keys are known."""
    gap: str = "the keys have not been listed yet"
    """Why the keys must be listed; empty: they are known, except for changes that the watch has yet to deliver."""
    phase: Phase = Phase.NONE
    number: int = 0
    """The number of the present list or watch; answers to older ones are dropped."""
    follow_at: float | None = None
    """When the next list or watch begins; None: as soon as the owner allows it."""

    hashes: Table[str, int] | None = None
    """Of the revision and value of each key; None: the keys were never listed, so they are not checked."""
    is_resumed: bool = False
    """Whether the watch was interrupted since the keys were last listed, or passed a check."""
    checked_revision: int = 0
    """The store's revision when all keys were last found right; 0: none."""
    check: Check | None = None
    check_at: float = 0.0
    """When the next check is due. While keys are missing: when they count as lost."""

    trouble: Trouble | None = None

    @property
    def is_current(self) -> bool:
        """Whether the keys are known, except for changes that the watch has yet to deliver."""
        return not self.gap

    @property
    def is_watching(self) -> bool:
        """Whether the store has confirmed the watch."""
        return self.phase is Phase.WATCHING

    @property
    def is_verified(self) -> bool:
        """Whether the watch works, and no check after an interruption is outstanding."""
        return self.is_watching and (not self.is_resumed or self.hashes is None)

    def is_entitled(self, now: float, rules: LeaseRules) -> bool:
        """Return whether the lease certainly lasts, so that the owner may act under it."""
        return self.lease is not None and now < self.lease.ends_at - margin_s(rules.ttl_s)


def margin_s(ttl_s: float) -> float:
    """Return how long before the end of a lease its owner stops acting under it.

    It covers a clock that is wrong by a hundredth, and the time that the stop takes.
    """
    return max(0.5, ttl_s / 10)


# Events


def handle(state: Follower, event: Event, now: float, rules: LeaseRules | None = None) -> tuple[Follower, Update]:
    """Return the state after an event, and its meaning for the owner. Without rules, there is no lease."""
    match event:
        case ClockAdvanced():
            is_lost = state.check is not None and state.check.missing and now >= state.check_at
            return list_again(state, LOST_CHANGES, now) if is_lost else state, None
        case LeaseHeld() | LeaseGone() | LeaseFailed():
            return (state, None) if rules is None else _handle_lease(state, event, now, rules)
        case _ if event.number != state.number:
            return state, None
        case Listed():
            return _listed(state, event.listing, now), event.listing
        case Watched() if not event.batch.events and event.batch.revision < state.revision:
            return list_again(state, LOST_DATA, now + FIRST_RETRY_S), None
        case Watched():
            return _watched(state, event.batch, now)
        case Checked():
            return state if state.check is None else _checked(state, state.check, event.listing, now), None
        case FollowingFailed(compacted=True):
            return list_again(state, event.reason, now + FIRST_RETRY_S), None
        case FollowingFailed():
            state = with_trouble(state, event.reason, now)
            at = now + retry_delay_s(state, now, refused=event.refused)
            # A store that has lost its data may have reached its previous revision again.
            return resume(state, at) if state.resumes else list_again(state, event.reason, at), event
        case _:
            assert_never(event)


def _handle_lease(
    state: Follower, event: LeaseHeld | LeaseGone | LeaseFailed, now: float, rules: LeaseRules
) -> tuple[Follower, Update]:
    request, asked_at = state.lease_request, now if state.lease_request is None else state.lease_asked_at
    state = replace(state, lease_request=None, lease_is_sound=not isinstance(event, LeaseFailed), lease_at=now)
    match event:
        case LeaseHeld() if isinstance(request, KeepAlive) and state.lease is None:
            # A write has found meanwhile that the lease has ended.
            return state, None
        case LeaseHeld():
            is_late = state.lease is not None and not state.is_entitled(now, rules)
            # The lease may have been granted under another configuration.
            lease = Lease(number=event.lease, ends_at=asked_at + min(event.ttl_s, rules.ttl_s))
            # A slow answer does not delay the next request.
            state = replace(state, lease=lease, lease_at=max(now, asked_at + rules.refresh_s))
            return (
                (list_again(state, "the lease may have ended", now), LeaseLoss.POSSIBLE) if is_late else (state, None)
            )
        case LeaseGone():
            return lose_lease(state, event.lease, now)
        case LeaseFailed():
            state = with_trouble(state, event.reason, now)
            delay_s = retry_delay_s(state, now, refused=event.refused)
            # A request without an answer has taken some time itself.
            at = now + delay_s if event.refused else max(now + FIRST_RETRY_S, asked_at + delay_s)
            return replace(state, lease_at=at), event
        case _:
            assert_never(event)


def lose_lease(state: Follower, lease: int, now: float) -> tuple[Follower, Update]:
    """Return the state after the store has said that a lease has ended, and what that means for the owner."""
    if state.lease is None or state.lease.number != lease:
        return state, None
    state = replace(state, lease=None, lease_at=now if state.lease_is_sound else state.lease_at)
    # The cause may have changed other keys without notice.
    return list_again(state, "the lease has ended", now), LeaseLoss.CERTAIN


def _listed(state: Follower, listing: Listing, now: float) -> Follower:
    return replace(
        state,
        revision=listing.revision,
        gap="",
        phase=Phase.NONE,
        follow_at=None,
        hashes=Table[str, int]().updated(_hash(listing.entries)),
        is_resumed=False,
        checked_revision=listing.revision,
        check_at=now + CHECK_S,
    )


def _watched(state: Follower, batch: WatchBatch, now: float) -> tuple[Follower, WatchBatch]:
    if state.resumes and batch.events and batch.events[0].mod_revision <= state.revision:
        batch = replace(batch, events=tuple(each for each in batch.events if each.mod_revision > state.revision))
    if not batch.events:
        return replace(state, phase=Phase.WATCHING), batch
    changes, check = _hash(batch.events), state.check
    state = replace(
        state,
        phase=Phase.WATCHING,
        # Not the batch's own revision: a watch that is catching up may not have delivered everything up to it.
        revision=max(state.revision, batch.events[-1].mod_revision),
        hashes=None if state.hashes is None else state.hashes.updated(changes),
    )
    if check is None:
        return state, batch
    if check.missing:
        return _await_missing(state, replace(check, missing=check.missing.difference(changes)), now), batch
    return replace(state, check=replace(check, delivered=check.delivered.updated(dict.fromkeys(changes, True)))), batch


def _checked(state: Follower, check: Check, listing: Listing | None, now: float) -> Follower:
    if listing is None:
        return _await_missing(state, check, now)
    if listing.revision < check.revision:
        return list_again(state, LOST_DATA, now)
    known, found = state.hashes or Table(), _hash(listing.entries)
    differing = {key for key in {*known, *found} if known.get(key) != found.get(key)}
    # The watch may be ahead of the answer. Such keys are left to the next check.
    missing = frozenset(differing.difference(check.delivered))
    state = replace(state, checked_revision=0 if differing else listing.revision)
    return _await_missing(state, replace(check, revision=listing.revision, missing=missing), now)


def _await_missing(state: Follower, check: Check, now: float) -> Follower:
    """Return the state with an answered check, which is over when no key is missing, or one cannot come any more."""
    if not check.missing:
        interval_s = min(max(CHECK_S, CHECK_FACTOR * (now - check.asked_at)), LONGEST_CHECK_S)
        return replace(state, check=None, check_at=now + interval_s, is_resumed=False)
    if state.revision >= check.revision:
        return list_again(state, LOST_CHANGES, now)
    return replace(state, check=check, check_at=now + LAG_S)


def _hash(entries: Iterable[KeyValue | Deleted]) -> dict[str, int | None]:
    # After a loss of data, a key may have another value at the same revision.
    return {each.key: hash((each.mod_revision, each.value)) if isinstance(each, KeyValue) else None for each in entries}


def list_again(state: Follower, reason: str, at: float) -> Follower:
    """Return the state in which all keys are listed, not before a time. Late answers about them are dropped."""
    return replace(_interrupt(state, at), gap=reason)


def resume(state: Follower, at: float) -> Follower:
    """Return the state in which a new watch goes on from the known revision, not before a time, and is checked."""
    return replace(_interrupt(state, at), is_resumed=True, checked_revision=0, check_at=at)


def _interrupt(state: Follower, at: float) -> Follower:
    follow_at = at if state.follow_at is None else max(at, state.follow_at)
    return replace(state, phase=Phase.NONE, number=state.number + 1, follow_at=follow_at, check=None)


# Requests


def next_requests(
    state: Follower, now: float, rules: LeaseRules | None = None, *, may_list: bool = True
) -> tuple[Follower, list[Request]]:
    """Return the state, and the requests that are due.

    Args:
        state: after an event.
        now: the present time.
        rules: None: no lease is requested or kept alive.
        may_list: False: a list waits for a later call.
    """
    requests: list[Request] = []
    if rules is not None and state.lease_request is None and now >= state.lease_at:
        asked = GrantLease(ttl_s=rules.ttl_s) if state.lease is None else KeepAlive(lease=state.lease.number)
        state = replace(state, lease_request=asked, lease_asked_at=now)
        requests.append(asked)
    if state.follow_at is not None and now >= state.follow_at:
        state = replace(state, follow_at=None)
    if state.phase is Phase.NONE and state.follow_at is None and (may_list or state.is_current):
        state = replace(state, phase=Phase.LISTING if state.gap else Phase.BEGINNING, number=state.number + 1)
        # etcd may drop a deletion at the revision of a compaction, and still accept a watch from there. One from a
        # revision earlier fails instead.
        first = max(1, state.revision) if state.is_resumed else state.revision + 1
        requests.append(
            ListAll(number=state.number) if state.gap else WatchKeys(number=state.number, from_revision=first)
        )
    elif _may_check(state) and now >= state.check_at:
        state = replace(state, check=Check(asked_at=now, revision=state.revision))
        requests.append(CheckKeys(number=state.number, unless_revision=state.checked_revision))
    return state, requests


def deadlines(state: Follower, rules: LeaseRules | None = None) -> list[float]:
    """Return the times at which ClockAdvanced is due, after `next_requests` with the same rules."""
    times = [] if state.follow_at is None else [state.follow_at]
    if rules is not None and state.lease_request is None:
        times.append(state.lease_at)
    if _may_check(state) or (state.check is not None and state.check.missing):
        times.append(state.check_at)
    return times


def _may_check(state: Follower) -> bool:
    return state.is_watching and state.hashes is not None and state.check is None


# Trouble with the store


def with_trouble(state: Follower, reason: str, now: float) -> Follower:
    """Return the state after a request has failed, also a write of the owner."""
    return replace(state, trouble=Trouble(since=now if state.trouble is None else state.trouble.since, reason=reason))


def without_trouble(state: Follower) -> Follower:
    """Return the state without trouble if all its requests are answered. Call it while the owner's writes succeed."""
    is_over = state.trouble is not None and state.lease_is_sound and state.is_verified
    return replace(state, trouble=None) if is_over else state


def retry_delay_s(state: Follower, now: float, *, refused: bool) -> float:
    """Return the delay after a failed request."""
    if refused:
        return REFUSED_RETRY_S
    away_s = 0.0 if state.trouble is None else now - state.trouble.since
    return min(max(FIRST_RETRY_S, away_s / 5), LAST_RETRY_S)
