"""Messages from other members. The program handles each of them once, however often it arrives.

A message arrives again if its way broke before the answer was back. It then has the same key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from heapq import heappop, heappush
from queue import Empty, SimpleQueue
from threading import Lock, Semaphore, Thread, get_ident
from typing import Any

from quaestor_actors.cluster.letters import content_of, message_in
from quaestor_actors.cluster.log import log
from quaestor_actors.cluster.membership import Membership
from quaestor_actors.cluster.peer import Peer, Sender
from quaestor_actors.cluster.terms import boot_clock
from quaestor_actors.util.tracing import continued

MOST_THREADS = 10
"""So many messages are handled at once. The others wait."""
MOST_WAITING = 200
"""Of the threads, those among them that wait for the answers of other members."""
SPARE_S = 5.0
"""How long a message is known after its sender has given up. Hosts do not know each other's clock exactly."""
MOST_KEPT_BYTES = 16_000_000
"""Of the answers that are kept in case the question arrives again."""
MOST_UNHANDLED_BYTES = 64_000_000
"""Of the messages that wait for the program. The next ones fail."""

Handler = Callable[[Any, Sender], object]
"""Gets a message and its sender, and returns the answer."""
Letter = Mapping[str, Any]
"""A message that has arrived: the fields of `message` in docs/peers-protocol.md."""

_DROPPED = {"kind": "lost", "reason": "the message was handled, and its answer is not kept any more"}


class Inbox:
    """The messages of one member."""

    def __init__(self, membership: Membership, start: Callable[[Letter], None]) -> None:
        """Take no message before `begin`.

        Args:
            membership: that of this process.
            start: has the program handle a message, without waiting for it: with `sender_of`, and then `finish`.
        """
        self._membership = membership
        self._start = start
        self._begun_at = boot_clock()
        self._lock = Lock()
        self._known: dict[str, dict[str, Any] | None] = {}
        """By the keys of questions: the answers, or None while the program handles them."""
        self._ends: list[tuple[float, str]] = []
        """When which key is forgotten: a heap."""
        self._kept: dict[str, int] = {}
        """The keys of the answers that are kept, the oldest first, and their sizes."""
        self._kept_bytes = 0
        self._unhandled_bytes = 0
        self._is_full = False

    def begin(self) -> None:
        """Take messages, and at first those that have come before."""
        self._membership.take_messages(self._receive)

    def _receive(self, letter: Letter) -> None:
        """Take a message, on the membership's thread."""
        key, now = letter["key"], boot_clock()
        with self._lock:
            self._forget(now)
            is_known = key in self._known
            answer = self._known.get(key)
            is_new = not is_known and now < letter["until"]
            if is_new and key is not None:
                self._known[key] = None
                heappush(self._ends, (letter["until"] + SPARE_S, key))
        if answer is not None:
            self._post(key, answer)
        elif is_new and self._was_for_another(letter):
            reason = f"the member that was {self._membership.identifier} has ended, and may have handled the message"
            self._answer(letter, {"kind": "lost", "reason": reason})
        elif is_new and self._has_room(letter):
            self._start(letter)

    def _has_room(self, letter: Letter) -> bool:
        """Return whether a message may wait for the program. Otherwise its sender hears of it."""
        with self._lock:
            was_full, self._is_full = self._is_full, self._unhandled_bytes > MOST_UNHANDLED_BYTES
            if not self._is_full:
                self._unhandled_bytes += _size(letter)
        if self._is_full:
            reason = f"too many messages wait for {self._membership.identifier}, and the next ones fail"
            if not was_full:
                log().error("%s", reason)
            if letter["key"] is not None:
                self._answer(letter, {"kind": "failed", "reason": reason})
        return not self._is_full

    def _was_for_another(self, letter: Letter) -> bool:
        """Return whether an earlier member of the same name may have handled a message."""
        asked_at = letter["until"] - letter["timeout_s"]
        return letter["is_repeat"] and not letter["to_leader"] and asked_at < self._begun_at

    def _forget(self, now: float) -> None:
        while self._ends and self._ends[0][0] < now:
            key = heappop(self._ends)[1]
            self._known.pop(key, None)
            self._kept_bytes -= self._kept.pop(key, 0)

    def sender_of(self, letter: Letter) -> Sender | None:
        """Return the sender of a message; None: the program must not handle it any more, or only the leader does."""
        if boot_clock() >= letter["until"]:
            self._done(letter)
            return None
        if letter["to_leader"] and self._membership.lead is None:
            with self._lock:
                # If this process leads later, the message may come again.
                self._known.pop(letter["key"], None)
            self._done(letter)
            self._post(letter["key"], {"kind": "not_leader", "reason": f"{self._membership.identifier} does not lead"})
            return None
        peer = self._membership.view.peers.get(letter["sender"]) or Peer("", 0, letter["sender"], {})
        return Sender(peer, message_id=letter["key"] or "", is_repeat=letter["is_repeat"])

    def finish(self, letter: Letter, answer: object) -> None:
        """Send the program's answer, or its error."""
        try:
            if isinstance(answer, BaseException):
                raise answer  # noqa: TRY301 - like an answer that is no JSON
            content = content_of(answer) if letter["key"] is not None else {}
        except BaseException as error:  # noqa: BLE001 - of the user's code; the sender gets it
            log().error("a message of %s has failed", letter["sender"], exc_info=error)
            why = f"{self._membership.identifier} has failed: {type(error).__name__}: {error}"
            content = {"kind": "failed", "reason": why[:1000]}
        self._done(letter)
        if letter["key"] is not None:
            self._answer(letter, content)

    def _done(self, letter: Letter) -> None:
        with self._lock:
            self._unhandled_bytes -= _size(letter)

    def _answer(self, letter: Letter, answer: dict[str, Any]) -> None:
        key, size = letter["key"], sum(map(len, answer.values()))
        with self._lock:
            if key in self._known:
                self._known[key] = answer
                self._kept[key] = size
                self._kept_bytes += size
            while self._kept_bytes > MOST_KEPT_BYTES:
                oldest = next(iter(self._kept))
                self._kept_bytes -= self._kept.pop(oldest)
                self._known[oldest] = _DROPPED
        self._post(key, answer)

    def _post(self, key: str, answer: dict[str, Any]) -> None:
        self._membership.post({"answer": {**answer, "key": key}})


def _size(letter: Letter) -> int:
    """Return about how much memory a message takes."""
    return 1000 + len(letter.get("body") or letter.get("bytes") or "")


class Workers:
    """Threads that handle messages, so that one message need not wait for another."""

    def __init__(self, membership: Membership, handler: Handler) -> None:
        """Start no thread yet."""
        self.handler = handler
        self._letters: SimpleQueue[Letter] = SimpleQueue()
        self._idle = Semaphore(0)
        """So many threads wait for a message."""
        self._lock = Lock()
        self._threads: set[int] = set()
        self._busy = 0
        """How many of them do not wait for the answers of others."""
        self._inbox = Inbox(membership, self._add)
        self._inbox.begin()

    def _add(self, letter: Letter) -> None:
        self._letters.put(letter)
        if not self._idle.acquire(blocking=False):
            self._start()

    def _start(self) -> None:
        """Start a thread, if there may be one more."""
        with self._lock:
            if self._busy < MOST_THREADS and len(self._threads) < MOST_WAITING:
                # If the process may have no further thread, the message waits for the others.
                with suppress(RuntimeError):
                    Thread(target=self._run, name="messages", daemon=True).start()
                    self._busy += 1

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Wait for the answer of another member. If a function does it that handles a message, others may begin.

        Otherwise two members whose functions ask each other could wait for each other.
        """
        if get_ident() not in self._threads:
            yield
            return
        with self._lock:
            self._busy -= 1
        if not self._letters.empty():
            self._start()
        try:
            yield
        finally:
            with self._lock:
                self._busy += 1

    def _run(self) -> None:
        self._threads.add(get_ident())
        while not self._is_too_many():
            try:
                letter = self._letters.get_nowait()
            except Empty:
                self._idle.release()
                letter = self._letters.get()
            self._handle(letter)
            del letter

    def _is_too_many(self) -> bool:
        """Return whether a thread has to end, because others wait for answers no more."""
        with self._lock:
            if self._busy <= MOST_THREADS:
                return False
            self._busy -= 1
            self._threads.remove(get_ident())
            return True

    def _handle(self, letter: Letter) -> None:
        if (sender := self._inbox.sender_of(letter)) is None:
            return
        try:
            with continued(letter.get("trace", {})):
                answer = self.handler(message_in(letter), sender)
        except BaseException as error:  # noqa: BLE001 - of the user's code, `sys.exit` among them
            answer = error
        self._inbox.finish(letter, answer)
