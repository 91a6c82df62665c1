"""The types of the JSON output of `status`, `top` and `hosts`, and the parts that other commands share."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NotRequired, TypedDict


class SchemaVersionField(TypedDict):
    """The `schemaVersion` field, with which every top-level JSON document begins."""

    schemaVersion: int


class SchemaVersionAndClusterFields(SchemaVersionField):
    """The schema version and cluster name, with which every JSON document about a cluster begins."""

    cluster: str


class OptionalHostNameField(TypedDict, total=False):
    """The JSON field that names an entry's host. It is missing if the cluster has a single host."""

    cluster_host: str


class StateDurationFields(TypedDict):
    """The JSON fields that say when a state began and how many seconds it has lasted."""

    since: str
    for_s: float


class JobRunDocument(TypedDict):
    """The JSON form of one run of a job."""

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
    """The JSON form of a job's schedule and last runs."""

    schedule: str | None
    time_zone: str
    next_run: str | None
    paused: bool
    last_success: str | None
    totals: Mapping[str, int]
    runs: Sequence[JobRunDocument]


class MemberDocument(StateDurationFields):
    """The JSON form of a member's status. See `MemberView`."""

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
    """The JSON form of an agent's status. See `AgentView`."""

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
    """The JSON fields of an actor's status, without the timestamps. See `ActorView`."""

    name: str
    parent: str | None
    state: str
    reason: str
    pid: int | None
    restarts: int


class ActorDocument(ActorFields, StateDurationFields):
    """The JSON form of an actor's status, with the time since its state began."""


class MultiHostMemberDocument(MemberDocument):
    """The JSON form of a member's status in a multi-host cluster."""

    cluster_host: str
    is_current: bool


class MultiHostAgentDocument(AgentDocument):
    """The JSON form of an agent's status in a multi-host cluster."""

    cluster_host: str


class MultiHostActorDocument(ActorDocument):
    """The JSON form of an actor's status in a multi-host cluster."""

    cluster_host: str


class RegistryStateDocument(StateDurationFields):
    """The JSON form of the state of a host's registry. See `RegistryView`."""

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
    """The JSON form of a host's last configuration change. See `ConfigurationView`."""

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


class FloatingPlacementDocument(TypedDict):
    """The JSON form of a floating member's assignment to a host. See `PlaceView`."""

    member: str
    host: str
    claimed_by: str


class HostCoordinationDocument(TypedDict):
    """The JSON form of the coordinator and the placement of floating members. See `CoordinationView`."""

    host: str
    coordinator: str
    hosts: Sequence[str]
    places: Sequence[FloatingPlacementDocument]
    since: str
    trouble: str
    unlisted: Sequence[str]
    withheld: Sequence[str]


class HostStateDocument(StateDurationFields):
    """The JSON form of a host's state, without its members and actors."""

    name: str
    address: str
    state: str
    reason: str
    is_current: bool
    answered: str | None
    configuration: str | None
    version: str | None
    scaled: Sequence[str]
    drained: bool


class HostInStatusDocument(HostStateDocument):
    """The JSON form of one host in the output of `quaestor status`."""

    balancer_address: str | None
    registry: RegistryStateDocument | None
    change: ConfigurationDocument | None


class QueueDocument(TypedDict):
    """The JSON form of a service's queue."""

    service: str
    waiting: int
    longest_wait_s: float


class StatusAndTopSharedFields(SchemaVersionAndClusterFields):
    """The JSON fields that `quaestor status` and `quaestor top` share.

    The optional fields are there if the cluster has several hosts.
    """

    host: NotRequired[str]
    hosts: NotRequired[Sequence[HostInStatusDocument]]
    coordinator: NotRequired[str | None]
    differences: NotRequired[Sequence[str]]
    launcher_pid: int | None
    balancer_address: str | None
    registry: RegistryStateDocument | None
    agents: Sequence[AgentDocument]
    actors: Sequence[ActorDocument]
    change: ConfigurationDocument | None
    refused: Sequence[str]
    coordination: NotRequired[HostCoordinationDocument]
    queues: NotRequired[Sequence[QueueDocument]]


class SilenceDocument(TypedDict):
    """The JSON form of a silence. See `SilenceView`."""

    target: str
    agent: str
    host: str
    since: str
    until: str
    by: str
    comment: str


class SilenceCommandDocument(SchemaVersionAndClusterFields):
    """The JSON output of `quaestor silence`."""

    silences: Sequence[SilenceDocument]


class SupervisionTreeDocument(StatusAndTopSharedFields):
    """The JSON output of `quaestor tree`, which holds the status that the cluster itself reports."""

    members: Sequence[MemberDocument]


class CanaryCohortDocument(TypedDict):
    """The JSON form of the statistics of an agent's canary members or unchanged members on one host."""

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


class OrphanedMemberDocument(TypedDict):
    """The JSON form of a member that still runs although its cluster has stopped."""

    cluster: str
    member: str
    pid: int


class StatusCommandDocument(SupervisionTreeDocument):
    """The JSON output of `quaestor status`."""

    canary: Sequence[CanaryCohortDocument]
    groups: Sequence[Mapping[str, object]]
    without_cluster: Sequence[OrphanedMemberDocument]
    restart_due: bool
    silences: Sequence[SilenceDocument]


class ResourceUsageFields(TypedDict):
    """The JSON fields for a member's CPU usage, memory and load."""

    cpu_percent: float | None
    memory_bytes: int | None
    load: float | None


class TopMemberDocument(MemberDocument, ResourceUsageFields):
    """The JSON form of a member's status and resource usage in `quaestor top`."""


class MachineUsageDocument(TypedDict):
    """The JSON form of this machine's load average, CPU count and memory usage."""

    load_average: float
    processors: int
    memory_percent: float | None


class TopCommandDocument(StatusAndTopSharedFields):
    """The JSON output of `quaestor top`."""

    members: Sequence[TopMemberDocument]
    machine: MachineUsageDocument


class HostsTableRowDocument(HostStateDocument):
    """The JSON form of one host in `quaestor hosts`, with its member counts."""

    members: int | None
    serving: int | None
    coordinates: bool | None


class HostsCommandDocument(SchemaVersionAndClusterFields):
    """The JSON output of `quaestor hosts`."""

    host: str
    coordinator: str | None
    differences: Sequence[str]
    hosts: Sequence[HostsTableRowDocument]
