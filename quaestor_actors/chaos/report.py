"""Formats the report of a chaos run: a line for each step, and the result at the end."""

from __future__ import annotations

import json
import statistics
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass

from quaestor_actors.chaos.sampling import MIN_SAMPLES, UsageSample, UsageTrend

_SCHEMA_VERSION = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class ChaosStepReport:
    number: int
    at_s: float
    """The seconds from the start of the run to this step."""
    faults: tuple[str, ...]
    """The kinds of the injected faults."""
    done: tuple[str, ...]
    """The descriptions of the injected faults."""
    skipped: tuple[str, ...]
    """The descriptions of the faults that could not be injected, with the reasons."""
    recovery_s: float | None
    """From the end of the last fault until the cluster was healthy. None if it never was, or no fault was injected."""

    def __str__(self) -> str:
        faults = [*self.done, *(f"skipped: {why}" for why in self.skipped)]
        after = f"; recovered after {self.recovery_s:.1f} s" if self.recovery_s is not None else ""
        return f"#{self.number}  {' + '.join(faults)}{after}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ChaosRunReport:
    seed: int
    command: str
    """The command line with which the user can repeat this chaos run, with the same faults."""
    seconds: float
    steps: tuple[ChaosStepReport, ...]
    broken: tuple[str, ...]
    """The messages of the checks that failed."""
    trends: tuple[UsageTrend, ...]
    asked: int
    answered: int
    interrupted: bool
    evidence: str | None
    """The directory with the saved logs and state, or None if no check has failed."""

    @property
    def has_passed(self) -> bool:
        return not self.broken

    def to_text(self) -> str:
        parts = [
            f"seed {self.seed}: {len(self.steps)} steps in {self.seconds:.0f} s"
            + (", interrupted" if self.interrupted else ""),
            _fault_table(self.steps),
            _trend_table(self.trends),
            f"clients asked {self.asked} times, and got {self.answered} answers",
            self._conclude(),
        ]
        return "\n\n".join(part for part in parts if part)

    def _conclude(self) -> str:
        if self.has_passed:
            return "HELD"
        lines = ["BROKEN", *(f"  {each}" for each in self.broken), f"repeat it with: {self.command}"]
        if self.evidence is not None:
            lines.append(f"logs and state: {self.evidence}")
        return "\n".join(lines)

    def to_json(self) -> str:
        document = {"version": _SCHEMA_VERSION, "held": self.has_passed, **asdict(self)}
        return json.dumps(document, indent=2)


def align_columns(header: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    lines = [header, *rows]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return ["  ".join(map(str.ljust, line, widths, strict=True)).rstrip() for line in lines]


def _fault_table(steps: Sequence[ChaosStepReport]) -> str:
    times: dict[str, list[float]] = defaultdict(list)
    counts: dict[str, int] = defaultdict(int)
    for step in steps:
        for fault in step.faults:
            counts[fault] += 1
            if step.recovery_s is not None:
                times[fault].append(step.recovery_s)
    rows = [
        (
            fault,
            str(count),
            f"{statistics.median(times[fault]):.1f} s" if times[fault] else "-",
            f"{max(times[fault]):.1f} s" if times[fault] else "-",
        )
        for fault, count in sorted(counts.items())
    ]
    return "\n".join(align_columns(("FAULT", "COUNT", "RECOVERY", "LONGEST"), rows)) if rows else ""


def _trend_table(trends: Sequence[UsageTrend]) -> str:
    if not trends:
        return ""
    rows = [
        (
            each.who,
            _format_trend(each, lambda sample: str(sample.descriptors)),
            _format_trend(each, lambda sample: f"{sample.memory_mb:.0f}"),
            str(each.samples),
            (each.growth and "GROWS") or ("flat" if each.samples >= MIN_SAMPLES else "too few samples"),
        )
        for each in trends
    ]
    head = ("PROCESS", "DESCRIPTORS", "MEMORY MB", "SAMPLES", "")
    return "\n".join(("first/last/highest of each kind of process", *align_columns(head, rows)))


def _format_trend(trend: UsageTrend, show: Callable[[UsageSample], str]) -> str:
    return "/".join(show(each) for each in (trend.first, trend.last, trend.highest))
