"""A state machine that keeps a local copy of etcd's keys below a prefix up to date, and holds a lease.

It lists the keys once, and then watches them from the next revision. It lists them again if the watch breaks, if etcd
has compacted or lost the revisions that the watch needs, or if the lease may have ended.

Some etcd versions drop changes from a watch without an error (https://github.com/etcd-io/etcd/issues/18089). So a
periodic *consistency check* reads all keys and compares them with the copy. If they differ and the watch does not
deliver the missing changes, the keys are listed again.

The caller passes each event to `handle_key_watcher_event`, applies the returned update to its copy, and sends the
requests from `collect_due_etcd_requests` to etcd. It passes a `ClockAdvanced` event at each time that `list_deadlines`
returns.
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
"""The longest delay in seconds before a failed request to etcd is retried.

The delay is a fifth of the outage's duration so far, between `MIN_ETCD_RETRY_DELAY_S` and this value. So the first
retry comes quickly, which helps because it goes to another etcd endpoint.
"""

RETRY_DELAY_AFTER_REFUSAL_S = 5.0
"""The seconds before a request is retried after etcd has refused it, as for a wrong password.

The delay is long, because each password check costs etcd a tenth of a second.
"""

MIN_CONSISTENCY_CHECK_INTERVAL_S = 60.0
MAX_CONSISTENCY_CHECK_INTERVAL_S = 900.0
CONSISTENCY_CHECK_INTERVAL_FACTOR = 1000
"""The interval between consistency checks of the keys, as a multiple of the last check's duration.

The interval stays between `MIN_CONSISTENCY_CHECK_INTERVAL_S` and `MAX_CONSISTENCY_CHECK_INTERVAL_S`.
"""

MAX_WATCH_LAG_S = 3.0
"""The seconds to wait for the etcd watch to deliver a change that is missing from the local keys.

After that, the change counts as lost, and all keys are listed again.
"""

ETCD_LOST_DATA_REASON = "etcd has lost data"
WATCH_LOST_CHANGES_REASON = "etcd has not sent all changes"

KeyWatcherEvent = (
    ClockAdvanced
    | LeaseConfirmed
    | LeaseGone
    | LeaseRequestFailed
    | KeysListed
    | KeyChangesReceived
    | KeysListedForConsistencyCheck
    | ListOrWatchFailed
)
KeyWatcherRequest = GrantLease | KeepLeaseAlive | ListAllKeys | WatchKeys | ListKeysForConsistencyCheck


class LeaseSettings(Protocol):
    """The time to live and the renewal interval of an etcd lease, in seconds."""

    @property
    def ttl_s(self) -> float:
        """The seconds for which the lease lasts."""

    @property
    def refresh_interval_s(self) -> float:
        """The seconds between two renewals of the lease."""


class KeyWatcherPhase(Enum):
    """Whether the keys in etcd are currently being listed, about to be watched, watched, or neither."""

    NONE = auto()
    LISTING = auto()
    BEGINNING = auto()
    """A watch has been requested, but etcd has not confirmed it yet."""
    WATCHING = auto()


class LeaseLoss(Enum):
    """Tells the caller that the lease has certainly or possibly ended, so its keys may be gone.

    All keys are then listed again.
    """

    CERTAIN = auto()
    POSSIBLE = auto()
    """The lease may have expired, because the confirmation of its renewal arrived too late.

    The confirmation proves nothing then: etcd may confirm a renewal at the very moment at which it deletes the lease
    and its keys (https://github.com/etcd-io/etcd/issues/14758).
    """


KeyWatcherUpdate = Listing | WatchBatch | LeaseLoss | LeaseRequestFailed | ListOrWatchFailed | None
"""The update that the caller applies to its copy of etcd's keys after an event.

It is a listing of all keys, a batch of changes, the loss of the lease, a failure, or None.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class GrantedLease:
    """An etcd lease that this process has been granted."""

    number: int
    expires_at: float
    """The time at which the lease expires, by the local clock.

    To be safe, it is counted from before the request.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreOutage:
    """The reason why etcd cannot be used now, and the time when the outage began."""

    since: float
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsistencyCheck:
    """A comparison of the local copy of the keys with etcd, to detect changes that the watch has lost."""

    requested_at: float
    revision: int
    """The etcd revision that the local copy must reach for this check to be decided.

    Until etcd has answered, this is the copy's own revision at the start of the check.
    """
    keys_changed_during_check: Mapping[str, None] = field(default_factory=dict)
    """The keys whose changes the watch has delivered while the check was waiting for etcd's answer."""
    keys_differing_from_etcd: frozenset[str] = frozenset()
    """The keys that the check found to differ from etcd, and whose changes the watch has yet to deliver."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyWatcherState:
    """The state of a watch on etcd's keys below a prefix, and of the caller's etcd lease.

    All times are in seconds, on the clock from which the caller passes `now`.
    """

    lease: GrantedLease | None = None
    is_lease_healthy: bool = True
    """Whether the latest request to grant or renew the lease has not failed."""
    next_lease_request_at: float = 0.0
    """The time at which the lease is next requested or renewed."""
    pending_lease_request: GrantLease | KeepLeaseAlive | None = None
    """The request to grant or renew the lease that etcd has not answered yet, if any."""
    lease_requested_at: float = 0.0

    resumes_watch_without_relisting: bool = False
    """Whether a broken watch resumes at its last revision, instead of listing all keys again.

    Callers that pass on every single change set this, because a new listing shows only the final values. A consistency
    check follows the resumed watch.
    """
    revision: int = 0
    """The etcd revision up to which the local copy of the keys is complete."""
    relist_reason: str = "the keys have not been listed yet"
    """The reason why all keys must be fetched from etcd again, such as `etcd has lost data`.

    It is empty while the watch suffices to keep the local copy up to date, though recent changes may still be on their
    way.
    """
    phase: KeyWatcherPhase = KeyWatcherPhase.NONE
    list_or_watch_request_id: int = 0
    """The sequence number of the current list or watch request, used to drop answers to older ones."""
    next_list_or_watch_at: float | None = None
    """The earliest time at which etcd may be asked to list or watch again, or None for no delay."""

    hashes_by_key: Mapping[str, int] | None = None
    """The hash of each etcd key's revision and value, which consistency checks compare with etcd's.

    It is None until the keys have been listed once; no consistency check runs before that.
    """
    was_watch_interrupted: bool = False
    """Whether the watch has been interrupted since the keys were last listed or verified by a check."""
    revision_of_last_passed_check: int = 0
    """The etcd revision at which a consistency check last found no difference, or 0 if there is none."""
    pending_consistency_check: ConsistencyCheck | None = None
    next_consistency_check_at: float = 0.0
    """The time of the next step in checking the local copy of the keys against etcd.

    Normally the next check starts then. If a running check has found differences, it stops waiting then for the watch
    to deliver them.
    """

    outage: StoreOutage | None = None

    @property
    def are_keys_up_to_date(self) -> bool:
        """Whether the local copy of the keys matches etcd, except for changes still on their way."""
        return not self.relist_reason

    @property
    def is_watching(self) -> bool:
        """Whether etcd has confirmed the watch on the keys."""
        return self.phase is KeyWatcherPhase.WATCHING

    @property
    def is_watch_running_and_consistent(self) -> bool:
        """Whether the watch is running, and has passed a consistency check since any interruption."""
        return self.is_watching and (not self.was_watch_interrupted or self.hashes_by_key is None)

    def has_valid_lease(self, now: float, rules: LeaseSettings) -> bool:
        """Return whether the lease is certainly still valid, with a safety margin before its expiry."""
        return self.lease is not None and now < self.lease.expires_at - compute_lease_safety_margin_s(rules.ttl_s)


def compute_lease_safety_margin_s(ttl_s: float) -> float:
    """Return how many seconds before its expiry a lease must already be treated as lost.

    The margin allows for a local clock that is 1% off, and for the time that the lease's holder needs to stop.
    """
    return max(0.5, ttl_s / 10)


# Events


def handle_key_watcher_event(
    state: KeyWatcherState, event: KeyWatcherEvent, now: float, rules: LeaseSettings | None = None
) -> tuple[KeyWatcherState, KeyWatcherUpdate]:
    """Apply an etcd answer or a clock tick, and return the new state and the update for the local keys.

    `rules` holds the lease's settings. If it is None, the caller holds no lease, and lease events are ignored.
    """
    match event:
        case ClockAdvanced():
            is_lost = (
                state.pending_consistency_check is not None
                and state.pending_consistency_check.keys_differing_from_etcd
                and now >= state.next_consistency_check_at
            )
            return schedule_relisting(state, WATCH_LOST_CHANGES_REASON, now) if is_lost else state, None
        case LeaseConfirmed() | LeaseGone() | LeaseRequestFailed():
            return (state, None) if rules is None else _handle_lease_event(state, event, now, rules)
        case _ if event.number != state.list_or_watch_request_id:
            return state, None
        case KeysListed():
            return _apply_listing(state, event.listing, now), event.listing
        case KeyChangesReceived() if not event.batch.events and event.batch.revision < state.revision:
            return schedule_relisting(state, ETCD_LOST_DATA_REASON, now + MIN_ETCD_RETRY_DELAY_S), None
        case KeyChangesReceived():
            return _apply_watch_batch(state, event.batch, now)
        case KeysListedForConsistencyCheck():
            return state if state.pending_consistency_check is None else _apply_consistency_check_result(
                state, state.pending_consistency_check, event.listing, now
            ), None
        case ListOrWatchFailed(is_compacted=True):
            return schedule_relisting(state, event.reason, now + MIN_ETCD_RETRY_DELAY_S), None
        case ListOrWatchFailed():
            state = record_etcd_outage(state, event.reason, now)
            at = now + compute_retry_delay_s(state, now, is_refused=event.is_refused)
            # A store that has lost its data may have reached its previous revision again.
            return schedule_etcd_watch_restart(
                state, at
            ) if state.resumes_watch_without_relisting else schedule_relisting(state, event.reason, at), event
        case _:
            assert_never(event)


def _handle_lease_event(
    state: KeyWatcherState, event: LeaseConfirmed | LeaseGone | LeaseRequestFailed, now: float, rules: LeaseSettings
) -> tuple[KeyWatcherState, KeyWatcherUpdate]:
    request, asked_at = (
        state.pending_lease_request,
        now if state.pending_lease_request is None else state.lease_requested_at,
    )
    state = replace(
        state,
        pending_lease_request=None,
        is_lease_healthy=not isinstance(event, LeaseRequestFailed),
        next_lease_request_at=now,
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
            state = replace(state, lease=lease, next_lease_request_at=max(now, asked_at + rules.refresh_interval_s))
            return (
                (schedule_relisting(state, "the lease may have ended", now), LeaseLoss.POSSIBLE)
                if is_late
                else (state, None)
            )
        case LeaseGone():
            return lose_lease(state, event.lease, now)
        case LeaseRequestFailed():
            state = record_etcd_outage(state, event.reason, now)
            delay_s = compute_retry_delay_s(state, now, is_refused=event.is_refused)
            # A request without an answer has taken some time itself.
            at = now + delay_s if event.is_refused else max(now + MIN_ETCD_RETRY_DELAY_S, asked_at + delay_s)
            return replace(state, next_lease_request_at=at), event
        case _:
            assert_never(event)


def lose_lease(state: KeyWatcherState, lease: int, now: float) -> tuple[KeyWatcherState, KeyWatcherUpdate]:
    """Forget a lease that etcd reports as ended, and schedule a new listing of all keys.

    Return the new state, and `LeaseLoss.CERTAIN` for the caller. Nothing changes if `lease` is not the current lease.
    """
    if state.lease is None or state.lease.number != lease:
        return state, None
    state = replace(
        state, lease=None, next_lease_request_at=now if state.is_lease_healthy else state.next_lease_request_at
    )
    # The cause may have changed other keys without notice.
    return schedule_relisting(state, "the lease has ended", now), LeaseLoss.CERTAIN


def _apply_listing(state: KeyWatcherState, listing: Listing, now: float) -> KeyWatcherState:
    return replace(
        state,
        revision=listing.revision,
        relist_reason="",
        phase=KeyWatcherPhase.NONE,
        next_list_or_watch_at=None,
        hashes_by_key=_apply_hashes({}, _hash_entries(listing.entries)),
        was_watch_interrupted=False,
        revision_of_last_passed_check=listing.revision,
        next_consistency_check_at=now + MIN_CONSISTENCY_CHECK_INTERVAL_S,
    )


def _apply_watch_batch(state: KeyWatcherState, batch: WatchBatch, now: float) -> tuple[KeyWatcherState, WatchBatch]:
    if state.resumes_watch_without_relisting and batch.events and batch.events[0].mod_revision <= state.revision:
        batch = replace(batch, events=tuple(each for each in batch.events if each.mod_revision > state.revision))
    if not batch.events:
        return replace(state, phase=KeyWatcherPhase.WATCHING), batch
    changes, check = _hash_entries(batch.events), state.pending_consistency_check
    state = replace(
        state,
        phase=KeyWatcherPhase.WATCHING,
        # Not the batch's own revision: a watch that is catching up may not have delivered everything up to it.
        revision=max(state.revision, batch.events[-1].mod_revision),
        hashes_by_key=None if state.hashes_by_key is None else _apply_hashes(state.hashes_by_key, changes),
    )
    if check is None:
        return state, batch
    if check.keys_differing_from_etcd:
        return _advance_consistency_check(
            state, replace(check, keys_differing_from_etcd=check.keys_differing_from_etcd.difference(changes)), now
        ), batch
    return replace(
        state,
        pending_consistency_check=replace(
            check, keys_changed_during_check=copy_with(check.keys_changed_during_check, dict.fromkeys(changes))
        ),
    ), batch


def _apply_hashes(hashes: Mapping[str, int], changes: Mapping[str, int | None]) -> Mapping[str, int]:
    return copy_with(hashes, {key: each for key, each in changes.items() if each is not None}, changes)


def _apply_consistency_check_result(
    state: KeyWatcherState, check: ConsistencyCheck, listing: Listing | None, now: float
) -> KeyWatcherState:
    if listing is None:
        return _advance_consistency_check(state, check, now)
    if listing.revision < check.revision:
        return schedule_relisting(state, ETCD_LOST_DATA_REASON, now)
    known, found = state.hashes_by_key or {}, _hash_entries(listing.entries)
    differing = {key for key in {*known, *found} if known.get(key) != found.get(key)}
    # The watch may be ahead of the answer. Such keys are left to the next check.
    missing = frozenset(differing.difference(check.keys_changed_during_check))
    state = replace(state, revision_of_last_passed_check=0 if differing else listing.revision)
    return _advance_consistency_check(
        state, replace(check, revision=listing.revision, keys_differing_from_etcd=missing), now
    )


def _advance_consistency_check(state: KeyWatcherState, check: ConsistencyCheck, now: float) -> KeyWatcherState:
    """Decide what follows after a consistency check has compared the local keys with etcd.

    If no key differs, schedule the next check. Otherwise wait for the watch to deliver the missing changes. If the
    watch has already passed their revision, they are lost, so list all keys again.
    """
    if not check.keys_differing_from_etcd:
        interval_s = min(
            max(MIN_CONSISTENCY_CHECK_INTERVAL_S, CONSISTENCY_CHECK_INTERVAL_FACTOR * (now - check.requested_at)),
            MAX_CONSISTENCY_CHECK_INTERVAL_S,
        )
        return replace(
            state,
            pending_consistency_check=None,
            next_consistency_check_at=now + interval_s,
            was_watch_interrupted=False,
        )
    if state.revision >= check.revision:
        return schedule_relisting(state, WATCH_LOST_CHANGES_REASON, now)
    return replace(state, pending_consistency_check=check, next_consistency_check_at=now + MAX_WATCH_LAG_S)


def _hash_entries(entries: Iterable[KeyValue | Deleted]) -> dict[str, int | None]:
    # After a loss of data, a key may have another value at the same revision.
    return {each.key: hash((each.mod_revision, each.value)) if isinstance(each, KeyValue) else None for each in entries}


def schedule_relisting(state: KeyWatcherState, reason: str, at: float) -> KeyWatcherState:
    """Return the state with a new listing of all keys scheduled for the time `at` or later.

    Late answers to earlier requests about the keys are dropped.
    """
    return replace(_interrupt_watch(state, at), relist_reason=reason)


def schedule_etcd_watch_restart(state: KeyWatcherState, at: float) -> KeyWatcherState:
    """Return the state with a new watch from the known revision scheduled for the time `at` or later.

    A consistency check follows the new watch.
    """
    return replace(
        _interrupt_watch(state, at),
        was_watch_interrupted=True,
        revision_of_last_passed_check=0,
        next_consistency_check_at=at,
    )


def _interrupt_watch(state: KeyWatcherState, at: float) -> KeyWatcherState:
    next_follow_at = at if state.next_list_or_watch_at is None else max(at, state.next_list_or_watch_at)
    return replace(
        state,
        phase=KeyWatcherPhase.NONE,
        list_or_watch_request_id=state.list_or_watch_request_id + 1,
        next_list_or_watch_at=next_follow_at,
        pending_consistency_check=None,
    )


# Requests


def collect_due_etcd_requests(
    state: KeyWatcherState, now: float, rules: LeaseSettings | None = None, *, may_list: bool = True
) -> tuple[KeyWatcherState, list[KeyWatcherRequest]]:
    """Return the new state and the requests that are now due to be sent to etcd.

    Args:
        state: the state after an event.
        now: the current time.
        rules: the lease's settings, or None if no lease is requested or kept alive.
        may_list: whether the keys may be listed now. If not, the listing waits for a later call.
    """
    requests: list[KeyWatcherRequest] = []
    if rules is not None and state.pending_lease_request is None and now >= state.next_lease_request_at:
        asked = GrantLease(ttl_s=rules.ttl_s) if state.lease is None else KeepLeaseAlive(lease=state.lease.number)
        state = replace(state, pending_lease_request=asked, lease_requested_at=now)
        requests.append(asked)
    if state.next_list_or_watch_at is not None and now >= state.next_list_or_watch_at:
        state = replace(state, next_list_or_watch_at=None)
    if (
        state.phase is KeyWatcherPhase.NONE
        and state.next_list_or_watch_at is None
        and (may_list or state.are_keys_up_to_date)
    ):
        state = replace(
            state,
            phase=KeyWatcherPhase.LISTING if state.relist_reason else KeyWatcherPhase.BEGINNING,
            list_or_watch_request_id=state.list_or_watch_request_id + 1,
        )
        # etcd may drop a deletion at the revision of a compaction, and still accept a watch from there. One from a
        # revision earlier fails instead.
        first = max(1, state.revision) if state.was_watch_interrupted else state.revision + 1
        requests.append(
            ListAllKeys(number=state.list_or_watch_request_id)
            if state.relist_reason
            else WatchKeys(number=state.list_or_watch_request_id, from_revision=first)
        )
    elif _can_start_consistency_check(state) and now >= state.next_consistency_check_at:
        state = replace(state, pending_consistency_check=ConsistencyCheck(requested_at=now, revision=state.revision))
        requests.append(
            ListKeysForConsistencyCheck(
                number=state.list_or_watch_request_id, last_checked_etcd_revision=state.revision_of_last_passed_check
            )
        )
    return state, requests


def list_deadlines(state: KeyWatcherState, rules: LeaseSettings | None = None) -> list[float]:
    """Return the times at which the key watcher needs a `ClockAdvanced` event, as for a lease renewal.

    Call this after `collect_due_etcd_requests`, with the same lease settings in `rules`.
    """
    times = [] if state.next_list_or_watch_at is None else [state.next_list_or_watch_at]
    if rules is not None and state.pending_lease_request is None:
        times.append(state.next_lease_request_at)
    if _can_start_consistency_check(state) or (
        state.pending_consistency_check is not None and state.pending_consistency_check.keys_differing_from_etcd
    ):
        times.append(state.next_consistency_check_at)
    return times


def _can_start_consistency_check(state: KeyWatcherState) -> bool:
    return state.is_watching and state.hashes_by_key is not None and state.pending_consistency_check is None


# Outages of the store


def record_etcd_outage(state: KeyWatcherState, reason: str, now: float) -> KeyWatcherState:
    """Return the state with etcd marked as unavailable, because a request has failed.

    Callers also use this when one of their own writes to etcd fails.
    """
    return replace(state, outage=StoreOutage(since=now if state.outage is None else state.outage.since, reason=reason))


def clear_etcd_outage_if_recovered(state: KeyWatcherState) -> KeyWatcherState:
    """Return the state with the etcd outage cleared, if the lease and the watch work again.

    The state does not track writes, so call this only while the caller's own writes to etcd succeed.
    """
    is_over = state.outage is not None and state.is_lease_healthy and state.is_watch_running_and_consistent
    return replace(state, outage=None) if is_over else state


def compute_retry_delay_s(state: KeyWatcherState, now: float, *, is_refused: bool) -> float:
    """Return the seconds to wait before a failed request to etcd is retried."""
    if is_refused:
        return RETRY_DELAY_AFTER_REFUSAL_S
    away_s = 0.0 if state.outage is None else now - state.outage.since
    return min(max(MIN_ETCD_RETRY_DELAY_S, away_s / 5), MAX_ETCD_RETRY_DELAY_S)
