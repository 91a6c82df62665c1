"""Tracks the events that a streaming client has received, so that it can reconnect without missing any.

The client gets this record as a resume token, which is valid on any host and after any restart.

Events from different writers do not arrive in the order of their timestamps, so the last timestamp is not enough to
resume from. The token therefore holds a cut-off time for each host, before which the client has received every
event, and a digest of each event that it has received after that time.
"""

from __future__ import annotations

import json
import math
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping
from hashlib import blake2b

from quaestor_actors.operations.views.events import HostEvent

_DIGEST_BYTES = 6
_MAX_DIGESTS = 500
"""A token must fit into an HTTP header. After a larger burst, a client may get some events twice, but misses none."""


class ReceivedEvents:
    def __init__(self, since: Mapping[str, float], digests: Iterable[bytes] = ()) -> None:
        self.since = dict(since)
        """By host: the time before which the client has every event."""
        self._later: dict[bytes, tuple[str, float]] = dict.fromkeys(digests, ("", math.inf))
        """The host and time of each event after those times, by its digest. Both are unknown for those of a token."""

    def copy(self) -> ReceivedEvents:
        found = ReceivedEvents(self.since)
        found._later |= self._later
        return found

    def add(self, events: Iterable[HostEvent]) -> list[HostEvent]:
        """Record events, and return those that the client has not received yet."""
        found = {_hash_event(each): each for each in events}
        new = [each for digest, each in found.items() if digest not in self._later]
        self._later |= {digest: (each.host, each.event.at) for digest, each in found.items()}
        return new

    def add_all(self, events: list[HostEvent]) -> list[HostEvent]:
        """Record events, and return all of them."""
        self.add(events)
        return events

    def add_missed(self, events: Iterable[HostEvent]) -> list[HostEvent]:
        """Record past events that were read again, and return those that the client has missed."""
        return self.add(each for each in events if each.event.at >= self.since.get(each.host, 0.0))

    def forget_before(self, since: Mapping[str, float]) -> None:
        """Drop the digests of older events. All events before these times have arrived, so none comes twice."""
        self.since |= since
        self._later = {each: (host, at) for each, (host, at) in self._later.items() if at >= self.since.get(host, 0.0)}

    def to_token(self) -> str:
        digests = b"".join(list(self._later)[-_MAX_DIGESTS:])
        since = {host: round(at, 3) for host, at in self.since.items()}
        return json.dumps({"since": since, "got": b64encode(digests).decode()}, separators=(",", ":"))


def parse_received_events(text: str) -> ReceivedEvents:
    try:
        document = json.loads(text)
        since = {str(host): float(at) for host, at in document["since"].items()}
        digests = b64decode(document["got"], validate=True)
    except (AttributeError, KeyError, OverflowError, TypeError, ValueError) as error:
        raise ValueError(f"{text[:100]!r} is no id of an event") from error
    return ReceivedEvents(since, [digests[at : at + _DIGEST_BYTES] for at in range(0, len(digests), _DIGEST_BYTES)])


def _hash_event(host_event: HostEvent) -> bytes:
    event = host_event.event
    # Hosts correct each other's times by whole seconds.
    parts = (host_event.host, f"{event.at % 1:.3f}", event.subject, event.before, event.after, event.pid, event.reason)
    return blake2b(repr(parts).encode(), digest_size=_DIGEST_BYTES).digest()
