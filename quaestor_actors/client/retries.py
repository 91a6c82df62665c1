"""Decides whether a failed call is repeated.

A call that no server has begun is repeated for free. One that was sent may have been worked on, or may even have ended
its server, so its tries are limited, and so are those of its whole channel.
"""

from __future__ import annotations

import math
import re
import time
from collections.abc import Iterable
from typing import Any

import grpc

from quaestor_actors.client.choice import DurationEstimate
from quaestor_actors.client.errors import (
    BalancersUnavailableError,
    ClientError,
    DiscoveryTimeoutError,
    NoLocationError,
    NotReadyError,
)
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.util.server_errors import DEADLINE_REFUSAL, REFUSAL_TRAILER, SDK_REFUSALS

REDISCOVERY_DELAY_S = 0.15
"""The seconds before discovery is repeated for a call that found no usable location.

Either there was no location, or the call had failed at all of them.

The successor of a member may serve a moment before balancers know it.
"""

MAX_FREE_REPEATS = 10
"""The locations that a call may fail to reach, or be refused at, before that costs it a try."""

RETRIES_PER_CALL = 0.2
FIRST_SAVED_RETRIES = 10
MAX_SAVED_RETRIES = 100

_REFUSALS = SDK_REFUSALS | {
    # Those of grpcio's synchronous and asyncio servers.
    (grpc.StatusCode.RESOURCE_EXHAUSTED, "Concurrent RPC limit exceeded!"),
    (grpc.StatusCode.RESOURCE_EXHAUSTED, "Concurrent RPC limit exceeded"),
}

_BROKEN_CONNECTION = re.compile("Socket closed|Connection reset|Broken pipe|Stream removed|Cancelling all calls")
"""How gRPC describes a call whose server has ended under it. The status is that of a server's own UNAVAILABLE."""


class RetryBudget:
    """The repeats of sent calls that a channel has left. Each call adds a part of one, so an outage adds little load.

    It needs no lock, because a lost update is harmless.
    """

    def __init__(self) -> None:
        """Start with a few, for the first calls."""
        self._retries = float(FIRST_SAVED_RETRIES)

    def add_call(self) -> None:
        """Count a new call."""
        self._retries = min(self._retries + RETRIES_PER_CALL, MAX_SAVED_RETRIES)

    def take_retry(self) -> bool:
        """Use up one repeat, and return False if there is none."""
        has_one = self._retries >= 1
        self._retries -= has_one
        return has_one


class CallTries:
    """The remaining tries, the deadline and the failed locations of one call across its attempts."""

    def __init__(
        self,
        budget: RetryBudget,
        *,
        max_tries: int,
        timeout_s: float | None,
        metadata: Iterable[tuple[str, Any]] | None = None,
        wait_for_ready: bool | None = False,
        usual_duration: DurationEstimate | None = None,
        can_repeat: bool = True,
    ) -> None:
        """Begin a call, whose timeout starts now.

        Args:
            budget: That of its channel.
            max_tries: The most tries that reach a server.
            timeout_s: For all of them; None: there is none.
            metadata: The metadata of the call.
            wait_for_ready: The call waits for a location that it can reach.
            usual_duration: The usual duration of a method whose duration depends on the server alone; None for streams.
            can_repeat: False for a stream of requests, which a try uses up even if it reaches no server.
        """
        budget.add_call()
        self._budget = budget
        self._remaining_tries = max_tries
        self._may_run_twice = max_tries > 1
        self._has_lost_server = False
        self.began_at = time.monotonic()
        self.deadline = math.inf if timeout_s is None else self.began_at + timeout_s
        self.is_queued = False
        """Whether its last try had a slot from a queue."""
        self._can_resend_request = can_repeat
        self.metadata = metadata
        self.waits_for_ready = bool(wait_for_ready)
        self.method_duration_estimate = usual_duration
        self.failed_locations: dict[ServiceLocation, None] = {}
        """The locations at which the call has failed, in the order of the failures."""
        self.last_wait_reason: ClientError | str = ""
        """The error or the reason for which the call last had to wait or retry."""

    def compute_remaining_s(self, now: float) -> float | None:
        """Return the seconds until the call's deadline, at least 0, or None without a timeout."""
        return None if math.isinf(self.deadline) else max(0.0, self.deadline - now)

    def clamp_to_deadline(self, seconds: float, now: float) -> float:
        """Return the given seconds, limited to the time left until the call's deadline."""
        return min(seconds, max(0.0, self.deadline - now))

    def check_deadline(self, now: float) -> None:
        """Raise an error if the call's deadline has passed before it reached any location."""
        if now < self.deadline:
            return
        if isinstance(self.last_wait_reason, BalancersUnavailableError | DiscoveryTimeoutError):
            raise DiscoveryTimeoutError(self.last_wait_reason.failures)
        raise NotReadyError(str(self.last_wait_reason)) if self.last_wait_reason else DiscoveryTimeoutError(())

    def may_retry_discovery(self, error: ClientError, now: float) -> bool:
        """Record that no location was found for the call, and return whether to search again after a delay."""
        # The last request before the deadline may have had no time, which says nothing about the balancer.
        if not (isinstance(error, DiscoveryTimeoutError) and isinstance(self.last_wait_reason, NoLocationError)):
            self.last_wait_reason = error
        if self.waits_for_ready:
            return True
        self._remaining_tries -= 1
        return (
            isinstance(error, NoLocationError) and self._remaining_tries > 0 and self.has_time_to_repeat_discovery(now)
        )

    def has_time_to_repeat_discovery(self, now: float) -> bool:
        """Return whether the call's deadline leaves time to wait and repeat discovery."""
        return now + REDISCOVERY_DELAY_S < self.deadline

    def should_retry_after_failure(self, call: Any, location: ServiceLocation) -> bool:
        """Record an attempt that failed before any response, given its call or error. Return whether to retry."""
        code, details = call.code(), call.details() or ""
        # gRPC also answers so to a message that is too large, which it would be anywhere.
        is_full = code is grpc.StatusCode.RESOURCE_EXHAUSTED and "larger than max" not in details
        if not (is_full or code is grpc.StatusCode.UNAVAILABLE) or not self._can_resend_request:
            return False
        if (code, details) == DEADLINE_REFUSAL and self.last_wait_reason == details:
            # Its other tries would only add to the overload.
            return False
        is_new = location not in self.failed_locations and len(self.failed_locations) < MAX_FREE_REPEATS
        self.failed_locations.pop(location, None)
        self.failed_locations[location] = None
        self.last_wait_reason = details or code.name
        if is_unsent(code, details, location) and self._may_trust(call):
            may_wait = self.is_queued if (code, details) in _REFUSALS else self.waits_for_ready
            if may_wait:
                return True
            self._remaining_tries -= not is_new
        elif _BROKEN_CONNECTION.search(details):
            # The call itself may end each server that gets it. The other calls of a server that has ended come all at
            # once and only once, so they need no budget.
            self._remaining_tries -= 2 if self._has_lost_server else 1
            self._has_lost_server = True
        else:
            self._remaining_tries -= 1
            if self._remaining_tries > 0 and not self._budget.take_retry():
                return False
        return self._remaining_tries > 0 and time.monotonic() < self.deadline

    def _may_trust(self, call: Any) -> bool:
        """Return whether a refusal counts as the server's own. It may have done its work, and passed on another's."""
        status = call.code(), call.details()
        if status in SDK_REFUSALS:
            return REFUSAL_TRAILER in tuple(call.trailing_metadata() or ())
        return status not in _REFUSALS or self.is_queued or self._may_run_twice


def is_unsent(code: grpc.StatusCode | None, details: str, location: ServiceLocation) -> bool:
    """Return whether a status shows that no server has begun the call.

    The port of a failed connection must match, because a server may pass on the same text from one of its own calls.
    """
    is_connect_failure = details.startswith("failed to connect to all addresses") and f":{location.port}:" in details
    return (code, details) in _REFUSALS or (code is grpc.StatusCode.UNAVAILABLE and is_connect_failure)
