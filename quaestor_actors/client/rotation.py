"""Decides which balancer is asked next, and which ones are in backoff. It does no I/O and reads no clock."""

from __future__ import annotations

import math
import threading

import grpc

from quaestor_actors.client.errors import BalancerFailure, BalancersUnavailableError, DiscoveryTimeoutError
from quaestor_actors.util.backoff import grow_delay

TIMEOUT_REASON = "no answer within the timeout"

FIRST_BACKOFF_S = 0.1
MAX_BACKOFF_S = 10.0
RECONNECT_INTERVAL_S = 1.0
"""The minimum time between two new connections to a balancer that fails.

gRPC looks up a name again only after 30 seconds, and keeps a connection to a vanished host for minutes. A new
connection avoids both.
"""


class BalancerRotation:
    """Tracks the round-robin order of the balancers, and their backoffs. Thread-safe."""

    def __init__(self, count: int, *, first: int = 0) -> None:
        self._lock = threading.Lock()
        self._next = first % count
        self._failures_in_a_row = [0] * count
        self._outages = [0] * count
        self._backoff_until = [0.0] * count
        self._failed_at = [-math.inf] * count
        self._reconnected_at = [-math.inf] * count

    def next_order(self, now: float) -> tuple[int, ...]:
        """Return the numbers of the balancers in the order in which a request should try them.

        Balancers in backoff come last, sorted by the end of their backoffs. When a backoff is over, one request tries
        the balancer, and the other requests still skip it meanwhile.
        """
        with self._lock:
            count = len(self._failures_in_a_row)
            sequence = [(self._next + step) % count for step in range(count)]
            self._next = (self._next + 1) % count
            available = [number for number in sequence if self._backoff_until[number] <= now]
            in_backoff = sorted(set(sequence).difference(available), key=self._backoff_until.__getitem__)
            if available and self._failures_in_a_row[available[0]]:
                self._back_off(available[0], now)
            return (*available, *in_backoff)

    def record_failure(self, number: int, *, asked_at: float, now: float) -> bool:
        """Return whether the balancer needs a new connection. Simultaneous failures count once."""
        with self._lock:
            if asked_at < self._failed_at[number]:
                return False
            self._failed_at[number] = now
            self._outages[number] += not self._failures_in_a_row[number]
            self._failures_in_a_row[number] += 1
            self._back_off(number, now)
            if now - self._reconnected_at[number] < RECONNECT_INTERVAL_S:
                return False
            self._reconnected_at[number] = now
            return True

    def record_success(self, number: int) -> None:
        with self._lock:
            self._failures_in_a_row[number] = 0
            self._backoff_until[number] = 0.0

    def count_outages(self, number: int) -> int:
        """Return how often a balancer has stopped answering. Failures in a row count once."""
        return self._outages[number]

    def _back_off(self, number: int, now: float) -> None:
        steps = self._failures_in_a_row[number] - 1
        self._backoff_until[number] = now + grow_delay(FIRST_BACKOFF_S, max_s=MAX_BACKOFF_S, steps=steps)


class Failover:
    """One request on its way from balancer to balancer. `timeout_s` is for each of them, and `deadline` for all."""

    def __init__(
        self, *, addresses: tuple[str, ...], rotation: BalancerRotation, timeout_s: float, deadline: float
    ) -> None:
        self._addresses = addresses
        self._rotation = rotation
        self._timeout_s = timeout_s
        self._deadline = deadline
        self._failures: list[BalancerFailure] = []
        self._asked_at = 0.0

    def begin_try(self, now: float) -> float:
        """Return the timeout for the balancer that is asked now."""
        remaining_s = self._deadline - now
        if remaining_s <= 0:
            raise DiscoveryTimeoutError(tuple(self._failures))
        self._asked_at = now
        return min(self._timeout_s, remaining_s)

    def record_failure(self, number: int, error: grpc.RpcError, now: float) -> bool:
        """Return whether the balancer needs a new connection. Raise INVALID_ARGUMENT, the request's own error."""
        code = error.code()
        if code is grpc.StatusCode.INVALID_ARGUMENT:
            raise error
        is_slow = code is grpc.StatusCode.DEADLINE_EXCEEDED
        reason = TIMEOUT_REASON if is_slow else f"{code.name}: {error.details()}"
        self._failures.append(BalancerFailure(self._addresses[number], reason))
        # The caller's timeout was shorter than the balancer's, so the balancer is not to blame.
        if is_slow and now >= self._deadline:
            return False
        return self._rotation.record_failure(number, asked_at=self._asked_at, now=now)

    def final_error(self, now: float) -> BalancersUnavailableError | DiscoveryTimeoutError:
        failures = tuple(self._failures)
        return DiscoveryTimeoutError(failures) if now >= self._deadline else BalancersUnavailableError(failures)
