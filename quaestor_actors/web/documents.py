"""The documents that only the HTTP API writes, except for the overview. `operations.views.fields` has the rules."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, NotRequired, TypedDict, final

from quaestor_actors.core.member.signals import SignalOutcome
from quaestor_actors.operations.views.command_documents import LogLineMetadataFields
from quaestor_actors.operations.views.fields import Field, OptionalHostNameField, Time
from quaestor_actors.operations.views.plan import PlanActionDocument
from quaestor_actors.operations.views.status_documents import (
    CallCountsDocument,
    ConfigurationDocument,
    SchemaVersionAndClusterFields,
)
from quaestor_actors.operations.waiting.goals import GoalProgress
from quaestor_actors.web.overview_documents import UsageFields

_Progress = Annotated[str, Field(convert=str, enum=GoalProgress)]


class ErrorDocument(TypedDict):
    """The body of an error response."""

    error: str
    """The reason, and usually the remedy, for people."""
    is_outdated: NotRequired[bool]
    """The request had the digest of a plan that has changed."""


class RemarksFields(TypedDict, total=False):
    """What the API may add to each document."""

    remarks: Sequence[str]
    """What the document lacks, for people; missing: nothing."""


class LogStreamRemarkDocument(LogLineMetadataFields):
    """`quaestor logs -o json`; one such object in each line."""

    text: str
    """The line. Bytes that are not UTF-8 are replaced."""
    is_error: NotRequired[bool]
    """Only through the API, with `style=marked`: the line's level, or without one its words, name an error."""
    remarks: NotRequired[Sequence[str]]
    """Only through the API: what is missing here, such as lines that were rotated away, or a host that does not answer.
    """


class _MemberField(TypedDict):
    member: Annotated[str, Field(examples=["Worker/2"])]


class MemberGoalProgressDocument(_MemberField, OptionalHostNameField):
    """The progress of a member towards the state that a request has asked for."""

    goal: Annotated[str, Field(examples=["serving", "stopped", "restarted", "drained", "gone", "ran"])]
    """What is wanted of it."""
    progress: _Progress
    state: Annotated[str, Field(examples=["serving", "stopping", "backing_off", "not there"])]
    """As in `quaestor status`; `not there`: it has not started yet, or is gone; `unknown`: its host does not answer."""
    reason: str
    """The reason of the state, as readable text."""


class HostConfigurationDocument(OptionalHostNameField, ConfigurationDocument):
    """The configuration that a request has applied to one host."""


class ClusterChangeResponseDocument(SchemaVersionAndClusterFields):
    """POST /v1/start, stop, restart, drain, scale, apply, rollback, promote, abort."""

    progress: _Progress
    """Whether the change is done.

    `open`: the cluster continues it. `failed`: a part of it will not finish by itself.
    """
    members: Sequence[MemberGoalProgressDocument]
    """The members that change."""
    configurations: Sequence[HostConfigurationDocument]
    """The configuration that an apply, a rollback or a promotion is about, for each host that has got it."""
    actions: NotRequired[Sequence[PlanActionDocument]]
    """Of apply and rollback: the changes, as in `quaestor plan`."""
    error: NotRequired[str]
    """Why it has not come true, for people. Missing if it has, or if the client does not wait."""


class MaintenanceResponseDocument(SchemaVersionAndClusterFields):
    """POST /v1/hosts/drain, /v1/hosts/undrain and /v1/hosts/rebalance."""

    progress: _Progress
    """`open`: the time is over, and the same request continues."""
    steps: list[str]
    """What this request has done, as the command prints it."""
    error: NotRequired[str]
    """Present unless `progress` is `reached`."""


class SignalResultDocument(_MemberField, OptionalHostNameField):
    """What became of a signal for one member."""

    outcome: Annotated[str, Field(convert=str, enum=SignalOutcome)]
    """`unknown`: its host or supervisor got the request, or may have, and did not answer."""
    pid: int | None
    """The process that got the signal."""
    reason: str
    """Why the signal was not sent, or which other process of the member did not get it; else empty."""


class SignalResponseDocument(SchemaVersionAndClusterFields):
    """POST /v1/signal."""

    signal: Annotated[str, Field(examples=["SIGHUP"])]
    """The signal's full name."""
    members: Sequence[SignalResultDocument]
    """The selected members."""
    error: NotRequired[str]
    """Present unless every member got the signal."""


@final
class UsageSampleDocument(UsageFields):
    """One sample of a member's CPU use, memory and load."""

    at: Time
    """By the clock of the host that answers."""


class UsageHistoryDocument(SchemaVersionAndClusterFields):
    """GET /v1/usage."""

    span_s: float
    """The age of the oldest sample that is kept."""
    step_s: float
    """The time between two samples."""
    samples: Sequence[UsageSampleDocument]
    """The oldest first. There is none while the member has no process."""


@final
class CallSampleDocument(TypedDict):
    """The calls of a service that have ended in one step."""

    at: Time
    """The beginning of the step."""
    for_s: float
    """Its length. The last one may be shorter."""
    calls: CallCountsDocument
    wait_median_s: float | None
    """Estimated from a histogram, like the next three; null: there was no such call, or the service has no queue."""
    wait_p99_s: float | None
    work_median_s: float | None
    work_p99_s: float | None
    busy_members: float
    """The mean number of members that had a call."""
    members: float | None
    """The mean number of those that were offered; null: the service was idle."""


class CallHistoryDocument(SchemaVersionAndClusterFields):
    """GET /v1/calls."""

    service: str
    agents: Sequence[str]
    """Those that offer it."""
    samples: Sequence[CallSampleDocument]
    """The oldest first, from the first call of the last hour on."""
