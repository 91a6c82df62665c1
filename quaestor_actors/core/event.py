"""Defines the event that records each change of state in a cluster.

The log, `quaestor events`, `quaestor explain` and the counters use these events.
"""

from __future__ import annotations

from dataclasses import fields, replace
from enum import StrEnum
from typing import TYPE_CHECKING, Required, TypedDict, cast

from quaestor_actors.core.wire_message import WireMessage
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
    """One change of state in the cluster."""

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


if TYPE_CHECKING:

    class EventJson(TypedDict, total=False):
        """The JSON form of an `Event`, as it is written to the event log.

        Its keys are the field names of `Event`. Those must not be renamed, because messages between hosts use them,
        too.
        """

        at: Required[float]
        kind: Required[EventKind]
        subject: Required[str]
        before: str
        after: Required[str]
        reason: Required[str]
        pid: int
        incarnation: int
        failed: bool
        restarts: int
        run: int
        exit_code: int
        duration_s: float


_FIELD_NAMES = tuple(field.name for field in fields(Event))


def encode_event(event: Event) -> EventJson:
    """Convert an event to a JSON dictionary, leaving out the fields that are None."""
    # `asdict` would copy each value, and hundreds of members may change at once.
    document = {name: value for name in _FIELD_NAMES if (value := getattr(event, name)) is not None}
    return cast("EventJson", document)


def decode_event(document: object) -> Event:
    """Build an event from its JSON dictionary, ignoring fields that later versions have added.

    Raises:
        KeyError: a field is missing.
        TypeError: a field has the wrong type.
        ValueError: the kind is unknown.
    """
    if not isinstance(document, dict):
        raise TypeError("an event must be a mapping")
    known = cast("EventJson", {name: document.get(name) for name in _FIELD_NAMES})
    known["at"], known["kind"] = float(document["at"]), EventKind(document["kind"])
    event = Event(**known)
    texts = (event.subject, event.after, event.reason)
    numbers = (event.pid, event.incarnation, event.restarts, event.run, event.exit_code)
    if not all(isinstance(text, str) for text in (*texts, event.before or "")):
        raise TypeError("a field must be a text")
    if not all(isinstance(number, int | None) for number in numbers) or not isinstance(event.duration_s, float | None):
        raise TypeError("a field must be a number")
    return event if isinstance(event.failed, bool | None) else replace(event, failed=None)
