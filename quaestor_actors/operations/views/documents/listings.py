"""The types of the JSON output of all commands except `status`, `top`, `hosts` and `peers`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NotRequired, TypedDict

from quaestor_actors.operations.views.documents.status import (
    ActorFields,
    AgentDocument,
    ConfigurationDocument,
    MemberDocument,
    OptionalHostNameField,
    SchemaVersionAndClusterFields,
    SchemaVersionField,
    SilenceDocument,
    StateDurationFields,
)
from quaestor_actors.util.json_types import Json


class EventDocument(TypedDict):
    """The JSON form of an `Event`."""

    at: str
    kind: str
    subject: str
    before: str | None
    after: str
    reason: str
    pid: int | None
    incarnation: int | None
    failed: bool | None
    restarts: int | None
    run: int | None
    exit_code: int | None
    duration_s: float | None


class EventWithHostDocument(EventDocument, OptionalHostNameField):
    """The JSON form of an event together with the name of its host."""


class EventsDocument(SchemaVersionAndClusterFields):
    """The JSON output of `quaestor events`."""

    events: Sequence[EventWithHostDocument]


class LogLineMetadataFields(TypedDict):
    """The JSON fields that precede the text in each line of `quaestor logs`."""

    time: str | None
    member: str


class XdsRejectionDocument(TypedDict):
    """The JSON form of a resource that an xDS client rejects. See `RejectionView`."""

    kind: str
    resource: str
    reason: str


class XdsClientDocument(OptionalHostNameField, StateDurationFields):
    """The JSON form of one client of the xDS control plane."""

    address: str
    state: str
    node_id: str
    node_cluster: str
    user_agent: str
    user_agent_version: str
    services: Sequence[str]
    services_without_location: Sequence[str]
    is_current: bool
    rejections: Sequence[XdsRejectionDocument]


class XdsCommandDocument(SchemaVersionAndClusterFields):
    """The JSON output of `quaestor xds`."""

    addresses: Sequence[str]
    clients: Sequence[XdsClientDocument]


class ErrorRateAndEjectionFields(TypedDict):
    """The JSON fields for the error rate of a member or location, and for its ejection."""

    error_rate: float | None
    ejected_at: str | None
    ejection: str


class LocationErrorRateDocument(ErrorRateAndEjectionFields):
    """The JSON form of the error rate of one location of a service."""

    address: str


class HostReachabilityFields(OptionalHostNameField, total=False):
    """The JSON fields of `quaestor explain` that name a member's or actor's host and say if it answers.

    Both fields are omitted if the cluster has a single host.
    """

    is_current: bool


class CommonExplainFields(SchemaVersionAndClusterFields):
    """The JSON fields that `quaestor explain` writes for every kind of subject."""

    subject: str
    member: MemberDocument | None
    process_started: str | None
    next: str | None
    agent: AgentDocument | None
    members: Sequence[MemberDocument]
    supervisor: ActorFields | None
    events: Sequence[EventDocument]
    advice: Sequence[str]
    output: Sequence[str]
    output_path: str | None


class ExplainActorDocument(CommonExplainFields, HostReachabilityFields):
    """The JSON output of `quaestor explain` for an actor."""

    change: ConfigurationDocument | None


class ExplainMemberDocument(ExplainActorDocument):
    """The JSON output of `quaestor explain` for a member or an agent."""

    clients: Sequence[XdsClientDocument]


class ExplainServiceDocument(CommonExplainFields):
    """The JSON output of `quaestor explain` for a service."""

    locations: Sequence[str]
    errors: Sequence[LocationErrorRateDocument]
    clients: Sequence[XdsClientDocument]


class HistoryEntryDocument(TypedDict):
    """The JSON form of one entry of the configuration history."""

    number: int
    at: str
    by: str
    how: str
    in_force: bool
    result: str
    reason: str
    judged_at: str | None
    former: int | None
    canary: str | None
    actions: Sequence[str]
    steps: Sequence[str]
    files: Sequence[str]
    links: Mapping[str, str]


class HistoryDocument(SchemaVersionAndClusterFields):
    """The JSON output of `quaestor history`."""

    entries: Sequence[HistoryEntryDocument]
    difference: NotRequired[Sequence[str]]


class PlanEntryHostNameField(TypedDict, total=False):
    """The JSON field that names the host of a plan's action or step.

    It is missing if the plan is only for this host.
    """

    host: str


class PlanActionFields(TypedDict):
    """The JSON fields that say what an action of a plan does, and why."""

    action: str
    subject: str
    reason: str


class ConfigValueChangeDocument(TypedDict):
    """The JSON form of a configuration key that an action changes, with its old and new value."""

    key: str
    before: Json
    after: Json


class PlanActionDocument(PlanActionFields, PlanEntryHostNameField):
    """The JSON form of one action of a configuration plan."""

    changes: Sequence[ConfigValueChangeDocument]
    step: int
    effect: str
    has_gap: bool


class PlanStepDocument(PlanEntryHostNameField):
    """The JSON form of one step of a configuration plan."""

    step: int
    text: str


class PlanDocument(SchemaVersionAndClusterFields):
    """The JSON output of `quaestor plan`."""

    actions: Sequence[PlanActionDocument]
    steps: Sequence[PlanStepDocument]
    digest: str
    under_way: Sequence[PlanActionFields]


class EtcdLeaseOwnerDocument(TypedDict):
    """The JSON form of the process that holds an etcd lease. See `LeaseOwner`."""

    cluster: str
    host: str
    pid: int


class RegistryEntryFields(TypedDict):
    """The JSON fields for a registered location and its owner."""

    key: str
    scope: str
    service: str
    host: str
    port: int
    use_tls: bool
    owner: str
    owner_record: EtcdLeaseOwnerDocument | None


class EtcdLeaseDocument(TypedDict):
    """The JSON form of the etcd lease of a registered location."""

    id: str | None
    left_s: float
    ttl_s: float | None


class RegistryEntryDocument(RegistryEntryFields):
    """The JSON form of a registered location with its lease and health."""

    lease: EtcdLeaseDocument | None
    health: str | None
    health_reason: str | None


class RegistryListDocument(SchemaVersionField):
    """The JSON output of `quaestor registry list`."""

    source: str
    has_leases: bool
    registrations: Sequence[RegistryEntryDocument]
    strangers: Sequence[str]


class RegistryChangeDocument(SchemaVersionField, RegistryEntryFields):
    """One JSON line of `quaestor registry watch`, which reports one change."""

    time: str
    change: str


class DiscoveredLocationDocument(TypedDict):
    """The JSON form of one location that a balancer has returned."""

    service: str
    scope: str
    host: str
    port: int
    use_tls: bool | None


class DiscoverCommandDocument(SchemaVersionField):
    """The JSON output of `quaestor discover`."""

    balancer: str
    service: str
    scope: str
    is_ranked: bool
    locations: Sequence[DiscoveredLocationDocument]


class DoctorFindingDocument(TypedDict):
    """The JSON form of one `Finding` of `quaestor doctor`."""

    check: str
    severity: str
    what: str
    where: str
    remedy: str


class DoctorCommandDocument(SchemaVersionField):
    """The JSON output of `quaestor doctor`."""

    findings: Sequence[DoctorFindingDocument]


class HealthCheckDocument(TypedDict):
    """The JSON form of the result of one health check."""

    address: str
    service: str
    status: str
    reason: str


class HealthCommandDocument(SchemaVersionField):
    """The JSON output of `quaestor health`."""

    checks: Sequence[HealthCheckDocument]


class ServiceLoadDocument(TypedDict):
    """The JSON form of the load that a server reports for one service."""

    address: str
    service: str
    scope: str
    load: float | None
    known_load_rate: float | None
    current_requests: int
    request_capacity: int
    server_utilization: float
    server_memory_usage_percent: float | None
    started_requests: int | None
    changed_at: str | None


class LoadCommandDocument(SchemaVersionField):
    """The JSON output of `quaestor load`."""

    loads: Sequence[ServiceLoadDocument]


class TestNotificationDocument(TypedDict):
    """The JSON form of the result of sending a test notification."""

    arrived: bool
    problem: str


class AlertReceiverDocument(TypedDict):
    """The JSON form of one receiver of alert notifications."""

    name: str
    by: str
    unsent: int
    problem: str
    incidents: Sequence[str]
    trial: TestNotificationDocument | None


class NotifyCommandDocument(SchemaVersionField):
    """The JSON output of `quaestor notify`."""

    receivers: Sequence[AlertReceiverDocument]
    silences: Sequence[SilenceDocument]


class VersionsDocument(SchemaVersionField):
    """The JSON output of `quaestor version`."""

    versions: Mapping[str, str | None]
