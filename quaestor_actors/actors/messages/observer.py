"""Requests for the observer of a host, and its replies. The root passes them on to the actor of the API."""

from __future__ import annotations

from dataclasses import dataclass

from quaestor_actors.actors.messages.view import LoadView, MemberView, TreeView
from quaestor_actors.core.crossing import Crossing


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement(Crossing):
    """The use of one host and of its members, at one moment."""

    at: float
    """Monotonic seconds of that host."""
    members: tuple[tuple[str, float | None, int], ...]
    """Name, per cent of one processor, and resident bytes. Plain tuples travel without the names of fields."""
    loads: tuple[LoadView, ...]
    cpu_percent: float | None
    """Of all processors of the machine; None: this is the first measurement."""
    memory_percent: float


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderView(Crossing):
    """A group of services, and its leader."""

    group: str
    members: tuple[str, ...]
    leader: str
    """Empty: it has none."""
    pid: int | None
    """Of the leader, if it runs on this host."""
    since: float | None
    """When the leader's term began, in seconds since the epoch."""
    why: str
    """The reason of the last change of leader, or the reason why it has none; empty: it holds no elections."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Surroundings(Crossing):
    """The facts about a host that its tree does not know."""

    warnings: tuple[str, ...] = ()
    """For people: a full disk, a killed launcher, a configuration that cannot be used."""
    groups: tuple[LeaderView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ObservationRequest(Crossing):
    """To a root: answer as soon as there is news after an earlier reply. A new measurement is news, too."""

    request_id: str
    observer: str = ""
    number: int = 0
    """Both are those of the last reply. Without them the answer comes at once, and has everything."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ObservationReply(Crossing):
    """The answer to one ObservationRequest. It has only the parts that have changed."""

    request_id: str
    observer: str = ""
    """Differs for each process that observes; empty: this host has no observer."""
    number: int = 0
    tree: TreeView | None = None
    """The whole tree. Its actors are those of users."""
    members: tuple[MemberView, ...] = ()
    """Members that have changed in the tree of an earlier reply."""
    measurement: Measurement | None = None
    surroundings: Surroundings | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageRequest(Crossing):
    """To a root: return the last hour of a member."""

    request_id: str
    member: str


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageReply(Crossing):
    """The answer to one UsageRequest."""

    request_id: str
    samples: tuple[tuple[float, float | None, int | None, float | None], ...] = ()
    """Age in seconds, per cent of one processor, resident bytes, and load; the oldest first."""
    refusal: str = ""
    """Why there are none, for people."""
