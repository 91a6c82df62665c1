"""What the coordinator, the root and the agents say to each other about floating members.

Every cluster loads these few classes. The decisions in `core.hosts.coordination` take 0.7 MB in each actor, and only
several hosts need them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from quaestor_actors.core.spec import Slot


@dataclass(frozen=True, slots=True, kw_only=True)
class Term:
    """The time for which the lease entitles the host to run floating members."""

    lease: int
    ends_at: float
    """By this host's clock since boot. It is counted from before the request to the store, to be on the safe side."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Grant:
    """Allow exactly these floating members to run here. The agents stop all others in order.

    They also stop a process that was started with another fencing token.
    """

    number: int
    slots: Mapping[Slot, int]
    """Each member with its fencing token."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobRecord:
    """The record of a floating job, as the host with this fencing token reads it from the store, or wants it there."""

    token: int
    text: str
    """As `core.job.record` writes it; empty: the store has none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordsStored:
    """The records that the store has of the members that this host has claimed."""

    records: Mapping[Slot, JobRecord]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningChanged:
    """The floating members with a process on this host have changed."""

    running: frozenset[Slot]
    grant: int
    """The number of the last grant that all agents of this host have applied."""
    records: Mapping[Slot, JobRecord] = field(default_factory=dict)
    """The records that the store should have of this host's floating jobs."""


@dataclass(frozen=True, slots=True)
class Leaving:
    """The host is about to stop; its floating members stop first."""
