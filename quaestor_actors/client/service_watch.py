"""Keeps the members of each service current, for the channels of one `Balancers`, and reports their calls.

Each service in use has a thread with one open `PollService` request. It is the same for asyncio, so a busy event loop
delays no update. The thread ends when the service has had no call for a while; the last members stay.
"""

from __future__ import annotations

import math
import os
import secrets
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from enum import Enum, auto
from functools import lru_cache, partial

import grpc

from quaestor_actors.client.choice import Choice, Member
from quaestor_actors.client.connections import make_balancer_connections
from quaestor_actors.client.errors import BalancerFailure
from quaestor_actors.client.host_calls import HostCalls
from quaestor_actors.client.rotation import TOO_SLOW, Question, Rotation
from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest, PollServiceRequest, PollServiceResponse
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub
from quaestor_actors.util.tracing import past_interceptors

HOLD_S = 1.0
LONGEST_HOLD_S = 3.0
"""If nothing changes, a balancer answers after a time between these."""

IDLE_S = 10.0
"""The thread ends after this time without a call."""

RETRY_S = 0.1
LONGEST_RETRY_S = 0.5
"""The delay after no balancer has answered; it doubles."""

URGENT_S = 0.5
URGENT_GAP_S = 0.05
"""For the first time after a failed call, reports follow each other after the second. So all clients avoid a failing
member before each has found out by itself."""

URGENT_REPORTS = 10
URGENT_EVERY_S = 2.0
"""After so many urgent reports, a service that fails all the time gets one in this time."""

WITHOUT_POLLS_S = 60.0
"""For how long a balancer that lacks `PollService` is not asked for it again."""

LAST_REPORT_S = 0.2
"""The timeout of the report with which a watch ends."""

_NO_ANSWER = frozenset({grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED})


class WatchState(Enum):
    """Whether the members of a service are current."""

    IDLE = auto()
    STARTING = auto()
    CURRENT = auto()
    FAILING = auto()
    """No balancer has answered the last request."""


class ServiceWatches:
    """The watches of one `Balancers`, and their connections. Thread-safe."""

    def __init__(
        self,
        addresses: tuple[str, ...],
        *,
        credentials: grpc.ChannelCredentials | None,
        timeout_s: float,
        scope: str,
        rotation: Rotation,
    ) -> None:
        """Take the settings of the `Balancers`; nothing starts before a call."""
        self.addresses = addresses
        self.timeout_s = timeout_s
        self.scope = scope
        self.rotation = rotation
        self.closed = threading.Event()
        self._pid = os.getpid()
        self._watches: dict[str, ServiceWatch] = {}
        self.connections = make_balancer_connections(credentials)

    def find(self, service: str) -> ServiceWatch:
        """Return the watch of a service."""
        return self._watches.get(service) or self._watches.setdefault(service, ServiceWatch(service, self))

    def list_silent(self) -> tuple[BalancerFailure, ...]:
        """Return the failures of a call whose time has passed while it waited for any balancer."""
        return tuple(BalancerFailure(address, TOO_SLOW) for address in self.addresses)

    def close(self) -> None:
        """End all watches, and close their connections. In a forked child, they belong to the parent."""
        if os.getpid() != self._pid:
            return
        self.closed.set()
        for thread in [watch.interrupt() for watch in list(self._watches.values())]:
            if thread is not None and thread is not threading.current_thread():
                thread.join(2 * LAST_REPORT_S)
        for channel, _ in self.connections.take_all():
            channel.close()


class ServiceWatch:
    """The members of one service. Use `choice` only with `lock`."""

    def __init__(self, service: str, watches: ServiceWatches) -> None:
        """Start idle."""
        # Reentrant: a garbage-collected call ends, perhaps on the thread that holds the lock.
        self.lock = threading.RLock()
        self.state = WatchState.IDLE
        self.failures: tuple[BalancerFailure, ...] = ()
        """Why it is failing."""
        self.next_update = _make_update()
        """Done when a balancer has answered the next time, or none has."""
        self._service = service
        self._watches = watches
        self._host_calls = HostCalls(repr((watches.scope, service, sorted(watches.addresses))))
        self.choice = Choice(service, self._host_calls)
        self._client_id = secrets.token_hex(8)
        self._listeners: tuple[Callable[[], None], ...] = ()
        self._thread: threading.Thread | None = None
        self._wake = threading.Event()
        self._used_at = 0.0
        self._balancer: int | None = None
        """The number of the one that has answered last."""
        self._version = ""
        self._discovers_until = -math.inf
        self._failed_at = -math.inf
        self._urgent_at = math.inf
        """From when on the open request may give way to an urgent report."""
        self._urgent_debt_until = -math.inf

    @property
    def connectivity(self) -> grpc.ChannelConnectivity:
        """The state in gRPC's terms: ready if a call would have a location."""
        if self.state is WatchState.IDLE:
            return grpc.ChannelConnectivity.IDLE
        if self.state is WatchState.STARTING:
            return grpc.ChannelConnectivity.CONNECTING
        return grpc.ChannelConnectivity.READY if self.choice.listed else grpc.ChannelConnectivity.TRANSIENT_FAILURE

    def use(self, now: float) -> None:
        """Keep the members current from now on."""
        with self.lock:
            self._used_at = now
            if self.state is WatchState.IDLE and not self._watches.closed.is_set():
                self._thread = threading.Thread(target=self._run, name=f"watch {self._service}", daemon=True)
                self._thread.start()
                self.state = WatchState.STARTING

    def listen(self, listener: Callable[[], None]) -> None:
        """Call a function on the watch's thread after each update, and go on watching for as long."""
        with self.lock:
            self._listeners = (*self._listeners, listener)

    def forget(self, listener: Callable[[], None]) -> None:
        """Stop calling a function."""
        with self.lock:
            self._listeners = tuple(each for each in self._listeners if each != listener)

    def end_call(self, member: Member, *, has_failed: bool | None, speed_log: float | None, now: float) -> None:
        """Count the end of a call; see `Choice.end` and `Member.note_speed`."""
        with self.lock:
            self._used_at = now
            self.choice.end(member, has_failed=has_failed, now=now)
            if speed_log is not None:
                member.note_speed(speed_log)
            if has_failed:
                self._failed_at = now
            if self._urgent_at <= now < self._failed_at + URGENT_S:
                self._urgent_at = math.inf
                self._urgent_debt_until = max(self._urgent_debt_until, now) + URGENT_EVERY_S
                self._wake.set()

    def interrupt(self) -> threading.Thread | None:
        """Make the thread notice that the watches are closed, and return it."""
        self._wake.set()
        return self._thread

    def _run(self) -> None:
        delay_s, self._version = RETRY_S, ""
        try:
            while self._goes_on():
                if self._poll_any():
                    delay_s = RETRY_S
                else:
                    self._watches.closed.wait(delay_s)
                    delay_s = min(2 * delay_s, LONGEST_RETRY_S)
        except ValueError:
            # The connections are closed.
            if not self._watches.closed.is_set():
                raise
        finally:
            with self.lock:
                # After a pause, the next thread may have begun already.
                if self._thread is threading.current_thread():
                    self._stop()

    def _goes_on(self) -> bool:
        if self._watches.closed.is_set():
            self._send_last_report()
            return False
        with self.lock:
            if self._listeners or self.choice.running or time.monotonic() < self._used_at + IDLE_S:
                return True
            self._stop()
            return False

    def _stop(self) -> None:
        self._host_calls.close()
        self.state, self._thread = WatchState.IDLE, None
        update, self.next_update = self.next_update, _make_update()
        update.set_result(None)

    def _poll_any(self) -> bool:
        """Ask the balancer that has answered last, or else the others; return whether one has answered."""
        watches = self._watches
        for channel, _ in watches.connections.take_unused(time.monotonic()):
            channel.close()
        question = Question(
            addresses=watches.addresses, rotation=watches.rotation, timeout_s=watches.timeout_s, deadline=math.inf
        )
        last = self._balancer
        if last is not None and self._ask(last, question):
            return True
        if any(self._ask(each, question) for each in watches.rotation.order(time.monotonic()) if each != last):
            return True
        self._publish(None, question.give_up(time.monotonic()).failures)
        return False

    def _ask(self, number: int, question: Question) -> bool:
        """Ask one balancer, and return False if it has failed."""
        watches = self._watches
        timeout_s = question.balancer_timeout_s(time.monotonic())
        connection = watches.connections.take(watches.addresses[number])
        try:
            with past_interceptors():
                self._poll(connection.channel[1], timeout_s, partial(watches.rotation.answered, number))
        except grpc.RpcError as error:
            self._balancer, self._version, self._discovers_until = None, "", -math.inf
            # An invalid name is the error of each call, which asks a balancer itself.
            if error.code() is not grpc.StatusCode.INVALID_ARGUMENT and question.failed(
                number, error, time.monotonic()
            ):
                watches.connections.retire(connection)
            return watches.closed.is_set()
        finally:
            watches.connections.give_back(connection, time.monotonic())
        self._balancer = number
        return True

    def _poll(self, stub: ServiceDiscoveryGrpcStub, timeout_s: float, on_answer: Callable[[], None]) -> None:
        began, version, closed = time.monotonic(), self._version, self._watches.closed
        self._wake.clear()
        if closed.is_set():
            return
        if began < self._discovers_until:
            self._discover(stub, timeout_s, on_answer)
            return
        call = stub.PollService.future(
            self._make_request(version), timeout=timeout_s + (LONGEST_HOLD_S if version else 0.0)
        )
        call.add_done_callback(lambda _: self._wake.set())
        if version:
            self._urgent_at = max(began + URGENT_GAP_S, self._urgent_debt_until - URGENT_REPORTS * URGENT_EVERY_S)
        while not call.done() and not closed.is_set() and not (version and math.isinf(self._urgent_at)):
            self._wake.wait()
            self._wake.clear()
        self._urgent_at = math.inf
        if call.cancel():
            self._version = ""
            return
        if call.code() is not grpc.StatusCode.OK and call.code() not in _NO_ANSWER:
            self._discovers_until = began + WITHOUT_POLLS_S
            self._discover(stub, timeout_s, on_answer)
            return
        answer = call.result()
        self._version = answer.version
        on_answer()
        self._publish(answer)
        if answer.version == version and time.monotonic() < began + HOLD_S / 2:
            # This balancer does not hold requests.
            closed.wait(RETRY_S)

    def _discover(self, stub: ServiceDiscoveryGrpcStub, timeout_s: float, on_answer: Callable[[], None]) -> None:
        """Get the members from a balancer without `PollService`. They are only for the time in which it is away."""
        request = DiscoverServicesRequest(scope=self._watches.scope, service_name=self._service)
        answer = PollServiceResponse(has_own_ranking=True)
        for location in stub.DiscoverServices(request, timeout=timeout_s).service_locations:
            answer.members.add(host_name=location.host_name, port=location.port)
        on_answer()
        self._publish(answer)
        self._watches.closed.wait(HOLD_S)

    def _make_request(self, version: str) -> PollServiceRequest:
        with self.lock:
            calls = list(self.choice.take_report())
        return PollServiceRequest(
            scope=self._watches.scope,
            service_name=self._service,
            version=version,
            client_id=self._client_id,
            calls=calls,
        )

    def _send_last_report(self) -> None:
        """Report the calls of a program that ends, which may be all that it has made."""
        if self._balancer is None or not (request := self._make_request("")).calls:
            return
        connection = self._watches.connections.take(self._watches.addresses[self._balancer])
        # Nobody is left to hear of a failure, and the balancer only misses some calls.
        with suppress(grpc.RpcError), past_interceptors():
            connection.channel[1].PollService(request, timeout=LAST_REPORT_S)

    def _publish(self, answer: PollServiceResponse | None, failures: tuple[BalancerFailure, ...] = ()) -> None:
        """Take a balancer's answer, or the failures of all, and tell those who wait."""
        hosts = {each.host_name for each in answer.members} if answer is not None and answer.same_host_first else ()
        local_hosts = {name for name in hosts if _is_this_host(name, int(time.monotonic() // 60))}
        with self.lock:
            if answer is None:
                self.choice.renew(time.monotonic())
            else:
                self.choice.take_answer(answer, local_hosts, time.monotonic())
            self.state, self.failures = WatchState.FAILING if answer is None else WatchState.CURRENT, failures
            update, self.next_update = self.next_update, _make_update()
        update.set_result(None)
        for listener in self._listeners:
            listener()


def _make_update() -> Future[None]:
    """Return a future that no waiter can cancel."""
    update = Future[None]()
    update.set_running_or_notify_cancel()
    return update


@lru_cache(maxsize=1024)
def _is_this_host(host_name: str, _minute: int) -> bool:
    """Return whether a name stands for this host, as found in that minute. It sends no packet to the host."""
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
