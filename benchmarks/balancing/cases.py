"""The cases in which contenders are compared: which servers there are, what happens to them, and the requests."""

from __future__ import annotations

import enum
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace

from balancing.arrivals import Request, Scenario, drawn
from balancing.simulation import Server

_SLOW = 0.1
"""The speed of the slow server."""
_WARM_UP_SHARE = 0.1
"""Of the requests: these find the servers emptier than they are later, and do not count."""
_CALM_SHARE = 0.3
"""Of a run, before a server begins to fail, or joins."""
OVERLOAD = 1.5
"""The utilisation of the cases with overload."""


class Trouble(enum.StrEnum):
    """What is the matter with one of the servers."""

    FAILING = "one fails at once"
    SLOW = "one is ten times slower"
    COLD = "one is cold"


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """Servers, and how busy they are."""

    scenario: Scenario
    has_sdk: bool = False
    """The servers report their load; otherwise they have only gRPC's health."""
    trouble: Trouble | None = None
    is_apart: bool = False
    """The clients share no memory, as on different hosts."""
    mean_ms: int | None = None
    """Mean work of a request, if the case has its own."""
    timeout_s: float = 30.0
    """Of each call."""
    padding: int = 0
    """Bytes in each request, and in each response."""
    backlog: int = 0
    """The calls that a further client makes at the beginning. They take five times as long as the others."""

    @property
    def is_pool(self) -> bool:
        """Whether the servers take one call at a time, which is what a queue is for."""
        return self.scenario.capacity == 1

    @property
    def is_overloaded(self) -> bool:
        """Whether more work comes than the servers can do."""
        return self.scenario.utilization > 1

    @property
    def title(self) -> str:
        """Return it for people."""
        if self.is_overloaded:
            matter = "overload"
        elif self.backlog:
            matter = f"beside a backlog of {self.backlog} calls"
        elif self.is_pool:
            matter = f"one call at a time, {self.mean_ms} ms {'lognormal' if self.scenario.is_heavy else 'exponential'}"
        elif self.padding:
            matter = "messages of 2 MB"
        elif self.is_apart:
            matter = "no shared memory"
        else:
            matter = self.trouble or ("speeds 1:2:3:4" if self.scenario.is_unequal else "equal speeds")
        return f"{'SDK' if self.has_sdk else 'stock'} servers, {matter}"

    @property
    def sound(self) -> Scenario:
        """Return the servers without trouble. The utilisation is theirs, so they can carry all requests alone."""
        return replace(self.scenario, workers=self.scenario.workers - 1) if self.trouble else self.scenario


def cases(scenario: Scenario) -> dict[str, Case]:
    """Return all cases by their names, given the scenario of those with equal speeds."""
    pool = replace(scenario, capacity=1)
    stock = {
        "equal": Case(scenario=scenario),
        "unequal": Case(scenario=replace(scenario, is_unequal=True)),
        "apart": Case(scenario=scenario, is_apart=True),
        "heavy": Case(scenario=replace(pool, is_heavy=True), is_apart=True, mean_ms=500),
        "single": Case(scenario=pool, is_apart=True, mean_ms=100),
        "overload": Case(scenario=replace(pool, utilization=OVERLOAD), mean_ms=100, timeout_s=1.0),
    }
    return {
        **{f"sdk-{name}": replace(case, has_sdk=True) for name, case in stock.items()},
        **{f"stock-{name}": case for name, case in stock.items()},
        **{trouble.name.lower(): Case(scenario=scenario, trouble=trouble) for trouble in Trouble},
        "backlog": Case(scenario=replace(pool, utilization=0.2), has_sdk=True, mean_ms=100, timeout_s=60, backlog=400),
        "large": Case(scenario=scenario, mean_ms=500, padding=2_000_000),
    }


@dataclass(frozen=True, slots=True, kw_only=True)
class Trial:
    """One seed of a case: what every contender gets."""

    case: Case
    mean_s: float
    """Mean work of a request."""
    count: int
    """Of the requests."""
    seed: int

    @property
    def uncounted(self) -> int:
        """Return how many requests are the warm-up."""
        return int(self.count * _WARM_UP_SHARE)

    @property
    def calm_s(self) -> float:
        """Return how long after the beginning a server begins to fail, or joins."""
        return _CALM_SHARE * self.count / self.case.sound.rate(self.mean_s)

    def requests(self) -> list[Request]:
        """Draw the requests, each time the same."""
        return drawn(self.case.sound, mean_s=self.mean_s, count=self.count, seed=self.seed)

    def draw_backlog(self) -> list[Request]:
        """Draw its calls, each time the same."""
        generator = random.Random(f"backlog {self.seed}")  # noqa: S311 - simulates, keeps no secret
        return [Request(at_s=0, work_s=self.mean_s * generator.uniform(4, 6)) for _ in range(self.case.backlog)]

    def busy_share(self, responses: Sequence[float | None], backlog: Sequence[float | None]) -> float:
        """Return the share of the servers' capacity that went to successful calls, until the last had ended."""
        pairs = zip((*self.requests(), *self.draw_backlog()), (*responses, *backlog), strict=True)
        ended = [(each.work_s, each.at_s + response) for each, response in pairs if response is not None]
        return sum(work_s for work_s, _ in ended) / (self.case.scenario.workers * max(at_s for _, at_s in ended))

    def useful_share(self, responses: Sequence[float | None]) -> float:
        """Return the share of the servers' capacity that went to calls that succeeded, given each counted response."""
        counted, scenario = self.requests()[self.uncounted :], self.case.sound
        work_s = sum(each.work_s for each, response in zip(counted, responses, strict=True) if response is not None)
        return work_s / (scenario.capacity * sum(scenario.speeds) * (counted[-1].at_s - counted[0].at_s))

    def servers(self) -> list[Server]:
        """Return the servers. The one with trouble has another place for each seed, in case that places matter."""
        servers = [Server(speed=speed, capacity=self.case.scenario.capacity) for speed in self.case.sound.speeds]
        if self.case.trouble:
            troubled = {
                Trouble.FAILING: Server(fails_at_s=self.calm_s),
                Trouble.SLOW: Server(speed=_SLOW),
                Trouble.COLD: Server(joins_at_s=self.calm_s),
            }
            servers.insert(3 * self.seed % self.case.scenario.workers, troubled[self.case.trouble])
        return servers
