"""What came out for one case and one number of clients: the figures of each contender, seed by seed, and targets."""

from __future__ import annotations

import math
import statistics
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from balancing.cases import Case
from balancing.contenders import (
    ASKING,
    MARKED,
    MAXCONN,
    OLDEST,
    ORIGINAL,
    OURS,
    PROXIES,
    QUEUE,
    ROUND_ROBIN,
    XDS,
    XDS_WITHOUT_ORCA,
)
from balancing.goals import Goal
from balancing.statistic import Estimate, estimate, quantile

IDEAL = "ideal *"

_MS_PER_S = 1_000


class Cpu(NamedTuple):
    """Microseconds of processor time for a call."""

    clients: float
    servers: float
    front: float
    """All processes of the balancer, or the proxy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Figures:
    """Of one contender and one seed."""

    mean_ms: float
    p99_ms: float
    failed: int
    cpu: Cpu
    useful: float = math.nan
    """The share of the servers' capacity that went to calls that succeeded."""


def figures_of(responses: Sequence[float | None], cpu: Cpu, *, useful: float = math.nan) -> Figures:
    """Sum up response times in seconds. None is a failed call: it is counted, and has no part in the times."""
    times = [each * _MS_PER_S for each in responses if each is not None]
    return Figures(
        mean_ms=statistics.fmean(times) if times else math.nan,
        p99_ms=quantile(times, 0.99) if times else math.nan,
        failed=len(responses) - len(times),
        cpu=cpu,
        useful=useful,
    )


MEAN, P99, FAILED, CPU = "mean", "p99", "failed calls", "CPU"
_READ: dict[str, Callable[[Figures], float]] = {
    MEAN: lambda figures: figures.mean_ms,
    P99: lambda figures: figures.p99_ms,
    FAILED: lambda figures: figures.failed,
    CPU: lambda figures: sum(figures.cpu),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """Filled while it is measured."""

    case: Case
    clients: int
    seeds: dict[str, list[Figures]] = field(default_factory=dict)
    """By contender."""

    @property
    def title(self) -> str:
        """Return it for people."""
        return f"{self.case.title}, {self.clients} client{'' if self.clients == 1 else 's'}"

    def add(self, contender: str, figures: Figures) -> None:
        """Take the figures of the next seed."""
        self.seeds.setdefault(contender, []).append(figures)

    def against(self, contender: str, other: str, figure: str) -> Estimate | None:
        """Return one's figure by the other's, over the seeds; None if one of them was not measured.

        For failed calls it is the difference, because there may be none.
        """
        if contender not in self.seeds or other not in self.seeds:
            return None
        pairs = zip(self._samples(contender, figure), self._samples(other, figure), strict=True)
        return estimate([mine - its if figure == FAILED else mine / its for mine, its in pairs])

    def lines(self) -> list[str]:
        """Return the table."""
        head = f"{'':16}{'mean ms':>14}{'p99 ms':>14}{'failed':>14}{'mean / ideal':>16}{'CPU us':>14}"
        lines = [self.title, f"{head} = clients + servers + front", *map(self._line, self.seeds)]
        if self.case.backlog:
            lines += [f"{'busy %, ' + each:30}{_text(self._measure_busy(each), 1)}" for each in self.seeds]
        return lines

    def goals(self) -> list[Goal]:
        """Return what is promised of this case."""
        case = self.case
        if case.is_overloaded:
            return [self._uses_capacity(each) for each in (QUEUE, OURS) if each in self.seeds]
        if case.backlog:
            return [goal for each in (QUEUE, MARKED) if each in self.seeds for goal in self._shares_pool(each)]
        if case.is_pool:
            limits = {MEAN: 1.02, P99: 1.02} if case.scenario.is_heavy else {MEAN: 1.04, P99: 1.05}
            others = {MAXCONN: limits} | ({OLDEST: {P99: 1.1}} if OLDEST in self.seeds else {})
            return [
                self._goal(f"queue, {figure} by {other}'s", self.against(QUEUE, other, figure), limit=limit)
                for other, of_other in others.items()
                for figure, limit in of_other.items()
            ]
        if case.is_apart:
            promised = []
        elif case.padding:
            promised = [self._beats_proxies(CPU, ratio=0.8)]
        elif case.trouble:
            promised = [self._beats_proxies(figure) for figure in (FAILED, P99)]
        elif case.has_sdk:
            promised = [self._goal("mean by the ideal's", self.against(OURS, IDEAL, MEAN), limit=1.1)]
        else:
            # With equal servers, all contenders are within a percent or two of each other.
            promised = [self._beats_proxies(figure) for figure in (MEAN, P99) if case.scenario.is_unequal]
        return promised + self._goals_of_others()

    def goals_beside(self, stock: Comparison) -> list[Goal]:
        """Return the promise that the SDK on the servers makes calls no slower, if `stock` is this case without it."""
        is_twin = self.case.has_sdk and (stock.case, stock.clients) == (replace(self.case, has_sdk=False), self.clients)
        if not is_twin or self.case.is_pool or OURS not in self.seeds:
            return []
        pairs = zip(self._samples(OURS, MEAN), stock._samples(OURS, MEAN), strict=True)
        return [self._goal("mean by that with stock servers", estimate([sdk / its for sdk, its in pairs]), limit=1.0)]

    def _uses_capacity(self, contender: str) -> Goal:
        found = estimate([each.useful for each in self.seeds[contender]])
        title = f"{self.title}: {contender}, capacity that went to successful calls"
        return Goal(title=title, measured=found.mean, margin=found.margin, limit=0.85, is_minimum=True)

    def _shares_pool(self, contender: str) -> list[Goal]:
        mean = self._goal(f"{contender}, mean", estimate(self._samples(contender, MEAN)), limit=300, unit="ms")
        busy = self._goal(f"{contender}, members' busy time", self._measure_busy(contender), limit=95, unit="%")
        return [mean, replace(busy, is_minimum=True)]

    def _measure_busy(self, contender: str) -> Estimate:
        return estimate([100 * each.useful for each in self.seeds[contender]])

    def _beats_proxies(self, figure: str, *, ratio: float = 1.0) -> Goal:
        """Return the promise that ours is as good as the proxy that is better in this very figure."""
        how, limit, unit = ("minus", 0.0, "calls") if figure == FAILED else ("by", ratio, "x")
        found = [(name, each) for name in PROXIES if (each := self.against(OURS, name, figure))]
        if not found:
            return self._goal(f"{figure} {how} the better proxy's", None, limit=limit, unit=unit)
        # Where no call of a proxy succeeded, it has no times.
        (better, measured), *rest = sorted(found, key=lambda pair: (math.isnan(pair[1].mean), -pair[1].mean))
        others = ", ".join(f"{name}: {each.mean:.3f}" for name, each in rest) or "the only proxy"
        return self._goal(f"{figure} {how} {better}'s ({others})", measured, limit=limit, unit=unit)

    def _goals_of_others(self) -> list[Goal]:
        """Return the promises for contenders that run only on demand, if they did."""
        scenario = self.case.scenario
        if not self.case.has_sdk:
            return []
        limits = {
            (ASKING, ORIGINAL): 0.8 if scenario.is_bursty else 1.0,
            **{(each, ROUND_ROBIN): 0.5 if scenario.is_unequal else 1.0 for each in (XDS, XDS_WITHOUT_ORCA)},
        }
        return [
            self._goal(f"{one}, mean by {other}'s", measured, limit=limit)
            for (one, other), limit in limits.items()
            if (measured := self.against(one, other, MEAN))
        ]

    def _goal(self, what: str, measured: Estimate | None, *, limit: float, unit: str = "x") -> Goal:
        mean, margin = (measured.mean, measured.margin) if measured else (None, None)
        return Goal(title=f"{self.title}: {what}", measured=mean, margin=margin, limit=limit, unit=unit)

    def _samples(self, contender: str, figure: str) -> list[float]:
        return list(map(_READ[figure], self.seeds[contender]))

    def _line(self, contender: str) -> str:
        def cell(figure: str, digits: int) -> str:
            return f" {_text(estimate(self._samples(contender, figure)), digits):>13}"

        line = f"{contender:16}{cell(MEAN, 1)}{cell(P99, 0)}{cell(FAILED, 1)}"
        if contender == IDEAL:
            return line
        parts = map(statistics.fmean, zip(*(each.cpu for each in self.seeds[contender]), strict=True))
        by_ideal = _text(self.against(contender, IDEAL, MEAN), 3)
        return f"{line} {by_ideal:>15}{cell(CPU, 0)}" + "{:>10.0f}{:>10.0f}{:>8.0f}".format(*parts)


def _text(found: Estimate | None, digits: int) -> str:
    return "-" if found is None else f"{found.mean:.{digits}f} +-{found.margin:.{digits}f}"
