"""Keeps the member list of each service up to date, and reports call counts to the balancers.

Each service in use has one watch, which all channels of a `Balancers` object share. The watch has a thread that keeps a
`PollService` request open. Asyncio clients use such a thread too, so that a busy event loop delays no update. When the
service has had no call for a while, the thread ends, and the last member list is kept.
"""

from __future__ import annotations

import asyncio
import math
import os
import random
import secrets
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from enum import Enum, auto
from functools import lru_cache
from weakref import WeakValueDictionary

import grpc

from quaestor_actors.client.choice import Member, Picker
from quaestor_actors.client.connections import Credentials, make_balancer_pool
from quaestor_actors.client.errors import BalancerFailure
from quaestor_actors.client.green_threads import check_threads
from quaestor_actors.client.host_calls import HostCallTable
from quaestor_actors.client.paths import Paths
from quaestor_actors.client.rotation import FIRST_BACKOFF_S, BalancerRotation, Failover
from quaestor_actors.client.slots import Slots
from quaestor_actors.client.survey import Survey
from quaestor_actors.core.balancing.timing import MAX_LONG_POLL_S, MIN_LONG_POLL_S
from quaestor_actors.core.location import UNIX_SOCKET_PREFIX
from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest, PollServiceRequest, PollServiceResponse
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.tracing import bypass_interceptors

IDLE_TIMEOUT_S = 10.0
"""Without a call, until the watch ends. For a service with a queue, a poll may take so long, too."""
MAX_RETRY_DELAY_S = 0.5
POLL_UNSUPPORTED_RETRY_S = 60.0
FINAL_REPORT_TIMEOUT_S = 0.2

QUICK_REPORT_WINDOW_S = 0.5
"""How long reports are quick after a failed call, so that a balancer warns all clients before each finds out itself."""
QUICK_REPORT_INTERVAL_S = 0.05
QUICK_REPORT_BURST = 10
THROTTLED_INTERVAL_S = 2.0
"""Between the quick reports of a service that keeps failing, once the burst is used up."""

_NO_ANSWER = frozenset({grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED})


class WatchState(Enum):
    IDLE = auto()
    STARTING = auto()
    CURRENT = auto()
    FAILING = auto()
    """No balancer has answered the last request."""


class Watches:
    """The service watches of one `Balancers` object, and their connections. Thread-safe."""

    def __init__(self, addresses: tuple[str, ...], *, credentials: Credentials, timeout_s: float, scope: str) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        """The loop on which asyncio channels make their calls."""
        self.addresses = addresses
        self.timeout_s = timeout_s
        self.scope = scope
        # Clients that start at the same time should not all begin with the same balancer.
        first = random.randrange(len(addresses))  # noqa: S311 - spreads load, keeps no secret
        self.rotation = BalancerRotation(len(addresses), first=first)
        self.closed = threading.Event()
        self._pid = os.getpid()
        self._watches = WeakValueDictionary[str, ServiceWatch]()
        """The watch of each service, while a channel or its own thread uses it."""
        # Reentrant: a garbage-collected owner closes this, perhaps on the thread that holds the lock.
        self._lock = threading.RLock()
        self.connections = make_balancer_pool(credentials)

    def get_or_create(self, service: str) -> ServiceWatch:
        with self._lock:
            return self._watches.get(service) or self._watches.setdefault(service, ServiceWatch(service, self))

    def begin_failover(self, timeout_s: float | None) -> Failover:
        """Begin a request that goes from balancer to balancer, for at most `timeout_s` in all."""
        deadline = math.inf if timeout_s is None else time.monotonic() + timeout_s
        return Failover(addresses=self.addresses, rotation=self.rotation, timeout_s=self.timeout_s, deadline=deadline)

    def close(self) -> None:
        """Stop all watches and close their connections, unless this is a forked child: they belong to the parent."""
        if os.getpid() != self._pid:
            return
        self.closed.set()
        with self._lock:
            watches = list(self._watches.values())
        for thread in [watch.interrupt() for watch in watches]:
            if thread is not None and thread is not threading.current_thread():
                thread.join(2 * FINAL_REPORT_TIMEOUT_S)
        for channel, _ in self.connections.close():
            channel.close()


class ServiceWatch:
    """Follows the members of one service by long polling. Use `picker` only while holding `lock`."""

    def __init__(self, service: str, watches: Watches) -> None:
        # Reentrant: a garbage-collected call ends, perhaps on the thread that holds the lock.
        self.lock = threading.RLock()
        self.state = WatchState.IDLE
        self.failures: tuple[BalancerFailure, ...] = ()
        """That of each balancer, while the watch is failing."""
        self.next_update = _uncancellable_future()
        """Done when a balancer next answers, or when all balancers have failed."""
        self._service = service
        self._watches = watches
        self._table = HostCallTable(repr((watches.scope, service, sorted(watches.addresses))))
        self.picker = Picker(service, self._table)
        request = PollServiceRequest(scope=watches.scope, service_name=service)
        self._survey = Survey(request, watches.connections, timeout_s=watches.timeout_s)
        self.slots = Slots(service, self.picker, self._survey, self.lock, watches)
        self.paths = Paths()
        self._client_id = secrets.token_hex(8)
        self._listeners: tuple[Callable[[], None], ...] = ()
        self._thread: threading.Thread | None = None
        self._wake = threading.Event()
        self._used_at = 0.0
        self._last_balancer: int | None = None
        """The number of the one that answered most recently."""
        self._version = ""
        """That of the list of members. A balancer answers a request without one at once."""
        self.is_cut_off = self.is_resting = False
        """As a balancer has last said, in `PollServiceResponse`."""
        self._poll_unsupported_until = -math.inf
        self._call_failed_at = -math.inf
        self._quick_report_at = math.inf
        """The earliest time at which a failed call may interrupt the long poll, to be reported without delay."""
        self._throttled_until = -math.inf

    @property
    def connectivity(self) -> grpc.ChannelConnectivity:
        if self.state is WatchState.IDLE:
            return grpc.ChannelConnectivity.IDLE
        if self.state is WatchState.STARTING:
            return grpc.ChannelConnectivity.CONNECTING
        return grpc.ChannelConnectivity.READY if self.picker.members else grpc.ChannelConnectivity.TRANSIENT_FAILURE

    def keep_active(self, now: float) -> None:
        """Record a use of the service, and start the watch's thread if it is idle."""
        with self.lock:
            self._used_at = now
            if self.state is WatchState.IDLE and not self._watches.closed.is_set():
                check_threads()
                self._thread = threading.Thread(target=self._run, name=f"watch {self._service}", daemon=True)
                self._thread.start()
                self.state = WatchState.STARTING

    def add_listener(self, listener: Callable[[], None]) -> None:
        """Have the watch's thread call it after each update. The watch keeps running while it has listeners."""
        with self.lock:
            self._listeners = (*self._listeners, listener)

    def remove_listener(self, listener: Callable[[], None]) -> None:
        with self.lock:
            self._listeners = tuple(each for each in self._listeners if each != listener)

    def end_call(self, member: Member, *, has_failed: bool | None, lag: float | None, now: float) -> None:
        """Tell the picker how a call has ended, and after a failure also the balancer."""
        with self.lock:
            self._used_at = now
            self.picker.end(member, has_failed=has_failed)
            if lag is not None:
                member.record_lag(lag)
            if has_failed:
                self._call_failed_at = now
            if self._quick_report_at <= now < self._call_failed_at + QUICK_REPORT_WINDOW_S:
                self._quick_report_at = math.inf
                self._throttled_until = max(self._throttled_until, now) + THROTTLED_INTERVAL_S
                self._wake.set()

    def interrupt(self) -> threading.Thread | None:
        """Wake the watch's thread so that it notices the shutdown, and return that thread."""
        self.slots.link.finish(FINAL_REPORT_TIMEOUT_S)
        self._wake.set()
        self.slots.stop()
        return self._thread

    def _run(self) -> None:
        delay_s, self._version = FIRST_BACKOFF_S, ""
        try:
            while self._go_on():
                if self._ask_any():
                    delay_s = FIRST_BACKOFF_S
                else:
                    self._watches.closed.wait(delay_s)
                    delay_s = grow_delay(delay_s, max_s=MAX_RETRY_DELAY_S)
        except ValueError:
            # The connections are closed.
            if not self._watches.closed.is_set():
                raise
        finally:
            with self.lock:
                # After an idle period, the next thread may have begun already.
                if self._thread is threading.current_thread():
                    self._stop()

    def _go_on(self) -> bool:
        """Return True while the watch is needed. Otherwise wind it up."""
        if self._watches.closed.is_set():
            self._send_final_report()
            return False
        with self.lock:
            has_calls = self.picker.running or self.slots.tickets
            if self._listeners or has_calls or time.monotonic() < self._used_at + IDLE_TIMEOUT_S:
                return True
            self._stop()
            return False

    def _stop(self) -> None:
        self._table.close()
        self.slots.stop()
        self.state, self._thread = WatchState.IDLE, None
        update, self.next_update = self.next_update, _uncancellable_future()
        update.set_result(None)

    def _ask_any(self) -> bool:
        """Ask the balancers until one answers, and return whether one did."""
        watches = self._watches
        for channel, _ in watches.connections.sweep(time.monotonic()):
            channel.close()
        failover = watches.begin_failover(None)
        last, survey = self._last_balancer, self._survey
        survey.refresh(watches.addresses, is_cut_off=self.is_cut_off, now=time.monotonic())
        passed_over = {number for number, each in enumerate(watches.addresses) if each in survey.passed_over}
        if last in passed_over:
            last = None
        if last is not None and self._ask(last, failover):
            return True
        order = sorted(watches.rotation.next_order(time.monotonic()), key=passed_over.__contains__)
        if any(self._ask(each, failover) for each in order if each != last):
            return True
        self._publish(None, failover.final_error(time.monotonic()).failures)
        return False

    def _ask(self, number: int, failover: Failover) -> bool:
        """Return False if this balancer has failed."""
        watches = self._watches
        timeout_s = failover.begin_try(time.monotonic())
        connection = watches.connections.acquire(watches.addresses[number])
        try:
            with bypass_interceptors():
                self._poll(number, connection.channel[1], timeout_s)
        except grpc.RpcError as error:
            self._last_balancer, self._version, self._poll_unsupported_until = None, "", -math.inf
            # An invalid name is the error of each call, which asks a balancer itself.
            is_valid = error.code() is not grpc.StatusCode.INVALID_ARGUMENT
            if is_valid and failover.record_failure(number, error, time.monotonic()):
                watches.connections.retire(connection)
            return watches.closed.is_set()
        finally:
            watches.connections.release(connection, time.monotonic())
        self._last_balancer = number
        return True

    def _poll(self, number: int, stub: ServiceDiscoveryGrpcStub, timeout_s: float) -> None:
        began, version, closed = time.monotonic(), self._version, self._watches.closed
        self._wake.clear()
        if closed.is_set():
            return
        if began < self._poll_unsupported_until:
            self._discover(number, stub, timeout_s)
            return
        request = self._make_request(version)
        hold_s = (request.max_wait_ms / 1000 or MAX_LONG_POLL_S) if version else 0.0
        call = stub.PollService.future(request, timeout=timeout_s + hold_s)
        call.add_done_callback(lambda _: self._wake.set())
        if version:
            allowed_at = self._throttled_until - QUICK_REPORT_BURST * THROTTLED_INTERVAL_S
            self._quick_report_at = max(began + QUICK_REPORT_INTERVAL_S, allowed_at)
        while not call.done() and not closed.is_set() and not (version and math.isinf(self._quick_report_at)):
            self._wake.wait()
            self._wake.clear()
        self._quick_report_at = math.inf
        if call.cancel():
            self._version = ""
            return
        if call.code() is not grpc.StatusCode.OK and call.code() not in _NO_ANSWER:
            self._poll_unsupported_until = began + POLL_UNSUPPORTED_RETRY_S
            self._discover(number, stub, timeout_s)
            return
        answer = call.result()
        self._version, self.is_cut_off, self.is_resting = answer.version, answer.is_cut_off, answer.is_resting
        self._watches.rotation.record_success(number)
        self._publish(answer)
        if answer.version == version and time.monotonic() < began + MIN_LONG_POLL_S / 2:
            # This balancer does not hold requests.
            closed.wait(FIRST_BACKOFF_S)

    def _discover(self, number: int, stub: ServiceDiscoveryGrpcStub, timeout_s: float) -> None:
        """Get the member list with `DiscoverServices` from a balancer that does not support `PollService`.

        The list is only a fallback: calls ask that balancer for a location as long as it answers.
        """
        request = DiscoverServicesRequest(scope=self._watches.scope, service_name=self._service)
        answer = PollServiceResponse(has_own_ranking=True)
        for location in stub.DiscoverServices(request, timeout=timeout_s).service_locations:
            answer.members.add(host_name=location.host_name, port=location.port)
        self._watches.rotation.record_success(number)
        self._publish(answer)
        self._watches.closed.wait(MIN_LONG_POLL_S)

    def _make_request(self, version: str) -> PollServiceRequest:
        with self.lock:
            calls = list(self.picker.collect_report())
        return PollServiceRequest(
            scope=self._watches.scope,
            service_name=self._service,
            version=version,
            client_id=self._client_id,
            calls=calls,
            max_wait_ms=int(IDLE_TIMEOUT_S * 1000) if self.picker.has_queue else 0,
        )

    def _send_final_report(self) -> None:
        """For a short program, it may have all of its calls."""
        if self._last_balancer is None or not (request := self._make_request("")).calls:
            return
        connection = self._watches.connections.acquire(self._watches.addresses[self._last_balancer])
        # Nobody is left to handle a failure, and the balancer only misses some calls.
        with suppress(grpc.RpcError), bypass_interceptors():
            connection.channel[1].PollService(request, timeout=FINAL_REPORT_TIMEOUT_S)

    def _publish(self, answer: PollServiceResponse | None, failures: tuple[BalancerFailure, ...] = ()) -> None:
        """Apply a balancer's answer, or the failures of all balancers, and notify the waiters and listeners."""
        hosts = {each.host_name for each in answer.members} if answer is not None and answer.same_host_first else ()
        local_hosts = {name for name in hosts if _is_this_host(name, int(time.monotonic() // 60))}
        with self.lock:
            if answer is None:
                self.picker.renew(time.monotonic())
            else:
                self.picker.update(answer, local_hosts, time.monotonic())
            self.state, self.failures = WatchState.FAILING if answer is None else WatchState.CURRENT, failures
            update, self.next_update = self.next_update, _uncancellable_future()
        update.set_result(None)
        # A balancer that is cut off cannot tell that a member is lost.
        if answer is not None and not self._survey.passed_over:
            self.paths.set_listed({each.location for each in self.picker.members})
        for listener in self._listeners:
            listener()


def _uncancellable_future() -> Future[None]:
    update = Future[None]()
    update.set_running_or_notify_cancel()
    return update


@lru_cache(maxsize=1024)
def _is_this_host(host_name: str, _minute: int) -> bool:
    """Find out without sending a packet. `_minute` is the current one, so that the cached result expires."""
    if host_name.startswith(UNIX_SOCKET_PREFIX):
        return True
    try:
        for family, kind, _, _, address in socket.getaddrinfo(host_name, 9, type=socket.SOCK_DGRAM):
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.connect(address)
                own = probe.getsockname()[0]
                # A host reaches its own addresses from themselves, or from the loopback interface.
                if own in {address[0], "127.0.0.1", "::1"}:
                    return True
    except OSError, UnicodeError:
        # The calls to this member will name the error.
        return False
    return False
