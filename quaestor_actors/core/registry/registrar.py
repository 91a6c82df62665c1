"""Writes this machine's registrations to the store, and tells subscribers what the store holds.

`core.follower` holds the lease and follows the store. Keys that differ from this machine's registrations are written or
deleted, one request at a time. Every decision compares the current state with the wanted one, and never relies on
earlier requests. So the registrar recovers whatever the store loses: the lease, the data, its quorum or itself.

A new registrar lacks the locations of agents that are late, and of other machines until the store answers. So it
removes only what an agent deregisters, until it knows all locations. Then subscribers get a snapshot.

The caller performs the effects of `decide`, and sends `ClockAdvanced` at `compute_next_deadline`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from types import MappingProxyType

from quaestor_actors.core import follower
from quaestor_actors.core.follower import Follower, GrantedLease, LeaseLoss, StoreOutage, Update
from quaestor_actors.core.location import UNIX_SOCKET_PREFIX, ClientTls, Label, Location, Registration, split_address
from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery
from quaestor_actors.core.registry.local_registry import FIRST_SNAPSHOT_TIMEOUT_S
from quaestor_actors.core.registry.store_keys import build_location_key, decode_labels, parse_location_key
from quaestor_actors.core.sharded_map import copy_with
from quaestor_actors.core.states import StoreConnectionState
from quaestor_actors.core.store import MAX_OPERATIONS, NO_LEASE, KeyValue, Listing, WatchBatch
from quaestor_actors.core.store_requests import KeyWriteFailed, KeyWriteSucceeded, RevokeLease, WriteKeys
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.drafts import draft, draftable, freeze

OUTAGE_AFTER_S = 1.0
"""Before an error of the store is so old, no lease has ended, and it is not reported."""
REWRITE_INTERVAL_S = 1.0
"""The least time between two writes of a key that another client keeps deleting."""
PROPAGATION_S = 0.5
"""What a balancer needs to read a new location and check it. Writes must be remembered at least so long."""

_NO_TLS = ClientTls()
_NO_LABEL = "", ""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistrarSettings:
    ttl_s: float = 10.0
    """The store drops this machine's locations so long after its registrar is lost."""
    refresh_interval_s: float = 1.0
    """Between two renewals of the lease, which also show whether the store answers."""
    first_listing_timeout_s: float = FIRST_SNAPSHOT_TIMEOUT_S
    grace_s: float = 3.0
    """How long the locations of others are held if they vanish just after an outage. Their owners had it, too."""
    tls: Mapping[str, ClientTls] = field(default_factory=lambda: MappingProxyType({}))
    """For the locations of others, by service name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredLocation:
    location: Location
    incarnation: int
    """It changes when the key is deleted and created again, perhaps for another process."""
    create_revision: int
    mod_revision: int
    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HeldLocation:
    registration: Registration
    expires_at: float


@draftable
class RegistrarState:
    """Times are monotonic seconds. Each `str` is a key of the store."""

    follower: Follower = field(default_factory=Follower)
    leases: frozenset[int] = frozenset()
    """All that this registrar, and its predecessor here, have had."""
    previous_lease: int = NO_LEASE
    """The predecessor's, which is revoked when no key is left under it."""

    own: Mapping[str, Registration] = field(default_factory=dict)
    own_labels: Mapping[str, Label] = field(default_factory=dict)
    written_labels: Mapping[str, Label] = field(default_factory=dict)
    has_all_own: bool = False
    """All agents have announced their registrations. Until then, only `deregistered` keys are deleted."""
    deregistered: frozenset[str] = frozenset()
    fallback: tuple[Registration, ...] = ()
    """What subscribers get until the store answers for the first time."""

    stored: Mapping[str, StoredLocation] = field(default_factory=dict)
    stored_labels: Mapping[int, Mapping[str, Label]] = field(default_factory=dict)
    """By lease. They may come before or after their locations."""
    has_listed: bool = False
    kept_incarnations: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """The `create_revision` and the incarnation where they differ: for a key that was created again after an outage.

    A restarted registrar needs them, so that subscribers see the same incarnations.
    """
    has_warned: bool = False

    dirty: frozenset[str] = frozenset()
    """These may have to be written or deleted."""
    recent_writes: Mapping[str, tuple[int, float]] = field(default_factory=dict)
    """Each with its lease and its time."""
    forget_writes_at: float = 0.0
    is_writing: bool = False
    deleting: Mapping[str, StoredLocation] = field(default_factory=dict)
    """What the latest write deletes, as it was when that was sent."""
    has_write_failed: bool = False
    retry_at: float = 0.0
    rewrite_at: float | None = None
    """When a key that has vanished just after its write may be written again."""

    grace_ends_at: float = 0.0
    """Until then, the locations of others are `held` if they vanish."""
    held: Mapping[Location, HeldLocation] = field(default_factory=dict)

    view: Mapping[Location, Registration] | None = None
    """What subscribers have been sent, or None before the first notification."""
    created_at: float = 0.0

    @property
    def knows_all_locations(self) -> bool:
        """Whether a location that the view lacks is known not to be registered."""
        return self.has_all_own and self.has_listed

    @property
    def lease(self) -> int:
        return NO_LEASE if self.follower.lease is None else self.follower.lease.number

    @property
    def last_error(self) -> StoreOutage | None:
        """None while the store can be used."""
        return self.follower.outage

    def has_outage(self, now: float) -> bool:
        return self.last_error is not None and now >= self.last_error.since + OUTAGE_AFTER_S


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnRegistrationsChanged:
    added: tuple[Registration, ...] = ()
    """One at a known location replaces the previous one."""
    removed: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True)
class AllAnnounced:
    """All agents of this machine have announced their registrations."""


@dataclass(frozen=True, slots=True)
class LabelsListed:
    listing: Listing


Event = follower.Event | OwnRegistrationsChanged | AllAnnounced | LabelsListed | KeyWriteSucceeded | KeyWriteFailed


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifySubscribers:
    is_snapshot: bool
    """The added registrations are all there are."""
    added: tuple[Registration, ...] = ()
    removed: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class LogWarning:
    text: str


Effect = follower.Request | RevokeLease | WriteKeys | NotifySubscribers | LogWarning


def create_registrar(
    *,
    now: float,
    fallback: Iterable[Registration] = (),
    lease: int = NO_LEASE,
    previous_lease: int = NO_LEASE,
    kept_incarnations: Mapping[str, tuple[int, int]] | None = None,
) -> RegistrarState:
    """Go on with a predecessor's `lease` if it is still alive, or replace its `previous_lease` by a new one."""
    return RegistrarState(
        follower=Follower(lease=None if lease == NO_LEASE else GrantedLease(number=lease, expires_at=now)),
        leases=frozenset({lease, previous_lease} - {NO_LEASE}),
        previous_lease=previous_lease,
        fallback=tuple(fallback),
        kept_incarnations=dict(kept_incarnations or {}),
        created_at=now,
    )


def decide(
    before: RegistrarState, event: Event, now: float, settings: RegistrarSettings
) -> tuple[RegistrarState, list[Effect]]:
    step = _Transition(before, now, settings)
    state = step.state
    step.handle(event)
    if state.knows_all_locations and not before.knows_all_locations:
        state.view, state.deregistered = None, frozenset()
    step.end_outage()
    step.expire_held()
    step.follow_store()
    step.write()
    step.revoke_previous_lease()
    if state.knows_all_locations or now >= state.created_at + settings.first_listing_timeout_s:
        step.notify()
    return freeze(state, before), step.effects


class _Transition:
    def __init__(self, before: RegistrarState, now: float, settings: RegistrarSettings) -> None:
        self.state = draft(before)
        self.now, self.settings = now, settings
        self.effects: list[Effect] = []
        self.touched: set[Location] | None = set()
        """The only locations that may have changed for subscribers, or None if any may have."""

    def handle(self, event: Event) -> None:
        state = self.state
        match event:
            case OwnRegistrationsChanged():
                self.on_own_change(event)
            case AllAnnounced():
                state.has_all_own = True
                state.dirty |= {key for key in state.stored if self.should_delete(key)}
                self.touched = None
            case LabelsListed():
                state.stored_labels = {each.lease: decode_labels(each.value) for each in event.listing.entries}
                self.touched = None
            case KeyWriteSucceeded():
                self.on_written(event)
            case KeyWriteFailed():
                self.on_write_failed(event)
            case _:
                self.on_update(*follower.handle(state.follower, event, self.now, self.settings))

    # From this machine to the store

    def on_own_change(self, event: OwnRegistrationsChanged) -> None:
        state = self.state
        added = {build_location_key(each.location): each for each in event.added}
        removed = [build_location_key(location) for location in event.removed]
        state.own = copy_with(state.own, added, removed)
        labels = {key: each.label for key, each in added.items() if each.member and not each.is_local}
        state.own_labels = copy_with(state.own_labels, labels, [*added, *removed])
        state.dirty = state.dirty.union(added, removed)
        if not state.has_all_own:
            state.deregistered = state.deregistered.union(removed)
        # A held location that is registered here is no longer another cluster's.
        state.held = copy_with(state.held, {}, [each.location for each in event.added])
        self.touched = {*event.removed, *(each.location for each in event.added)}

    def write(self) -> None:
        state = self.state
        state.rewrite_at = None
        if state.is_writing or not self.can_write() or not state.dirty or self.now < state.retry_at:
            return
        puts: list[tuple[str, str]] = []
        removals: list[tuple[str, int]] = []
        waiting: set[str] = set()
        rewrite_times: list[float] = []
        for key in sorted(state.dirty):
            if self.should_put(key):
                lease, at = state.recent_writes.get(key, (NO_LEASE, 0.0))
                if lease == state.lease and self.now < at + REWRITE_INTERVAL_S:
                    rewrite_times.append(at + REWRITE_INTERVAL_S)
                    waiting.add(key)
                elif len(puts) < MAX_OPERATIONS:
                    puts.append((key, state.own[key].location.service_name))
                else:
                    waiting.add(key)
            elif self.should_delete(key):
                if len(removals) < MAX_OPERATIONS:
                    removals.append((key, state.stored[key].lease))
                else:
                    waiting.add(key)
        state.dirty = frozenset(waiting)
        state.rewrite_at = min(rewrite_times, default=None)
        labels = None if state.own_labels == state.written_labels else records.dumps(state.own_labels)
        if puts or removals or labels:
            state.is_writing, state.written_labels = True, state.own_labels
            state.deleting = {key: state.stored[key] for key, _ in removals}
            self.effects.append(WriteKeys(lease=state.lease, puts=tuple(puts), removals=tuple(removals), labels=labels))

    def can_write(self) -> bool:
        state = self.state
        return state.lease != NO_LEASE and state.follower.is_lease_healthy and state.follower.is_current

    def belongs_in_store(self, key: str) -> bool:
        return (own := self.state.own.get(key)) is not None and not own.is_local

    def should_put(self, key: str) -> bool:
        """Leave a key under another cluster's lease alone until that ends: the cluster serves at the same location.

        Take a key without a lease at once. It comes from the C# original, which never deletes a location.
        """
        if not self.belongs_in_store(key):
            return False
        state, stored = self.state, self.state.stored.get(key)
        return stored is None or (stored.lease != state.lease and stored.lease in state.leases | {NO_LEASE})

    def should_delete(self, key: str) -> bool:
        state, stored = self.state, self.state.stored.get(key)
        if stored is None or stored.lease not in state.leases or self.belongs_in_store(key):
            return False
        # Otherwise a late agent may still bring it.
        return state.has_all_own or key in state.deregistered

    def on_written(self, event: KeyWriteSucceeded) -> None:
        state, now = self.state, self.now
        put = {key: location for key in event.put_keys if (location := parse_location_key(key))}
        # A key without lease was in the view as another cluster's; now it is ours.
        self.touched = set(put.values())
        if event.revision > state.follower.revision:
            # Otherwise the watch has already delivered these puts, and perhaps later changes.
            state.stored = copy_with(state.stored, {key: self.as_written(key, put[key], event) for key in put})
        # If the entry is another one by now, the watch has delivered it since the write.
        deleted = [key for key in event.removed_keys if state.stored.get(key) == state.deleting.get(key)]
        state.stored = copy_with(state.stored, {}, deleted)

        writes = state.recent_writes
        if now >= state.forget_writes_at:
            writes = {key: (lease, at) for key, (lease, at) in writes.items() if now < at + REWRITE_INTERVAL_S}
            state.forget_writes_at = now + REWRITE_INTERVAL_S
        # We deleted the removed keys ourselves, so the limit on rewriting does not apply.
        state.recent_writes = copy_with(writes, dict.fromkeys(event.put_keys, (event.lease, now)), event.removed_keys)
        state.is_writing = state.has_write_failed = False
        state.deleting = {}

    def as_written(self, key: str, location: Location, event: KeyWriteSucceeded) -> StoredLocation:
        before = self.state.stored.get(key)
        return StoredLocation(
            location=location,
            incarnation=before.incarnation if before else event.revision,
            create_revision=before.create_revision if before else event.revision,
            mod_revision=event.revision,
            lease=event.lease,
        )

    def on_write_failed(self, event: KeyWriteFailed) -> None:
        state, now = self.state, self.now
        state.follower = follower.record_outage(state.follower, event.reason, now)
        state.is_writing, state.has_write_failed = False, True
        state.retry_at = now + follower.compute_retry_delay_s(state.follower, now, is_refused=event.is_refused)
        state.dirty, state.written_labels = state.dirty.union(event.keys, state.own_labels), {}
        self.on_update(*follower.lose_lease(state.follower, event.expired_lease, now))

    def revoke_previous_lease(self) -> None:
        state, lease = self.state, self.state.previous_lease
        if lease == NO_LEASE or state.is_writing or state.dirty or not state.has_all_own or not self.can_write():
            return
        if all(each.lease != lease for each in state.stored.values()):
            state.previous_lease = NO_LEASE
            self.effects.append(RevokeLease(lease=lease))

    # From the store to the subscribers

    def follow_store(self) -> None:
        self.state.follower, requests = follower.collect_requests(self.state.follower, self.now, self.settings)
        self.effects += requests

    def on_update(self, after: Follower, update: Update) -> None:
        state = self.state
        before, state.follower = state.follower, after
        if state.lease != NO_LEASE and state.lease not in state.leases:
            state.leases |= {state.lease}
            state.written_labels = {}
        match update:
            case Listing():
                self.on_listing(update, holds=update.revision < before.revision or self.is_in_grace())
            case WatchBatch():
                if not before.is_watching and state.has_outage(self.now):
                    self.renew_held()
                self.on_batch(update, holds=self.is_in_grace())
            case LeaseLoss.CERTAIN:
                # The cause may have ended the leases of others.
                state.grace_ends_at = self.now + self.settings.grace_s
            case _:
                pass

    def on_listing(self, listing: Listing, *, holds: bool) -> None:
        state = self.state
        stored: dict[str, StoredLocation] = {}
        for entry in listing.entries:
            if (location := parse_location_key(entry.key)) is None:
                self.warn_of(entry.key)
            else:
                stored[entry.key] = self.as_read(entry, location, keeps_incarnation=holds)
        held = {location: each for location, each in state.held.items() if build_location_key(location) not in stored}
        if holds:
            gone = (each for key, each in state.stored.items() if key not in stored and self.is_foreign(key, each))
            held |= {each.location: self.hold(each) for each in gone}
        state.stored, state.held, state.has_listed = stored, held, True
        state.kept_incarnations = _list_kept_incarnations(stored)
        # Any of ours may have changed; `write` skips those that are right.
        state.dirty = frozenset(state.own) | {key for key, each in stored.items() if each.lease in state.leases}
        self.touched = None

    def on_batch(self, batch: WatchBatch, *, holds: bool) -> None:
        state = self.state
        # `as_read` compares with the state before the batch.
        stored, held = state.stored, state.held
        self.touched = set()
        for event in batch.events:
            if (location := parse_location_key(event.key)) is None:
                self.warn_of(event.key)
                continue
            before = stored.get(event.key)
            if before is not None and event.mod_revision <= before.mod_revision:
                # An echo of a change that is older than our own last write.
                continue
            self.touched.add(location)
            if isinstance(event, KeyValue):
                after = self.as_read(event, location, keeps_incarnation=location in held)
                stored, held = copy_with(stored, {event.key: after}), copy_with(held, {}, (location,))
            elif before is not None:
                stored = copy_with(stored, {}, (event.key,))
                if holds and self.is_foreign(event.key, before):
                    held = copy_with(held, {location: self.hold(before)})
        state.stored, state.held = stored, held
        state.dirty |= {build_location_key(location) for location in self.touched}
        changed = {event.key: stored.get(event.key) for event in batch.events}
        outdated = [key for key in changed if key in state.kept_incarnations]
        state.kept_incarnations = copy_with(state.kept_incarnations, _list_kept_incarnations(changed), outdated)

    def as_read(self, entry: KeyValue, location: Location, *, keeps_incarnation: bool) -> StoredLocation:
        state, created = self.state, entry.create_revision
        before = state.stored.get(entry.key)
        if before is not None and (keeps_incarnation or before.create_revision == created):
            incarnation = before.incarnation
        elif (held := state.held.get(location)) is not None:
            incarnation = held.registration.incarnation
        else:
            kept_for, kept = state.kept_incarnations.get(entry.key, (created, created))
            incarnation = kept if kept_for == created else created
        return StoredLocation(
            location=location,
            incarnation=incarnation,
            create_revision=created,
            mod_revision=entry.mod_revision,
            lease=entry.lease,
        )

    def warn_of(self, key: str) -> None:
        if not self.state.has_warned:
            self.state.has_warned = True
            text = f"the store has unknown keys, such as {key!r}; they are skipped, without further warnings"
            self.effects.append(LogWarning(text=text))

    def notify(self) -> None:
        state, before = self.state, self.state.view
        if before is None:
            state.view = view = build_view(state, self.settings)
            self.effects.append(NotifySubscribers(is_snapshot=state.knows_all_locations, added=tuple(view.values())))
            return
        if self.touched is None:
            state.view = view = build_view(state, self.settings)
            added = tuple(each for location, each in view.items() if not each.repeats(before.get(location)))
            removed = tuple(location for location in before if location not in view)
        else:
            found = {location: self.look_up(location) for location in self.touched}
            added = tuple(each for at, each in found.items() if each is not None and not each.repeats(before.get(at)))
            removed = tuple(location for location, each in found.items() if each is None and location in before)
            state.view = copy_with(before, {each.location: each for each in added}, removed)
        if added or removed:
            self.effects.append(NotifySubscribers(is_snapshot=False, added=added, removed=removed))

    def look_up(self, location: Location) -> Registration | None:
        """Return what `build_view` has for one location."""
        state, key = self.state, build_location_key(location)
        if (own := state.own.get(key)) is not None:
            return own
        if (stored := state.stored.get(key)) is not None and stored.lease not in state.leases:
            return _to_registration(stored, state, self.settings)
        if (held := state.held.get(location)) is not None:
            return held.registration
        return None if state.has_listed else next((each for each in state.fallback if each.location == location), None)

    # Outages

    def is_in_grace(self) -> bool:
        return self.now < self.state.grace_ends_at or self.state.has_outage(self.now)

    def is_foreign(self, key: str, stored: StoredLocation) -> bool:
        return key not in self.state.own and stored.lease not in self.state.leases

    def hold(self, stored: StoredLocation) -> HeldLocation:
        registration = _to_registration(stored, self.state, self.settings)
        return HeldLocation(registration=registration, expires_at=self.now + self.settings.grace_s)

    def renew_held(self) -> None:
        expires_at = self.now + self.settings.grace_s
        self.state.held = {location: replace(each, expires_at=expires_at) for location, each in self.state.held.items()}

    def expire_held(self) -> None:
        state = self.state
        if not state.follower.is_watching:
            # Their owners cannot register again either.
            return
        if expired := {location for location, each in state.held.items() if self.now >= each.expires_at}:
            state.held = {location: each for location, each in state.held.items() if location not in expired}
            if self.touched is not None:
                self.touched |= expired

    def end_outage(self) -> None:
        state = self.state
        # After a failed write, the store is sound again only when the next one has succeeded.
        awaits_write = state.has_write_failed and (state.dirty or state.is_writing)
        if state.last_error is None or awaits_write or state.lease == NO_LEASE:
            return
        if (recovered := follower.recover(state.follower)).outage is None:
            if state.has_outage(self.now):
                state.grace_ends_at = self.now + self.settings.grace_s
            state.follower, state.has_write_failed = recovered, False


def build_view(state: RegistrarState, settings: RegistrarSettings) -> dict[Location, Registration]:
    view = {} if state.has_listed else {each.location: each for each in state.fallback}
    view |= {location: each.registration for location, each in state.held.items()}
    others = (each for each in state.stored.values() if each.lease not in state.leases)
    view |= {each.location: _to_registration(each, state, settings) for each in others}
    view |= {each.location: each for each in state.own.values()}
    return view


def _to_registration(stored: StoredLocation, state: RegistrarState, settings: RegistrarSettings) -> Registration:
    location = stored.location
    tls = settings.tls.get(location.service_name, _NO_TLS) if location.use_tls else _NO_TLS
    labels, is_static = state.stored_labels.get(stored.lease), stored.lease == NO_LEASE
    member, release = labels.get(build_location_key(location), _NO_LABEL) if labels else _NO_LABEL
    return Registration(
        location=location, incarnation=stored.incarnation, tls=tls, is_static=is_static, member=member, release=release
    )


def _list_kept_incarnations(stored: Mapping[str, StoredLocation | None]) -> dict[str, tuple[int, int]]:
    return {
        key: (each.create_revision, each.incarnation)
        for key, each in stored.items()
        if each and each.incarnation != each.create_revision
    }


# Questions


def compute_next_deadline(state: RegistrarState, now: float, settings: RegistrarSettings) -> float | None:
    times = [*follower.list_deadlines(state.follower, settings), *(each.expires_at for each in state.held.values())]
    if state.view is None:
        times.append(state.created_at + settings.first_listing_timeout_s)
    if state.rewrite_at is not None:
        times.append(state.rewrite_at)
    if state.last_error is not None:
        times.append(state.last_error.since + OUTAGE_AFTER_S)
    if state.dirty:
        times.append(state.retry_at)
    # Whatever is due by now was decided on, or waits for an event.
    return min((at for at in times if at > now), default=None)


def classify_store_state(state: RegistrarState, now: float) -> StoreConnectionState:
    if state.has_listed:
        return StoreConnectionState.DEGRADED if state.has_outage(now) else StoreConnectionState.FOLLOWING
    return StoreConnectionState.CONNECTING if state.view is None else StoreConnectionState.FALLBACK


def find_objection(state: RegistrarState, question: IsSuccessorOfferedQuery, now: float) -> str:
    """Return why the balancers that nobody can ask may not know a successor's location yet, or "".

    Those are outside the cluster, on lost hosts, or of an older version. They watch the store, so a location counts as
    known a moment after it is there. It need not be there if those that it replaces are not.
    """
    if state.view is None:
        return "has not read the store yet"
    if not any(_find_stored_key(state, question.service, address) for address in question.replaced):
        return ""
    subject = f"{question.service} at {question.address}"
    if (key := _find_stored_key(state, question.service, question.address)) is None:
        return f"has not stored {subject}" + ("" if state.last_error is None else f": {state.last_error.reason}")
    if (write := state.recent_writes.get(key)) is not None:
        is_recent = now < write[1] + PROPAGATION_S
    else:
        # The watch may bring a key before the answer to its write.
        is_recent = state.is_writing and state.last_error is None
    return f"has only just stored {subject}" if is_recent else ""


def _find_stored_key(state: RegistrarState, service: str, address: str) -> str | None:
    if address.startswith(UNIX_SOCKET_PREFIX):
        # It has no port, and no other machine can reach it.
        return None
    host_name, port = split_address(address)
    locations = (Location(service_name=service, host_name=host_name, port=port, use_tls=tls) for tls in (True, False))
    return next((key for key in map(build_location_key, locations) if key in state.stored), None)
