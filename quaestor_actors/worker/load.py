"""The load of a service, as its own process counts it for the balancers.

A call arrives here from client/choice.py. The interceptor in counting.py takes it through `start_request`, `admit`,
the service's method and `end_request`, and counts its result with `add_answer` or `add_failure`.

A change takes three steps. Under the lock, the meter books the time that has passed at the old load, and then the
numbers change. Outside it, the listeners of `on_change` are told. One of them is reporter.py, which sends `report` to
adapters/balancing/load_watch.py. There the circle closes: this load decides where the next call goes.
"""

from __future__ import annotations

import math
import secrets
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from time import monotonic

from quaestor_actors.rpc.load_reporting_pb2 import LoadReportResponse, ServerStats
from quaestor_actors.worker.gate import Gate
from quaestor_actors.worker.meters import MachineUsage, Throughput, ThroughputMeter
from quaestor_actors.worker.overload import OverloadGuard

DOTNET_TICKS_PER_SECOND = 10_000_000
UNIX_EPOCH_DOTNET_TICKS = 621_355_968_000_000_000
"""The Unix epoch in .NET ticks, which count units of 100 ns since 0001-01-01 UTC."""
MAX_COUNT = 2**31 - 1
"""The fields of a report are int32."""
UNKNOWN_LOAD_RATE = -1.0

# The figures of an idle machine always vary a little. Less than this is no change.
MIN_UTILIZATION_CHANGE = 0.02
MIN_MEMORY_PERCENT_CHANGE = 2.0

_Listeners = tuple[Callable[[], None], ...]


class ServiceLoad:
    """The load of one service. All methods are thread-safe.

    Example:
        load = ServiceLoad(request_capacity=4)
        with load.request():
            ...  # counted as running
    """

    def __init__(
        self,
        *,
        request_capacity: int = 1,
        current_requests: int = 0,
        server_utilization: float = 0.0,
        server_memory_usage_percent: float = -1.0,
        machine: Callable[[], MachineUsage] | None = None,
        clock: Callable[[], float] = time.time,
    ) -> None:
        """Begin with these numbers.

        Args:
            request_capacity: Requests that the service can work on at once; 0: the balancer sends it no clients.
            current_requests: Requests that are already running.
            server_utilization: Utilisation of the machine's CPUs, 0 to 1.
            server_memory_usage_percent: Memory usage of the machine, 0 to 100; -1: unknown.
            machine: Measures the two numbers above at each report. Use a `quaestor_actors.worker.Machine`, or another
                quick and thread-safe callable. None: the numbers are those given here and set later.
            clock: Seconds since the epoch.

        Raises:
            ValueError: A number is out of its range.
        """
        _check_count("request_capacity", request_capacity)
        _check_count("current_requests", current_requests)
        _check_server_stats(server_utilization, server_memory_usage_percent)
        self._lock = threading.Lock()
        self._clock = clock
        self._machine = machine
        self._listeners: _Listeners = ()
        self._changed_at: float | None = None
        self._known_rate = UNKNOWN_LOAD_RATE
        self._capacity = request_capacity
        self._running = current_requests
        self._started = 0
        self._answered = 0
        self._meter = ThroughputMeter()
        self._guard = OverloadGuard()
        self._id = secrets.randbits(63) + 1
        self._gate = Gate(lambda: self._capacity, self._follow_gate)
        self.reports_orca = False
        """Whether each response reports the load to the client in an ORCA trailer. `CountRequests` sets this."""
        self._utilization, self._memory_percent = server_utilization, server_memory_usage_percent
        if machine is not None:
            usage = machine()
            self._utilization, self._memory_percent = usage.utilization, usage.memory_percent

    @contextmanager
    def request(self) -> Iterator[None]:
        """Count a request while the block runs."""
        self.start_request()
        try:
            yield
        finally:
            self.end_request()

    def start_request(self) -> None:
        """Count the start of a request. `end_request` must follow."""
        with self._lock:
            self._book_time()
            self._running += 1
            self._started += 1
            listeners = self._mark_changed()
        _notify(listeners)

    def admit(self, arrived_at: float, remaining_s: float | None) -> AbstractContextManager[bool]:
        """Return a context around the method of a counted request, which says whether it should run.

        It should not if overload would make it miss its deadline. `CountRequests` calls this.
        """
        return self._guard.admit(
            arrived_at=arrived_at, remaining_s=remaining_s, requests=self._running, capacity=self._capacity
        )

    def end_request(self) -> None:
        """Count the end of a running request.

        Raises:
            ValueError: More requests ended than started.
        """
        with self._lock:
            if self._running == 0:
                raise ValueError("a request ended that never started")
            self._book_time()
            self._meter.ended += 1
            self._running -= 1
            listeners = self._mark_changed()
        _notify(listeners)

    def add_answer(self) -> None:
        """Count a request that has ended with OK or with a client error. `CountRequests` calls this."""
        with self._lock:
            self._answered += 1

    def add_failure(self) -> None:
        """Count a request that has failed through no error of its client. `end_request` still has to end it."""
        with self._lock:
            self._meter.failed += 1
            # The request may never end.
            listeners = self._mark_changed()
        _notify(listeners)

    def on_change(self, listener: Callable[[], None]) -> Callable[[], None]:
        """Register a callback for each change of the load report, and return a function to unsubscribe.

        The listener runs on the thread that made the change, without a lock, so it may call `report`. It must be quick
        and must not raise. One last call may still come while it is being unsubscribed.
        """
        with self._lock:
            self._listeners = (*self._listeners, listener)

        def unsubscribe() -> None:
            with self._lock:
                self._listeners = tuple(other for other in self._listeners if other is not listener)

        return unsubscribe

    def report(self) -> LoadReportResponse:
        """Return the current load as a balancer gets it."""
        self._measure_machine()
        gated = (gate := self._gate).count_calls()
        sees_calls = (self.reports_orca or gate.sees_all_calls) and not gate.has_lost_work
        with self._lock:
            return LoadReportResponse(
                timestamp_ticks=_to_dotnet_ticks(self._changed_at),
                known_load_rate=self._known_rate,
                server_stats=ServerStats(
                    request_capacity=self._capacity,
                    current_requests=max(self._running, gated),
                    server_utilization=self._utilization,
                    server_memory_usage_percent=self._memory_percent,
                ),
                started_requests=self._started,
                reports_orca=self.reports_orca,
                # Without `CountRequests`, its clients count the results.
                failed_requests=self._meter.failed if self.reports_orca else None,
                answered_requests=self._answered,
                busy_seconds=self._meter.busy_s,
                load_id=self._id,
                misses_calls=bool(gate.queued_services) and not sees_calls,
            )

    def measure_throughput(self) -> Throughput | None:
        """Return the service's recent throughput, or None if there were too few requests.

        If `known_load_rate` is set, the utilisation is computed from it instead of from the number of running requests.
        """
        with self._lock:
            self._book_time()
            return self._meter.measure()

    @property
    def current_requests(self) -> int:
        """The number of running requests."""
        with self._lock:
            return self._running

    @property
    def request_capacity(self) -> int:
        """The number of requests that the service can work on at once. With 0, the balancer sends it no clients."""
        return self._capacity

    @request_capacity.setter
    def request_capacity(self, capacity: int) -> None:
        _check_count("request_capacity", capacity)
        with self._lock:
            if capacity == self._capacity:
                return
            self._book_time()
            self._capacity = capacity
            listeners = self._mark_changed()
        self._gate.admit()
        _notify(listeners)

    @property
    def known_load_rate(self) -> float:
        """The load as the service itself sets it, from 0 for idle to 1 for full.

        While it is negative, the balancer computes the load from the request counts.
        """
        with self._lock:
            return self._known_rate

    @known_load_rate.setter
    def known_load_rate(self, rate: float) -> None:
        if not math.isfinite(rate):
            raise ValueError(f"known_load_rate must be a finite number, got {rate}")
        with self._lock:
            if rate == self._known_rate:
                return
            self._book_time()
            self._known_rate = rate
            listeners = self._mark_changed()
        _notify(listeners)

    @property
    def is_measured(self) -> bool:
        """Whether each report measures the machine. If so, a watcher must poll to learn of such changes."""
        return self._machine is not None

    def set_server_stats(self, *, utilization: float, memory_usage_percent: float = -1.0) -> None:
        """Set the machine's CPU utilization and memory usage, in the same units as the constructor.

        Raises:
            ValueError: A number is out of its range, or the numbers are measured.
        """
        _check_server_stats(utilization, memory_usage_percent)
        if self._machine is not None:
            raise ValueError("this load measures the machine itself: leave out `machine` to set its numbers")
        with self._lock:
            if (utilization, memory_usage_percent) == (self._utilization, self._memory_percent):
                return
            self._utilization, self._memory_percent = utilization, memory_usage_percent
            listeners = self._mark_changed()
        _notify(listeners)

    def _follow_gate(self, calls: int) -> None:
        """The gate also knows calls that nothing counts, and threads that work on after their call has ended."""
        if calls > self._running:
            _notify(self._listeners)

    def _measure_machine(self) -> None:
        if self._machine is None:
            return
        usage = self._machine()
        with self._lock:
            is_noticeable = (
                abs(usage.utilization - self._utilization) >= MIN_UTILIZATION_CHANGE
                or abs(usage.memory_percent - self._memory_percent) >= MIN_MEMORY_PERCENT_CHANGE
            )
            if not is_noticeable:
                return
            self._utilization, self._memory_percent = usage.utilization, usage.memory_percent
            listeners = self._mark_changed()
        _notify(listeners)

    def _book_time(self) -> None:
        """Call this with the lock held, before the load or the capacity changes."""
        running = self._running if self._known_rate < 0 else self._known_rate * self._capacity
        self._meter.advance_to(monotonic(), running=running, capacity=self._capacity)

    def _mark_changed(self) -> _Listeners:
        """Call this with the lock held, and notify the listeners after releasing it."""
        self._changed_at = self._clock()
        return self._listeners


def get_gate(load: ServiceLoad) -> Gate:
    return load._gate  # noqa: SLF001 - the attribute must not become a part of the public class


def _notify(listeners: _Listeners) -> None:
    for listener in listeners:
        listener()


def _to_dotnet_ticks(at: float | None) -> int:
    return 0 if at is None else UNIX_EPOCH_DOTNET_TICKS + int(at * DOTNET_TICKS_PER_SECOND)


def _check_count(name: str, count: int) -> None:
    if not isinstance(count, int) or not 0 <= count <= MAX_COUNT:
        raise ValueError(f"{name} must be a whole number from 0 to {MAX_COUNT}, got {count!r}")


def _check_server_stats(utilization: float, memory_percent: float) -> None:
    # Written so that NaN, which compares as false, is refused, too.
    if not 0 <= utilization <= 1:
        raise ValueError(f"server utilization must be in 0 to 1, got {utilization}")
    if not (memory_percent == -1 or 0 <= memory_percent <= 100):  # noqa: PLR2004 - per cent
        raise ValueError(f"server memory usage must be in 0 to 100, or -1 if unknown, got {memory_percent}")
