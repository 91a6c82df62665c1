"""The seal of frames: AES-GCM with a key from the cluster's cookie. Receivers unpickle only sealed frames.

A sealed frame is a version byte, a 12-byte random nonce, and the ciphertext with its tag. Inside are the kind, the
sender, the sender's counter, the time, and the payload. The seal also authenticates the destination, so a frame that
was recorded on its way to one actor is useless at another. Each receiver accepts each frame once, and refuses old ones.

Only the receiver's clock counts, and it never goes back. A sender may have another time, because its wall clock was set
or it is on another host. Then the receiver answers with its own time (`Kind.LATE`), and the sender seals the message
again.
"""

from __future__ import annotations

import os
import struct
import time
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from quaestor_actors.adapters.machine.boot_clock import boot_clock

VERSION = b"\x02"
NONCE_BYTES = 12
TAG_BYTES = 16
SENDER_BYTES = 16
_HEAD = struct.Struct(f">B{SENDER_BYTES}sQd")
OVERHEAD_BYTES = len(VERSION) + NONCE_BYTES + _HEAD.size + TAG_BYTES

MAX_AGE_S = 330.0
"""Older frames are refused. Thespian sends the same bytes again for up to five minutes."""

CLOCK_SKEW_S = 1.0
"""How far a sender's clock may be ahead, and how long before a receiver's start a frame may have been sealed."""

WINDOW = 4096
"""A receiver distinguishes so many of a sender's latest frames. An older frame counts as seen."""

MAX_SENDERS = 4096
"""A receiver remembers so many senders. Beyond that, it forgets the one that was silent longest."""

MAX_DIFFERENCES = 4096
"""A sender remembers so many receivers with other clocks. Beyond that, it forgets the one that it learnt of first."""


class Kind(IntEnum):
    """The kind of a frame's payload."""

    DATA = 1
    ACK = 2
    """The payload is the tag of an accepted frame."""
    NAK = 3
    """The payload is the tag of a genuine frame that could not be unpickled."""
    LATE = 4
    """The payload is the tag of a genuine frame that is not fresh by the receiver's clock. The time is that clock's."""


_KINDS = frozenset(Kind)


@dataclass(frozen=True, slots=True)
class Opened:
    """A genuine frame's content."""

    kind: Kind
    payload: bytes
    tag: bytes
    """It identifies the frame in an answer."""
    sealed_at: float
    """The receiver's time, as the sender estimated it."""
    is_repeated: bool
    """This receiver accepted the frame before, but its answer was lost. The message must not be delivered twice."""


class RejectedFrameError(Exception):
    """The frame is not genuine, not for this receiver, or too old. The text has the reason, and never the content."""


class LateFrameError(RejectedFrameError):
    """The frame is genuine, and not fresh by this receiver's clock."""

    def __init__(self, payload: bytes, tag: bytes) -> None:
        """Take the payload, which has the sender's name, and the tag, which identifies the frame in the answer."""
        super().__init__("it is too old, from before the start of this endpoint, or from the future")
        self.payload = payload
        self.tag = tag


class EpochClock:
    """Seconds since the epoch that never go back: the wall clock, until it is set back.

    A forked process inherits this clock from its parent. So the actors of a tree agree, even if the wall clock is set.
    """

    def __init__(self, wall: Callable[[], float] = time.time, boot: Callable[[], float] = boot_clock) -> None:
        """Begin with the wall clock."""
        self._wall = wall
        self._boot = boot
        self._booted_at = wall() - boot()

    def __call__(self) -> float:
        """Return the time."""
        self._booted_at = max(self._booted_at, self._wall() - self._boot())
        return self._booted_at + self._boot()


_epoch_clock = EpochClock()


class _Seen:
    """The accepted counters of one sender: the highest, and a bit for each of the last WINDOW."""

    __slots__ = ("bits", "highest", "last_heard")

    def __init__(self, now: float) -> None:
        self.highest = 0
        self.bits = 0
        self.last_heard = now

    def note(self, counter: int) -> bool:
        """Note a counter; return whether it is new."""
        if counter > self.highest:
            # A sender counts its frames for all receivers, so a new receiver may get a counter in the millions.
            ahead = min(counter - self.highest, WINDOW)
            self.bits = ((self.bits << ahead) | 1) & ((1 << WINDOW) - 1)
            self.highest = counter
            return True
        bit = 1 << (self.highest - counter)
        if bit >> WINDOW or self.bits & bit:
            return False
        self.bits |= bit
        return True


class Sealer:
    """Seals the frames that one endpoint sends, and opens those that it receives. Create it after the fork."""

    def __init__(
        self, cookie: bytes, clock: Callable[[], float] = _epoch_clock, *, clock_skew_s: float = CLOCK_SKEW_S
    ) -> None:
        """Derive the key. The clock returns seconds since the epoch: most senders agree on them from the start."""
        key = HKDF(algorithm=SHA256(), length=32, salt=None, info=b"quaestor-actors frame key 1").derive(cookie)
        self._cipher = AESGCM(key)
        self._clock = clock
        self._skew_s = clock_skew_s
        self._started = clock()
        self._sender = os.urandom(SENDER_BYTES)
        self._counter = 0
        self._seen: OrderedDict[bytes, _Seen] = OrderedDict()
        self._differences: dict[bytes, float] = {}
        """How far the clocks of some destinations are ahead of this process's clock."""

    def seal(self, kind: Kind, payload: bytes, destination: bytes, *, at: float | None = None) -> bytes:
        """Return a frame that only the destination accepts, and only once.

        Args:
            kind: the kind of the payload.
            payload: the content.
            destination: the name of the receiving endpoint.
            at: the time by the destination's clock; None: the estimate of this endpoint.
        """
        self._counter += 1
        if at is None:
            at = self._clock() + self._differences.get(destination, 0.0)
        head = _HEAD.pack(kind, self._sender, self._counter, at)
        nonce = os.urandom(NONCE_BYTES)
        return b"".join((VERSION, nonce, self._cipher.encrypt(nonce, head + payload, destination)))

    def answer(self, kind: Kind, opened: Opened, destination: bytes) -> bytes:
        """Return an answer to the sender of a frame."""
        # The answer has the time of the frame, so it is fresh for the sender, whatever its clock shows.
        return self.seal(kind, opened.tag, destination, at=opened.sealed_at)

    def refuse(self, late: LateFrameError, destination: bytes) -> bytes:
        """Return an answer to the sender of a late frame, with the time of this clock."""
        return self.seal(Kind.LATE, late.tag, destination, at=self._clock())

    def learn(self, refusal: Opened, destination: bytes) -> None:
        """Seal frames for this destination by its own clock from now on."""
        self._differences.pop(destination, None)
        if len(self._differences) >= MAX_DIFFERENCES:
            del self._differences[next(iter(self._differences))]
        self._differences[destination] = refusal.sealed_at - self._clock()

    def open(self, frame: bytes, me: bytes, *, awaited: bytes | None = None) -> Opened:
        """Return the content of a genuine frame that was sealed for `me`.

        Args:
            frame: the received frame.
            me: the name of this endpoint.
            awaited: the tag of the frame whose answer is awaited. An answer with this tag is always fresh.

        Raises:
            LateFrameError: the frame is genuine, and not fresh.
            RejectedFrameError: the frame is not genuine, or not for `me`.
        """
        if len(frame) < OVERHEAD_BYTES or frame[:1] != VERSION:
            raise RejectedFrameError("it has another version")
        nonce = frame[1 : 1 + NONCE_BYTES]
        try:
            plain = self._cipher.decrypt(nonce, frame[1 + NONCE_BYTES :], me)
        except InvalidTag as error:
            raise RejectedFrameError("it has another cookie or destination, or was altered") from error
        kind, sender, counter, sealed_at = _HEAD.unpack_from(plain)
        if kind not in _KINDS:
            raise RejectedFrameError("it has an unknown kind")
        payload, tag = plain[_HEAD.size :], frame[-TAG_BYTES:]
        now = self._clock()
        oldest = max(now - MAX_AGE_S, self._started - self._skew_s)
        is_answer = kind != Kind.DATA and payload == awaited
        if not is_answer and not oldest <= sealed_at <= now + self._skew_s:
            raise LateFrameError(payload, tag)
        return Opened(
            kind=Kind(kind),
            payload=payload,
            tag=tag,
            sealed_at=sealed_at,
            is_repeated=not self._note(sender, counter, now),
        )

    def _note(self, sender: bytes, counter: int, now: float) -> bool:
        seen = self._seen.get(sender)
        if seen is None:
            self._forget_silent(now)
            seen = self._seen[sender] = _Seen(now)
        seen.last_heard = now
        self._seen.move_to_end(sender)
        return seen.note(counter)

    def _forget_silent(self, now: float) -> None:
        """Forget senders whose frames are all too old; if there are too many, also the one that was silent longest."""
        while self._seen:
            oldest = next(iter(self._seen.values()))
            if len(self._seen) < MAX_SENDERS and oldest.last_heard > now - MAX_AGE_S - self._skew_s:
                return
            self._seen.popitem(last=False)
