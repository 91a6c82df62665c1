"""Keeps the shared store in step with this machine's registrations, and followers in step with the store.

`core.follower` holds the lease and follows the store. Keys that differ from this machine's registrations are written or
deleted, one request at a time. Every decision compares the present state with the wanted one, and never relies on
earlier requests. So the registrar recovers whatever the store loses: the lease, the data, its quorum or itself.

`decide` takes in one event. The caller performs the effects, and sends ClockAdvanced at `next_deadline`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from quaestor_actors.core import follower
from quaestor_actors.core.follower import Follower, Lease, LeaseLoss, Update
from quaestor_actors.core.location import ClientTls, Location, Registration
from quaestor_actors.core.registry.location_key import key_of, location_of
from quaestor_actors.core.registry.registrar_state import (
    Effect,
    Event,
    Held,
    NotifyFollowers,
    OwnChanged,
    OwnComplete,
    Registrar,
    RegistrarRules,
    Stored,
    StoreState,
    Warn,
)
from quaestor_actors.core.store import MAX_OPERATIONS, NO_LEASE, KeyValue, Listing, WatchBatch
from quaestor_actors.core.store_requests import Revoke, Write, WriteDone, WriteFailed

OUTAGE_S = 1.0
"""Anything shorter is no outage: no lease has ended, and people need not know."""

REWRITE_S = 1.0
"""A key that another client deletes again and again is written at most this often."""

Touched = set[Location] | None
"""Locations whose registration may have changed; None: all of them."""

_NO_TLS = ClientTls()


def create(
    *,
    now: float,
    fallback: Iterable[Registration] = (),
    lease: int = NO_LEASE,
    former: int = NO_LEASE,
    kept_incarnations: Mapping[str, tuple[int, int]] | None = None,
) -> Registrar:
    """Return the initial state.

    Args:
        now: monotonic seconds.
        fallback: the registrations that followers get until the store answers for the first time.
        lease: the predecessor's lease, which the registrar goes on with if it is still alive.
        former: the predecessor's lease, which the registrar replaces by a new one.
        kept_incarnations: those of the predecessor, so that followers see the same incarnations.
    """
    return Registrar(
        fallback=tuple(fallback),
        kept_incarnations=dict(kept_incarnations or {}),
        follower=Follower(lease=None if lease == NO_LEASE else Lease(number=lease, ends_at=now)),
        former=former,
        own_leases=frozenset({lease, former} - {NO_LEASE}),
        created_at=now,
    )


def decide(state: Registrar, event: Event, now: float, rules: RegistrarRules) -> tuple[Registrar, list[Effect]]:
    """Return the next state, and the effects to perform."""
    state, touched, effects = _handle(state, event, now, rules)
    state = _without_trouble(state, now, rules)
    state, expired = _without_expired_holds(state, now)
    touched = None if touched is None else touched | expired
    following, requests = follower.next_requests(state.follower, now, rules)
    state = replace(state, follower=following)
    state, writes = _next_write(state, now)
    state, revocations = _next_revocation(state)
    effects += [*requests, *writes, *revocations]
    if _may_notify(state, now, rules):
        state, news = notify_followers(state, touched, rules)
        effects += news
    return state, effects


def next_deadline(state: Registrar, now: float, rules: RegistrarRules) -> float | None:
    """Return when the next ClockAdvanced is due, after a decision at `now`; None: only events change anything."""
    times = [*follower.deadlines(state.follower, rules), *(held.until for held in state.held.values())]
    if state.view is None and state.is_complete:
        times.append(state.created_at + rules.first_view_wait_s)
    if state.rewrite_at is not None:
        times.append(state.rewrite_at)
    if state.trouble is not None:
        times.append(state.trouble.since + OUTAGE_S)
    if state.dirty:
        times.append(state.write_at)
    # Whatever is due by now was decided on, or waits for an event.
    return min((at for at in times if at > now), default=None)


def store_state(state: Registrar, now: float) -> StoreState:
    """Return the state of the connection to the store, for people."""
    if state.has_listed:
        return StoreState.DEGRADED if _is_outage(state, now) else StoreState.FOLLOWING
    return StoreState.CONNECTING if state.view is None else StoreState.FALLBACK


# Events


def _handle(
    state: Registrar, event: Event, now: float, rules: RegistrarRules
) -> tuple[Registrar, Touched, list[Effect]]:
    match event:
        case OwnChanged():
            return *_own_changed(state, event), []
        case OwnComplete():
            return replace(state, is_complete=True), None, []
        case WriteDone():
            # A key without lease was in the view as another cluster's; now it is ours.
            return _after_write(state, event, now), {found for key in event.put if (found := location_of(key))}, []
        case WriteFailed():
            state = _write_failed(state, event, now)
            return _update(state, *follower.lose_lease(state.follower, event.gone, now), now, rules)
        case _:
            return _update(state, *follower.handle(state.follower, event, now, rules), now, rules)


def _own_changed(state: Registrar, event: OwnChanged) -> tuple[Registrar, Touched]:
    own = dict(state.own)
    for location in event.removed:
        own.pop(key_of(location), None)
    own.update({key_of(added.location): added for added in event.added})
    touched = {*event.removed, *(added.location for added in event.added)}
    dirty = state.dirty | {key_of(location) for location in touched}
    # A held location that is registered here is no longer another cluster's.
    held = {location: each for location, each in state.held.items() if key_of(location) not in own}
    return replace(state, own=own, dirty=dirty, held=held), touched


def _write_failed(state: Registrar, event: WriteFailed, now: float) -> Registrar:
    following = follower.with_trouble(state.follower, event.reason, now)
    return replace(
        state,
        follower=following,
        is_writing=False,
        write_is_sound=False,
        write_at=now + follower.retry_delay_s(following, now, refused=event.refused),
        dirty=state.dirty | frozenset(event.keys),
    )


# The content of the store


def _update(
    state: Registrar, following: Follower, update: Update, now: float, rules: RegistrarRules
) -> tuple[Registrar, Touched, list[Effect]]:
    before, state = state.follower, replace(state, follower=following)
    if state.lease != NO_LEASE and state.lease not in state.own_leases:
        state = replace(state, own_leases=state.own_leases | {state.lease})
    match update:
        case Listing():
            holds = update.revision < before.revision or _must_hold(state, now)
            state, warnings = _with_listing(state, update, now, rules, holds=holds)
            return state, None, [*warnings]
        case WatchBatch():
            if not before.is_watching:
                state = _with_longer_holds(state, now, rules)
            state, touched, warnings = _with_batch(state, update, now, rules)
            return state, touched, [*warnings]
        case LeaseLoss.CERTAIN:
            # The cause may have ended the leases of others.
            return replace(state, hold_until=now + rules.hold_s), set(), []
        case _:
            return state, set(), []


def _with_listing(
    state: Registrar, listing: Listing, now: float, rules: RegistrarRules, *, holds: bool
) -> tuple[Registrar, list[Warn]]:
    """Return the state with exactly the listed locations, and warnings; `holds`: those that are gone are held."""
    stored: dict[str, Stored] = {}
    garbage: list[str] = []
    for entry in listing.entries:
        location = location_of(entry.key)
        if location is None:
            garbage.append(entry.key)
        else:
            stored[entry.key] = _stored_entry(state, entry, location, carries_on=holds)
    held = {location: each for location, each in state.held.items() if key_of(location) not in stored}
    if holds:
        held |= {
            gone.location: Held(registration=_registration_of(gone, rules), until=now + rules.hold_s)
            for key, gone in state.stored.items()
            if key not in stored and _is_of_others(state, key, gone)
        }
    state, warnings = _warn_of_garbage(state, garbage)
    # Any of them may have changed; `_next_write` skips those that are right.
    ours = {key for key, each in stored.items() if each.lease in state.own_leases}
    dirty = frozenset(state.own) | ours
    kept_incarnations = {
        key: _kept_incarnation(each) for key, each in stored.items() if each.incarnation != each.create_revision
    }
    state = replace(state, kept_incarnations=kept_incarnations, stored=stored, held=held, has_listed=True, dirty=dirty)
    return state, warnings


def _with_batch(
    state: Registrar, batch: WatchBatch, now: float, rules: RegistrarRules
) -> tuple[Registrar, set[Location], list[Warn]]:
    """Return the state after changes in the store, the locations that have changed, and warnings."""
    holds = _must_hold(state, now)
    stored, held = dict(state.stored), dict(state.held)
    touched: set[Location] = set()
    garbage: list[str] = []
    for event in batch.events:
        location = location_of(event.key)
        if location is None:
            garbage.append(event.key)
            continue
        before = stored.get(event.key)
        if before is not None and event.mod_revision <= before.mod_revision:
            # An echo of a change that is older than our own last write.
            continue
        touched.add(location)
        if isinstance(event, KeyValue):
            stored[event.key] = _stored_entry(state, event, location, carries_on=location in held)
            held.pop(location, None)
        elif before is not None:
            del stored[event.key]
            if holds and _is_of_others(state, event.key, before):
                held[location] = Held(registration=_registration_of(before, rules), until=now + rules.hold_s)
    state, warnings = _warn_of_garbage(state, garbage)
    dirty = state.dirty | {key_of(location) for location in touched}
    state = replace(state, kept_incarnations=_with_kept_incarnations(state, stored, batch))
    return replace(state, stored=stored, held=held, dirty=dirty), touched, warnings


def _with_longer_holds(state: Registrar, now: float, rules: RegistrarRules) -> Registrar:
    """Return the state when the store answers again: after an outage, held locations are held for the full time."""
    if not state.held or not _is_outage(state, now):
        return state
    until = now + rules.hold_s
    return replace(state, held={location: replace(each, until=until) for location, each in state.held.items()})


def _must_hold(state: Registrar, now: float) -> bool:
    return now < state.hold_until or _is_outage(state, now)


def _is_of_others(state: Registrar, key: str, stored: Stored) -> bool:
    return key not in state.own and stored.lease not in state.own_leases


def _stored_entry(state: Registrar, entry: KeyValue, location: Location, *, carries_on: bool) -> Stored:
    before, held = state.stored.get(entry.key), state.held.get(location)
    created, incarnation = state.kept_incarnations.get(entry.key, (entry.create_revision, entry.create_revision))
    if created != entry.create_revision:
        incarnation = entry.create_revision
    if before is not None and (carries_on or before.create_revision == entry.create_revision):
        incarnation = before.incarnation
    elif held is not None:
        incarnation = held.registration.incarnation
    return Stored(
        location=location,
        incarnation=incarnation,
        create_revision=entry.create_revision,
        mod_revision=entry.mod_revision,
        lease=entry.lease,
    )


def _kept_incarnation(stored: Stored) -> tuple[int, int]:
    return stored.create_revision, stored.incarnation


def _with_kept_incarnations(
    state: Registrar, stored: Mapping[str, Stored], batch: WatchBatch
) -> Mapping[str, tuple[int, int]]:
    changed = {event.key: stored.get(event.key) for event in batch.events}
    new = {
        key: _kept_incarnation(each)
        for key, each in changed.items()
        if each and each.incarnation != each.create_revision
    }
    if not new and not state.kept_incarnations.keys() & changed.keys():
        return state.kept_incarnations
    return {key: pair for key, pair in state.kept_incarnations.items() if key not in changed} | new


def _warn_of_garbage(state: Registrar, garbage: list[str]) -> tuple[Registrar, list[Warn]]:
    if not garbage or state.has_warned:
        return state, []
    text = f"the store has unknown keys, such as {garbage[0]!r}; they are skipped, without further warnings"
    return replace(state, has_warned=True), [Warn(text=text)]


# The view of followers


def _may_notify(state: Registrar, now: float, rules: RegistrarRules) -> bool:
    if state.view is not None:
        return True
    return state.is_complete and (state.has_listed or now >= state.created_at + rules.first_view_wait_s)


def _without_expired_holds(state: Registrar, now: float) -> tuple[Registrar, set[Location]]:
    """Return the state without the locations that were held long enough, and these locations.

    While the store does not answer, none expires: their owners cannot register again.
    """
    if not state.follower.is_watching:
        return state, set()
    expired = {location for location, each in state.held.items() if now >= each.until}
    if not expired:
        return state, expired
    return replace(state, held={key: each for key, each in state.held.items() if key not in expired}), expired


def notify_followers(
    state: Registrar, touched: Iterable[Location] | None, rules: RegistrarRules
) -> tuple[Registrar, list[NotifyFollowers]]:
    """Return the state with the present view, and the notification of its changes, if there are any.

    Args:
        state: with the last view; without one, followers get a whole new view.
        touched: the only locations that may have changed; None: any may have.
        rules: say how to connect to the locations of others.
    """
    if state.view is None or touched is None:
        return _notify_of_all(state, rules)
    view = dict(state.view)
    added, removed = [], []
    for location in touched:
        after = _registration_at(state, location, rules)
        if after == view.get(location):
            continue
        if after is None:
            del view[location]
            removed.append(location)
        else:
            view[location] = after
            added.append(after)
    if not added and not removed:
        return state, []
    return replace(state, view=view), [NotifyFollowers(whole=False, added=tuple(added), removed=tuple(removed))]


def _notify_of_all(state: Registrar, rules: RegistrarRules) -> tuple[Registrar, list[NotifyFollowers]]:
    view = {each.location: each for each in state.fallback} if not state.has_listed else {}
    view |= {location: each.registration for location, each in state.held.items()}
    others = (each for each in state.stored.values() if each.lease not in state.own_leases)
    view |= {each.location: _registration_of(each, rules) for each in others}
    view |= {each.location: each for each in state.own.values()}
    before = state.view
    state = replace(state, view=view)
    if before is None:
        return state, [NotifyFollowers(whole=True, added=tuple(view.values()))]
    added = tuple(each for location, each in view.items() if before.get(location) != each)
    removed = tuple(location for location in before if location not in view)
    return state, [NotifyFollowers(whole=False, added=added, removed=removed)] if added or removed else []


def _registration_at(state: Registrar, location: Location, rules: RegistrarRules) -> Registration | None:
    key = key_of(location)
    own, stored = state.own.get(key), state.stored.get(key)
    if own is not None:
        return own
    if stored is not None and stored.lease not in state.own_leases:
        return _registration_of(stored, rules)
    if (held := state.held.get(location)) is not None:
        return held.registration
    if state.has_listed:
        return None
    return next((each for each in state.fallback if each.location == location), None)


def _registration_of(stored: Stored, rules: RegistrarRules) -> Registration:
    tls = rules.tls.get(stored.location.service_name, _NO_TLS) if stored.location.use_tls else _NO_TLS
    is_static = stored.lease == NO_LEASE
    return Registration(location=stored.location, incarnation=stored.incarnation, tls=tls, is_static=is_static)


# Trouble with the store


def _is_outage(state: Registrar, now: float) -> bool:
    """Return whether the store has been unusable for long enough to count as an outage."""
    return state.trouble is not None and now >= state.trouble.since + OUTAGE_S


def _without_trouble(state: Registrar, now: float, rules: RegistrarRules) -> Registrar:
    # After a failed write, the store is sound again only when the next one has succeeded.
    writes = state.write_is_sound or not (state.dirty or state.is_writing)
    following = follower.without_trouble(state.follower)
    if state.trouble is None or following.trouble is not None or not writes or state.lease == NO_LEASE:
        return state
    hold_until = now + rules.hold_s if _is_outage(state, now) else state.hold_until
    return replace(state, follower=following, hold_until=hold_until, write_is_sound=True)


# Requests: what to write


def _next_write(state: Registrar, now: float) -> tuple[Registrar, list[Write]]:
    """Return the state, and the next write, if one is due and possible.

    A key under another cluster's lease is left alone: that cluster serves at this location as well. When its lease
    ends, the key is written under ours. A key without lease is the original's, which never deletes what has stopped
    serving; it is put under our lease at once.
    """
    state = replace(state, rewrite_at=None)
    if state.is_writing or not _may_write(state) or not state.dirty or now < state.write_at:
        return state, []
    puts: list[tuple[str, str]] = []
    removals: list[tuple[str, int]] = []
    waiting: set[str] = set()
    rewrite_at: list[float] = []
    for key in sorted(state.dirty):
        stored = state.stored.get(key)
        if _needs_put(state, key):
            lease, at = state.written.get(key, (NO_LEASE, 0.0))
            if lease == state.lease and now < at + REWRITE_S:
                rewrite_at.append(at + REWRITE_S)
                waiting.add(key)
            elif len(puts) < MAX_OPERATIONS:
                puts.append((key, state.own[key].location.service_name))
            else:
                waiting.add(key)
        elif stored is not None and _needs_removal(state, key):
            if state.is_complete and len(removals) < MAX_OPERATIONS:
                removals.append((key, stored.lease))
            else:
                waiting.add(key)
    state = replace(state, dirty=frozenset(waiting), rewrite_at=min(rewrite_at, default=None))
    if not puts and not removals:
        return state, []
    write = Write(lease=state.lease, puts=tuple(puts), removals=tuple(removals))
    removing = {key: state.stored[key] for key, _ in removals}
    return replace(state, is_writing=True, removing=removing), [write]


def _after_write(state: Registrar, done: WriteDone, now: float) -> Registrar:
    """Return the state after a write has succeeded."""
    stored = dict(state.stored)
    if done.revision > state.follower.revision:
        # Otherwise the watch has already delivered these puts, and perhaps later changes.
        stored |= _put_entries(state, done)
    for key in done.removed:
        # If the entry is another one by now, the watch has delivered it since the write.
        if key in stored and stored[key] == state.removing.get(key):
            del stored[key]
    times: dict[str, tuple[int, float]] = {key: at for key, at in state.written.items() if _is_recent(at, now)}
    times |= dict.fromkeys(done.put, (done.lease, now))
    for key in done.removed:
        # We deleted it ourselves, so the limit on rewriting does not apply.
        times.pop(key, None)
    return replace(state, stored=stored, written=times, is_writing=False, write_is_sound=True)


def _put_entries(state: Registrar, done: WriteDone) -> dict[str, Stored]:
    put = {}
    for key in done.put:
        before = state.stored.get(key)
        if location := location_of(key):
            put[key] = Stored(
                location=location,
                incarnation=before.incarnation if before else done.revision,
                create_revision=before.create_revision if before else done.revision,
                mod_revision=done.revision,
                lease=done.lease,
            )
    return put


def _needs_put(state: Registrar, key: str) -> bool:
    """Return whether a registration of this machine is missing in the store, or is not under the present lease.

    A key under another cluster's lease needs no put.
    """
    if not _belongs_in_store(state, key):
        return False
    stored = state.stored.get(key)
    return stored is None or (stored.lease != state.lease and stored.lease in state.own_leases | {NO_LEASE})


def _needs_removal(state: Registrar, key: str) -> bool:
    """Return whether a key under one of our leases has no registration on this machine that belongs in the store."""
    stored = state.stored.get(key)
    return not _belongs_in_store(state, key) and stored is not None and stored.lease in state.own_leases


def _belongs_in_store(state: Registrar, key: str) -> bool:
    own = state.own.get(key)
    return own is not None and not own.is_local


def _next_revocation(state: Registrar) -> tuple[Registrar, list[Revoke]]:
    """Return the revocation of the predecessor's lease once no key is left under it, and the state without it."""
    is_busy = state.is_writing or state.dirty or not state.is_complete or not _may_write(state)
    if state.former == NO_LEASE or is_busy or any(each.lease == state.former for each in state.stored.values()):
        return state, []
    return replace(state, former=NO_LEASE), [Revoke(lease=state.former)]


def _may_write(state: Registrar) -> bool:
    return state.lease != NO_LEASE and state.follower.lease_is_sound and state.follower.is_current


def _is_recent(write: tuple[int, float], now: float) -> bool:
    return now < write[1] + REWRITE_S
