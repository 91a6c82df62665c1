"""The messages for querying a host's observer, which measures the host and its members.

The root passes the requests on to the actor of the API.
"""

from __future__ import annotations

from quaestor_actors.actors.messages.status import TreeDifference
from quaestor_actors.actors.messages.view import LoadView
from quaestor_actors.core.location import QueueLength
from quaestor_actors.core.service_report import ServiceReport
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class HostMeasurement(WireMessage):
    """The resource usage of one host and of its members, at one moment."""

    at: float
    """The time of the measurement, in seconds on the measured host's monotonic clock."""
    members: tuple[tuple[str, float | None, int], ...]
    """The name, per cent of one CPU and resident bytes. As plain tuples, they repeat no names of fields."""
    loads: tuple[LoadView, ...]
    cpu_percent: float | None
    """The usage of all CPUs of the machine in per cent, or None for the first measurement."""
    memory_percent: float
    queues: tuple[QueueLength, ...] = ()
    services: tuple[ServiceReport, ...] = ()
    is_balancer_silent: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderView(WireMessage):
    """The members and the current leader of one peer group, for display."""

    group: str
    members: tuple[str, ...]
    leader: str
    """The name of the group's leader, or empty if the group has none."""
    pid: int | None
    """The pid of the leader, if it runs on this host."""
    since: float | None
    """When the leader's term began, in seconds since the epoch."""
    why: str
    """The reason for the last change of leader, or why there is none. Empty if the group holds no elections."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostFacts(WireMessage):
    """A host's warnings and peer groups, which are not part of its supervision tree."""

    warnings: tuple[str, ...] = ()
    """The warnings about the host, such as a full disk, a killed launcher or an unusable configuration."""
    groups: tuple[LeaderView, ...] = ()
    configuration_warnings: tuple[str, ...] = ()
    """Those of the warnings that are about the configuration files."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ObservationRequest(WireMessage):
    """A long poll. It is answered when the host's state changes, or when its usage is measured again."""

    request_id: str
    observer: str = ""
    number: int = 0
    """Of the last reply. A first request leaves this and `observer` unset, and gets everything at once."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ObservationReply(WireMessage):
    """The parts of a host's state and measurements that have changed since the requester's last reply."""

    request_id: str
    observer: str = ""
    """The unique id of the observer process that replies, or empty if this host has no observer."""
    number: int = 0
    measurement: HostMeasurement | None = None
    surroundings: HostFacts | None = None
    difference: TreeDifference | None = None
    """The changes of the status, or None if this host has no observer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageRequest(WireMessage):
    """A request to a root for a member's CPU, memory and load samples of the last hour."""

    request_id: str
    member: str


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageReply(WireMessage):
    request_id: str
    samples: tuple[tuple[float, float | None, int | None, float | None], ...] = ()
    """The samples as tuples of age in seconds, per cent of one CPU, resident bytes and load, oldest first."""
    refusal: str = ""
