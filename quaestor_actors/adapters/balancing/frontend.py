"""The balancer's gRPC server: discovery, health and reflection.

It answers from memory without any further call, on the thread on which gRPC receives the requests (`methods`).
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
    RpcHandlerFunction,
    RunOnGrpcThreadExecutor,
    ThreadPerCallExecutor,
    add_rpc_handlers,
    make_safe_decoder,
    refuse_undecodable_request,
)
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
from quaestor_actors.rpc import service_discovery_pb2

MAX_SERVICE_NAME_LENGTH = 1024
"""The longest scope or service name in a request, in characters."""

MAX_REQUEST_BYTES = 65_536
"""The maximum size of a request to the balancer, in bytes.

The largest request is a client's report, which clients keep below this size.
"""

MAX_REFLECTION_STREAMS = 100
"""The number of clients that may use reflection at the same time. Each takes a thread until it has finished."""

INITIAL_CHECKS_TIMEOUT_S = 1.0
"""The maximum seconds that a request waits for a new balancer to finish checking all locations."""

_MAX_CACHED_REQUEST_BYTES = 256

_FULL_SERVICE_NAME = service_discovery_pb2.DESCRIPTOR.services_by_name["ServiceDiscoveryGrpc"].full_name

_HEALTH_SERVICE_NAME = health_pb2.DESCRIPTOR.services_by_name["Health"].full_name


class FrontendLifecycleState(StrEnum):
    """The lifecycle state of the balancer's gRPC server.

    Health checks report SERVING in the state of that name, else NOT_SERVING.
    """

    WAITING = "waiting"
    """The frontend listens, but the balancer has not yet checked all locations."""
    SERVING = "serving"
    DRAINING = "draining"
    """The frontend finishes running requests and refuses new ones."""


class LocationFinder(Protocol):
    """The interface through which the frontend finds the locations of a service for a request.

    The frontend calls it on gRPC's thread or on the loop, so it must not block.
    """

    @property
    def view(self) -> LiveView:
        """All registered locations."""
        ...

    def discover(self, *, scope: str, service_name: str, max_count: int) -> Sequence[Location]:
        """Return up to `max_count` usable locations in random order, or all of them if it is 0."""
        ...

    def discover_top(self, *, scope: str, service_name: str, max_count: int) -> Sequence[Location]:
        """Return up to `max_count` usable locations with the best first, or all of them if it is 0."""
        ...

    def handle_long_poll(
        self, request: service_discovery_pb2.PollServiceRequest, reply: Callable[[bytes | None], None]
    ) -> None:
        """Handle a `PollService` request on the event loop, and reply within a few seconds, or with None."""
        ...

    def take_slots(
        self, requests: Iterator[service_discovery_pb2.SlotRequest], context: grpc.ServicerContext
    ) -> Iterator[service_discovery_pb2.SlotResponse]:
        """Serve a `TakeSlots` stream. It has a thread of its own."""
        ...


class Frontend:
    """The balancer's gRPC server, which serves discovery, health checks and reflection.

    Call all methods on the loop.
    """

    def __init__(
        self, *, spec: BalancerSpec, discovery: LocationFinder, counter: MetricCounterFile | None = None
    ) -> None:
        """Store the settings, without listening until `start` is called.

        `counter` counts the requests.
        """
        self._spec = spec
        self._discovery_service = _DiscoveryService(discovery, counter or MetricCounterFile(None), xds=spec.xds)
        self._health_service = _HealthService()
        self._server: grpc.Server | None = None

    @property
    def state(self) -> FrontendLifecycleState:
        """The frontend's lifecycle state, which health checks report.

        This is thread-safe.
        """
        return self._health_service.state

    @property
    def requests_answered(self) -> int:
        """The number of discovery requests answered so far. Thread-safe."""
        return self._discovery_service.requests_answered

    async def start(self) -> int:
        """Listen on exactly the spec's host and port, and return the port.

        Raises:
            ConflictError: The port is taken.
            ConfigError: The certificate is unusable.
            OperationError: The host name or the port cannot be used.
        """
        certificate = load_server_certificate(self._spec, ca_certificate_file=self._spec.ca_certificate_file)
        is_shared = self._spec.frontends > 1
        # If two servers shared a port by accident, each would get half of the clients.
        options = (("grpc.so_reuseport", int(is_shared)), ("grpc.max_receive_message_length", MAX_REQUEST_BYTES))
        server = grpc.server(ThreadPerCallExecutor(), options=options)
        self._discovery_service.add_to_server(server, asyncio.get_running_loop())
        self._health_service.add_to_server(server)
        _ReflectionService().add_to_server(server)
        port = listen(
            server, host_name=self._spec.host_name, port=self._spec.port, certificate=certificate, is_shared=is_shared
        )
        server.start()
        self._server = server
        return port

    def set_serving(self) -> None:
        """Report SERVING in health checks from now on, unless the frontend is draining."""
        if self.state is FrontendLifecycleState.WAITING:
            self._health_service.set_state(FrontendLifecycleState.SERVING)
            self._discovery_service.start_serving()

    async def drain(self, grace_s: float) -> None:
        """Report NOT_SERVING, refuse new requests, and return when the running ones are answered.

        Args:
            grace_s: After this time, calls that are still open are cancelled.
        """
        self._health_service.set_state(FrontendLifecycleState.DRAINING)
        if self._server is not None:
            server, self._server = self._server, None
            await asyncio.to_thread(server.stop(grace_s).wait)


_DiscoveryQuery = tuple[str, str, int]
"""The scope, the service name and the `max_count` of a request for locations."""

_DiscoveryRequest = tuple[_DiscoveryQuery | str, float]
"""A parsed request for locations, or what is wrong with it, and the time at which it arrived."""


@dataclass(slots=True)
class _PendingPoll:
    """A `PollService` request that waits for its response."""

    request: service_discovery_pb2.PollServiceRequest
    response: Future[bytes | None] | None = None
    """A future for the serialized response, or None until the request has been passed to the event loop.

    The future's result is None if the balancer does not know the service's locations yet.
    """


class _DiscoveryService:
    """Translates between gRPC messages and `LocationFinder`."""

    def __init__(self, discovery: LocationFinder, counter: MetricCounterFile, *, xds: XdsSpec | None) -> None:
        self._discovery = discovery
        self._request_counter_file = counter
        self._xds_settings = xds
        self._lock = threading.Lock()
        """The lock that protects the request counters.

        Requests that waited for the initial checks of all locations are answered on the loop, not on gRPC's thread.
        """
        self._is_serving = False
        self._discovery_threads = RunOnGrpcThreadExecutor()
        self._requests_awaiting_initial_checks: dict[Callable[[], None], asyncio.TimerHandle] = {}
        """The answers that wait until all locations have been checked once, each with its timeout timer."""
        self.requests_answered = 0

    def add_to_server(self, server: grpc.Server, loop: asyncio.AbstractEventLoop) -> None:
        """Register the discovery RPC handlers with a gRPC server.

        `loop` is the event loop on which `start_serving` is called.
        """
        threads = self._discovery_threads = RunOnGrpcThreadExecutor(partial(self._answer_when_serving, loop))
        methods = {"DiscoverServices": self._discovery.discover, "DiscoverTopServices": self._discovery.discover_top}
        handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
            name: grpc.unary_unary_rpc_method_handler(
                RpcHandlerFunction(
                    partial(self._answer_discovery, discover, COUNTERS_PER_RPC_METHOD * number), threads
                ),
                request_deserializer=_parse_discovery_request,
            )
            for number, (name, discover) in enumerate(methods.items())
        }
        handlers["FindXds"] = grpc.unary_unary_rpc_method_handler(
            RpcHandlerFunction(self._answer_find_xds_request, RunOnGrpcThreadExecutor()),
            request_deserializer=make_safe_decoder(service_discovery_pb2.FindXdsRequest.FromString),
            response_serializer=service_discovery_pb2.FindXdsResponse.SerializeToString,
        )
        handlers["PollService"] = grpc.unary_unary_rpc_method_handler(
            RpcHandlerFunction(
                partial(self._answer_poll, loop), RunOnGrpcThreadExecutor(partial(self._answer_poll_when_ready, loop))
            ),
            request_deserializer=_parse_poll_request,
        )
        handlers["TakeSlots"] = grpc.stream_stream_rpc_method_handler(
            self._discovery.take_slots,
            request_deserializer=make_safe_decoder(service_discovery_pb2.SlotRequest.FromString),
            response_serializer=service_discovery_pb2.SlotResponse.SerializeToString,
        )
        add_rpc_handlers(server, _FULL_SERVICE_NAME, handlers)

    def start_serving(self) -> None:
        """Answer the requests that have been waiting, and answer new requests at once from now on."""
        self._is_serving = True
        self._discovery_threads.remove_gate()
        for answer in list(self._requests_awaiting_initial_checks):
            self._answer_delayed_request(answer)

    def _answer_when_serving(
        self, loop: asyncio.AbstractEventLoop, answer: Callable[[], None], _request: object, _peer: str
    ) -> None:
        """Delay an answer until all locations have been checked once, or until a timeout passes.

        After the timeout, the answer has the locations that are checked by then.
        """
        loop.call_soon_threadsafe(self._wait_for_initial_checks, answer)

    def _wait_for_initial_checks(self, answer: Callable[[], None]) -> None:
        if self._is_serving:
            answer()
        else:
            self._requests_awaiting_initial_checks[answer] = asyncio.get_running_loop().call_later(
                INITIAL_CHECKS_TIMEOUT_S, self._answer_delayed_request, answer
            )

    def _answer_delayed_request(self, answer: Callable[[], None]) -> None:
        self._requests_awaiting_initial_checks.pop(answer).cancel()
        answer()

    def _answer_poll_when_ready(
        self, loop: asyncio.AbstractEventLoop, answer: Callable[[], None], poll: object, peer: str
    ) -> None:
        """Delay the answer to a long poll until the event loop has the response, so that no thread waits."""
        if isinstance(poll, _PendingPoll):
            self._forward_poll_to_loop(loop, poll, peer).add_done_callback(lambda _: answer())
        else:
            answer()

    def _forward_poll_to_loop(
        self, loop: asyncio.AbstractEventLoop, poll: _PendingPoll, peer: str
    ) -> Future[bytes | None]:
        if poll.request.client_id:
            poll.request.client_id = name_client(peer, poll.request.client_id)
        response = poll.response = Future()

        def forward() -> None:
            if self._is_serving:
                self._discovery.handle_long_poll(poll.request, response.set_result)
            else:
                # The client would drop the locations that are not checked yet.
                response.set_result(None)

        loop.call_soon_threadsafe(self._wait_for_initial_checks, forward)
        return response

    def _answer_poll(
        self, loop: asyncio.AbstractEventLoop, poll: _PendingPoll | str, context: grpc.ServicerContext
    ) -> bytes:
        if isinstance(poll, str):
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, poll)
        if poll.response is None:
            # No gate has seen the request. This runs on one of a few threads, so it must not wait for a change.
            poll.request.ClearField("version")
        if (response := (poll.response or self._forward_poll_to_loop(loop, poll, context.peer())).result()) is None:
            context.abort(grpc.StatusCode.UNAVAILABLE, NOT_KNOWN_DETAILS)
        return response

    def _answer_find_xds_request(
        self, request: Any, context: grpc.ServicerContext
    ) -> service_discovery_pb2.FindXdsResponse:
        refuse_undecodable_request(request, context)
        if self._xds_settings is None:
            return service_discovery_pb2.FindXdsResponse()
        name = build_resource_name(request.scope, request.service_name)
        return service_discovery_pb2.FindXdsResponse(port=self._xds_settings.port, name=name)

    def _answer_discovery(
        self,
        discover: Callable[..., Sequence[Location]],
        base: int,
        request: _DiscoveryRequest,
        context: grpc.ServicerContext,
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
        response = _encode_location(locations[0]) if len(locations) == 1 else b"".join(map(_encode_location, locations))
        with self._lock:
            self.requests_answered += 1
            if not locations:
                self._request_counter_file.add(base + NO_LOCATION_ANSWER_COUNTER_INDEX)
            self._request_counter_file.record_duration_in_histogram(
                DISCOVER_LATENCY_BUCKETS, time.monotonic() - arrived_at, base=base
            )
        return response


def _parse_discovery_request(raw: bytes) -> _DiscoveryRequest:
    """Parse the bytes of a discovery request. Clients repeat the same few requests, so short ones are cached."""
    arrived_at = time.monotonic()
    return (_parse_cached_query if len(raw) <= _MAX_CACHED_REQUEST_BYTES else _parse_query)(raw), arrived_at


def _parse_query(raw: bytes) -> _DiscoveryQuery | str:
    try:
        request = service_discovery_pb2.DiscoverServicesRequest.FromString(raw)
    except DecodeError:
        return UNDECODABLE_REQUEST_DETAILS
    scope, service_name, max_count = request.scope, request.service_name, request.max_count
    if max_count < 0:
        return f"max_count must be 0 (all) or more, got {max_count}"
    if len(scope) > MAX_SERVICE_NAME_LENGTH or len(service_name) > MAX_SERVICE_NAME_LENGTH:
        return _check_name_lengths(scope=scope, service_name=service_name)
    return scope, service_name, max_count


_parse_cached_query = lru_cache(maxsize=256)(_parse_query)


def _parse_poll_request(raw: bytes) -> _PendingPoll | str:
    """Parse the bytes of a `PollService` request, and return the request or an error message."""
    try:
        request = service_discovery_pb2.PollServiceRequest.FromString(raw)
    except DecodeError:
        return UNDECODABLE_REQUEST_DETAILS
    error = _check_name_lengths(scope=request.scope, service_name=request.service_name, client_id=request.client_id)
    return error or _PendingPoll(request)


def _check_name_lengths(**names: str) -> str:
    """Return an error message if one of the given request fields is too long, else an empty text."""
    for field, name in names.items():
        if len(name) > MAX_SERVICE_NAME_LENGTH:
            return f"{field} must be at most {MAX_SERVICE_NAME_LENGTH} characters, got {len(name)}"
    return ""


@lru_cache(maxsize=4096)
def _encode_location(location: Location) -> bytes:
    """Return the serialized discovery response for a single location.

    The response for several locations is the concatenation of these bytes.
    """
    message = service_discovery_pb2.ServiceLocationMsg(
        scope=location.scope, service_name=location.service_name, host_name=location.host_name, port=location.port
    )
    return service_discovery_pb2.DiscoverServicesResponse(service_locations=[message]).SerializeToString()


class _HealthService:
    """The frontend's implementation of the gRPC health service, `grpc.health.v1.Health`.

    The servicer of grpc_health does not fit. A client that leaves while the status changes can lock it up, unless each
    watcher takes a thread. And its streams never end by themselves, so a drain would take the whole grace period.
    """

    def __init__(self) -> None:
        self.state = FrontendLifecycleState.WAITING
        self._watchers: set[_HealthStream] = set()
        self._threads = ThreadPerCallExecutor()

    def add_to_server(self, server: grpc.Server) -> None:
        """Register the health-check RPC handlers with a gRPC server."""
        threads = RunOnGrpcThreadExecutor()
        codecs: Any = {
            "request_deserializer": make_safe_decoder(health_pb2.HealthCheckRequest.FromString),
            "response_serializer": health_pb2.HealthCheckResponse.SerializeToString,
        }
        handlers = {
            "Check": grpc.unary_unary_rpc_method_handler(RpcHandlerFunction(self._check, threads), **codecs),
            "Watch": grpc.unary_stream_rpc_method_handler(
                RpcHandlerFunction(self._watch, threads, pushes=True), **codecs
            ),
        }
        add_rpc_handlers(server, _HEALTH_SERVICE_NAME, handlers)

    def set_state(self, state: FrontendLifecycleState) -> None:
        """Change the state and notify all streams."""
        self.state = state
        for watcher in list(self._watchers):
            self._threads.submit(watcher.send_current_status)

    def _check(self, request: Any, context: grpc.ServicerContext) -> Any:
        refuse_undecodable_request(request, context)
        status = self.get_status(request.service)
        if status == health_pb2.HealthCheckResponse.SERVICE_UNKNOWN:
            context.abort(grpc.StatusCode.NOT_FOUND, "the service is unknown")
        return health_pb2.HealthCheckResponse(status=status)

    def _watch(self, request: Any, context: grpc.ServicerContext, send: Callable[[Any], None]) -> None:
        refuse_undecodable_request(request, context)
        watcher = _HealthStream(self, request.service, send)
        self._watchers.add(watcher)
        if context.add_callback(partial(self._watchers.discard, watcher)):
            self._threads.submit(watcher.send_current_status)
        else:
            self._watchers.discard(watcher)

    def get_status(self, service: str) -> int:
        """Return a service's current health as a `ServingStatus` number of the gRPC health protocol."""
        if service not in {"", BALANCER_SERVICE, _FULL_SERVICE_NAME}:
            name = "SERVICE_UNKNOWN"
        elif self.state is FrontendLifecycleState.SERVING:
            name = "SERVING"
        else:
            name = "NOT_SERVING"
        return int(health_pb2.HealthCheckResponse.ServingStatus.Value(name))


class _HealthStream:
    """One client's `Watch` stream of the gRPC health service."""

    def __init__(self, health: _HealthService, service: str, send: Callable[[Any], None]) -> None:
        self._health_service = health
        self._service = service
        self._send_response = send
        self._last_sent_status: int | None = None
        self._has_ended = False
        self._lock = threading.Lock()

    def send_current_status(self) -> None:
        """Send the health status if it has changed, and end the stream if the frontend is draining.

        This waits until the client takes the status, so it needs a thread of its own.
        """
        with self._lock:
            if self._has_ended:
                return
            self._has_ended = self._health_service.state is FrontendLifecycleState.DRAINING
            status = self._health_service.get_status(self._service)
            if status != self._last_sent_status:
                self._last_sent_status = status
                self._send_response(health_pb2.HealthCheckResponse(status=status))
            if self._has_ended:
                self._send_response(None)


class _ReflectionService:
    """The gRPC reflection service, which describes the balancer's services to tools like grpcurl.

    Each stream takes a thread until the client ends it.
    """

    def __init__(self) -> None:
        names = (_FULL_SERVICE_NAME, _HEALTH_SERVICE_NAME, reflection.SERVICE_NAME)
        self._servicer = reflection.ReflectionServicer(names)
        self._stream_slots = threading.BoundedSemaphore(MAX_REFLECTION_STREAMS)

    def add_to_server(self, server: grpc.Server) -> None:
        """Register the reflection RPC handler with a gRPC server."""
        handler = grpc.stream_stream_rpc_method_handler(
            self._serve_reflection_stream,
            request_deserializer=make_safe_decoder(reflection_pb2.ServerReflectionRequest.FromString),
            response_serializer=reflection_pb2.ServerReflectionResponse.SerializeToString,
        )
        add_rpc_handlers(server, reflection.SERVICE_NAME, {"ServerReflectionInfo": handler})

    def _serve_reflection_stream(self, requests: Iterator[Any], context: grpc.ServicerContext) -> Iterator[Any]:
        if not self._stream_slots.acquire(blocking=False):
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "too many clients use reflection at the same time")
        try:
            yield from self._servicer.ServerReflectionInfo(_iter_decodable_requests(requests, context), context)
        finally:
            self._stream_slots.release()


def _iter_decodable_requests(requests: Iterator[Any], context: grpc.ServicerContext) -> Iterator[Any]:
    for request in requests:
        refuse_undecodable_request(request, context)
        yield request
