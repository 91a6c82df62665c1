"""The types of the documents that only the API writes. docs/schemas explains their fields.

Import this module only under `TYPE_CHECKING`, like `operations.views.documents`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NotRequired, TypedDict

from quaestor_actors.operations.views.documents.listings import ActionDocument, ErrorRateFields, LogLineFields
from quaestor_actors.operations.views.documents.status import (
    ClusterFields,
    ConfigurationDocument,
    HostField,
    UsageFields,
    VersionField,
)


class ErrorDocument(TypedDict):
    """The answer to a request that has failed."""

    error: str
    is_outdated: NotRequired[bool]


class LogRemarkDocument(LogLineFields):
    """A line of `/v1/logs` that has a remark in place of output."""

    text: str
    remarks: Sequence[str]


class GoalDocument(HostField):
    """How far a change has brought one member."""

    member: str
    goal: str
    progress: str
    state: str
    reason: str


class HostConfigurationDocument(ConfigurationDocument, HostField):
    """The configuration that a change has given to one host."""


class ChangeDocument(ClusterFields):
    """The answer to a request that changes the cluster."""

    progress: str
    members: Sequence[GoalDocument]
    configurations: Sequence[HostConfigurationDocument]
    actions: NotRequired[Sequence[ActionDocument]]
    error: NotRequired[str]


class UsageSampleDocument(UsageFields):
    """The measurements of a member at one time."""

    at: str


class UsageDocument(ClusterFields):
    """The answer of `/v1/usage`."""

    span_s: float
    step_s: float
    samples: Sequence[UsageSampleDocument]


class OverviewChangeEntry(ConfigurationDocument):
    """The last configuration of a host, and how far its trial has come."""

    agents: Sequence[str]
    affected: int
    changed: int
    settles_at: str | None


class OverviewHostEntry(TypedDict):
    """One host in the overview."""

    name: str
    state: str
    is_current: bool
    is_measured: bool
    cpu_percent: float | None
    memory_percent: float | None
    change: OverviewChangeEntry | None


class OverviewProblemEntry(TypedDict):
    """One problem in the overview."""

    severity: str
    title: str
    why: str
    remedy: str
    members: Sequence[str]
    is_given_up: bool
    is_host: bool


class OverviewGroupEntry(TypedDict):
    """One group in the overview."""

    group: str
    leader: str | None
    member: str | None
    since: str | None
    why: str
    members: Sequence[str]


class OverviewMemberEntry(TypedDict):
    """One member in the overview."""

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


class OverviewUsageEntry(UsageFields, ErrorRateFields):
    """The measurements of one member in the overview."""


class OverviewLocationEntry(ErrorRateFields):
    """One location of a service in the overview."""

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


class OverviewParts(TypedDict):
    """The parts of the overview, which are the same for all clients."""

    hosts: Sequence[OverviewHostEntry]
    problems: Sequence[OverviewProblemEntry]
    groups: Sequence[OverviewGroupEntry]
    members: Mapping[str, OverviewMemberEntry]
    usage: Mapping[str, OverviewUsageEntry]
    locations: Mapping[str, OverviewLocationEntry]


class OverviewDifference(TypedDict, total=False):
    """The parts that have changed. A table has only its changed entries, and None for each removed one."""

    hosts: Sequence[OverviewHostEntry]
    problems: Sequence[OverviewProblemEntry]
    groups: Sequence[OverviewGroupEntry]
    members: Mapping[str, OverviewMemberEntry | None]
    usage: Mapping[str, OverviewUsageEntry | None]
    locations: Mapping[str, OverviewLocationEntry | None]


class OverviewHeaderFields(VersionField):
    """The fields with which the whole overview and each difference begin."""

    is_whole: bool
    now: str
    utc_offset_s: int


class TokenDocument(TypedDict):
    """The rights of the client's token."""

    name: str
    permission: str
    agents: Sequence[str]


class OverviewDocument(OverviewHeaderFields, OverviewParts):
    """The answer of `/v1/overview`, and the first line of its stream."""

    cluster: str
    host: str
    token: TokenDocument
