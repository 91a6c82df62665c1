"""The documents of `status`, `top` and `hosts`, and their parts, which other documents share."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NotRequired, TypedDict


class VersionField(TypedDict):
    """The field with which a whole document begins."""

    schemaVersion: int


class ClusterFields(VersionField):
    """The fields with which a document about one cluster begins."""

    cluster: str


class HostField(TypedDict, total=False):
    """The host of an entry; missing if the cluster has a single host."""

    cluster_host: str


class SinceFields(TypedDict):
    """The beginning of a state, and the seconds since then."""

    since: str
    for_s: float


class JobRunDocument(TypedDict):
    """One run of a job."""

    number: int
    outcome: str
    at: str
    due_at: str | None
    cluster_host: str | None
    duration_s: float | None
    exit_code: int | None
    reason: str
    output: str


class JobDocument(TypedDict):
    """The schedule and the last runs of a job."""

    schedule: str | None
    time_zone: str
    next_run: str | None
    paused: bool
    last_success: str | None
    totals: Mapping[str, int]
    runs: Sequence[JobRunDocument]


class MemberDocument(SinceFields):
    """One member, from its `MemberView`."""

    member: str
    state: str
    reason: str
    pid: int | None
    host: str
    port: int | None
    restarts: int
    incarnation: int
    failures: int
    failed_starts: int
    failed_checks: int
    check: str
    deadline: str | None
    recycle_at: str | None
    due: str | None
    drained: str | None
    awaits_idle: bool
    completed: bool
    failed_at: str | None
    last_failure: str
    failing_since: str | None
    beside: str
    is_changed: bool
    job: JobDocument | None
    error_rate: float | None
    ejected_at: str | None
    ejection: str
    has_failed_lately: bool


class AgentDocument(TypedDict):
    """One agent, from its `AgentView`."""

    agent: str
    phase: str
    reason: str
    waits_for: Sequence[str]
    startup_retries: int | None
    restart_limit: int | None
    restart_period_s: float | None
    recent_restarts: Sequence[str]
    to_replace: Sequence[str]
    aborted: str
    rolling_restarts: int
    affected: int
    changed: int
    settles_at: str | None


class ActorFields(TypedDict):
    """One actor without its times, from its `ActorView`."""

    name: str
    parent: str | None
    state: str
    reason: str
    pid: int | None
    restarts: int


class ActorDocument(ActorFields, SinceFields):
    """One actor in the status."""


class HostMemberDocument(MemberDocument):
    """One member in the status of several hosts."""

    cluster_host: str
    is_current: bool


class HostAgentDocument(AgentDocument):
    """One agent in the status of several hosts."""

    cluster_host: str


class HostActorDocument(ActorDocument):
    """One actor in the status of several hosts."""

    cluster_host: str


class RegistryDocument(SinceFields):
    """The registry of a host, from its `RegistryView`."""

    store: str
    state: str
    reason: str
    locations: int
    registered: int
    size_bytes: int | None
    used_bytes: int | None
    quota_bytes: int | None
    has_alarm: bool
    space_warning: str


class ConfigurationDocument(TypedDict):
    """The last configuration of a host, from its `ConfigurationView`."""

    number: int
    result: str
    reason: str
    at: str
    by: str
    how: str
    former: int | None
    canary: str
    differs: str
    step: str


class PlaceDocument(TypedDict):
    """The host of a floating member, from its `PlaceView`."""

    member: str
    host: str
    claimed_by: str


class CoordinationDocument(TypedDict):
    """The coordinator and the floating members, from a `CoordinationView`."""

    host: str
    coordinator: str
    hosts: Sequence[str]
    places: Sequence[PlaceDocument]
    since: str
    trouble: str
    unlisted: Sequence[str]
    withheld: Sequence[str]


class HostDocument(SinceFields):
    """One host without its tree."""

    name: str
    address: str
    state: str
    reason: str
    is_current: bool
    answered: str | None
    configuration: str | None
    version: str | None
    scaled: Sequence[str]


class StatusHostDocument(HostDocument):
    """One host in the status."""

    balancer_address: str | None
    registry: RegistryDocument | None
    change: ConfigurationDocument | None


class TreeFields(ClusterFields):
    """The fields that `status` and `top` share. The optional ones are there if the cluster has several hosts."""

    host: NotRequired[str]
    hosts: NotRequired[Sequence[StatusHostDocument]]
    coordinator: NotRequired[str | None]
    differences: NotRequired[Sequence[str]]
    launcher_pid: int | None
    balancer_address: str | None
    registry: RegistryDocument | None
    agents: Sequence[AgentDocument]
    actors: Sequence[ActorDocument]
    change: ConfigurationDocument | None
    refused: Sequence[str]
    coordination: NotRequired[CoordinationDocument]


class TreeDocument(TreeFields):
    """What the cluster itself reports: the document of `quaestor tree`."""

    members: Sequence[MemberDocument]


class CanarySideDocument(TypedDict):
    """The members of an agent on one host that run with the same configuration."""

    agent: str
    cluster_host: str | None
    configuration: int
    is_canary: bool
    members: Sequence[str]
    serving: int
    failures: int
    restarts: int
    load: float | None
    error_rate: float | None


class OrphanDocument(TypedDict):
    """A member that still runs although its cluster has stopped."""

    cluster: str
    member: str
    pid: int


class StatusDocument(TreeDocument):
    """The document of `quaestor status`."""

    canary: Sequence[CanarySideDocument]
    groups: Sequence[Mapping[str, object]]
    without_cluster: Sequence[OrphanDocument]
    restart_due: bool


class UsageFields(TypedDict):
    """The measurements of a member."""

    cpu_percent: float | None
    memory_bytes: int | None
    load: float | None


class TopMemberDocument(MemberDocument, UsageFields):
    """One member with its measurements."""


class MachineDocument(TypedDict):
    """The load of this machine."""

    load_average: float
    processors: int
    memory_percent: float | None


class TopDocument(TreeFields):
    """The document of `quaestor top`."""

    members: Sequence[TopMemberDocument]
    machine: MachineDocument


class HostRowDocument(HostDocument):
    """One host with the number of its members."""

    members: int | None
    serving: int | None
    coordinates: bool | None


class HostsDocument(ClusterFields):
    """The document of `quaestor hosts`."""

    host: str
    coordinator: str | None
    differences: Sequence[str]
    hosts: Sequence[HostRowDocument]
