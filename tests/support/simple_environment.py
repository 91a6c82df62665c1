"""The outside world of the actors in a simple tree, without threads, sockets and real time."""

from __future__ import annotations

import asyncio
import signal
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from support.memory_store import MemoryStore
from support.simple_traffic import SimpleTraffic

from quaestor_actors.actors.environment import ActorEnvironment
from quaestor_actors.adapters.balancing.balancer import BalancerServer, BalancerStatus, LocationStatus, Notice
from quaestor_actors.adapters.balancing.frontend import FrontendState
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.store_thread import StoreRequestExecutor, StoreThread
from quaestor_actors.adapters.health.grpc_health import HealthReport, HealthTarget, HealthTiming, HealthWatch
from quaestor_actors.adapters.health.idleness import IdlenessPoller, IdlenessTarget
from quaestor_actors.adapters.machine.descriptors import DescriptorSet, PollableQueue
from quaestor_actors.adapters.machine.heartbeat import Heartbeat
from quaestor_actors.adapters.machine.path_watch import PathWatch
from quaestor_actors.adapters.machine.timer import Timer
from quaestor_actors.adapters.members import fencing_watchdog, output_relay, start_prerequisites
from quaestor_actors.adapters.members.fencing_watchdog import FloatingMemberKiller
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.output.file_watch import OneShotFileWatch
from quaestor_actors.adapters.records.host_faults import find_host_faults
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.balancing.live_view import (
    LiveLocation,
    LiveView,
    LocationOffered,
    OfferStatus,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.objections import PublishedLocations, count_calls, find_objection
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery, LocationCallCounts, ServiceAddress
from quaestor_actors.core.pool_question import PoolAnswer, PoolQuestion
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.registry.registrar import Event
from quaestor_actors.core.registry.store_keys import LeaseOwner
from quaestor_actors.core.spec import AgentSpec, BalancerSpec, Slot
from quaestor_actors.core.store import Store
from quaestor_actors.core.store_requests import StoreRequest
from quaestor_actors.core.xds.clients import Rejection, XdsClient, XdsRejected
from quaestor_actors.errors import SpawnError
from quaestor_actors.testing.clock import FakeClock
from quaestor_actors.testing.probe import FakeProbe
from quaestor_actors.testing.processes import FakeProcess, FakeProcesses

Target = tuple[str, int]

_MAILBOXES = count(3_000_000)


class FakeMailbox:
    """A mailbox whose descriptor is a number."""

    def __init__(self) -> None:
        self.fd = next(_MAILBOXES)
        self._items: deque[Any] = deque()

    @property
    def is_readable(self) -> bool:
        return bool(self._items)

    def post(self, item: Any) -> None:
        self._items.append(item)

    def drain(self) -> list[Any]:
        taken, self._items = list(self._items), deque()
        return taken

    def close(self) -> None:
        """There is no descriptor."""


class FakeDescriptors:
    """Has each descriptor watched by itself: they are only numbers."""

    def __init__(self) -> None:
        self.fds_to_watch: dict[int, None] = {}

    def add(self, descriptor: int) -> None:
        self.fds_to_watch[descriptor] = None

    def remove(self, descriptor: int) -> None:
        del self.fds_to_watch[descriptor]

    def list_readable(self, found: Iterable[int]) -> list[int]:
        return list(found)


class NoFileWatch:
    """A machine without inotify: supervisors have to look for changes."""

    fd = None

    def watch_file(self, _path: Path) -> None:
        """Watch nothing."""


class FakePathWatch(FakeMailbox):
    """Reports only the changes that a test posts."""

    def renew(self, _patterns: Iterable[str]) -> bool:
        return not self.drain()


class FakeHeartbeat:
    """The heartbeat of an actor that never beats, so that it gets pings; unless `do_actors_beat` is set."""

    def __init__(self, world: World, timeout_s: float) -> None:
        self._world = world
        self._timeout_s = timeout_s
        self._timer = world.clock.timer()
        self.fd = self._timer.fd

    def renew(self, now: float) -> None:
        self._timer.set(None if self._world.do_actors_beat else now + self._timeout_s)

    def close(self) -> None:
        self._timer.set(None)


class FakeLoop:
    """Runs callbacks at once, instead of soon on the thread of an event loop."""

    def __init__(self, **_: Any) -> None:
        self.is_running = False

    def start(self) -> None:
        self.is_running = True

    def stop(self) -> None:
        self.is_running = False

    def post(self, callback: Callable[[], None]) -> None:
        callback()

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> None:
        try:
            coroutine.send(None)
        except StopIteration:
            return
        raise RuntimeError("a coroutine must not wait here")


class SeenProcesses(FakeProcesses):
    """Processes that report when a supervisor searches for them, and before it signals a live one.

    They start only where the machine has what their agent needs.
    """

    def __init__(self, clock: FakeClock, lacking: Mapping[str, str]) -> None:
        super().__init__(clock)
        self._lacking = lacking
        self.on_signal: Callable[[FakeProcess, signal.Signals], None] = lambda _process, _number: None
        self.on_look: Callable[[], None] = lambda: None
        self.environments: dict[str, Mapping[str, str]] = {}
        """What each member has inherited at its last start, by its name."""
        self.arguments: dict[str, Any] = {}

    def signal_group(self, watched: WatchedProcess, number: signal.Signals) -> None:
        if (process := self._get_process(watched)).is_alive:
            self.on_signal(process, number)
        super().signal_group(watched, number)

    def spawn(self, spec: AgentSpec | LaunchSpec, **how: Any) -> WatchedProcess:
        if fault := self._lacking.get(spec.agent_type):
            raise SpawnError(fault)
        name = how["member"].split()[-3]
        self.environments[name], self.arguments[name] = how["environment"], spec.arguments
        return super().spawn(spec, **how)

    def find_tagged(self, prefix: str) -> dict[ProcessId, str]:
        self.on_look()
        return super().find_tagged(prefix)


class WorldProbe(HealthWatch[Target]):
    """The health checks of one prober, with the results that the world sets."""

    def __init__(self, world: World, timing: HealthTiming, on_report: Callable[[HealthReport[Target]], None]) -> None:
        self._world = world
        self._health_timing = timing
        self._tell = on_report
        self._targets: dict[Target, HealthTarget] = {}
        self._seen: dict[Target, Health] = {}
        self.probe = FakeProbe[Target](on_report=self._reported, by_default=self._truth)
        world.probes.append(self)

    def add(self, key: Target, target: HealthTarget) -> None:
        self._targets[key] = target
        self._seen.pop(key, None)
        self.probe.add(key)

    def remove(self, key: Target) -> None:
        self.probe.remove(key)

    async def close(self) -> None:
        await self.probe.close()

    def _reported(self, key: Target, health: Health, detail: str) -> None:
        self._tell(HealthReport(key=key, health=health, detail=detail, services=()))

    def _truth(self, key: Target) -> Health | None:
        target, processes = self._targets[key], self._world.processes
        port = int(target.address.rpartition(":")[2])
        if target.process is None:
            process = processes.listener(port)
        else:
            process = next((each for each in processes.alive if (each.id, each.port) == (target.process, port)), None)
        if process is None:
            return Health.UNREACHABLE
        if not process.hangs:
            self._seen[key] = self._world.health_of(process)
            return self._seen[key]
        # It does not answer. Its last health counts until a check reaches its deadline.
        patience_s = self._health_timing.heartbeat_interval_s + self._health_timing.response_timeout_s
        deadline = self._world.hung_at[process.start_ticks] + patience_s
        if self._world.clock.now() >= deadline:
            return Health.TIMEOUT
        self._world.stop_clock_at(deadline)
        return self._seen.get(key)


class WorldIdleness:
    """Reports a member as idle unless the world has requests running."""

    def __init__(self, world: World, on_idle: Callable[[Target, str], None]) -> None:
        self._world = world
        self._on_idle = on_idle
        self._asked: dict[Target, tuple[int, float]] = {}
        world.idleness.append(self)

    def add(self, key: Target, target: IdlenessTarget) -> None:
        self._asked[key] = int(target.address.rpartition(":")[2]), self._world.clock.now() + target.delay_s

    def remove(self, key: Target) -> None:
        self._asked.pop(key, None)

    def check(self) -> None:
        for key, (port, due_at) in list(self._asked.items()):
            process = self._world.processes.listener(port)
            if self._world.clock.now() < due_at:
                self._world.stop_clock_at(due_at)
            elif process is None or process.start_ticks not in self._world.busy:
                del self._asked[key]
                self._on_idle(key, "no request is running")


class DirectLink:
    """A StoreThread without a thread: it performs each effect of the registrar at once."""

    def __init__(
        self,
        world: World,
        stores: Sequence[Store],
        *,
        prefix: str,
        owner: LeaseOwner | None,
        on_event: Callable[[Event], None],
        on_crash: Callable[[BaseException], None],
    ) -> None:
        self._world = world
        self._work = StoreRequestExecutor(stores, prefix=prefix, owner=owner, on_event=on_event)
        self._crash = on_crash
        self._tasks: set[asyncio.Task[None]] = set()
        world.links.append(self)

    def start(self) -> None:
        """There is no thread."""

    def perform(self, effect: StoreRequest) -> None:
        self._world.loop.call_soon(lambda: self._work.start_request(SimpleNamespace(spawn=self._spawn), effect))
        self._world.run_loop()

    def spawn(self, _work: object) -> None:
        """Leave out the watch of the database's size, which needs a real etcd."""

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._world.loop.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        closing = self._world.loop.create_task(self._work.close())
        self._world.run_loop()
        assert closing.done()

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._crash(error)


class RecordingBalancer:
    """Remembers its registrations, and serves no clients."""

    def __init__(
        self,
        world: World,
        spec: BalancerSpec,
        *,
        on_notice: Callable[[Notice], None],
        number: int,
        **_: Any,
    ) -> None:
        self.known: dict[Location, Registration] = {}
        self._has_registrations = False
        self.clients: tuple[XdsClient, ...] = ()
        self._withholds: Callable[[Registration], bool] = lambda each: world.withholds(number, each)
        self.traffic = world.make_traffic()
        self.looks = 0
        self.answer_pool: Callable[[PoolQuestion], PoolAnswer] = lambda _: PoolAnswer()
        self._clock = world.clock
        self._spec = spec
        self.places = SimpleNamespace(list_standings=tuple, end_round=lambda *_, **__: [])
        self._on_notice = on_notice
        world.balancers.append(self)

    def start(self) -> int:
        return self._spec.port

    def list_xds_clients(self) -> tuple[XdsClient, ...]:
        return self.clients

    def reject(self, client: XdsClient, rejection: Rejection) -> None:
        self._on_notice(XdsRejected(client=client, rejection=rejection))

    def await_threads(self) -> None:
        """This balancer has no threads."""

    def measure_queues(self) -> tuple[()]:
        return ()

    def ask_pools(self, question: PoolQuestion) -> tuple[PoolAnswer, ...]:
        return (self.answer_pool(question),)

    def report_services(self, **_: object) -> list[object]:
        return []

    def list_unused_addresses(self) -> frozenset[str]:
        return frozenset(
            each.registration.location.address for each in self.build_status().locations if each.errors.ejection
        )

    def build_status(self, addresses: frozenset[str] | None = None) -> BalancerStatus:
        """Every location is offered."""
        locations = (
            LocationStatus(
                registration=each,
                status=OfferStatus.OFFERED,
                reason="",
                report=None,
                load=0.5,
                handed_out=0,
                report_age_s=None,
            )
            for each in self.known.values()
            if addresses is None or each.location.address in addresses
        )
        return BalancerStatus(
            host_name=self._spec.host_name,
            port=self._spec.port,
            state=FrontendState.SERVING,
            requests_answered=0,
            locations=tuple(locations),
        )

    def set_registrations(self, registrations: Iterable[Registration]) -> None:
        self.known.clear()
        self.change_registrations(added=registrations, removed=())

    def change_registrations(self, *, added: Iterable[Registration], removed: Iterable[Location]) -> None:
        self._has_registrations = True
        for location in removed:
            del self.known[location]
        for registration in added:
            self.known[registration.location] = registration
            self._on_notice(LocationOffered(registration=registration))
        self.follow_traffic()

    def follow_traffic(self) -> None:
        if self.traffic is not None:
            self.traffic.track_member(self.known, self._clock.now())

    def count_calls(self, places: Sequence[ServiceAddress]) -> tuple[LocationCallCounts, ...]:
        self.follow_traffic()
        if self.traffic is None:
            return ()
        return count_calls(self._view(lambda _: False), places, self.traffic.counts, lambda counts: counts)

    def find_objections(self, questions: Iterable[IsSuccessorOfferedQuery]) -> tuple[str, ...]:
        """Every location is offered, unless `World.withholds` says otherwise, or the registry has not spoken yet."""
        self.looks += 1
        return tuple(
            find_objection(self._view(self._withholds), question, PublishedLocations())
            if self._has_registrations
            else "has not checked all locations since its start"
            for question in questions
        )

    def _view(self, withholds: Callable[[Registration], bool]) -> LiveView:
        entries: dict[tuple[str, str], dict[Location, LiveLocation]] = {}
        for location, registration in self.known.items():
            entry = LiveLocation(registration=registration).with_health(Health.SERVING, "")
            report = LoadReport(request_capacity=0 if withholds(registration) else 1, current_requests=0)
            entries.setdefault((location.scope, location.service_name), {})[location] = entry.with_load_report(
                report, now=0
            )
        return LiveView(services=dict(entries))

    def drain(self, grace_s: float) -> None:
        """There are no clients."""

    def stop(self) -> None:
        self.known.clear()


class SharedStore(MemoryStore):
    """A shared store: it stays open when one of its users closes it."""

    async def close(self) -> None:
        """Stay open for the other users."""


class Marked:
    """Ends processes by their marks."""

    def __init__(self, world: World, directory: Path) -> None:
        self._world = world
        self._directory = directory

    def kill_members(self, agents: Iterable[str], must_stop: Callable[[Slot], bool]) -> dict[ProcessId, Slot]:
        ended = {}
        for process in self._world.processes.alive:
            for agent in agents:
                mark = f"{self._directory}/{agent}.json {agent}/"
                if process.tag.startswith(mark):
                    slot = Slot(agent, int(process.tag.removeprefix(mark).partition(" ")[0]))
                    if must_stop(slot):
                        ended[process.id] = slot
                        self._world.processes.send(process, signal.SIGKILL)
        return ended


@dataclass
class World:
    """The state of the simulated machine, and its observers."""

    clock: FakeClock = field(default_factory=FakeClock)
    healths: dict[int, Health] = field(default_factory=dict)
    """The health of processes, by their start; others have `usual_health`."""
    usual_health: Health = Health.SERVING
    busy: set[int] = field(default_factory=set)
    """Processes with running requests, by their start."""
    hung_at: dict[int, float] = field(default_factory=dict)
    probes: list[WorldProbe] = field(default_factory=list)
    idleness: list[WorldIdleness] = field(default_factory=list)
    balancers: list[RecordingBalancer] = field(default_factory=list)
    withholds: Callable[[int, Registration], bool] = lambda _frontend, _registration: False
    make_traffic: Callable[[], SimpleTraffic | None] = lambda: None
    """For each new balancer; None: there are no calls."""
    links: list[DirectLink] = field(default_factory=list)
    mailboxes: list[FakeMailbox] = field(default_factory=list)
    waited_s: dict[int, float] = field(default_factory=dict)
    """How long members have waited for a processor, by pid."""
    lacking: dict[str, str] = field(default_factory=dict)
    """Missing requirements for a start, by agent."""

    def __post_init__(self) -> None:
        self.processes = SeenProcesses(self.clock, self.lacking)
        self.store = SharedStore(self.clock.now)
        self.loop = asyncio.new_event_loop()
        self.do_actors_beat = False
        self._stops: set[float] = set()
        # Leases in memory end by the simulated clock.
        self.loop.time = self.clock.now  # type: ignore[method-assign]

    def stop_clock_at(self, at: float) -> None:
        """Have the observers look at this time."""
        if at not in self._stops:
            self._stops.add(at)
            self.clock.timer().set(at)

    def health_of(self, process: FakeProcess) -> Health:
        return self.healths.get(process.start_ticks, self.usual_health)

    def look(self) -> None:
        """Let all observers check the present state."""
        for each in (*self.probes, *self.idleness):
            (each.probe if isinstance(each, WorldProbe) else each).check()

    def readable(self) -> set[int]:
        """Return all descriptors that are readable now."""
        now = self.clock.now()
        ready = {timer.fd for timer in self.clock._timers if timer.at is not None and timer.at <= now}
        ready.update(mailbox.fd for mailbox in self.mailboxes if mailbox.is_readable)
        ready.update(fd for fd, process in self.processes._processes_by_pidfd.items() if process.ending is not None)
        return ready

    def _new_mailbox(self) -> FakeMailbox:
        self.mailboxes.append(FakeMailbox())
        return self.mailboxes[-1]

    def _new_path_watch(self) -> FakePathWatch:
        self.mailboxes.append(watch := FakePathWatch())
        return watch

    def _start_warden(self) -> WatchedProcess:
        return self.processes.watch_child(self.processes.start("warden").pid)

    def run_loop(self) -> None:
        """Run the event loop until no task can continue."""
        while True:
            self.loop.call_soon(self.loop.stop)
            self.loop.run_forever()
            if not self.loop._ready:  # type: ignore[attr-defined]
                return

    def close(self) -> None:
        for link in self.links:
            link.stop()
        self.loop.close()

    def substitutes(self) -> Mapping[Any, Callable[..., Any]]:
        """The replacements for the adapters that actors create."""
        return {
            Timer: lambda **_: self.clock.timer(),
            DescriptorSet: FakeDescriptors,
            OneShotFileWatch: NoFileWatch,
            Heartbeat: partial(FakeHeartbeat, self),
            PathWatch: self._new_path_watch,
            start_prerequisites.describe_missing_prerequisite: lambda spec: self.lacking.get(spec.agent_type, ""),
            EtcdStore: lambda *_, **__: self.store,
            output_relay.open_relay: lambda _: None,
            output_relay.adopt_relay: lambda *_: None,
            output_relay.find_readers: dict,
            find_host_faults: lambda _: {},
            FloatingMemberKiller: partial(Marked, self),
            fencing_watchdog.ensure_watchdog: lambda _: self._start_warden(),
            PollableQueue: self._new_mailbox,
            LoopThread: FakeLoop,
            HealthWatch: lambda timing, on_report, **_: WorldProbe(self, timing, on_report),
            IdlenessPoller: lambda loop, on_idle: WorldIdleness(self, on_idle),  # noqa: ARG005 - by name
            StoreThread: partial(DirectLink, self),
            BalancerServer: partial(RecordingBalancer, self),
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class SimpleOutside(ActorEnvironment):
    """An outside world with replaced adapters."""

    substitutes: Mapping[Any, Callable[..., Any]]

    def create_adapter(self, adapter: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        return self.substitutes[adapter](*args, **kwargs)
