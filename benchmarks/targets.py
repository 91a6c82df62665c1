"""What the project promises about its speed and size, and whether a run kept it."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from figures import Figures

OURS = "ours"


class Outcome(StrEnum):
    """Of one target."""

    PASS = "PASS"  # noqa: S105 - no password
    FAIL = "FAIL"
    SKIP = "SKIP"
    """It was not measured, or what it is compared with was not."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """An upper limit of one of our figures: absolute, or as a multiple of another figure of the same run."""

    metric: str
    limit: float
    unit: str
    relative_to: str | None = None
    """The peer whose figure it is compared with."""
    by: str | None = None
    """The other metric of ours that it is compared with."""
    strict: bool = False
    """Below the limit, not at it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """A target beside what was measured."""

    target: Target
    outcome: Outcome
    measured: float | None
    """In the target's unit."""


TARGETS = (
    Target(metric="restart_max_ms", limit=30, unit="ms"),
    Target(metric="start_s", limit=1, unit="x", relative_to="daemontools"),
    Target(metric="gone_s", limit=1, unit="s"),
    Target(metric="idle_100_percent", limit=0.2, unit="%"),
    Target(metric="idle_100_percent", limit=1, unit="x", relative_to="supervisord"),
    Target(metric="idle_1000_percent", limit=1, unit="%"),
    Target(metric="sample_mb", limit=90, unit="MB"),
    Target(metric="agent_kb", limit=300, unit="KB"),
    # Three times as many take at most three times as long.
    Target(metric="agents_300_start_s", limit=3, unit="x", by="agents_100_start_s"),
    Target(metric="agents_300_gone_s", limit=3, unit="x", by="agents_100_gone_s"),
    Target(metric="member_kb", limit=20, unit="KB"),
    # Hardly more than noise: with one agent, intervals of 10 s differed by 0.08 on a busy machine.
    Target(metric="agents_idle_more_percent", limit=0.1, unit="%"),
    Target(metric="crash_percent", limit=1, unit="%", strict=True),
)


def judge(figures: Figures) -> list[Verdict]:
    """Return the verdict on every target."""
    return [_judge(target, figures) for target in TARGETS]


def _judge(target: Target, figures: Figures) -> Verdict:
    measured = figures.value(target.metric, OURS)
    if measured is not None and (target.relative_to or target.by):
        other = figures.value(target.by or target.metric, target.relative_to or OURS)
        measured = measured / other if other else None
    if measured is None:
        return Verdict(target=target, outcome=Outcome.SKIP, measured=None)
    kept = measured < target.limit if target.strict else measured <= target.limit
    return Verdict(target=target, outcome=Outcome.PASS if kept else Outcome.FAIL, measured=measured)
