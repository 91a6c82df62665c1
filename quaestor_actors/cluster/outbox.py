"""What a member has to send to the peers daemon, and the questions that wait for answers."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Mapping
from itertools import count
from typing import Any

from quaestor_actors.cluster.door import Door, Message, line_of
from quaestor_actors.cluster.request import ABILITIES, Request
from quaestor_actors.cluster.terms import Lead, boot_clock

MOST_UNSENT_BYTES = 64_000_000


class Outbox:
    """The messages and questions of one member. The caller holds the membership's lock, if nothing else is said."""

    def __init__(self) -> None:
        """Begin without a connection."""
        self._waiting: deque[bytes | Request] = deque()
        self._posted_bytes = self._sent_bytes = 0
        self._requests: dict[int, Request] = {}
        self._numbers = count(1)
        self._lacks: dict[str, str] = {}
        """Why the daemon cannot do something."""

    def __bool__(self) -> bool:
        """Return whether there is anything to send."""
        return bool(self._waiting)

    @property
    def pending(self) -> tuple[Request, ...]:
        """All questions that were not forgotten."""
        return tuple(self._requests.values())

    @property
    def is_behind(self) -> bool:
        """Whether the daemon takes messages more slowly than the program posts them, so that it must post no more."""
        return self._posted_bytes - self._sent_bytes > MOST_UNSENT_BYTES

    @property
    def has_outdated(self) -> bool:
        """Whether the daemon has yet to replace an answer from a previous connection."""
        return any(each.is_outdated and not self.lack_of(each.ability) for each in self.pending)

    def lack_of(self, ability: str) -> str:
        """Return why the daemon cannot do something that is newer than it; empty: it can."""
        return self._lacks.get(ability, "")

    def post(self, message: Message) -> None:
        """Add a message that needs no answer."""
        line = line_of(message)
        self._posted_bytes += len(line)
        self._waiting.append(line)

    def ask(self, request: Request, lead: Lead | None) -> None:
        """Add a question, which is the work of a term, or of none."""
        request.number, request.lead = next(self._numbers), lead
        self._requests[request.number] = request
        self._waiting.append(request)
        self._fail_if_lacking(request)

    def forget(self, request: Request) -> None:
        """Wait no more for the answer. This needs no lock, as a finalizer may call it."""
        if self._requests.pop(request.number, None) is None:
            return
        if request.name == "follow" or (request.name == "set" and request.answer is None):
            # The daemon is to send no more, or to repeat a write no more, which might then undo a later one. It gets
            # this before the next question, or with the next sign of life.
            self._waiting.append(request)

    def receive(self, name: str, fields: Mapping[str, Any]) -> None:
        """Take an answer."""
        if (asked := self._requests.get(fields["id"])) is not None:
            asked.receive(name, fields)

    def connected(self, pid: int, knows: Collection[str]) -> None:
        """Take note of the daemon's process, and of what it can do: other questions would end the connection."""
        remedy = f"end it with `kill {pid}`; the next one starts at once, and no leader changes"
        self._lacks = {
            ability: f"the peers daemon runs since before the upgrade, and knows no {ability}: {remedy}"
            for ability in ABILITIES.difference(knows)
        }
        for each in self.pending:
            self._fail_if_lacking(each)

    def _fail_if_lacking(self, request: Request) -> None:
        # A state that this process has followed stays as it is, and is followed again when a daemon can do it.
        is_followed = request.name == "follow" and request.is_sent
        if not is_followed and (lack := self.lack_of(request.ability)):
            request.fail("input", lack)

    def disconnected(self) -> None:
        """Ask all questions again that have the same effect when they come twice. The others fail."""
        self._lacks = {}
        for each in self.pending:
            if each.is_queued or each.answer is not None:
                continue
            if each.is_repeatable:
                each.is_queued = True
                self._waiting.append(each)
            else:
                each.fail("etcd", "the peers daemon has ended; the request may have taken effect or not")

    def send(self, door: Door, until: float) -> None:
        """Send what there is, but no longer than until a time. This needs no lock.

        Raises:
            OSError: the daemon hangs, or the connection broke.
        """
        while self._waiting and boot_clock() < until:
            each = self._waiting.popleft()
            if isinstance(each, bytes):
                self._sent_bytes += len(each)
                door.send_line(each)
            elif each.answer is not None:
                """It has failed meanwhile."""
            elif self.lack_of(each.ability):
                each.is_queued = False
            elif each.number in self._requests:
                each.is_queued, each.is_sent = False, True
                door.send(each.message())
            elif each.is_sent:
                door.send({"forget": {"id": each.number}})
