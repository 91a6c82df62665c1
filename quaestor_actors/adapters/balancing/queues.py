"""Serves `TakeSlots`, the method by which clients use the queues of services.

`core.balancing.queue` decides which call gets which slot. Each stream has two threads, one that reads and one that
writes, so a client that hangs delays no other. A freed slot reaches the next call without a turn of the event loop.
"""

from __future__ import annotations

import math
import random
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from queue import SimpleQueue

import grpc

from quaestor_actors.adapters.balancing.methods import (
    NOT_KNOWN_DETAILS,
    UNDECODABLE_REQUEST_DETAILS,
    refuse_undecodable,
)
from quaestor_actors.core.balancing.live_view import (
    LiveView,
    ServiceKey,
    get_service_key,
    is_service_known,
    list_usable,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.queue import MAX_WAITING_CALLS, Call, CallQueue, Outcome
from quaestor_actors.core.balancing.traffic import TrafficTracker
from quaestor_actors.core.location import Location, QueueLength
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest, SlotResponse

MAX_STREAMS = 2_000
MAX_CALLS_PER_STREAM = 100_000
"""Also the most responses that it may leave unread."""
CLIENT_SILENCE_S = 3.0
"""After so long without a message, a client that has calls counts as hung, and loses them."""
IDLE_SILENCE_S = 60.0
"""The same for a client without calls, whose host may be gone."""
GATHERING_S = 0.3
"""How long a queue gives no slot after its clients have begun to come from another balancer.

Otherwise the first of them would get the slots that the others hold.
"""
TICK_S = 0.1

_OUTCOMES = {
    SlotRequest.ANSWERED: Outcome.ANSWERED,
    SlotRequest.FAILED: Outcome.FAILED,
    SlotRequest.ABANDONED: Outcome.ABANDONED,
}

_Status = tuple[grpc.StatusCode, str]


@dataclass(slots=True, eq=False)
class _Stream:
    service: ServiceKey
    calls: dict[int, Call] = field(default_factory=dict)
    outbox: SimpleQueue[SlotResponse | _Status] = field(default_factory=SimpleQueue)
    silent_ticks: int = 0
    """Counted in ticks, so that a pause of the balancer itself is not taken for the client's."""


class ServiceQueues:
    """The queues of the services that have one. The owner calls `tick` every `TICK_S` while there are clients."""

    def __init__(
        self,
        spec: BalancerSpec,
        *,
        view: Callable[[], LiveView],
        traffic: TrafficTracker,
        on_client: Callable[[], None],
    ) -> None:
        """`on_client` is called on the thread of each new stream."""
        self._view = view
        self._traffic = traffic
        self._on_client = on_client
        self._queues = {each.name: CallQueue() for each in spec.services if each.has_queue}
        self._lock = threading.Lock()
        self._stream_slots = threading.BoundedSemaphore(MAX_STREAMS)
        self._streams: set[_Stream] = set()
        self._owners: dict[Call, tuple[_Stream, int]] = {}

    def serve(self, requests: Iterator[SlotRequest], context: grpc.ServicerContext) -> Iterator[SlotResponse]:
        """Answer one stream, on its own thread."""
        if not self._stream_slots.acquire(blocking=False):
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, f"{MAX_STREAMS} clients use the queues already")
        try:
            yield from self._serve(requests, context)
        finally:
            self._stream_slots.release()

    def _serve(self, requests: Iterator[SlotRequest], context: grpc.ServicerContext) -> Iterator[SlotResponse]:
        if (first := next(requests, None)) is None:
            return
        refuse_undecodable(first, context)
        stream = _Stream((first.scope, first.service_name))
        if (refusal := self._admit(stream, is_resumed=first.is_resumed)) is not None:
            context.abort(*refusal)
        try:
            self._handle(stream, first)
            threading.Thread(target=self._read, args=(stream, requests), name="slots", daemon=True).start()
            while isinstance(message := stream.outbox.get(), SlotResponse):
                yield message
        finally:
            with self._lock:
                self._end(stream, (grpc.StatusCode.OK, ""))
        context.set_code(message[0])
        context.set_details(message[1])

    def update_members(self, services: Iterable[ServiceKey]) -> None:
        for service in services:
            if (queue := self._queues.get(build_resource_name(*service))) is not None:
                locations = [each.registration.location for each in list_usable(self._view(), service)]
                shares, estimate = self._traffic.find_shares(service), self._traffic.estimate_load
                members = {each.address: (estimate(each).request_capacity, shares.get(each, 1.0)) for each in locations}
                with self._lock:
                    added = queue.set_members(members)
                    for location in locations:
                        if location.address in added and (report := self._traffic.find_load_report(location)):
                            queue.record_load(location.address, report, now=time.monotonic())
                    self._grant(service)

    def record_load(self, location: Location, report: LoadReport) -> None:
        service = get_service_key(location)
        if (queue := self._queues.get(build_resource_name(*service))) is not None:
            with self._lock:
                queue.record_load(location.address, report, now=time.monotonic())
                self._grant(service)

    def tick(self) -> bool:
        """End the calls whose time is up and the streams of hung clients. Return whether any stream is left."""
        now = time.monotonic()
        with self._lock:
            for stream in list(self._streams):
                stream.silent_ticks += 1
                if stream.silent_ticks * TICK_S > (limit_s := CLIENT_SILENCE_S if stream.calls else IDLE_SILENCE_S):
                    self._end(stream, (grpc.StatusCode.UNAVAILABLE, f"the client has sent nothing for {limit_s:g} s"))
                for number in [number for number, call in stream.calls.items() if now >= call.deadline]:
                    if stream.calls[number].address is None:
                        stream.outbox.put(SlotResponse(call=number, refusal="its timeout has passed in the queue"))
                    self._leave(stream, number, Outcome.ABANDONED)
            for service in {each.service for each in self._streams}:
                self._grant(service)
            return bool(self._streams)

    def close(self) -> None:
        """End all streams, and give no more slots."""
        with self._lock:
            for queue in self._queues.values():
                queue.set_members({})
            for stream in list(self._streams):
                self._end(stream, (grpc.StatusCode.UNAVAILABLE, "the balancer is ending"))

    def measure(self) -> tuple[QueueLength, ...]:
        with self._lock:
            return tuple(
                (name, len(queue.waiting), time.monotonic() - queue.waiting[0].began_at if queue.waiting else 0.0)
                for name, queue in self._queues.items()
            )

    def _admit(self, stream: _Stream, *, is_resumed: bool) -> _Status | None:
        view, (scope, name) = self._view(), stream.service
        if build_resource_name(scope, name) not in self._queues:
            reason = f"the service {name[:100]!r} has no queue; set `queue: true` in loadBalancerConfig.services"
            return grpc.StatusCode.FAILED_PRECONDITION, reason
        if not is_service_known(view, stream.service) and not list_usable(view, stream.service):
            return grpc.StatusCode.UNAVAILABLE, NOT_KNOWN_DETAILS
        with self._lock:
            if is_resumed and all(each.service != stream.service for each in self._streams):
                self._get_queue(stream.service).paused_until = time.monotonic() + GATHERING_S
            self._streams.add(stream)
        self._on_client()
        return None

    def _read(self, stream: _Stream, requests: Iterator[object]) -> None:
        status = grpc.StatusCode.OK, ""
        # The error of a stream that is cancelled, or whose connection breaks.
        with suppress(grpc.RpcError):
            for request in requests:
                if not isinstance(request, SlotRequest):
                    status = grpc.StatusCode.INVALID_ARGUMENT, UNDECODABLE_REQUEST_DETAILS
                    break
                self._handle(stream, request)
        with self._lock:
            self._end(stream, status)

    def _handle(self, stream: _Stream, request: SlotRequest) -> None:
        with self._lock:
            if max(len(stream.calls), stream.outbox.qsize()) > MAX_CALLS_PER_STREAM:
                reason = f"the stream has more than {MAX_CALLS_PER_STREAM} calls, or unread responses"
                self._end(stream, (grpc.StatusCode.RESOURCE_EXHAUSTED, reason))
            if stream not in self._streams:
                return
            stream.silent_ticks = 0
            if not request.call:
                stream.outbox.put(SlotResponse())
                return
            if request.call in stream.calls:
                self._leave(stream, request.call, _OUTCOMES.get(request.end, Outcome.ABANDONED))
            if not request.end:
                self._enter(stream, request)
            self._grant(stream.service)

    def _enter(self, stream: _Stream, request: SlotRequest) -> None:
        queue, now = self._get_queue(stream.service), time.monotonic()
        began_at = now - request.waited_ms / 1000
        deadline = began_at + (request.timeout_ms / 1000 or math.inf)
        call = Call(began_at=began_at, deadline=deadline, avoided=frozenset(request.avoid))
        if request.runs_at:
            queue.hold(call, request.runs_at, now=now)
        elif not queue.enter(call, now=now):
            stream.outbox.put(SlotResponse(call=request.call, refusal=f"{MAX_WAITING_CALLS} calls wait already"))
            return
        stream.calls[request.call], self._owners[call] = call, (stream, request.call)

    def _leave(self, stream: _Stream, number: int, outcome: Outcome) -> None:
        call = stream.calls.pop(number)
        del self._owners[call]
        self._get_queue(stream.service).leave(call, outcome, now=time.monotonic())

    def _end(self, stream: _Stream, status: _Status) -> None:
        if stream in self._streams:
            self._streams.remove(stream)
            stream.outbox.put(status)
            for number in list(stream.calls):
                self._leave(stream, number, Outcome.ABANDONED)
            self._grant(stream.service)

    def _grant(self, service: ServiceKey) -> None:
        _, drawn = self._traffic.draw_member(service, random.random)
        for call in self._get_queue(service).grant(now=time.monotonic(), drawn=drawn.address if drawn else None):
            stream, number = self._owners[call]
            stream.outbox.put(SlotResponse(call=number, address=call.address or ""))

    def _get_queue(self, service: ServiceKey) -> CallQueue:
        return self._queues[build_resource_name(*service)]
