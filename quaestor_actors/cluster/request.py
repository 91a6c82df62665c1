"""A question to the peers daemon, and its answer."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from quaestor_actors.cluster.door import Message
from quaestor_actors.cluster.errors import (
    ChangesLostError,
    ClusterError,
    HandOverError,
    MessageError,
    NoAnswerError,
    NotLeaderError,
    StoreUnavailableError,
    ValueChangedError,
)
from quaestor_actors.cluster.terms import Lead

REQUEST_TIMEOUT_S = 10.0
HAND_OVER_TIMEOUT_S = 15.0


class Request:
    """A question to the daemon."""

    __slots__ = ("_wake", "answer", "fields", "is_queued", "is_sent", "lead", "name", "number", "timeout_s", "worker")

    def __init__(
        self,
        name: str,
        fields: Mapping[str, Any],
        worker: int,
        wake: Callable[[], object],
        timeout_s: float | None = None,
    ) -> None:
        """Take the message, the thread or task that waits for the answer, a function that wakes it, and its time."""
        self._wake = wake
        self.name = name
        self.fields = fields
        self.worker = worker
        self.timeout_s = timeout_s or (HAND_OVER_TIMEOUT_S if name == "hand_over" else REQUEST_TIMEOUT_S)
        self.number = 0
        """The membership gives it, and the term whose work this is."""
        self.lead: Lead | None = None
        self.is_queued = True
        """Whether it is about to be sent, for the first time or again."""
        self.is_sent = False
        self.answer: Message | None = None

    def message(self) -> Message:
        """Return what the daemon gets."""
        return {self.name: {**self.fields, "id": self.number}}

    def receive(self, name: str, fields: Mapping[str, Any]) -> None:
        """Take an answer, on the membership's thread."""
        self.finish({name: fields})

    @property
    def ability(self) -> str:
        """What the daemon needs for it; empty: every daemon has it."""
        return _ABILITIES.get(self.name, "")

    @property
    def is_repeatable(self) -> bool:
        """Whether it has the same effect if the daemon gets it twice."""
        return self.name not in _ONCE

    @property
    def is_outdated(self) -> bool:
        """Whether the program has an answer from a previous connection, which this one has yet to replace."""
        return False

    def fail(self, kind: str, reason: str) -> None:
        """Take it that there will be no answer, unless there is one."""
        self.finish({"failed": {"kind": kind, "reason": reason}})

    def finish(self, answer: Message) -> None:
        """Take the only answer, unless there is one. The caller holds the membership's lock."""
        if self.answer is None:
            self.answer = answer
            self._wake()

    def outcome(self) -> Message:
        """Return the answer.

        Raises:
            NotLeaderError: the term is over; nothing was written.
            StoreUnavailableError: there is no answer.
            HandOverError: the leader has not handed over.
            ClusterError: etcd refuses it.
        """
        error = NoAnswerError if self.name == "ask" else StoreUnavailableError
        if self.answer is None and not self.is_sent:
            raise error("the peers daemon does not answer, so nothing was sent")
        if self.answer is None:
            raise error(f"no answer within {self.timeout_s:g} s; the request may have taken effect or not")
        if (failed := self.answer.get("failed")) is not None:
            kind = _FAILURES.get((self.name, failed["kind"]), _FAILURES.get(("", failed["kind"]), ClusterError))
            raise kind(failed["reason"])
        return self.answer


_ABILITIES = {"ask": "messages", "follow": "states", "get": "states", "set": "states"}
ABILITIES = frozenset(_ABILITIES.values())
_ONCE = frozenset({"hand_over", "set"})
_FAILURES: dict[tuple[str, str], type[ClusterError]] = {
    ("write", "not_leader"): NotLeaderError,
    ("hand_over", "not_leader"): HandOverError,
    ("hand_over", "input"): HandOverError,
    ("hand_over", "timeout"): HandOverError,
    ("set", "not_leader"): NotLeaderError,
    ("set", "changed"): ValueChangedError,
    ("ask", "timeout"): NoAnswerError,
    ("ask", "lost"): NoAnswerError,
    **{("ask", kind): MessageError for kind in ("no_member", "failed", "input")},
    ("follow", "gone"): ChangesLostError,
    ("", "etcd"): StoreUnavailableError,
}
