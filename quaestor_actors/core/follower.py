"""A state machine that keeps a local copy of etcd's keys below a prefix up to date, and holds a lease.

It lists the keys once, and then watches them from the next revision. It lists them again if the watch breaks, if etcd
has compacted or lost the revisions that the watch needs, or if the lease may have ended.

Some etcd versions drop changes from a watch without an error (https://github.com/etcd-io/etcd/issues/18089). So a
periodic *consistency check* reads all keys and compares them with the copy. If they differ and the watch does not
deliver the missing changes, the keys are listed again.

The caller passes each event to `handle`, applies the returned update to its copy, and sends the requests from
`collect_requests` to etcd. It passes a `ClockAdvanced` event at each time that `list_deadlines` returns.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from enum import Enum, auto
from typing import Protocol, assert_never

from quaestor_actors.core.sharded_map import copy_with
from quaestor_actors.core.store import Deleted, KeyValue, Listing, WatchBatch
from quaestor_actors.core.store_requests import (
    ClockAdvanced,
    GrantLease,
    KeepLeaseAlive,
    KeyChangesReceived,
    KeysListed,
    KeysListedForConsistencyCheck,
    LeaseConfirmed,
    LeaseGone,
    LeaseRequestFailed,
    ListAllKeys,
    ListKeysForConsistencyCheck,
    ListOrWatchFailed,
    WatchKeys,
)
from quaestor_actors.util.data_classes import dataclass

MIN_ETCD_RETRY_DELAY_S = 0.05
MAX_ETCD_RETRY_DELAY_S = 0.5
"""Between these two, the delay is a fifth of the outage so far. The first retry goes to another server."""

RETRY_DELAY_AFTER_REFUSAL_S = 5.0
"""Each check of a wrong password costs etcd a tenth of a second."""

MIN_CHECK_INTERVAL_S = 60.0
MAX_CHECK_INTERVAL_S = 900.0
CHECK_INTERVAL_FACTOR = 1000
"""Between these two, the interval is this multiple of the last check's duration."""

MAX_WATCH_LAG_S = 3.0
"""A change that the watch has not delivered within this time counts as lost, and all keys are listed again."""

LOST_DATA = "etcd has lost data"
LOST_CHANGES = "etcd has not sent all changes"

Event = (
    ClockAdvanced
    | LeaseConfirmed
    | LeaseGone
    | LeaseRequestFailed
    | KeysListed
    | KeyChangesReceived
    | KeysListedForConsistencyCheck
    | ListOrWatchFailed
)
Request = GrantLease | KeepLeaseAlive | ListAllKeys | WatchKeys | ListKeysForConsistencyCheck


class LeaseSettings(Protocol):
    @property
    def ttl_s(self) -> float: ...

    @property
    def refresh_interval_s(self) -> float: ...


class Phase(Enum):
    NONE = auto()
    LISTING = auto()
    BEGINNING = auto()
    """A watch has been requested, but etcd has not confirmed it yet."""
    WATCHING = auto()


class LeaseLoss(Enum):
    """The lease has certainly or possibly ended, so its keys may be gone. All keys are then listed again."""

    CERTAIN = auto()
    POSSIBLE = auto()
    """The lease may have expired, because the confirmation of its renewal arrived too late.

    The confirmation proves nothing then: etcd may confirm a renewal at the very moment at which it deletes the lease
    and its keys (https://github.com/etcd-io/etcd/issues/14758).
    """


Update = Listing | WatchBatch | LeaseLoss | LeaseRequestFailed | ListOrWatchFailed | None
"""What the caller applies to its copy of the keys after an event."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GrantedLease:
    number: int
    expires_at: float
    """By the local clock. To be safe, it is counted from before the request."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreOutage:
    since: float
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """A consistency check: a comparison of the copy with etcd, to detect changes that the watch has lost."""

    requested_at: float
    revision: int
    """The copy must reach it for the check to be decided. Until etcd has answered, it is the copy's own."""
    changed: Mapping[str, None] = field(default_factory=dict)
    """The keys whose changes the watch has delivered while the check was waiting for etcd's answer."""
    differing: frozenset[str] = frozenset()
    """The keys that differ from etcd, and whose changes the watch has yet to deliver."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Follower:
    """The state of the watch, and of the caller's lease. Times are on the clock of the caller's `now`."""

    lease: GrantedLease | None = None
    is_lease_healthy: bool = True
    """False if the latest request to grant or renew it has failed."""
    renew_at: float = 0.0
    lease_request: GrantLease | KeepLeaseAlive | None = None
    """The one that etcd has not answered yet."""
    lease_requested_at: float = 0.0

    resumes: bool = False
    """Whether a broken watch resumes at its last revision, instead of listing all keys again.

    Callers that pass on every single change set this, because a new listing shows only the final values. A consistency
    check follows the resumed watch.
    """
    revision: int = 0
    """The copy is complete up to this one."""
    relist_reason: str = "the keys have not been listed yet"
    """Why all keys must be listed again. Empty while the watch suffices to keep the copy up to date."""
    phase: Phase = Phase.NONE
    list_or_watch_request_id: int = 0
    """Answers to earlier requests are dropped."""
    follow_at: float | None = None
    """The earliest time for the next list or watch, or None for no delay."""

    hashes: Mapping[str, int] | None = None
    """Of each key's revision and value, for the checks. None until the keys have been listed once."""
    was_interrupted: bool = False
    """Since the keys were last listed or checked."""
    checked_revision: int = 0
    """At which a check last found no difference, or 0."""
    check: Check | None = None
    check_at: float = 0.0
    """When the next check starts, or when one that has found differences stops waiting for the watch."""

    outage: StoreOutage | None = None

    @property
    def is_current(self) -> bool:
        """Whether the copy matches etcd, except for changes still on their way."""
        return not self.relist_reason

    @property
    def is_watching(self) -> bool:
        return self.phase is Phase.WATCHING

    @property
    def is_in_step(self) -> bool:
        """Whether the watch is running, and has passed a consistency check since any interruption."""
        return self.is_watching and (not self.was_interrupted or self.hashes is None)

    def has_valid_lease(self, now: float, rules: LeaseSettings) -> bool:
        """Return whether the lease is certainly still valid, with a safety margin before its expiry."""
        return self.lease is not None and now < self.lease.expires_at - lease_margin_s(rules.ttl_s)


def lease_margin_s(ttl_s: float) -> float:
    """Return how many seconds before its expiry a lease must already be treated as lost.

    The margin allows for a local clock that is 1% off, and for the time that the lease's holder needs to stop.
    """
    return max(0.5, ttl_s / 10)


# Events


def handle(state: Follower, event: Event, now: float, rules: LeaseSettings | None = None) -> tuple[Follower, Update]:
    """Return the new state, and the update for the copy. Without `rules`, the caller holds no lease."""
    match event:
        case ClockAdvanced():
            is_lost = state.check is not None and state.check.differing and now >= state.check_at
            return relist(state, LOST_CHANGES, now) if is_lost else state, None
        case LeaseConfirmed() | LeaseGone() | LeaseRequestFailed():
            return (state, None) if rules is None else _on_lease(state, event, now, rules)
        case _ if event.number != state.list_or_watch_request_id:
            return state, None
        case KeysListed():
            return _on_listing(state, event.listing, now), event.listing
        case KeyChangesReceived() if not event.batch.events and event.batch.revision < state.revision:
            return relist(state, LOST_DATA, now + MIN_ETCD_RETRY_DELAY_S), None
        case KeyChangesReceived():
            return _on_batch(state, event.batch, now)
        case KeysListedForConsistencyCheck():
            return state if state.check is None else _on_check(state, state.check, event.listing, now), None
        case ListOrWatchFailed(is_compacted=True):
            return relist(state, event.reason, now + MIN_ETCD_RETRY_DELAY_S), None
        case ListOrWatchFailed():
            state = record_outage(state, event.reason, now)
            at = now + compute_retry_delay_s(state, now, is_refused=event.is_refused)
            # A store that has lost its data may have reached its previous revision again.
            return rewatch(state, at) if state.resumes else relist(state, event.reason, at), event
        case _:
            assert_never(event)


def _on_lease(
    state: Follower, event: LeaseConfirmed | LeaseGone | LeaseRequestFailed, now: float, rules: LeaseSettings
) -> tuple[Follower, Update]:
    request = state.lease_request
    asked_at = now if request is None else state.lease_requested_at
    state = replace(
        state,
        lease_request=None,
        is_lease_healthy=not isinstance(event, LeaseRequestFailed),
        renew_at=now,
    )
    match event:
        case LeaseConfirmed() if isinstance(request, KeepLeaseAlive) and state.lease is None:
            # A write has found meanwhile that the lease has ended.
            return state, None
        case LeaseConfirmed():
            is_late = state.lease is not None and not state.has_valid_lease(now, rules)
            # The lease may have been granted under another configuration.
            lease = GrantedLease(number=event.lease, expires_at=asked_at + min(event.ttl_s, rules.ttl_s))
            # A slow answer does not delay the next request.
            state = replace(state, lease=lease, renew_at=max(now, asked_at + rules.refresh_interval_s))
            return (relist(state, "the lease may have ended", now), LeaseLoss.POSSIBLE) if is_late else (state, None)
        case LeaseGone():
            return lose_lease(state, event.lease, now)
        case LeaseRequestFailed():
            state = record_outage(state, event.reason, now)
            delay_s = compute_retry_delay_s(state, now, is_refused=event.is_refused)
            # A request without an answer has taken some time itself.
            at = now + delay_s if event.is_refused else max(now + MIN_ETCD_RETRY_DELAY_S, asked_at + delay_s)
            return replace(state, renew_at=at), event
        case _:
            assert_never(event)


def lose_lease(state: Follower, lease: int, now: float) -> tuple[Follower, Update]:
    """Forget a lease that etcd reports as ended, and list all keys again. Nothing changes for an earlier lease."""
    if state.lease is None or state.lease.number != lease:
        return state, None
    state = replace(state, lease=None, renew_at=now if state.is_lease_healthy else state.renew_at)
    # The cause may have changed other keys without notice.
    return relist(state, "the lease has ended", now), LeaseLoss.CERTAIN


def _on_listing(state: Follower, listing: Listing, now: float) -> Follower:
    return replace(
        state,
        revision=listing.revision,
        relist_reason="",
        phase=Phase.NONE,
        follow_at=None,
        hashes=_apply_hashes({}, _hash_entries(listing.entries)),
        was_interrupted=False,
        checked_revision=listing.revision,
        check_at=now + MIN_CHECK_INTERVAL_S,
    )


def _on_batch(state: Follower, batch: WatchBatch, now: float) -> tuple[Follower, WatchBatch]:
    if state.resumes and batch.events and batch.events[0].mod_revision <= state.revision:
        batch = replace(batch, events=tuple(each for each in batch.events if each.mod_revision > state.revision))
    if not batch.events:
        return replace(state, phase=Phase.WATCHING), batch
    changes, check = _hash_entries(batch.events), state.check
    state = replace(
        state,
        phase=Phase.WATCHING,
        # Not the batch's own revision: a watch that is catching up may not have delivered everything up to it.
        revision=max(state.revision, batch.events[-1].mod_revision),
        hashes=None if state.hashes is None else _apply_hashes(state.hashes, changes),
    )
    if check is None:
        return state, batch
    if check.differing:
        return _advance_check(state, replace(check, differing=check.differing.difference(changes)), now), batch
    check = replace(check, changed=copy_with(check.changed, dict.fromkeys(changes)))
    return replace(state, check=check), batch


def _apply_hashes(hashes: Mapping[str, int], changes: Mapping[str, int | None]) -> Mapping[str, int]:
    return copy_with(hashes, {key: each for key, each in changes.items() if each is not None}, changes)


def _on_check(state: Follower, check: Check, listing: Listing | None, now: float) -> Follower:
    if listing is None:
        return _advance_check(state, check, now)
    if listing.revision < check.revision:
        return relist(state, LOST_DATA, now)
    known, found = state.hashes or {}, _hash_entries(listing.entries)
    differing = {key for key in {*known, *found} if known.get(key) != found.get(key)}
    # The watch may be ahead of the answer. Such keys are left to the next check.
    missing = frozenset(differing.difference(check.changed))
    state = replace(state, checked_revision=0 if differing else listing.revision)
    return _advance_check(state, replace(check, revision=listing.revision, differing=missing), now)


def _advance_check(state: Follower, check: Check, now: float) -> Follower:
    """Plan the next check, or wait for the missing changes. If the watch has passed their revision, they are lost."""
    if not check.differing:
        interval_s = max(MIN_CHECK_INTERVAL_S, CHECK_INTERVAL_FACTOR * (now - check.requested_at))
        return replace(state, check=None, check_at=now + min(interval_s, MAX_CHECK_INTERVAL_S), was_interrupted=False)
    if state.revision >= check.revision:
        return relist(state, LOST_CHANGES, now)
    return replace(state, check=check, check_at=now + MAX_WATCH_LAG_S)


def _hash_entries(entries: Iterable[KeyValue | Deleted]) -> dict[str, int | None]:
    # After a loss of data, a key may have another value at the same revision.
    return {each.key: hash((each.mod_revision, each.value)) if isinstance(each, KeyValue) else None for each in entries}


def relist(state: Follower, reason: str, at: float) -> Follower:
    """List all keys anew at the time `at` or later. Late answers to earlier requests about the keys are dropped."""
    return replace(_interrupt(state, at), relist_reason=reason)


def rewatch(state: Follower, at: float) -> Follower:
    """Watch again from the known revision at the time `at` or later. A check follows the new watch."""
    return replace(_interrupt(state, at), was_interrupted=True, checked_revision=0, check_at=at)


def _interrupt(state: Follower, at: float) -> Follower:
    next_follow_at = at if state.follow_at is None else max(at, state.follow_at)
    return replace(
        state,
        phase=Phase.NONE,
        list_or_watch_request_id=state.list_or_watch_request_id + 1,
        follow_at=next_follow_at,
        check=None,
    )


# Requests


def collect_requests(
    state: Follower, now: float, rules: LeaseSettings | None = None, *, may_list: bool = True
) -> tuple[Follower, list[Request]]:
    """Return the new state and the requests that are due. Unless it `may_list`, a listing waits for a later call."""
    requests: list[Request] = []
    if rules is not None and state.lease_request is None and now >= state.renew_at:
        asked = GrantLease(ttl_s=rules.ttl_s) if state.lease is None else KeepLeaseAlive(lease=state.lease.number)
        state = replace(state, lease_request=asked, lease_requested_at=now)
        requests.append(asked)
    if state.follow_at is not None and now >= state.follow_at:
        state = replace(state, follow_at=None)
    if state.phase is Phase.NONE and state.follow_at is None and (may_list or state.is_current):
        state = replace(
            state,
            phase=Phase.LISTING if state.relist_reason else Phase.BEGINNING,
            list_or_watch_request_id=state.list_or_watch_request_id + 1,
        )
        # etcd may drop a deletion at the revision of a compaction, and still accept a watch from there. One from a
        # revision earlier fails instead.
        first = max(1, state.revision) if state.was_interrupted else state.revision + 1
        requests.append(
            ListAllKeys(number=state.list_or_watch_request_id)
            if state.relist_reason
            else WatchKeys(number=state.list_or_watch_request_id, from_revision=first)
        )
    elif _can_check(state) and now >= state.check_at:
        state = replace(state, check=Check(requested_at=now, revision=state.revision))
        requests.append(
            ListKeysForConsistencyCheck(
                number=state.list_or_watch_request_id, last_checked_etcd_revision=state.checked_revision
            )
        )
    return state, requests


def list_deadlines(state: Follower, rules: LeaseSettings | None = None) -> list[float]:
    """Return the times for `ClockAdvanced`. Call this after `collect_requests`, with the same `rules`."""
    times = [] if state.follow_at is None else [state.follow_at]
    if rules is not None and state.lease_request is None:
        times.append(state.renew_at)
    if _can_check(state) or (state.check is not None and state.check.differing):
        times.append(state.check_at)
    return times


def _can_check(state: Follower) -> bool:
    return state.is_watching and state.hashes is not None and state.check is None


# Outages of the store


def record_outage(state: Follower, reason: str, now: float) -> Follower:
    """Mark etcd as unavailable. Callers also use this when one of their own writes fails."""
    return replace(state, outage=StoreOutage(since=now if state.outage is None else state.outage.since, reason=reason))


def recover(state: Follower) -> Follower:
    """End the outage if the lease and the watch work again. Call this only while the caller's own writes succeed."""
    is_over = state.outage is not None and state.is_lease_healthy and state.is_in_step
    return replace(state, outage=None) if is_over else state


def compute_retry_delay_s(state: Follower, now: float, *, is_refused: bool) -> float:
    if is_refused:
        return RETRY_DELAY_AFTER_REFUSAL_S
    away_s = 0.0 if state.outage is None else now - state.outage.since
    return min(max(MIN_ETCD_RETRY_DELAY_S, away_s / 5), MAX_ETCD_RETRY_DELAY_S)
