"""What was measured of leaders, the table that shows it, and the targets."""

from __future__ import annotations

import os
import statistics
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from balancing.goals import Goal, is_broken
from balancing.statistic import quantile
from balancing.whole_run import BROKEN_GOAL, NOTHING_MEASURED

OURS, QCLUSTER = "ours", "QCluster"

_TITLE_WIDTH, _COLUMN_WIDTH = 60, 12


def _p99(samples: Sequence[float]) -> float:
    return quantile(samples, 0.99)


def _millions(samples: Sequence[float]) -> float:
    return sum(samples) / 1e6


@dataclass(frozen=True, slots=True, kw_only=True)
class Line:
    """A line of the table: a statistic of samples."""

    sample: str
    title: str
    statistic: Callable[[Sequence[float]], float] = statistics.median
    digits: int = 1
    limit: float | None = None
    """Of ours."""


LINES = (
    Line(sample="first_cold_s", title="first leader of three members, nothing runs yet, median s", digits=2, limit=3.0),
    Line(sample="first_warm_s", title="first leader, the peers daemon runs, median s", digits=3, limit=0.3),
    Line(sample="kill_ms", title="SIGKILL of the leader until the next one leads, median ms", limit=20.0),
    Line(sample="kill_ms", title="SIGKILL, max ms", statistic=max, limit=100.0),
    Line(sample="kill_ms", title="SIGKILL, rounds", statistic=len, digits=0),
    Line(sample="term_ms", title="SIGTERM, median ms"),
    Line(sample="term_ms", title="SIGTERM, max ms", statistic=max),
    Line(sample="ctrl_c_ms", title="Ctrl+C, median ms"),
    Line(sample="ctrl_c_ms", title="Ctrl+C, max ms", statistic=max),
    Line(sample="stop_ms", title="SIGSTOP, median ms", digits=0),
    Line(sample="stop_ms", title="SIGSTOP, max ms", statistic=max, digits=0),
    Line(sample="disk_ms", title="meanwhile: a write to the disk with fdatasync, median ms"),
    Line(sample="disk_ms", title="meanwhile: the same, max ms", statistic=max),
    Line(sample="kills", title="two leaders: kills", statistic=sum, digits=0),
    Line(sample="pauses", title="two leaders: pauses", statistic=sum, digits=0),
    Line(sample="asked", title="two leaders: answers of the members, millions", statistic=_millions, digits=2),
    Line(sample="overlap_ms", title="two leaders: they lead at the same time, ms in all", statistic=sum, limit=0.0),
    Line(sample="stale_writes", title="writes through old terms", statistic=len, digits=0),
    Line(sample="stale_writes", title="writes through old terms, accepted", statistic=sum, digits=0, limit=0.0),
    Line(sample="alone_s", title="without a majority the leader leads on for, s"),
    Line(sample="import_ms", title="import, median ms", limit=50.0),
    Line(sample="import_worked_ms", title="import, CPU time, median ms"),
    Line(sample="import_mb", title="import, memory, median MB", limit=6.0),
    Line(sample="member_mb", title="memory of a member, MB"),
    Line(sample="daemon_mb", title="memory of the peers daemon, MB"),
    Line(sample="etcd_mb", title="memory of its etcd, MB"),
    Line(sample="member_percent", title="at rest: a member, % of a core", digits=2),
    Line(sample="daemon_percent", title="at rest: the peers daemon, % of a core", digits=2),
    Line(sample="etcd_percent", title="at rest: its etcd, % of a core", digits=2),
    Line(sample="write_ms", title="write through a term, median ms", digits=2),
    Line(sample="write_ms", title="write through a term, p99 ms", statistic=_p99, digits=2),
    Line(sample="direct_ms", title="gRPC call to the leader, median ms", digits=2),
    Line(sample="forwarded_ms", title="gRPC call that a follower forwards, median ms", digits=2),
)


@dataclass(slots=True)
class Found:
    """Everything that was measured in one run."""

    samples: dict[tuple[str, str], list[float]] = field(default_factory=dict)
    """By the sample's name, and whose it is."""
    lines: Sequence[Line] = LINES
    other: str = QCLUSTER
    """The column beside ours."""

    def add(self, sample: str, whose: str, *values: float) -> None:
        """Take measured values."""
        self.samples.setdefault((sample, whose), []).extend(values)

    def value(self, line: Line, whose: str) -> float | None:
        """Return a figure; None: it was not measured."""
        samples = self.samples.get((line.sample, whose))
        return line.statistic(samples) if samples else None

    def table(self) -> str:
        """Return all lines that have a figure."""
        rows = [f"{'':{_TITLE_WIDTH}}{OURS:>{_COLUMN_WIDTH}}{self.other:>{_COLUMN_WIDTH}}"]
        for line in self.lines:
            values = [self.value(line, whose) for whose in (OURS, self.other)]
            if values != [None, None]:
                cells = ("-" if value is None else f"{value:,.{line.digits}f}" for value in values)
                rows.append(f"{line.title:{_TITLE_WIDTH}}" + "".join(f"{cell:>{_COLUMN_WIDTH}}" for cell in cells))
        return "\n".join(rows)

    def goals(self) -> list[Goal]:
        """Return the targets."""
        return [
            Goal(title=line.title, measured=self.value(line, OURS), limit=line.limit, unit="")
            for line in self.lines
            if line.limit is not None
        ]

    def conclude(self, *, are_all_made: bool) -> int:
        """Print the table and the targets, and return the exit code.

        Args:
            are_all_made: whether everything could be measured.
        """
        print(f"load after {os.getloadavg()[0]:.2f}\n\n{self.table()}\n\ntargets")
        goals = self.goals()
        for goal in goals:
            print(goal.line)
        if not are_all_made:
            return NOTHING_MEASURED
        return BROKEN_GOAL if is_broken(goals) else 0
