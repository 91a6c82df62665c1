"""The TypedDicts for the JSON documents that only the HTTP API writes. docs/reference/schemas explains their fields.

Only type checkers need this module, so import it under `TYPE_CHECKING`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NotRequired, TypedDict

from quaestor_actors.operations.views.documents.listings import (
    ErrorRateAndEjectionFields,
    LogLineMetadataFields,
    PlanActionDocument,
)
from quaestor_actors.operations.views.documents.status import (
    ConfigurationDocument,
    JobDocument,
    OptionalHostNameField,
    QueueDocument,
    ResourceUsageFields,
    SchemaVersionAndClusterFields,
    SchemaVersionField,
    SilenceDocument,
)


class ErrorDocument(TypedDict):
    """The JSON body of an error response."""

    error: str
    is_outdated: NotRequired[bool]


class LogStreamRemarkDocument(LogLineMetadataFields):
    """A JSON line of `/v1/logs` that holds a remark instead of a member's output."""

    text: str
    remarks: Sequence[str]


class MemberGoalProgressDocument(OptionalHostNameField):
    """The JSON form of one member's progress towards the state that a request asked for."""

    member: str
    goal: str
    progress: str
    state: str
    reason: str


class SignalResultDocument(OptionalHostNameField):
    """The JSON form of what became of a signal for one member."""

    member: str
    outcome: str
    pid: int | None
    reason: str


class MaintenanceResponseDocument(SchemaVersionAndClusterFields):
    """The response to a request that drains, undrains or rebalances hosts."""

    progress: str
    steps: list[str]
    error: NotRequired[str]


class SignalResponseDocument(SchemaVersionAndClusterFields):
    """The JSON response of `/v1/signal`."""

    signal: str
    members: Sequence[SignalResultDocument]
    error: NotRequired[str]


class HostConfigurationDocument(ConfigurationDocument, OptionalHostNameField):
    """The JSON form of the configuration that a request has applied to one host."""


class ClusterChangeResponseDocument(SchemaVersionAndClusterFields):
    """The JSON response to a request that changes the cluster."""

    progress: str
    members: Sequence[MemberGoalProgressDocument]
    configurations: Sequence[HostConfigurationDocument]
    actions: NotRequired[Sequence[PlanActionDocument]]
    error: NotRequired[str]


class UsageSampleDocument(ResourceUsageFields):
    """The JSON form of one sample of a member's CPU usage, memory and load."""

    at: str


class UsageHistoryDocument(SchemaVersionAndClusterFields):
    """The JSON response of `/v1/usage`, with a member's resource usage over time."""

    span_s: float
    step_s: float
    samples: Sequence[UsageSampleDocument]


class OverviewConfigChangeEntry(ConfigurationDocument):
    """A host's last configuration change and the progress of its trial, as JSON in `/v1/overview`."""

    agents: Sequence[str]
    affected: int
    changed: int
    settles_at: str | None


class OverviewHostEntry(TypedDict):
    """The JSON form of one host in `/v1/overview`."""

    name: str
    state: str
    is_current: bool
    is_measured: bool
    cpu_percent: float | None
    memory_percent: float | None
    change: OverviewConfigChangeEntry | None
    strategy: str


class OverviewProblemEntry(TypedDict):
    """The JSON form of one problem in `/v1/overview`."""

    severity: str
    title: str
    why: str
    remedy: str
    members: Sequence[str]
    is_given_up: bool
    is_host: bool
    is_configuration: bool
    cluster_host: str


class OverviewGroupEntry(TypedDict):
    """The JSON form of one peer group in `/v1/overview`."""

    group: str
    leader: str | None
    member: str | None
    since: str | None
    why: str
    members: Sequence[str]


class OverviewMemberEntry(TypedDict):
    """The JSON form of one member in `/v1/overview`."""

    member: str
    agent: str
    cluster_host: str
    state: str
    since: str
    reason: str
    next: str
    pid: int | None
    address: str | None
    restarts: int
    failed_at: str | None
    last_failure: str
    is_changed: bool
    job: JobDocument | None


class OverviewActorEntry(TypedDict):
    """The JSON form of one actor in `/v1/overview`."""

    name: str
    parent: str | None
    cluster_host: str
    state: str
    reason: str
    pid: int | None
    restarts: int


class OverviewAgentEntry(TypedDict):
    """The JSON form of one agent in `/v1/overview`."""

    agent: str
    cluster_host: str
    phase: str
    reason: str
    strategy: str
    restart: str
    restart_limit: int | None
    restart_period_s: float | None
    depends_on: Sequence[str]
    waits_for: Sequence[str]
    is_one_off: bool


class OverviewUsageEntry(ResourceUsageFields, ErrorRateAndEjectionFields):
    """The JSON form of one member's resource usage and error rate in `/v1/overview`."""


class OverviewLocationEntry(ErrorRateAndEjectionFields):
    """The JSON form of one service location in `/v1/overview`."""

    service: str
    address: str
    member: str
    standing: str
    reason: str
    load: float | None
    requests: int | None
    capacity: int | None
    requests_per_s: float | None
    weight: float | None


class OverviewDataSections(TypedDict):
    """The sections of the `/v1/overview` document that are the same for all clients."""

    hosts: Sequence[OverviewHostEntry]
    problems: Sequence[OverviewProblemEntry]
    groups: Sequence[OverviewGroupEntry]
    queues: Sequence[QueueDocument]
    silences: Sequence[SilenceDocument]
    members: Mapping[str, OverviewMemberEntry]
    usage: Mapping[str, OverviewUsageEntry]
    locations: Mapping[str, OverviewLocationEntry]
    actors: Mapping[str, OverviewActorEntry]
    agents: Mapping[str, OverviewAgentEntry]


class OverviewChangedSections(TypedDict, total=False):
    """The sections of the cluster overview that have changed since the previous message.

    A table has only its changed entries, and None for each removed one.
    """

    hosts: Sequence[OverviewHostEntry]
    problems: Sequence[OverviewProblemEntry]
    groups: Sequence[OverviewGroupEntry]
    queues: Sequence[QueueDocument]
    silences: Sequence[SilenceDocument]
    members: Mapping[str, OverviewMemberEntry | None]
    usage: Mapping[str, OverviewUsageEntry | None]
    locations: Mapping[str, OverviewLocationEntry | None]
    actors: Mapping[str, OverviewActorEntry | None]
    agents: Mapping[str, OverviewAgentEntry | None]


class OverviewHeaderFields(SchemaVersionField):
    """The header fields of every `/v1/overview` message, whether it is complete or a difference."""

    is_whole: bool
    now: str
    utc_offset_s: int


class TokenDocument(TypedDict):
    """The JSON form of the name and permissions of the client's API token."""

    name: str
    permission: str
    agents: Sequence[str]


class OverviewDocument(OverviewHeaderFields, OverviewDataSections):
    """The complete JSON response of `/v1/overview`, which is also the first line of its stream."""

    cluster: str
    host: str
    token: TokenDocument
