"""One peers daemon with many members, whose etcd answers at once: for tests that count its work."""

from __future__ import annotations

from collections import Counter, deque

from unit.core.coordination_world import Store
from unit.core.simulated_store import SimStore

from quaestor_actors.core.peers import keys, session
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.peers.session_state import Event, JoinRequested, PeerProcessEnded, Request, SessionSettings
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.store import Deleted, KeyValue, WatchBatch
from quaestor_actors.core.store_requests import (
    ChangeStore,
    ClockAdvanced,
    GrantLease,
    KeepLeaseAlive,
    KeyChangesReceived,
    KeysListed,
    KeysListedForConsistencyCheck,
    LeaseConfirmed,
    ListAllKeys,
    ListKeysForConsistencyCheck,
    TransactionFinished,
    WatchKeys,
)


class LeanStore(Store):
    """A simulated store that remembers no past."""

    def _record(self, events: list[KeyValue | Deleted]) -> None:  # type: ignore[override]
        SimStore._record(self, events)


class ManyPeers:
    """The daemon. Each event is followed by all that etcd answers to it."""

    def __init__(self) -> None:
        self.rules = SessionSettings(boot="b", ttl_s=5.0)
        self.store = LeanStore()
        self.now, self.watch = 0.0, 0
        self.told: Counter[str] = Counter()
        """How many effects of each kind there were."""
        self.state = session.create_session(now=self.now)
        self.on(ClockAdvanced())

    def join(self, number: int, group: str) -> None:
        peer = PeerRecord(identifier=f"m{number}", boot="b", process=ProcessId(pid=number, start_ticks=1))
        self.on(JoinRequested(number=number, group=group, peer=peer))

    def end(self, number: int) -> None:
        self.on(PeerProcessEnded(number=number))

    def on(self, event: Event) -> None:
        events = deque([event])
        while events:
            self.state, effects = session.decide(self.state, events.popleft(), self.now, self.rules)
            for effect in effects:
                self.told[type(effect).__name__] += 1
                if isinstance(effect, Request):
                    events.extend(self._answers(effect))

    def _answers(self, request: Request) -> list[Event]:
        match request:
            case GrantLease(ttl_s=ttl_s):
                return [LeaseConfirmed(lease=self.store.grant(), ttl_s=ttl_s)]
            case KeepLeaseAlive(lease=lease):
                return [LeaseConfirmed(lease=lease, ttl_s=self.rules.ttl_s)]
            case ListAllKeys(number=number):
                return [KeysListed(number=number, listing=self.store.listing(keys.GROUP_KEYS_PREFIX))]
            case ListKeysForConsistencyCheck(number=number):
                return [
                    KeysListedForConsistencyCheck(number=number, listing=self.store.listing(keys.GROUP_KEYS_PREFIX))
                ]
            case WatchKeys(number=number):
                self.watch = number
                return [KeyChangesReceived(number=number, batch=WatchBatch(revision=self.store.revision))]
            case ChangeStore(number=number):
                assert self.store.transact(request)
                changed = TransactionFinished(number=number, has_succeeded=True, revision=self.store.revision)
                return [changed, KeyChangesReceived(number=self.watch, batch=self.store.history[-1])]
