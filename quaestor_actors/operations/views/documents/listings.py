"""The documents of the commands other than `status`, `top`, `hosts` and `peers`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NotRequired, TypedDict

from quaestor_actors.operations.views.documents.status import (
    ActorFields,
    AgentDocument,
    ClusterFields,
    ConfigurationDocument,
    HostField,
    MemberDocument,
    SinceFields,
    VersionField,
)
from quaestor_actors.util.json_types import Json


class EventDocument(TypedDict):
    """One event, from its `Event`."""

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


class HostEventDocument(EventDocument, HostField):
    """One event with its host."""


class EventsDocument(ClusterFields):
    """The document of `quaestor events`."""

    events: Sequence[HostEventDocument]


class LogLineFields(TypedDict):
    """The fields before the text in a line of `quaestor logs`."""

    time: str | None
    member: str


class RejectionDocument(TypedDict):
    """A resource that an xDS client rejects, from its `RejectionView`."""

    kind: str
    resource: str
    reason: str


class XdsClientDocument(HostField, SinceFields):
    """One client of the xDS control plane."""

    address: str
    state: str
    node_id: str
    node_cluster: str
    user_agent: str
    user_agent_version: str
    services: Sequence[str]
    services_without_location: Sequence[str]
    is_current: bool
    rejections: Sequence[RejectionDocument]


class XdsDocument(ClusterFields):
    """The document of `quaestor xds`."""

    addresses: Sequence[str]
    clients: Sequence[XdsClientDocument]


class ErrorRateFields(TypedDict):
    """The failed calls of a member or a location, and its ejection."""

    error_rate: float | None
    ejected_at: str | None
    ejection: str


class LocationErrorsDocument(ErrorRateFields):
    """The failed calls of one location of a service."""

    address: str


class HostAnswerFields(HostField, total=False):
    """The host of a subject, and whether it has answered; missing if the cluster has a single host."""

    is_current: bool


class ExplainFields(ClusterFields):
    """The fields that the document of `quaestor explain` has for every subject."""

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


class ExplainActorDocument(ExplainFields, HostAnswerFields):
    """The document of `quaestor explain` for an actor."""

    change: ConfigurationDocument | None


class ExplainMemberDocument(ExplainActorDocument):
    """The document of `quaestor explain` for a member or an agent."""

    clients: Sequence[XdsClientDocument]


class ExplainServiceDocument(ExplainFields):
    """The document of `quaestor explain` for a service."""

    locations: Sequence[str]
    errors: Sequence[LocationErrorsDocument]
    clients: Sequence[XdsClientDocument]


class HistoryEntryDocument(TypedDict):
    """One configuration in the history."""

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


class HistoryDocument(ClusterFields):
    """The document of `quaestor history`."""

    entries: Sequence[HistoryEntryDocument]
    difference: NotRequired[Sequence[str]]


class PlanHostField(TypedDict, total=False):
    """The host of an action or a step; missing in the plan for this host alone."""

    host: str


class ActionFields(TypedDict):
    """What an action does, and why."""

    action: str
    subject: str
    reason: str


class ValueChangeDocument(TypedDict):
    """A key whose value an action changes."""

    key: str
    before: Json
    after: Json


class ActionDocument(ActionFields, PlanHostField):
    """One action of a plan."""

    changes: Sequence[ValueChangeDocument]
    step: int
    effect: str
    has_gap: bool


class PlanStepDocument(PlanHostField):
    """One step of a plan."""

    step: int
    text: str


class PlanDocument(ClusterFields):
    """The document of `quaestor plan`."""

    actions: Sequence[ActionDocument]
    steps: Sequence[PlanStepDocument]
    digest: str
    under_way: Sequence[ActionFields]


class LeaseOwnerDocument(TypedDict):
    """The process that holds a lease, from its `LeaseOwner`."""

    cluster: str
    host: str
    pid: int


class RegistrationFields(TypedDict):
    """A registered location, and its owner."""

    key: str
    scope: str
    service: str
    host: str
    port: int
    use_tls: bool
    owner: str
    owner_record: LeaseOwnerDocument | None


class LeaseDocument(TypedDict):
    """The lease of a registration."""

    id: str | None
    left_s: float
    ttl_s: float | None


class RegistrationDocument(RegistrationFields):
    """One registration with its lease and its health."""

    lease: LeaseDocument | None
    health: str | None
    health_reason: str | None


class RegistryListDocument(VersionField):
    """The document of `quaestor registry list`."""

    source: str
    has_leases: bool
    registrations: Sequence[RegistrationDocument]
    strangers: Sequence[str]


class RegistryChangeDocument(VersionField, RegistrationFields):
    """One line of `quaestor registry watch`."""

    time: str
    change: str


class FoundLocationDocument(TypedDict):
    """One location that a balancer has returned."""

    service: str
    scope: str
    host: str
    port: int
    use_tls: bool | None


class DiscoverDocument(VersionField):
    """The document of `quaestor discover`."""

    balancer: str
    service: str
    scope: str
    is_ranked: bool
    locations: Sequence[FoundLocationDocument]


class FindingDocument(TypedDict):
    """One finding, from its `Finding`."""

    check: str
    severity: str
    what: str
    where: str
    remedy: str


class DoctorDocument(VersionField):
    """The document of `quaestor doctor`."""

    findings: Sequence[FindingDocument]


class HealthCheckDocument(TypedDict):
    """The answer to one health check."""

    address: str
    service: str
    status: str
    reason: str


class HealthDocument(VersionField):
    """The document of `quaestor health`."""

    checks: Sequence[HealthCheckDocument]


class ServiceLoadDocument(TypedDict):
    """The load that a server reports for one service."""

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


class LoadDocument(VersionField):
    """The document of `quaestor load`."""

    loads: Sequence[ServiceLoadDocument]


class TestNotificationDocument(TypedDict):
    """The result of a test notification."""

    arrived: bool
    problem: str


class ReceiverDocument(TypedDict):
    """One receiver of notifications."""

    name: str
    by: str
    unsent: int
    problem: str
    incidents: Sequence[str]
    trial: TestNotificationDocument | None


class NotifyDocument(VersionField):
    """The document of `quaestor notify`."""

    receivers: Sequence[ReceiverDocument]


class VersionsDocument(VersionField):
    """The document of `quaestor version`."""

    versions: Mapping[str, str | None]
