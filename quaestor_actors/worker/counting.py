"""An interceptor that counts a server's requests in a `ServiceLoad`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from typing import Any, Protocol

import grpc

from quaestor_actors.rpc import load_reporting_pb2, process_admin_pb2
from quaestor_actors.worker.load import ServiceLoad
from quaestor_actors.worker.orca import ORCA_SERVICE_NAME, OrcaTrailer
from quaestor_actors.worker.own_threads import HandlerFunctionWithPool, get_dedicated_pool
from quaestor_actors.worker.results import CallOutcomeRecorder

GRPC_BUILTIN_PACKAGE_PREFIXES = ("grpc.health.", "grpc.reflection.", "grpc.channelz.")
"""The package prefixes of gRPC's own services."""

UNCOUNTED_SERVICE_NAMES = frozenset(
    service.full_name
    for file in (load_reporting_pb2.DESCRIPTOR, process_admin_pb2.DESCRIPTOR)
    for service in file.services_by_name.values()
) | {ORCA_SERVICE_NAME}
"""The names of quaestor's own gRPC services and of ORCA's, whose calls do not count as load."""


class CountedMethodFilter:
    """Selects the gRPC methods whose calls count towards a service's load."""

    def __init__(self, methods: Collection[str] | None) -> None:
        """Store the names of the methods and services whose calls are counted.

        Args:
            methods: Names of methods (`/package.Service/Method`), or of services (`package.Service`) for all of
                their methods. None: all methods except those of health, load, administration and reflection.

        Raises:
            TypeError: `methods` is a single string.
        """
        if isinstance(methods, str):
            raise TypeError(f"methods must be a collection of names, got the string {methods!r}")
        self._counted_method_names = None if methods is None else frozenset(methods)

    def includes(self, method: str) -> bool:
        """Return whether calls of a method (`/package.Service/Method`) count towards the load."""
        service = method.removeprefix("/").rpartition("/")[0]
        if self._counted_method_names is not None:
            return method in self._counted_method_names or service in self._counted_method_names
        return service not in UNCOUNTED_SERVICE_NAMES and not service.startswith(GRPC_BUILTIN_PACKAGE_PREFIXES)


class CountRequests(grpc.ServerInterceptor):
    """Counts the requests of a synchronous server, from their arrival until their method returns.

    It also adds the load to the trailing metadata of each response, by which gRPC's own clients weight the servers.

    Requests that wait for a free thread count, too. So do requests whose client has left, until their method returns,
    because they occupy a thread until then. Failed and cancelled requests count like others.

    Example:
        load = ServiceLoad(request_capacity=4)
        server = WorkerServer(port=5161, loads={"Greeter": load}, interceptors=[CountRequests(load)])
    """

    def __init__(self, load: ServiceLoad, methods: Collection[str] | None = None) -> None:
        """Store the load in which the requests of the given methods are counted.

        See `CountedMethodFilter` for `methods` and its default.
        """
        self._service_load = load
        self._orca_trailer_provider = OrcaTrailer(load)
        self._counted_method_filter = CountedMethodFilter(methods)

    def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], grpc.RpcMethodHandler[Any, Any] | None],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        """Count a request until its method returns."""
        handler = continuation(handler_call_details)
        if not self._counted_method_filter.includes(handler_call_details.method):
            return handler
        if handler is None:
            # gRPC answers with UNIMPLEMENTED.
            self._service_load.add_failure()
            return None
        return wrap_with_counting(handler, _LoadReportingRequest(self._service_load, self._orca_trailer_provider))


class RequestCounter(Protocol):
    """The interface of an object that counts running requests. `ServiceLoad` is one such object."""

    def start_request(self) -> None:
        """Increment the number of running requests."""

    def end_request(self) -> None:
        """Decrement the number of running requests."""


class CountedRequest:
    """Counts one request as running until `end` is called or this object is garbage-collected.

    The second way is needed for a call that ends before it gets a thread: gRPC does not report that, but only drops the
    handler function, which holds this object.
    """

    def __init__(self, counter: RequestCounter) -> None:
        """Start counting the request."""
        self._has_ended = False
        self._counter = counter
        counter.start_request()

    def end(self) -> None:
        """Stop counting the request; a second call has no effect."""
        if self._has_ended:
            return
        self._has_ended = True
        self._counter.end_request()

    def on_handler_start(self, _context: grpc.ServicerContext) -> None:
        """A hook that is called when the request's method begins. It does nothing unless overridden."""

    def end_call(self, _context: grpc.ServicerContext, *, has_raised: bool) -> None:  # noqa: ARG002 - for subclasses
        """Stop counting the request, because its method has returned or raised."""
        self.end()

    def __del__(self) -> None:
        self.end()


class _LoadReportingRequest(CountedRequest):
    """A counted request whose response reports the service's load in a gRPC trailer."""

    def __init__(self, load: ServiceLoad, trailer: OrcaTrailer) -> None:
        super().__init__(load)
        self._service_load = load
        self._orca_trailer_provider = trailer
        self._outcome_recorder: CallOutcomeRecorder | None = None

    def on_handler_start(self, context: grpc.ServicerContext) -> None:
        result = self._outcome_recorder = CallOutcomeRecorder(self._service_load, context.time_remaining())
        # A method that hangs never ends its call.
        if result.has_deadline and not context.add_callback(result.count_client_disconnect):
            result.count_client_disconnect()

    def end_call(self, context: grpc.ServicerContext, *, has_raised: bool) -> None:
        try:
            code = context.code()  # type: ignore[attr-defined] # the stubs lack it
            metadata = context.trailing_metadata()
        except NotImplementedError:
            # An interceptor of the service has brought a context of its own, and these two methods are experimental.
            self.end()
            return
        if self._outcome_recorder is not None and context.is_active():
            self._outcome_recorder.count_status(grpc.StatusCode.UNKNOWN if has_raised and code is None else code)
        self.end()
        if report := self._orca_trailer_provider():
            context.set_trailing_metadata((*(metadata or ()), *report))


def wrap_with_counting(
    handler: grpc.RpcMethodHandler[Any, Any], count: CountedRequest
) -> grpc.RpcMethodHandler[Any, Any]:
    """Return a handler for one call that counts the request until the method returns."""
    wrap = _wrap_stream_response if handler.response_streaming else _wrap_unary_response
    return with_handler_function(handler, wrap(get_handler_function(handler), count))


def _wrap_unary_response(behaviour: Callable[..., Any], count: CountedRequest) -> Callable[..., Any]:
    def answer(request: Any, context: grpc.ServicerContext) -> Any:
        has_raised = False
        try:
            count.on_handler_start(context)
            return behaviour(request, context)
        except Exception:
            has_raised = True
            raise
        finally:
            count.end_call(context, has_raised=has_raised)

    return answer


def _wrap_stream_response(behaviour: Callable[..., Any], count: CountedRequest) -> Callable[..., Any]:
    def yield_answers(request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        # gRPC drops the generator of a cancelled stream, which closes it and runs `finally`.
        has_raised = False
        try:
            count.on_handler_start(context)
            yield from behaviour(request, context)
        except Exception:
            has_raised = True
            raise
        finally:
            count.end_call(context, has_raised=has_raised)

    return yield_answers


def get_handler_function(handler: grpc.RpcMethodHandler[Any, Any]) -> Callable[..., Any]:
    """Return the function that implements a gRPC method handler, whether unary or streaming."""
    name, _ = _HANDLER_KINDS[_get_streaming_flags(handler)]
    behaviour: Callable[..., Any] = getattr(handler, name)
    return behaviour


def with_handler_function(
    handler: grpc.RpcMethodHandler[Any, Any], behaviour: Callable[..., Any]
) -> grpc.RpcMethodHandler[Any, Any]:
    """Return a copy of a gRPC method handler with another function, on the same thread pool."""
    threads = get_dedicated_pool(get_handler_function(handler))
    _, make = _HANDLER_KINDS[_get_streaming_flags(handler)]
    return make(
        behaviour if threads is None else HandlerFunctionWithPool(behaviour, threads),
        request_deserializer=handler.request_deserializer,
        response_serializer=handler.response_serializer,
    )


def _get_streaming_flags(handler: grpc.RpcMethodHandler[Any, Any]) -> tuple[bool, bool]:
    return bool(handler.request_streaming), bool(handler.response_streaming)


_HANDLER_KINDS: dict[tuple[bool, bool], tuple[str, Callable[..., grpc.RpcMethodHandler[Any, Any]]]] = {
    (False, False): ("unary_unary", grpc.unary_unary_rpc_method_handler),
    (False, True): ("unary_stream", grpc.unary_stream_rpc_method_handler),
    (True, False): ("stream_unary", grpc.stream_unary_rpc_method_handler),
    (True, True): ("stream_stream", grpc.stream_stream_rpc_method_handler),
}
"""The handler attribute and the handler factory for each kind of gRPC method.

The key says whether the requests and the responses are streamed. The attribute holds the method's function.
"""
