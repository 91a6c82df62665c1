"""Defines the event that records each change of state in a cluster.

The log, `quaestor events`, `quaestor explain` and the counters use these events.
"""

from __future__ import annotations

from enum import StrEnum

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass


class EventKind(StrEnum):
    """The kind of subject whose state has changed in an event, such as a member or a host."""

    MEMBER = "member"
    AGENT = "agent"
    ACTOR = "actor"
    REGISTRY = "registry"
    LOCATION = "location"
    HOST = "host"
    CONFIGURATION = "configuration"
    CLUSTER = "cluster"
    PEERS = "peers"
    """An event about a peer group of services.

    Only the peers daemon writes such events, and they stay on its host.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Event(WireMessage):
    """One change of state in the cluster. Its fields keep their names, which messages between hosts use."""

    at: float
    """The time of the change, in seconds since the epoch."""
    kind: EventKind
    subject: str
    """The name of the member, agent, actor, location or cluster whose state has changed.

    A member is written as `Worker/2`, and a location as `SERVICE at HOST:PORT`.
    """
    before: str | None
    """The subject's state before the change, or None if it had none or it was not known."""
    after: str
    """The subject's state after the change."""
    reason: str
    """The human-readable reason for the change."""
    pid: int | None = None
    incarnation: int | None = None
    """The number of the member's or actor's process, counted from 1."""
    failed: bool | None = None
    """Whether a process of the member has ended unexpectedly, or could not be started."""
    restarts: int | None = None
    """How often the member has been restarted since it was last started on request."""
    run: int | None = None
    """The sequence number of the run, if the event is about a job."""
    exit_code: int | None = None
    """The exit code of a job's run."""
    duration_s: float | None = None
    """The duration of a job's run."""


def encode_event(event: Event) -> dict[str, object]:
    """Convert an event to a JSON dictionary, leaving out the fields that are None."""
    return {name: value for name, value in records.encode(event).items() if value is not None}


def decode_event(document: dict[str, object]) -> Event:
    """Build an event from its JSON dictionary, or raise one of `records.DAMAGED`."""
    failed = document.get("failed")
    return records.decode(Event, {"before": None, **document, "failed": failed if isinstance(failed, bool) else None})
