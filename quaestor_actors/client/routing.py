"""Decides where each try of a call goes, and whether another one follows. Both kinds of channel use it.

`Router.route` does no I/O. It yields what the channel has to do meanwhile: to ask a balancer, or to wait.
"""

from __future__ import annotations

import math
import time
from collections.abc import Generator, Iterable
from concurrent.futures import Future
from typing import Any, Generic, NamedTuple, TypeVar

import grpc

from quaestor_actors.client.choice import Member
from quaestor_actors.client.connections import Connections, PooledChannel
from quaestor_actors.client.errors import (
    BalancersUnavailableError,
    ClientError,
    DiscoveryTimeoutError,
    NoLocationError,
    NotReadyError,
)
from quaestor_actors.client.rotation import TOO_SLOW
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.client.service_watch import ServiceWatches, WatchState
from quaestor_actors.util.server_errors import SERVER_ERRORS

LOOK_AGAIN_S = 0.15
"""The pause after there was no location, or only those where the call has failed.

The successor of a member may serve a moment before balancers know it.
"""

AVOIDED_S = 1.0
"""For how long calls avoid a location where no server answered. Meanwhile, balancers notice it, too."""

DISCOVERY_PART = 0.25
"""The part of its time that a call gives to a balancer, if the channel knows the last locations."""

SILENCE_S = 2.0
"""After no balancer has answered a call's question, calls ask none for this long."""

LONG = 10
"""A call is long if it usually takes this many times as long as a question to a balancer."""

COMPARE_EVERY_S = 1.0
"""How often a short call asks a balancer nevertheless, which tells how long a question takes."""

USUAL_CALLS = 200
"""The usual duration of a method is that of so many calls."""

C = TypeVar("C")


class Ask(NamedTuple):
    """Call `pick` of the balancers, and send its location or throw its error."""

    avoid: dict[ServiceLocation, None]
    timeout_s: float | None


class Wait(NamedTuple):
    """Wait for this time, or until the future is done."""

    seconds: float
    until: Future[None] | None = None


class Pace:
    """How long something usually takes. Threads need no lock: a lost measurement does not matter."""

    def __init__(self) -> None:
        """Start without a measurement."""
        self._usual_s = 0.0
        self._mean_log = 0.0
        self._count = 0

    def took(self, duration_s: float) -> float:
        """Record a measurement, and return the logarithm of its ratio to the geometric mean.

        The usual time is one that three of ten measurements do not reach: the others may have waited for a processor.
        """
        self._usual_s = self._usual_s * (1.2 if duration_s > self._usual_s else 0.65) or duration_s
        log = math.log(max(duration_s, 1e-9))
        self._count = min(self._count + 1, USUAL_CALLS)
        self._mean_log += (log - self._mean_log) / self._count
        return log - self._mean_log

    def is_long_beside(self, question: Pace) -> bool:
        """Return whether a question to a balancer is a small part of such a call."""
        return self._usual_s >= LONG * question._usual_s


class Preference:
    """The location that calls stay with for a while, and those that they avoid.

    Balancers go on naming a location for a moment after its server has ended, perhaps as the best one. If each call had
    to find that out, it would lose its tries. This class only assigns, so threads need no lock.
    """

    def __init__(self, stick_s: float) -> None:
        """Stay with a location for this long; 0: choose a new one for each call."""
        self._stick_s = stick_s
        self._chosen: tuple[ServiceLocation, float] | None = None
        self._failed: dict[ServiceLocation, float] = {}
        """The times of the last failures, the oldest first."""

    def get(self, now: float) -> ServiceLocation | None:
        """Return the location to stay with, or None."""
        chosen = self._chosen
        return chosen[0] if chosen is not None and now < chosen[1] else None

    def choose(self, location: ServiceLocation, now: float) -> None:
        """Stay with this location from now on."""
        self._chosen = (location, now + self._stick_s)

    def leave(self, location: ServiceLocation) -> None:
        """Stop staying with a location."""
        chosen = self._chosen
        if chosen is not None and chosen[0] == location:
            self._chosen = None

    def drop(self, location: ServiceLocation, now: float) -> None:
        """Avoid a location where no server answered, and stop staying with it."""
        self.leave(location)
        others = {other: at for other, at in self._failed.items() if other != location and now < at + AVOIDED_S}
        self._failed = {**others, location: now}

    def avoided(self, now: float) -> dict[ServiceLocation, None]:
        """Return the locations that failed lately, the last one at the end."""
        return {location: None for location, at in self._failed.items() if now < at + AVOIDED_S}


class Attempts:
    """The tries of one call."""

    def __init__(
        self,
        *,
        max_tries: int,
        timeout_s: float | None,
        metadata: Iterable[tuple[str, Any]] | None = None,
        wait_for_ready: bool | None = False,
        pace: Pace | None = None,
        can_repeat: bool = True,
    ) -> None:
        """Begin the call now.

        Args:
            max_tries: The most tries that reach a server.
            timeout_s: For all of them; None: there is none.
            metadata: That of the call.
            wait_for_ready: The call waits for a location that it can reach.
            pace: That of a method whose duration depends on the server alone; None for streams.
            can_repeat: False for a stream of requests, which a try uses up even if it reaches no server.
        """
        self._left = max_tries
        self._deadline = math.inf if timeout_s is None else time.monotonic() + timeout_s
        self._can_repeat = can_repeat
        self.metadata = metadata
        self.waits_for_ready = bool(wait_for_ready)
        self.pace = pace
        self.failed: dict[ServiceLocation, None] = {}
        """The locations at which the call failed, in this order."""
        self.obstacle: ClientError | str = ""
        """What the call has last waited for."""

    def remaining_s(self, now: float) -> float | None:
        """Return the rest of the call's timeout, at least 0; None: there is no timeout."""
        return None if math.isinf(self._deadline) else max(0.0, self._deadline - now)

    def limit_s(self, seconds: float, now: float) -> float:
        """Return this time, or the rest of the call's timeout if that is shorter."""
        return min(seconds, max(0.0, self._deadline - now))

    def check_deadline(self, now: float) -> None:
        """Raise the error of a call whose time has passed without a location that it could reach."""
        if now < self._deadline:
            return
        if isinstance(self.obstacle, BalancersUnavailableError | DiscoveryTimeoutError):
            raise DiscoveryTimeoutError(self.obstacle.failures)
        raise NotReadyError(str(self.obstacle)) if self.obstacle else DiscoveryTimeoutError(())

    def may_look_again(self, error: ClientError, now: float) -> bool:
        """Record that there was no location, and return whether to look again after a pause."""
        self.obstacle = error
        if self.waits_for_ready:
            return True
        self._left -= 1
        return isinstance(error, NoLocationError) and self._left > 0 and self.has_time_to_pause(now)

    def has_time_to_pause(self, now: float) -> bool:
        """Return whether the call can wait for another location."""
        return now + LOOK_AGAIN_S < self._deadline

    def may_try_again(self, code: grpc.StatusCode, details: str | None, location: ServiceLocation) -> bool:
        """Record a try that failed without any response message, and return whether to try again.

        Only UNAVAILABLE says that no server was there. With any other status, a server has answered.
        """
        if code is not grpc.StatusCode.UNAVAILABLE or not self._can_repeat:
            return False
        self.failed.pop(location, None)
        self.failed[location] = None
        self.obstacle = details or code.name
        if self.waits_for_ready and _is_unreached(details or "", location):
            return True
        self._left -= 1
        return self._left > 0 and time.monotonic() < self._deadline


def _is_unreached(details: str, location: ServiceLocation) -> bool:
    """Return whether gRPC says that it has no connection. A server that passes such a text on names another port."""
    return details.startswith("failed to connect to all addresses") and f":{location.port}:" in details


class Try(NamedTuple, Generic[C]):
    """One try of a call. The channel must pass it to `Router.end`."""

    connection: PooledChannel[ServiceLocation, C]
    member: Member
    began_at: float


class Router(Generic[C]):
    """Chooses the location of each try, and keeps the connections. Thread-safe."""

    def __init__(
        self,
        service: str,
        watches: ServiceWatches,
        connections: Connections[ServiceLocation, C],
        *,
        stick_s: float,
        may_skip_balancer: bool,
    ) -> None:
        """Route calls to a service. `may_skip_balancer` is the argument `xds` of the channels."""
        self.service = service
        self.watch = watches.find(service)
        self.connections = connections
        self._watches = watches
        self._preference = Preference(stick_s)
        self._may_skip_balancer = may_skip_balancer
        self._question = Pace()
        self._compare_at = 0.0
        self._silent_until = 0.0

    def route(self, attempts: Attempts) -> Generator[Ask | Wait, ServiceLocation | None, Try[C]]:
        """Return the next try of a call.

        Raises:
            ClientError: There is no location.
            ValueError: The channel or its balancers are closed.
        """
        has_paused = False
        while True:
            now = time.monotonic()
            if self.connections.is_closed or self._watches.closed.is_set():
                raise ValueError("Cannot invoke RPC on closed channel!")
            attempts.check_deadline(now)
            self.watch.use(now)
            location = None if self.watch.choice.affinity_key else self._preference.get(now)
            if location is None or location in attempts.failed:
                try:
                    location = yield from self._find(attempts)
                except ClientError as error:
                    if not attempts.may_look_again(error, time.monotonic()):
                        raise
                    yield Wait(attempts.limit_s(LOOK_AGAIN_S, time.monotonic()))
                    continue
                if location in attempts.failed and not has_paused:
                    has_paused = True
                    if attempts.waits_for_ready or attempts.has_time_to_pause(now):
                        yield Wait(attempts.limit_s(LOOK_AGAIN_S, time.monotonic()))
                        continue
                self._preference.choose(location, now)
            return self._begin(location)

    def end(self, attempt: Try[C], code: grpc.StatusCode | None, pace: Pace | None = None) -> None:
        """Count the end of a try. It closes nothing, because gRPC's threads may call it.

        Args:
            attempt: The try.
            code: Its status; None: it has none, because the caller has cancelled it or made a mistake.
            pace: As in `Attempts`.
        """
        now, connection = time.monotonic(), attempt.connection
        has_failed = None if code is None or code is grpc.StatusCode.CANCELLED else code in SERVER_ERRORS
        speed_log = pace.took(now - attempt.began_at) if pace is not None and code is grpc.StatusCode.OK else None
        self.watch.end_call(attempt.member, has_failed=has_failed, speed_log=speed_log, now=now)
        if code is grpc.StatusCode.UNAVAILABLE:
            self._preference.drop(connection.location, now)
            self.connections.retire(connection)
        elif has_failed:
            self._preference.leave(connection.location)
        self.connections.give_back(connection, now)

    def _begin(self, location: ServiceLocation) -> Try[C]:
        with self.watch.lock:
            member = self.watch.choice.start(location)
        try:
            return Try(self.connections.take(location), member, time.monotonic())
        except BaseException:
            self.watch.end_call(member, has_failed=None, speed_log=None, now=time.monotonic())
            raise

    def _find(self, attempts: Attempts) -> Generator[Ask | Wait, ServiceLocation | None, ServiceLocation]:
        """Return the best location: by a balancer if it knows better and answers, or else by the last members."""
        watch, choice = self.watch, self.watch.choice
        if watch.state is WatchState.STARTING:
            yield from self._await_members(attempts)
        now = time.monotonic()
        avoided = self._preference.avoided(now) | attempts.failed
        is_current = watch.state is WatchState.CURRENT
        if not choice.listed or (is_current and now >= self._silent_until and self._needs_balancer(attempts, now)):
            with watch.lock:
                ejected = dict.fromkeys(choice.list_ejected(now))
            remaining_s = attempts.remaining_s(now)
            timeout_s = remaining_s * DISCOVERY_PART if choice.listed and remaining_s is not None else remaining_s
            try:
                location = yield Ask(ejected | avoided, timeout_s)
            except (BalancersUnavailableError, DiscoveryTimeoutError):
                if not choice.listed:
                    raise
                self._silent_until = time.monotonic() + SILENCE_S
            else:
                assert location is not None  # noqa: S101 - the answer to an `Ask`
                self._question.took(time.monotonic() - now)
                return location
        with watch.lock:
            if not choice.listed:
                raise NoLocationError(self.service, self._watches.scope)
            affinity = _find_value(attempts.metadata, choice.affinity_key) if choice.affinity_key else None
            return choice.choose(affinity=affinity, avoided=avoided, now=now).location

    def _await_members(self, attempts: Attempts) -> Generator[Wait, ServiceLocation | None, None]:
        """Wait for the first answer of a watch that has just started."""
        watch, watches, now = self.watch, self._watches, time.monotonic()
        update = watch.next_update
        limit_s = attempts.limit_s(watches.timeout_s * (len(watches.addresses) + 1), now)
        if watch.choice.listed and (remaining_s := attempts.remaining_s(now)) is not None:
            limit_s = min(limit_s, remaining_s * DISCOVERY_PART)
        if watch.state is WatchState.STARTING:
            yield Wait(limit_s, update)
        if watch.choice.listed:
            return
        if watch.state is WatchState.FAILING and {each.reason for each in watch.failures} == {TOO_SLOW}:
            # Another question would take as long again.
            raise BalancersUnavailableError(watch.failures)
        if attempts.remaining_s(time.monotonic()) == 0:
            raise DiscoveryTimeoutError(watches.list_silent())

    def _needs_balancer(self, attempts: Attempts, now: float) -> bool:
        choice, may_skip = self.watch.choice, self._may_skip_balancer
        if not choice.needs_balancer(is_short=False, may_skip=may_skip):
            return False
        is_short = attempts.pace is not None and not attempts.pace.is_long_beside(self._question)
        if is_short and now < self._compare_at:
            return choice.needs_balancer(is_short=True, may_skip=may_skip)
        self._compare_at = now + COMPARE_EVERY_S
        return True


def _find_value(metadata: Iterable[tuple[str, Any]] | None, key: str) -> bytes | None:
    """Return the values of a key, joined as gRPC does for its own hashing; None: there are none."""
    names = key, key.encode()
    values = [value.encode() if isinstance(value, str) else value for name, value in metadata or () if name in names]
    return b",".join(values) if values else None
