"""The life of a stored request, and the writes that make each step of it last through a crash.

A request has up to three files: its record, the request itself, and its answer. A file that a record needs is on the
disk before that record, and goes after it. So the record decides, and any other file is a leftover. Times are seconds
since the epoch.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from enum import StrEnum, auto
from hashlib import sha256
from http import HTTPStatus
from operator import attrgetter
from typing import NamedTuple

from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.util.data_classes import dataclass

MAX_REQUESTS = 100_000
"""Of one service on one host. The records of all are in memory."""
MAX_WAITING = 15_000
"""Of those. A new balancer gets them all at once, and must respond again before the gateway takes it for hung."""
RECORD_BYTES = 8_000
"""What each request counts beside its body or its answer: the disk gives each file whole blocks."""

_MAX_TIME, _MAX_BYTES, _MAX_COUNT = 1e11, 2**62, 100_000
_DIGEST = re.compile("([0-9a-f]{2}){0,32}")
_ERRORS = frozenset(each for each in HTTPStatus if each >= HTTPStatus.BAD_REQUEST)


class State(StrEnum):
    WAITING = auto()
    RUNNING = auto()
    """A member may have got the request."""
    DONE = auto()
    FAILED = auto()
    INTERRUPTED = auto()


class Part(StrEnum):
    RECORD = auto()
    REQUEST = auto()
    ANSWER = auto()


class Step(StrEnum):
    START = auto()
    """Has the disk say that the request runs. It still waits, so that no slot is held for the write."""
    SEND = auto()
    """The request has a slot, and START is on the disk. This step writes nothing."""
    RETURN = auto()
    """The member has not begun the request."""
    REPEAT = auto()
    """Counts an attempt at which the member has turned the request away."""
    INTERRUPT = auto()
    """Nobody will learn what the member has done with the request."""
    END = auto()
    EXPIRE = auto()
    DELETE = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """A member's answer, or with a `code` the error that the gateway gives in its place."""

    status: int
    code: str = ""
    text: str = ""
    file_bytes: int = 0
    """Those of the answer's file."""
    checksums: str = ""
    """Those of that file's pieces, and then one of the status and the trailers. 0.6.0 has stored none."""
    trailers: tuple[tuple[str, str], ...] = ()


DAMAGED = Outcome(status=HTTPStatus.INTERNAL_SERVER_ERROR, code="damaged", text="a file of the request is damaged")
EXPIRED = Outcome(
    status=HTTPStatus.GATEWAY_TIMEOUT, code="wait_timeout", text="no member has taken the request within keepSeconds"
)
_INTERRUPTED = Outcome(
    status=HTTPStatus.BAD_GATEWAY,
    code="interrupted",
    text="the gateway has ended while a member had the request, so the request may have had its effect",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredRequest:
    """The record of a request. It has no credentials, so it can stay after the request's end."""

    name: str
    """That of its files: a digest of the secret in its location."""
    id: str = ""
    caller: str = ""
    method: str = ""
    """With the path, as the log of calls has it."""
    size: int = 0
    """That of its body."""
    file_bytes: int = 0
    """Those of the request's file."""
    checksums: str = ""
    """Those of that file's pieces. 0.6.0 has stored none."""
    input: str = ""
    """The digest by which a queue knows its repeats."""
    key: str = ""
    """The digest of its `Idempotency-Key`."""
    proof: str = ""
    """A digest of the `input` and of the headers. A repeat must have the same, to get the location."""
    location: str = ""
    """Only with a `key`, because each repeat must get the same."""
    is_background: bool = False
    is_safe: bool = False
    """Whether it may be sent twice."""
    state: State
    attempts: int = 0
    accepted_at: float
    started_at: float | None = None
    ended_at: float | None = None
    outcome: Outcome | None = None

    def find_expiry(self, keep_s: float) -> float | None:
        """Return when it ceases to wait, or else to be kept."""
        return None if self.state is State.RUNNING else (self.ended_at or self.accepted_at) + keep_s

    def has_expired(self, *, keep_s: float, now: float) -> bool:
        return (expiry := self.find_expiry(keep_s)) is not None and now >= expiry

    @property
    def is_sound(self) -> bool:
        """Whether a gateway can have written it. Other values would not fit into messages and headers."""
        outcome, texts = self.outcome, self.id + self.caller + self.method
        if outcome is not None and outcome.status not in (_ERRORS if outcome.code else range(200, 1000)):
            return False
        return (
            (outcome is None) == (self.state in {State.WAITING, State.RUNNING})
            and all(0 <= (each or 0) < _MAX_TIME for each in (self.accepted_at, self.started_at, self.ended_at))
            and 0 <= self.size <= self.file_bytes < _MAX_BYTES
            and (outcome is None or outcome.file_bytes >= 0)
            and (self.state is State.RUNNING) <= self.attempts < _MAX_COUNT
            and texts.isprintable()
            and len(texts) < _MAX_COUNT
            and _DIGEST.fullmatch(self.input) is not None
        )


class Save(NamedTuple):
    request: StoredRequest


class Erase(NamedTuple):
    name: str
    part: Part


class Writes(NamedTuple):
    record: Save | Erase
    """A step has happened when this is on the disk."""
    then: tuple[Erase, ...] = ()
    is_unsent: bool = False
    """The record says that the request runs, but no member has it yet. Until the next boot, a mark shows that."""


_PARTS = {
    State.WAITING: (Part.RECORD, Part.REQUEST),
    State.RUNNING: (Part.RECORD, Part.REQUEST, Part.ANSWER),
    State.DONE: (Part.RECORD, Part.ANSWER),
    State.FAILED: (Part.RECORD,),
    State.INTERRUPTED: (Part.RECORD,),
}


def advance(
    before: StoredRequest, step: Step, outcome: Outcome | None = None, *, keep_s: float, now: float
) -> tuple[StoredRequest | None, Writes | None]:
    """Return the request after a step, or None if it is gone. A step that does not fit the state does nothing."""
    if step is Step.RETURN and before.state is State.WAITING:
        return before, Writes(Save(before))
    after = _take_step(before, step, outcome, keep_s, now)
    if after is before or step is Step.SEND:
        return after, None
    if step is Step.START and after is not None and after.state is State.RUNNING:
        return before, Writes(Save(after), is_unsent=True)
    unneeded = (each for each in (Part.REQUEST, Part.ANSWER) if _needs(before, each) and not _needs(after, each))
    record = Erase(before.name, Part.RECORD) if after is None else Save(after)
    return after, Writes(record, tuple(Erase(before.name, each) for each in unneeded))


def _take_step(
    request: StoredRequest, step: Step, outcome: Outcome | None, keep_s: float, now: float
) -> StoredRequest | None:
    is_expired = request.has_expired(keep_s=keep_s, now=now)
    match step, request.state:
        case Step.START | Step.EXPIRE, State.WAITING if is_expired:
            return _end(request, EXPIRED, now)
        case Step.START | Step.SEND, State.WAITING:
            return replace(request, state=State.RUNNING, attempts=request.attempts + 1, started_at=now)
        case Step.RETURN, State.RUNNING:
            return replace(request, state=State.WAITING, attempts=request.attempts - 1, started_at=None)
        case Step.REPEAT, State.RUNNING:
            return replace(request, attempts=request.attempts + 1)
        case Step.INTERRUPT, State.RUNNING if request.is_safe:
            return replace(request, state=State.WAITING, started_at=None)
        case Step.INTERRUPT, State.RUNNING:
            return replace(_end(request, _INTERRUPTED, now), state=State.INTERRUPTED)
        case Step.END, State.RUNNING | State.WAITING if outcome and (outcome.code or request.state is State.RUNNING):
            return _end(request, outcome, now)
        case _:
            return None if step is Step.DELETE or (step is Step.EXPIRE and is_expired) else request


def _end(request: StoredRequest, outcome: Outcome, now: float) -> StoredRequest:
    return replace(request, state=State.FAILED if outcome.code else State.DONE, outcome=outcome, ended_at=now)


def _needs(request: StoredRequest | None, part: Part) -> bool:
    return request is not None and part in _PARTS[request.state]


def make_tag(text: str) -> str:
    """Return a short name for a service or a host, which can stand in a location or in the name of a file."""
    return sha256(text.encode(errors="replace")).hexdigest()[:8]


def replace_damaged(name: str, *, key: str, written_at: float) -> StoredRequest:
    """Return what stands for a record that cannot be read. Its request may have run, so it must never run."""
    request = StoredRequest(name=name, key=key, state=State.RUNNING, attempts=1, accepted_at=written_at)
    return _end(request, DAMAGED, written_at)


class Lack(StrEnum):
    """Why a new request is not accepted."""

    QUOTA = "the stored requests have reached maxStoredMegabytes"
    COUNT = f"{MAX_REQUESTS} requests are stored already"
    WAITING = f"{MAX_WAITING} stored requests wait already"
    LINE = "too many requests wait already"


class Ledger:
    """The records of one service on one host. It changes in place."""

    def __init__(self, requests: Iterable[StoredRequest]) -> None:
        self.requests: dict[str, StoredRequest] = {}
        self.names: dict[State, set[str]] = {each: set() for each in State}
        self.by_key: dict[str, StoredRequest] = {}
        self.bytes = self.answer_bytes = 0
        self._lines = Counter[str]()
        """The waiting requests of each caller, without its background requests."""
        for each in sorted(requests, key=attrgetter("accepted_at")):
            self.put(each.name, each)

    def put(self, name: str, request: StoredRequest | None) -> None:
        if (before := self.requests.pop(name, None)) is not None:
            self.names[before.state].remove(name)
            if self.by_key.get(before.key) is before:
                del self.by_key[before.key]
            self._count(before, -1)
        if request is not None:
            self.requests[name] = request
            self.names[request.state].add(name)
            if request.key and (before is None or request.key not in self.by_key):
                self.by_key[request.key] = request
            self._count(request, 1)

    def find_lack(self, request: StoredRequest, spec: GatewaySpec) -> Lack | None:
        if self.bytes + RECORD_BYTES + request.file_bytes > spec.max_stored_bytes:
            return Lack.QUOTA
        if len(self.requests) >= MAX_REQUESTS:
            return Lack.COUNT
        if len(self.names[State.WAITING]) >= MAX_WAITING:
            return Lack.WAITING
        is_long = not request.is_background and self._lines[request.caller] >= spec.max_waiting_calls
        return Lack.LINE if is_long else None

    def list_expired(self, *, keep_s: float, now: float) -> list[str]:
        return [name for name, each in self.requests.items() if each.has_expired(keep_s=keep_s, now=now)]

    def iter_leftovers(self, files: Iterable[tuple[str, Part]]) -> Iterator[Erase]:
        """Yield the writes that a crash has left undone, and those that undo what it has cut short."""
        return (Erase(name, part) for name, part in files if not _needs(self.requests.get(name), part))

    def _count(self, request: StoredRequest, sign: int) -> None:
        answer_bytes = 0 if request.outcome is None else request.outcome.file_bytes
        self.answer_bytes += sign * answer_bytes
        self.bytes += sign * (RECORD_BYTES + answer_bytes + request.file_bytes * _needs(request, Part.REQUEST))
        if request.state is State.WAITING and not request.is_background:
            self._lines[request.caller] += sign
            if not self._lines[request.caller]:
                del self._lines[request.caller]
