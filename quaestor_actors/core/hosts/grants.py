"""The messages between the coordinator, the root and the agents about floating members.

Every cluster loads these few classes. The decisions in `core.hosts.coordination` take 0.7 MB in each actor, and only
several hosts need them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from quaestor_actors.core.spec import Slot


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseTerm:
    """The time for which the lease entitles the host to run floating members."""

    lease: int
    ends_at: float
    """When the lease ends, by this host's clock since boot. To be safe, it counts from before the request."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Grant:
    """Allow exactly these floating members to run here. The agents stop all others in order.

    They also stop a process that was started with another fencing token.
    """

    number: int
    tokens_by_slot: Mapping[Slot, int]
    """The fencing token of each member that may run here."""
    digests: Mapping[int, str] = field(default_factory=dict)
    """By their tokens, the digests for which one-off steps were claimed; empty while the store's content is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobRecord:
    """The record of a floating job, as the host with this fencing token reads it from the store, or wants it there."""

    token: int
    text: str
    """The record as `core.job.record` writes it; empty: the store has none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobRecordsStored:
    """The records that the store has of the members that this host has claimed."""

    records: Mapping[Slot, JobRecord]


class StepOutcome(StrEnum):
    """How a run of a floating one-off step has turned out."""

    RUNNING = "running"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    STOPPED = "stopped"
    """The run's host no longer needed it, so it says nothing about the step."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepRequest:
    """This host needs a successful run of a floating one-off step, on whichever host."""

    number: int
    """The incarnation of the member that waits."""
    digest: str
    """The digest of the specification to run: see `AgentSpec.step_digest`."""
    previous_digest: str = ""
    """The digest before this change; only a later success counts. Empty: any success counts."""
    is_forced: bool = False
    """Whether an operator wants another run, so that no earlier success counts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepResult:
    """How the run of a step under this fencing token has ended on this host."""

    token: int
    outcome: StepOutcome
    error: str = ""
    """Why the run has failed, with its output."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepNeeds:
    """The floating one-off steps of this host."""

    slots: frozenset[Slot] = frozenset()
    """All configured steps. They never run here because of a placement."""
    requests: Mapping[Slot, StepRequest] = field(default_factory=dict)
    results: Mapping[Slot, StepResult] = field(default_factory=dict)
    """The last result of each step, which the store should have."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepAnswer:
    """What the store says about the request with this number."""

    request_number: int
    outcome: StepOutcome
    """The outcome of the run; `running`: there is no result yet."""
    host: str
    """The host of the run; empty: there is none."""
    error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepPermit:
    """What the coordinator has said about one step, for its supervisor."""

    token: int | None = None
    """The fencing token with which the step may run here; None: it must not."""
    digest: str = ""
    """The digest for which the step was claimed; empty: it is not known."""
    answer: StepAnswer | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class StepsAnswered:
    """The answers to all requests of this host."""

    answers: Mapping[Slot, StepAnswer]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningSlotsChanged:
    """The floating members with a process on this host have changed."""

    running_slots: frozenset[Slot]
    applied_grant: int
    """The number of the last grant that all agents of this host have applied."""
    records: Mapping[Slot, JobRecord] = field(default_factory=dict)
    """The records that the store should have of this host's floating jobs."""
    steps: StepNeeds = field(default_factory=StepNeeds)


@dataclass(frozen=True, slots=True)
class HostLeaving:
    """The host is about to stop; its floating members stop first."""
