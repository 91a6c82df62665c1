"""Receives messages from other members, and passes each to the program's handler only once.

A sender repeats a message if its connection broke before the answer came back. The repeat has the same unique key, by
which it is recognised as a duplicate.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from heapq import heappop, heappush
from queue import Empty, SimpleQueue
from threading import Lock, Semaphore, Thread, get_ident
from typing import TYPE_CHECKING, Any

from quaestor_actors.cluster.log import get_logger
from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.message_content import decode_content, encode_content
from quaestor_actors.cluster.peer import Peer, Sender
from quaestor_actors.cluster.terms import read_boot_clock
from quaestor_actors.util.tracing import continue_trace

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import IncomingMessageFields, MemberAnswerOrFailure, RequestFailedFields

MAX_BUSY_THREADS = 10
"""This many messages are handled at once. The others wait."""
MAX_THREADS = 200
"""This includes the threads that wait for another member's answer."""
KEY_KEPT_S = 5.0
"""How long a message's key is remembered after its deadline, because the clocks of hosts differ a little."""
MAX_CACHED_BYTES = 16_000_000
"""Answers are cached in case a request arrives again."""
MAX_QUEUED_BYTES = 64_000_000
"""If more waits for the program's handler, further messages fail."""

MessageHandler = Callable[[Any, Sender], object]
"""A function that gets a message and its sender, and returns the answer."""

_EVICTED_ANSWER: RequestFailedFields = {
    "kind": "lost",
    "reason": "the message was handled, and its answer is not kept any more",
}


class Inbox:
    """Receives the messages of one member, drops duplicates, and caches the answers."""

    def __init__(self, membership: GroupMembership, dispatch: Callable[[IncomingMessageFields], None]) -> None:
        """`dispatch` has the program handle a message, with `accept` and then `answer`, and must not wait for it."""
        self._membership = membership
        self._dispatch = dispatch
        self._created_at = read_boot_clock()
        self._lock = Lock()
        self._answers: dict[str, MemberAnswerOrFailure | None] = {}
        """The cached answer to each request by its key, or None while the program handles the request."""
        self._expiries: list[tuple[float, str]] = []
        """A heap of the keys with the times at which they expire."""
        self._sizes: dict[str, int] = {}
        """The sizes of the cached answers by key, the oldest first."""
        self._cached_bytes = 0
        self._queued_bytes = 0
        self._is_full = False

    def open(self) -> None:
        """Start receiving messages, beginning with those that have already arrived."""
        self._membership.set_handler(self._receive)

    def _receive(self, envelope: IncomingMessageFields) -> None:
        """Dispatch a new message, or answer a duplicate from the cache. This runs on the membership's thread."""
        key, now = envelope["key"], read_boot_clock()
        with self._lock:
            self._expire(now)
            answer = None if key is None else self._answers.get(key)
            is_new = key not in self._answers and now < envelope["until"]
            if is_new and key is not None:
                self._answers[key] = None
                heappush(self._expiries, (envelope["until"] + KEY_KEPT_S, key))
        if key is not None and answer is not None:
            self._post(key, answer)
        elif is_new and self._was_for_predecessor(envelope):
            reason = f"the member that was {self._membership.identifier} has ended, and may have handled the message"
            self._finish(envelope, {"kind": "lost", "reason": reason})
        elif is_new and self._reserve(envelope):
            self._dispatch(envelope)

    def _reserve(self, envelope: IncomingMessageFields) -> bool:
        """Return whether a message fits into the queue. If not, its sender gets a failure."""
        with self._lock:
            was_full, self._is_full = self._is_full, self._queued_bytes > MAX_QUEUED_BYTES
            if not self._is_full:
                self._queued_bytes += _estimate_bytes(envelope)
        if self._is_full:
            reason = f"too many messages wait for {self._membership.identifier}, and the next ones fail"
            if not was_full:
                get_logger().error("%s", reason)
            self._finish(envelope, {"kind": "failed", "reason": reason})
        return not self._is_full

    def _was_for_predecessor(self, envelope: IncomingMessageFields) -> bool:
        """Return whether an earlier member with the same identifier may have handled a message."""
        asked_at = envelope["until"] - envelope["timeout_s"]
        return envelope["is_repeat"] and not envelope["to_leader"] and asked_at < self._created_at

    def _expire(self, now: float) -> None:
        while self._expiries and self._expiries[0][0] < now:
            key = heappop(self._expiries)[1]
            self._answers.pop(key, None)
            self._cached_bytes -= self._sizes.pop(key, 0)

    def accept(self, envelope: IncomingMessageFields) -> Sender | None:
        """Return the sender of a message, or None if the message must not be handled.

        That is so if it has expired, or if it is for the leader and this process does not lead.
        """
        if read_boot_clock() >= envelope["until"]:
            self._release(envelope)
            return None
        key = envelope["key"]
        if key is not None and envelope["to_leader"] and self._membership.current_term is None:
            with self._lock:
                # If this process leads later, the message may come again.
                self._answers.pop(key, None)
            self._release(envelope)
            self._post(key, {"kind": "not_leader", "reason": f"{self._membership.identifier} does not lead"})
            return None
        peer = self._membership.view.peers.get(envelope["sender"]) or Peer("", 0, envelope["sender"], {})
        return Sender(peer, message_id=key or "", is_repeat=envelope["is_repeat"])

    def answer(self, envelope: IncomingMessageFields, answer: object) -> None:
        """Send the handler's answer or exception back to the sender of a message."""
        try:
            if isinstance(answer, BaseException):
                raise answer  # noqa: TRY301 - like an answer that is no JSON
            content: MemberAnswerOrFailure = encode_content(answer) if envelope["key"] is not None else {}
        except BaseException as error:  # noqa: BLE001 - of the user's code; the sender gets it
            get_logger().error("a message of %s has failed", envelope["sender"], exc_info=error)
            why = f"{self._membership.identifier} has failed: {type(error).__name__}: {error}"
            content = {"kind": "failed", "reason": why[:1000]}
        self._release(envelope)
        self._finish(envelope, content)

    def _release(self, envelope: IncomingMessageFields) -> None:
        with self._lock:
            self._queued_bytes -= _estimate_bytes(envelope)

    def _finish(self, envelope: IncomingMessageFields, answer: MemberAnswerOrFailure) -> None:
        """Cache and send the answer to a message, unless the message needs no answer."""
        if (key := envelope["key"]) is None:
            return
        size = sum(len(str(text)) for text in answer.values())
        with self._lock:
            if key in self._answers:
                self._answers[key] = answer
                self._sizes[key] = size
                self._cached_bytes += size
            while self._cached_bytes > MAX_CACHED_BYTES:
                oldest = next(iter(self._sizes))
                self._cached_bytes -= self._sizes.pop(oldest)
                self._answers[oldest] = _EVICTED_ANSWER
        self._post(key, answer)

    def _post(self, key: str, answer: MemberAnswerOrFailure) -> None:
        self._membership.post({"answer": {**answer, "key": key}})


def _estimate_bytes(envelope: IncomingMessageFields) -> int:
    return 1000 + len(envelope.get("body") or envelope.get("bytes") or "")


class HandlerPool:
    """The threads that run the program's message handler. They start on demand."""

    def __init__(self, membership: GroupMembership, handler: MessageHandler) -> None:
        self.handler = handler
        self._queue: SimpleQueue[IncomingMessageFields] = SimpleQueue()
        self._idle = Semaphore(0)
        """It counts the threads that wait for a message."""
        self._lock = Lock()
        self._thread_ids: set[int] = set()
        self._busy = 0
        """The number of handler threads that are not waiting for another member's answer."""
        self._inbox = Inbox(membership, self._enqueue)
        self._inbox.open()

    def _enqueue(self, envelope: IncomingMessageFields) -> None:
        self._queue.put(envelope)
        if not self._idle.acquire(blocking=False):
            self._start_thread()

    def _start_thread(self) -> None:
        with self._lock:
            if self._busy < MAX_BUSY_THREADS and len(self._thread_ids) < MAX_THREADS:
                # If the process may have no further thread, the message waits for the others.
                with suppress(RuntimeError):
                    Thread(target=self._serve, name="messages", daemon=True).start()
                    self._busy += 1

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Let another message be handled while the calling handler waits for another member's answer.

        Otherwise two members whose handlers ask each other could deadlock, with all of their handler threads waiting.
        """
        if get_ident() not in self._thread_ids:
            yield
            return
        with self._lock:
            self._busy -= 1
        if not self._queue.empty():
            self._start_thread()
        try:
            yield
        finally:
            with self._lock:
                self._busy += 1

    def _serve(self) -> None:
        self._thread_ids.add(get_ident())
        while not self._retire_if_surplus():
            try:
                envelope = self._queue.get_nowait()
            except Empty:
                self._idle.release()
                envelope = self._queue.get()
            self._handle(envelope)
            del envelope

    def _retire_if_surplus(self) -> bool:
        """Too many threads can be busy when those that waited for other members get their answers."""
        with self._lock:
            if self._busy <= MAX_BUSY_THREADS:
                return False
            self._busy -= 1
            self._thread_ids.remove(get_ident())
            return True

    def _handle(self, envelope: IncomingMessageFields) -> None:
        if (sender := self._inbox.accept(envelope)) is None:
            return
        try:
            with continue_trace(envelope.get("trace", {})):
                answer = self.handler(decode_content(envelope), sender)
        except BaseException as error:  # noqa: BLE001 - of the user's code, `sys.exit` among them
            answer = error
        self._inbox.answer(envelope, answer)
