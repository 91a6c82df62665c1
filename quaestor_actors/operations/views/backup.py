"""Describes a backup, and what its restore changes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime

from quaestor_actors.core.backup.contents import Backup, JobName
from quaestor_actors.core.job.record import JobHistory
from quaestor_actors.operations.views.text import escape_unprintable


@dataclass(frozen=True, slots=True, kw_only=True)
class RestorePlan:
    """What a restore changes."""

    etcd_name: str = ""
    """The name of the etcd that is restored; empty if there is none."""
    value_changes: Mapping[tuple[str, str], Counter[str]] = field(default_factory=dict)
    """The counts of changed keys by group and state, from `core.backup.changes.count_changes`."""
    leaders: Mapping[str, str] = field(default_factory=dict)
    """The leaders whose terms end, by group."""
    jobs: Mapping[JobName, JobHistory] = field(default_factory=dict)
    floating_jobs: Mapping[JobName, JobHistory] = field(default_factory=dict)
    steps: tuple[str, ...] = ()
    restarted_members: Mapping[str, int] = field(default_factory=dict)
    """The floating members that get a new token, each with the pid that has the old one."""
    other_started_members: tuple[str, ...] = ()
    """The other floating members that get a new token: they have ended, or their host is silent."""
    unknown_jobs: tuple[str, ...] = ()
    """The jobs of the backup that no host has."""
    silent_hosts: tuple[str, ...] = ()
    """The hosts that do not answer, each with the reason."""


def describe_backup(backup: Backup) -> str:
    """Return the origin, the time and the extent of a backup."""
    groups = f"the group {min(backup.groups)}" if len(backup.groups) == 1 else "groups"
    origin = f"the cluster {backup.cluster}" if backup.cluster else groups
    counts = {"group": backup.groups, "value": backup.values, "job record": backup.jobs, "step record": backup.steps}
    extent = (
        ", ".join(_format_count(len(found), word) for word, found in counts.items() if found) or "no values or records"
    )
    return escape_unprintable(
        f"{origin} at {datetime.fromtimestamp(backup.taken_at).astimezone():%Y-%m-%d %H:%M:%S %Z}: {extent}"
    )


def list_changes(plan: RestorePlan) -> list[str]:
    """Return a line for each change."""
    return list(map(escape_unprintable, _iter_change_lines(plan)))


def _iter_change_lines(plan: RestorePlan) -> Iterator[str]:
    if plan.etcd_name:
        yield f"raise all tokens and revisions in etcd ({plan.etcd_name})"
    for group, leader in sorted(plan.leaders.items()):
        yield f"end the term of {leader} in {group}"
    for (group, state), counts in sorted(plan.value_changes.items()):
        what = ", ".join(f"{action} {_format_count(number, 'key')}" for action, number in sorted(counts.items()))
        yield f"restore {f'the state {state}' if state else 'the values'} of {group}: {what}"
    for name, record in sorted({**plan.jobs, **plan.floating_jobs}.items()):
        yield f"replace the record of the job {name}: {'paused' if record.paused else 'not paused'}"
    for agent in plan.steps:
        yield f"replace the record of the step {agent}"
    for member in sorted(plan.restarted_members):
        yield f"restart {member} with a new token"
    for member in plan.other_started_members:
        yield f"start {member} again with a new token, even if it has finished"


def _format_count(number: int, word: str) -> str:
    return f"{number:,} {word}{'' if number == 1 else 's'}"
