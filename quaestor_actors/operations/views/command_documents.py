"""The documents of the commands that have no module in `views`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, NotRequired, TypedDict

from quaestor_actors.core.diagnosis.problems import Severity
from quaestor_actors.core.states import HealthCheckStatus
from quaestor_actors.operations.views.fields import (
    Amount,
    Count,
    Field,
    Percentage,
    Port,
    SchemaVersionField,
    Share,
    Time,
)
from quaestor_actors.operations.views.status_documents import SilenceDocument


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
    *("members", "orphans", "ports", "release", "secrets", "stale", "suspended", "versions"),
)


class DoctorFindingDocument(TypedDict):
    """A finding."""

    check: Annotated[str, Field(examples=_DOCTOR_CHECKS)]
    severity: Annotated[str, Field(convert=str, enum=Severity)]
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
    status: Annotated[str, Field(convert=str, enum=HealthCheckStatus)]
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
    known_load_rate: Annotated[Amount | None, Field("report.known_load_rate")]
    """The load that the service itself reports; null: it reports none."""
    current_requests: Annotated[Count, Field("report.current_requests")]
    request_capacity: Annotated[Count, Field("report.request_capacity")]
    server_utilization: Annotated[Share, Field("report.server_utilization")]
    """The load of the machine's CPUs, from 0 to 1."""
    server_memory_usage_percent: Annotated[Percentage | None, Field("report.server_memory_usage_percent")]
    started_requests: Annotated[Count | None, Field("report.started_requests")]
    """The number of started requests; null: the service does not count them."""
    changed_at: Annotated[str | None, Field(format="date-time")]
    """The last change of the load report; null: there was none, or it is unknown."""


class LoadCommandDocument(SchemaVersionField):
    """`quaestor load -o json`."""

    loads: Sequence[ServiceLoadDocument]


class TestNotificationDocument(TypedDict):
    """What became of a test message."""

    arrived: Annotated[bool, Field(lambda outcome, _now: not outcome.problem)]
    problem: Annotated[str, Field(lambda outcome, _now: outcome.problem or outcome.remark)]


class AlertReceiverDocument(TypedDict):
    """A receiver of alerts."""

    name: str
    by: Annotated[str, Field("channel", enum=["program", "webhook", "mail"])]
    unsent: Annotated[Count, Field("unsent_count")]
    """How many messages have not arrived yet."""
    problem: Annotated[str, Field("delivery_error")]
    """Why the last try was in vain; empty: there was none."""
    incidents: Sequence[str]
    """The open incidents of which it knows."""
    trial: Annotated[TestNotificationDocument | None, Field("test_outcome")]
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
