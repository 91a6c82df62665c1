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

from quaestor_actors.client.choice import UsualDuration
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
"""The pause of a call that has no location left. A member's successor may serve a moment before balancers know it."""
MAX_FREE_REPEATS = 10
"""The locations that a call may fail to reach, or be refused at, before that costs it a try."""

RETRIES_PER_CALL = 0.2
FIRST_SAVED_RETRIES = 10
MAX_SAVED_RETRIES = 100

REFUSALS = SDK_REFUSALS | {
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
        self._retries = float(FIRST_SAVED_RETRIES)

    def add_call(self) -> None:
        self._retries = min(self._retries + RETRIES_PER_CALL, MAX_SAVED_RETRIES)

    def take_retry(self) -> bool:
        has_one = self._retries >= 1
        self._retries -= has_one
        return has_one


class CallTries:
    """The remaining tries, the deadline and the failed locations of one call. Its timeout starts with this object."""

    def __init__(
        self,
        budget: RetryBudget,
        *,
        max_tries: int,
        timeout_s: float | None,
        metadata: Iterable[tuple[str, Any]] | None = None,
        wait_for_ready: bool | None = False,
        usual_duration: UsualDuration | None = None,
        can_repeat: bool = True,
    ) -> None:
        budget.add_call()
        self._budget = budget
        self._left = max_tries
        """The tries that may still reach a server."""
        self._may_run_twice = max_tries > 1
        self._has_lost_server = False
        self.has_begun = False
        self.began_at = time.monotonic()
        self.deadline = math.inf if timeout_s is None else self.began_at + timeout_s
        self.is_queued = False
        """Whether its last try had a slot from a queue."""
        self._can_repeat = can_repeat
        """False for a stream of requests, which a try uses up even if it reaches no server."""
        self.metadata = metadata
        self.wait_for_ready = bool(wait_for_ready)
        self.usual_duration = usual_duration
        """None for a stream, whose duration does not depend on the server alone."""
        self.failed: dict[ServiceLocation, None] = {}
        """In the order of the failures."""
        self.wait_reason: ClientError | str = ""
        """Why the call last had to wait or retry."""

    def remaining_s(self, now: float) -> float | None:
        return None if math.isinf(self.deadline) else max(0.0, self.deadline - now)

    def clamp(self, seconds: float, now: float) -> float:
        return min(seconds, max(0.0, self.deadline - now))

    def check_deadline(self, now: float) -> None:
        if now < self.deadline:
            return
        if isinstance(self.wait_reason, BalancersUnavailableError | DiscoveryTimeoutError):
            raise DiscoveryTimeoutError(self.wait_reason.failures)
        raise NotReadyError(str(self.wait_reason)) if self.wait_reason else DiscoveryTimeoutError(())

    def should_rediscover(self, error: ClientError, now: float) -> bool:
        """Record that no location was found for the call, and return whether to search again after a delay."""
        # The last request before the deadline may have had no time, which says nothing about the balancer.
        if not (isinstance(error, DiscoveryTimeoutError) and isinstance(self.wait_reason, NoLocationError)):
            self.wait_reason = error
        if self.wait_for_ready:
            return True
        self._left -= 1
        return isinstance(error, NoLocationError) and self._left > 0 and self.has_time_to_rediscover(now)

    def has_time_to_rediscover(self, now: float) -> bool:
        return now + REDISCOVERY_DELAY_S < self.deadline

    def should_retry(self, call: Any, location: ServiceLocation) -> bool:
        """Record an attempt that failed before any response, given its call or error. Return whether to retry."""
        code, details = call.code(), call.details() or ""
        # gRPC also answers so to a message that is too large, which it would be anywhere.
        is_full = code is grpc.StatusCode.RESOURCE_EXHAUSTED and "larger than max" not in details
        if not (is_full or code is grpc.StatusCode.UNAVAILABLE) or not self._can_repeat:
            return False
        if (code, details) == DEADLINE_REFUSAL and self.wait_reason == details:
            # Its other tries would only add to the overload.
            return False
        is_new = location not in self.failed and len(self.failed) < MAX_FREE_REPEATS
        self.failed.pop(location, None)
        self.failed[location] = None
        self.wait_reason = details or code.name
        if is_unsent(code, details, location) and self._may_trust(call):
            may_wait = self.is_queued if (code, details) in REFUSALS else self.wait_for_ready
            if may_wait:
                return True
            self._left -= not is_new
        elif _BROKEN_CONNECTION.search(details):
            # The call itself may end each server that gets it. The other calls of a server that has ended come all at
            # once and only once, so they need no budget.
            self._left -= 2 if self._has_lost_server else 1
            self._has_lost_server = True
        else:
            self._left -= 1
            if self._left > 0 and not self._budget.take_retry():
                return False
        return self._left > 0 and time.monotonic() < self.deadline

    def _may_trust(self, call: Any) -> bool:
        """Return whether a refusal counts as the server's own. It may have done its work, and passed on another's."""
        status = call.code(), call.details()
        if status in SDK_REFUSALS:
            return REFUSAL_TRAILER in tuple(call.trailing_metadata() or ())
        return status not in REFUSALS or self.is_queued or self._may_run_twice


def is_unsent(code: grpc.StatusCode | None, details: str, location: ServiceLocation) -> bool:
    """Return whether a status shows that no server has begun the call.

    The port of a failed connection must match, because a server may pass on the same text from one of its own calls.
    """
    is_connect_failure = details.startswith("failed to connect to all addresses") and f":{location.port}:" in details
    return (code, details) in REFUSALS or (code is grpc.StatusCode.UNAVAILABLE and is_connect_failure)
