"""An asyncio gRPC server for a balanced service, with health checks, load reports and graceful shutdown.

It also offers reflection.
"""

from __future__ import annotations

import asyncio
import math
import signal
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from concurrent.futures import Executor
from functools import partial
from typing import Any

import grpc
import grpc.aio
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection

from quaestor_actors.rpc import load_reporting_pb2_grpc, process_admin_pb2, process_admin_pb2_grpc
from quaestor_actors.util.broken_server import is_server_killed_by_request
from quaestor_actors.util.server_errors import OVERLOAD_REFUSAL, SHUTDOWN_REFUSAL
from quaestor_actors.worker import shared_port
from quaestor_actors.worker.aio.counting import CountRequests, get_call_task
from quaestor_actors.worker.aio.orca import stream_orca_reports
from quaestor_actors.worker.aio.reporter import LoadReporter
from quaestor_actors.worker.cancellation import CancellableRequests
from quaestor_actors.worker.counting import CountedMethodFilter
from quaestor_actors.worker.forks import reset_signals_in_forked_children
from quaestor_actors.worker.handlers import refuse_call
from quaestor_actors.worker.load import ServiceLoad
from quaestor_actors.worker.orca import build_orca_service
from quaestor_actors.worker.server import (
    CONNECTION_CLOSE_GRACE_S,
    RESPONSE_FLUSH_DELAY_S,
    WHOLE_SERVER_HEALTH_NAME,
    GrpcServerOptions,
    list_builtin_services,
    listen_on_all_addresses,
    with_reuse_port_option,
)

HealthStatus = health_pb2.HealthCheckResponse.ServingStatus


class WorkerServer:
    """An asyncio gRPC server that reports its health and load to the cluster and its balancers.

    Call all methods on its event loop.

    Example:
        load = ServiceLoad(request_capacity=100)
        server = WorkerServer(port=5161, loads={"Greeter": load}, interceptors=[CountRequests(load)])
        greeter_pb2_grpc.add_GreeterServicer_to_server(Greeter(), server.grpc_server)
        await server.start()
        await server.wait()

    Code that blocks the event loop also delays health checks and load reports. On the synchronous `WorkerServer`, they
    have threads of their own.
    """

    def __init__(  # noqa: PLR0913 - all by name, two needed
        self,
        *,
        port: int,
        host_name: str = "localhost",
        loads: Mapping[str, ServiceLoad],
        scope: str = "",
        grace_s: float = 10.0,
        reflected: tuple[str, ...] = (),
        interceptors: Sequence[grpc.aio.ServerInterceptor] = (),
        cancellable: CancellableRequests | None = None,
        migration_thread_pool: Executor | None = None,
        handlers: Sequence[grpc.GenericRpcHandler] | None = None,
        options: GrpcServerOptions | None = None,
        maximum_concurrent_rpcs: int | None = None,
        compression: grpc.Compression | None = None,
    ) -> None:
        """Make the server, in a running event loop. Add your services to `grpc_server`, then call `start`.

        The arguments are those of the synchronous `WorkerServer`. After `grace_s` running coroutines are cancelled.
        `migration_thread_pool` runs the methods that are no coroutines, as in `grpc.aio.server`.
        """
        self.port = port
        self._host_name = host_name
        self._health_service_names = (WHOLE_SERVER_HEALTH_NAME, *loads)
        self._service_loads = tuple(loads.values())
        self._reporter = LoadReporter(dict(loads), scope=scope)
        self._grace_s = grace_s
        self._reflected_services = reflected
        self._cancellable_requests = cancellable
        self._stopped_event = asyncio.Event()
        self._stop_task: asyncio.Task[None] | None = None
        self._fatal_error: BaseException | None = None
        self._previous_exception_handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None = None
        self.health = HealthServicer()
        self._admission_interceptor = AdmissionInterceptor(
            limit=maximum_concurrent_rpcs, counters=[each for each in interceptors if isinstance(each, CountRequests)]
        )
        self._options = with_reuse_port_option(options)
        self.grpc_server = grpc.aio.server(
            migration_thread_pool,
            handlers=handlers,
            interceptors=[self._admission_interceptor, *interceptors],
            options=self._options,
            compression=compression,
        )

    async def start(self) -> None:
        """Listen, report SERVING for every service, and drain at SIGTERM. Call it in the main thread.

        Raises:
            ConflictError: The port is taken.
            OperationError: The host name is unknown or not of this machine, or the port needs more rights.
        """
        self._add_builtin_services()
        loop = asyncio.get_running_loop()
        self._previous_exception_handler = loop.get_exception_handler()
        loop.set_exception_handler(self._handle_loop_exception)
        self.port = listen_on_all_addresses(
            self.grpc_server, host_name=self._host_name, port=self.port, options=self._options
        )
        self.set_serving(is_serving=True)
        loop.add_signal_handler(signal.SIGTERM, self._start_draining)
        reset_signals_in_forked_children()
        await self.grpc_server.start()

    def _add_builtin_services(self) -> None:
        health_pb2_grpc.add_HealthServicer_to_server(self.health, self.grpc_server)
        load_reporting_pb2_grpc.add_LoadReportingGrpcServicer_to_server(self._reporter, self.grpc_server)
        self.grpc_server.add_generic_rpc_handlers(
            (build_orca_service(partial(stream_orca_reports, self._service_loads)),)
        )
        if self._cancellable_requests is not None:
            administration = CancelRequestsServicer(self._cancellable_requests)
            process_admin_pb2_grpc.add_ProcessAdministrationGrpcServicer_to_server(administration, self.grpc_server)
        names = list_builtin_services(has_administration=self._cancellable_requests is not None)
        reflection.enable_server_reflection(
            (*names, *self._reflected_services, reflection.SERVICE_NAME), self.grpc_server
        )

    def set_serving(self, *, is_serving: bool, service_name: str | None = None) -> None:
        """Set the health status of one service, or of all services and the whole server if none is named."""
        for name in self._health_service_names if service_name is None else (service_name,):
            self.health.set(name, HealthStatus.SERVING if is_serving else HealthStatus.NOT_SERVING)

    async def wait(self) -> None:
        """Wait until the server has ended.

        Raises:
            RuntimeError: A request whose path is not UTF-8 has ended the gRPC server, and it does not listen any more.
                Let the process end, so that the cluster starts it again.
            Exception: The graceful shutdown failed.
        """
        await self._stopped_event.wait()
        if self._fatal_error is not None:
            raise RuntimeError("a request whose path is not UTF-8 has ended the gRPC server") from self._fatal_error
        if self._stop_task is not None:
            await self._stop_task

    async def stop(self) -> None:
        """Report NOT_SERVING, let running requests finish within the grace period, and end."""
        try:
            # A balancer that sees NOT_SERVING may connect again, and has to reach the successor then.
            shared_port.route_to_successor(self.port)
            # First the balancer stops sending clients, then the server refuses new requests.
            self.health.enter_graceful_shutdown()
            self._admission_interceptor.refuse_new_requests()
            is_finished = await self._admission_interceptor.wait_until_finished(self._grace_s)
            await asyncio.sleep(RESPONSE_FLUSH_DELAY_S)
            shared_port.stop_routing_to_successor(self.port)
            if is_finished:
                shared_port.close_connections(self.port)
            # Only the streams of watchers are still open; they never end by themselves.
            await self.grpc_server.stop(CONNECTION_CLOSE_GRACE_S)
        finally:
            self._stopped_event.set()

    def _handle_loop_exception(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if is_server_killed_by_request(error):
            self._fatal_error = error
            self._stopped_event.set()
        elif self._previous_exception_handler is not None:
            self._previous_exception_handler(loop, context)
        else:
            loop.default_exception_handler(context)

    def _start_draining(self) -> None:
        if self._stop_task is None:
            self._stop_task = asyncio.create_task(self.stop(), name="drain")


class AdmissionInterceptor(grpc.aio.ServerInterceptor):
    """Refuses new requests while the server is shutting down or at its concurrency limit.

    Health and load calls are exempt. This must be the first interceptor.

    gRPC's own `stop` is not enough. It answers calls that have just arrived with CANCELLED, which clients do not retry
    at another location, or not at all. gRPC's own limit would count the streams of watchers, and refuse health checks.
    """

    def __init__(self, *, limit: int | None, counters: Sequence[CountRequests]) -> None:
        """Store the limit on concurrent requests, where None means no limit.

        `counters` are the server's `CountRequests` interceptors. They count each request that the limit refuses as
        failed.
        """
        self._max_concurrent_requests = math.inf if limit is None else limit
        self._counting_interceptors = counters
        self._is_accepting = True
        self._running_tasks: set[asyncio.Task[Any]] = set()
        self._counted_method_filter = CountedMethodFilter(None)

    def refuse_new_requests(self) -> None:
        """Refuse new requests with UNAVAILABLE from now on."""
        self._is_accepting = False

    async def wait_until_finished(self, timeout_s: float) -> bool:
        """Wait until all requests are done and their responses sent, and return False on timeout."""
        if self._running_tasks:
            await asyncio.wait(self._running_tasks, timeout=timeout_s)
        return not self._running_tasks

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any] | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        """Refuse a request, or count it until its response is sent."""
        if self._counted_method_filter.includes(handler_call_details.method):
            if not self._is_accepting:
                return _build_refusal_handler(*SHUTDOWN_REFUSAL)
            if len(self._running_tasks) >= self._max_concurrent_requests:
                return await self._refuse_overload_and_count_failure(handler_call_details)
            task = get_call_task()
            self._running_tasks.add(task)
            task.add_done_callback(self._running_tasks.discard)
        return await continuation(handler_call_details)

    async def _refuse_overload_and_count_failure(
        self, details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        async def build_overload_handler(_details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[Any, Any] | None:
            return _build_refusal_handler(*OVERLOAD_REFUSAL)

        chain: Callable[[grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any] | None]] = (
            build_overload_handler
        )
        for counter in self._counting_interceptors:
            chain = partial(counter.intercept_service, chain)
        return await chain(details)


def _build_refusal_handler(code: grpc.StatusCode, reason: str) -> grpc.RpcMethodHandler[Any, Any]:
    async def refuse(_requests: Any, context: grpc.aio.ServicerContext[Any, Any]) -> None:
        await refuse_call(context, code, reason)

    # A stream-stream method answers without reading the request, and callers of every kind accept its status.
    return grpc.stream_stream_rpc_method_handler(refuse)


class HealthServicer(health_pb2_grpc.HealthServicer):  # type: ignore[misc] # grpc_health has no types
    """The standard gRPC health service. Call all methods on the server's event loop.

    The servicer of grpc_health holds a lock while it writes to a watcher. So one watcher that does not read would block
    all others, and keep the server from reporting NOT_SERVING.
    """

    def __init__(self) -> None:
        """Create a health service that knows no services yet."""
        self._status_by_service: dict[str, int] = {}
        self._watcher_events_by_service: defaultdict[str, set[asyncio.Event]] = defaultdict(set)
        self._is_shutting_down = False

    def set(self, service: str, status: int) -> None:
        """Set the health status of a service. This has no effect after `enter_graceful_shutdown`."""
        if self._is_shutting_down:
            return
        self._status_by_service[service] = status
        for changed in self._watcher_events_by_service.get(service, ()):
            changed.set()

    def enter_graceful_shutdown(self) -> None:
        """Report NOT_SERVING for every service from now on."""
        for service in self._status_by_service:
            self.set(service, HealthStatus.NOT_SERVING)
        self._is_shutting_down = True

    async def Check(  # noqa: N802 - the protocol's name
        self, request: health_pb2.HealthCheckRequest, context: grpc.aio.ServicerContext[object, object]
    ) -> health_pb2.HealthCheckResponse:
        """Return the health status of a service, or abort with NOT_FOUND if the name is unknown."""
        status = self._status_by_service.get(request.service)
        if status is None:
            await context.abort(grpc.StatusCode.NOT_FOUND)
        return health_pb2.HealthCheckResponse(status=status)

    async def Watch(  # noqa: N802 - the protocol's name
        self, request: health_pb2.HealthCheckRequest, context: grpc.aio.ServicerContext[object, object]
    ) -> AsyncIterator[health_pb2.HealthCheckResponse]:
        """Send the status of a service now and at each change, until the watcher leaves."""
        del context
        service = request.service
        changed = asyncio.Event()
        self._watcher_events_by_service[service].add(changed)
        sent = None
        try:
            while True:
                changed.clear()
                status = self._status_by_service.get(service, HealthStatus.SERVICE_UNKNOWN)
                if status != sent:
                    sent = status
                    yield health_pb2.HealthCheckResponse(status=status)
                await changed.wait()
        finally:
            self._watcher_events_by_service[service].remove(changed)
            if not self._watcher_events_by_service[service]:
                del self._watcher_events_by_service[service]


class CancelRequestsServicer(process_admin_pb2_grpc.ProcessAdministrationGrpcServicer):
    """The gRPC service that cancels running requests, for an asyncio server.

    Like the synchronous one, it ignores the protocol's password.
    """

    def __init__(self, requests: CancellableRequests) -> None:
        """Store the registry of the requests that this service can cancel."""
        self._cancellable_requests = requests

    async def Cancel(  # noqa: N802 - the protocol's name
        self,
        request: process_admin_pb2.CancelRequest,
        context: grpc.aio.ServicerContext[process_admin_pb2.CancelRequest, process_admin_pb2.CancelResponse],
    ) -> process_admin_pb2.CancelResponse:
        """Cancel requests of a user in an environment."""
        del context
        return process_admin_pb2.CancelResponse(success=self._cancellable_requests.cancel(request))
