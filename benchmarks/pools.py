"""Gives the same calls to quaestor, HAProxy, LitServe, mosec and Ray Serve, each as it comes and tuned. It needs root.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import asyncio
import resource
import sys
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from balancing import isolation, plain_race
from balancing.goals import Goal, is_broken
from balancing.impatient_callers import insist, play, wait_for_workers
from balancing.pool_rows import COMMON_FIGURES, PLAIN, ROWS, Case, Outcome, Round, Row
from balancing.pool_settings import TUNED, UNTUNED
from balancing.web_calls import Call
from balancing.web_pool import LOAD_S, SETTLE_S, RunPool, Site, describe_peers
from balancing.whole_run import BROKEN_GOAL, conditions, run_isolated, say
from measure import processes
from measure.names import names_among

_QUICK_PART = 4
_STAGGER_S = 0.53
"""Between the beginnings of pools that run side by side, so that their calls do not come at the same moments."""

type _Table = Mapping[tuple[str, str, str], float]
"""By case, figure and column."""


class _Cell(NamedTuple):
    case: Case
    contender: str
    is_tuned: bool

    @property
    def column(self) -> str:
        return self.contender + "-tuned" * self.is_tuned

    @property
    def run_pool(self) -> RunPool:
        return (TUNED[self.case.name] if self.is_tuned else UNTUNED)[self.contender]


# The measurements


def _list_heats(row: Row, contenders: Sequence[str]) -> list[list[_Cell]]:
    """Return the groups of cells that run at the same time."""
    cells = [
        _Cell(case, name, is_tuned)
        for case in row.cases
        for name in contenders
        for is_tuned in (False, True)
        if (case.has_peers or name == "quaestor") and (not is_tuned or name in TUNED[case.name])
    ]
    alone = [each for each in cells if each.case is PLAIN or each.contender == "ray"]
    together = [each for each in cells if each not in alone]
    return [heat for heat in (together, *([each] for each in alone)) if heat]


def _race_plain(cell: _Cell, parent: Path, calls: Sequence[Call]) -> Round:
    start_client = plain_race.start_ray_client if cell.column == "ray-tuned" else plain_race.start_web_client
    with cell.run_pool(site := Site.create(parent)):
        race = plain_race.race(partial(start_client, site), calls)
    answers = [None if "error" in each else each for each in race.results]
    return Round(PLAIN.judge(calls, answers), race.busy_percent, race.idle_ms, race.cpu_ms, race.memory_mb)


async def _play(cell: _Cell, port: int, calls: Sequence[Call], zero: float) -> list[Outcome]:
    async with asyncio.TaskGroup() as tasks:
        if cell.case.bad_input:
            until = zero + max(each.at_s for each in calls)
            tasks.create_task(insist(port, cell.case.bad_input, since=zero, until=until))
        return cell.case.judge(calls, await play(port, calls, zero, marks_batch=cell.is_tuned))


async def _play_all(heat: Sequence[_Cell], sites: Sequence[Site], calls: Mapping[str, list[Call]]) -> list[Round]:
    now, before = time.monotonic(), processes.machine_ticks()
    plays = [
        _play(cell, site.port, calls[cell.case.name], now + number * _STAGGER_S)
        for number, (cell, site) in enumerate(zip(heat, sites, strict=True), start=1)
    ]
    found = await asyncio.gather(*plays)
    busy_percent = processes.find_busy_percent(since=before)
    return [Round(outcomes, busy_percent) for outcomes in found]


def _run_heat(heat: Sequence[_Cell], parent: Path, calls: Mapping[str, list[Call]]) -> list[Round]:
    """Give each cell a new pool, and the calls of its case."""
    if heat[0].case is PLAIN:
        return [_race_plain(heat[0], parent, calls[PLAIN.name])]
    sites = [Site.create(parent, each.case.slownesses, LOAD_S if each.case.bad_input else 0) for each in heat]
    with ExitStack() as stack:
        for cell, site in zip(heat, sites, strict=True):
            stack.enter_context(cell.run_pool(site))
        for site in sites:
            wait_for_workers(site.port, site.workers)
        time.sleep(SETTLE_S)
        return asyncio.run(_play_all(heat, sites, calls))


def _measure_row(row: Row, contenders: Sequence[str], directory: Path, *, is_quick: bool) -> _Table:
    heats = _list_heats(row, contenders)
    found = defaultdict[tuple[str, str], list[Round]](list)
    for seed in range(1, 2 if is_quick else row.rounds + 1):
        calls = {each.name: each.draw(seed, each.size // (_QUICK_PART if is_quick else 1)) for each in row.cases}
        for heat in heats:
            say(f"round {seed}: " + ", ".join(f"{each.case.name} {each.column}" for each in heat))
            for cell, result in zip(heat, _run_heat(heat, directory, calls), strict=True):
                found[cell.case.name, cell.column].append(result)
        heats = [heat[::-1] for heat in reversed(heats)]
    return {
        (case.name, title, column): figure(rounds)
        for case in row.cases
        for title, figure in (case.figures | COMMON_FIGURES).items()
        for (name, column), rounds in found.items()
        if name == case.name
    }


# The output


def _print_line(case: str, figure: str, cells: Iterable[str]) -> None:
    print(f"{case:8} {figure:16}", *(f"{each:>14}" for each in cells), flush=True)


def _format(value: float | None) -> str:
    return "-" if value is None else f"{value:.3f}" if isinstance(value, float) else str(value)


def _list_goals(table: _Table) -> list[Goal]:
    def divide(case: str, figure: str, column: str, other: str) -> float | None:
        ours, theirs = table.get((case, figure, column)), table.get((case, figure, other))
        return ours / theirs if ours and theirs else None

    mean, median = (table.get(("mixed", each, "quaestor-tuned")) for each in ("mean/ideal", "median/ideal"))
    blind = divide("blind", "mean/ideal", "quaestor-tuned", "quaestor")
    plain = divide("plain", "mean/ideal", "quaestor", "litserve")
    return [
        Goal(title="mixed lengths, shortest first: the mean, by the ideal queue's", measured=mean, limit=0.6),
        Goal(title="mixed lengths, shortest first: the median, by the ideal queue's", measured=median, limit=0.45),
        Goal(title="size tells nothing, shortest first: the mean, by first come", measured=blind, limit=1.02),
        Goal(title="plain: the gateway's mean, by LitServe's", measured=plain, limit=1),
        isolation.judge_packets(),
    ]


def _describe(contenders: Sequence[str]) -> str:
    return describe_peers(*(each for each in contenders if each not in {"quaestor", "haproxy"}))


def _measure(directory: Path, rows: Sequence[str], contenders: Sequence[str], *, is_quick: bool) -> int:
    began = time.monotonic()
    print(f"{conditions()}\npeers: {_describe(contenders)}\n")
    columns = [name + ending for name in contenders for ending in ("", "-tuned")]
    _print_line("case", "figure", columns)
    table: dict[tuple[str, str, str], float] = {}
    for row in rows:
        table |= (found := _measure_row(ROWS[row], contenders, directory, is_quick=is_quick))
        for case, figure in dict.fromkeys(key[:2] for key in found):
            _print_line(case, figure, (_format(found.get((case, figure, each))) for each in columns))
    goals = _list_goals(table)
    print("\ntargets", *(each.line for each in goals), sep="\n")
    print(f"\ntook {(time.monotonic() - began) / 60:.1f} minutes")
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the measurements."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    for option, known in ("--rows", ROWS), ("--contenders", UNTUNED):
        parser.add_argument(option, type=names_among(known), default=tuple(known), metavar="A,B", help=", ".join(known))
    parser.add_argument("--quick", action="store_true", help="one round of each row, with a quarter of its calls")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    measure = partial(_measure, rows=options.rows, contenders=options.contenders, is_quick=options.quick)
    return run_isolated(measure, partial(_describe, options.contenders))


if __name__ == "__main__":
    sys.exit(main())
