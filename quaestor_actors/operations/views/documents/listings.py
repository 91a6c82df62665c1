"""The outputs that several views contribute to, and those of commands without a view.

They are built as dict literals, which mypy checks. Import this module only under `TYPE_CHECKING`: it loads many views.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, NotRequired, TypedDict

from quaestor_actors.core.diagnosis.problems import Severity
from quaestor_actors.core.states import HealthCheckStatus
from quaestor_actors.operations.views.canary import CanaryCohort
from quaestor_actors.operations.views.events import EventDocument
from quaestor_actors.operations.views.fields import Amount, Count, Field, Percentage, Port, Share, Time
from quaestor_actors.operations.views.member_documents import MemberDocument
from quaestor_actors.operations.views.peers import GroupDocument, PeerDocument
from quaestor_actors.operations.views.status_documents import (
    ActorFields,
    AgentDocument,
    ConfigurationDocument,
    LocationErrorsDocument,
    OptionalHostNameField,
    SchemaVersionField,
    SilenceDocument,
    TreeDocument,
)
from quaestor_actors.operations.views.xds import XdsClientDocument


class OrphanDocument(TypedDict):
    """A member that still runs although its cluster has stopped."""

    cluster: str
    member: str
    pid: int


class StatusDocument(TreeDocument, total=False):
    """`quaestor status -o json`, `quaestor tree -o json`."""

    canary: Sequence[CanaryCohort]
    """While a canary runs, both sides of each agent that it changes. Only in `status`."""
    groups: Sequence[GroupDocument]
    """The groups that services here have joined, as in `quaestor peers`. `quaestor tree` does not have them."""
    without_cluster: Sequence[OrphanDocument]
    """Members that keep running after their cluster has stopped. `quaestor tree` does not have them."""
    restart_due: bool
    """The package was replaced or removed on this host since the cluster started.

    The cluster runs the previous code until it restarts. `quaestor tree` does not have this.
    """
    silences: Sequence[SilenceDocument]
    """The silences in force, which hold back alerts."""


class OptionalExplainFields(OptionalHostNameField, total=False):
    """The parts of an explanation that only some subjects have."""

    is_current: bool
    """The host has just answered. Otherwise the values are from its last answer. Only in a cluster of several hosts."""
    change: ConfigurationDocument | None
    """The last configuration of the host; null: the cluster has no files."""
    locations: Sequence[str]
    """HOST:PORT of the registered locations. Only of a service."""
    errors: Sequence[LocationErrorsDocument]
    """The errors of the locations that are members of this cluster. Only of a service."""
    clients: Sequence[XdsClientDocument]
    """Of a service, the clients that follow it by xDS; otherwise those that reject something about the services of the
    member or agent.
    """
    group: GroupDocument
    """The group. Only if a group or one of its members is explained, as `peer`."""
    peer: PeerDocument | None
    """The explained member of the group, which is a process that has joined it; null: the group is explained."""
    others: Sequence[Mapping[str, object]]
    """The explanations of the others that a request to the HTTP API has named, in this form; missing: it has named one.
    """


class ExplainDocument(SchemaVersionField, OptionalExplainFields):
    """`quaestor explain -o json`."""

    cluster: str
    """The name of the cluster; empty: a group of services, or one of its members, is explained."""
    subject: str
    """The explained member, agent, actor or service, group or member of a group."""
    member: MemberDocument | None
    """The explained member, which is a process of an agent; null: something else is explained."""
    process_started: Time | None
    """ISO 8601: the start of the member's process."""
    next: str | None
    """The next step for the member without any command, as readable text."""
    agent: AgentDocument | None
    """The agent, which supervises the members of one type; null: an actor is explained."""
    members: Sequence[MemberDocument]
    """All members of the agent."""
    supervisor: ActorFields | None
    """The actor that supervises the agent's members; if an actor is explained, that actor.

    An actor is one of quaestor's own processes.
    """
    events: Sequence[EventDocument]
    """All changes, the newest first."""
    advice: NotRequired[Sequence[str]]
    """What an operator can do; empty if nothing fails."""
    output: Sequence[str]
    """The last lines that the member wrote."""
    output_path: str | None


class LogLineMetadataFields(TypedDict):
    """The fields that precede the text in each line of `quaestor logs`."""

    time: Time | None
    """The time of the last write in the same second, in ISO 8601; null: unknown."""
    member: str
    """AGENT/NUMBER, of several hosts AGENT/NUMBER@HOST; empty: the object has only remarks."""


class DiscoveredLocationDocument(TypedDict):
    """A location that a balancer has returned."""

    service: str
    scope: str
    host: str
    port: Port
    use_tls: bool | None
    """Whether the location uses TLS; null: the balancer does not say."""


class DiscoverCommandDocument(SchemaVersionField):
    """`quaestor discover -o json`."""

    balancer: str
    """HOST:PORT of the balancer that answered."""
    service: str
    scope: str
    is_ranked: bool
    """If true, the best location is first. If false, locations are sorted by address."""
    locations: Sequence[DiscoveredLocationDocument]


_DOCTOR_CHECKS = (
    *("alerts", "answer", "certificates", "clock", "configuration", "cookie", "descriptors", "etcd", "launcher"),
    *("members", "orphans", "ports", "secrets", "stale", "suspended", "versions"),
)


class DoctorFindingDocument(TypedDict):
    """A finding."""

    check: Annotated[str, Field(examples=_DOCTOR_CHECKS)]
    severity: Annotated[str, Field(enum=Severity)]
    what: str
    where: str
    remedy: str


class DoctorCommandDocument(SchemaVersionField):
    """`quaestor doctor -o json`."""

    findings: Sequence[DoctorFindingDocument]
    """All findings, the worst first."""


class HealthCheckDocument(TypedDict):
    """The result of one health check."""

    address: str
    service: str
    """The checked service; empty: the whole server."""
    status: Annotated[str, Field(enum=HealthCheckStatus)]
    reason: str
    """The reason of the status; empty if it is SERVING."""


class HealthCommandDocument(SchemaVersionField):
    """`quaestor health -o json`."""

    checks: Sequence[HealthCheckDocument]


class ServiceLoadDocument(TypedDict):
    """The load that a server reports for one service."""

    address: str
    service: str
    scope: str
    load: Amount | None
    """The load by which the balancer ranks the location; null: it takes no requests."""
    known_load_rate: Amount | None
    """The load that the service itself reports; null: it reports none."""
    current_requests: Count
    request_capacity: Count
    server_utilization: Share
    """The load of the machine's CPUs, from 0 to 1."""
    server_memory_usage_percent: Percentage | None
    started_requests: Count | None
    """The number of started requests; null: the service does not count them."""
    changed_at: Time | None
    """The last change of the load report; null: there was none, or it is unknown."""


class LoadCommandDocument(SchemaVersionField):
    """`quaestor load -o json`."""

    loads: Sequence[ServiceLoadDocument]


class TestNotificationDocument(TypedDict):
    """What became of a test message."""

    arrived: bool
    problem: str


class AlertReceiverDocument(TypedDict):
    """A receiver of alerts."""

    name: str
    by: Annotated[str, Field(enum=["program", "webhook", "mail"])]
    unsent: Count
    """How many messages have not arrived yet."""
    problem: str
    """Why the last try was in vain; empty: there was none."""
    incidents: Sequence[str]
    """The open incidents of which it knows."""
    trial: TestNotificationDocument | None
    """The test message that --test sends."""


class NotifyCommandDocument(SchemaVersionField):
    """`quaestor notify -o json`."""

    receivers: Sequence[AlertReceiverDocument]
    """Those who hear of incidents, in the order of the configuration."""
    silences: NotRequired[Sequence[SilenceDocument]]
    """The silences in force, which hold back alerts."""


_Version = Annotated[str | None, Field(description="The installed version; null: the package is missing.")]


class Versions(TypedDict):
    """The versions of quaestor, Python, the libraries and etcd."""

    quaestor: _Version
    python: _Version
    grpc: _Version
    protobuf: _Version
    thespian: _Version
    etcd_client: _Version
    etcd: NotRequired[str | None]
    """The version of the etcd that a new cluster or group gets; null: this machine has none."""


class VersionsDocument(SchemaVersionField):
    """`quaestor version -o json`."""

    versions: Versions
