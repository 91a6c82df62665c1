"""The rows of `pools.py`: their calls, their workers and their figures."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from statistics import fmean, median
from typing import NamedTuple

from balancing import plain_race
from balancing.impatient_callers import CRASHES, HANGS, Answer, BadInput
from balancing.simulation import take_fastest_free
from balancing.statistic import quantile
from balancing.web_calls import (
    OVERLOAD,
    Call,
    draw_exponential,
    draw_good_calls,
    draw_overload,
    schedule,
    seed_chance,
)
from balancing.web_pool import WORKERS

_MEDIAN_BYTES = 10_000
_TWO_WORKERS, _UNEQUAL_WORKERS = (1, 1), (1, 1, 3, 3)
_LIGHT_LOAD = 0.8
"""In busy workers of full speed."""


class Outcome(NamedTuple):
    call: Call
    took_s: float
    """A failed call counts with its caller's whole patience, so that failing early gains nothing."""
    ideal_s: float
    has_failed: bool


class Round(NamedTuple):
    outcomes: list[Outcome]
    busy_percent: float
    """Of the machine."""
    idle_ms: float = math.nan
    cpu_ms: float = math.nan
    memory_mb: float = math.nan


type Figure = Callable[[Sequence[Round]], float]


@dataclass(frozen=True, kw_only=True)
class Case:
    name: str
    draw: Callable[[int, int], list[Call]]
    """It gets a seed and the size."""
    size: int
    figures: dict[str, Figure]
    slownesses: Sequence[float] = (1,) * WORKERS
    bad_input: BadInput | None = None
    has_peers: bool = True

    def judge(self, calls: Sequence[Call], answers: Sequence[Answer]) -> list[Outcome]:
        ideal = take_fastest_free(calls, [1 / each for each in self.slownesses])
        return [
            Outcome(call, answer["took_s"] if answer else call.patience_s, ideal_s, has_failed=not answer)
            for call, answer, ideal_s in zip(calls, answers, ideal, strict=True)
        ]


class Row(NamedTuple):
    rounds: int
    cases: Sequence[Case]


# The calls


def _invent_upload(chance: Random) -> tuple[float, float]:
    """Return its work and its size. The length is lognormal, and the size tells it up to a lognormal factor."""
    length = min(chance.lognormvariate(0, 1.3), 200)
    return 0.3 + 2 * length, length * chance.lognormvariate(0, 0.5)


def _invent_blind(chance: Random) -> tuple[float, float]:
    return chance.expovariate(1), chance.lognormvariate(0, 1)


def _draw_uploads(invent: Callable[[Random], tuple[float, float]], seed: int, count: int) -> list[Call]:
    chance = seed_chance(seed)
    work, sizes = zip(*(invent(chance) for _ in range(count)), strict=True)
    calls = schedule(chance, work, busy_workers=0.8 * len(_TWO_WORKERS))
    return [replace(call, body_bytes=round(_MEDIAN_BYTES * size)) for call, size in zip(calls, sizes, strict=True)]


def _draw_batch(seed: int, count: int) -> list[Call]:
    """The interactive calls come for as long as the batch alone would keep all workers busy."""
    batch = draw_exponential(seed, count, busy_workers=math.inf)
    interactive = draw_exponential(1_000 + seed, round(count * _LIGHT_LOAD / WORKERS), busy_workers=_LIGHT_LOAD)
    return [*(replace(each, caller=1, is_batch=True) for each in batch), *interactive]


# The figures


def _pool(rounds: Sequence[Round]) -> list[Outcome]:
    return [outcome for each in rounds for outcome in each.outcomes]


def _compare(statistic: Callable[[list[float]], float], outcomes: Sequence[Outcome]) -> float:
    return statistic([each.took_s for each in outcomes]) / statistic([each.ideal_s for each in outcomes])


def _by_ideal(statistic: Callable[[list[float]], float]) -> Figure:
    return lambda rounds: _compare(statistic, _pool(rounds))


def _compare_longest(rounds: Sequence[Round]) -> float:
    outcomes = sorted(_pool(rounds), key=lambda each: each.call.work_s, reverse=True)
    return _compare(fmean, outcomes[: len(outcomes) // 100])


def _compare_interactive(rounds: Sequence[Round]) -> float:
    outcomes = [each for each in _pool(rounds) if not each.call.is_batch]
    return sum(each.took_s for each in outcomes) / sum(each.call.work_s for each in outcomes)


def _count_failed(rounds: Sequence[Round]) -> int:
    return sum(each.has_failed for each in _pool(rounds))


def _find_failed_share(rounds: Sequence[Round]) -> float:
    return _count_failed(rounds) / len(_pool(rounds))


_MEAN = {"mean/ideal": _by_ideal(fmean)}
_TIMES = _MEAN | {
    "median/ideal": _by_ideal(median),
    "p99/ideal": _by_ideal(partial(quantile, share=0.99)),
    "longest/ideal": _compare_longest,
}
_COSTS: dict[str, Figure] = {
    "idle-ms": lambda rounds: median(each.idle_ms for each in rounds),
    "cpu-ms": lambda rounds: median(each.cpu_ms for each in rounds),
    "memory-mb": lambda rounds: median(each.memory_mb for each in rounds),
}
COMMON_FIGURES: dict[str, Figure] = {
    "failed": _count_failed,
    "machine-busy-%": lambda rounds: round(fmean(each.busy_percent for each in rounds)),
}

PLAIN = Case(name="plain", draw=plain_race.draw_plain, size=plain_race.CALLS, figures=_MEAN | _COSTS)
_MIXED = Case(
    name="mixed", draw=partial(_draw_uploads, _invent_upload), size=1_000, figures=_TIMES, slownesses=_TWO_WORKERS
)
_BLIND = replace(_MIXED, name="blind", draw=partial(_draw_uploads, _invent_blind), has_peers=False)
_OVERLOAD = Case(
    name="overload",
    draw=partial(draw_overload, slots=WORKERS, mean_s=0.2),
    size=1_000,
    figures={"useful/capacity": lambda rounds: OVERLOAD * (1 - _find_failed_share(rounds))},
)
_BATCH = Case(name="batch", draw=_draw_batch, size=400, figures={"interactive/work": _compare_interactive})
_CRASH = Case(
    name="crash",
    draw=partial(draw_good_calls, slots=WORKERS),
    size=60,
    figures={"lost-%": lambda rounds: 100 * _find_failed_share(rounds)},
    bad_input=CRASHES,
)
_UNEQUAL = Case(
    name="unequal",
    draw=partial(draw_exponential, busy_workers=_LIGHT_LOAD),
    size=500,
    figures=_MEAN,
    slownesses=_UNEQUAL_WORKERS,
)

ROWS = {
    "plain": Row(3, [PLAIN]),
    "mixed": Row(3, [_MIXED, _BLIND]),
    "overload": Row(1, [_OVERLOAD]),
    "batch": Row(2, [_BATCH]),
    "bad-input": Row(1, [_CRASH, replace(_CRASH, name="hang", bad_input=HANGS)]),
    "unequal": Row(1, [_UNEQUAL]),
}
