"""Chooses the location for each attempt of a call.

The synchronous and the asyncio channel both use it.

`CallRouter.route` does no I/O. It yields what the channel has to do meanwhile: to ask a balancer, or to wait.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Collection, Generator, Iterable
from concurrent.futures import Future
from typing import Any, Generic, NamedTuple, TypeVar

import grpc

from quaestor_actors.client.choice import DurationEstimate, MemberStats
from quaestor_actors.client.connections import ChannelPool, PooledChannel, read_state
from quaestor_actors.client.errors import (
    BalancersUnavailableError,
    ClientError,
    DiscoveryTimeoutError,
    NoLocationError,
    QueueError,
)
from quaestor_actors.client.retries import REDISCOVERY_DELAY_S, CallTries, RetryBudget, is_unsent
from quaestor_actors.client.rotation import BALANCER_TIMEOUT_REASON
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.client.service_watch import ServiceWatchRegistry, ServiceWatchState
from quaestor_actors.client.slots import Ticket
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest
from quaestor_actors.util.server_errors import SERVER_ERROR_CODES

AVOID_FAILED_LOCATION_S = 1.0
"""The seconds for which calls avoid a location where no server answered.

Meanwhile, the balancers notice the failure, too.
"""

SUSPECT_CONNECTION_AFTER_S = 1.0
"""A connection is replaced if a call has run on it for at least these seconds, and has then reached its deadline.

Its host may be lost. When that host returns, TCP may not retry the old connection for as long again as the outage has
lasted, while a new connection works at once. A shorter deadline may not even leave the time to connect.
"""

DISCOVERY_TIMEOUT_FRACTION = 0.25
"""The fraction of a call's timeout that it may spend waiting for a balancer.

It applies if the channel can fall back to the last known locations.
"""

BALANCER_OUTAGE_BACKOFF_S = 2.0
"""The seconds for which calls skip the balancers after none of them has answered."""

CONNECT_PATIENCE_S = 0.5
"""The seconds for which calls wait for a new connection, before they turn to other members."""

CONNECT_POLL_S = 0.02
"""The longest pause between two looks at a connection that is being made."""

ChannelT = TypeVar("ChannelT")
ResultT = TypeVar("ResultT")


class AskBalancerStep(NamedTuple):
    """The router's instruction to the channel to ask the balancers for a location.

    The channel calls `pick` of the balancers, and sends back the location or throws the error.
    """

    avoid: dict[ServiceLocation, None]
    timeout_s: float | None


class WaitStep(NamedTuple):
    """An instruction that `CallRouter.route` yields: wait for some seconds, or until a future is done."""

    seconds: float
    until: Future[None] | None = None


Steps = Generator[AskBalancerStep | WaitStep, ServiceLocation | None, ResultT]


class LocationPreference:
    """Remembers the location that calls keep using for a while, and the failed locations that they avoid.

    Failures are remembered because balancers keep offering a location for a moment after its server has ended, perhaps
    as the best one. Otherwise each call would waste its attempts on that location. Threads need no lock, because the
    methods only replace whole attributes.
    """

    def __init__(self, stick_s: float) -> None:
        """Store how long calls keep using one location. With 0, each call chooses anew."""
        self._sticky_duration_s = stick_s
        self._sticky_location: tuple[ServiceLocation, float] | None = None
        self._failure_times: dict[ServiceLocation, float] = {}
        """The time of the last failure of each location, the oldest first."""

    def get_sticky_location(self, now: float) -> ServiceLocation | None:
        """Return the location that calls currently stick to, or None."""
        chosen = self._sticky_location
        return chosen[0] if chosen is not None and now < chosen[1] else None

    def set_sticky_location(self, location: ServiceLocation, now: float) -> None:
        """Make calls stick to this location for the configured time."""
        self._sticky_location = (location, now + self._sticky_duration_s)

    def clear_sticky_location(self, location: ServiceLocation) -> None:
        """Stop calls from sticking to a location, if they do."""
        chosen = self._sticky_location
        if chosen is not None and chosen[0] == location:
            self._sticky_location = None

    def avoid_location(self, location: ServiceLocation, now: float) -> None:
        """Make calls avoid a location for a moment because its server did not answer, even if it is sticky."""
        self.clear_sticky_location(location)
        others = {
            other: at
            for other, at in self._failure_times.items()
            if other != location and now < at + AVOID_FAILED_LOCATION_S
        }
        self._failure_times = {**others, location: now}

    def list_avoided_locations(self, now: float) -> dict[ServiceLocation, None]:
        """Return the locations that have failed recently, the most recent one last."""
        return {location: None for location, at in self._failure_times.items() if now < at + AVOID_FAILED_LOCATION_S}


class CallAttempt(NamedTuple, Generic[ChannelT]):
    """One attempt of a call at one location. The channel must pass it to `CallRouter.end_attempt`."""

    connection: PooledChannel[ServiceLocation, ChannelT]
    member: MemberStats
    began_at: float
    ticket: Ticket | None = None


class MustQueueError(Exception):
    """A call would have to wait in a queue, and its caller must not block."""


class CallRouter(Generic[ChannelT]):
    """Chooses the location for each attempt of a call, and pools the connections. Thread-safe."""

    def __init__(
        self,
        service: str,
        watches: ServiceWatchRegistry,
        connections: ChannelPool[ServiceLocation, ChannelT],
        *,
        stick_s: float,
        may_skip_balancer: bool,
    ) -> None:
        """Create the router for one service. `may_skip_balancer` is `balanced_channel`'s parameter `xds`."""
        self.service = service
        self.service_watch = watches.get_or_create(service)
        self.connections = connections
        self._service_watches = watches
        self._location_preference = LocationPreference(stick_s)
        self._may_choose_without_balancer = may_skip_balancer
        self.retry_budget = RetryBudget()
        self._skip_balancers_until = 0.0

    def route(self, attempts: CallTries, *, may_queue: bool = True) -> Steps[CallAttempt[ChannelT]]:
        """Choose the location of a call's next attempt, yielding steps for the channel to perform.

        The channel must close the generator, which gives back whatever the call has taken so far.

        Raises:
            ClientError: There is no location.
            MustQueueError: The service has a queue, and `may_queue` is False.
            ValueError: The channel or its balancers are closed.
        """
        has_waited = False
        while True:
            now = time.monotonic()
            self.check_open()
            attempts.check_deadline(now)
            self.service_watch.keep_active(now)
            avoided = self._location_preference.list_avoided_locations(now) | attempts.failed_locations
            try:
                attempt = yield from self._begin_attempt(attempts, avoided, may_queue=may_queue)
            except QueueError:
                raise
            except ClientError as error:
                if not attempts.may_retry_discovery(error, time.monotonic()):
                    raise
                yield WaitStep(attempts.clamp_to_deadline(REDISCOVERY_DELAY_S, time.monotonic()))
                continue
            pause_s: float | None = 0.0
            try:
                has_failed_there = attempt.connection.location in attempts.failed_locations and not has_waited
                if has_failed_there and (attempts.waits_for_ready or attempts.has_time_to_repeat_discovery(now)):
                    has_waited, pause_s = True, REDISCOVERY_DELAY_S
                else:
                    pause_s = yield from self._await_connection(attempt, attempts, avoided)
            finally:
                if pause_s is not None:
                    self.end_attempt(attempt, None)
            if pause_s is None:
                return attempt
            yield WaitStep(attempts.clamp_to_deadline(pause_s, time.monotonic()))

    def check_open(self) -> None:
        """Raise the error of a closed gRPC channel if this one or its balancers are closed."""
        if self.connections.is_closed or self._service_watches.closed_event.is_set():
            raise ValueError("Cannot invoke RPC on closed channel!")

    def end_attempt(
        self,
        attempt: CallAttempt[ChannelT],
        code: grpc.StatusCode | None,
        details: str | None = None,
        usual_duration: DurationEstimate | None = None,
    ) -> None:
        """Record how an attempt ended, and release its channel. This closes none, so gRPC threads may call it.

        Args:
            attempt: The try.
            code: Its status; None: it has none, because the caller has cancelled it or made an error.
            details: Those of the status.
            usual_duration: As in `CallTries`.
        """
        now, connection = time.monotonic(), attempt.connection
        # A call that was not begun says nothing against the member. The cause may be this client's network.
        has_ended = code not in {None, grpc.StatusCode.CANCELLED}
        is_judged = has_ended and not is_unsent(code, details or "", connection.location)
        has_failed = code in SERVER_ERROR_CODES if is_judged else None
        if attempt.ticket is not None:
            is_answered = has_ended and code is not grpc.StatusCode.DEADLINE_EXCEEDED
            end = SlotRequest.FAILED if code in SERVER_ERROR_CODES else SlotRequest.ANSWERED
            self.service_watch.slots.leave(attempt.ticket, end if is_answered else SlotRequest.ABANDONED)
        speed_log = (
            usual_duration.record_duration(now - attempt.began_at)
            if usual_duration is not None and code is grpc.StatusCode.OK
            else None
        )
        self.service_watch.end_call(attempt.member, has_failed=has_failed, speed_log=speed_log, now=now)
        if code is grpc.StatusCode.UNAVAILABLE:
            self._location_preference.avoid_location(connection.location, now)
            self.connections.retire(connection)
        elif code in SERVER_ERROR_CODES:
            self._location_preference.clear_sticky_location(connection.location)
            if code is grpc.StatusCode.DEADLINE_EXCEEDED and now - attempt.began_at >= SUSPECT_CONNECTION_AFTER_S:
                self.connections.retire(connection)
        self.connections.release(connection, now)

    def _begin_attempt(
        self, attempts: CallTries, avoided: dict[ServiceLocation, None], *, may_queue: bool
    ) -> Steps[CallAttempt[ChannelT]]:
        """Choose a member, count the call there, and take its connection."""
        watch, ticket = self.service_watch, None
        sticky = self._location_preference.get_sticky_location(time.monotonic())
        if sticky is None and watch.state is ServiceWatchState.STARTING:
            yield from self._wait_for_first_member_list(attempts)
        attempts.is_queued = watch.picker.has_queue
        if attempts.is_queued:
            if not may_queue:
                raise MustQueueError
            ticket, member = yield from self._take_slot(attempts, avoided)
        elif sticky is None or sticky in avoided or watch.picker.affinity_key:
            member = yield from self._choose_member(attempts, avoided)
            self._location_preference.set_sticky_location(member.location, time.monotonic())
        else:
            with watch.lock:
                member = watch.picker.start(sticky)
        try:
            return CallAttempt(self.connections.acquire(member.location), member, time.monotonic(), ticket)
        except BaseException:
            self._give_back(member, ticket)
            raise

    def _give_back(self, member: MemberStats | None, ticket: Ticket | None) -> None:
        if ticket is not None:
            self.service_watch.slots.leave(ticket, SlotRequest.ABANDONED)
            member = ticket.member
        if member is not None:
            self.service_watch.end_call(member, has_failed=None, speed_log=None, now=time.monotonic())

    def _await_connection(
        self, attempt: CallAttempt[ChannelT], attempts: CallTries, avoided: Collection[ServiceLocation]
    ) -> Steps[float | None]:
        """Wait a moment for a connection. Return None to send the call, or the seconds before it chooses again.

        gRPC would keep the call until the connection is made, and lost packets delay that beyond most deadlines.
        """
        connection, began_at = attempt.connection, attempt.began_at
        patience_s = min(CONNECT_PATIENCE_S, (attempts.deadline - began_at) * DISCOVERY_TIMEOUT_FRACTION)
        while (state := read_state(connection.channel)) is not grpc.ChannelConnectivity.READY:
            now = time.monotonic()
            since = connection.connecting_since = connection.connecting_since or now
            has_failed = state is grpc.ChannelConnectivity.TRANSIENT_FAILURE
            if has_failed or now >= since + patience_s:
                if has_failed and all(each.location in avoided for each in self.service_watch.picker.listed_members):
                    # The call fails at once, with gRPC's reason.
                    return None
                self._location_preference.avoid_location(connection.location, now)
                attempts.last_wait_reason = f"no connection to {connection.location.address} yet"
                return CONNECT_POLL_S if connection.location in avoided else 0.0
            yield WaitStep(min(CONNECT_POLL_S, 0.001 + (now - since) / 4))
            self.check_open()
        connection.connecting_since = None
        return None

    def _take_slot(
        self, attempts: CallTries, avoided: Collection[ServiceLocation]
    ) -> Steps[tuple[Ticket, MemberStats]]:
        ticket = self.service_watch.slots.enter(began_at=attempts.began_at, deadline=attempts.deadline, avoided=avoided)
        member = None
        try:
            while not ticket.answered.done() and time.monotonic() < attempts.deadline:
                yield WaitStep(attempts.clamp_to_deadline(threading.TIMEOUT_MAX, time.monotonic()), ticket.answered)
                self.check_open()
            member = ticket.member
        finally:
            if member is None:
                self._give_back(None, ticket)
        if member is not None:
            return ticket, member
        if (now := time.monotonic()) >= attempts.deadline:
            reason = f"no member was free for it within {now - attempts.began_at:.3g} s"
            raise QueueError(grpc.StatusCode.DEADLINE_EXCEEDED, self.service, reason)
        raise QueueError(grpc.StatusCode.RESOURCE_EXHAUSTED, self.service, ticket.refusal)

    def _choose_member(self, attempts: CallTries, avoided: dict[ServiceLocation, None]) -> Steps[MemberStats]:
        """Return the best member for a call, from a balancer or from the last known members, and count the call there.

        A balancer is asked if no member is known, or if it knows better. If none answers, the channel chooses.
        """
        watch, picker, now = self.service_watch, self.service_watch.picker, time.monotonic()
        location = None
        if not picker.listed_members or (
            watch.state is ServiceWatchState.CURRENT
            and now >= self._skip_balancers_until
            and picker.needs_balancer(may_skip=self._may_choose_without_balancer, now=now)
        ):
            timeout_s = attempts.compute_remaining_s(now)
            if picker.listed_members and timeout_s is not None:
                timeout_s *= DISCOVERY_TIMEOUT_FRACTION
            try:
                location = yield AskBalancerStep(avoided, timeout_s)
            except (BalancersUnavailableError, DiscoveryTimeoutError):
                if not picker.listed_members:
                    raise
                self._skip_balancers_until = time.monotonic() + BALANCER_OUTAGE_BACKOFF_S
        with watch.lock:
            if picker.listed_members and (location is None or picker.distrusts(location)):
                affinity = _find_metadata_value(attempts.metadata, picker.affinity_key) if picker.affinity_key else None
                location = picker.choose(affinity=affinity, avoided=avoided).location
            if location is None:
                raise NoLocationError(self.service, self._service_watches.scope)
            return picker.start(location)

    def _wait_for_first_member_list(self, attempts: CallTries) -> Steps[None]:
        """Wait for the first member list of a service watch that has just started."""
        watch, watches, now = self.service_watch, self._service_watches, time.monotonic()
        update = watch.next_update_future
        limit_s = attempts.clamp_to_deadline(watches.timeout_s * (len(watches.addresses) + 1), now)
        if watch.picker.listed_members and (remaining_s := attempts.compute_remaining_s(now)) is not None:
            limit_s = min(limit_s, remaining_s * DISCOVERY_TIMEOUT_FRACTION)
        while watch.state is ServiceWatchState.STARTING and (left_s := now + limit_s - time.monotonic()) > 0:
            yield WaitStep(left_s, update)
        if watch.picker.listed_members or watch.picker.has_queue:
            return
        if watch.state is ServiceWatchState.FAILING and {each.reason for each in watch.balancer_failures} == {
            BALANCER_TIMEOUT_REASON
        }:
            # Another request would take as long again.
            raise BalancersUnavailableError(watch.balancer_failures)
        if attempts.compute_remaining_s(time.monotonic()) == 0:
            raise DiscoveryTimeoutError(watches.list_timeout_failures())


def _find_metadata_value(metadata: Iterable[tuple[str, Any]] | None, key: str) -> bytes | None:
    """Return the values of a metadata key joined by commas, or None if there are none.

    gRPC joins them in the same way for its own hashing.
    """
    names = key, key.encode()
    values = [value.encode() if isinstance(value, str) else value for name, value in metadata or () if name in names]
    return b",".join(values) if values else None
