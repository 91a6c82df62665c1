"""Learns how far each client is from the queue, and so how long it may take to use a slot.

The measure is the time from a grant to its receipt. A client that owes no receipts is asked for one now and then.
"""

from __future__ import annotations

import math
from collections import deque

from quaestor_actors.core.balancing.timing import CLIENT_ARRIVAL_S, CLIENT_SILENCE_S

KEPT_TRIPS, MIN_TRIPS = 5, 3
TIMING_INTERVAL_S = 1.0
FAR_S = 0.015
"""A shorter round trip may be no more than a busy machine."""
CONNECT_S = 0.5
"""What a client gets in addition for its connection to a member."""
RECONNECT_S = 30.0
"""After so long, it may have closed that connection, and gets the time again."""


class Distance:
    """Of one client."""

    __slots__ = ("_asked_at", "_connects_until", "_trips_s")

    def __init__(self) -> None:
        self._trips_s = deque[float](maxlen=KEPT_TRIPS)
        self._asked_at = -math.inf
        self._connects_until: dict[str, float] = {}
        """By the addresses of members."""

    @property
    def least_s(self) -> float:
        return min(self._trips_s, default=0.0)

    @property
    def latest_s(self) -> float:
        """Grants go by this trip, and not by the longest, or a program that often pauses would hold slots meanwhile."""
        return self._trips_s[-1] if self._trips_s else 0.0

    @property
    def far_s(self) -> float:
        """Its round trip if it is known to be far, or else 0."""
        return self.least_s if len(self._trips_s) >= MIN_TRIPS and self.least_s > FAR_S else 0.0

    @property
    def usual_grant_s(self) -> float:
        return min(CLIENT_ARRIVAL_S + 2 * self.latest_s, CLIENT_SILENCE_S)

    def begin_grant(self, address: str, now: float) -> float:
        """Return the time that the client has to use a slot at a member."""
        if now >= self._connects_until.get(address, -math.inf) + RECONNECT_S:
            self._connects_until[address] = now + min(self.usual_grant_s + CONNECT_S + self.least_s, CLIENT_SILENCE_S)
        return max(self.usual_grant_s, self._connects_until[address] - now)

    def begin_timing(self, now: float) -> bool:
        """Return whether a grant should get a receipt for the sake of this measure."""
        is_unsure = len(self._trips_s) < MIN_TRIPS or self.latest_s > self.least_s + CLIENT_ARRIVAL_S / 2
        if is_due := is_unsure or now >= self._asked_at + TIMING_INTERVAL_S:
            self._asked_at = now
        return is_due

    def record(self, trip_s: float) -> None:
        self._trips_s.append(trip_s)

    def forget_member(self, address: str) -> None:
        self._connects_until.pop(address, None)
