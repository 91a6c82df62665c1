"""An asyncio gRPC server for a balanced service, with health checks, load reports, reflection and graceful shutdown."""

from __future__ import annotations

import asyncio
import gc
import math
import signal
import traceback
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

import grpc
import grpc.aio
from grpc_health.v1 import health_pb2, health_pb2_grpc

from quaestor_actors.rpc import load_reporting_pb2_grpc, process_admin_pb2_grpc
from quaestor_actors.rpc.load_reporting_pb2 import LoadReportRequest, LoadReportResponse
from quaestor_actors.rpc.orca_pb2 import OrcaLoadReportRequest
from quaestor_actors.rpc.process_admin_pb2 import CancelRequest, CancelResponse
from quaestor_actors.util.server_errors import OVERLOAD_REFUSAL, SHUTDOWN_REFUSAL
from quaestor_actors.worker import shared_port, stacks
from quaestor_actors.worker.aio.counting import Continuation, CountRequests, get_call_task, pass_gate
from quaestor_actors.worker.aio.shielding import shielded_tasks
from quaestor_actors.worker.cancellation import CancellableRequests
from quaestor_actors.worker.counting import CountedMethods, Handler, refuse_call, take_sole_gate
from quaestor_actors.worker.load import ServiceLoad
from quaestor_actors.worker.reporter import (
    KEEP_ALIVE_S,
    MAX_LOAD_WATCHERS,
    TOO_MANY_WATCHERS,
    Pacer,
    UnknownServiceError,
    add_oldest,
    build_orca_report,
    build_orca_service,
    find_load,
    orca_interval_s,
)
from quaestor_actors.worker.server import (
    CLOSE_GRACE_S,
    DEFAULT_REQUEST_THREADS,
    RESPONSE_FLUSH_DELAY_S,
    WHOLE_SERVER,
    add_reflection,
    choose_grace_s,
    fork_guard,
    unmute_grpc,
)
from quaestor_actors.worker.shared_port import GrpcServerOptions
from quaestor_actors.worker.threads import count_threads

Context = grpc.aio.ServicerContext[Any, Any]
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
        grace_s: float | None = None,
        reflected: tuple[str, ...] = (),
        interceptors: Sequence[grpc.aio.ServerInterceptor] = (),
        cancellable: CancellableRequests | None = None,
        migration_thread_pool: Executor | None = None,
        handlers: Sequence[grpc.GenericRpcHandler] | None = None,
        options: GrpcServerOptions | None = None,
        maximum_concurrent_rpcs: int | None = None,
        compression: grpc.Compression | None = None,
        credentials: grpc.ServerCredentials | None = None,
    ) -> None:
        """Make the server, in a running event loop. Add your services to `grpc_server`, then call `start`.

        The arguments are those of the synchronous `WorkerServer`. After `grace_s` running coroutines are cancelled.
        `migration_thread_pool` runs the methods that are no coroutines, as in `grpc.aio.server`. By default, they
        run on the loop's default executor if the program has set one. Otherwise the server has enough threads for
        the capacities that `loads` have now.
        """
        self.port = port
        self._host_name, self._credentials = host_name, credentials
        self._health_names = (WHOLE_SERVER, *loads)
        self._loads = tuple(loads.values())
        self._reporter = LoadReporter(dict(loads), scope=scope)
        self._grace_s = choose_grace_s(grace_s)
        self._reflected = reflected
        self._cancellable = cancellable
        self._stopped = asyncio.Event()
        self._stop_task: asyncio.Task[None] | None = None
        self._fatal_error: BaseException | None = None
        self._previous_handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None = None
        self.health = HealthServicer()
        counters = [each for each in interceptors if isinstance(each, CountRequests)]
        self._admission = _Admission(limit=maximum_concurrent_rpcs, counters=counters, loads=loads)
        self._options = shared_port.add_option(options)
        self.grpc_server = grpc.aio.server(
            migration_thread_pool or _DefaultExecutor(max(DEFAULT_REQUEST_THREADS, count_threads(self._loads))),
            handlers=handlers,
            interceptors=[self._admission, *interceptors],
            options=self._options,
            compression=compression,
        )

    async def start(self) -> None:
        """Listen, report SERVING for every service, and drain at SIGTERM. Call it in the main thread.

        Raises:
            ConflictError: The port is taken.
            OperationError: The host name is unknown or not of this machine, the port needs more rights, or gRPC refuses
                the credentials.
        """
        self._add_builtin_services()
        loop = asyncio.get_running_loop()
        self._previous_handler = loop.get_exception_handler()
        loop.set_exception_handler(self._on_loop_error)
        self.port = shared_port.listen(
            self.grpc_server,
            host_name=self._host_name,
            port=self.port,
            options=self._options,
            credentials=self._credentials,
        )
        self.set_serving(is_serving=True)
        loop.add_signal_handler(signal.SIGTERM, self._start_draining)
        fork_guard.arm()
        unmute_grpc()
        stacks.log_tasks_on_request(self._admission.running, shielded_tasks)
        await self.grpc_server.start()

    def _add_builtin_services(self) -> None:
        health_pb2_grpc.add_HealthServicer_to_server(self.health, self.grpc_server)
        load_reporting_pb2_grpc.add_LoadReportingGrpcServicer_to_server(self._reporter, self.grpc_server)
        self.grpc_server.add_generic_rpc_handlers((build_orca_service(partial(stream_orca_reports, self._loads)),))
        if self._cancellable is not None:
            administration = _CancelServicer(self._cancellable)
            process_admin_pb2_grpc.add_ProcessAdministrationGrpcServicer_to_server(administration, self.grpc_server)
        add_reflection(self.grpc_server, self._reflected, has_administration=self._cancellable is not None)

    def set_serving(self, *, is_serving: bool, service_name: str | None = None) -> None:
        """Set the health status of one service, or of all services and the whole server if none is named."""
        for name in self._health_names if service_name is None else (service_name,):
            self.health.set(name, HealthStatus.SERVING if is_serving else HealthStatus.NOT_SERVING)

    async def wait(self) -> None:
        """Wait until the server has ended.

        Raises:
            RuntimeError: A request whose path is not UTF-8 has ended the gRPC server, and it does not listen any more.
                Let the process end, so that the cluster starts it again.
            Exception: The graceful shutdown failed.
        """
        await self._stopped.wait()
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
            self._admission.is_open = False
            is_finished = await self._admission.wait_until_finished(self._grace_s)
            await asyncio.sleep(RESPONSE_FLUSH_DELAY_S)
            shared_port.stop_routing_to_successor(self.port)
            if is_finished:
                shared_port.close_connections(self.port)
            # Only the streams of watchers are still open; they never end by themselves.
            await self.grpc_server.stop(CLOSE_GRACE_S)
        finally:
            self._stopped.set()

    def _on_loop_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if _has_killed_server(error):
            self._fatal_error = error
            self._stopped.set()
        elif self._previous_handler is not None:
            self._previous_handler(loop, context)
        else:
            loop.default_exception_handler(context)

    def _start_draining(self) -> None:
        if self._stop_task is None:
            self._stop_task = asyncio.create_task(self.stop(), name="drain")


_USUAL_THREADS = getattr(ThreadPoolExecutor(), "_max_workers", None)


class _DefaultExecutor(ThreadPoolExecutor):
    """Passes each function to the loop's default executor, as gRPC does, unless the program has set none.

    The executor that the loop then makes for itself may have fewer threads than the capacities need.
    """

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        if (executor := _find_set_executor()) is not None:
            return executor.submit(function, *arguments, **named)
        return super().submit(function, *arguments, **named)


def _find_set_executor() -> Executor | None:
    """Return the default executor that the program has set for the running loop. There is no public way to read it."""
    loop = asyncio.get_running_loop()
    if hasattr(loop, "_default_executor"):
        executor: Executor | None = loop._default_executor  # noqa: SLF001
        return None if getattr(executor, "_thread_name_prefix", "") == "asyncio" else executor
    # uvloop shows it only to the garbage collector. In 0.22, only the size marks the one that uvloop makes itself.
    executor = next((each for each in gc.get_referents(loop) if isinstance(each, Executor)), None)
    return None if getattr(executor, "_max_workers", 0) == _USUAL_THREADS else executor


class _Admission(grpc.aio.ServerInterceptor):
    """Refuses new requests while the server is shutting down or at its concurrency limit.

    Health and load calls are exempt. This must be the first interceptor.

    gRPC's own `stop` is not enough. It answers calls that have just arrived with CANCELLED, which clients do not retry
    at another location, or not at all. gRPC's own limit would count the streams of watchers, and refuse health checks.
    """

    def __init__(
        self, *, limit: int | None, counters: Sequence[CountRequests], loads: Mapping[str, ServiceLoad]
    ) -> None:
        self.is_open = True
        self._limit = math.inf if limit is None else limit
        self._counters = counters
        self._gate = None if counters else take_sole_gate(loads)
        self.running: set[asyncio.Task[Any]] = set()
        self._methods = CountedMethods(None)

    async def wait_until_finished(self, timeout_s: float) -> bool:
        """Wait until all requests are done and their responses sent, and return False on timeout."""
        if tasks := self.running | shielded_tasks:
            await asyncio.wait(tasks, timeout=timeout_s)
        return not self.running

    async def intercept_service(self, continuation: Continuation, details: grpc.HandlerCallDetails) -> Handler | None:
        if self._methods.includes(details.method):
            if not self.is_open:
                return _refusal(*SHUTDOWN_REFUSAL)
            if len(self.running) >= self._limit:
                return await self._refuse_overload(details)
            task = get_call_task()
            self.running.add(task)
            task.add_done_callback(self.running.discard)
            if (gate := self._gate) is not None and gate.queued_services:
                handler = await continuation(details)
                return None if handler is None else await pass_gate(handler, gate, details.method)
        return await continuation(details)

    async def _refuse_overload(self, details: grpc.HandlerCallDetails) -> Handler | None:
        """Pass the refusal through the counters, for which it is a failed request."""

        async def refuse(_details: grpc.HandlerCallDetails) -> Handler:
            return _refusal(*OVERLOAD_REFUSAL)

        chain: Continuation = refuse
        for counter in self._counters:
            chain = partial(counter.intercept_service, chain)
        return await chain(details)


def _refusal(code: grpc.StatusCode, reason: str) -> Handler:
    async def refuse(_requests: Any, context: Context) -> None:
        await refuse_call(context, code, reason)

    # A stream-stream method answers without reading the request, and callers of every kind accept its status.
    return grpc.stream_stream_rpc_method_handler(refuse)


class HealthServicer(health_pb2_grpc.HealthServicer):  # type: ignore[misc] # grpc_health has no types
    """The standard gRPC health service. Call all methods on the server's event loop.

    The servicer of grpc_health holds a lock while it writes to a watcher. So one watcher that does not read would block
    all others, and keep the server from reporting NOT_SERVING.
    """

    def __init__(self) -> None:
        self._statuses: dict[str, int] = {}
        self._watchers: defaultdict[str, set[asyncio.Event]] = defaultdict(set)
        self._is_shutting_down = False

    def set(self, service: str, status: int) -> None:
        """Set the health status of a service. This has no effect after `enter_graceful_shutdown`."""
        if self._is_shutting_down:
            return
        self._statuses[service] = status
        for changed in self._watchers.get(service, ()):
            changed.set()

    def enter_graceful_shutdown(self) -> None:
        """Report NOT_SERVING for every service from now on."""
        for service in self._statuses:
            self.set(service, HealthStatus.NOT_SERVING)
        self._is_shutting_down = True

    async def Check(self, request: health_pb2.HealthCheckRequest, context: Context) -> health_pb2.HealthCheckResponse:  # noqa: N802
        status = self._statuses.get(request.service)
        if status is None:
            await context.abort(grpc.StatusCode.NOT_FOUND)
        return health_pb2.HealthCheckResponse(status=status)

    async def Watch(  # noqa: N802 - the protocol's name
        self, request: health_pb2.HealthCheckRequest, context: Context
    ) -> AsyncIterator[health_pb2.HealthCheckResponse]:
        """Send the status of a service now and at each change, until the watcher leaves."""
        del context
        service = request.service
        changed = asyncio.Event()
        self._watchers[service].add(changed)
        sent = None
        try:
            while True:
                changed.clear()
                status = self._statuses.get(service, HealthStatus.SERVICE_UNKNOWN)
                if status != sent:
                    sent = status
                    yield health_pb2.HealthCheckResponse(status=status)
                await changed.wait()
        finally:
            self._watchers[service].remove(changed)
            if not self._watchers[service]:
                del self._watchers[service]


class _CancelServicer(process_admin_pb2_grpc.ProcessAdministrationGrpcServicer):
    """Like the synchronous one, it ignores the protocol's password."""

    def __init__(self, requests: CancellableRequests) -> None:
        self._requests = requests

    async def Cancel(self, request: CancelRequest, _context: Context) -> CancelResponse:  # noqa: N802 - the protocol's
        return CancelResponse(success=self._requests.cancel(request))


class LoadReporter(load_reporting_pb2_grpc.LoadReportingGrpcServicer):
    """The gRPC service that reports the load of each service to balancers, for asyncio servers."""

    def __init__(
        self, loads: Mapping[str, ServiceLoad], *, scope: str = "", keep_alive_s: float = KEEP_ALIVE_S
    ) -> None:
        """Store the loads to report.

        Args:
            loads: By service name; read at every call.
            scope: Partition of the registry in which the services are registered.
            keep_alive_s: How often an unchanged report is repeated for watchers.
        """
        self._loads = loads
        self._scope = scope
        self._keep_alive_s = keep_alive_s
        self._watchers = 0

    async def ReportLoad(self, request: LoadReportRequest, context: Context) -> LoadReportResponse:  # noqa: N802 - the protocol's
        """Return the load of one service."""
        load = await self._find(request, context)
        return add_oldest(load.report(), load)

    # The stubs forget methods that write.
    async def WatchLoad(self, request: LoadReportRequest, context: Context) -> None:  # type: ignore[override] # noqa: N802
        """Send the load of one service now and at each change, until the watcher leaves."""
        load = await self._find(request, context)
        if self._watchers >= MAX_LOAD_WATCHERS:
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, TOO_MANY_WATCHERS)
        self._watchers += 1
        changed = _ThreadsafeEvent()
        pacer = Pacer(load, min_interval_ms=request.min_interval_ms, keep_alive_s=self._keep_alive_s, wake=changed.set)
        unsubscribe = load.on_change(pacer.on_change)
        try:
            while True:
                # Cleared before the load is read, so that no change is missed.
                changed.clear()
                if (report := pacer.poll()) is not None:
                    await context.write(report)
                await changed.wait(pacer.next_poll_s())
        finally:
            unsubscribe()
            self._watchers -= 1

    async def _find(self, request: LoadReportRequest, context: Context) -> ServiceLoad:
        try:
            return find_load(self._loads, self._scope, request)
        except UnknownServiceError as error:
            await context.abort(grpc.StatusCode.OUT_OF_RANGE, str(error))
            raise AssertionError("abort() raises") from error


class _ThreadsafeEvent:
    """An asyncio event that any thread may set. Several calls of `set` wake the loop only once."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._event = asyncio.Event()
        self._is_set = False

    def set(self) -> None:
        if self._is_set:
            return
        self._is_set = True
        # The loop may have ended.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._event.set)

    def clear(self) -> None:
        self._event.clear()
        self._is_set = False

    async def wait(self, timeout_s: float) -> bool:
        """Wait until the event is set, and return False on timeout."""
        try:
            async with asyncio.timeout(timeout_s):
                return await self._event.wait()
        except TimeoutError:
            return False


async def stream_orca_reports(loads: Collection[ServiceLoad], request: OrcaLoadReportRequest, context: Context) -> None:
    while True:
        await context.write(build_orca_report(loads))
        await asyncio.sleep(orca_interval_s(request))


def _has_killed_server(error: BaseException | None) -> bool:
    """Return whether an unhandled error on the event loop means that a malformed request has crashed a gRPC server.

    Before grpcio 1.86, the server's main loop decodes the path of each request as UTF-8, and does not handle the error.
    The server then closes its port. The error appears only at the loop's exception handler, as nobody awaits the task.
    """
    if not isinstance(error, UnicodeDecodeError):
        return False
    frames = traceback.walk_tb(error.__traceback__)
    return any(frame.f_code.co_name.endswith("_server_main_loop") for frame, _ in frames)
