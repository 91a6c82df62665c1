"""A gRPC server for a balanced service, with health checks, load reports and graceful shutdown.

It also offers reflection.
"""

from __future__ import annotations

import errno
import math
import os
import select
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NoReturn

import grpc
import grpc.aio
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection

from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc, process_admin_pb2, process_admin_pb2_grpc
from quaestor_actors.util.ports import resolve_addresses, try_to_bind
from quaestor_actors.util.server_errors import OVERLOAD_REFUSAL, SHUTDOWN_REFUSAL
from quaestor_actors.worker import shared_port
from quaestor_actors.worker.cancellation import CancellableRequests, CancelRequestsServicer
from quaestor_actors.worker.counting import CountedMethodFilter, CountRequests
from quaestor_actors.worker.forks import reset_signals_in_forked_children
from quaestor_actors.worker.handlers import get_handler_function, refuse_call, with_handler_function
from quaestor_actors.worker.load import ServiceLoad
from quaestor_actors.worker.orca import OrcaStreamHandler, build_orca_service
from quaestor_actors.worker.own_threads import RequestExecutor, assign_thread_pools, get_dedicated_pool
from quaestor_actors.worker.reporter import MAX_LOAD_WATCHERS, LoadReporter
from quaestor_actors.worker.request_pool import RequestPool

DEFAULT_REQUEST_THREADS = 16
"""The default number of requests that run at the same time."""

HEALTH_AND_LOAD_THREADS = 2
"""The number of threads for health checks and load requests, which take no time."""

MAX_HEALTH_WATCHERS = MAX_LOAD_WATCHERS
"""The maximum number of clients that watch the server's health, such as balancers or a prober.

Further ones wait until one leaves.
"""

RESPONSE_FLUSH_DELAY_S = 0.2
"""The seconds that shutdown waits after the last request, so that responses reach their clients.

During this delay, the server still refuses late requests with UNAVAILABLE. A stopped gRPC server would answer them with
CANCELLED, which clients do not retry at another location.
"""

CONNECTION_CLOSE_GRACE_S = 0.02
"""The seconds that connections get to close cleanly at shutdown.

Without this grace period, gRPC ends the connections with an error that clients log.
"""

WHOLE_SERVER_HEALTH_NAME = ""
"""The service name that stands for the whole server in health checks."""

GrpcServerOptions = Sequence[tuple[str, Any]]

_REUSE_PORT_OPTION = "grpc.so_reuseport"
_DRAIN_POLL_INTERVAL_S = 0.005


class WorkerServer:
    """A synchronous gRPC server that reports its health and load to the cluster and its balancers.

    A balanced service needs ten lines:

        load = ServiceLoad(request_capacity=4)

        class Greeter(greeter_pb2_grpc.GreeterServicer):
            def SayHello(self, request, context):
                return greeter_pb2.HelloReply(message=f"Hello {request.name}")

        server = WorkerServer(port=5161, loads={"Greeter": load}, interceptors=[CountRequests(load)])
        greeter_pb2_grpc.add_GreeterServicer_to_server(Greeter(), server.grpc_server)
        server.start()
        server.wait()
    """

    def __init__(  # noqa: PLR0913 - all by name, two needed
        self,
        *,
        port: int,
        host_name: str = "localhost",
        loads: Mapping[str, ServiceLoad],
        scope: str = "",
        threads: int = DEFAULT_REQUEST_THREADS,
        grace_s: float = 10.0,
        reflected: tuple[str, ...] = (),
        interceptors: Sequence[grpc.ServerInterceptor] = (),
        cancellable: CancellableRequests | None = None,
        thread_pool: ThreadPoolExecutor | None = None,
        handlers: Sequence[grpc.GenericRpcHandler] | None = None,
        options: GrpcServerOptions | None = None,
        maximum_concurrent_rpcs: int | None = None,
        compression: grpc.Compression | None = None,
        xds: bool = False,
    ) -> None:
        """Make the server. Add your services to `grpc_server`, then call `start`.

        Args:
            port: The port to listen on; 0: any free port.
            host_name: The address to listen on. Other machines cannot reach the default.
            loads: The load of each service, by the name under which it is registered and health-checked.
            scope: Partition of the registry in which the loads are reported.
            threads: How many requests run at the same time. Health and load have threads of their own, so they are
                answered even when all of these are busy.
            grace_s: How long running requests may take to finish after SIGTERM. Then their calls are cancelled. Code
                that ignores this keeps the process alive until it returns, or until the cluster kills the process.
            reflected: Full names of your services, for grpcurl and similar tools.
            interceptors: gRPC's, the first outermost; `CountRequests` is one.
            cancellable: The running requests that `CancelRequestsServicer` can cancel; None: the server does not offer
                it.
            thread_pool: Runs the requests, in place of `threads`. The server does not shut it down.
            handlers: As for `grpc.server`.
            options: As for `grpc.server`, such as `("grpc.max_receive_message_length", 32_000_000)`.
            maximum_concurrent_rpcs: While this many requests run or wait for a thread, further ones get
                RESOURCE_EXHAUSTED; None: no limit. Health, load, administration and reflection are no requests.
            compression: As for `grpc.server`.
            xds: As for `grpc.server`.
        """
        self.port = port
        self._host_name = host_name
        self._service_loads = tuple(loads.values())
        self._reporter = LoadReporter(dict(loads), scope=scope)
        self._health_service_names = (WHOLE_SERVER_HEALTH_NAME, *loads)
        self._grace_s = grace_s
        self._reflected_services = reflected
        self._cancellable_requests = cancellable
        self._stopped_event = threading.Event()
        # A thread that waits for a lock can miss a signal that came just before. One that waits for a pipe cannot.
        self._wakeup_read_fd, self._wakeup_write_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        # The servicer's non-blocking mode needs no threads for watchers, but it deadlocks when a watcher leaves while
        # the status changes.
        self.health = health.HealthServicer(experimental_non_blocking=False)
        self._control_pool = ThreadPoolExecutor(max_workers=HEALTH_AND_LOAD_THREADS, thread_name_prefix="control")
        request_threads = RequestExecutor(thread_pool or RequestPool(threads))
        self._admission_interceptor = AdmissionInterceptor(
            self._control_pool,
            request_threads,
            limit=maximum_concurrent_rpcs,
            counters=[each for each in interceptors if isinstance(each, CountRequests)],
        )
        self._options = with_reuse_port_option(options)
        self.grpc_server = grpc.server(
            request_threads,  # type: ignore[arg-type] # gRPC only submits to it
            handlers=None if handlers is None else list(handlers),
            interceptors=[self._admission_interceptor, *interceptors, _PoolSelectingInterceptor(request_threads)],
            options=self._options,
            compression=compression,
            xds=xds,
        )

    def start(self) -> None:
        """Listen, report SERVING for every service, and drain at SIGTERM. Call it from the main thread.

        Raises:
            ConflictError: The port is taken.
            OperationError: The host name is unknown or not of this machine, or the port needs more rights.
        """
        self._add_builtin_services()
        self.port = listen_on_all_addresses(
            self.grpc_server, host_name=self._host_name, port=self.port, options=self._options
        )
        self.set_serving(is_serving=True)
        signal.set_wakeup_fd(self._wakeup_write_fd, warn_on_full_buffer=False)
        signal.signal(signal.SIGTERM, lambda *_: self._start_draining())
        reset_signals_in_forked_children()
        self.grpc_server.start()

    def _add_builtin_services(self) -> None:
        # On the threads of the requests, health checks would wait for them, and the cluster would restart a service
        # that is only busy. A watcher occupies its thread for as long as it watches.
        watchers = ThreadPoolExecutor(max_workers=MAX_HEALTH_WATCHERS, thread_name_prefix="health-watcher")
        health_servicer = assign_thread_pools(self.health, Check=self._control_pool, Watch=watchers)
        health_pb2_grpc.add_HealthServicer_to_server(health_servicer, self.grpc_server)
        reporter = assign_thread_pools(self._reporter, ReportLoad=self._control_pool)
        load_reporting_pb2_grpc.add_LoadReportingGrpcServicer_to_server(reporter, self.grpc_server)
        self.grpc_server.add_generic_rpc_handlers((build_orca_service(OrcaStreamHandler(self._service_loads)),))
        if self._cancellable_requests is not None:
            administration = assign_thread_pools(
                CancelRequestsServicer(self._cancellable_requests), Cancel=self._control_pool
            )
            process_admin_pb2_grpc.add_ProcessAdministrationGrpcServicer_to_server(administration, self.grpc_server)
        names = list_builtin_services(has_administration=self._cancellable_requests is not None)
        reflection.enable_server_reflection(
            (*names, *self._reflected_services, reflection.SERVICE_NAME), self.grpc_server
        )

    def set_serving(self, *, is_serving: bool, service_name: str | None = None) -> None:
        """Set the health status of one service, or of all services and the whole server if none is named."""
        status = health_pb2.HealthCheckResponse.ServingStatus
        for name in self._health_service_names if service_name is None else (service_name,):
            self.health.set(name, status.SERVING if is_serving else status.NOT_SERVING)

    def wait(self, *, on_tick: Callable[[], None] | None = None, tick_s: float | None = None) -> None:
        """Wait until the server has ended. Meanwhile, call `on_tick` every `tick_s` seconds on this thread."""
        while not self._stopped_event.is_set():
            ready, _, _ = select.select([self._wakeup_read_fd], [], [], tick_s)
            if ready:
                os.read(self._wakeup_read_fd, 4096)
            elif on_tick is not None:
                on_tick()

    def stop(self) -> None:
        """Report NOT_SERVING, let running requests finish within the grace period, and end."""
        try:
            # A balancer that sees NOT_SERVING may connect again, and has to reach the successor then.
            shared_port.route_to_successor(self.port)
            # First the balancer stops sending clients, then the server refuses new requests.
            self.health.enter_graceful_shutdown()
            self._admission_interceptor.refuse_new_requests()
            is_finished = self._admission_interceptor.wait_until_finished(self._grace_s)
            time.sleep(RESPONSE_FLUSH_DELAY_S)
            shared_port.stop_routing_to_successor(self.port)
            if is_finished:
                shared_port.close_connections(self.port)
            # Only the streams of watchers are still open; they never end by themselves.
            self.grpc_server.stop(CONNECTION_CLOSE_GRACE_S).wait()
        finally:
            self._stopped_event.set()
            os.write(self._wakeup_write_fd, b"\0")

    def _start_draining(self) -> None:
        threading.Thread(target=self.stop, name="drain").start()


def list_builtin_services(*, has_administration: bool) -> list[str]:
    """Return the full names of the services that the server adds itself, except reflection."""
    files = [health_pb2.DESCRIPTOR, load_reporting_pb2.DESCRIPTOR]
    if has_administration:
        files.append(process_admin_pb2.DESCRIPTOR)
    return [service.full_name for file in files for service in file.services_by_name.values()]


class AdmissionInterceptor(grpc.ServerInterceptor):
    """Refuses new requests while the server is shutting down or at its concurrency limit.

    Health and load calls are exempt. This must be the first interceptor.

    gRPC's own `stop` is not enough. It answers calls that have just arrived with CANCELLED, which clients do not retry
    at another location. And it can only wait for a fixed time, because the streams of watchers never end. gRPC's
    own limit would count those streams, and refuse health checks.
    """

    def __init__(
        self,
        refusal_pool: ThreadPoolExecutor,
        threads: RequestExecutor,
        *,
        limit: int | None,
        counters: Sequence[CountRequests],
    ) -> None:
        """Create the interceptor in the state in which it accepts requests.

        Args:
            refusal_pool: Refusals run on these threads, so they need not wait for running requests.
            threads: The executor of the server.
            limit: The most requests at the same time; None: any number.
            counters: They count a refusal by the limit as a failed request.
        """
        self._max_concurrent_requests = math.inf if limit is None else limit
        self._counting_interceptors = counters
        self._refusal_pool = refusal_pool
        self._request_executor = threads
        self._is_accepting = True
        self._running_requests: list[None] = []
        """One item for each request from its arrival until its method returns."""
        self._responding_requests: list[None] = []
        """One item for each request from the start of its method until its response is sent."""
        self._counted_method_filter = CountedMethodFilter(None)

    def refuse_new_requests(self) -> None:
        """Refuse new requests with UNAVAILABLE from now on."""
        self._is_accepting = False

    def wait_until_finished(self, timeout_s: float) -> bool:
        """Wait until all requests are done and their responses sent, and return False on timeout."""
        deadline = time.monotonic() + timeout_s
        while self._running_requests or self._responding_requests:
            if time.monotonic() >= deadline:
                return False
            time.sleep(_DRAIN_POLL_INTERVAL_S)
        return True

    def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], grpc.RpcMethodHandler[Any, Any] | None],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        """Refuse a request, or count it until its response is sent."""
        self._request_executor.pool_for_next_call = None
        if not self._counted_method_filter.includes(handler_call_details.method):
            return continuation(handler_call_details)
        # Counted before the check, so that the server waits for every request that it has accepted.
        request = _AdmittedRequest(self._running_requests, self._responding_requests)
        if not self._is_accepting:
            self._request_executor.pool_for_next_call = self._refusal_pool
            return _build_refusal_handler(*SHUTDOWN_REFUSAL)
        if len(self._running_requests) > self._max_concurrent_requests:
            request.end()
            self._request_executor.pool_for_next_call = self._refusal_pool
            return self._refuse_overload_and_count_failure(handler_call_details)
        handler = continuation(handler_call_details)
        if handler is None:
            return None
        request.function = get_handler_function(handler)
        return with_handler_function(handler, request.stream if handler.response_streaming else request.answer)

    def _refuse_overload_and_count_failure(
        self, details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        def build_overload_handler(_details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[Any, Any] | None:
            return _build_refusal_handler(*OVERLOAD_REFUSAL)

        chain: Callable[[grpc.HandlerCallDetails], grpc.RpcMethodHandler[Any, Any] | None] = build_overload_handler
        for counter in self._counting_interceptors:
            chain = partial(counter.intercept_service, chain)
        return chain(details)


class _PoolSelectingInterceptor(grpc.ServerInterceptor):
    """Tells the executor which dedicated thread pool, if any, a call's method uses.

    This must be the last interceptor, which is the one that sees the method.
    """

    def __init__(self, threads: RequestExecutor) -> None:
        self._request_executor = threads

    def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], grpc.RpcMethodHandler[Any, Any] | None],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        handler = continuation(handler_call_details)
        self._request_executor.pool_for_next_call = (
            None if handler is None else get_dedicated_pool(get_handler_function(handler))
        )
        return handler


class _AdmittedRequest:
    """Runs the method of one call, and counts the call until the method has returned and its response is sent.

    A counter is a list with one item for each request, because `append` and `pop` need no lock. gRPC drops this object
    without running it if the call ends before it gets a thread.
    """

    __slots__ = ("_is_running", "_responding", "_running", "function")

    function: Callable[..., Any]

    def __init__(self, running: list[None], responding: list[None]) -> None:
        self._running = running
        self._responding = responding
        self._is_running = True
        running.append(None)

    def __del__(self) -> None:
        self.end()

    def end(self) -> None:
        """Stop counting the request as running; a second call has no effect."""
        if self._is_running:
            self._is_running = False
            self._running.pop()

    def answer(self, request: Any, context: grpc.ServicerContext) -> Any:
        try:
            self._count_until_sent(context)
            return self.function(request, context)
        finally:
            self.end()

    def stream(self, request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        try:
            self._count_until_sent(context)
            yield from self.function(request, context)
        finally:
            self.end()

    def _count_until_sent(self, context: grpc.ServicerContext) -> None:
        self._responding.append(None)
        if not context.add_callback(self._responding.pop):
            self._responding.pop()


def _build_refusal_handler(code: grpc.StatusCode, reason: str) -> grpc.RpcMethodHandler[Any, Any]:
    def refuse(_requests: Any, context: grpc.ServicerContext) -> NoReturn:
        refuse_call(context, code, reason)
        raise AssertionError("abort() raises")

    # A stream-stream method answers without reading the request, and callers of every kind accept its status.
    return grpc.stream_stream_rpc_method_handler(refuse)


def with_reuse_port_option(options: GrpcServerOptions | None) -> GrpcServerOptions:
    """Return the server options with `grpc.so_reuseport` added, unless they already set it.

    By default, only a member of a cluster shares its port.
    """
    given = tuple(options or ())
    return (
        given if _REUSE_PORT_OPTION in dict(given) else (*given, (_REUSE_PORT_OPTION, int(shared_port.MAY_SHARE_PORT)))
    )


def listen_on_all_addresses(
    server: grpc.Server | grpc.aio.Server, *, host_name: str, port: int, options: GrpcServerOptions
) -> int:
    """Make a server listen on every address of a host name, and return the port.

    gRPC itself is content with one of several addresses. Another process on 127.0.0.1 but not on ::1 would then
    silently get half of the requests. So each address is bound separately, and must be free.

    Args:
        server: A server that has not started yet.
        host_name: Name or literal address of this machine; `localhost` stands for both loopback addresses, if the
            machine has them.
        port: The port; 0: any free port, on the first address only.
        options: The options of the server, from `with_reuse_port_option`.

    Raises:
        ConflictError: The port is taken.
        OperationError: The name is unknown or not of this machine, or the port needs more rights.
    """
    place = f"[{host_name}]:{port}" if ":" in host_name else f"{host_name}:{port}"
    is_shared = bool(dict(options)[_REUSE_PORT_OPTION])
    try:
        free = [each for each in resolve_addresses(host_name) if _is_bindable(*each, port=port, is_shared=is_shared)]
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise ConflictError(f"cannot listen on {place}: the port is taken") from error
        raise OperationError(f"cannot listen on {place}: {error.strerror}") from error
    if not free:
        raise OperationError(f"cannot listen on {place}: this machine has no such address")
    bound = port
    for family, host in free if port else free[:1]:
        try:
            bound = server.add_insecure_port(f"[{host}]:{port}" if family == socket.AF_INET6 else f"{host}:{port}")
        except RuntimeError as error:
            raise ConflictError(f"cannot listen on {place}: is the port taken?") from error
    return bound


def _is_bindable(family: int, host: str, *, port: int, is_shared: bool) -> bool:
    """Try to bind an address. Return True on success, and False if this machine does not have it.

    Any other failure raises OSError. This check gives the reason for a failure, whereas gRPC would only report that
    binding failed, and write its own lines to stderr.
    """
    try:
        try_to_bind(family, host, port, is_shared=is_shared)
    except OSError as error:
        if error.errno in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}:
            return False
        raise
    return True
