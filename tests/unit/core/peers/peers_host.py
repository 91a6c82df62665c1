"""A simulated host: its clock, its peers daemon, and the processes that are members of a group."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from quaestor_actors.core.location import Location
from quaestor_actors.core.peers import keys, session
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.peers.session_state import (
    AnswerHandOver,
    Effect,
    Event,
    ForgetMember,
    GroupChanged,
    HandOverRequested,
    HeartbeatReceived,
    JoinAccepted,
    JoinRefused,
    JoinRequested,
    LeadershipStatus,
    LeaveRequested,
    PeerDisconnected,
    PeerProcessEnded,
    PeerUpdated,
    Request,
    SessionSettings,
    StopLeading,
    StoppedLeading,
    WatchProcess,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.store import WatchBatch
from quaestor_actors.core.store_requests import (
    ChangeStore,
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
    TransactionFailed,
    TransactionFinished,
    WatchKeys,
)

if TYPE_CHECKING:
    from unit.core.peers.peers_world import World

GROUP = "shop"
MESSAGE_S = 0.005
"""The longest delay of a message between a process and the daemon, and of the notice that a process has ended."""
START_S = 0.3
"""The longest time until a dead daemon has a successor."""
WORK_S = 1.0
"""The longest time in which the work of a term ends."""
RPC_S = 2.0
ENDING_S = 0.3
"""How long after its end etcd may still confirm a lease."""
WORK_PER_S = 60


class Timeline:
    """What happens in one process, in order. While it is paused, everything waits. When it ends, that is dropped."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.life, self.is_paused, self.last_at = 0, False, 0.0
        self.waiting: list[Callable[[], None]] = []

    def after(self, delay_s: float, do: Callable[[], None]) -> None:
        life = self.life

        def step() -> None:
            if life != self.life:
                return
            if self.is_paused:
                self.waiting.append(step)
            else:
                do()

        self.world.after(delay_s, step)

    def soon(self, do: Callable[[], None]) -> None:
        """Do it after all earlier messages."""
        self.last_at = max(self.last_at, self.world.now + self.world.random.uniform(0, MESSAGE_S))
        self.after(self.last_at - self.world.now, do)

    def end(self) -> None:
        self.life += 1
        self.is_paused, self.waiting = False, []

    def resume(self) -> None:
        """Execute again, beginning with all events of the pause."""
        self.is_paused = False
        waiting, self.waiting = self.waiting, []
        for step in waiting:
            step()


@dataclass(slots=True, eq=False)
class Tail:
    """An established watch."""

    number: int
    position: int
    told_at: float = 0.0


class Process:
    """A process that follows docs/internals/peers-protocol.md."""

    def __init__(
        self, host: Host, identifier: str, *, standby: bool = False, process: ProcessId | None = None, port: int = 0
    ) -> None:
        self.host, self.identifier, self.standby = host, identifier, standby
        self.id = process or ProcessId(pid=next(host.world.numbers), start_ticks=1)
        self.services = (
            Location(scope="", service_name="Shop", host_name=host.name, port=port or self.id.pid, use_tls=False),
        )
        self.timeline = Timeline(host.world)
        self.is_alive, self.has_left, self.has_joined = True, False, False
        self.work_s: float | None = None
        """How long its work goes on after it is asked to stop; None: any time."""
        self.connection = 0
        self.refusals: list[str] = []
        self.token = self.last_token = 0
        self.until = 0.0
        self.stopped = 0
        """The last term whose work has ended."""
        self.timeline.after(host.rules.refresh_interval_s, self._send_alive)

    def __repr__(self) -> str:
        return f"{self.identifier}@{self.host.name} with token {self.token} until {self.until}"

    def believes(self) -> bool:
        """Return whether it leads, as far as it knows."""
        executes = self.is_alive and not self.timeline.is_paused and not self.has_left
        return executes and self.token not in {0, self.stopped} and self.host.clock() < self.until

    def connect(self) -> None:
        """Connect to the daemon, and join."""
        if self.has_left:
            return
        if not self.host.has_daemon:
            self.timeline.after(0.02, self.connect)
            return
        self.connection = next(self.host.world.numbers)
        self.host.connections[self.connection] = self
        self.send(JoinRequested(number=self.connection, group=GROUP, peer=self.peer(), services=self.services))

    def peer(self) -> PeerRecord:
        machine, boot = self.host.name, self.host.rules.boot
        since = self.host.world.now
        return PeerRecord(
            identifier=self.identifier, standby=self.standby, machine=machine, boot=boot, process=self.id, since=since
        )

    def send(self, event: Event) -> None:
        """Send a message to the daemon, if there is a connection."""
        if self.connection in self.host.connections:
            self.host.daemon.soon(partial(self.host.on, event))

    def hear(self, connection: int, effect: Effect) -> None:
        """Handle a message of the daemon."""
        if connection != self.connection:
            return
        match effect:
            case JoinAccepted():
                self.has_joined = True
            case LeadershipStatus(token=token, until=until):
                self.token, self.until = token, until
                self.last_token = max(token, self.last_token)
                if token and token == self.stopped:
                    # The daemon may have ended before it knew.
                    self.send(StoppedLeading(number=connection, token=token))
            case StopLeading(token=token) if token == self.token:
                work_s = self.host.world.random.uniform(0, WORK_S) if self.work_s is None else self.work_s
                self.timeline.after(work_s, partial(self._stop, token))
            case JoinRefused(reason=reason):
                self.refusals.append(reason)
                self.lose_connection(connection, after_s=1.0)
            case ForgetMember():
                self.lose_connection(connection)

    def lose_connection(self, number: int, *, after_s: float = 0.0) -> None:
        """Lose the connection, and connect again. The daemon may hear of both in any order."""
        if self.is_alive and number == self.connection != 0:
            self.connection, self.has_joined = 0, False
            self.timeline.after(after_s, self.connect)
            if self.host.connections.pop(number, None):
                # After all messages that were sent over the connection.
                delay_s = self.host.world.random.uniform(MESSAGE_S, 4 * MESSAGE_S)
                self.host.daemon.after(delay_s, partial(self.host.on, PeerDisconnected(number=number)))

    def change(self, *, standby: bool) -> None:
        if self.is_alive and not self.timeline.is_paused:
            self.standby = standby
            self.send(PeerUpdated(number=self.connection, peer=self.peer()))

    def leave(self) -> None:
        if self.is_alive and not self.timeline.is_paused:
            self.has_left, self.token = True, 0
            self.send(LeaveRequested(number=self.connection))

    def resign(self, why: str) -> None:
        """End the work of the term without having been asked."""
        self.stopped = self.token
        self.send(StoppedLeading(number=self.connection, token=self.token, why=why))

    def kill(self) -> None:
        """End the process."""
        if self.is_alive:
            self.is_alive = False
            self.timeline.end()
            number, host = self.connection, self.host
            host.connections.pop(number, None)
            events = [
                PeerDisconnected(number=number),
                *(PeerProcessEnded(number=each) for each in host.watched.get(self.id, ())),
            ]
            host.world.random.shuffle(events)
            for event in events:
                host.daemon.soon(partial(host.on, event))

    def pause(self) -> None:
        self.timeline.is_paused = self.is_alive

    def resume(self) -> None:
        self.timeline.resume()

    def _stop(self, token: int) -> None:
        self.stopped = token
        self.send(StoppedLeading(number=self.connection, token=token))

    def _send_alive(self) -> None:
        if self.has_joined:
            self.send(HeartbeatReceived(number=self.connection))
        self.timeline.after(self.host.rules.refresh_interval_s / self.host.rate, self._send_alive)


class Host:
    """A host with its peers daemon, which has a successor soon after its end."""

    def __init__(self, world: World, name: str, rate: float) -> None:
        self.world, self.name, self.rate = world, name, rate
        self.is_cut = self.is_noisy = False
        self.delays_s: tuple[float, float] | None = None
        """Those of each request to etcd, and of its answer; None: any short ones."""
        self.saved_lease = 0
        self.boots = 0
        self.daemon = Timeline(world)
        self.connections: dict[int, Process] = {}
        self.work: Counter[int] = Counter()
        """How many timers and requests the daemon has had in each second."""
        self.answers: list[tuple[str, str]] = []
        """For each request to hand over, the new leader, or the kind of failure and its reason."""
        self.tail: Tail | None = None
        self._boot()

    def _boot(self) -> None:
        self.boots += 1
        self.began_at, self.uptime_s = self.world.now, self.world.random.uniform(1, 1000)
        self.rules = SessionSettings(boot=f"{self.name}-{self.boots}", ttl_s=self.world.ttl_s)
        self._start_daemon()

    def clock(self) -> float:
        return self.uptime_s + (self.world.now - self.began_at) * self.rate

    def _start_daemon(self) -> None:
        self.has_daemon, self.wake_number = True, 0
        self.watched: dict[ProcessId, list[int]] = {}
        self.under_way: set[int] = set()
        self.state = session.create_session(now=self.clock(), lease=self.saved_lease)
        self.on(ClockAdvanced())

    # Faults

    def kill_daemon(self) -> None:
        """End the daemon. Its requests to etcd may still take effect."""
        if not self.has_daemon:
            return
        self.has_daemon, self.tail = False, None
        self.daemon.end()
        connected, self.connections = self.connections, {}
        for number, process in connected.items():
            process.timeline.soon(partial(process.lose_connection, number))
        self.daemon.after(self.world.random.uniform(0.01, START_S), self._start_daemon)

    def reboot(self) -> None:
        """Lose power, and boot again."""
        for process in self.world.processes:
            if process.host is self:
                process.kill()
        self.kill_daemon()
        self.daemon.end()
        self.daemon.after(self.world.random.uniform(0.5, 2.0), self._boot)

    def pause(self) -> None:
        self.daemon.is_paused = True

    def resume(self) -> None:
        self.daemon.resume()

    def cut(self) -> None:
        """Lose the network."""
        self.is_cut = True
        self.break_watch()

    def break_watch(self) -> None:
        """Lose the connection to etcd, which the daemon notices some time later."""
        if self.tail is not None:
            failed = ListOrWatchFailed(number=self.tail.number, reason="broken")
            self.tail = None
            self.daemon.after(self.world.random.uniform(0, RPC_S), partial(self.on, failed))

    # The daemon

    def on(self, event: Event) -> None:
        if not self.has_daemon:
            return
        now = self.clock()
        self.state, effects = session.decide(self.state, event, now, self.rules)
        self.saved_lease = 0 if self.state.lease is None else self.state.lease.number
        second = int(self.world.now)
        self.work[second] += isinstance(event, ClockAdvanced) + sum(isinstance(each, Request) for each in effects)
        assert self.work[second] <= WORK_PER_S, "too busy"
        for effect in effects:
            self._perform(effect)
        wake_at = session.compute_next_deadline(self.state, self.rules)
        assert wake_at > now, "a timer is due again and again"
        self.wake_number += 1
        self.daemon.after((wake_at - now) / self.rate + 1e-6, partial(self._wake, self.wake_number))

    def _wake(self, number: int) -> None:
        if number == self.wake_number:
            self.on(ClockAdvanced())

    def _perform(self, effect: Effect) -> None:
        store = self.world.store
        match effect:
            case GrantLease(ttl_s=ttl_s):
                self._ask(
                    lambda: LeaseConfirmed(lease=store.grant(ttl_s), ttl_s=ttl_s),
                    LeaseRequestFailed(reason="no answer"),
                )
            case KeepLeaseAlive(lease=lease):
                self._ask(partial(self._keep_alive, lease), LeaseRequestFailed(reason="no answer"))
            case ListAllKeys(number=number) | ListKeysForConsistencyCheck(number=number):
                self.tail = None if isinstance(effect, ListAllKeys) else self.tail
                answer = KeysListed if isinstance(effect, ListAllKeys) else KeysListedForConsistencyCheck
                self._ask(partial(self._list, answer, number), ListOrWatchFailed(number=number, reason="no answer"))
            case WatchKeys(number=number):
                self.tail = None
                self._ask(partial(self._watch, effect), ListOrWatchFailed(number=number, reason="no answer"))
            case ChangeStore(number=number):
                self._ask(partial(self._transact, effect), TransactionFailed(number=number, reason="no answer"))
            case WatchProcess(number=number, process=process):
                self.watched.setdefault(process, []).append(number)
                if not any(each.id == process and each.is_alive for each in self.world.processes):
                    self.daemon.soon(partial(self.on, PeerProcessEnded(number=number)))
            case AnswerHandOver():
                self.answers.append((effect.kind or effect.to, effect.reason))
            case _ if not isinstance(effect, GroupChanged) and effect.number in self.connections:
                member = self.connections[effect.number]
                member.timeline.soon(partial(member.hear, effect.number, effect))

    # Requests to etcd

    def _ask(self, do: Callable[[], Event], failed: Event) -> None:
        """Send a request. The world's fate decides whether it takes effect, and whether it is answered."""
        world, number, limit_s = self.world, next(self.world.numbers), self.rules.refresh_interval_s
        there_s, back_s = world.fate(self, limit_s)
        boots, era = self.boots, world.era

        def answer(event: Event) -> None:
            if number in self.under_way:
                self.under_way.remove(number)
                is_lost = self.is_cut or world.store.is_away or era != world.era
                if isinstance(event, KeyChangesReceived) and (is_lost or self.state.revision + 1 < world.store.oldest):
                    event = failed
                elif (
                    isinstance(event, KeyChangesReceived)
                    and event.number == self.state.follower.list_or_watch_request_id
                ):
                    self.tail = Tail(event.number, self.state.revision + 1)
                self.on(event)
                world.spread()

        def take_effect() -> None:
            if world.store.is_away or (self.is_cut and boots == self.boots):
                return
            event = do()
            world.spread()
            if not self.is_cut:
                self.daemon.after(back_s, partial(answer, event))

        self.under_way.add(number)
        self.daemon.after(limit_s, partial(answer, failed))
        world.after(there_s, take_effect)

    def _keep_alive(self, lease: int) -> Event:
        is_held = self.world.store.keep_alive(lease)
        if not is_held and self.world.now < self.world.just_ended.get(lease, -inf) + ENDING_S:
            # https://github.com/etcd-io/etcd/issues/14758
            self.world.confirmed_late += 1
            is_held = True
        return LeaseConfirmed(lease=lease, ttl_s=self.rules.ttl_s) if is_held else LeaseGone(lease=lease)

    def _list(self, answer: type[KeysListed | KeysListedForConsistencyCheck], number: int) -> Event:
        return answer(number=number, listing=self.world.store.listing(keys.GROUP_KEYS_PREFIX))

    def _watch(self, watch: WatchKeys) -> Event:
        if watch.from_revision < self.world.store.oldest:
            return ListOrWatchFailed(number=watch.number, reason="compacted")
        return KeyChangesReceived(number=watch.number, batch=WatchBatch(revision=self.world.store.revision))

    def _transact(self, change: ChangeStore) -> Event:
        succeeded = self.world.store.transact(change)
        if succeeded is None:
            return TransactionFailed(number=change.number, reason="the lease is gone")
        return TransactionFinished(number=change.number, has_succeeded=succeeded, revision=self.world.store.revision)

    def hear(self, batch: WatchBatch) -> None:
        """Let the watch deliver a batch, after its earlier ones."""
        tail, world = self.tail, self.world
        assert tail is not None
        events = tuple(each for each in batch.events if each.key.startswith(keys.GROUP_KEYS_PREFIX))
        if events:
            lag_s = world.random.uniform(0.001, 1.0 if self.is_noisy else 0.01)
            tail.told_at = max(tail.told_at, world.now + lag_s)
            event: Any = KeyChangesReceived(
                number=tail.number, batch=WatchBatch(revision=batch.revision, events=events)
            )
            self.daemon.after(tail.told_at - world.now, lambda: self.on(event) if self.tail is tail else None)

    def hand_over(self, to: str) -> None:
        """Have an operator ask the leader to hand over."""
        asked = HandOverRequested(number=0, group=GROUP, to=to, requester="an operator")
        self.daemon.soon(partial(self.on, asked))
