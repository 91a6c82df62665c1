"""The figures of a run: samples as they were measured, and what is said of them."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field

Statistic = Callable[[Sequence[float]], float]


@dataclass(frozen=True, slots=True, kw_only=True)
class Metric:
    """One line of the table: a statistic of samples."""

    name: str
    sample: str
    statistic: Statistic
    title: str
    digits: int = 2


def first(samples: Sequence[float]) -> float:
    """Return the only sample."""
    return samples[0]


def count(samples: Sequence[float]) -> float:
    """Return how many samples there are."""
    return float(len(samples))


AGENTS = (1, 30, 100, 300)
"""How many agents there are in the measure of that name."""
SERVICES = 100
"""How many of the most agents are gRPC services in the measure of that name."""


def _for_agents(name: str, title: str, *, sample: str = "", digits: int = 2) -> tuple[Metric, ...]:
    """Return a median for each number of agents."""
    return tuple(
        Metric(
            name=f"agents_{agents}_{name}",
            sample=f"agents_{agents}_{sample or name}",
            statistic=statistics.median,
            title=title.format(f"{agents} agent" + "s" * (agents > 1)),
            digits=digits,
        )
        for agents in AGENTS
    )


METRICS = (
    Metric(
        name="restart_median_ms",
        sample="forked_ms",
        statistic=statistics.median,
        title="SIGKILL to replacement forked, median ms",
    ),
    Metric(name="restart_max_ms", sample="forked_ms", statistic=max, title="SIGKILL to replacement forked, max ms"),
    Metric(
        name="restart_exec_median_ms",
        sample="executed_ms",
        statistic=statistics.median,
        title="SIGKILL to replacement executed, median ms",
    ),
    Metric(name="restart_trials", sample="forked_ms", statistic=count, title="  trials", digits=0),
    Metric(name="start_s", sample="start_s", statistic=statistics.median, title="1,000 members started, s"),
    Metric(name="stop_s", sample="stop_s", statistic=statistics.median, title="1,000 members stopped, s"),
    Metric(
        name="gone_s", sample="gone_s", statistic=statistics.median, title="1,000 members stopped, supervisor gone, s"
    ),
    Metric(
        name="idle_100_percent",
        sample="idle_100_percent",
        statistic=first,
        title="idle, 100 members, % of a core",
        digits=3,
    ),
    Metric(
        name="idle_100_charged_percent",
        sample="idle_100_charged_percent",
        statistic=first,
        title="  the same as charged in ticks",
        digits=3,
    ),
    Metric(
        name="idle_1000_percent",
        sample="idle_1000_percent",
        statistic=first,
        title="idle, 1,000 members, % of a core",
        digits=3,
    ),
    Metric(
        name="idle_1000_charged_percent",
        sample="idle_1000_charged_percent",
        statistic=first,
        title="  the same as charged in ticks",
        digits=3,
    ),
    Metric(
        name="idle_sample_percent",
        sample="idle_sample_percent",
        statistic=first,
        title="idle, the sample's tree, % of a core",
        digits=3,
    ),
    Metric(name="pss_1_mb", sample="pss_1_mb", statistic=first, title="PSS, 1 member, MB", digits=1),
    Metric(name="pss_100_mb", sample="pss_100_mb", statistic=first, title="PSS, 100 members, MB", digits=1),
    Metric(name="pss_1000_mb", sample="pss_1000_mb", statistic=first, title="PSS, 1,000 members, MB", digits=1),
    Metric(name="member_kb", sample="member_kb", statistic=first, title="PSS for each further member, KB", digits=1),
    Metric(name="sample_mb", sample="sample_mb", statistic=first, title="PSS of the sample's tree, MB", digits=1),
    Metric(
        name="sample_workers_mb",
        sample="sample_workers_mb",
        statistic=first,
        title="PSS of the sample's workers, MB",
        digits=1,
    ),
    Metric(name="crash_starts", sample="crash_starts", statistic=first, title="crash loop, starts", digits=0),
    Metric(
        name="crash_percent",
        sample="crash_percent",
        statistic=first,
        title="crash loop, % of a core after 5 s",
        digits=2,
    ),
    *_for_agents("start_s", "{} started, s"),
    *_for_agents("stop_s", "{} stopped, s"),
    *_for_agents("gone_s", "{} stopped, supervisor gone, s"),
    *_for_agents("restart_median_ms", "{}, SIGKILL to fork, median ms", sample="forked_ms"),
    *_for_agents("pss_mb", "PSS, {}, MB", digits=1),
    Metric(name="agent_kb", sample="agent_kb", statistic=first, title="PSS for each further agent, KB", digits=0),
    *_for_agents("idle_percent", "idle, {}, % of a core", digits=3),
    Metric(
        name="agents_idle_more_percent",
        sample="agents_idle_more_percent",
        statistic=first,
        title="  300 agents more than 1, % of a core",
        digits=3,
    ),
    *(
        Metric(name=f"services_{name}", sample=f"services_{name}", statistic=first, title=title, digits=digits)
        for name, title, digits in (
            ("start_s", f"{AGENTS[-1]} agents, {SERVICES} of them gRPC: all serve, s", 1),
            ("start_members_cpu_s", "  CPU time of the members, s", 1),
            ("start_own_cpu_s", "  CPU time of the tree, s", 1),
            ("pss_mb", "  PSS of the tree, MB", 1),
            ("idle_percent", "  idle, % of a core", 3),
            ("reload_nothing_s", "  reload that changes nothing, s", 2),
            ("reload_one_s", "  reload that changes one agent, s", 2),
            ("restart_s", "  restart of all, s", 1),
            ("stop_s", "  stop of all, s", 2),
            ("gone_s", "  and the supervisor gone, s", 2),
        )
    ),
)


@dataclass(slots=True)
class Figures:
    """Everything that was measured in one run; filled by the measures."""

    samples: dict[str, dict[str, list[float]]] = field(default_factory=dict)
    """By sample's name, then by peer."""
    remarks: list[str] = field(default_factory=list)
    """What was skipped or went wrong, for people."""
    has_failed: bool = False
    """Something could not be measured although its peer is there."""

    def add(self, sample: str, peer: str, *values: float) -> None:
        """Take measured values."""
        self.samples.setdefault(sample, {}).setdefault(peer, []).extend(values)

    def remark(self, text: str) -> None:
        """Take something that people must know about the run."""
        self.remarks.append(text)

    def fail(self, text: str) -> None:
        """Take something that could not be measured, and why."""
        self.remark(text)
        self.has_failed = True

    def value(self, name: str, peer: str) -> float | None:
        """Return a metric of a peer, or None if it was not measured."""
        metric = next(metric for metric in METRICS if metric.name == name)
        samples = self.samples.get(metric.sample, {}).get(peer)
        return metric.statistic(samples) if samples else None

    def document(self) -> dict[str, object]:
        """Return the samples and remarks for machines."""
        return asdict(self)
