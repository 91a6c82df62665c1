"""Decides how often the members of a service report changes of their load, by what its clients need.

Each report costs the member and the balancer about as much as a call. Only the choice of the best location needs every
change at once. Weights and ejections are computed from totals, which lose nothing when reports are rare.
Servers with the SDK of version 0.2.0 or earlier ignore the interval, and report after 5 ms.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

DEFAULT_REPORT_INTERVAL_MS = 200
"""The interval while no client asks for the best location. It delays an ejection by as much."""

CLIENT_PRESENCE_S = 2.0
"""The seconds after such a request in which more are expected. Each change takes a new `WatchLoad` call."""


@dataclass(kw_only=True)
class ServiceDemand:
    """When clients last needed the loads of one service, in seconds of a monotonic clock."""

    handed_out_at: float = -math.inf

    def choose_report_interval_ms(self, now: float) -> int:
        """Return the minimum time between two reports of a member, or 0 for as soon as it can."""
        return 0 if now < self.handed_out_at + CLIENT_PRESENCE_S else DEFAULT_REPORT_INTERVAL_MS
