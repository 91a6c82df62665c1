"""Serves `TakeSlots`, the method by which clients use the queues of services.

`core.balancing.pool` decides, and `slot_messages.py` translates. A request takes the path `handle`, `_apply`, and
`_grant` then sends what the pool has decided. All that happens on the thread that receives the request, so a freed slot
reaches the next call without a turn of the event loop.
"""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice

import grpc
from google.protobuf.message import DecodeError

from quaestor_actors.adapters.balancing.methods import NOT_KNOWN_DETAILS, UNDECODABLE_REQUEST_DETAILS
from quaestor_actors.adapters.balancing.slot_messages import (
    encode_effect,
    encode_pong,
    is_ping,
    parse_client,
    tell_pool,
)
from quaestor_actors.adapters.balancing.streams import Stream
from quaestor_actors.core.balancing import pool_views
from quaestor_actors.core.balancing.call_record import CallRecord, CallState
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.calls import Client
from quaestor_actors.core.balancing.effects import Disconnect, PollLoad
from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.live_view import (
    LiveLocation,
    LiveView,
    ServiceKey,
    get_service_key,
    is_cut_off,
    is_service_known,
    list_usable,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.members import Offer
from quaestor_actors.core.balancing.pool import GATHERING_S, Pool
from quaestor_actors.core.balancing.records import EndedTry, Evidence
from quaestor_actors.core.balancing.service_health import PoolState
from quaestor_actors.core.balancing.supervisors import Supervisors
from quaestor_actors.core.balancing.traffic import ClientReport, TrafficEffect, TrafficTracker
from quaestor_actors.core.location import Location, QueueLength
from quaestor_actors.core.offer_question import LocationCallCounts
from quaestor_actors.core.pool_question import PoolAnswer, PoolQuestion
from quaestor_actors.core.service_report import Holder
from quaestor_actors.core.spec import BalancerSpec, CallOrder
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest, SlotResponse

MAX_STREAMS = 2_000
MAX_CALLS_PER_STREAM = 250_000
"""Also the most responses that it may leave unread."""
MAX_LISTED_CALLS = 1_000
RETURN_S = 1.5
"""Within so long, the clients of an earlier balancer have told a new one of their calls."""

MOVE_S = 0.6
"""Within so long, the clients of a queue have followed it. Meanwhile, neither balancer knows all their calls."""

_ENDING = grpc.StatusCode.UNAVAILABLE, "the balancer is ending"

_Status = tuple[grpc.StatusCode, str]


@dataclass(slots=True)
class _Queue:
    service: str
    pool: Pool
    supervisors: Supervisors
    locations: dict[str, Location] = field(default_factory=dict)
    """Those that the service has, by address."""
    unjudged: list[EndedTry] = field(default_factory=list)
    """Ejection has yet to hear of them. It lives on the loop."""
    has_served: bool = False
    is_cut_off: bool = False
    is_resting: bool = False
    has_only_gateway: bool = True
    """As polls were last told, like `is_resting`."""
    told_obstacle: str = ""
    order: Sequence[str] = ()
    """That of the balancers, if several share the queue."""

    @property
    def pong(self) -> bytes:
        return encode_pong(is_cut_off=self.is_cut_off, obstacle=self.pool.orders.obstacle, order=self.order)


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
        on_poll_news: Callable[[ServiceKey], None],
        poll_load: Callable[[Location], None],
        post: Callable[[Callable[[], None]], None],
    ) -> None:
        """`post` brings a function to the owner's loop, on which all callbacks but `on_ended` run.

        `on_poll_news` hears that `tell_rest` or `has_only_gateway` has another answer.
        """
        self._view, self._traffic, self._post, self._on_ended = view, traffic, post, on_ended
        self._on_client, self._on_traffic, self._poll_load = on_client, on_traffic, poll_load
        self._on_demand, self._is_bypassed = on_demand, spec.xds is not None or spec.dns is not None
        self._on_poll_news = on_poll_news
        self._started_at = time.monotonic()
        self._queues: dict[str, _Queue] = {}
        pools: list[Pool] = []
        for service in (each for each in spec.services if each.has_queue):
            pool = Pool(
                pools,
                max_waiting=service.max_waiting_calls,
                bad_input_s=service.bad_input_s,
                is_shortest_first=service.order == CallOrder.SHORTEST_FIRST,
                cancels_on_disconnect=service.cancels_on_disconnect,
            )
            self._queues[service.name] = _Queue(service.name, pool, Supervisors(pool, service.request_capacity or 1))
        self._lock = threading.Lock()
        self._streams: dict[Client, tuple[Stream, _Queue]] = {}
        self._clients: dict[Stream, Client] = {}
        self._is_closed = False

    def update_members(self, services: Iterable[ServiceKey]) -> None:
        for service in services:
            if (queue := self._find_queue(service)) is not None:
                view, shares = self._view(), self._traffic.find_shares(service)
                known = view.services.get(service, {})
                # One that is too busy to report may have a stuck call, so the pool must not forget it.
                offers = {
                    at.address: self._offer(each, 0.0) for at, each in known.items() if each.busy_candidate is not None
                }
                for each in list_usable(view, service):
                    location = each.registration.location
                    offers[location.address] = self._offer(each, shares.get(location, 1.0))
                with self._lock:
                    queue.locations = {each.address: each for each in known}
                    if queue.is_cut_off != is_cut_off(view, service):
                        queue.is_cut_off = not queue.is_cut_off
                        self._tell_all(queue)
                    queue.pool.set_members(offers, now=time.monotonic())
                    self._grant(queue)

    def _offer(self, entry: LiveLocation, share: float) -> Offer:
        registration, traffic = entry.registration, self._traffic
        return Offer(
            capacity=traffic.estimate_load(registration.location).request_capacity,
            share=share,
            report=traffic.find_load_report(registration.location),
            is_silent=entry.busy_candidate is not None,
            name=registration.member,
            release=registration.release,
            incarnation=registration.incarnation,
        )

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
                if queue.is_resting != queue.pool.is_resting(now):
                    self._post(partial(self._on_poll_news, ("", queue.service)))
            is_known = now >= self._started_at + RETURN_S and not self._is_closed
            answers.append(replace(answer, is_known=is_known, is_bypassed=self._is_bypassed))
        return tuple(answers)

    def has_served(self, service: ServiceKey) -> bool:
        """Return whether the clients of a service have come to this balancer for their slots."""
        return (queue := self._find_queue(service)) is not None and queue.has_served

    def tell_rest(self, service: ServiceKey) -> bool:
        """Return for the answer to a poll whether a service has no member, and starts one on demand."""
        if (queue := self._find_queue(service)) is None:
            return False
        with self._lock:
            queue.is_resting = queue.pool.is_resting(time.monotonic())
            return queue.is_resting

    def has_only_gateway(self, service: ServiceKey) -> bool:
        return (queue := self._find_queue(service)) is not None and queue.has_only_gateway and len(queue.order) <= 1

    def list_loading(self, service: str) -> list[str]:
        with self._lock:
            queue = self._queues.get(service)
            return [] if queue is None else pool_views.list_loading(queue.pool, time.monotonic())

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
            if queue.has_only_gateway and queue.pool.has_direct_calls:
                queue.has_only_gateway = False
                self._on_poll_news(("", queue.service))
            self._judge(queue)

    def close(self) -> None:
        """End all streams, and give no more slots."""
        with self._lock:
            self._is_closed = True
            for queue in self._queues.values():
                queue.pool.set_members({}, now=time.monotonic())
            for client in list(self._streams):
                self._end(client, _ENDING, is_moving=True)

    def set_order(self, service: str, order: Sequence[str], *, is_moving: bool) -> None:
        with self._lock:
            queue = self._queues[service]
            queue.order = order
            if is_moving:
                queue.pool.members.paused_until = time.monotonic() + MOVE_S
                queue.pool.trips_s.clear()
            self._tell_all(queue)

    def end_streams(self, service: str, status: _Status) -> None:
        """Their clients go on with their calls at another balancer."""
        with self._lock:
            pool = self._queues[service].pool
            if pool.clients:
                # Otherwise the slots that one client leaves would go to the next.
                pool.members.paused_until = time.monotonic() + GATHERING_S
            for client in list(pool.clients):
                self._end(client, status, is_moving=True)

    def describe_use(self, service: str, *, host: str) -> pool_views.Use:
        with self._lock:
            return pool_views.describe_use(self._queues[service].pool, host, time.monotonic())

    def measure(self) -> tuple[QueueLength, ...]:
        with self._lock:
            waiting = ((name, queue.pool.waiting) for name, queue in self._queues.items())
            return tuple((name, len(calls), calls.measure_oldest_s(time.monotonic())) for name, calls in waiting)

    def describe(self, *, only_active: bool = False) -> dict[str, PoolState]:
        with self._lock:
            queues = (each for each in self._queues.values() if each.pool.needs_ticks or not only_active)
            return {each.service: pool_views.describe(each.pool, time.monotonic()) for each in queues}

    def list_holders(self, service: str) -> tuple[Holder, ...]:
        if (queue := self._queues.get(service)) is None:
            return ()
        with self._lock:
            return tuple(islice(pool_views.list_holders(queue.pool, time.monotonic()), MAX_LISTED_CALLS))

    def list_calls(self, service: str, *, call_id: str = "", caller: str = "") -> list[CallRecord]:
        """Return the calls at members, and the first of those that wait. `caller` is a part of a name."""
        if (queue := self._queues.get(service)) is None:
            return []
        with self._lock:
            calls = pool_views.list_calls(
                queue.pool, time.monotonic(), lambda call: call_id in {"", call.id} and caller in call.caller.name
            )
            return _stamp(queue, islice(calls, MAX_LISTED_CALLS))

    def add_figures(self, counts: LocationCallCounts) -> LocationCallCounts:
        """Add to the counts of a location what its service's queue knows, if it has one."""
        if (queue := self._queues.get(counts.service)) is None:
            return counts
        with self._lock:
            if not counts.is_elsewhere and (member := queue.pool.members.get(counts.address)) is not None:
                member.mark_tried(time.monotonic())
            return pool_views.add_figures(queue.pool, counts, time.monotonic())

    def _judge(self, queue: _Queue) -> None:
        """Pass the ended tries to ejection. Its verdict comes by `update_members`, which takes the lock."""
        with self._lock:
            tries, queue.unjudged = queue.unjudged, []
        for record, _, evidence in tries:
            if evidence is not None and (location := queue.locations.get(record.address)) is not None:
                self._on_traffic(_record(self._traffic, location, evidence, time.monotonic()))
        if failed := [each.evidence.member for each in tries if each.evidence and each.end is End.FAILED]:
            with self._lock:
                queue.pool.resume(failed)
                self._grant(queue)

    def handle(self, stream: Stream, raw: bytes | None) -> None:
        """Handle a message, or the end of the requests."""
        with self._lock:
            status: _Status | None = grpc.StatusCode.OK, ""
            if raw is not None and not stream.has_ended:
                try:
                    status = self._apply(stream, SlotRequest.FromString(raw))
                except DecodeError:
                    status = grpc.StatusCode.INVALID_ARGUMENT, UNDECODABLE_REQUEST_DETAILS
            if status is not None and stream in self._clients:
                self._end(self._clients[stream], status)
            elif status is not None:
                stream.end(*status)

    def _apply(self, stream: Stream, request: SlotRequest) -> _Status | None:
        """Return the status if the stream must end."""
        if stream not in self._clients and (refusal := self._admit(stream, request)) is not None:
            return refusal
        client, now = self._clients[stream], time.monotonic()
        if max(len(client.calls), stream.unsent) > MAX_CALLS_PER_STREAM:
            reason = f"the stream has more than {MAX_CALLS_PER_STREAM} calls, or unread responses"
            return grpc.StatusCode.RESOURCE_EXHAUSTED, reason
        _, queue = self._streams[client]
        queue.pool.hear(client, now=now)
        if request.is_moving and not request.call:
            self._end(client, (grpc.StatusCode.OK, ""), is_moving=True)
        elif request.place_of:
            places = pool_views.estimate_places(queue.pool, list(map(client.calls.get, request.place_of)), now)
            stream.send(SlotResponse(place_of=request.place_of, place=places).SerializeToString())
        elif is_ping(request):
            stream.send(queue.pong)
        else:
            tell_pool(queue.pool, client, request, now)
        self._grant(queue)
        return None

    def _admit(self, stream: Stream, first: SlotRequest) -> _Status | None:
        view, service = self._view(), (first.scope, first.service_name)
        if self._is_closed:
            return _ENDING
        if len(self._streams) >= MAX_STREAMS:
            return grpc.StatusCode.RESOURCE_EXHAUSTED, f"{MAX_STREAMS} clients use the queues already"
        if (queue := self._find_queue(service)) is None:
            reason = f"the service {service[1][:100]!r} has no queue; set `queue: true` in loadBalancerConfig.services"
            return grpc.StatusCode.FAILED_PRECONDITION, reason
        # Without etcd, the list of members stays incomplete. But this host's own can be woken.
        if not (
            is_service_known(view, service) or list_usable(view, service) or queue.pool.is_resting(time.monotonic())
        ):
            return grpc.StatusCode.UNAVAILABLE, NOT_KNOWN_DETAILS
        client = self._clients[stream] = parse_client(first, stream.peer)
        queue.pool.connect(client, is_resumed=first.is_resumed, now=time.monotonic())
        self._streams[client], queue.has_served = (stream, queue), True
        self._post(self._on_client)
        return None

    def _end(self, client: Client, status: _Status, *, is_moving: bool = False) -> None:
        queue = self._end_stream(client, status)
        queue.pool.disconnect(client, is_moving=is_moving, now=time.monotonic())
        self._grant(queue)

    def _end_stream(self, client: Client, status: _Status) -> _Queue:
        stream, queue = self._streams.pop(client)
        del self._clients[stream]
        stream.end(*status)
        return queue

    def _tell_all(self, queue: _Queue) -> None:
        queue.told_obstacle = queue.pool.orders.obstacle
        for client in queue.pool.clients:
            self._streams[client][0].send(queue.pong)

    def _grant(self, queue: _Queue) -> None:
        if queue.told_obstacle != queue.pool.orders.obstacle:
            self._tell_all(queue)
        for effect in queue.pool.grant(random.random, now=time.monotonic()):
            if isinstance(effect, Disconnect):
                self._end_stream(effect.client, (grpc.StatusCode.UNAVAILABLE, effect.reason))
            elif not isinstance(effect, PollLoad):
                client, response = encode_effect(effect, names_heirs=queue.pool.waiting.shortest_first is not None)
                self._streams[client][0].send(response.SerializeToString())
            elif (location := queue.locations.get(effect.address)) is not None:
                self._post(partial(self._poll_load, location))
        # After the grants, which must not wait for it.
        if ended := queue.pool.collect_ended():
            self._pass_on_ended(queue, ended)

    def _pass_on_ended(self, queue: _Queue, tries: Sequence[EndedTry]) -> None:
        queue.unjudged += [each for each in tries if each.evidence is not None]
        if any(each.end is End.FAILED for each in tries):
            # The member gets no call until then. Other tries wait for the next tick.
            self._post(partial(self._judge, queue))
        if records := _stamp(queue, (each.record for each in tries if each.record.state is CallState.ENDED)):
            self._on_ended(queue.service, records)

    def _find_queue(self, service: ServiceKey) -> _Queue | None:
        return self._queues.get(build_resource_name(*service))


def _stamp(queue: _Queue, records: Iterable[CallRecord]) -> list[CallRecord]:
    return [each._replace(at=time.time(), service=queue.service) for each in records]


def _record(traffic: TrafficTracker, location: Location, evidence: Evidence, now: float) -> list[TrafficEffect]:
    _, network, has_failed, counts, affects_streak, siblings = evidence
    ended = {location: CallCounts(1, has_failed)}
    report = ClientReport(network, get_service_key(location), ended, {}, is_evidence=counts)
    effects = traffic.record_client_report(report, now=now)
    if affects_streak:
        effects += traffic.judge_streak(location, has_failed=has_failed, is_evidence=counts, recent=siblings, now=now)
    return effects
