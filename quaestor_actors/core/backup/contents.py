"""What a backup contains. Nothing in it depends on etcd's version, its hosts, or the spelling of its keys."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from quaestor_actors.core.job.record import Record
from quaestor_actors.core.peers.keys import ValueName


class JobName(NamedTuple):
    """A job with a record of its own."""

    agent: str
    host: str = ""
    """Empty: it floats, or its cluster has one host."""

    def __str__(self) -> str:
        return f"{self.agent}@{self.host}" if self.host else self.agent


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """The lasting data of groups, and of one cluster."""

    taken_at: float
    """In seconds since the epoch."""
    cluster: str = ""
    """Empty: it has only groups."""
    is_local: bool = False
    """Whether the groups were in the peers daemon's own etcd for one machine."""
    highest: int = 0
    """No token or revision that had been handed out was higher; 0: there was no etcd."""
    groups: frozenset[str] = frozenset()
    """All that had members or values."""
    values: Mapping[ValueName, str] = field(default_factory=dict)
    jobs: Mapping[JobName, Record] = field(default_factory=dict)
    steps: Mapping[str, str] = field(default_factory=dict)
    """The records of floating one-off steps, by their agents."""


def select_group(backup: Backup, group: str) -> Backup:
    """Return the part of a backup that belongs to one group."""
    values = {name: value for name, value in backup.values.items() if name.group == group}
    return replace(backup, cluster="", groups=frozenset({group}), values=values, jobs={}, steps={})
