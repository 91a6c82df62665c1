"""An interceptor that counts a server's requests in a `ServiceLoad`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from functools import lru_cache
from time import monotonic
from typing import Any

import grpc

from quaestor_actors.rpc import load_reporting_pb2, process_admin_pb2
from quaestor_actors.util.server_errors import DEADLINE_REFUSAL
from quaestor_actors.worker.handlers import get_handler_function, refuse_call, with_handler_function
from quaestor_actors.worker.load import ServiceLoad
from quaestor_actors.worker.orca import ORCA_SERVICE_NAME, OrcaTrailer
from quaestor_actors.worker.results import CallOutcomeRecorder, CountingSerializer

GRPC_BUILTIN_PACKAGE_PREFIXES = ("grpc.health.", "grpc.reflection.", "grpc.channelz.")
"""The package prefixes of gRPC's own services."""

UNCOUNTED_SERVICE_NAMES = frozenset(
    service.full_name
    for file in (load_reporting_pb2.DESCRIPTOR, process_admin_pb2.DESCRIPTOR)
    for service in file.services_by_name.values()
) | {ORCA_SERVICE_NAME}
"""The names of quaestor's own gRPC services and of ORCA's, whose calls do not count as load."""

MAX_CACHED_METHODS = 256
"""The number of methods about which an interceptor remembers something. Clients can send any number of names."""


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
        self.includes = lru_cache(maxsize=MAX_CACHED_METHODS)(self._includes)
        """Return whether calls of a method (`/package.Service/Method`) count towards the load."""

    def _includes(self, method: str) -> bool:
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
        if not self._counted_method_filter.includes(handler_call_details.method):
            return continuation(handler_call_details)
        try:
            handler = continuation(handler_call_details)
        except Exception:
            # A later interceptor has raised, and gRPC answers with UNKNOWN.
            self._service_load.add_failure()
            raise
        if handler is None:
            # gRPC answers with UNIMPLEMENTED.
            self._service_load.add_failure()
            return None
        serializer = CountingSerializer(handler, (bytes,))
        request = _CountedRequest(
            get_handler_function(handler), self._service_load, self._orca_trailer_provider, serializer
        )
        function = request.stream if handler.response_streaming else request.answer
        return with_handler_function(handler, function, serializer.serialize)


class _CountedRequest:
    """Runs the method of one call, counts the call and its result, and reports the load in its trailer.

    The request counts as running until the method returns, or until this object is garbage-collected. The second way is
    needed for a call that ends before it gets a thread: gRPC does not report that, but only drops the handler.
    """

    __slots__ = ("_arrived_at", "_function", "_is_running", "_load", "_serializer", "_trailer")

    def __init__(
        self, function: Callable[..., Any], load: ServiceLoad, trailer: OrcaTrailer, serializer: CountingSerializer
    ) -> None:
        self._arrived_at = monotonic()
        self._function = function
        self._load = load
        self._trailer = trailer
        self._serializer = serializer
        self._is_running = True
        load.start_request()

    def __del__(self) -> None:
        if self._is_running:
            self._load.end_request()

    def answer(self, request: Any, context: grpc.ServicerContext) -> Any:
        self._begin(context)
        default_code = None
        try:
            with self._load.admit(self._arrived_at, context.time_remaining()) as is_admitted:
                return self._function(request, context) if is_admitted else refuse_call(context, *DEADLINE_REFUSAL)
        except Exception:
            default_code = grpc.StatusCode.UNKNOWN
            raise
        finally:
            self._end(context, default_code)

    def stream(self, request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        # gRPC drops the generator of a cancelled stream, which closes it and runs `finally`.
        self._begin(context)
        default_code = None
        try:
            yield from self._function(request, context)
        except Exception:
            default_code = grpc.StatusCode.UNKNOWN
            raise
        finally:
            self._end(context, default_code)

    def _begin(self, context: grpc.ServicerContext) -> None:
        outcome = self._serializer.outcome = CallOutcomeRecorder(self._load, context.time_remaining())
        # A method that hangs never ends its call.
        if outcome.has_deadline and not context.add_callback(outcome.count_client_disconnect):
            outcome.count_client_disconnect()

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
