"""Describes a backup and the changes that restoring it would make."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import field
from datetime import datetime

from quaestor_actors.core.backup.contents import Backup, JobHistoryKey
from quaestor_actors.core.job.record import JobHistory
from quaestor_actors.operations.views.text import escape_unprintable
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class RestorePlan:
    etcd_name: str = ""
    """Empty if no etcd is restored."""
    changed_keys: Mapping[tuple[str, str], Counter[str]] = field(default_factory=dict)
    """From `count_changes`, by group and state. The name of the state is empty for the group's plain values."""
    leaders: Mapping[str, str] = field(default_factory=dict)
    """By group. The restore ends their terms."""
    job_histories: Mapping[JobHistoryKey, JobHistory] = field(default_factory=dict)
    floating_job_histories: Mapping[JobHistoryKey, JobHistory] = field(default_factory=dict)
    steps: tuple[str, ...] = ()
    to_restart: Mapping[str, int] = field(default_factory=dict)
    """The pids of the running floating members, which get a new fencing token."""
    to_start: tuple[str, ...] = ()
    """The floating members that get a new token although they have ended, or their host does not answer."""
    unknown_jobs: tuple[str, ...] = ()
    """The jobs that are in the backup but are not configured on any host."""
    silent_hosts: tuple[str, ...] = ()
    """Each with the reason."""


def describe_backup(backup: Backup) -> str:
    groups = f"the group {min(backup.groups)}" if len(backup.groups) == 1 else "groups"
    origin = f"the cluster {backup.cluster}" if backup.cluster else groups
    counts = {
        "group": backup.groups,
        "value": backup.values,
        "job record": backup.job_histories,
        "step record": backup.steps,
    }
    extent = (
        ", ".join(_format_count(len(found), word) for word, found in counts.items() if found) or "no values or records"
    )
    return escape_unprintable(
        f"{origin} at {datetime.fromtimestamp(backup.taken_at).astimezone():%Y-%m-%d %H:%M:%S %Z}: {extent}"
    )


def describe_restore_plan(plan: RestorePlan) -> list[str]:
    return list(map(escape_unprintable, _list_changes(plan)))


def _list_changes(plan: RestorePlan) -> Iterator[str]:
    if plan.etcd_name:
        yield f"raise all tokens and revisions in etcd ({plan.etcd_name})"
    for group, leader in sorted(plan.leaders.items()):
        yield f"end the term of {leader} in {group}"
    for (group, state), counts in sorted(plan.changed_keys.items()):
        what = ", ".join(f"{action} {_format_count(number, 'key')}" for action, number in sorted(counts.items()))
        yield f"restore {f'the state {state}' if state else 'the values'} of {group}: {what}"
    for name, record in sorted({**plan.job_histories, **plan.floating_job_histories}.items()):
        yield f"replace the record of the job {name}: {'paused' if record.paused else 'not paused'}"
    for agent in plan.steps:
        yield f"replace the record of the step {agent}"
    for member in sorted(plan.to_restart):
        yield f"restart {member} with a new token"
    for member in plan.to_start:
        yield f"start {member} again with a new token, even if it has finished"


def _format_count(number: int, word: str) -> str:
    return f"{number:,} {word}{'' if number == 1 else 's'}"
