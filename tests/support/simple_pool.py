"""Clients, balancers and members of a pool, on a fake clock and fake connections.

Real are the client's router, lender and slots, the balancer's queues with their pools, and the member's load, gate and
pace of reports. This module stands in for gRPC, for the gateway's HTTP, and for the threads.
"""

import heapq
import math
import random
from collections import Counter, deque
from concurrent.futures import Future
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest

from quaestor_actors.adapters.balancing import queues
from quaestor_actors.client import (
    BACKGROUND,
    ClientError,
    host_calls,
    lending,
    queue_link,
    retries,
    routing,
    service_watch,
    slots,
)
from quaestor_actors.client.connections import ChannelPool
from quaestor_actors.core.balancing import live_view
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.load_schedule import DEFAULT_REPORT_INTERVAL_MS
from quaestor_actors.core.balancing.timing import TICK_S
from quaestor_actors.core.balancing.traffic import SharesChanged, TrafficTracker
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.spec import BalancerSpec, ServiceSpec
from quaestor_actors.rpc.load_reporting_pb2 import LoadReportRequest
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceResponse, SlotResponse
from quaestor_actors.worker import ServiceLoad, gate, reporter
from quaestor_actors.worker.load import get_gate

WAY_S = 0.001
"""The time of each message."""
MAX_TRIES = 3
WORK, POLL = "/A/Work", "/A/Poll"

Code, State = grpc.StatusCode, grpc.ChannelConnectivity


class Lane:
    """A thread or an event loop. While it is held up, its work waits in order."""

    def __init__(self, world):
        self.world, self.held_until, self.is_dead, self._work = world, 0.0, False, deque()

    def call_later(self, seconds, function, *arguments):
        self.world.at(self.world.now + seconds, self._arrive, partial(function, *arguments))

    def call_soon_threadsafe(self, function, *arguments):
        self.call_later(0, function, *arguments)

    def hold(self, seconds):
        self.held_until = max(self.held_until, self.world.now + seconds)
        self.world.at(self.held_until, self._run)

    def _arrive(self, function):
        self._work.append(function)
        self._run()

    def _run(self):
        while self._work and self.world.now >= self.held_until and not self.is_dead:
            self._work.popleft()()


class Member:
    """It ignores cancellation, and finishes the work of a client that has left."""

    def __init__(self, world, port, capacity):
        self.world, self.port, self.capacity, self.lane = world, port, capacity, Lane(world)
        self.load = ServiceLoad(request_capacity=capacity, clock=lambda: world.now)
        self.load.reports_orca = True
        self.gate = get_gate(self.load)
        self.gate.queued_services.update(world.services)
        self.running, self.present = [], []
        self.began_at, self.is_broken = -math.inf, False
        """A broken member fails the real work at once, and answers the calls that take no time."""
        self.release, self.crashes_at_work = "", False
        self.failures_in_a_row = Counter()
        """By service, as the callers see them: a deadline is one, and the answer to a cancelled call is unknown."""
        self.failures_by_caller = Counter()
        """Likewise, by service and caller."""

    def register(self, service):
        location = Location(scope="", service_name=service, host_name="m", port=self.port)
        return Registration(location=location, incarnation=1, release=self.release)

    def receive(self, call, reply):
        visit = SimpleNamespace(call=call, reply=reply)
        visit.wake = partial(self._begin, visit)
        self.present.append(visit)
        self.load.start_request()
        if not self.world.has_sdk or self.gate.enter(visit.wake):
            self._begin(visit)
        else:
            self.world.gated.append((self.world.now, call))

    def forget(self, call):
        """Learn that a client has left. Only a call that waits at the gate ends by that."""
        for visit in [each for each in self.present if each.call is call and each not in self.running]:
            self._end(visit)

    def kill(self):
        self.lane.is_dead = True
        for visit in self.present:
            visit.call.lost_members += 1
            visit.reply(Code.UNAVAILABLE, "Socket closed")

    def _begin(self, visit):
        self.running.append(visit)
        self.began_at = self.world.now
        visit.call.starts.append(self.began_at)
        if len(self.running) > self.capacity:
            self.world.overfilled.append((self.began_at, [each.call for each in self.running]))
        if visit.call.effect == "crash" or (self.crashes_at_work and visit.call.work_s):
            self.lane.call_later(visit.call.work_s, self.world.supervisor.crash, self)
            return
        self.is_broken |= visit.call.effect == "spoil"
        visit.call.has_met_broken = visit.is_broken = self.is_broken and visit.call.work_s > 0
        self.lane.call_later(0 if visit.is_broken else visit.call.work_s, self._finish, visit)

    def _finish(self, visit):
        self.running.remove(visit)
        has_failed = visit.call.fails or visit.is_broken
        (self.load.add_failure if has_failed else self.load.add_answer)()
        self._end(visit)
        visit.reply(Code.INTERNAL if has_failed else Code.OK, "")

    def _end(self, visit):
        self.present.remove(visit)
        self.load.end_request()
        if self.world.has_sdk:
            self.gate.leave(visit.wake)

    def answer_poll(self, deliver):
        load = reporter.find_load({"": self.load}, "", LoadReportRequest())
        deliver(reporter.add_oldest(load.report(), load))

    def report_to(self, deliver):
        """Send reports at the SDK's pace."""
        turns = count()

        def poll(turn):
            if turn == wake.turn:
                if (report := pacer.poll()) is not None:
                    deliver(report)
                wake(pacer.next_poll_s() + 1e-9)

        def wake(after_s=0.0):
            wake.turn = next(turns)
            self.lane.call_later(after_s, poll, wake.turn)

        pacer = reporter.Pacer(self.load, min_interval_ms=DEFAULT_REPORT_INTERVAL_MS, keep_alive_s=30, wake=wake)
        self.load.on_change(pacer.on_change)
        wake()


class Balancer:
    def __init__(self, world):
        self.world, self.lane, self.wires, self.view = world, Lane(world), [], live_view.LiveView()
        settings = {"has_queue": True, "request_capacity": world.capacity, "bad_input_s": world.bad_input_s}
        services = tuple(ServiceSpec(name=each, order=world.order, **settings) for each in world.services)
        spec = BalancerSpec(host_name="b", port=1, services=services)
        self.traffic = TrafficTracker(lambda key: spec.find_service(key[1]))
        self.queues = queues.ServiceQueues(
            spec,
            view=lambda: self.view,
            traffic=self.traffic,
            on_client=bool,
            on_demand=world.on_demand,
            on_poll_news=bool,
            on_traffic=self._publish,
            on_ended=lambda _, calls: world.counted.extend(calls),
            poll_load=self._poll,
            post=self.lane.call_soon_threadsafe,
        )
        self._apply(live_view.LocationListReplaced(registrations=()))
        for member in world.registered:
            self.add(member)
        self._tick()

    def add(self, member):
        for registration in map(member.register, self.world.services):
            self._apply(live_view.LocationsAddedOrRemoved(added=(registration,)))
            self._apply(live_view.HealthChanged(registration=registration, health=Health.SERVING, detail=""))
            self.traffic.track_member(registration, is_usable=True, is_new=False, now=self.world.now)
            if self.world.has_sdk:
                member.report_to(partial(self._carry, registration))
            else:
                report = self.traffic.estimate_load(registration.location)
                self._apply(live_view.LoadReported(registration=registration, report=report))

    def remove(self, member):
        locations = tuple(member.register(each).location for each in self.world.services)
        self._apply(live_view.LocationsAddedOrRemoved(removed=locations))
        for registration in map(member.register, self.world.services):
            self._publish(self.traffic.forget_member(registration, now=self.world.now))

    def lose(self, member):
        """Find that a member cannot be reached, although it stays registered."""
        for registration in map(member.register, self.world.services):
            self._apply(live_view.HealthChanged(registration=registration, health=Health.UNREACHABLE, detail=""))
            self._publish(self.traffic.forget_member(registration, now=self.world.now))

    def answer_poll(self, service):
        answer = PollServiceResponse(has_queue=True, is_cut_off=live_view.is_cut_off(self.view, ("", service)))
        for entry in live_view.list_usable(self.view, ("", service)):
            answer.members.add(host_name="m", port=entry.registration.location.port)
        return answer

    def kill(self):
        self.lane.is_dead = True
        for wire in self.wires:
            wire.end(Code.UNAVAILABLE, "")

    def _apply(self, event):
        self.view, effects = live_view.decide(self.view, event, now=self.world.now)
        if effects:
            self.queues.update_members([("", each) for each in self.world.services])

    def _publish(self, effects):
        self.queues.update_members([each.service for each in effects if isinstance(each, SharesChanged)])

    def _poll(self, location):
        for member in [each for each in self.world.members if each.port == location.port]:
            registration = member.register(location.service_name)
            member.lane.call_later(WAY_S, member.answer_poll, partial(self._carry, registration))

    def _carry(self, registration, response):
        stats = response.server_stats
        report = LoadReport(
            request_capacity=stats.request_capacity,
            current_requests=stats.current_requests,
            started_requests=response.started_requests,
            failed_requests=response.failed_requests,
            answered_requests=response.answered_requests,
            load_id=response.load_id,
            oldest_request=(response.oldest_method, response.oldest_seconds),
        )
        self.world.reports.call_later(WAY_S, self.lane.call_soon_threadsafe, self._record, registration, report)

    def _record(self, registration, report):
        self._publish(self.traffic.record_load_report(registration.location, report, now=self.world.now))
        self._apply(live_view.LoadReported(registration=registration, report=report))
        self.queues.record_load(registration.location, report)

    def _tick(self):
        self.queues.tick()
        self._publish(self.traffic.advance(self.world.now))
        self.lane.call_later(self.world.tick_s, self._tick)


class Wire:
    """A `TakeSlots` stream. It is the balancer's end, and `client_end` is the other."""

    peer, unsent = "ipv4:client:1", 0

    def __init__(self, channel, on_response, on_end):
        client, balancer = channel[0].client, channel[0].world.balancers[channel[0].address]
        there, back = client.ways[channel[0].address]
        self._to_client = partial(client.travel, back, client.reader.call_soon_threadsafe)
        self._on_response, self._on_end, self.has_ended = on_response, on_end, False
        to_balancer = partial(client.travel, there, balancer.lane.call_soon_threadsafe, self._deliver)

        def send(request):
            client.pings += not request.call and not request.service_name
            to_balancer(request.SerializeToString())

        self.client_end = SimpleNamespace(send=send, put=send, flush=lambda: None, cancel=partial(to_balancer, None))
        if balancer.lane.is_dead:
            self.end(Code.UNAVAILABLE, "")
        else:
            balancer.wires.append(self)
            self.read(partial(balancer.queues.handle, self))

    def _deliver(self, raw):
        self._listener(raw)

    def read(self, listener):
        self._listener = listener

    def send(self, raw):
        if not self.has_ended:
            self._to_client(self._on_response, self.client_end, SlotResponse.FromString(raw))

    def end(self, code, _details):
        if not self.has_ended:
            self.has_ended = True
            self._to_client(self._on_end, self.client_end, code)


class Channel(SimpleNamespace):
    def check_connectivity_state(self, _try_to_connect):
        world = self.world
        if (balancer := world.balancers.get(self.address)) is not None:
            lanes = balancer.lane, *self.client.ways[self.address]
            is_up = not balancer.lane.is_dead and all(world.now >= each.held_until for each in lanes)
            state = State.READY if is_up else State.TRANSIENT_FAILURE
        elif world.now < self.client.cut_until or self.address in world.unreachable:
            state = self.client.cut_state
        else:
            state = State.READY if world.find_member(self.address) else State.TRANSIENT_FAILURE
        return state.value[0]

    def unary_unary(self, *_, **__):
        """Stand in for `ReportLoad`. These members know of their queue already."""
        (answered := Future()).set_result(None)
        return lambda *_, **__: answered

    unary_stream = unary_unary

    def poll(self, request, timeout):
        """Stand in for `PollService.future` of a balancer's stub."""
        there, back = self.client.ways[self.address]
        balancer, call = self.world.balancers[self.address], Future()

        def end(code, answer=None):
            if not call.done():
                call.code = lambda: code
                call.set_result(answer)

        def answer():
            reply = partial(end, Code.OK, balancer.answer_poll(request.service_name))
            back.call_later(WAY_S, self.client.reader.call_soon_threadsafe, reply)

        there.call_later(WAY_S, balancer.lane.call_soon_threadsafe, answer)
        self.client.reader.call_later(timeout, end, Code.DEADLINE_EXCEEDED)
        return call


class Client:
    """An asyncio program on a host of its own. `reader` stands for the threads beside its loop."""

    def __init__(self, world):
        self.world, self.loop, self.reader = world, Lane(world), Lane(world)
        self.cut_until, self.cut_state = 0.0, State.CONNECTING
        self.ways = {address: (Lane(world), Lane(world)) for address in world.balancers}
        """To each balancer, and back. As with TCP, a partition only holds the messages up."""
        self.pings = 0
        self.distance_s, self._arrivals = 0.0, {}
        """What each of its messages and calls takes longer, in each direction."""
        connect = partial(Channel, world=world, client=self)
        watches = service_watch.Watches(tuple(world.balancers), credentials=None, timeout_s=1.0, scope="")
        watches.loop = self.loop

        def connect_balancer(address):
            channel = connect(address=address)
            return channel, SimpleNamespace(PollService=SimpleNamespace(future=channel.poll))

        watches.connections = ChannelPool(connect_balancer, idle_s=math.inf)
        members = ChannelPool(lambda location: connect(address=location.address), idle_s=math.inf)
        self.routers = {
            each: routing.Router(each, watches, members, stick_s=0, may_skip_balancer=True, is_background=False)
            for each in world.services
        }
        self.lenders = {each: lending.Lender(each, watches) for each in world.services}
        self.learn_members()

    def travel(self, way, function, *arguments):
        """No message overtakes another when the distance shrinks."""
        self._arrivals[way] = max(self._arrivals.get(way, 0.0), self.world.now + (WAY_S + self.distance_s))
        self.world.at(self._arrivals[way], way._arrive, partial(function, *arguments))

    def kill(self):
        self.loop.is_dead = self.reader.is_dead = True
        for router in self.routers.values():
            if (stream := router.watch.slots.link._stream) is not None:
                stream.wire.cancel()
        for call in [each for each in self.world.calls if each.client is self and not each.ends]:
            call.is_killed = True
            call.ends.append((self.world.now, Code.CANCELLED))
        self.world.clients[self.world.clients.index(self)] = Client(self.world)

    def learn_members(self):
        answer = PollServiceResponse(has_queue=True)
        for member in self.world.registered:
            answer.members.add(host_name="m", port=member.port, capacity=member.capacity, has_gate=self.world.has_sdk)
        for router in self.routers.values():
            router.watch.state = service_watch.WatchState.CURRENT
            router.watch.picker.update(answer, (), self.world.now)


class Call:
    """A call that takes the steps of a channel.

    With `reads_s` it is a stream: it is not repeated once it has begun, and its caller reads for so long after its end.
    """

    caller, is_killed = "", False

    def __init__(self, client, service, *, work_s, timeout_s=None, fails=False, is_background=False, **options):
        self.client, self.service, self.work_s, self.fails = client, service, work_s, fails
        self.world, self.router, self.is_background = client.world, client.routers[service], is_background
        self.method, self.reads_s = options.pop("method", WORK), options.pop("reads_s", None)
        self.has_met_broken, self.is_cancelled, self.lost_members = False, False, 0
        self.is_idempotent = options.pop("is_idempotent", False)
        self.effect, data, size = options.pop("effect", ""), options.pop("data", None), options.pop("size", None)
        self.tries = self._begin(timeout_s, **options)
        self.tries.size = size
        self.tries.set_request(data)
        self.began_at, self.deadline = self.tries.began_at, self.tries.deadline
        self.starts, self.ends, self.error = [], [], ""
        self._attempt = self._turn = None
        self.freed_at = math.inf
        """When its client has last given a slot back."""
        self.world.calls.append(self)
        self._route()

    def _begin(self, timeout_s):
        metadata = [BACKGROUND] * self.is_background
        return retries.CallTries(
            self.router.budget,
            max_tries=MAX_TRIES,
            timeout_s=timeout_s,
            method=self.method,
            metadata=metadata,
            is_idempotent=self.is_idempotent,
        )

    @property
    def may_repeat(self):
        return self.is_idempotent and self.reads_s is None

    @property
    def way_s(self):
        return WAY_S + self.client.distance_s

    def __repr__(self):
        client = self.world.clients.index(self.client) if self.client in self.world.clients else "dead"
        return f"<call of client {client} at {self.began_at:.3f}: began {self.starts}, ended {self.ends}>"

    def cancel(self):
        self.is_cancelled |= not self.ends
        if self.client.loop.is_dead:
            return
        if self._attempt is not None:
            self._leave_member()
        elif not self.ends:
            self._turn = None
            self._steps.close()
            self.ends.append((self.world.now, Code.CANCELLED))

    def _leave_member(self):
        self._leave(self._attempt, Code.CANCELLED)

    def _leave(self, attempt, code):
        if not attempt.is_followed:
            self._on_status(attempt, code, "")
        elif attempt is self._attempt and not self.ends:
            self.router.leave(attempt, has_answer=False)
            self.ends.append((self.world.now, code))

    def _route(self):
        self._steps = self.router.route(self.tries)
        self._advance(self._turn)

    def _advance(self, turn):
        if turn is not self._turn:
            return
        self._turn = turn = object()
        try:
            wait = next(self._steps)
        except StopIteration as stop:
            self._send(stop.value)
        except ClientError as error:
            self.ends.append((self.world.now, error.code()))
            self.error = error.details()
        else:
            self.client.loop.call_later(wait.seconds + 1e-9, self._advance, turn)
            if wait.until is not None:
                wait.until(partial(self.client.loop.call_soon_threadsafe, self._advance, turn))

    def _send(self, attempt):
        self._attempt, location = attempt, attempt.connection.location
        reply = partial(self.client.loop.call_later, self.way_s + (self.reads_s or 0), self._on_status, attempt)
        self.client.loop.call_later(self.deadline - self.world.now, self._leave, attempt, Code.DEADLINE_EXCEEDED)

        def arrive():
            if (member := self.world.find_member(location.address)) is None or self.world.now < self.client.cut_until:
                reply(Code.UNAVAILABLE, f"failed to connect to all addresses; last error: {location.address}: refused")
            else:
                member.receive(self, reply)

        self.world.at(self.world.now + self.way_s, arrive)

    def _on_status(self, attempt, code, details):
        if attempt is not self._attempt:
            return
        self._attempt, location = None, attempt.connection.location
        if member := self.world.find_member(location.address):
            member.lane.call_later(WAY_S, member.forget, self)
        is_late = code is Code.OK and self.ends and self.ends[0][1] is Code.DEADLINE_EXCEEDED
        self._count_at(location, Code.DEADLINE_EXCEEDED if is_late else code)
        self.freed_at = self.world.now
        status = attempt.read_status(SimpleNamespace(code=lambda: code, details=lambda: details))
        self.error = status.details
        self.tries.can_repeat &= self.reads_s is None or not self.starts
        self.router.end(attempt, status, is_repeated=(is_repeated := self.tries.should_retry(status, location)))
        if is_repeated:
            self._route()
        elif not self.ends:
            self.ends.append((self.world.now, status.code))

    def _count_at(self, location, code):
        if member := self.world.find_member(location.address):
            has_failed, own = (
                code in {Code.INTERNAL, Code.DEADLINE_EXCEEDED},
                (self.service, self.caller or self.client),
            )
            member.failures_in_a_row[self.service] += has_failed
            member.failures_by_caller[own] += has_failed
            if code is Code.OK:
                del member.failures_by_caller[own]
            if code is Code.OK and self.work_s:
                del member.failures_in_a_row[self.service]


class Request(Call):
    """A POST of one of a gateway's callers, or without `caller` the block of a `slot`.

    Its timeout ends only the wait, and it keeps its slot until the member is done.
    """

    may_repeat = False

    def _begin(self, timeout_s, caller=""):
        self.caller, self.lender = caller, self.client.lenders[self.service]
        return self.lender.begin(timeout_s, method=self.method, caller=caller)

    def _route(self):
        self._steps = self.lender._find_slot(self.tries, is_background=self.is_background)
        self._advance(self._turn)

    def _leave_member(self):
        """The caller is gone, but the gateway stays."""
        self.tries.left_s = self.world.now - self.began_at
        self.lender.watch.slots.report_caller_left(self.tries)

    def _send(self, loan):
        self._attempt, location = loan, loan.member.location
        reply = partial(self.client.loop.call_later, self.way_s, self._on_status, loan)

        def arrive():
            if (member := self.world.find_member(location.address)) is None or self.world.now < self.client.cut_until:
                reply(None, "no connection")
            else:
                member.receive(self, reply)

        self.world.at(self.world.now + self.way_s, arrive)

    def _on_status(self, loan, code, _details):
        self._attempt, location = None, loan.member.location
        self._count_at(location, code)
        if code is None and not self.is_cancelled:
            self.tries.failed[location], self.tries.wait_reason = None, "no connection"
            self.lender.take_back(loan, End.UNREACHED, is_repeated=True)
            self._route()
            return
        if code is None:
            end, code = End.WITHDRAWN, Code.CANCELLED
        elif code is Code.OK:
            end, code = (End.UNREAD, Code.CANCELLED) if self.is_cancelled else (End.ANSWERED, code)
        else:
            loan.ticket.is_cut = code is Code.UNAVAILABLE and not loan.ticket.overrun
            end, code = (End.EXPIRED_RUNNING, Code.DEADLINE_EXCEEDED) if loan.ticket.overrun else (End.FAILED, code)
        self.error = loan.ticket.overrun
        self.lender.take_back(loan, end)
        self.ends.append((self.world.now, code))


class World:
    tick_s, bad_input_s = TICK_S, ServiceSpec(name="").bad_input_s

    def __init__(self, *, members, capacity, has_sdk, services, balancers, clients, order="firstCome"):
        self.now, self._events, self._numbers, self._ports = 100.0, [], count(), count(1)
        self.capacity, self.has_sdk, self.services, self.order = capacity, has_sdk, "AB"[:services], order
        self.calls, self.overfilled, self.gated, self.counted = [], [], [], []
        self.unreachable = set()
        """The addresses of the members to which no client gets a connection."""
        self.reports = Lane(self)
        """Load reports pass it, so they can be late."""
        self._sizes = members, balancers, clients

    @contextmanager
    def running(self):
        members, balancers, clients = self._sizes
        with pytest.MonkeyPatch.context() as patch:
            for module in (lending, queue_link, queues, retries, routing, slots):
                patch.setattr(module, "time", SimpleNamespace(monotonic=lambda: self.now, time=lambda: self.now))
            for module in (gate, reporter):
                patch.setattr(module, "monotonic", lambda: self.now)
            patch.setattr(queue_link, "SlotStream", lambda *arguments: Wire(*arguments).client_end)
            patch.setattr(queues, "random", random.Random(0))
            patch.setattr(host_calls, "SHARED_MEMORY_DIRECTORY", Path("/dev/null"))
            self.members = [Member(self, next(self._ports), self.capacity) for _ in range(members)]
            self.balancers = {f"b:{number}": Balancer(self) for number in range(balancers)}
            self.clients = [Client(self) for _ in range(clients)]
            self.run(1)
            try:
                yield self
            finally:
                for call in self.calls:
                    call.cancel()

    @property
    def registered(self):
        return self.members

    def on_demand(self, _service):
        """These members have no supervisor."""

    def at(self, time, function, *arguments):
        heapq.heappush(self._events, (time, next(self._numbers), function, arguments))

    def run(self, seconds, check=bool):
        """Call `check` whenever all events of a moment are done."""
        end = self.now + seconds
        while self._events[0][0] <= end:
            time, _, function, arguments = heapq.heappop(self._events)
            self.now = max(self.now, time)
            function(*arguments)
            if self._events[0][0] > self.now:
                check()
        self.now = end

    def check_once(self):
        for call in self.calls:
            assert len(call.starts) <= min(MAX_TRIES, 1 + call.lost_members * call.may_repeat), f"{call} ran too often"

    def check_capacity(self, outages):
        """The one excuse is a partition: clients at different balancers cannot know of each other's calls."""
        for at, calls in self.overfilled:
            assert not self.has_sdk, f"a member has run more calls than its capacity: {calls}"
            began_at = min(max(start for start in each.starts if start <= at) for each in calls)
            is_parted = outages.touch(began_at, at) and len({each.client for each in calls}) > 1
            assert is_parted, f"a member was sent too many calls: {calls}"

    def find_member(self, address):
        return next((each for each in self.members if address == f"m:{each.port}"), None)

    def replace_member(self, number):
        old, new = self.members[number], Member(self, next(self._ports), self.capacity)
        self.members[number] = new
        old.kill()
        for balancer in self.balancers.values():
            balancer.lane.call_later(5 * WAY_S, balancer.remove, old)
            balancer.lane.call_later(10 * WAY_S, balancer.add, new)
        for client in self.clients:
            client.reader.call_later(20 * WAY_S, client.learn_members)

    def kill_balancer(self, address, *, for_s):
        if not self.balancers[address].lane.is_dead:
            self.balancers[address].kill()
            self.at(self.now + for_s, lambda: self.balancers.update({address: Balancer(self)}))
