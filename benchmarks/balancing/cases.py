"""The cases in which contenders are compared: which servers there are, what happens to them, and the requests."""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace

from balancing.arrivals import Request, Scenario, drawn
from balancing.simulation import Server

_SLOW = 0.1
"""The speed of the slow server."""
_WARM_UP_SHARE = 0.1
"""Of the requests: these find the servers emptier than they are later, and do not count."""
_CALM_SHARE = 0.3
"""Of a run, before a server begins to fail, or joins."""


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

    @property
    def title(self) -> str:
        """Return it for people."""
        matter = self.trouble or ("speeds 1:2:3:4" if self.scenario.is_unequal else "equal speeds")
        return f"{'SDK' if self.has_sdk else 'stock'} servers, {matter}"

    @property
    def sound(self) -> Scenario:
        """Return the servers without trouble. The utilisation is theirs, so they can carry all requests alone."""
        return replace(self.scenario, workers=self.scenario.workers - 1) if self.trouble else self.scenario


def cases(scenario: Scenario) -> dict[str, Case]:
    """Return all cases by their names, given the scenario of those with equal speeds."""
    unequal = replace(scenario, is_unequal=True)
    return {
        "sdk-equal": Case(scenario=scenario, has_sdk=True),
        "sdk-unequal": Case(scenario=unequal, has_sdk=True),
        "stock-equal": Case(scenario=scenario),
        "stock-unequal": Case(scenario=unequal),
        **{trouble.name.lower(): Case(scenario=scenario, trouble=trouble) for trouble in Trouble},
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

    def servers(self) -> list[Server]:
        """Return the servers. The one with trouble has another place for each seed, in case that places matter."""
        servers = [Server(speed=speed) for speed in self.case.sound.speeds]
        if self.case.trouble:
            troubled = {
                Trouble.FAILING: Server(fails_at_s=self.calm_s),
                Trouble.SLOW: Server(speed=_SLOW),
                Trouble.COLD: Server(joins_at_s=self.calm_s),
            }
            servers.insert(3 * self.seed % self.case.scenario.workers, troubled[self.case.trouble])
        return servers
