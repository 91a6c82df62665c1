"""Decides which balancer is asked next, and which ones are skipped for a while. It has no I/O and reads no clock."""

from __future__ import annotations

import math
import threading

import grpc

from quaestor_actors.client.errors import BalancerFailure, BalancersUnavailableError, DiscoveryTimeoutError

TOO_SLOW = "too slow"
"""The reason for a balancer that has not answered in time."""

FIRST_PAUSE_S = 0.1
"""The pause after a balancer's first failure; it doubles with each further failure in a row."""

LONGEST_PAUSE_S = 10.0

RENEWAL_S = 1.0
"""A balancer that fails gets a new connection at most this often.

gRPC looks up a name again only after 30 seconds, and keeps a connection to a vanished host for minutes. A new
connection avoids both.
"""


class Rotation:
    """The sequence in which balancers are asked, and their pauses. Thread-safe."""

    def __init__(self, count: int, *, first: int = 0) -> None:
        """Rotate over `count` balancers, beginning with number `first`."""
        self._lock = threading.Lock()
        self._next = first % count
        self._failures = [0] * count
        self._losses = [0] * count
        self._paused_until = [0.0] * count
        self._failed_at = [-math.inf] * count
        self._renewed_at = [-math.inf] * count

    def order(self, now: float) -> tuple[int, ...]:
        """Return the order in which a question goes to the balancers, until one of them answers.

        Paused balancers come last, sorted by the end of their pauses. When a pause is over, one question tries the
        balancer, and the other questions still skip it meanwhile.
        """
        with self._lock:
            count = len(self._failures)
            turn = [(self._next + step) % count for step in range(count)]
            self._next = (self._next + 1) % count
            present = [number for number in turn if self._paused_until[number] <= now]
            absent = sorted(set(turn).difference(present), key=self._paused_until.__getitem__)
            if present and self._failures[present[0]]:
                self._pause(present[0], now)
            return (*present, *absent)

    def failed(self, number: int, *, asked_at: float, now: float) -> bool:
        """Pause a balancer, longer with each failure in a row. Questions that failed at the same time count once.

        Returns:
            Whether the next question to this balancer needs a new connection.
        """
        with self._lock:
            if asked_at < self._failed_at[number]:
                return False
            self._failed_at[number] = now
            self._losses[number] += not self._failures[number]
            self._failures[number] += 1
            self._pause(number, now)
            if now - self._renewed_at[number] < RENEWAL_S:
                return False
            self._renewed_at[number] = now
            return True

    def answered(self, number: int) -> None:
        """End the pause of a balancer that has answered."""
        with self._lock:
            self._failures[number] = 0
            self._paused_until[number] = 0.0

    def losses(self, number: int) -> int:
        """Return how often a balancer has stopped answering. Failures in a row count once."""
        return self._losses[number]

    def _pause(self, number: int, now: float) -> None:
        # The exponent is limited, because two to the power of a day's failures overflows a float.
        doublings = min(self._failures[number] - 1, 10)
        self._paused_until[number] = now + min(LONGEST_PAUSE_S, FIRST_PAUSE_S * 2**doublings)


class Question:
    """One discovery request, which goes from balancer to balancer within the caller's timeout."""

    def __init__(self, *, addresses: tuple[str, ...], rotation: Rotation, timeout_s: float, deadline: float) -> None:
        """Start with the first balancer.

        Args:
            addresses: The balancers, by their number in the rotation.
            rotation: Records the failures.
            timeout_s: The timeout of each balancer.
            deadline: The end of the caller's timeout; infinity: none.
        """
        self._addresses = addresses
        self._rotation = rotation
        self._timeout_s = timeout_s
        self._deadline = deadline
        self._failures: list[BalancerFailure] = []
        self._asked_at = 0.0

    def balancer_timeout_s(self, now: float) -> float:
        """Return the timeout for the balancer that is asked now.

        Raises:
            DiscoveryTimeoutError: The caller's timeout is over.
        """
        remaining = self._deadline - now
        if remaining <= 0:
            raise DiscoveryTimeoutError(tuple(self._failures))
        self._asked_at = now
        return min(self._timeout_s, remaining)

    def failed(self, number: int, error: grpc.RpcError, now: float) -> bool:
        """Record that a balancer failed. If the request itself is invalid, raise the error.

        Returns:
            Whether the next question to this balancer needs a new connection.
        """
        code = error.code()
        if code is grpc.StatusCode.INVALID_ARGUMENT:
            raise error
        is_slow = code is grpc.StatusCode.DEADLINE_EXCEEDED
        reason = TOO_SLOW if is_slow else f"{code.name}: {error.details()}"
        self._failures.append(BalancerFailure(self._addresses[number], reason))
        # The caller's timeout was shorter than the balancer's, so the balancer is not to blame.
        if is_slow and now >= self._deadline:
            return False
        return self._rotation.failed(number, asked_at=self._asked_at, now=now)

    def give_up(self, now: float) -> BalancersUnavailableError | DiscoveryTimeoutError:
        """Return the error that lists the failure of every balancer."""
        failures = tuple(self._failures)
        return DiscoveryTimeoutError(failures) if now >= self._deadline else BalancersUnavailableError(failures)
