"""When requests come and how much work each brings: drawn once, so that every contender gets the same."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import cycle, islice

BURST = 8
"""Requests that come at the same moment, where they come in bursts."""

CAPACITY = 2
"""Requests that a worker usually works on at the same time; further ones wait in line."""

UNEQUAL = (0.4, 0.8, 1.2, 1.6)
"""Speeds of unequal workers, 1:2:3:4; together as fast as equal ones."""

_HEAVY_SIGMA = 1.2
"""Of the lognormal work: one request in a hundred takes eight times the mean."""
_HEAVIEST = 16
"""The longest work, in means."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """A cluster of workers, and how busy clients keep it."""

    workers: int
    utilization: float
    """Share of the cluster's speed that the requests need."""
    is_bursty: bool = False
    """Requests come by eights instead of one by one; either way at moments of a Poisson process."""
    is_unequal: bool = False
    """The workers' speeds are as 1:2:3:4."""
    is_heavy: bool = False
    """The work is lognormal, with a heavy tail; otherwise it is exponential."""
    capacity: int = CAPACITY

    @property
    def speeds(self) -> list[float]:
        """Return the speed of each worker: units of work per second."""
        return list(islice(cycle(UNEQUAL if self.is_unequal else [1.0]), self.workers))

    def rate(self, mean_s: float) -> float:
        """Return how many requests come per second, for this mean work of each."""
        return self.utilization * self.capacity * sum(self.speeds) / mean_s


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """One request of a client."""

    at_s: float
    """Since the beginning."""
    work_s: float
    """So long takes a worker of speed 1."""


def drawn(scenario: Scenario, *, mean_s: float, count: int, seed: int) -> list[Request]:
    """Draw requests, in the order of their coming; the same arguments draw the same ones.

    Args:
        scenario: How often they come, and whether in bursts.
        mean_s: Mean work of a request.
        count: How many.
        seed: Of the generator.
    """
    generator = random.Random(seed)  # noqa: S311 - simulates, keeps no secret
    size = BURST if scenario.is_bursty else 1
    per_second = scenario.rate(mean_s) / size

    def draw_work_s() -> float:
        if scenario.is_heavy:
            return mean_s * min(generator.lognormvariate(-(_HEAVY_SIGMA**2) / 2, _HEAVY_SIGMA), _HEAVIEST)
        return generator.expovariate(1 / mean_s)

    requests: list[Request] = []
    now = 0.0
    while len(requests) < count:
        now += generator.expovariate(per_second)
        requests += [Request(at_s=now, work_s=draw_work_s()) for _ in range(size)]
    return requests[:count]


def dealt(requests: Sequence[Request], *, hands: int, seed: int) -> list[list[int]]:
    """Deal requests at random to so many clients; return for each client the numbers of its requests, in order."""
    generator = random.Random(f"dealt {seed}")  # noqa: S311 - simulates, keeps no secret
    numbers: list[list[int]] = [[] for _ in range(hands)]
    for number in range(len(requests)):
        generator.choice(numbers).append(number)
    return numbers
