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

MAX_BUSY_HANDLER_THREADS = 10
"""The maximum number of messages that are handled at once. The others wait."""
MAX_HANDLER_THREADS = 200
"""The maximum number of handler threads, including those that wait for another member's answer."""
DEDUPLICATION_RETENTION_S = 5.0
"""The seconds for which a message's key is remembered after its deadline, to detect duplicates.

The clocks of hosts differ a little.
"""
MAX_CACHED_ANSWER_BYTES = 16_000_000
"""The size limit for the answers that are cached in case a request arrives again."""
MAX_TOTAL_QUEUED_MESSAGE_BYTES = 64_000_000
"""The maximum total size of the messages that wait for the program's handler.

Further messages fail.
"""

MessageHandler = Callable[[Any, Sender], object]
"""A function that gets a message and its sender, and returns the answer."""

_EVICTED_ANSWER: RequestFailedFields = {
    "kind": "lost",
    "reason": "the message was handled, and its answer is not kept any more",
}


class MemberInbox:
    """Receives the messages of one member, drops duplicates, and caches the answers."""

    def __init__(self, membership: GroupMembership, dispatch: Callable[[IncomingMessageFields], None]) -> None:
        """Create the inbox, which receives no message before `start_receiving`.

        Args:
            membership: the membership of this process.
            dispatch: has the program handle a message, without waiting for it: with `accept_for_handling`, and then
                `send_handler_result`.
        """
        self._membership = membership
        self._pass_message_to_handler = dispatch
        self._created_at = read_boot_clock()
        self._lock = Lock()
        self._answers_by_key: dict[str, MemberAnswerOrFailure | None] = {}
        """The cached answer to each request by its key, or None while the program handles the request."""
        self._message_key_expiry_heap: list[tuple[float, str]] = []
        """A heap of the message keys with the times at which they expire."""
        self._cached_answer_sizes: dict[str, int] = {}
        """The sizes of the cached answers by key, the oldest first."""
        self._cached_answer_bytes = 0
        self._queued_message_bytes = 0
        self._is_queue_full = False

    def start_receiving(self) -> None:
        """Start receiving messages, beginning with those that have already arrived."""
        self._membership.set_message_handler(self._on_message_received)

    def _on_message_received(self, envelope: IncomingMessageFields) -> None:
        """Dispatch a new message to the program, or answer a duplicate from the cache.

        This runs on the membership's thread.
        """
        key, now = envelope["key"], read_boot_clock()
        with self._lock:
            self._forget_expired_keys(now)
            answer = None if key is None else self._answers_by_key.get(key)
            is_new = key not in self._answers_by_key and now < envelope["until"]
            if is_new and key is not None:
                self._answers_by_key[key] = None
                heappush(self._message_key_expiry_heap, (envelope["until"] + DEDUPLICATION_RETENTION_S, key))
        if key is not None and answer is not None:
            self._post_answer(key, answer)
        elif is_new and self._was_sent_to_previous_process(envelope):
            reason = f"the member that was {self._membership.identifier} has ended, and may have handled the message"
            self._cache_and_post_answer(envelope, {"kind": "lost", "reason": reason})
        elif is_new and self._try_reserve_memory(envelope):
            self._pass_message_to_handler(envelope)

    def _try_reserve_memory(self, envelope: IncomingMessageFields) -> bool:
        """Count a message against the queue's size limit, and return whether it fits.

        If it does not fit, its sender gets a failure.
        """
        with self._lock:
            was_full, self._is_queue_full = (
                self._is_queue_full,
                self._queued_message_bytes > MAX_TOTAL_QUEUED_MESSAGE_BYTES,
            )
            if not self._is_queue_full:
                self._queued_message_bytes += _estimate_message_size(envelope)
        if self._is_queue_full:
            reason = f"too many messages wait for {self._membership.identifier}, and the next ones fail"
            if not was_full:
                get_logger().error("%s", reason)
            self._cache_and_post_answer(envelope, {"kind": "failed", "reason": reason})
        return not self._is_queue_full

    def _was_sent_to_previous_process(self, envelope: IncomingMessageFields) -> bool:
        """Return whether an earlier member with the same identifier may have handled a message."""
        asked_at = envelope["until"] - envelope["timeout_s"]
        return envelope["is_repeat"] and not envelope["to_leader"] and asked_at < self._created_at

    def _forget_expired_keys(self, now: float) -> None:
        while self._message_key_expiry_heap and self._message_key_expiry_heap[0][0] < now:
            key = heappop(self._message_key_expiry_heap)[1]
            self._answers_by_key.pop(key, None)
            self._cached_answer_bytes -= self._cached_answer_sizes.pop(key, 0)

    def accept_for_handling(self, envelope: IncomingMessageFields) -> Sender | None:
        """Return the sender of a message, or None if the message must not be handled.

        That is so if it has expired, or if it is for the leader and this process does not lead.
        """
        if read_boot_clock() >= envelope["until"]:
            self._release_memory(envelope)
            return None
        key = envelope["key"]
        if key is not None and envelope["to_leader"] and self._membership.current_term is None:
            with self._lock:
                # If this process leads later, the message may come again.
                self._answers_by_key.pop(key, None)
            self._release_memory(envelope)
            self._post_answer(key, {"kind": "not_leader", "reason": f"{self._membership.identifier} does not lead"})
            return None
        peer = self._membership.view.peers.get(envelope["sender"]) or Peer("", 0, envelope["sender"], {})
        return Sender(peer, message_id=key or "", is_repeat=envelope["is_repeat"])

    def send_handler_result(self, envelope: IncomingMessageFields, answer: object) -> None:
        """Send the handler's answer or exception back to the sender of a message."""
        try:
            if isinstance(answer, BaseException):
                raise answer  # noqa: TRY301 - like an answer that is no JSON
            content: MemberAnswerOrFailure = encode_content(answer) if envelope["key"] is not None else {}
        except BaseException as error:  # noqa: BLE001 - of the user's code; the sender gets it
            get_logger().error("a message of %s has failed", envelope["sender"], exc_info=error)
            why = f"{self._membership.identifier} has failed: {type(error).__name__}: {error}"
            content = {"kind": "failed", "reason": why[:1000]}
        self._release_memory(envelope)
        self._cache_and_post_answer(envelope, content)

    def _release_memory(self, envelope: IncomingMessageFields) -> None:
        with self._lock:
            self._queued_message_bytes -= _estimate_message_size(envelope)

    def _cache_and_post_answer(self, envelope: IncomingMessageFields, answer: MemberAnswerOrFailure) -> None:
        """Cache and send the answer to a message, unless the message needs no answer."""
        if (key := envelope["key"]) is None:
            return
        size = sum(len(str(text)) for text in answer.values())
        with self._lock:
            if key in self._answers_by_key:
                self._answers_by_key[key] = answer
                self._cached_answer_sizes[key] = size
                self._cached_answer_bytes += size
            while self._cached_answer_bytes > MAX_CACHED_ANSWER_BYTES:
                oldest = next(iter(self._cached_answer_sizes))
                self._cached_answer_bytes -= self._cached_answer_sizes.pop(oldest)
                self._answers_by_key[oldest] = _EVICTED_ANSWER
        self._post_answer(key, answer)

    def _post_answer(self, key: str, answer: MemberAnswerOrFailure) -> None:
        self._membership.post_to_daemon({"answer": {**answer, "key": key}})


def _estimate_message_size(envelope: IncomingMessageFields) -> int:
    """Return an estimate of the bytes of memory that a message takes."""
    return 1000 + len(envelope.get("body") or envelope.get("bytes") or "")


class MessageHandlerPool:
    """A pool of threads that run the program's message handler concurrently."""

    def __init__(self, membership: GroupMembership, handler: MessageHandler) -> None:
        """Create the inbox and start receiving. Threads start on demand."""
        self.handler = handler
        self._message_queue: SimpleQueue[IncomingMessageFields] = SimpleQueue()
        self._idle_thread_semaphore = Semaphore(0)
        """A semaphore that counts the threads that wait for a message."""
        self._lock = Lock()
        self._thread_ids: set[int] = set()
        self._busy_thread_count = 0
        """The number of handler threads that are not waiting for another member's answer."""
        self._inbox = MemberInbox(membership, self._enqueue_message)
        self._inbox.start_receiving()

    def _enqueue_message(self, envelope: IncomingMessageFields) -> None:
        self._message_queue.put(envelope)
        if not self._idle_thread_semaphore.acquire(blocking=False):
            self._start_thread()

    def _start_thread(self) -> None:
        """Start another handler thread, unless a thread limit is reached."""
        with self._lock:
            if self._busy_thread_count < MAX_BUSY_HANDLER_THREADS and len(self._thread_ids) < MAX_HANDLER_THREADS:
                # If the process may have no further thread, the message waits for the others.
                with suppress(RuntimeError):
                    Thread(target=self._handle_messages, name="messages", daemon=True).start()
                    self._busy_thread_count += 1

    @contextmanager
    def release_slot_while_waiting(self) -> Iterator[None]:
        """Let another message be handled while the calling handler waits for another member's answer.

        Otherwise two members whose handlers ask each other could deadlock, with all of their handler threads waiting.
        """
        if get_ident() not in self._thread_ids:
            yield
            return
        with self._lock:
            self._busy_thread_count -= 1
        if not self._message_queue.empty():
            self._start_thread()
        try:
            yield
        finally:
            with self._lock:
                self._busy_thread_count += 1

    def _handle_messages(self) -> None:
        self._thread_ids.add(get_ident())
        while not self._retire_thread_if_over_limit():
            try:
                envelope = self._message_queue.get_nowait()
            except Empty:
                self._idle_thread_semaphore.release()
                envelope = self._message_queue.get()
            self._handle_message(envelope)
            del envelope

    def _retire_thread_if_over_limit(self) -> bool:
        """Remove the calling thread from the pool if too many are busy, and return whether it was removed.

        The limit can be exceeded when threads that waited for other members get their answers.
        """
        with self._lock:
            if self._busy_thread_count <= MAX_BUSY_HANDLER_THREADS:
                return False
            self._busy_thread_count -= 1
            self._thread_ids.remove(get_ident())
            return True

    def _handle_message(self, envelope: IncomingMessageFields) -> None:
        if (sender := self._inbox.accept_for_handling(envelope)) is None:
            return
        try:
            with continue_trace(envelope.get("trace", {})):
                answer = self.handler(decode_content(envelope), sender)
        except BaseException as error:  # noqa: BLE001 - of the user's code, `sys.exit` among them
            answer = error
        self._inbox.send_handler_result(envelope, answer)
