"""Wraps each call of a server, to count it in a `ServiceLoad`: as running, and then as answered or failed."""

from __future__ import annotations

from collections import namedtuple
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import lru_cache, partial
from queue import SimpleQueue
from time import monotonic
from typing import Any, TypeAlias

import grpc

from quaestor_actors.rpc import load_reporting_pb2, process_admin_pb2
from quaestor_actors.util.server_errors import DEADLINE_REFUSAL, REFUSAL_KEY, SERVER_ERROR_CODES
from quaestor_actors.worker.gate import Gate
from quaestor_actors.worker.load import ServiceLoad, get_gate
from quaestor_actors.worker.reporter import ORCA_SERVICE_NAME, OrcaTrailer

UNCOUNTED_PACKAGES = ("grpc.health.", "grpc.reflection.", "grpc.channelz.")
UNCOUNTED_SERVICES = frozenset(
    service.full_name
    for file in (load_reporting_pb2.DESCRIPTOR, process_admin_pb2.DESCRIPTOR)
    for service in file.services_by_name.values()
) | {ORCA_SERVICE_NAME}

MAX_CACHED_METHODS = 256
"""Clients can send any number of names."""
MIN_DEADLINE_TOLERANCE_S = 0.02
DEADLINE_TOLERANCE_FRACTION = 0.05
"""How long before a call's deadline a disconnect still counts as a timeout, as a fraction of the timeout.

The client's deadline passes before the server's: gRPC rounds a timeout up, and the request takes time to arrive.
"""
NO_DEADLINE_S = 1e9
"""A synchronous server names more remaining seconds than these for a call without a deadline."""

_OK_CODES = (None, grpc.StatusCode.OK)
_ADMITTED = nullcontext(enter_result=True)
_GRPC_ATTRIBUTES = ("experimental_thread_pool", "experimental_non_blocking")
"""The attributes of a function that tell a synchronous server how to run it."""

_Metadata: TypeAlias = tuple[tuple[str, bytes], ...]
Handler: TypeAlias = "grpc.RpcMethodHandler[Any, Any]"
Continuation: TypeAlias = "Callable[[grpc.HandlerCallDetails], Handler | None]"


class CountRequests(grpc.ServerInterceptor):
    """Counts the requests of a synchronous server, from their arrival until their method returns.

    It also adds the load to the trailing metadata of each response, by which gRPC's own clients weight the servers.

    Requests that wait for a free thread count, too. So do requests whose client has left, until their method returns,
    because they occupy a thread until then. Failed and cancelled requests count like others.

    If the service has a queue, at most `request_capacity` of the methods run at once. Further requests wait.

    Example:
        load = ServiceLoad(request_capacity=4)
        server = WorkerServer(port=5161, loads={"Greeter": load}, interceptors=[CountRequests(load)])
    """

    def __init__(self, load: ServiceLoad, methods: Collection[str] | None = None) -> None:
        """Count the requests of some methods in `load`.

        Args:
            load: That of the service.
            methods: Names of methods (`/package.Service/Method`), or of services (`package.Service`) for all of
                their methods. None: all methods except those of health, load, administration and reflection.

        Raises:
            TypeError: `methods` is a single string.
        """
        self._load = load
        self._trailer = OrcaTrailer(load)
        self._methods = CountedMethods(methods)

    def intercept_service(
        self, continuation: Continuation, handler_call_details: grpc.HandlerCallDetails
    ) -> Handler | None:
        """Count a request until its method returns."""
        if not self._methods.includes(handler_call_details.method):
            return continuation(handler_call_details)
        try:
            handler = continuation(handler_call_details)
        except Exception:
            # A later interceptor has raised, and gRPC answers with UNKNOWN.
            self._load.add_failure()
            raise
        if handler is None:
            # gRPC answers with UNIMPLEMENTED.
            self._load.add_failure()
            return None
        if (gate := get_gate(self._load)).queued_services:
            handler = run_within(handler, partial(take_turn, gate, handler_call_details.method))
        serializer = CountingSerializer(handler, (bytes,))
        # Another thread may set the trailing metadata of a non-blocking method at any time.
        request = _CountedRequest(self._load, tuple if _is_non_blocking(handler) else self._trailer, serializer)
        return run_within(handler, request.count, serializer.serialize)


class _CountedRequest:
    """Counts one call and its result, and reports the load in its trailer.

    The request counts as running until the method returns, or until this object is garbage-collected. The second way is
    needed for a call that ends before it gets a thread: gRPC does not report that, but only drops the handler.
    """

    __slots__ = ("_arrived_at", "_is_running", "_load", "_serializer", "_trailer")

    def __init__(self, load: ServiceLoad, trailer: Callable[[], _Metadata], serializer: CountingSerializer) -> None:
        self._arrived_at = monotonic()
        self._load = load
        self._trailer = trailer
        self._serializer = serializer
        self._is_running = True
        load.start_request()

    def __del__(self) -> None:
        if self._is_running:
            self._load.end_request()

    @contextmanager
    def count(self, context: grpc.ServicerContext) -> Iterator[None]:
        remaining_s, default_code = context.time_remaining(), None
        outcome = self._serializer.outcome = Outcome(self._load, remaining_s)
        # A method that hangs never ends its call.
        if outcome.has_deadline and not context.add_callback(outcome.count_disconnect):
            outcome.count_disconnect()
        guard = _ADMITTED if self._serializer.is_stream else self._load.admit(self._arrived_at, remaining_s)
        try:
            with guard as is_admitted:
                if not is_admitted:
                    refuse_call(context, *DEADLINE_REFUSAL)
                yield
        except Exception:
            default_code = grpc.StatusCode.UNKNOWN
            raise
        finally:
            self._end(context, default_code)

    def _end(self, context: Any, default_code: grpc.StatusCode | None) -> None:
        self._is_running = False
        try:
            code, metadata = context.code(), context.trailing_metadata()
            if context.is_active():
                self._serializer.count_method_end(code or default_code)
            else:
                self._serializer.outcome = None
        except NotImplementedError:
            # An interceptor of the service has brought a context of its own, and these methods are experimental.
            self._serializer.outcome = None
            return
        finally:
            self._load.end_request()
        if report := self._trailer():
            context.set_trailing_metadata((*(metadata or ()), *report))


class Outcome:
    """Counts one call as answered or failed, as its client sees it, and at most once. Thread-safe."""

    def __init__(self, load: ServiceLoad, remaining_s: float | None) -> None:
        self._uncounted = [load]
        """Whoever pops it counts the call. That needs no lock."""
        self._timeout_s = None if remaining_s is None or remaining_s > NO_DEADLINE_S else remaining_s
        self._began_at = monotonic()
        self.has_deadline = self._timeout_s is not None

    def is_late(self) -> bool:
        return self._timeout_s is not None and monotonic() >= self._began_at + self._timeout_s

    def count_status(self, code: grpc.StatusCode | None) -> None:
        """None means OK."""
        if (load := self._claim()) is None:
            return
        if self.is_late() or code in SERVER_ERROR_CODES:
            load.add_failure()
        else:
            load.add_answer()

    def count_disconnect(self) -> None:
        """Count the call as failed if its client has left at the deadline, and not at all if it has left earlier."""
        load, timeout_s = self._claim(), self._timeout_s
        if load is None or timeout_s is None:
            return
        tolerance_s = max(MIN_DEADLINE_TOLERANCE_S, DEADLINE_TOLERANCE_FRACTION * timeout_s)
        if monotonic() >= self._began_at + timeout_s - tolerance_s:
            load.add_failure()

    def _claim(self) -> ServiceLoad | None:
        try:
            return self._uncounted.pop()
        except IndexError:
            return None


class CountingSerializer:
    """Serializes the responses of one call, and counts the call as failed if that fails.

    gRPC serializes a single response after the method has returned. So only then is such a call counted as answered.
    """

    __slots__ = ("_accepted_types", "_serializer", "is_stream", "outcome")

    def __init__(self, handler: Handler, accepted_types: tuple[type, ...]) -> None:
        """Wrap the serializer of a handler. `accepted_types` are the results of it that the server can send."""
        self._serializer = handler.response_serializer
        self.is_stream = handler.response_streaming
        self._accepted_types = accepted_types
        self.outcome: Outcome | None = None
        """Set from the start of the call's method."""

    def count_method_end(self, code: grpc.StatusCode | None) -> None:
        """Count the call by the status with which its method has ended, unless serializing has yet to decide."""
        outcome = self.outcome
        if outcome is not None and (self.is_stream or code not in _OK_CODES or outcome.is_late()):
            outcome.count_status(code)

    def serialize(self, response: Any) -> Any:
        is_serialized = False
        try:
            data = response if self._serializer is None else self._serializer(response)
            is_serialized = isinstance(data, self._accepted_types)
            return data
        finally:
            if self.outcome is not None and not (is_serialized and self.is_stream):
                self.outcome.count_status(None if is_serialized else grpc.StatusCode.INTERNAL)


class CountedMethods:
    """The methods whose calls count as load. `CountRequests` describes `methods`."""

    def __init__(self, methods: Collection[str] | None) -> None:
        if isinstance(methods, str):
            raise TypeError(f"methods must be a collection of names, got the string {methods!r}")
        self._names = None if methods is None else frozenset(methods)
        self.includes = lru_cache(maxsize=MAX_CACHED_METHODS)(self._includes)

    def _includes(self, method: str) -> bool:
        service = method.removeprefix("/").rpartition("/")[0]
        if self._names is not None:
            return method in self._names or service in self._names
        return service not in UNCOUNTED_SERVICES and not service.startswith(UNCOUNTED_PACKAGES)


_HandlerFields = namedtuple(  # noqa: PYI024 - gRPC's interface has the types
    "_HandlerFields",
    "request_streaming response_streaming request_deserializer response_serializer "
    "unary_unary unary_stream stream_unary stream_stream",
)


class _MethodHandler(_HandlerFields, grpc.RpcMethodHandler):  # type: ignore[type-arg] # generic only in the stubs
    """A handler like those of `grpc.unary_unary_rpc_method_handler`, which runs an import statement at each call."""


def function_of(handler: Handler) -> Any:
    if handler.request_streaming:
        return handler.stream_stream if handler.response_streaming else handler.stream_unary
    return handler.unary_stream if handler.response_streaming else handler.unary_unary


def with_function(
    handler: Handler, function: Callable[..., Any], serializer: Callable[[Any], Any] | None = None
) -> Handler:
    """Return a copy of a handler with another function. `serializer` replaces that of the responses."""
    streams_requests, streams_responses = bool(handler.request_streaming), bool(handler.response_streaming)
    functions: list[Callable[..., Any] | None] = [None] * 4
    functions[2 * streams_requests + streams_responses] = function
    serializer = serializer or handler.response_serializer
    return _MethodHandler(streams_requests, streams_responses, handler.request_deserializer, serializer, *functions)


def run_within(
    handler: Handler,
    scope: Callable[[grpc.ServicerContext], AbstractContextManager[None]],
    serializer: Callable[[Any], Any] | None = None,
) -> Handler:
    """Return a copy of a synchronous server's handler whose method works inside `with scope(context)`."""
    function = function_of(handler)

    def answer(request: Any, context: grpc.ServicerContext, *send: Any) -> Any:
        with scope(context):
            return function(request, context, *send)

    def stream(request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        # gRPC drops the generator of a cancelled stream, which closes it and ends the scope.
        with scope(context):
            responses = function(request, context)
            yield None
            yield from responses

    def begin_stream(request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        """Call the method now, because gRPC tells its errors from those of its iterator."""
        responses = stream(request, context)
        next(responses)
        return responses

    wrapper = begin_stream if handler.response_streaming and not _is_non_blocking(handler) else answer
    vars(wrapper).update({name: getattr(function, name) for name in _GRPC_ATTRIBUTES if hasattr(function, name)})
    return with_function(handler, wrapper, serializer)


def _is_non_blocking(handler: Handler) -> bool:
    """Return whether gRPC gives the method a function that sends its responses, also after it has returned."""
    return handler.response_streaming and getattr(function_of(handler), "experimental_non_blocking", False)


def take_sole_gate(loads: Mapping[str, ServiceLoad]) -> Gate | None:
    """Return the gate for all calls of a server without `CountRequests`. With several loads, nothing assigns a call."""
    if len(distinct := set(loads.values())) != 1:
        return None
    (gate := get_gate(*distinct)).sees_all_calls = True
    return gate


@contextmanager
def take_turn(gate: Gate, method: str, context: grpc.ServicerContext) -> Iterator[None]:
    """Block until a call may run, and abort the call if its client leaves first."""
    woken = SimpleQueue[bool]()
    is_admitted = gate.enter(wake := partial(woken.put, item=True), method)
    try:
        if not (is_admitted or (context.add_callback(partial(woken.put, item=False)) and woken.get())):
            context.abort(grpc.StatusCode.CANCELLED, "the client has left")
        yield
    finally:
        gate.leave(wake)


def refuse_call(context: Any, code: grpc.StatusCode, reason: str) -> Any:
    """End a call that has not begun, so that channels repeat it elsewhere. An asyncio method awaits the result."""
    agent = next((value for key, value in context.invocation_metadata() if key == "user-agent"), "")
    context.set_trailing_metadata(((REFUSAL_KEY, agent),))
    return context.abort(code, reason)
