"""Registrars on a simulated store. Tests decide when each request completes, fails or comes late."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import TypeVar, assert_never

from unit.core.simulated_store import NEVER_S, SimStore

from quaestor_actors.core.follower import MIN_ETCD_RETRY_DELAY_S, RETRY_DELAY_AFTER_REFUSAL_S
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.registry import registrar
from quaestor_actors.core.registry.registrar import (
    REWRITE_INTERVAL_S,
    AllAnnounced,
    Effect,
    Event,
    LogWarning,
    NotifySubscribers,
    OwnRegistrationsChanged,
    RegistrarSettings,
    build_view,
)
from quaestor_actors.core.registry.store_keys import build_location_key
from quaestor_actors.core.store import MAX_OPERATIONS, NO_LEASE, WatchBatch
from quaestor_actors.core.store_requests import (
    ClockAdvanced,
    GrantLease,
    KeepLeaseAlive,
    KeyChangesReceived,
    KeysListed,
    KeysListedForConsistencyCheck,
    KeyWriteFailed,
    KeyWriteSucceeded,
    LeaseConfirmed,
    LeaseGone,
    LeaseRequestFailed,
    ListAllKeys,
    ListKeysForConsistencyCheck,
    ListOrWatchFailed,
    RevokeLease,
    WatchKeys,
    WriteKeys,
)

LEASE, FOLLOW, CHECK, WRITE = "lease", "follow", "check", "write"
KINDS = {
    GrantLease: LEASE,
    KeepLeaseAlive: LEASE,
    ListAllKeys: FOLLOW,
    WatchKeys: FOLLOW,
    ListKeysForConsistencyCheck: CHECK,
    WriteKeys: WRITE,
}

E = TypeVar("E", bound=Effect)


def at(port: int, *, incarnation: int = 1, service: str = "Worker", use_tls: bool = False) -> Registration:
    location = Location(service_name=service, host_name="10.0.0.7", port=port, use_tls=use_tls)
    return Registration(location=location, incarnation=incarnation)


def key_at(port: int) -> str:
    return build_location_key(at(port).location)


@dataclass(slots=True)
class Pending:
    """A request under way: first it takes effect, then it is answered."""

    effect: GrantLease | KeepLeaseAlive | ListAllKeys | WatchKeys | ListKeysForConsistencyCheck | WriteKeys
    answer: Event | None = None
    position: int | None = None
    """The revision that an established watch delivers next."""


@dataclass
class Host:
    """A registrar, its requests under way, and a follower that knows only the notifications."""

    store: SimStore
    rules: RegistrarSettings = field(default_factory=RegistrarSettings)
    fallback: tuple[Registration, ...] = ()
    lease: int = NO_LEASE
    former: int = NO_LEASE
    after: Host | None = None
    """The predecessor."""

    def __post_init__(self) -> None:
        now = self.store.now
        kept_incarnations = self.after.state.kept_incarnations if self.after else {}
        leases = {"lease": self.lease, "previous_lease": self.former}
        self.state = registrar.create_registrar(
            now=now, fallback=self.fallback, kept_incarnations=kept_incarnations, **leases
        )
        self.own: dict[Location, Registration] = {}
        self.pending: dict[str, Pending] = {}
        self.stale: list[Pending] = []
        """Replaced lists and watches. Their answers may still be on their way."""
        self.known: dict[Location, Registration] | None = None
        self.leases = {self.lease, self.former} - {NO_LEASE}
        self.wake_at: float | None = None
        self.effects: list[Effect] = []
        self.not_before: dict[str, float] = {}
        """After failures: the time of the next request of each kind."""
        self.put_at: dict[tuple[str, int], float] = {}
        self.writes: Counter[str] = Counter()
        self.excuses: Counter[str] = Counter()
        """The number of reasons to write each key; reasons for all keys are counted under ""."""
        self.on(ClockAdvanced())

    def on(self, event: Event) -> list[Effect]:
        now = self.store.now
        self.state, effects = registrar.decide(self.state, event, now, self.rules)
        self.effects += effects
        for effect in effects:
            self._take(effect)
        self.wake_at = registrar.compute_next_deadline(self.state, now, self.rules)
        self._check(now)
        return effects

    def add(self, *added: Registration) -> list[Effect]:
        self.own |= {each.location: each for each in added}
        self.excuses.update(build_location_key(each.location) for each in added)
        return self.on(OwnRegistrationsChanged(added=added))

    def remove(self, *removed: Registration) -> list[Effect]:
        for each in removed:
            self.own.pop(each.location, None)
        self.excuses.update(build_location_key(each.location) for each in removed)
        return self.on(OwnRegistrationsChanged(removed=tuple(each.location for each in removed)))

    def all(self, kind: type[E]) -> list[E]:
        """Return the effects of one kind so far."""
        return [effect for effect in self.effects if isinstance(effect, kind)]

    def ports(self) -> list[int] | None:
        """Return the ports that followers know; None: they know nothing yet."""
        return None if self.known is None else sorted(location.port for location in self.known)

    def _take(self, effect: Effect) -> None:
        match effect:
            case (
                GrantLease()
                | KeepLeaseAlive()
                | ListAllKeys()
                | WatchKeys()
                | ListKeysForConsistencyCheck()
                | WriteKeys()
            ):
                self._begin(Pending(effect))
            case RevokeLease():
                assert effect.lease in self.leases - {self.state.lease}
                self.store.revoke(effect.lease)
            case NotifySubscribers():
                assert self.state.knows_all_locations or not effect.is_snapshot
                before = {} if self.known is None or effect.is_snapshot else self.known
                left = {place: each for place, each in before.items() if place not in effect.removed}
                self.known = left | {each.location: each for each in effect.added}
            case LogWarning():
                assert effect.text
            case _:
                assert_never(effect)

    def _begin(self, pending: Pending) -> None:
        kind = KINDS[type(pending.effect)]
        assert self.store.now >= self.not_before.get(kind, 0.0), "tried again at once"
        before = self.pending.pop(kind, None)
        if isinstance(pending.effect, WriteKeys):
            self._check_write(pending.effect)
        if before is not None:
            assert isinstance(before.effect, ListAllKeys | WatchKeys | ListKeysForConsistencyCheck), (
                "two operations at a time"
            )
            assert isinstance(pending.effect, ListAllKeys | WatchKeys | ListKeysForConsistencyCheck)
            assert pending.effect.number > before.effect.number
            self.stale.append(before)
        self.pending[kind] = pending

    def _check_write(self, write: WriteKeys) -> None:
        own = {build_location_key(location) for location, each in self.own.items() if not each.is_local}
        puts, removals = {key for key, _ in write.puts}, {key for key, _ in write.removals}
        assert write.lease == self.state.lease
        assert (puts | removals) & own == puts
        assert self.state.has_all_own or removals <= self.state.deregistered
        assert {lease for _, lease in write.removals} <= self.leases
        assert MAX_OPERATIONS >= max(len(puts), len(removals)) > 0
        for key in puts:
            last = self.put_at.get((key, write.lease))
            assert last is None or self.store.now >= last + REWRITE_INTERVAL_S
        self.writes.update(puts | removals)

    def perform(self, kind: str, *, parts: int = 2) -> None:
        """Let a request take effect, or some parts of a write. The answer comes later."""
        pending = self.pending[kind]
        if pending.answer is None and pending.position is None:
            pending.answer = performed(pending, self.store, parts=parts)

    def answer(self, kind: str) -> list[Effect]:
        """Let a request take effect if it has not, and answer it. A watch delivers all changes."""
        self.perform(kind)
        pending = self.pending[kind]
        if pending.answer is None:
            return self.deliver()
        event, pending.answer = pending.answer, None
        if pending.position is None:
            del self.pending[kind]
        self._note(kind, event)
        return self.on(event)

    def has_answer(self, kind: str) -> bool:
        pending = self.pending[kind]
        return pending.answer is not None or pending.position is None or pending.position <= self.store.revision

    def deliver(self, revisions: int = 1000) -> list[Effect]:
        """Let the watch deliver the changes of some revisions in one batch."""
        if not (event := next_batch(self.pending[FOLLOW], self.store, revisions)):
            return []
        if isinstance(event, ListOrWatchFailed):
            del self.pending[FOLLOW]
        self._note(FOLLOW, event)
        return self.on(event)

    def fail(self, kind: str, *, refused: bool = False) -> list[Effect]:
        """Fail a request, or break a watch. The registrar cannot know whether it took effect."""
        event = _failure(self.pending.pop(kind), refused=refused)
        self._note(kind, event)
        return self.on(event)

    def deliver_late(self) -> None:
        """Deliver a late answer of an abandoned list or watch."""
        stale = self.stale.pop()
        if event := stale.answer or (next_batch(stale, self.store, 1) if stale.position is not None else None):
            self.on(event)

    def _note(self, kind: str, event: Event) -> None:
        now = self.store.now
        match event:
            case LeaseConfirmed() if event.lease not in self.leases:
                self.leases.add(event.lease)
                self.excuses[""] += 1
            case KeysListed():
                self.excuses[""] += 1
            case KeyChangesReceived():
                self.excuses.update(each.key for each in event.batch.events)
            case KeyWriteSucceeded():
                self.put_at |= {(key, event.lease): now for key in event.put_keys}
                for key in event.removed_keys:
                    self.put_at.pop((key, event.lease), None)
            case LeaseRequestFailed() | KeyWriteFailed():
                self.excuses[""] += kind == WRITE
                self.not_before[kind] = now + (
                    RETRY_DELAY_AFTER_REFUSAL_S if event.is_refused else MIN_ETCD_RETRY_DELAY_S
                )
            case ListOrWatchFailed() if event.number == self.state.follower.list_or_watch_request_id:
                self.not_before[FOLLOW] = now + (
                    RETRY_DELAY_AFTER_REFUSAL_S if event.is_refused else MIN_ETCD_RETRY_DELAY_S
                )
            case _:
                pass

    def _check(self, now: float) -> None:
        state = self.state
        assert self.known == state.view
        assert {build_location_key(location): each for location, each in self.own.items()} == state.own
        assert not state.held.keys() & self.own.keys()
        if state.knows_all_locations or now >= state.created_at + self.rules.first_listing_timeout_s:
            assert state.view is not None
        if state.view is not None:
            assert state.view.items() >= self.own.items()
            assert build_view(state, self.rules) == state.view
        assert self.wake_at is None or self.wake_at > now
        assert self.wake_at is not None or any(each.position is None for each in self.pending.values())
        for key, number in self.writes.items():
            assert number <= self.excuses[key] + self.excuses[""]


@dataclass(slots=True)
class World:
    """A store with its registrars, and a clock."""

    store: SimStore = field(default_factory=SimStore)
    hosts: list[Host] = field(default_factory=list)

    def start(self, *own: Registration, lease: int = NO_LEASE, after: Host | None = None) -> Host:
        """Return a registrar that has registered everything and follows the store, without its effects so far."""
        host = Host(self.store, lease=lease, after=after)
        self.hosts.append(host)
        host.add(*own)
        host.on(AllAnnounced())
        self.settle()
        host.effects.clear()
        return host

    def pass_time(self, duration_s: float, *, answering: bool = False) -> None:
        """Let time pass, with all deadlines in between; `answering`: the store answers all requests at once."""
        end = self.store.now + duration_s
        while True:
            if answering:
                self.settle()
            wakes = [host.wake_at for host in self.hosts if host.wake_at is not None]
            due = [wake for wake in (*wakes, *(ends for _, ends in self.store.leases.values())) if wake <= end]
            self.store.now = max(self.store.now, min(due, default=end))
            self.store.expire()
            for host in self.hosts:
                if host.wake_at is not None and host.wake_at <= self.store.now:
                    host.on(ClockAdvanced())
            if not due:
                return

    def settle(self) -> None:
        """Complete all requests under way, and those that follow from their answers."""
        for _ in range(100):
            busy = [(host, kind) for host in self.hosts for kind in host.pending if host.has_answer(kind)]
            if not busy:
                return
            for host, kind in busy:
                if kind in host.pending:
                    host.answer(kind)
        raise AssertionError("it does not come to rest")


def _failure(pending: Pending, *, refused: bool) -> Event:
    match pending.effect:
        case GrantLease() | KeepLeaseAlive():
            return LeaseRequestFailed(reason="no answer", is_refused=refused)
        case ListAllKeys(number=number) | WatchKeys(number=number) | ListKeysForConsistencyCheck(number=number):
            return ListOrWatchFailed(number=number, reason="no answer", is_refused=refused)
        case WriteKeys(puts=puts, removals=removals):
            keys = tuple(key for key, _ in puts + removals)
            return KeyWriteFailed(keys=keys, reason="no answer", is_refused=refused)
        case _:
            assert_never(pending.effect)


def performed(pending: Pending, store: SimStore, *, parts: int = 2) -> Event:
    """Perform a request, or some parts of a write, and return its answer."""
    match pending.effect:
        case GrantLease(ttl_s=ttl_s):
            return LeaseConfirmed(lease=store.grant(ttl_s), ttl_s=ttl_s)
        case KeepLeaseAlive(lease=lease):
            return LeaseConfirmed(lease=lease, ttl_s=NEVER_S) if store.keep_alive(lease) else LeaseGone(lease=lease)
        case ListAllKeys(number=number):
            return KeysListed(number=number, listing=store.listing())
        case ListKeysForConsistencyCheck(number=number):
            return KeysListedForConsistencyCheck(number=number, listing=store.listing())
        case WatchKeys(number=number, from_revision=revision):
            if revision < store.oldest:
                return ListOrWatchFailed(number=number, reason="compacted", is_compacted=True)
            pending.position = revision
            return KeyChangesReceived(number=number, batch=WatchBatch(revision=store.revision))
        case WriteKeys():
            return _written(pending.effect, store, parts)
        case _:
            assert_never(pending.effect)


def _written(write: WriteKeys, store: SimStore, parts: int) -> Event:
    put, removed = tuple(key for key, _ in write.puts), tuple(key for key, _ in write.removals)
    store.delete(*(key for key, lease in write.removals if key in store.under(lease)))
    if parts == 1:
        return KeyWriteFailed(keys=put + removed, reason="no answer")
    if put and not store.put(*put, lease=write.lease):
        return KeyWriteFailed(keys=put + removed, reason="the lease is gone", expired_lease=write.lease)
    return KeyWriteSucceeded(
        lease=write.lease, put_keys=put, revision=store.revision if put else 0, removed_keys=removed
    )


def next_batch(watch: Pending, store: SimStore, revisions: int) -> KeyChangesReceived | ListOrWatchFailed | None:
    """Return the next batch of an established watch, with the changes of some revisions."""
    position = watch.position
    assert isinstance(watch.effect, WatchKeys)
    assert position is not None
    if position < store.oldest:
        return ListOrWatchFailed(number=watch.effect.number, reason="compacted", is_compacted=True)
    due = [batch for batch in store.history if batch.revision >= position][:revisions]
    if not due:
        return None
    watch.position = due[-1].revision + 1
    events = tuple(event for batch in due for event in batch.events)
    return KeyChangesReceived(number=watch.effect.number, batch=WatchBatch(revision=due[-1].revision, events=events))
