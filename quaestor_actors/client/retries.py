"""Decides whether a failed call is repeated.

A call that no server has begun is repeated for free. One that was sent may have been worked on, so it is repeated only
if it is declared idempotent. It may even have ended its server, so its tries are limited, as are those of its channel.
"""

from __future__ import annotations

import math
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
from quaestor_actors.client.status import Status
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.util.idempotency import is_declared_in_proto
from quaestor_actors.util.server_errors import DEADLINE_REFUSAL

REDISCOVERY_DELAY_S = 0.15
"""The pause of a call that has no location left. A member's successor may serve a moment before balancers know it."""
STATUS_LAG_S = 0.02
"""A try that fails at once has empty initial metadata, which gRPC delivers a moment before its status."""
MAX_FREE_REPEATS = 10
"""How often a call may fail to reach a location, or be refused there, before that costs it a try."""

RETRIES_PER_CALL = 0.2
FIRST_SAVED_RETRIES = 10
MAX_SAVED_RETRIES = 100

_RETRIED_CODES = grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.RESOURCE_EXHAUSTED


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

    def __init__(  # noqa: PLR0913 - all by name
        self,
        budget: RetryBudget,
        *,
        max_tries: int,
        timeout_s: float | None,
        method: str = "",
        metadata: Iterable[tuple[str, Any]] | None = None,
        wait_for_ready: bool | None = False,
        usual_duration: UsualDuration | None = None,
        streams_requests: bool = False,
        streams_responses: bool = False,
        is_idempotent: bool | None = None,
        caller: str = "",
        request_id: str = "",
        size: int | None = None,
        limits_work: bool = True,
    ) -> None:
        budget.add_call()
        self._budget = budget
        self._left = max_tries
        """The tries that may still reach a server."""
        self._free_repeats = MAX_FREE_REPEATS
        self._has_lost_server = False
        self.has_begun = False
        self.began_at = time.monotonic()
        self.deadline = math.inf if timeout_s is None else self.began_at + timeout_s
        self.attempt: Any = None
        """The `Attempt` of its current try, until the router has freed that."""
        self.ticket_number = 0
        """That of its latest ticket in a queue."""
        self.is_queued = False
        """Whether its last try had a slot from a queue."""
        self.method = method
        self.caller = caller
        self.request_id = request_id
        self.size = size
        self.request: bytes | None = None
        """As it is sent, unless it is a stream."""
        self.input = b""
        """The digest by which a queue knows the repeats of a request."""
        self.limits_work = limits_work
        """False if the deadline ends only the wait for a slot."""
        self.is_stored = False
        """Whether a gateway has the call on its disk."""
        self.patience_s = self.left_s = 0.0
        """How long a gateway's caller says that it waits, and the age at which a caller has left unanswered; or 0."""
        self.sent, self.worked_s, self.last_address = 0, 0.0, ""
        """How many of its ended tries have used a slot, their time at members, and the member of the last one."""
        self.is_uncounted = False
        """A queue was told that another try follows, and has not heard of the call since."""
        self._is_idempotent = is_idempotent
        """With None, the proto of its method says."""
        self.has_all_requests, self.streams_responses = not streams_requests, streams_responses
        self.can_repeat = not streams_requests
        """False once a response has come, and for a stream of requests, which even a try without a server uses up."""
        self.metadata = metadata
        self.wait_for_ready = bool(wait_for_ready)
        self.usual_duration = usual_duration
        """None for a stream, whose duration does not depend on the server alone."""
        self.failed: dict[ServiceLocation, None] = {}
        """In the order of the failures."""
        self.wait_reason: ClientError | str = ""
        """Why the call last had to wait or retry."""

    def set_request(self, data: object) -> None:
        if isinstance(data, bytes):
            self.request, self.size = data, len(data)

    def record_sent(self, address: str, worked_s: float) -> None:
        self.sent, self.worked_s, self.last_address = self.sent + 1, worked_s, address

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

    def should_retry(self, status: Status, location: ServiceLocation) -> bool:
        """Record an attempt that failed before any response, and return whether to retry."""
        end, code, details, is_too_large = status
        if code not in _RETRIED_CODES or is_too_large or not self.can_repeat:
            return False
        if (code, details) == DEADLINE_REFUSAL and self.wait_reason == details:
            # Its other tries would only add to the overload.
            return False
        is_new = location not in self.failed
        self.failed.pop(location, None)
        self.failed[location] = None
        self.wait_reason = details or code.name
        if end is End.UNREACHED and self.wait_for_ready:
            return True
        if end in {End.UNREACHED, End.REFUSED}:
            # A queue gives the same member again only when it expects that to be free.
            is_free = self._free_repeats > 0 and (is_new or (self.is_queued and end is End.REFUSED))
            self._free_repeats -= is_free
            self._left -= not is_free
        elif not (is_declared_in_proto(self.method) if self._is_idempotent is None else self._is_idempotent):
            return False
        elif end is End.LOST:
            # The call itself may end each server that gets it. The other calls of a server that has ended come all at
            # once and only once, so they need no budget.
            self._left -= 2 if self._has_lost_server else 1
            self._has_lost_server = True
        else:
            self._left -= 1
            if self._left > 0 and not self._budget.take_retry():
                return False
        return self._left > 0 and time.monotonic() < self.deadline
