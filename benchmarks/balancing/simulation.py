"""How a server works, for the real ones and the simulated ones; and the ideal queues, simulated."""

from __future__ import annotations

import heapq
import math
from collections.abc import Sequence
from dataclasses import dataclass

from balancing.arrivals import CAPACITY, Request

COLD = 0.1
"""The share of its speed that a server has when it joins."""
WARMING_S = 5
"""So long it takes from then to its whole speed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """What becomes of one server during a run. Times are seconds since the run's beginning."""

    speed: float = 1.0
    capacity: int = CAPACITY
    fails_at_s: float = math.inf
    """From then on it fails every call at once, and still says that it is healthy."""
    joins_at_s: float = -math.inf
    """Then it becomes healthy, and begins to warm up."""

    def speed_at(self, now: float) -> float:
        """Return how fast it does work that begins at that time."""
        warmth = min(max((now - self.joins_at_s) / WARMING_S, 0.0), 1.0)
        return self.speed * (COLD + (1 - COLD) * warmth)


class Line:
    """The requests at one server: so many are worked on at the same time, and the others wait in their order."""

    def __init__(self, server: Server) -> None:
        """Begin without requests."""
        self._server = server
        self._free_at = [0.0] * server.capacity
        """When each place is free again, as a heap."""
        self._departures: list[float] = []

    def take(self, work_s: float, *, now: float) -> float:
        """Put a request at the end of the line, and return when it will have been worked on."""
        start = max(now, self._free_at[0])
        end = start + work_s / self._server.speed_at(start)
        heapq.heapreplace(self._free_at, end)
        heapq.heappush(self._departures, end)
        return end

    def length(self, *, now: float) -> int:
        """Return how many requests wait or are worked on. Time must not go back from one call to the next."""
        while self._departures and self._departures[0] <= now:
            heapq.heappop(self._departures)
        return len(self._departures)


def join_shortest(requests: Sequence[Request], servers: Sequence[Server]) -> list[float]:
    """Send each to the server with the fewest requests; of several to the one whose turn is longest ago.

    It knows at once how long the lines are and who can serve, but no speeds. Nothing takes time but the work.

    Returns:
        The response time of every request, in seconds and in the order of their coming.
    """
    lines = [Line(server) for server in servers]
    turns = list(range(-len(lines), 0))
    responses: list[float] = []
    for number, request in enumerate(requests):
        now = request.at_s
        usable = (each for each, server in enumerate(servers) if server.joins_at_s <= now < server.fails_at_s)
        best = min(usable, key=lambda each: (lines[each].length(now=now), turns[each]))
        turns[best] = number
        responses.append(lines[best].take(request.work_s, now=now) - now)
    return responses


def take_fastest_free(requests: Sequence[Request], speeds: Sequence[float]) -> list[float]:
    """Return the response times of one first-come queue, before servers that take one request at a time."""
    free_at = [0.0] * len(speeds)
    responses: list[float] = []
    for request in requests:
        start = max(request.at_s, min(free_at))
        best = max((each for each, at in enumerate(free_at) if at <= start), key=speeds.__getitem__)
        free_at[best] = start + request.work_s / speeds[best]
        responses.append(free_at[best] - request.at_s)
    return responses
