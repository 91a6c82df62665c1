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
from functools import lru_cache, partial
from weakref import WeakValueDictionary

import grpc

from quaestor_actors.client.choice import ClientSideMemberPicker, MemberStats
from quaestor_actors.client.connections import make_balancer_pool
from quaestor_actors.client.errors import BalancerFailure
from quaestor_actors.client.host_calls import HostCallTable
from quaestor_actors.client.rotation import BALANCER_TIMEOUT_REASON, BalancerFailover, BalancerRotation
from quaestor_actors.client.slots import SlotClient
from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest, PollServiceRequest, PollServiceResponse
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.tracing import bypass_interceptors

MIN_LONG_POLL_S = 1.0
MAX_LONG_POLL_S = 3.0
"""The maximum seconds for which a balancer keeps a long poll open if nothing changes.

`MIN_LONG_POLL_S` is the minimum.
"""

IDLE_TIMEOUT_S = 10.0
"""The seconds without a call after which a service's watch thread ends."""

FIRST_RETRY_DELAY_S = 0.1
MAX_RETRY_DELAY_S = 0.5
"""The maximum delay before polling again after no balancer has answered.

The delay starts at `FIRST_RETRY_DELAY_S` and doubles.
"""

FAILURE_REPORT_WINDOW_S = 0.5
FAILURE_REPORT_INTERVAL_S = 0.05
"""The seconds between two reports of call counts to a balancer, shortly after a call has failed.

Reports are this frequent for `FAILURE_REPORT_WINDOW_S` seconds after the failure. Thus the balancer can make all
clients avoid a failing member before each has found out by itself.
"""

MAX_FAILURE_REPORT_BURST = 10
THROTTLED_FAILURE_REPORT_INTERVAL_S = 2.0
"""The seconds between quick failure reports once the initial burst of them is used up.

It applies to a service that keeps failing. `MAX_FAILURE_REPORT_BURST` is the size of the burst.
"""

POLL_UNSUPPORTED_RETRY_S = 60.0
"""The seconds before `PollService` is tried again at a balancer that does not support it."""

FINAL_CALL_REPORT_TIMEOUT_S = 0.2
"""The timeout of the last report of call counts, which is sent when a watch is closed."""

_NO_ANSWER_STATUS_CODES = frozenset(
    {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED}
)


class ServiceWatchState(Enum):
    """The state of a service's watch, which says whether its member list is up to date."""

    IDLE = auto()
    STARTING = auto()
    CURRENT = auto()
    FAILING = auto()
    """The state in which no balancer has answered the last request."""


class ServiceWatchRegistry:
    """The service watches of one `Balancers` object, and their connections. Thread-safe."""

    def __init__(
        self, addresses: tuple[str, ...], *, credentials: grpc.ChannelCredentials | None, timeout_s: float, scope: str
    ) -> None:
        """Store the settings of the `Balancers`. No watch starts before the first call."""
        self.loop: asyncio.AbstractEventLoop | None = None
        """The loop on which asyncio channels make their calls."""
        self.addresses = addresses
        self.timeout_s = timeout_s
        self.scope = scope
        # Clients that start at the same time should not all begin with the same balancer.
        first = random.randrange(len(addresses))  # noqa: S311 - spreads load, keeps no secret
        self.balancer_rotation = BalancerRotation(len(addresses), first=first)
        self.closed_event = threading.Event()
        self._pid = os.getpid()
        self._watches = WeakValueDictionary[str, ServiceWatch]()
        """The watch of each service, while a channel or its own thread uses it."""
        # Reentrant: a garbage-collected owner closes this, perhaps on the thread that holds the lock.
        self._lock = threading.RLock()
        self.connections = make_balancer_pool(credentials)

    def get_or_create(self, service: str) -> ServiceWatch:
        """Return the watch of a service."""
        with self._lock:
            return self._watches.get(service) or self._watches.setdefault(service, ServiceWatch(service, self))

    def begin_failover(self, timeout_s: float | None) -> BalancerFailover:
        """Begin a question that goes from balancer to balancer, for at most `timeout_s` in all."""
        deadline = math.inf if timeout_s is None else time.monotonic() + timeout_s
        return BalancerFailover(
            addresses=self.addresses, rotation=self.balancer_rotation, timeout_s=self.timeout_s, deadline=deadline
        )

    def list_timeout_failures(self) -> tuple[BalancerFailure, ...]:
        """Return a timeout failure for each balancer, for a call that timed out waiting for them."""
        return tuple(BalancerFailure(address, BALANCER_TIMEOUT_REASON) for address in self.addresses)

    def close(self) -> None:
        """Stop all watches and close their connections.

        In a forked child this does nothing, because they belong to the parent.
        """
        if os.getpid() != self._pid:
            return
        self.closed_event.set()
        with self._lock:
            watches = list(self._watches.values())
        for thread in [watch.interrupt() for watch in watches]:
            if thread is not None and thread is not threading.current_thread():
                thread.join(2 * FINAL_CALL_REPORT_TIMEOUT_S)
        for channel, _ in self.connections.close_and_pop_channels():
            channel.close()


class ServiceWatch:
    """Keeps the member list of one service up to date by long polling a balancer.

    Use `picker` only while holding `lock`.
    """

    def __init__(self, service: str, watches: ServiceWatchRegistry) -> None:
        """Create the watch of one service. Its thread starts only when the service is used."""
        # Reentrant: a garbage-collected call ends, perhaps on the thread that holds the lock.
        self.lock = threading.RLock()
        self.state = ServiceWatchState.IDLE
        self.balancer_failures: tuple[BalancerFailure, ...] = ()
        """The failure of each balancer, while the watch is failing."""
        self.next_update_future = _make_uncancellable_future()
        """A future that completes when a balancer next answers, or when all balancers have failed."""
        self._service = service
        self._watch_registry = watches
        self._host_call_table = HostCallTable(repr((watches.scope, service, sorted(watches.addresses))))
        self.picker = ClientSideMemberPicker(service, self._host_call_table)
        self.slots = SlotClient(service, self.picker, self.lock, watches)
        self._client_id = secrets.token_hex(8)
        self._listeners: tuple[Callable[[], None], ...] = ()
        self._thread: threading.Thread | None = None
        self._wake_event = threading.Event()
        self._last_used_at = 0.0
        self._last_balancer: int | None = None
        """The index of the balancer that answered most recently."""
        self._member_list_version = ""
        self._long_poll_unsupported_until = -math.inf
        self._last_call_failed_at = -math.inf
        self._next_failure_report_at = math.inf
        """The earliest time at which a failed call may interrupt the long poll, to be reported without delay."""
        self._failure_report_throttle_ends_at = -math.inf

    @property
    def connectivity(self) -> grpc.ChannelConnectivity:
        """The watch's state as a gRPC connectivity, which is READY if the service has a known member."""
        if self.state is ServiceWatchState.IDLE:
            return grpc.ChannelConnectivity.IDLE
        if self.state is ServiceWatchState.STARTING:
            return grpc.ChannelConnectivity.CONNECTING
        return (
            grpc.ChannelConnectivity.READY if self.picker.listed_members else grpc.ChannelConnectivity.TRANSIENT_FAILURE
        )

    def keep_active(self, now: float) -> None:
        """Record a use of the service, and start the watch's thread if it is idle."""
        with self.lock:
            self._last_used_at = now
            if self.state is ServiceWatchState.IDLE and not self._watch_registry.closed_event.is_set():
                self._thread = threading.Thread(target=self._run, name=f"watch {self._service}", daemon=True)
                self._thread.start()
                self.state = ServiceWatchState.STARTING

    def add_listener(self, listener: Callable[[], None]) -> None:
        """Register a callback that runs on the watch's thread after each update.

        The watch keeps running while it has listeners.
        """
        with self.lock:
            self._listeners = (*self._listeners, listener)

    def remove_listener(self, listener: Callable[[], None]) -> None:
        """Remove a callback that was registered with `add_listener`."""
        with self.lock:
            self._listeners = tuple(each for each in self._listeners if each != listener)

    def end_call(self, member: MemberStats, *, has_failed: bool | None, speed_log: float | None, now: float) -> None:
        """Record the outcome and latency of a call, and trigger a quick report after a failure.

        See `ClientSideMemberPicker.end_call` and `MemberStats.record_speed`.
        """
        with self.lock:
            self._last_used_at = now
            self.picker.end_call(member, has_failed=has_failed)
            if speed_log is not None:
                member.record_speed(speed_log)
            if has_failed:
                self._last_call_failed_at = now
            if self._next_failure_report_at <= now < self._last_call_failed_at + FAILURE_REPORT_WINDOW_S:
                self._next_failure_report_at = math.inf
                self._failure_report_throttle_ends_at = (
                    max(self._failure_report_throttle_ends_at, now) + THROTTLED_FAILURE_REPORT_INTERVAL_S
                )
                self._wake_event.set()

    def interrupt(self) -> threading.Thread | None:
        """Wake the watch's thread so that it notices the shutdown, and return that thread."""
        self._wake_event.set()
        return self._thread

    def _run(self) -> None:
        delay_s, self._member_list_version = FIRST_RETRY_DELAY_S, ""
        try:
            while self._should_keep_watching():
                if self._poll_any_balancer():
                    delay_s = FIRST_RETRY_DELAY_S
                else:
                    self._watch_registry.closed_event.wait(delay_s)
                    delay_s = grow_delay(delay_s, max_s=MAX_RETRY_DELAY_S)
        except ValueError:
            # The connections are closed.
            if not self._watch_registry.closed_event.is_set():
                raise
        finally:
            with self.lock:
                # After an idle period, the next thread may have begun already.
                if self._thread is threading.current_thread():
                    self._stop()

    def _should_keep_watching(self) -> bool:
        if self._watch_registry.closed_event.is_set():
            self._send_final_call_report()
            return False
        with self.lock:
            has_calls = self.picker.running_calls or self.slots.tickets
            if self._listeners or has_calls or time.monotonic() < self._last_used_at + IDLE_TIMEOUT_S:
                return True
            self._stop()
            return False

    def _stop(self) -> None:
        self._host_call_table.close()
        self.state, self._thread = ServiceWatchState.IDLE, None
        update, self.next_update_future = self.next_update_future, _make_uncancellable_future()
        update.set_result(None)

    def _poll_any_balancer(self) -> bool:
        """Poll the balancers until one answers, and return whether one did.

        The balancer that answered last is tried first.
        """
        watches = self._watch_registry
        for channel, _ in watches.connections.remove_unused_channels(time.monotonic()):
            channel.close()
        question = watches.begin_failover(None)
        last = self._last_balancer
        if last is not None and self._ask_balancer(last, question):
            return True
        if any(
            self._ask_balancer(each, question)
            for each in watches.balancer_rotation.choose_balancer_order(time.monotonic())
            if each != last
        ):
            return True
        self._publish_update(None, question.build_final_error(time.monotonic()).failures)
        return False

    def _ask_balancer(self, number: int, question: BalancerFailover) -> bool:
        """Poll one balancer for the members, and return False if it has failed."""
        watches = self._watch_registry
        timeout_s = question.start_attempt_and_get_timeout(time.monotonic())
        connection = watches.connections.acquire(watches.addresses[number])
        try:
            with bypass_interceptors():
                self._poll_member_list(
                    connection.channel[1], timeout_s, partial(watches.balancer_rotation.record_success, number)
                )
        except grpc.RpcError as error:
            self._last_balancer, self._member_list_version, self._long_poll_unsupported_until = None, "", -math.inf
            # An invalid name is the error of each call, which asks a balancer itself.
            if error.code() is not grpc.StatusCode.INVALID_ARGUMENT and question.record_failure(
                number, error, time.monotonic()
            ):
                watches.connections.retire(connection)
            return watches.closed_event.is_set()
        finally:
            watches.connections.release(connection, time.monotonic())
        self._last_balancer = number
        return True

    def _poll_member_list(
        self, stub: ServiceDiscoveryGrpcStub, timeout_s: float, on_answer: Callable[[], None]
    ) -> None:
        began, version, closed = time.monotonic(), self._member_list_version, self._watch_registry.closed_event
        self._wake_event.clear()
        if closed.is_set():
            return
        if began < self._long_poll_unsupported_until:
            self._discover_members(stub, timeout_s, on_answer)
            return
        call = stub.PollService.future(
            self._make_poll_request(version), timeout=timeout_s + (MAX_LONG_POLL_S if version else 0.0)
        )
        call.add_done_callback(lambda _: self._wake_event.set())
        if version:
            self._next_failure_report_at = max(
                began + FAILURE_REPORT_INTERVAL_S,
                self._failure_report_throttle_ends_at - MAX_FAILURE_REPORT_BURST * THROTTLED_FAILURE_REPORT_INTERVAL_S,
            )
        while not call.done() and not closed.is_set() and not (version and math.isinf(self._next_failure_report_at)):
            self._wake_event.wait()
            self._wake_event.clear()
        self._next_failure_report_at = math.inf
        if call.cancel():
            self._member_list_version = ""
            return
        if call.code() is not grpc.StatusCode.OK and call.code() not in _NO_ANSWER_STATUS_CODES:
            self._long_poll_unsupported_until = began + POLL_UNSUPPORTED_RETRY_S
            self._discover_members(stub, timeout_s, on_answer)
            return
        answer = call.result()
        self._member_list_version = answer.version
        on_answer()
        self._publish_update(answer)
        if answer.version == version and time.monotonic() < began + MIN_LONG_POLL_S / 2:
            # This balancer does not hold requests.
            closed.wait(FIRST_RETRY_DELAY_S)

    def _discover_members(
        self, stub: ServiceDiscoveryGrpcStub, timeout_s: float, on_answer: Callable[[], None]
    ) -> None:
        """Get the member list with `DiscoverServices` from a balancer that does not support `PollService`.

        The list is only a fallback: calls ask that balancer for a location as long as it answers.
        """
        request = DiscoverServicesRequest(scope=self._watch_registry.scope, service_name=self._service)
        answer = PollServiceResponse(has_own_ranking=True)
        for location in stub.DiscoverServices(request, timeout=timeout_s).service_locations:
            answer.members.add(host_name=location.host_name, port=location.port)
        on_answer()
        self._publish_update(answer)
        self._watch_registry.closed_event.wait(MIN_LONG_POLL_S)

    def _make_poll_request(self, version: str) -> PollServiceRequest:
        with self.lock:
            calls = list(self.picker.collect_report())
        return PollServiceRequest(
            scope=self._watch_registry.scope,
            service_name=self._service,
            version=version,
            client_id=self._client_id,
            calls=calls,
        )

    def _send_final_call_report(self) -> None:
        """Send the remaining call counts to a balancer when the watch is closed.

        For a short program, those may be all of its calls.
        """
        if self._last_balancer is None or not (request := self._make_poll_request("")).calls:
            return
        connection = self._watch_registry.connections.acquire(self._watch_registry.addresses[self._last_balancer])
        # Nobody is left to handle a failure, and the balancer only misses some calls.
        with suppress(grpc.RpcError), bypass_interceptors():
            connection.channel[1].PollService(request, timeout=FINAL_CALL_REPORT_TIMEOUT_S)

    def _publish_update(self, answer: PollServiceResponse | None, failures: tuple[BalancerFailure, ...] = ()) -> None:
        """Apply a balancer's answer, or the failures of all balancers, and notify the waiters and listeners."""
        hosts = {each.host_name for each in answer.members} if answer is not None and answer.same_host_first else ()
        local_hosts = {name for name in hosts if _is_this_host(name, int(time.monotonic() // 60))}
        with self.lock:
            if answer is None:
                self.picker.renew(time.monotonic())
            else:
                self.picker.apply_balancer_answer(answer, local_hosts, time.monotonic())
            self.state, self.balancer_failures = (
                ServiceWatchState.FAILING if answer is None else ServiceWatchState.CURRENT,
                failures,
            )
            update, self.next_update_future = self.next_update_future, _make_uncancellable_future()
        update.set_result(None)
        for listener in self._listeners:
            listener()


def _make_uncancellable_future() -> Future[None]:
    """Return a future that no waiter can cancel."""
    update = Future[None]()
    update.set_running_or_notify_cancel()
    return update


@lru_cache(maxsize=1024)
def _is_this_host(host_name: str, _minute: int) -> bool:
    """Return whether a host name refers to this machine, without sending it a packet.

    The caller passes the current minute as `_minute`, so that the cached result expires after a minute.
    """
    if host_name.startswith("unix:"):
        return True
    try:
        for family, kind, _, _, address in socket.getaddrinfo(host_name, 9, type=socket.SOCK_DGRAM):
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.connect(address)
                own = probe.getsockname()[0]
                # A host reaches its own addresses from themselves, or from the loopback interface.
                if own in {address[0], "127.0.0.1", "::1"}:
                    return True
    except (OSError, UnicodeError):
        # The calls to this member will name the error.
        return False
    return False
