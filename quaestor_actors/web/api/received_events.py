"""The events that a client has got, as a text: with it a client goes on at any host, and after any restart.

Events of different writers do not come in the order of their times, so the time of the last one is not enough. The text
has, for each host, a time before which the client has got everything, and a digest of each later event that it has got.
"""

from __future__ import annotations

import json
import math
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping
from hashlib import blake2b

from quaestor_actors.operations.views.events import HostEvent

_DIGEST_BYTES = 6
_MOST = 500
"""Digests in a text, which must fit into a header. If there are more events within some seconds, a client that comes
back may get some of them twice, and misses none."""


class ReceivedEvents:
    """The events that one client has got."""

    def __init__(self, since: Mapping[str, float], digests: Iterable[bytes] = ()) -> None:
        """Take a time for each host, in seconds since the epoch, and the digests of later events."""
        self.since = dict(since)
        self._got: dict[bytes, tuple[str, float]] = dict.fromkeys(digests, ("", math.inf))
        """Host and time of each event that may come again, by its digest. They are not known for events of a text."""

    def copy(self) -> ReceivedEvents:
        """Return the same, for another client."""
        found = ReceivedEvents(self.since)
        found._got |= self._got
        return found

    def add(self, events: Iterable[HostEvent]) -> list[HostEvent]:
        """Note events, and return those that the client has not got yet."""
        found = {_digest_of(one): one for one in events}
        new = [one for digest, one in found.items() if digest not in self._got]
        self._got |= {digest: (one.host, one.event.at) for digest, one in found.items()}
        return new

    def note(self, events: list[HostEvent]) -> list[HostEvent]:
        """Note events that the client gets in any case, and return them."""
        self.add(events)
        return events

    def missed(self, events: Iterable[HostEvent]) -> list[HostEvent]:
        """Do the same with events of the past, of which the client may have got the first ones long ago."""
        return self.add(one for one in events if one.event.at >= self.since.get(one.host, 0.0))

    def move_on(self, since: Mapping[str, float]) -> None:
        """Forget events that cannot come again, because all before these times has come."""
        self.since |= since
        self._got = {each: (host, at) for each, (host, at) in self._got.items() if at >= self.since.get(host, 0.0)}

    def text(self) -> str:
        """Return the text that `received_events` reads."""
        digests = b"".join(list(self._got)[-_MOST:])
        since = {host: round(at, 3) for host, at in self.since.items()}
        return json.dumps({"since": since, "got": b64encode(digests).decode()}, separators=(",", ":"))


def received_events(text: str) -> ReceivedEvents:
    """Return what a client has got.

    Raises:
        ValueError: the text is none of `ReceivedEvents.text`.
    """
    try:
        document = json.loads(text)
        since = {str(host): float(at) for host, at in document["since"].items()}
        digests = b64decode(document["got"], validate=True)
    except (AttributeError, KeyError, OverflowError, TypeError, ValueError) as error:
        raise ValueError(f"{text[:100]!r} is no id of an event") from error
    return ReceivedEvents(since, [digests[at : at + _DIGEST_BYTES] for at in range(0, len(digests), _DIGEST_BYTES)])


def _digest_of(one: HostEvent) -> bytes:
    event = one.event
    # Hosts correct each other's times by whole seconds.
    parts = (one.host, f"{event.at % 1:.3f}", event.subject, event.before, event.after, event.pid, event.reason)
    return blake2b(repr(parts).encode(), digest_size=_DIGEST_BYTES).digest()
