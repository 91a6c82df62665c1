"""The event that records each change of state in a cluster, for the log, `events`, `explain` and the counters."""

from __future__ import annotations

from enum import StrEnum

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass


class EventKind(StrEnum):
    """The kind of an event's subject."""

    MEMBER = "member"
    AGENT = "agent"
    ACTOR = "actor"
    REGISTRY = "registry"
    LOCATION = "location"
    HOST = "host"
    CONFIGURATION = "configuration"
    CLUSTER = "cluster"
    PEERS = "peers"
    """Of a peer group. Only the peers daemon writes such events, and they stay on its host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Event(WireMessage):
    """One change of state in the cluster. Its fields keep their names, which messages between hosts use."""

    at: float
    """In seconds since the epoch."""
    kind: EventKind
    subject: str
    """A member is written as `Worker/2`, and a location as `SERVICE at HOST:PORT`."""
    before: str | None
    """The subject's state, or None if it had none or that was not known."""
    after: str
    reason: str
    pid: int | None = None
    incarnation: int | None = None
    """The number of the member's or actor's process, counted from 1."""
    failed: bool | None = None
    """Whether a process of the member has ended unexpectedly, or could not be started."""
    restarts: int | None = None
    """How often the member has been restarted since it was last started on request."""
    run: int | None = None
    """This and the next two are of a job's run."""
    exit_code: int | None = None
    duration_s: float | None = None


def encode_event(event: Event) -> dict[str, object]:
    """Convert an event to a JSON dictionary, leaving out the fields that are None."""
    return {name: value for name, value in records.encode(event).items() if value is not None}


def decode_event(document: dict[str, object]) -> Event:
    """Build an event from its JSON dictionary, or raise one of `records.DAMAGED`."""
    failed = document.get("failed")
    return records.decode(Event, {"before": None, **document, "failed": failed if isinstance(failed, bool) else None})
