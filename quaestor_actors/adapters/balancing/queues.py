"""Serves `TakeSlots`, the method by which clients use the queues of services.

It translates between the messages and `core.balancing.pool`, which decides. A request takes the path `_handle`,
`_apply`, `_tell`, and `_grant` then sends what the pool has decided. All that happens on the thread that receives the
request, so a freed slot reaches the next call without a turn of the event loop.
"""

from __future__ import annotations

import math
import random
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice
from typing import assert_never
from urllib.parse import unquote
from weakref import WeakValueDictionary

import grpc
from google.protobuf.message import DecodeError

from quaestor_actors.adapters.balancing.methods import NOT_KNOWN_DETAILS, UNDECODABLE_REQUEST_DETAILS
from quaestor_actors.adapters.balancing.streams import Stream
from quaestor_actors.core.balancing.call_record import CallRecord
from quaestor_actors.core.balancing.call_result import REPEATED, CallResult
from quaestor_actors.core.balancing.calls import Call, Client, Outcome
from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.live_view import (
    LiveView,
    ServiceKey,
    get_service_key,
    is_cut_off,
    is_service_known,
    list_usable,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.pace import MemberPace
from quaestor_actors.core.balancing.pool import (
    AskForPing,
    Disconnect,
    EndPassingOn,
    Grant,
    Judge,
    Load,
    Offer,
    Overrun,
    PollLoad,
    Pool,
    Refuse,
    Result,
)
from quaestor_actors.core.balancing.service_health import PoolState
from quaestor_actors.core.balancing.supervisors import Supervisors
from quaestor_actors.core.balancing.traffic import ClientReport, TrafficEffect, TrafficTracker, name_client
from quaestor_actors.core.location import Location, QueueLength
from quaestor_actors.core.pool_question import PoolAnswer, PoolQuestion
from quaestor_actors.core.service_report import Holder
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest, SlotResponse

MAX_STREAMS = 2_000
MAX_CALLS_PER_STREAM = 250_000
"""Also the most responses that it may leave unread."""
MAX_NAME_CHARS = 200
"""Of a client, a caller or a method."""
MAX_HOLDERS = 1_000
RETURN_S = 1.5
"""Within so long, the clients of an earlier balancer have told a new one of their calls."""

_RESULTS = frozenset(CallResult)
_OUTCOMES = {SlotRequest.End.Value(each.name): each for each in Outcome}
_PING_WANTED = SlotResponse(wants_ping=True).SerializeToString()
_PASSING_ON_ENDS = SlotResponse(ends_passing_on=True).SerializeToString()
_ENDING = grpc.StatusCode.UNAVAILABLE, "the balancer is ending"

_Status = tuple[grpc.StatusCode, str]


@dataclass(slots=True)
class _Queue:
    service: str
    pool: Pool
    supervisors: Supervisors
    locations: dict[str, Location] = field(default_factory=dict)
    """Those that the service has, by address."""
    has_served: bool = False
    is_cut_off: bool = False
    told_obstacle: str = ""

    @property
    def pong(self) -> bytes:
        response = SlotResponse(takes_receipts=True, is_cut_off=self.is_cut_off, obstacle=self.pool.obstacle)
        return response.SerializeToString()


class ServiceQueues:
    """The pools of the services that have a queue. The owner calls `tick` every `TICK_S` while `needs_ticks`."""

    def __init__(  # noqa: PLR0913 - its ways to the owner
        self,
        spec: BalancerSpec,
        *,
        view: Callable[[], LiveView],
        traffic: TrafficTracker,
        on_client: Callable[[], None],
        on_traffic: Callable[[Iterable[TrafficEffect]], None],
        on_ended: Callable[[str, Sequence[CallRecord]], None],
        on_demand: Callable[[str], None],
        poll_load: Callable[[Location], None],
        post: Callable[[Callable[[], None]], None],
    ) -> None:
        """`post` brings a function to the owner's loop, on which all callbacks but `on_ended` run."""
        self._view, self._traffic, self._post, self._on_ended = view, traffic, post, on_ended
        self._on_client, self._on_traffic, self._poll_load = on_client, on_traffic, poll_load
        loads = WeakValueDictionary[tuple[str, int], Load]()
        self._on_demand, self._is_bypassed = on_demand, spec.xds is not None or spec.dns is not None
        self._started_at = time.monotonic()
        self._queues: dict[str, _Queue] = {}
        pools: list[Pool] = []
        for service in (each for each in spec.services if each.has_queue):
            pools.append(pool := Pool(loads, max_waiting=service.max_waiting_calls))
            pool.neighbours = pools
            self._queues[service.name] = _Queue(service.name, pool, Supervisors(pool, service.request_capacity or 1))
        self._lock = threading.Lock()
        self._streams: dict[Client, tuple[Stream, _Queue]] = {}
        self._is_closed = False

    def serve(self, stream: Stream) -> None:
        client = Client(network=name_client(stream.peer, "queue"))
        stream.read(partial(self._handle, stream, client))

    def update_members(self, services: Iterable[ServiceKey]) -> None:
        for service in services:
            if (queue := self._find_queue(service)) is not None:
                view, traffic, shares = self._view(), self._traffic, self._traffic.find_shares(service)
                # One that is too busy to report may have a stuck call, so the pool must not forget it.
                known = view.services.get(service, {})
                busy = {at: 0.0 for at, each in known.items() if each.busy_candidate is not None}
                usable = [each.registration.location for each in list_usable(view, service)]
                shares = busy | {at: shares.get(at, 1.0) for at in usable}
                offers = {
                    at.address: Offer(
                        traffic.estimate_load(at).request_capacity, share, traffic.find_load_report(at), at in busy
                    )
                    for at, share in shares.items()
                }
                with self._lock:
                    queue.locations = {each.address: each for each in known}
                    if queue.is_cut_off != is_cut_off(view, service):
                        queue.is_cut_off = not queue.is_cut_off
                        self._tell_all(queue)
                    queue.pool.set_members(offers, now=time.monotonic())
                    self._grant(queue)

    def record_load(self, location: Location, report: LoadReport) -> None:
        if (queue := self._find_queue(get_service_key(location))) is not None:
            with self._lock:
                queue.pool.record_load(location.address, report, now=time.monotonic())
                self._grant(queue)

    def answer(self, question: PoolQuestion) -> tuple[PoolAnswer, ...]:
        """Return the answer of each queue that the members of an agent serve."""
        answers = []
        for queue in filter(None, map(self._queues.get, question["services"])):
            with self._lock:
                answer = queue.supervisors.answer(question, now := time.monotonic())
                self._grant(queue)
            is_known = now >= self._started_at + RETURN_S and not self._is_closed
            answers.append(replace(answer, is_known=is_known, is_bypassed=self._is_bypassed))
        return tuple(answers)

    def has_served(self, service: ServiceKey) -> bool:
        """Return whether the clients of a service have come to this balancer for their slots."""
        return (queue := self._find_queue(service)) is not None and queue.has_served

    def is_full(self, location: Location) -> bool:
        if (queue := self._find_queue(get_service_key(location))) is None:
            return False
        with self._lock:
            member = queue.pool.members.get(location.address)
            return member is not None and len(member.held) >= max(1, member.slots)

    @property
    def needs_ticks(self) -> bool:
        return any(queue.pool.needs_ticks for queue in self._queues.values())

    def tick(self) -> None:
        for queue in self._queues.values():
            with self._lock:
                queue.pool.tick(now=time.monotonic())
                has_new_demand = queue.supervisors.tick(time.monotonic())
                self._grant(queue)
            if has_new_demand:
                self._on_demand(queue.service)
            self._judge(queue)

    def close(self) -> None:
        """End all streams, and give no more slots."""
        with self._lock:
            self._is_closed = True
            for queue in self._queues.values():
                queue.pool.set_members({}, now=time.monotonic())
            for client in list(self._streams):
                self._end(client, _ENDING, may_resume=True)

    def measure(self) -> tuple[QueueLength, ...]:
        with self._lock:
            waiting = ((name, queue.pool.waiting) for name, queue in self._queues.items())
            return tuple((name, len(calls), calls.measure_oldest_s(time.monotonic())) for name, calls in waiting)

    def describe(self, *, only_active: bool = False) -> dict[str, PoolState]:
        with self._lock:
            queues = (each for each in self._queues.values() if each.pool.needs_ticks or not only_active)
            return {each.service: each.pool.describe(time.monotonic()) for each in queues}

    def list_holders(self, service: str) -> tuple[Holder, ...]:
        if (queue := self._queues.get(service)) is None:
            return ()
        with self._lock:
            return tuple(islice(queue.pool.list_holders(time.monotonic()), MAX_HOLDERS))

    def list_calls(self, service: str) -> list[CallRecord]:
        """Return the calls at members, and the first of those that wait. Any thread may ask."""
        if (queue := self._queues.get(service)) is None:
            return []
        with self._lock:
            calls = islice(queue.pool.list_calls(time.monotonic()), MAX_HOLDERS)
            return [each._replace(at=time.time(), service=service) for each in calls]

    def measure_member(self, location: Location) -> tuple[MemberPace, int] | None:
        """Return its pace, and the slots of the service. None if it has no queue."""
        if (queue := self._find_queue(get_service_key(location))) is None:
            return None
        with self._lock:
            now = time.monotonic()
            return queue.pool.measure_member(location.address, now), queue.pool.describe(now).slots

    def _judge(self, queue: _Queue) -> None:
        """Pass the calls that have ended to ejection. Its verdict comes by `update_members`, which takes the lock."""
        with self._lock:
            if not (results := queue.pool.collect_results()):
                return
        for result in results:
            if (location := queue.locations.get(result.address)) is not None:
                self._on_traffic(_record(self._traffic, location, result, time.monotonic()))
        with self._lock:
            queue.pool.resume(results)
            self._grant(queue)

    def _handle(self, stream: Stream, client: Client, raw: bytes | None) -> None:
        """Handle a message, or the end of the requests."""
        with self._lock:
            status: _Status | None = grpc.StatusCode.OK, ""
            if raw is not None and not stream.has_ended:
                try:
                    status = self._apply(stream, client, SlotRequest.FromString(raw))
                except DecodeError:
                    status = grpc.StatusCode.INVALID_ARGUMENT, UNDECODABLE_REQUEST_DETAILS
            if status is not None and client in self._streams:
                self._end(client, status)
            elif status is not None:
                stream.end(*status)

    def _apply(self, stream: Stream, client: Client, request: SlotRequest) -> _Status | None:
        """Return the status if the stream must end."""
        if client not in self._streams and (refusal := self._admit(stream, client, request)) is not None:
            return refusal
        if max(len(client.calls), stream.unsent) > MAX_CALLS_PER_STREAM:
            reason = f"the stream has more than {MAX_CALLS_PER_STREAM} calls, or unread responses"
            return grpc.StatusCode.RESOURCE_EXHAUSTED, reason
        queue, now = self._streams[client][1], time.monotonic()
        queue.pool.hear(client)
        if request.call:
            _tell(queue.pool, client, request, now)
        elif request.is_moving:
            self._end(client, (grpc.StatusCode.OK, ""), may_resume=True)
        elif request.result in _RESULTS:
            queue.pool.count(_parse_call(client, request, now), CallResult(request.result), now=now)
        else:
            stream.send(queue.pong)
        self._grant(queue)
        return None

    def _admit(self, stream: Stream, client: Client, first: SlotRequest) -> _Status | None:
        view, service = self._view(), (first.scope, first.service_name)
        if self._is_closed:
            return _ENDING
        if len(self._streams) >= MAX_STREAMS:
            return grpc.StatusCode.RESOURCE_EXHAUSTED, f"{MAX_STREAMS} clients use the queues already"
        if (queue := self._find_queue(service)) is None:
            reason = f"the service {service[1][:100]!r} has no queue; set `queue: true` in loadBalancerConfig.services"
            return grpc.StatusCode.FAILED_PRECONDITION, reason
        if not is_service_known(view, service) and not list_usable(view, service):
            return grpc.StatusCode.UNAVAILABLE, NOT_KNOWN_DETAILS
        client.sends_receipts, client.name = first.sends_receipts, _describe_client(first.client_name, stream.peer)
        queue.pool.connect(client, is_resumed=first.is_resumed, now=time.monotonic())
        self._streams[client], queue.has_served = (stream, queue), True
        self._post(self._on_client)
        return None

    def _end(self, client: Client, status: _Status, *, may_resume: bool = False) -> None:
        stream, queue = self._streams.pop(client)
        stream.end(*status)
        queue.pool.disconnect(client, may_resume=may_resume, now=time.monotonic())
        self._grant(queue)

    def _tell_all(self, queue: _Queue) -> None:
        queue.told_obstacle = queue.pool.obstacle
        for client in queue.pool.clients:
            self._streams[client][0].send(queue.pong)

    def _grant(self, queue: _Queue) -> None:  # noqa: C901, PLR0912 - a table
        if queue.told_obstacle != queue.pool.obstacle:
            self._tell_all(queue)
        for effect in queue.pool.grant(random.random, now=time.monotonic()):
            match effect:
                case Grant(call):
                    self._streams[call.client][0].send(_encode_grant(effect))
                case EndPassingOn(client):
                    self._streams[client][0].send(_PASSING_ON_ENDS)
                case Refuse(call, reason):
                    refusal = SlotResponse(call=call.number, refusal=reason)
                    self._streams[call.client][0].send(refusal.SerializeToString())
                case Overrun(call, reason):
                    overrun = SlotResponse(call=call.number, overrun=reason)
                    self._streams[call.client][0].send(overrun.SerializeToString())
                case AskForPing(client):
                    self._streams[client][0].send(_PING_WANTED)
                case Disconnect(client, reason):
                    self._streams.pop(client)[0].end(grpc.StatusCode.UNAVAILABLE, reason)
                case PollLoad(address):
                    if (location := queue.locations.get(address)) is not None:
                        self._post(partial(self._poll_load, location))
                case Judge():
                    self._post(partial(self._judge, queue))
                case _:
                    assert_never(effect)
        # After the grants, which must not wait for it.
        if ended := queue.pool.collect_ended():
            self._on_ended(queue.service, [each._replace(at=time.time(), service=queue.service) for each in ended])

    def _find_queue(self, service: ServiceKey) -> _Queue | None:
        return self._queues.get(build_resource_name(*service))


def _tell(pool: Pool, client: Client, request: SlotRequest, now: float) -> None:
    if request.runs_at and not request.end:
        pool.hold(_parse_call(client, request, now), request.runs_at, now=now)
    elif not request.end:
        pool.enter(_parse_call(client, request, now), now=now)
    elif (call := client.calls.get(request.call)) is not None:
        result = request.result if request.result == REPEATED or request.result in _RESULTS else ""
        pool.end(call, _OUTCOMES.get(request.end, Outcome.ABANDONED), result=result, now=now)
    if request.end and request.avoid:
        pool.avoid(client, request.avoid, now=now)
    if request.next_call and (call := client.calls.get(request.next_call)) is not None:
        pool.pass_on(call, request.runs_at, now=now)


def _parse_call(client: Client, request: SlotRequest, now: float) -> Call:
    began_at = now - request.waited_ms / 1000
    deadline = began_at + (request.timeout_ms / 1000 or math.inf)
    return Call(
        client=client,
        number=request.call,
        began_at=began_at,
        place=request.place if request.HasField("place") and math.isfinite(request.place) else None,
        deadline=deadline,
        caller_name=request.caller[:MAX_NAME_CHARS],
        method=request.method[:MAX_NAME_CHARS],
        id=request.request_id[:MAX_NAME_CHARS] or f"{random.getrandbits(64):016x}",
        size=request.size if request.HasField("size") else None,
        worked_s=min(request.worked_ms, request.waited_ms) / 1000,
        is_background=request.is_background,
        avoided=set(request.avoid),
    )


def _describe_client(name: str, peer: str) -> str:
    """`peer` is gRPC's, such as `ipv4:10.0.0.7:41234`."""
    return f"{name[:MAX_NAME_CHARS] or 'a client'} at {unquote(peer).partition(':')[2]}"


def _encode_grant(grant: Grant) -> bytes:
    call = grant.call
    return SlotResponse(
        call=call.number,
        address=grant.address,
        use_by_ms=math.ceil((call.lapses_at - call.began_at) * 1000),
        wants_receipt=call.owes_receipt,
        pass_on_ms=round(call.grant_s * 1000) if grant.may_pass_on else 0,
    ).SerializeToString()


def _record(traffic: TrafficTracker, location: Location, result: Result, now: float) -> list[TrafficEffect]:
    has_failed = result.outcome is not Outcome.ANSWERED
    ended = {location: CallCounts(1, has_failed)}
    report = ClientReport(result.network, get_service_key(location), ended, {}, is_evidence=result.is_evidence)
    effects = traffic.record_client_report(report, now=now)
    # The deadline may have been too short, or the client's network at fault.
    if result.outcome is not Outcome.ABANDONED:
        effects += traffic.judge_streak(location, has_failed=has_failed, is_evidence=result.is_evidence, now=now)
    return effects
