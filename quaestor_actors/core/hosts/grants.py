"""Defines the messages between the coordinator, the root and the agents about floating members and releases.

They are kept apart from `core.hosts.coordination` to save memory: every cluster loads these few classes, but that
module takes 0.7 MB in each actor, and only clusters with several hosts need it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum
from typing import Annotated

from quaestor_actors.core.agent.state import MovedMemberState
from quaestor_actors.core.spec import Slot
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import Key


@dataclass(frozen=True, slots=True, kw_only=True)
class HostLease:
    """A host's etcd lease, and the time until which it allows the host to run floating members."""

    lease: int
    expires_at: Annotated[float, Key("ends_at")]
    """By this host's clock since boot. To be safe, the lifetime counts from before the request to etcd was sent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FloatingMemberGrant:
    """Tells the agents exactly which floating members may run on this host.

    They stop all others in order, and also a process that was started with another fencing token.
    """

    number: int
    token_by_member: Mapping[Slot, int]
    """The fencing token of each member that may run here."""
    one_off_digest_by_fencing_token: Mapping[int, str] = field(default_factory=dict)
    """The settings with which each claimed step runs. It is empty while this host's copy of the keys is out of date."""
    moved_states: Mapping[Slot, MovedMemberState] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberMove:
    """A command's request that this host pass a floating member to another host."""

    host: str
    token: int
    """The fencing token of the claim that is to end, so that a member that comes back does not move again."""
    state: MovedMemberState | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredFloatingJobHistory:
    """The stored history of a floating job, with the fencing token of the host that reads or writes it."""

    token: int
    text: str
    """The job's history as `core.job.record` formats it, or "" if etcd has none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobHistoriesReadFromEtcd:
    """The records of the floating jobs that this host has claimed."""

    records: Mapping[Slot, StoredFloatingJobHistory]


class OneOffRunOutcome(StrEnum):
    RUNNING = "running"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    STOPPED = "stopped"
    """The run was stopped because its host no longer needed it, so it is neither success nor failure."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OneOffRunRequest:
    """A host's request for a successful run of a floating one-off step, on whichever host."""

    number: int
    """The incarnation of the step's waiting member."""
    digest: str
    """The digest of the specification to run: see `AgentSpec.step_digest`."""
    previous_spec_digest: str = ""
    """The digest of the step's settings before the current change, or "" if there is none.

    If it is set, only a successful run that came after the runs with these old settings satisfies the request.
    """
    is_rerun_forced: bool = False
    """Whether an operator wants another run, so that no earlier success counts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OneOffRunResult:
    token: int
    outcome: OneOffRunOutcome
    error: str = ""
    """Why the run has failed, with its output."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostOneOffSteps:
    configured_step_members: frozenset[Slot] = frozenset()
    """All floating one-off steps in this host's configuration.

    Unlike other floating members, they do not start here just because the coordinator has placed them here.
    """
    pending_run_requests: Mapping[Slot, OneOffRunRequest] = field(default_factory=dict)
    results_to_store: Mapping[Slot, OneOffRunResult] = field(default_factory=dict)
    """The last result of each one-off step on this host, which should be written to etcd."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OneOffRunAnswer:
    """The answer to a request for a one-off step's run, derived from the step's record in etcd."""

    run_request_number: int
    outcome: OneOffRunOutcome
    """It is `running` while there is no result yet."""
    host: str
    """The host on which the step runs or has run, or "" if there is none."""
    run_error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class OneOffRunPermission:
    """Tells a one-off step's supervisor whether to run it here, or how another run ended."""

    token: int | None = None
    """The fencing token with which the step may run on this host, or None if it must not run."""
    claimed_spec_digest: str = ""
    """The digest of the specification for which the step was claimed, or "" if it is not known."""
    run_request_answer: OneOffRunAnswer | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class OneOffRunAnswersReceived:
    """The answers to all of this host's requests for one-off step runs."""

    answers: Mapping[Slot, OneOffRunAnswer]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningMembersChanged:
    """The floating members with a process on this host have changed."""

    running_members: frozenset[Slot]
    applied_grant: int
    """The number of the last `FloatingMemberGrant` that all agents of this host have applied."""
    job_records: Mapping[Slot, StoredFloatingJobHistory] = field(default_factory=dict)
    """The records of this host's floating jobs, as they should be written to etcd."""
    steps: HostOneOffSteps = field(default_factory=HostOneOffSteps)
    moves: Mapping[Slot, MemberMove] = field(default_factory=dict)
    """The requested moves that may begin now."""


@dataclass(frozen=True, slots=True)
class HostLeaving:
    """The host is about to stop; its floating members stop first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FinishedDeploy:
    """A command has brought a release to all hosts but the absent ones."""

    number: int
    """Of the `ReleaseRecord` that the command has seen. If etcd has a later record, the deploy is not recorded."""
    release: str
    is_rollback: bool = False
    absent_hosts: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class HostRelease:
    """What one host adds to the `ReleaseRecord`."""

    release: str = ""
    """The one in force or on trial, or "" for a cluster that was started from Python, without files."""
    is_on_trial: bool = False
    is_rollback: bool = False
    deploy: FinishedDeploy | None = None
    claim: str = ""
    """The `DeployClaim.text` of the first of this host's commands that want to deploy, if any."""
