"""The balancer's gRPC server: discovery, health and reflection.

It answers from memory without any further call, on the thread on which gRPC receives the requests (`methods.py`).
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from enum import StrEnum
from functools import lru_cache, partial
from typing import Any, Protocol

import grpc
from google.protobuf.message import DecodeError
from grpc_health.v1 import health_pb2
from grpc_reflection.v1alpha import reflection, reflection_pb2

from quaestor_actors.adapters.balancing.methods import (
    NOT_KNOWN_DETAILS,
    UNDECODABLE_REQUEST_DETAILS,
    Handler,
    InlineExecutor,
    ThreadPerCallExecutor,
    add_rpc_handlers,
    make_safe_decoder,
    refuse_undecodable,
)
from quaestor_actors.adapters.balancing.self_test import check_private_parts
from quaestor_actors.adapters.balancing.streams import Stream
from quaestor_actors.adapters.connections.listening import listen
from quaestor_actors.adapters.connections.tls import load_server_certificate
from quaestor_actors.adapters.records.counter_file import MetricCounterFile
from quaestor_actors.core.balancing.live_view import LiveView, is_service_known
from quaestor_actors.core.balancing.traffic import name_client
from quaestor_actors.core.location import Location
from quaestor_actors.core.metrics.counter_files import (
    COUNTERS_PER_RPC_METHOD,
    DISCOVER_LATENCY_BUCKETS,
    NO_LOCATION_ANSWER_COUNTER_INDEX,
)
from quaestor_actors.core.spec import BALANCER_SERVICE, BalancerSpec, XdsSpec
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.rpc import service_discovery_pb2 as messages

MAX_SERVICE_NAME_LENGTH = 1024
"""In characters. It also limits scopes and the names of clients."""
MAX_REQUEST_BYTES = 65_536
"""The largest request is a client's report, which clients keep below this size."""
MAX_REFLECTION_STREAMS = 100
"""Each takes a thread until its client ends it."""
INITIAL_CHECKS_TIMEOUT_S = 1.0
"""How long a request waits for a new balancer to check all locations. It then gets those that are checked."""

_MAX_CACHED_REQUEST_BYTES = 256
_DISCOVERY_SERVICE = messages.DESCRIPTOR.services_by_name["ServiceDiscoveryGrpc"].full_name
_HEALTH_SERVICE = health_pb2.DESCRIPTOR.services_by_name["Health"].full_name


class FrontendState(StrEnum):
    WAITING = "waiting"
    """It listens, but the balancer has not yet checked all locations."""
    SERVING = "serving"
    """Only now do health checks report SERVING."""
    DRAINING = "draining"
    """It finishes running requests and refuses new ones."""


class Discovery(Protocol):
    """Answers the requests, on gRPC's thread or on the loop, so it must not block. A `max_count` of 0 means all."""

    @property
    def view(self) -> LiveView: ...

    def discover(self, *, scope: str, service_name: str, max_count: int) -> Sequence[Location]:
        """Return usable locations in random order."""

    def discover_top(self, *, scope: str, service_name: str, max_count: int) -> Sequence[Location]:
        """Return usable locations, the best first."""

    def poll_service(self, request: messages.PollServiceRequest, reply: Callable[[bytes | None], None]) -> None:
        """Reply within a few seconds. This runs on the loop."""

    def take_slots(self, stream: Stream) -> None:
        """Begin to serve a stream. This has a thread of its own."""

    def ask_gateway(self, request: Any, context: grpc.ServicerContext) -> messages.AskGatewayResponse:
        """This has a thread of its own, too."""


class Frontend:
    """Call the methods on the loop. Any thread may read the properties."""

    def __init__(self, *, spec: BalancerSpec, discovery: Discovery, counter: MetricCounterFile | None = None) -> None:
        self._spec = spec
        self._discovery_service = _DiscoveryService(discovery, counter or MetricCounterFile(None), spec.xds)
        self._health_service = _HealthService()
        self._server: grpc.Server | None = None

    @property
    def state(self) -> FrontendState:
        return self._health_service.state

    @property
    def requests_answered(self) -> int:
        return self._discovery_service.requests_answered

    async def start(self) -> int:
        """Listen on exactly the spec's host and port, and return the port. `BalancerServer.start` has the errors."""
        spec, is_shared = self._spec, self._spec.frontends > 1
        certificate = load_server_certificate(spec, ca_certificate_file=spec.ca_certificate_file)
        await asyncio.to_thread(check_private_parts)
        # If two servers shared a port by accident, each would get half of the clients.
        options = (("grpc.so_reuseport", int(is_shared)), ("grpc.max_receive_message_length", MAX_REQUEST_BYTES))
        server = grpc.server(ThreadPerCallExecutor(), options=options)
        self._discovery_service.add_to(server)
        self._health_service.add_to(server)
        _add_reflection(server)
        port = listen(server, host_name=spec.host_name, port=spec.port, certificate=certificate, is_shared=is_shared)
        server.start()
        self._server = server
        return port

    def set_serving(self) -> None:
        if self.state is FrontendState.WAITING:
            self._health_service.set_state(FrontendState.SERVING)
            self._discovery_service.set_serving()

    async def drain(self, grace_s: float) -> None:
        """Return when the running requests are answered. After `grace_s`, they are cancelled."""
        self._health_service.set_state(FrontendState.DRAINING)
        if self._server is not None:
            server, self._server = self._server, None
            await asyncio.to_thread(server.stop(grace_s).wait)


_Query = tuple[str, str, int]
"""The scope, the service name and the `max_count`."""
_Request = tuple[_Query | str, float]
"""A query, or what is wrong with it, and when it has arrived."""


@dataclass(slots=True)
class _Poll:
    request: messages.PollServiceRequest
    response: Future[bytes | None] | None = None
    """None until the loop has got the request. The result is None if the service's locations are not known yet."""


class _DiscoveryService:
    _loop: asyncio.AbstractEventLoop

    def __init__(self, discovery: Discovery, counter: MetricCounterFile, xds: XdsSpec | None) -> None:
        self._discovery, self._counter, self._xds = discovery, counter, xds
        self.requests_answered = 0
        self._lock = threading.Lock()
        """For the counters. Requests that were held are answered on the loop, not on gRPC's thread."""
        self._is_serving = False
        self._executor = InlineExecutor()
        self._held: dict[Callable[[], None], asyncio.TimerHandle] = {}
        """The answers that wait until all locations are checked."""

    def add_to(self, server: grpc.Server) -> None:
        self._loop = asyncio.get_running_loop()
        self._executor.gate = self._gate_request
        methods = {"DiscoverServices": self._discovery.discover, "DiscoverTopServices": self._discovery.discover_top}
        handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}
        for number, (name, discover) in enumerate(methods.items()):
            handler = Handler(partial(self._answer, discover, COUNTERS_PER_RPC_METHOD * number), self._executor)
            handlers[name] = grpc.unary_unary_rpc_method_handler(handler, request_deserializer=_parse_request)
        handlers["FindXds"] = grpc.unary_unary_rpc_method_handler(
            Handler(self._find_xds, InlineExecutor()),
            request_deserializer=make_safe_decoder(messages.FindXdsRequest.FromString),
            response_serializer=messages.FindXdsResponse.SerializeToString,
        )
        handlers["PollService"] = grpc.unary_unary_rpc_method_handler(
            Handler(self._answer_poll, InlineExecutor(self._gate_poll)), request_deserializer=_parse_poll
        )
        take_slots = Handler(self._take_slots, ThreadPerCallExecutor(), pushes=True)
        handlers["TakeSlots"] = grpc.stream_stream_rpc_method_handler(take_slots)
        handlers["AskGateway"] = grpc.unary_unary_rpc_method_handler(
            self._discovery.ask_gateway,
            request_deserializer=make_safe_decoder(messages.AskGatewayRequest.FromString),
            response_serializer=messages.AskGatewayResponse.SerializeToString,
        )
        add_rpc_handlers(server, _DISCOVERY_SERVICE, handlers)

    def _answer(
        self, discover: Callable[..., Sequence[Location]], base: int, request: _Request, context: grpc.ServicerContext
    ) -> bytes:
        query, arrived_at = request
        if isinstance(query, str):
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, query)
        scope, service_name, max_count = query
        before = self._discovery.view
        locations = discover(scope=scope, service_name=service_name, max_count=max_count)
        # The loop may have replaced the view meanwhile.
        if not locations and not all(is_service_known(each, query[:2]) for each in (before, self._discovery.view)):
            context.abort(grpc.StatusCode.UNAVAILABLE, NOT_KNOWN_DETAILS)
        response = _encode(locations[0]) if len(locations) == 1 else b"".join(map(_encode, locations))
        with self._lock:
            self.requests_answered += 1
            if not locations:
                self._counter.add(base + NO_LOCATION_ANSWER_COUNTER_INDEX)
            duration_s = time.monotonic() - arrived_at
            self._counter.add_duration(DISCOVER_LATENCY_BUCKETS, duration_s, base=base)
        return response

    def _find_xds(self, request: Any, context: grpc.ServicerContext) -> messages.FindXdsResponse:
        refuse_undecodable(request, context)
        if self._xds is None:
            return messages.FindXdsResponse()
        name = build_resource_name(request.scope, request.service_name)
        return messages.FindXdsResponse(port=self._xds.port, name=name)

    def _take_slots(self, *call: Any) -> None:
        def crash(error: Exception) -> None:
            self._loop.call_soon_threadsafe(self._loop.call_exception_handler, {"exception": error})

        self._discovery.take_slots(Stream(*call, on_error=crash))

    # Requests that come before all locations are checked

    def set_serving(self) -> None:
        self._is_serving = True
        self._executor.gate = None
        for answer in list(self._held):
            self._release(answer)

    def _gate_request(self, answer: Callable[[], None], _request: object, _peer: str) -> None:
        self._loop.call_soon_threadsafe(self._hold_until_serving, answer)

    def _hold_until_serving(self, answer: Callable[[], None]) -> None:
        if self._is_serving:
            answer()
        else:
            self._held[answer] = self._loop.call_later(INITIAL_CHECKS_TIMEOUT_S, self._release, answer)

    def _release(self, answer: Callable[[], None]) -> None:
        self._held.pop(answer).cancel()
        answer()

    # Long polls

    def _gate_poll(self, answer: Callable[[], None], poll: object, peer: str) -> None:
        """Answer only when the loop has the response, so that no thread waits."""
        if isinstance(poll, _Poll):
            self._post_poll(poll, peer).add_done_callback(lambda _: answer())
        else:
            answer()

    def _post_poll(self, poll: _Poll, peer: str) -> Future[bytes | None]:
        if poll.request.client_id:
            poll.request.client_id = name_client(peer, poll.request.client_id)
        response = poll.response = Future()

        def forward() -> None:
            if self._is_serving:
                self._discovery.poll_service(poll.request, response.set_result)
            else:
                # The client would drop the locations that are not checked yet.
                response.set_result(None)

        self._loop.call_soon_threadsafe(self._hold_until_serving, forward)
        return response

    def _answer_poll(self, poll: _Poll | str, context: grpc.ServicerContext) -> bytes:
        if isinstance(poll, str):
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, poll)
        if poll.response is None:
            # No gate has seen the request. This runs on one of a few threads, so it must not wait for a change.
            poll.request.ClearField("version")
        if (response := (poll.response or self._post_poll(poll, context.peer())).result()) is None:
            context.abort(grpc.StatusCode.UNAVAILABLE, NOT_KNOWN_DETAILS)
        return response


def _parse_request(raw: bytes) -> _Request:
    """Clients repeat the same few requests, so short ones are cached."""
    arrived_at = time.monotonic()
    return (_parse_cached_query if len(raw) <= _MAX_CACHED_REQUEST_BYTES else _parse_query)(raw), arrived_at


def _parse_query(raw: bytes) -> _Query | str:
    try:
        request = messages.DiscoverServicesRequest.FromString(raw)
    except DecodeError:
        return UNDECODABLE_REQUEST_DETAILS
    scope, service_name, max_count = request.scope, request.service_name, request.max_count
    if max_count < 0:
        return f"max_count must be 0 (all) or more, got {max_count}"
    if len(scope) > MAX_SERVICE_NAME_LENGTH or len(service_name) > MAX_SERVICE_NAME_LENGTH:
        return _explain_long_name(scope=scope, service_name=service_name)
    return scope, service_name, max_count


_parse_cached_query = lru_cache(maxsize=256)(_parse_query)


def _parse_poll(raw: bytes) -> _Poll | str:
    try:
        request = messages.PollServiceRequest.FromString(raw)
    except DecodeError:
        return UNDECODABLE_REQUEST_DETAILS
    error = _explain_long_name(scope=request.scope, service_name=request.service_name, client_id=request.client_id)
    return error or _Poll(request)


def _explain_long_name(**names: str) -> str:
    for field, name in names.items():
        if len(name) > MAX_SERVICE_NAME_LENGTH:
            return f"{field} must be at most {MAX_SERVICE_NAME_LENGTH} characters, got {len(name)}"
    return ""


@lru_cache(maxsize=4096)
def _encode(location: Location) -> bytes:
    """Return the response with one location. That with several is the concatenation of theirs."""
    message = messages.ServiceLocationMsg(
        scope=location.scope, service_name=location.service_name, host_name=location.host_name, port=location.port
    )
    return messages.DiscoverServicesResponse(service_locations=[message]).SerializeToString()


class _HealthService:
    """The frontend's own `grpc.health.v1.Health`.

    The servicer of grpc_health does not fit. A client that leaves while the status changes can lock it up, unless each
    watcher takes a thread. And its streams never end by themselves, so a drain would take the whole grace period.
    """

    def __init__(self) -> None:
        self.state = FrontendState.WAITING
        self._watchers: set[_Watcher] = set()
        self._threads = ThreadPerCallExecutor()

    def add_to(self, server: grpc.Server) -> None:
        executor = InlineExecutor()
        codecs: Any = {
            "request_deserializer": make_safe_decoder(health_pb2.HealthCheckRequest.FromString),
            "response_serializer": health_pb2.HealthCheckResponse.SerializeToString,
        }
        check = grpc.unary_unary_rpc_method_handler(Handler(self._check, executor), **codecs)
        watch = grpc.unary_stream_rpc_method_handler(Handler(self._watch, executor, pushes=True), **codecs)
        add_rpc_handlers(server, _HEALTH_SERVICE, {"Check": check, "Watch": watch})

    def set_state(self, state: FrontendState) -> None:
        self.state = state
        for watcher in list(self._watchers):
            self._threads.submit(watcher.update)

    def get_status(self, service: str) -> int:
        statuses = health_pb2.HealthCheckResponse
        if service not in {"", BALANCER_SERVICE, _DISCOVERY_SERVICE}:
            return int(statuses.SERVICE_UNKNOWN)
        return int(statuses.SERVING if self.state is FrontendState.SERVING else statuses.NOT_SERVING)

    def _check(self, request: Any, context: grpc.ServicerContext) -> Any:
        refuse_undecodable(request, context)
        if (status := self.get_status(request.service)) == health_pb2.HealthCheckResponse.SERVICE_UNKNOWN:
            context.abort(grpc.StatusCode.NOT_FOUND, "the service is unknown")
        return health_pb2.HealthCheckResponse(status=status)

    def _watch(self, request: Any, context: grpc.ServicerContext, send: Callable[[Any], None]) -> None:
        refuse_undecodable(request, context)
        watcher = _Watcher(self, request.service, send)
        self._watchers.add(watcher)
        if context.add_callback(partial(self._watchers.discard, watcher)):
            self._threads.submit(watcher.update)
        else:
            self._watchers.discard(watcher)


class _Watcher:
    def __init__(self, health: _HealthService, service: str, send: Callable[[Any], None]) -> None:
        self._health, self._service, self._send = health, service, send
        self._status: int | None = None
        self._has_ended = False
        self._lock = threading.Lock()

    def update(self) -> None:
        """Send a changed status, and end the stream at a drain. It waits for the client, so it needs its own thread."""
        with self._lock:
            if self._has_ended:
                return
            self._has_ended = self._health.state is FrontendState.DRAINING
            if (status := self._health.get_status(self._service)) != self._status:
                self._status = status
                self._send(health_pb2.HealthCheckResponse(status=status))
            if self._has_ended:
                self._send(None)


def _add_reflection(server: grpc.Server) -> None:
    """Describe the services to tools like grpcurl."""
    servicer = reflection.ReflectionServicer((_DISCOVERY_SERVICE, _HEALTH_SERVICE, reflection.SERVICE_NAME))
    streams = threading.BoundedSemaphore(MAX_REFLECTION_STREAMS)

    def serve(requests: Iterator[Any], context: grpc.ServicerContext) -> Iterator[Any]:
        if not streams.acquire(blocking=False):
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "too many clients use reflection at the same time")
        try:
            yield from servicer.ServerReflectionInfo(_iter_decodable(requests, context), context)
        finally:
            streams.release()

    handler = grpc.stream_stream_rpc_method_handler(
        serve,
        request_deserializer=make_safe_decoder(reflection_pb2.ServerReflectionRequest.FromString),
        response_serializer=reflection_pb2.ServerReflectionResponse.SerializeToString,
    )
    add_rpc_handlers(server, reflection.SERVICE_NAME, {"ServerReflectionInfo": handler})


def _iter_decodable(requests: Iterator[Any], context: grpc.ServicerContext) -> Iterator[Any]:
    for request in requests:
        refuse_undecodable(request, context)
        yield request
