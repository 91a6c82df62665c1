"""A gRPC server for a balanced service, with health checks, load reports, reflection and graceful shutdown."""

from __future__ import annotations

import logging
import math
import os
import select
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any, NoReturn

import grpc
import grpc.aio
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection

from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc, process_admin_pb2, process_admin_pb2_grpc
from quaestor_actors.util.server_errors import OVERLOAD_REFUSAL, SHUTDOWN_REFUSAL
from quaestor_actors.util.time_to_finish import SHUTDOWN_VARIABLE
from quaestor_actors.worker import shared_port, stacks
from quaestor_actors.worker.cancellation import CancellableRequests, CancelServicer
from quaestor_actors.worker.counting import (
    Continuation,
    CountedMethods,
    CountRequests,
    Handler,
    function_of,
    refuse_call,
    run_within,
    take_sole_gate,
    take_turn,
)
from quaestor_actors.worker.load import ServiceLoad
from quaestor_actors.worker.reporter import MAX_LOAD_WATCHERS, LoadReporter, OrcaStreamHandler, build_orca_service
from quaestor_actors.worker.shared_port import GrpcServerOptions
from quaestor_actors.worker.threads import RequestExecutor, RequestPool, assign_thread_pools

DEFAULT_REQUEST_THREADS = 16
CONTROL_THREADS = 2
"""For health checks and load requests, which take no time."""
MAX_HEALTH_WATCHERS = MAX_LOAD_WATCHERS
"""Further ones wait until one leaves."""
RESPONSE_FLUSH_DELAY_S = 0.2
"""The seconds that shutdown waits after the last request, so that responses reach their clients.

During this delay, the server still refuses late requests with UNAVAILABLE. A stopped gRPC server would answer them with
CANCELLED, which clients do not retry at another location.
"""
CLOSE_GRACE_S = 0.02
"""Without it, gRPC ends the connections at shutdown with an error that clients log."""
WHOLE_SERVER = ""
"""The service name that stands for it in health checks."""

GRACE_SHARE, LONE_GRACE_S = 0.9, 10.0
"""Of the time until SIGKILL, so that the program can still tidy up; and the time outside a cluster."""

_DRAIN_POLL_S = 0.005


class _AtLeast(int):
    """A number of threads that nobody has chosen, so it may grow."""


_USUAL_THREADS = _AtLeast(DEFAULT_REQUEST_THREADS)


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
        threads: int = _USUAL_THREADS,
        grace_s: float | None = None,
        reflected: tuple[str, ...] = (),
        interceptors: Sequence[grpc.ServerInterceptor] = (),
        cancellable: CancellableRequests | None = None,
        thread_pool: ThreadPoolExecutor | None = None,
        handlers: Sequence[grpc.GenericRpcHandler] | None = None,
        options: GrpcServerOptions | None = None,
        maximum_concurrent_rpcs: int | None = None,
        compression: grpc.Compression | None = None,
        xds: bool = False,
        credentials: grpc.ServerCredentials | None = None,
    ) -> None:
        """Make the server. Add your services to `grpc_server`, then call `start`.

        Args:
            port: The port to listen on; 0: any free port.
            host_name: The address to listen on. Other machines cannot reach the default.
            loads: The load of each service, by the name under which it is registered and health-checked.
            scope: Partition of the registry in which the loads are reported.
            threads: How many requests run at the same time. By default there are more if the capacities of `loads`
                need them. Health and load have threads of their own, so they are answered even when all are busy.
            grace_s: How long running requests may take to finish after SIGTERM. Then their calls are cancelled. Code
                that ignores this keeps the process alive until it returns, or until the cluster kills the process.
                None: nine tenths of the agent's `maxShutdownTimeSeconds`, or 10 s outside a cluster.
            reflected: Full names of your services, for grpcurl and similar tools.
            interceptors: gRPC's, the first outermost; `CountRequests` is one.
            cancellable: The running requests that an administrator can cancel; None: the server does not offer that.
            thread_pool: Runs the requests, in place of `threads`. The server does not shut it down.
            handlers: As for `grpc.server`.
            options: As for `grpc.server`, such as `("grpc.max_receive_message_length", 32_000_000)`.
            maximum_concurrent_rpcs: While this many requests run or wait for a thread, further ones get
                RESOURCE_EXHAUSTED; None: no limit. Health, load, administration and reflection are no requests.
            compression: As for `grpc.server`.
            xds: As for `grpc.server`.
            credentials: For TLS, also mutual, from `grpc.ssl_server_credentials`; None: plain text.
        """
        self.port = port
        self._host_name, self._credentials = host_name, credentials
        self._loads = tuple(loads.values())
        self._reporter = LoadReporter(dict(loads), scope=scope)
        self._health_names = (WHOLE_SERVER, *loads)
        self._grace_s = choose_grace_s(grace_s)
        self._reflected = reflected
        self._cancellable = cancellable
        self._stopped = threading.Event()
        # A thread that waits for a lock can miss a signal that came just before. One that waits for a pipe cannot.
        self._wakeup_read_fd, self._wakeup_write_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        # The servicer's non-blocking mode needs no threads for watchers, but it deadlocks when a watcher leaves while
        # the status changes.
        self.health = health.HealthServicer(experimental_non_blocking=False)
        self._control_pool = ThreadPoolExecutor(max_workers=CONTROL_THREADS, thread_name_prefix="control")
        executor = RequestExecutor(
            thread_pool or RequestPool(threads, self._loads if isinstance(threads, _AtLeast) else ())
        )
        counters = [each for each in interceptors if isinstance(each, CountRequests)]
        self._admission = _Admission(
            self._control_pool, executor, limit=maximum_concurrent_rpcs, counters=counters, loads=loads
        )
        self._options = shared_port.add_option(options)
        self.grpc_server = grpc.server(
            executor,  # type: ignore[arg-type] # gRPC only submits to it
            handlers=None if handlers is None else list(handlers),
            interceptors=[self._admission, *interceptors, _PoolChoice(executor)],
            options=self._options,
            compression=compression,
            xds=xds,
        )

    def start(self) -> None:
        """Listen, report SERVING for every service, and drain at SIGTERM. Call it from the main thread.

        Raises:
            ConflictError: The port is taken.
            OperationError: The host name is unknown or not of this machine, the port needs more rights, or gRPC refuses
                the credentials.
        """
        self._add_builtin_services()
        self.port = shared_port.listen(
            self.grpc_server,
            host_name=self._host_name,
            port=self.port,
            options=self._options,
            credentials=self._credentials,
        )
        self.set_serving(is_serving=True)
        signal.set_wakeup_fd(self._wakeup_write_fd, warn_on_full_buffer=False)
        signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=self.stop, name="drain").start())
        fork_guard.arm()
        unmute_grpc()
        stacks.log_threads_on_request()
        self.grpc_server.start()
        # `atexit` is too late: Python first waits for the threads of watchers, which never end by themselves.
        at_exit = threading._register_atexit  # type: ignore[attr-defined] # noqa: SLF001 - there is no public way
        at_exit(self._stop_at_exit, os.getpid())

    def _stop_at_exit(self, pid: int) -> None:
        """Let the process end with its main thread, as after an exception. A forked child leaves the server alone."""
        if os.getpid() == pid and not self._stopped.is_set():
            self.stop()

    def _add_builtin_services(self) -> None:
        # On the threads of the requests, health checks would wait for them, and the cluster would restart a service
        # that is only busy. A watcher occupies its thread for as long as it watches.
        watchers = ThreadPoolExecutor(max_workers=MAX_HEALTH_WATCHERS, thread_name_prefix="health-watcher")
        health_servicer = assign_thread_pools(self.health, Check=self._control_pool, Watch=watchers)
        health_pb2_grpc.add_HealthServicer_to_server(health_servicer, self.grpc_server)
        reporter = assign_thread_pools(self._reporter, ReportLoad=self._control_pool)
        load_reporting_pb2_grpc.add_LoadReportingGrpcServicer_to_server(reporter, self.grpc_server)
        self.grpc_server.add_generic_rpc_handlers((build_orca_service(OrcaStreamHandler(self._loads)),))
        if self._cancellable is not None:
            administration = assign_thread_pools(CancelServicer(self._cancellable), Cancel=self._control_pool)
            process_admin_pb2_grpc.add_ProcessAdministrationGrpcServicer_to_server(administration, self.grpc_server)
        add_reflection(self.grpc_server, self._reflected, has_administration=self._cancellable is not None)

    def set_serving(self, *, is_serving: bool, service_name: str | None = None) -> None:
        """Set the health status of one service, or of all services and the whole server if none is named."""
        status = health_pb2.HealthCheckResponse.ServingStatus
        for name in self._health_names if service_name is None else (service_name,):
            self.health.set(name, status.SERVING if is_serving else status.NOT_SERVING)

    def wait(self, *, on_tick: Callable[[], None] | None = None, tick_s: float | None = None) -> None:
        """Wait until the server has ended. Meanwhile, call `on_tick` every `tick_s` seconds on this thread."""
        while not self._stopped.is_set():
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
            self._admission.is_open = False
            is_finished = self._admission.wait_until_finished(self._grace_s)
            time.sleep(RESPONSE_FLUSH_DELAY_S)
            shared_port.stop_routing_to_successor(self.port)
            if is_finished:
                shared_port.close_connections(self.port)
            # Only the streams of watchers are still open; they never end by themselves.
            self.grpc_server.stop(CLOSE_GRACE_S).wait()
        finally:
            self._stopped.set()
            os.write(self._wakeup_write_fd, b"\0")


def choose_grace_s(given_s: float | None) -> float:
    if given_s is not None:
        return given_s
    return GRACE_SHARE * float(text) if (text := os.environ.get(SHUTDOWN_VARIABLE)) else LONE_GRACE_S


def unmute_grpc() -> None:
    """Let the exceptions of methods reach standard error, in a program that has not set up logging.

    gRPC logs them, but its own idle handler keeps Python from using the one of last resort.
    """
    logger = logging.getLogger("grpc")
    for handler in [each for each in logger.handlers if type(each) is logging.NullHandler]:
        logger.removeHandler(handler)


def add_reflection(
    server: grpc.Server | grpc.aio.Server, reflected: Sequence[str], *, has_administration: bool
) -> None:
    files = [health_pb2.DESCRIPTOR, load_reporting_pb2.DESCRIPTOR]
    if has_administration:
        files.append(process_admin_pb2.DESCRIPTOR)
    builtin = [service.full_name for file in files for service in file.services_by_name.values()]
    reflection.enable_server_reflection((*builtin, *reflected, reflection.SERVICE_NAME), server)


class _Admission(grpc.ServerInterceptor):
    """Refuses new requests while the server is shutting down or at its concurrency limit.

    Health and load calls are exempt. This must be the first interceptor.

    gRPC's own `stop` is not enough. It answers calls that have just arrived with CANCELLED, which clients do not retry
    at another location. And it can only wait for a fixed time, because the streams of watchers never end. gRPC's
    own limit would count those streams, and refuse health checks.
    """

    def __init__(
        self,
        refusal_pool: ThreadPoolExecutor,
        executor: RequestExecutor,
        *,
        limit: int | None,
        counters: Sequence[CountRequests],
        loads: Mapping[str, ServiceLoad],
    ) -> None:
        self.is_open = True
        self._limit = math.inf if limit is None else limit
        self._counters = counters
        self._gate = None if counters else take_sole_gate(loads)
        self._refusal_pool = refusal_pool
        """So that refusals need not wait for running requests."""
        self._executor = executor
        self._running: list[None] = []
        """One item for each request from its arrival until its method returns."""
        self._responding: list[None] = []
        """One item for each request from the start of its method until its response is sent."""
        self._methods = CountedMethods(None)

    def wait_until_finished(self, timeout_s: float) -> bool:
        """Wait until all requests are done and their responses sent, and return False on timeout."""
        deadline = time.monotonic() + timeout_s
        while self._running or self._responding:
            if time.monotonic() >= deadline:
                return False
            time.sleep(_DRAIN_POLL_S)
        return True

    def intercept_service(self, continuation: Continuation, details: grpc.HandlerCallDetails) -> Handler | None:
        self._executor.next_pool = None
        if not self._methods.includes(details.method):
            return continuation(details)
        # Counted before the check, so that the server waits for every request that it has accepted.
        request = _AdmittedRequest(self._running, self._responding)
        if not self.is_open:
            self._executor.next_pool = self._refusal_pool
            return _refusal(*SHUTDOWN_REFUSAL)
        if len(self._running) > self._limit:
            request.end()
            self._executor.next_pool = self._refusal_pool
            return self._refuse_overload(details)
        handler = continuation(details)
        if handler is None:
            return None
        if (gate := self._gate) is not None and gate.queued_services:
            handler = run_within(handler, partial(take_turn, gate, details.method))
        return run_within(handler, request.count)

    def _refuse_overload(self, details: grpc.HandlerCallDetails) -> Handler | None:
        """Pass the refusal through the counters, for which it is a failed request."""

        def refuse(_details: grpc.HandlerCallDetails) -> Handler:
            return _refusal(*OVERLOAD_REFUSAL)

        chain: Continuation = refuse
        for counter in self._counters:
            chain = partial(counter.intercept_service, chain)
        return chain(details)


class _PoolChoice(grpc.ServerInterceptor):
    """Tells the executor about a method's own threads. It must be the last interceptor, which sees the method."""

    def __init__(self, executor: RequestExecutor) -> None:
        self._executor = executor

    def intercept_service(self, continuation: Continuation, details: grpc.HandlerCallDetails) -> Handler | None:
        handler = continuation(details)
        self._executor.next_pool = getattr(handler and function_of(handler), "experimental_thread_pool", None)
        return handler


class _AdmittedRequest:
    """Counts one call until its method has returned and its response is sent.

    A counter is a list with one item for each request, because `append` and `pop` need no lock. gRPC drops this object
    without running it if the call ends before it gets a thread.
    """

    __slots__ = ("_is_running", "_responding", "_running")

    def __init__(self, running: list[None], responding: list[None]) -> None:
        self._running = running
        self._responding = responding
        self._is_running = True
        running.append(None)

    def __del__(self) -> None:
        self.end()

    def end(self) -> None:
        if self._is_running:
            self._is_running = False
            self._running.pop()

    @contextmanager
    def count(self, context: grpc.ServicerContext) -> Iterator[None]:
        try:
            self._responding.append(None)
            if not context.add_callback(self._responding.pop):
                self._responding.pop()
            yield
        finally:
            self.end()


def _refusal(code: grpc.StatusCode, reason: str) -> Handler:
    def refuse(_requests: Any, context: grpc.ServicerContext) -> NoReturn:
        refuse_call(context, code, reason)
        raise AssertionError("abort() raises")

    # A stream-stream method answers without reading the request, and callers of every kind accept its status.
    return grpc.stream_stream_rpc_method_handler(refuse)


class _ForkGuard:
    """Keeps a server's signal handling out of the processes that it forks.

    A child inherits the handler of SIGTERM, so it would not end at that signal. It also inherits the descriptor to
    which Python writes each signal, so an asyncio server would take the child's signals for its own. Programs that a
    child executes inherit neither.
    """

    def __init__(self) -> None:
        self._handler: object = None
        """The server's for SIGTERM, or None if no server has started in this process."""
        self._masks: dict[int, set[int | signal.Signals]] = {}
        """The signal mask that each forking thread had before the fork."""
        os.register_at_fork(before=self._block, after_in_parent=self._unblock, after_in_child=self._reset)

    def arm(self) -> None:
        """Call this once the server has installed its handler."""
        self._handler = signal.getsignal(signal.SIGTERM)

    def _block(self) -> None:
        # The parent may signal the child before the child has run any code. That signal has to wait for the reset.
        if self._handler is not None:
            self._masks[threading.get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())

    def _unblock(self) -> None:
        if (mask := self._masks.pop(threading.get_ident(), None)) is not None:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _reset(self) -> None:
        if self._handler is not None:
            signal.set_wakeup_fd(-1)
            # A handler that the program has installed since then is its own matter.
            if signal.getsignal(signal.SIGTERM) is self._handler:
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
            self._handler = None
        self._unblock()


fork_guard = _ForkGuard()
