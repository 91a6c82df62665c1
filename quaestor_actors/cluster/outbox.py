"""A member's requests to the peers daemon, and the queue in which they and its other messages wait."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from itertools import count
from typing import TYPE_CHECKING

from quaestor_actors.cluster.control_socket import PeersDaemonConnection, encode_line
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
from quaestor_actors.cluster.terms import TermState, read_boot_clock

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import (
        FailureKind,
        MessageFromDaemon,
        MessageToDaemon,
        RequestFields,
        RequestName,
    )
    from quaestor_actors.util.json_types import Json

MAX_UNSENT_BYTES = 64_000_000
REQUEST_TIMEOUT_S = 10.0
HAND_OVER_TIMEOUT_S = 15.0

_FEATURES: dict[RequestName, str] = {"ask": "messages", "follow": "states", "get": "states", "set": "states"}
_ERRORS: dict[tuple[RequestName | None, FailureKind], type[ClusterError]] = {
    ("write", "not_leader"): NotLeaderError,
    ("hand_over", "not_leader"): HandOverError,
    ("hand_over", "input"): HandOverError,
    ("hand_over", "timeout"): HandOverError,
    ("set", "not_leader"): NotLeaderError,
    ("set", "changed"): ValueChangedError,
    ("ask", "timeout"): NoAnswerError,
    ("ask", "lost"): NoAnswerError,
    ("ask", "no_member"): MessageError,
    ("ask", "failed"): MessageError,
    ("ask", "input"): MessageError,
    ("follow", "gone"): ChangesLostError,
    (None, "etcd"): StoreUnavailableError,
}


class DaemonRequest:
    __slots__ = (
        "_wake",
        "answer",
        "fields",
        "is_queued",
        "is_sent",
        "lead",
        "name",
        "request_id",
        "timeout_s",
        "worker",
    )

    def __init__(
        self,
        name: RequestName,
        fields: RequestFields,
        worker: int,
        wake: Callable[[], object],
        timeout_s: float | None = None,
    ) -> None:
        """`worker` is the thread or task that waits."""
        self._wake = wake
        self.name: RequestName = name
        self.fields = fields
        self.worker = worker
        self.timeout_s = timeout_s or (HAND_OVER_TIMEOUT_S if name == "hand_over" else REQUEST_TIMEOUT_S)
        self.request_id = 0
        self.lead: TermState | None = None
        """The term in which the request was made. `Outbox.add` sets it, and the id."""
        self.is_queued = True
        """Whether the request is about to be sent, for the first time or again."""
        self.is_sent = False
        self.answer: MessageFromDaemon | None = None

    def encode(self) -> bytes:
        return encode_line({self.name: {**self.fields, "id": self.request_id}})

    def receive(self, answer: MessageFromDaemon) -> None:
        """This runs on the thread that talks to the daemon."""
        self.finish(answer)

    @property
    def feature(self) -> str:
        """What the daemon must support for this request, or "" if every daemon does."""
        return _FEATURES.get(self.name, "")

    @property
    def is_idempotent(self) -> bool:
        return self.name not in {"hand_over", "set"}

    @property
    def is_outdated(self) -> bool:
        """Whether the request's data must be loaded again after a reconnect. Only `LocalStateCopy` needs that."""
        return False

    def fail(self, kind: FailureKind, reason: str) -> None:
        self.finish({"failed": {"kind": kind, "reason": reason}})

    def finish(self, answer: MessageFromDaemon) -> None:
        """The first answer counts. The caller must hold the membership's lock."""
        if self.answer is None:
            self.answer = answer
            self._wake()

    def unwrap(self) -> MessageFromDaemon:
        """Return the daemon's answer, or raise the `ClusterError` that matches its failure or its absence."""
        error = NoAnswerError if self.name == "ask" else StoreUnavailableError
        if self.answer is None and not self.is_sent:
            raise error("the peers daemon does not answer, so nothing was sent")
        if self.answer is None:
            raise error(
                f"the peers daemon has sent no answer within {self.timeout_s:g} s; "
                "the request may have taken effect or not"
            )
        if (failed := self.answer.get("failed")) is not None:
            kind = _ERRORS.get((self.name, failed["kind"]), _ERRORS.get((None, failed["kind"]), ClusterError))
            raise kind(failed["reason"])
        return self.answer


class Outbox:
    """The caller must hold the membership's lock, unless a method says otherwise."""

    def __init__(self) -> None:
        self._queue: deque[bytes | DaemonRequest] = deque()
        self._posted_bytes = self._sent_bytes = 0
        self._requests: dict[int, DaemonRequest] = {}
        self._counter = count(1)
        self._missing: dict[str, str] = {}
        """The error message for each protocol feature that the connected daemon does not support."""

    def __bool__(self) -> bool:
        """Return whether there is anything to send."""
        return bool(self._queue)

    @property
    def requests(self) -> tuple[DaemonRequest, ...]:
        return tuple(self._requests.values())

    @property
    def is_full(self) -> bool:
        return self._posted_bytes - self._sent_bytes > MAX_UNSENT_BYTES

    @property
    def awaits_reload(self) -> bool:
        """Whether the local copy of a shared state has not been reloaded since the last reconnect."""
        return any(each.is_outdated and not self.explain_missing(each.feature) for each in self.requests)

    def explain_missing(self, feature: str) -> str:
        """Return an error message if the daemon is too old for a protocol feature, and otherwise ""."""
        return self._missing.get(feature, "")

    def post(self, message: MessageToDaemon) -> None:
        line = encode_line(message)
        self._posted_bytes += len(line)
        self._queue.append(line)

    def add(self, request: DaemonRequest, lead: TermState | None) -> None:
        request.request_id, request.lead = next(self._counter), lead
        self._requests[request.request_id] = request
        self._queue.append(request)
        self._check_support(request)

    def forget(self, request: DaemonRequest) -> None:
        """Stop waiting for the answer to a request. This needs no lock, as a finalizer may call it."""
        if self._requests.pop(request.request_id, None) is None:
            return
        if request.name == "follow" or (request.name == "set" and request.answer is None):
            # Tell the daemon to stop sending, or to stop retrying a write, which might undo a later one. It gets this
            # before the next request, or with the next heartbeat.
            self._queue.append(request)

    def dispatch(self, request_id: Json, answer: MessageFromDaemon) -> None:
        if isinstance(request_id, int) and (request := self._requests.get(request_id)) is not None:
            request.receive(answer)

    def on_connected(self, pid: int, features: Collection[str]) -> None:
        """Fail the requests that need a feature which this daemon lacks, because they would end the connection."""
        remedy = f"end it with `kill {pid}`; the next one starts at once, and no leader changes"
        self._missing = {
            feature: f"the peers daemon is an older version, without support for {feature}: {remedy}"
            for feature in frozenset(_FEATURES.values()).difference(features)
        }
        for each in self.requests:
            self._check_support(each)

    def _check_support(self, request: DaemonRequest) -> None:
        # A state that this process has followed stays as it is, and is followed again when a daemon can do it.
        is_followed = request.name == "follow" and request.is_sent
        if not is_followed and (reason := self.explain_missing(request.feature)):
            request.fail("input", reason)

    def on_disconnected(self) -> None:
        """Requeue the idempotent requests after the connection has closed, and fail all other requests."""
        self._missing = {}
        for each in self.requests:
            if each.is_queued or each.answer is not None:
                continue
            if each.is_idempotent:
                each.is_queued = True
                self._queue.append(each)
            else:
                each.fail("etcd", "the peers daemon has ended; the request may have taken effect or not")

    def send_queued(self, connection: PeersDaemonConnection, until: float) -> None:
        """Send the queued messages to the daemon until a deadline. This needs no lock.

        Raises:
            OSError: the daemon hangs, or the connection broke.
        """
        while self._queue and read_boot_clock() < until:
            each = self._queue.popleft()
            if isinstance(each, bytes):
                self._sent_bytes += len(each)
                connection.send_line(each)
            elif each.answer is not None:
                """The request has failed while it was queued, so it is not sent."""
            elif self.explain_missing(each.feature):
                each.is_queued = False
            elif each.request_id in self._requests:
                each.is_queued, each.is_sent = False, True
                connection.send_line(each.encode())
            elif each.is_sent:
                connection.send({"forget": {"id": each.request_id}})
