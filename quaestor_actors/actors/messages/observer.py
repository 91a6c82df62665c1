"""Requests for the observer of a host, and its replies. The root passes them on to the actor of the API."""

from __future__ import annotations

from dataclasses import dataclass

from quaestor_actors.actors.messages.view import LoadView, MemberView, TreeView
from quaestor_actors.core.wire_message import WireMessage


@dataclass(frozen=True, slots=True, kw_only=True)
class HostMeasurement(WireMessage):
    """The resource usage of one host and of its members, at one moment."""

    at: float
    """The time of the measurement, in monotonic seconds of that host."""
    members: tuple[tuple[str, float | None, int], ...]
    """Each member's name, per cent of one CPU, and resident bytes. Plain tuples travel without field names."""
    loads: tuple[LoadView, ...]
    cpu_percent: float | None
    """The usage of all CPUs of the machine, in per cent; None: this is the first measurement."""
    memory_percent: float


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderView(WireMessage):
    """A group of services, and its leader."""

    group: str
    members: tuple[str, ...]
    leader: str
    """The name of the leader; empty if the group has none."""
    pid: int | None
    """The pid of the leader, if it runs on this host."""
    since: float | None
    """When the leader's term began, in seconds since the epoch."""
    why: str
    """The reason of the last change of leader, or the reason why it has none; empty: it holds no elections."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostFacts(WireMessage):
    """The facts about a host that its tree does not know."""

    warnings: tuple[str, ...] = ()
    """Readable warnings: a full disk, a killed launcher, a configuration that cannot be used."""
    groups: tuple[LeaderView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ObservationRequest(WireMessage):
    """To a root: answer as soon as there is an update after an earlier reply. A new measurement counts, too."""

    request_id: str
    observer: str = ""
    number: int = 0
    """The change number of the last reply. Without it and `observer`, the answer comes at once, and is complete."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ObservationReply(WireMessage):
    """The answer to one ObservationRequest. It has only the parts that have changed."""

    request_id: str
    observer: str = ""
    """An id that differs for each observing process; empty: this host has no observer."""
    number: int = 0
    tree: TreeView | None = None
    """The whole tree, with user actors as its only actors."""
    members: tuple[MemberView, ...] = ()
    """The members that have changed in the tree of an earlier reply."""
    measurement: HostMeasurement | None = None
    surroundings: HostFacts | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageRequest(WireMessage):
    """To a root: return a member's usage of the last hour."""

    request_id: str
    member: str


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageReply(WireMessage):
    """The answer to one UsageRequest."""

    request_id: str
    samples: tuple[tuple[float, float | None, int | None, float | None], ...] = ()
    """Tuples of age in seconds, per cent of one CPU, resident bytes, and load; the oldest first."""
    refusal: str = ""
    """The readable reason why there are no samples."""
