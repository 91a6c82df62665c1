"""Writes this machine's service registrations to etcd, and tells subscribers what etcd holds.

`core.follower` holds the lease and follows the store. Keys that differ from this machine's registrations are written or
deleted, one request at a time. Every decision compares the current state with the wanted one, and never relies on
earlier requests. So the registrar recovers whatever the store loses: the lease, the data, its quorum or itself.

A new registrar lacks the locations of agents that are late, and of other machines until the store answers. So it
removes only what an agent deregisters, until it knows all locations. Then subscribers get a snapshot.

`decide` takes in one event. The caller performs the effects, and sends ClockAdvanced at `compute_next_deadline`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from quaestor_actors.core import follower
from quaestor_actors.core.follower import GrantedLease, KeyWatcherState, KeyWatcherUpdate, LeaseLoss
from quaestor_actors.core.location import ClientTls, Location, Registration
from quaestor_actors.core.registry.location_key import build_location_key, parse_location_key
from quaestor_actors.core.registry.registrar_state import (
    AllLocalRegistrationsReceived,
    Effect,
    Event,
    LocationKeptAfterOutage,
    LogWarning,
    NotifySubscribers,
    OwnRegistrationsChanged,
    RegistrarSettings,
    RegistrarState,
    StoredLocation,
)
from quaestor_actors.core.sharded_map import copy_with
from quaestor_actors.core.states import StoreConnectionState
from quaestor_actors.core.store import MAX_OPERATIONS, NO_LEASE, KeyValue, Listing, WatchBatch
from quaestor_actors.core.store_requests import KeyWriteFailed, KeyWriteSucceeded, RevokeLease, WriteKeys

ETCD_OUTAGE_THRESHOLD_S = 1.0
"""The seconds after which a store error counts as an outage.

Before that, no lease has ended, and the error is not reported.
"""

MIN_KEY_REWRITE_INTERVAL_S = 1.0
"""The minimum seconds between two writes of a key that another client keeps deleting."""

ChangedLocationsOrAll = set[Location] | None
"""The locations whose registration may have changed, or None for all locations."""

_NO_TLS = ClientTls()


def create_registrar(
    *,
    now: float,
    fallback: Iterable[Registration] = (),
    lease: int = NO_LEASE,
    previous_lease: int = NO_LEASE,
    kept_incarnations: Mapping[str, tuple[int, int]] | None = None,
) -> RegistrarState:
    """Return the initial state of the registrar, which syncs service registrations with etcd.

    Args:
        now: monotonic seconds.
        fallback: the registrations that subscribers get until the store answers for the first time.
        lease: the predecessor's lease, which the registrar keeps using if it is still alive.
        previous_lease: the predecessor's lease, which the registrar replaces by a new one.
        kept_incarnations: the predecessor's incarnations, so that subscribers see the same incarnations.
    """
    return RegistrarState(
        registrations_until_etcd_answers=tuple(fallback),
        kept_incarnations=dict(kept_incarnations or {}),
        follower=KeyWatcherState(lease=None if lease == NO_LEASE else GrantedLease(number=lease, expires_at=now)),
        previous_lease=previous_lease,
        current_and_past_lease_ids=frozenset({lease, previous_lease} - {NO_LEASE}),
        created_at=now,
    )


def decide(
    state: RegistrarState, event: Event, now: float, rules: RegistrarSettings
) -> tuple[RegistrarState, list[Effect]]:
    """Apply one event to the registrar, and return the new state and the effects to perform."""
    knew_all_locations = state.knows_all_locations
    state, touched, effects = _handle_event(state, event, now, rules)
    if state.knows_all_locations and not knew_all_locations:
        state = replace(state, view=None, deregistered_keys=frozenset())
    state = _clear_error_if_recovered(state, now, rules)
    state, expired = _drop_locations_after_grace(state, now)
    touched = None if touched is None else touched | expired
    following, requests = follower.collect_due_etcd_requests(state.follower, now, rules)
    state = replace(state, follower=following)
    state, writes = _plan_next_write(state, now)
    state, revocations = _plan_lease_revocation(state)
    effects += [*requests, *writes, *revocations]
    if state.knows_all_locations or now >= state.created_at + rules.first_listing_timeout_s:
        state, notifications = notify_subscribers(state, touched, rules)
        effects += notifications
    return state, effects


def compute_next_deadline(state: RegistrarState, now: float, rules: RegistrarSettings) -> float | None:
    """Return when the next ClockAdvanced is due after a decision at `now`, or None if no timer is needed."""
    times = [
        *follower.list_deadlines(state.follower, rules),
        *(held.expires_at for held in state.vanished_locations.values()),
    ]
    if state.view is None:
        times.append(state.created_at + rules.first_listing_timeout_s)
    if state.rewrite_deleted_keys_at is not None:
        times.append(state.rewrite_deleted_keys_at)
    if state.last_error is not None:
        times.append(state.last_error.since + ETCD_OUTAGE_THRESHOLD_S)
    if state.keys_to_sync:
        times.append(state.retry_failed_write_at)
    # Whatever is due by now was decided on, or waits for an event.
    return min((at for at in times if at > now), default=None)


def classify_store_state(state: RegistrarState, now: float) -> StoreConnectionState:
    """Return the state of the connection to the store, as it is shown to users."""
    if state.has_listed_store_keys:
        return StoreConnectionState.DEGRADED if _is_etcd_outage(state, now) else StoreConnectionState.FOLLOWING
    return StoreConnectionState.CONNECTING if state.view is None else StoreConnectionState.FALLBACK


# Events


def _handle_event(
    state: RegistrarState, event: Event, now: float, rules: RegistrarSettings
) -> tuple[RegistrarState, ChangedLocationsOrAll, list[Effect]]:
    match event:
        case OwnRegistrationsChanged():
            return *_apply_own_registration_changes(state, event), []
        case AllLocalRegistrationsReceived():
            state = replace(state, have_all_local_agents_registered=True)
            stale = {key for key in state.stored_locations if _should_delete_location_key(state, key)}
            return replace(state, keys_to_sync=state.keys_to_sync | stale), None, []
        case KeyWriteSucceeded():
            # A key without lease was in the view as another cluster's; now it is ours.
            return (
                _handle_write_done(state, event, now),
                {found for key in event.put_keys if (found := parse_location_key(key))},
                [],
            )
        case KeyWriteFailed():
            state = _handle_write_failure(state, event, now)
            return _apply_store_update(
                state, *follower.lose_lease(state.follower, event.expired_lease, now), now, rules
            )
        case _:
            return _apply_store_update(
                state, *follower.handle_key_watcher_event(state.follower, event, now, rules), now, rules
            )


def _apply_own_registration_changes(
    state: RegistrarState, event: OwnRegistrationsChanged
) -> tuple[RegistrarState, ChangedLocationsOrAll]:
    own = copy_with(
        state.own_registrations,
        {build_location_key(added.location): added for added in event.added_registrations},
        [build_location_key(location) for location in event.removed_locations],
    )
    if not state.have_all_local_agents_registered:
        removed = map(build_location_key, event.removed_locations)
        state = replace(state, deregistered_keys=state.deregistered_keys.union(removed))
    touched = {*event.removed_locations, *(added.location for added in event.added_registrations)}
    dirty = state.keys_to_sync | {build_location_key(location) for location in touched}
    # A held location that is registered here is no longer another cluster's.
    held = copy_with(state.vanished_locations, {}, [added.location for added in event.added_registrations])
    return replace(state, own_registrations=own, keys_to_sync=dirty, vanished_locations=held), touched


def _handle_write_failure(state: RegistrarState, event: KeyWriteFailed, now: float) -> RegistrarState:
    following = follower.record_etcd_outage(state.follower, event.reason, now)
    return replace(
        state,
        follower=following,
        is_writing=False,
        has_last_write_succeeded=False,
        retry_failed_write_at=now + follower.compute_retry_delay_s(following, now, is_refused=event.is_refused),
        keys_to_sync=state.keys_to_sync | frozenset(event.keys),
    )


# The content of the store


def _apply_store_update(
    state: RegistrarState, following: KeyWatcherState, update: KeyWatcherUpdate, now: float, rules: RegistrarSettings
) -> tuple[RegistrarState, ChangedLocationsOrAll, list[Effect]]:
    before, state = state.follower, replace(state, follower=following)
    if state.lease != NO_LEASE and state.lease not in state.current_and_past_lease_ids:
        state = replace(state, current_and_past_lease_ids=state.current_and_past_lease_ids | {state.lease})
    match update:
        case Listing():
            holds = update.revision < before.revision or _is_during_or_just_after_outage(state, now)
            state, warnings = _apply_key_listing(state, update, now, rules, holds=holds)
            return state, None, [*warnings]
        case WatchBatch():
            if not before.is_watching:
                state = _extend_vanished_location_expiry(state, now, rules)
            state, touched, warnings = _apply_watch_batch(state, update, now, rules)
            return state, touched, [*warnings]
        case LeaseLoss.CERTAIN:
            # The cause may have ended the leases of others.
            return replace(state, post_outage_grace_ends_at=now + rules.vanished_location_grace_s), set(), []
        case _:
            return state, set(), []


def _apply_key_listing(
    state: RegistrarState, listing: Listing, now: float, rules: RegistrarSettings, *, holds: bool
) -> tuple[RegistrarState, list[LogWarning]]:
    """Replace the known locations by a full listing from etcd, and return the new state and any warnings.

    If `holds` is true, subscribers keep other clusters' locations that the listing lacks for a grace period.
    """
    stored: dict[str, StoredLocation] = {}
    unknown_keys: list[str] = []
    for entry in listing.entries:
        location = parse_location_key(entry.key)
        if location is None:
            unknown_keys.append(entry.key)
        else:
            stored[entry.key] = _build_stored_location(state, entry, location, keeps_incarnation=holds)
    held = {
        location: each
        for location, each in state.vanished_locations.items()
        if build_location_key(location) not in stored
    }
    if holds:
        held |= {
            gone.location: LocationKeptAfterOutage(
                registration=_to_registration(gone, rules), expires_at=now + rules.vanished_location_grace_s
            )
            for key, gone in state.stored_locations.items()
            if key not in stored and _belongs_to_other_cluster(state, key, gone)
        }
    state, warnings = _warn_once_of_unparsable_keys(state, unknown_keys)
    # Any of them may have changed; `_plan_next_write` skips those that are right.
    ours = {key for key, each in stored.items() if each.lease in state.current_and_past_lease_ids}
    dirty = frozenset(state.own_registrations) | ours
    kept_incarnations = {
        key: _get_revision_and_incarnation(each)
        for key, each in stored.items()
        if each.incarnation != each.create_revision
    }
    state = replace(
        state,
        kept_incarnations=kept_incarnations,
        stored_locations=stored,
        vanished_locations=held,
        has_listed_store_keys=True,
        keys_to_sync=dirty,
    )
    return state, warnings


def _apply_watch_batch(
    state: RegistrarState, batch: WatchBatch, now: float, rules: RegistrarSettings
) -> tuple[RegistrarState, set[Location], list[LogWarning]]:
    """Apply a batch of etcd watch events, and return the new state, the changed locations and warnings."""
    holds = _is_during_or_just_after_outage(state, now)
    stored, held = state.stored_locations, state.vanished_locations
    touched: set[Location] = set()
    unknown_keys: list[str] = []
    for event in batch.events:
        location = parse_location_key(event.key)
        if location is None:
            unknown_keys.append(event.key)
            continue
        before = stored.get(event.key)
        if before is not None and event.mod_revision <= before.mod_revision:
            # An echo of a change that is older than our own last write.
            continue
        touched.add(location)
        if isinstance(event, KeyValue):
            after = _build_stored_location(state, event, location, keeps_incarnation=location in held)
            stored, held = copy_with(stored, {event.key: after}), copy_with(held, {}, (location,))
        elif before is not None:
            stored = copy_with(stored, {}, (event.key,))
            if holds and _belongs_to_other_cluster(state, event.key, before):
                kept = LocationKeptAfterOutage(
                    registration=_to_registration(before, rules), expires_at=now + rules.vanished_location_grace_s
                )
                held = copy_with(held, {location: kept})
    state, warnings = _warn_once_of_unparsable_keys(state, unknown_keys)
    dirty = state.keys_to_sync | {build_location_key(location) for location in touched}
    state = replace(state, kept_incarnations=_update_incarnation_overrides(state, stored, batch))
    return replace(state, stored_locations=stored, vanished_locations=held, keys_to_sync=dirty), touched, warnings


def _extend_vanished_location_expiry(state: RegistrarState, now: float, rules: RegistrarSettings) -> RegistrarState:
    """Restart the grace period of the vanished locations when the store answers again after an outage."""
    if not state.vanished_locations or not _is_etcd_outage(state, now):
        return state
    until = now + rules.vanished_location_grace_s
    return replace(
        state,
        vanished_locations={
            location: replace(each, expires_at=until) for location, each in state.vanished_locations.items()
        },
    )


def _is_during_or_just_after_outage(state: RegistrarState, now: float) -> bool:
    return now < state.post_outage_grace_ends_at or _is_etcd_outage(state, now)


def _belongs_to_other_cluster(state: RegistrarState, key: str, stored: StoredLocation) -> bool:
    return key not in state.own_registrations and stored.lease not in state.current_and_past_lease_ids


def _build_stored_location(
    state: RegistrarState, entry: KeyValue, location: Location, *, keeps_incarnation: bool
) -> StoredLocation:
    before, held = state.stored_locations.get(entry.key), state.vanished_locations.get(location)
    created, incarnation = state.kept_incarnations.get(entry.key, (entry.create_revision, entry.create_revision))
    if created != entry.create_revision:
        incarnation = entry.create_revision
    if before is not None and (keeps_incarnation or before.create_revision == entry.create_revision):
        incarnation = before.incarnation
    elif held is not None:
        incarnation = held.registration.incarnation
    return StoredLocation(
        location=location,
        incarnation=incarnation,
        create_revision=entry.create_revision,
        mod_revision=entry.mod_revision,
        lease=entry.lease,
    )


def _get_revision_and_incarnation(stored: StoredLocation) -> tuple[int, int]:
    return stored.create_revision, stored.incarnation


def _update_incarnation_overrides(
    state: RegistrarState, stored: Mapping[str, StoredLocation], batch: WatchBatch
) -> Mapping[str, tuple[int, int]]:
    changed = {event.key: stored.get(event.key) for event in batch.events}
    new = {
        key: _get_revision_and_incarnation(each)
        for key, each in changed.items()
        if each and each.incarnation != each.create_revision
    }
    return copy_with(state.kept_incarnations, new, [key for key in changed if key in state.kept_incarnations])


def _warn_once_of_unparsable_keys(
    state: RegistrarState, unknown_keys: list[str]
) -> tuple[RegistrarState, list[LogWarning]]:
    if not unknown_keys or state.has_warned_of_unknown_keys:
        return state, []
    text = f"the store has unknown keys, such as {unknown_keys[0]!r}; they are skipped, without further warnings"
    return replace(state, has_warned_of_unknown_keys=True), [LogWarning(text=text)]


# The view of subscribers


def _drop_locations_after_grace(state: RegistrarState, now: float) -> tuple[RegistrarState, set[Location]]:
    """Drop the vanished locations whose grace period is over, and return the new state and those locations.

    While the store does not answer, none expires: their owners cannot register again.
    """
    if not state.follower.is_watching:
        return state, set()
    expired = {location for location, each in state.vanished_locations.items() if now >= each.expires_at}
    if not expired:
        return state, expired
    return replace(
        state, vanished_locations={key: each for key, each in state.vanished_locations.items() if key not in expired}
    ), expired


def notify_subscribers(
    state: RegistrarState, touched: Iterable[Location] | None, rules: RegistrarSettings
) -> tuple[RegistrarState, list[NotifySubscribers]]:
    """Update the subscribers' view of the registry, and return the new state and any notification for them.

    Args:
        state: the state with the last view; without one, subscribers get a whole new view.
        touched: the only locations that may have changed; None: any may have.
        rules: say how to connect to the locations of others.
    """
    if state.view is None or touched is None:
        return _recompute_all_and_notify_subscribers(state, rules)
    added: dict[Location, Registration] = {}
    removed = []
    for location in touched:
        after = _find_registration(state, location, rules)
        if after == state.view.get(location):
            continue
        if after is None:
            removed.append(location)
        else:
            added[location] = after
    if not added and not removed:
        return state, []
    return replace(state, view=copy_with(state.view, added, removed)), [
        NotifySubscribers(
            is_snapshot=False, added_registrations=tuple(added.values()), removed_locations=tuple(removed)
        )
    ]


def _recompute_all_and_notify_subscribers(
    state: RegistrarState, rules: RegistrarSettings
) -> tuple[RegistrarState, list[NotifySubscribers]]:
    view = (
        {each.location: each for each in state.registrations_until_etcd_answers}
        if not state.has_listed_store_keys
        else {}
    )
    view |= {location: each.registration for location, each in state.vanished_locations.items()}
    others = (each for each in state.stored_locations.values() if each.lease not in state.current_and_past_lease_ids)
    view |= {each.location: _to_registration(each, rules) for each in others}
    view |= {each.location: each for each in state.own_registrations.values()}
    before = state.view
    state = replace(state, view=view)
    if before is None:
        first = NotifySubscribers(is_snapshot=state.knows_all_locations, added_registrations=tuple(view.values()))
        return state, [first]
    added = tuple(each for location, each in view.items() if before.get(location) != each)
    removed = tuple(location for location in before if location not in view)
    return state, [
        NotifySubscribers(is_snapshot=False, added_registrations=added, removed_locations=removed)
    ] if added or removed else []


def _find_registration(state: RegistrarState, location: Location, rules: RegistrarSettings) -> Registration | None:
    key = build_location_key(location)
    own, stored = state.own_registrations.get(key), state.stored_locations.get(key)
    if own is not None:
        return own
    if stored is not None and stored.lease not in state.current_and_past_lease_ids:
        return _to_registration(stored, rules)
    if (held := state.vanished_locations.get(location)) is not None:
        return held.registration
    if state.has_listed_store_keys:
        return None
    return next((each for each in state.registrations_until_etcd_answers if each.location == location), None)


def _to_registration(stored: StoredLocation, rules: RegistrarSettings) -> Registration:
    tls = rules.tls.get(stored.location.service_name, _NO_TLS) if stored.location.use_tls else _NO_TLS
    is_static = stored.lease == NO_LEASE
    return Registration(location=stored.location, incarnation=stored.incarnation, tls=tls, is_static=is_static)


# Errors of the store


def _is_etcd_outage(state: RegistrarState, now: float) -> bool:
    """Return whether the store has been unusable for long enough to count as an outage."""
    return state.last_error is not None and now >= state.last_error.since + ETCD_OUTAGE_THRESHOLD_S


def _clear_error_if_recovered(state: RegistrarState, now: float, rules: RegistrarSettings) -> RegistrarState:
    # After a failed write, the store is sound again only when the next one has succeeded.
    writes = state.has_last_write_succeeded or not (state.keys_to_sync or state.is_writing)
    following = follower.clear_etcd_outage_if_recovered(state.follower)
    if state.last_error is None or following.outage is not None or not writes or state.lease == NO_LEASE:
        return state
    hold_until = (
        now + rules.vanished_location_grace_s if _is_etcd_outage(state, now) else state.post_outage_grace_ends_at
    )
    return replace(state, follower=following, post_outage_grace_ends_at=hold_until, has_last_write_succeeded=True)


# Requests: what to write


def _plan_next_write(state: RegistrarState, now: float) -> tuple[RegistrarState, list[WriteKeys]]:
    """Return the new state and the next write of registrations to etcd, if one is due and possible.

    A key under another cluster's lease is left alone, because that cluster serves at the same location. When that
    lease ends, the key is written under ours. A key without a lease is put under our lease at once: it comes from
    the C# program quaestor-mini-cluster, which never deletes a location that has stopped serving.
    """
    state = replace(state, rewrite_deleted_keys_at=None)
    if (
        state.is_writing
        or not _can_write_to_store(state)
        or not state.keys_to_sync
        or now < state.retry_failed_write_at
    ):
        return state, []
    puts: list[tuple[str, str]] = []
    removals: list[tuple[str, int]] = []
    waiting: set[str] = set()
    rewrite_at: list[float] = []
    for key in sorted(state.keys_to_sync):
        stored = state.stored_locations.get(key)
        if _should_write_location_key(state, key):
            lease, at = state.last_write_by_key.get(key, (NO_LEASE, 0.0))
            if lease == state.lease and now < at + MIN_KEY_REWRITE_INTERVAL_S:
                rewrite_at.append(at + MIN_KEY_REWRITE_INTERVAL_S)
                waiting.add(key)
            elif len(puts) < MAX_OPERATIONS:
                puts.append((key, state.own_registrations[key].location.service_name))
            else:
                waiting.add(key)
        elif stored is not None and _should_delete_location_key(state, key):
            if len(removals) < MAX_OPERATIONS:
                removals.append((key, stored.lease))
            else:
                waiting.add(key)
    state = replace(state, keys_to_sync=frozenset(waiting), rewrite_deleted_keys_at=min(rewrite_at, default=None))
    if not puts and not removals:
        return state, []
    write = WriteKeys(lease=state.lease, puts=tuple(puts), removals=tuple(removals))
    removing = {key: state.stored_locations[key] for key, _ in removals}
    return replace(state, is_writing=True, locations_being_deleted=removing), [write]


def _handle_write_done(state: RegistrarState, done: KeyWriteSucceeded, now: float) -> RegistrarState:
    """Return the registrar's state, updated with the keys that a successful write has put and deleted."""
    stored = state.stored_locations
    if done.revision > state.follower.revision:
        # Otherwise the watch has already delivered these puts, and perhaps later changes.
        stored = copy_with(stored, _build_stored_locations_from_write(state, done))
    # If the entry is another one by now, the watch has delivered it since the write.
    deleted = [key for key in done.removed_keys if stored.get(key) == state.locations_being_deleted.get(key)]
    if now >= state.forget_old_writes_at:
        recent = {key: at for key, at in state.last_write_by_key.items() if _is_too_recent_to_rewrite(at, now)}
        state = replace(state, last_write_by_key=recent, forget_old_writes_at=now + MIN_KEY_REWRITE_INTERVAL_S)
    # We deleted the removed keys ourselves, so the limit on rewriting does not apply.
    times = copy_with(state.last_write_by_key, dict.fromkeys(done.put_keys, (done.lease, now)), done.removed_keys)
    return replace(
        state,
        stored_locations=copy_with(stored, {}, deleted),
        last_write_by_key=times,
        is_writing=False,
        locations_being_deleted={},
        has_last_write_succeeded=True,
    )


def _build_stored_locations_from_write(state: RegistrarState, done: KeyWriteSucceeded) -> dict[str, StoredLocation]:
    put = {}
    for key in done.put_keys:
        before = state.stored_locations.get(key)
        if location := parse_location_key(key):
            put[key] = StoredLocation(
                location=location,
                incarnation=before.incarnation if before else done.revision,
                create_revision=before.create_revision if before else done.revision,
                mod_revision=done.revision,
                lease=done.lease,
            )
    return put


def _should_write_location_key(state: RegistrarState, key: str) -> bool:
    """Return whether a registration of this machine is missing in the store, or is not under the current lease.

    A key under another cluster's lease needs no put.
    """
    if not _should_publish_in_etcd(state, key):
        return False
    stored = state.stored_locations.get(key)
    return stored is None or (
        stored.lease != state.lease and stored.lease in state.current_and_past_lease_ids | {NO_LEASE}
    )


def _should_delete_location_key(state: RegistrarState, key: str) -> bool:
    """Return whether a key under one of our leases is stale and must be deleted from the store.

    It is stale if this machine has no registration for it that belongs in the store, and no late agent may bring one.
    """
    stored = state.stored_locations.get(key)
    return (
        not _should_publish_in_etcd(state, key)
        and stored is not None
        and stored.lease in state.current_and_past_lease_ids
        and (state.have_all_local_agents_registered or key in state.deregistered_keys)
    )


def _should_publish_in_etcd(state: RegistrarState, key: str) -> bool:
    own = state.own_registrations.get(key)
    return own is not None and not own.is_local


def _plan_lease_revocation(state: RegistrarState) -> tuple[RegistrarState, list[RevokeLease]]:
    """Return the new state and an effect that revokes the previous registrar's lease once it has no keys."""
    is_busy = (
        state.is_writing
        or state.keys_to_sync
        or not state.have_all_local_agents_registered
        or not _can_write_to_store(state)
    )
    if (
        state.previous_lease == NO_LEASE
        or is_busy
        or any(each.lease == state.previous_lease for each in state.stored_locations.values())
    ):
        return state, []
    return replace(state, previous_lease=NO_LEASE), [RevokeLease(lease=state.previous_lease)]


def _can_write_to_store(state: RegistrarState) -> bool:
    return state.lease != NO_LEASE and state.follower.is_lease_healthy and state.follower.are_keys_up_to_date


def _is_too_recent_to_rewrite(write: tuple[int, float], now: float) -> bool:
    return now < write[1] + MIN_KEY_REWRITE_INTERVAL_S
