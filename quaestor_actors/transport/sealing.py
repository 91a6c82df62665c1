"""Encrypts and authenticates ("seals") network frames with AES-GCM and a key derived from the cluster's cookie.

Receivers unpickle only frames that are sealed.

A sealed frame is a version byte, a 12-byte random nonce, and the ciphertext with its authentication tag. The
ciphertext holds the frame's kind, the sender, the sender's frame counter, a timestamp, and the payload. The
destination is authenticated too, so a frame that an attacker records on its way to one actor is useless at another.

Against replays, a receiver accepts each message once, and refuses frames that are too old by its own clock, which never
goes back. The sender's clock may differ, because it was set or is on another host. The receiver then answers with its
own time (`FrameKind.LATE`), and the sender seals the message again with that time.
"""

from __future__ import annotations

import os
import struct
import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import IntEnum
from functools import lru_cache

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.util.data_classes import dataclass

VERSION = b"\x02"
NONCE_BYTES = 12
TAG_BYTES = 16
SENDER_ID_BYTES = 16
_HEADER = struct.Struct(f">B{SENDER_ID_BYTES}sQd")
OVERHEAD_BYTES = len(VERSION) + NONCE_BYTES + _HEADER.size + TAG_BYTES

MAX_FRAME_AGE_S = 330.0
"""It limits replays. It exceeds five minutes, because Thespian resends the same bytes for that long."""

CLOCK_SKEW_S = 1.0
"""By default, a frame's time may be this far in the receiver's future, or this long before the receiver started."""

WINDOW_FRAMES = 4096
"""A receiver tracks so many of a sender's latest frames. An older one counts as already received."""

MAX_SENDERS = 4096
"""Beyond that, a receiver forgets the one that was silent longest."""

MAX_OFFSETS = 4096
"""Beyond that, a sender forgets the oldest of its receivers' clocks."""


class FrameKind(IntEnum):
    DATA = 1
    ACK = 2
    """An acknowledgement, whose payload is the authentication tag of the accepted frame."""
    NAK = 3
    """A negative acknowledgement, whose payload is the tag of an authentic frame that could not be unpickled."""
    LATE = 4
    """The answer to an authentic frame whose timestamp is too old or too new by the receiver's clock.

    Its payload is that frame's tag, and its time is that of the receiver's clock.
    """


_FRAME_KINDS = frozenset(FrameKind)


@dataclass(frozen=True, slots=True)
class OpenedFrame:
    kind: FrameKind
    payload: bytes
    tag: bytes
    """It identifies the frame in an answer."""
    sealed_at: float
    """By the sender's estimate of the receiver's clock."""
    is_duplicate: bool
    """Whether the frame was accepted before and was resent because the answer was lost.

    The message must not be delivered twice.
    """


class RejectedFrameError(Exception):
    """A frame is not authentic, is meant for another receiver, or is too old.

    The error's text has the reason, and never the frame's content.
    """


class LateFrameError(RejectedFrameError):
    """A frame is authentic, but its timestamp is too old or too new by this receiver's clock."""

    def __init__(self, payload: bytes, tag: bytes) -> None:
        """The payload has the sender's name."""
        super().__init__("it is too old, from before the start of this endpoint, or from the future")
        self.payload = payload
        self.tag = tag


class ForwardClock:
    """A clock of seconds since the epoch that follows the wall clock, but never goes backwards.

    A forked process inherits this clock from its parent. So the actors of a tree agree, even if the wall clock is set.
    """

    def __init__(self, wall: Callable[[], float] = time.time, boot: Callable[[], float] = read_boot_clock) -> None:
        self._wall_clock = wall
        self._boot_clock = boot
        self._booted_at = wall() - boot()

    def __call__(self) -> float:
        self._booted_at = max(self._booted_at, self._wall_clock() - self._boot_clock())
        return self._booted_at + self._boot_clock()


_epoch_clock = ForwardClock()


class _Window:
    """The counters of the frames that were accepted from one sender.

    It holds the highest counter, and a bit for each of the last `WINDOW_FRAMES` counters.
    """

    __slots__ = ("heard_at", "highest", "seen")

    def __init__(self, now: float) -> None:
        self.highest = 0
        self.seen = 0
        self.heard_at = now

    def add(self, counter: int) -> bool:
        """Return True if the counter is new, and False if the frame may be a replay."""
        if counter > self.highest:
            # A sender counts its frames for all receivers, so a new receiver may get a counter in the millions.
            ahead = min(counter - self.highest, WINDOW_FRAMES)
            self.seen = ((self.seen << ahead) | 1) & ((1 << WINDOW_FRAMES) - 1)
            self.highest = counter
            return True
        bit = 1 << (self.highest - counter)
        if bit >> WINDOW_FRAMES or self.seen & bit:
            return False
        self.seen |= bit
        return True


@lru_cache(maxsize=4)
def _derive_cipher(cookie: bytes) -> AESGCM:
    return AESGCM(HKDF(algorithm=SHA256(), length=32, salt=None, info=b"quaestor-actors frame key 1").derive(cookie))


def _decrypt(frame: bytes, destination: bytes, cookies: Sequence[bytes]) -> bytes:
    for cookie in cookies:
        with suppress(InvalidTag):
            return _derive_cipher(cookie).decrypt(frame[1 : 1 + NONCE_BYTES], frame[1 + NONCE_BYTES :], destination)
    raise RejectedFrameError("it has another cookie or destination, or was altered")


class FrameCipher:
    """Encrypts the frames that one endpoint sends, and decrypts and verifies those that it receives.

    Create it in the process that uses it: a forked copy would share its sender id and frame counter.
    """

    def __init__(
        self,
        cookie: bytes | Callable[[], Sequence[bytes]],
        clock: Callable[[], float] = _epoch_clock,
        *,
        clock_skew_s: float = CLOCK_SKEW_S,
    ) -> None:
        """Use a fixed cookie, or those that a function returns for each frame: the first seals, and all open.

        `clock` gives the timestamps of frames, in seconds since the epoch. Most senders' clocks agree on that time
        without any adjustment.
        """
        self._get_cookies = cookie if callable(cookie) else lambda: (cookie,)
        self.last_cookie = b""
        """The cookie with which the last frame was sealed."""
        self._clock = clock
        self._skew_s = clock_skew_s
        self._created_at = clock()
        self._sender_id = os.urandom(SENDER_ID_BYTES)
        self._counter = 0
        self._windows: OrderedDict[bytes, _Window] = OrderedDict()
        self._clock_offsets: dict[bytes, float] = {}
        """The seconds by which each known destination's clock is ahead of this process's clock."""

    def seal(self, kind: FrameKind, payload: bytes, destination: bytes, *, at: float | None = None) -> bytes:
        """Return a frame that only the destination accepts, and only once.

        `at` is the time by the destination's clock, or None for the estimate of this endpoint.
        """
        self._counter += 1
        if at is None:
            at = self._clock() + self._clock_offsets.get(destination, 0.0)
        head = _HEADER.pack(kind, self._sender_id, self._counter, at)
        return self._encrypt(head + payload, destination)

    def seal_again(self, frame: bytes, destination: bytes, cookie: bytes) -> bytes:
        """Return a frame that this endpoint has sealed with an earlier cookie, sealed with the current one.

        It keeps its counter, so a receiver that has accepted it before knows it as a duplicate.
        """
        return self._encrypt(_decrypt(frame, destination, (cookie,)), destination)

    def _encrypt(self, plain: bytes, destination: bytes) -> bytes:
        self.last_cookie = self._get_cookies()[0]
        cipher = _derive_cipher(self.last_cookie)
        nonce = os.urandom(NONCE_BYTES)
        return b"".join((VERSION, nonce, cipher.encrypt(nonce, plain, destination)))

    def seal_answer(self, kind: FrameKind, opened: OpenedFrame, destination: bytes) -> bytes:
        """Return a sealed ACK or NAK frame for the sender of a received frame."""
        # The answer has the time of the frame, so it is fresh for the sender, whatever its clock shows.
        return self.seal(kind, opened.tag, destination, at=opened.sealed_at)

    def seal_late(self, late: LateFrameError, destination: bytes) -> bytes:
        """Return a sealed `LATE` frame that tells the sender of a late frame this endpoint's time."""
        return self.seal(FrameKind.LATE, late.tag, destination, at=self._clock())

    def learn_offset(self, refusal: OpenedFrame, destination: bytes) -> None:
        """Store how far a receiver's clock is from ours, as its `LATE` answer shows, to adjust later timestamps."""
        self._clock_offsets.pop(destination, None)
        if len(self._clock_offsets) >= MAX_OFFSETS:
            del self._clock_offsets[next(iter(self._clock_offsets))]
        self._clock_offsets[destination] = refusal.sealed_at - self._clock()

    def open(self, frame: bytes, own_name: bytes, *, awaited_tag: bytes | None = None) -> OpenedFrame:
        """Decrypt and verify a frame that was sealed for `own_name`, and return its content.

        An answer that has the `awaited_tag` is always fresh.

        Raises:
            LateFrameError: the frame is genuine, and not fresh.
            RejectedFrameError: the frame is not genuine, or not for `own_name`.
        """
        if len(frame) < OVERHEAD_BYTES or frame[:1] != VERSION:
            raise RejectedFrameError("it has another version")
        plain = _decrypt(frame, own_name, self._get_cookies())
        kind, sender, counter, sealed_at = _HEADER.unpack_from(plain)
        if kind not in _FRAME_KINDS:
            raise RejectedFrameError("it has an unknown kind")
        payload, tag = plain[_HEADER.size :], frame[-TAG_BYTES:]
        now = self._clock()
        oldest = max(now - MAX_FRAME_AGE_S, self._created_at - self._skew_s)
        is_answer = kind != FrameKind.DATA and payload == awaited_tag
        if not is_answer and not oldest <= sealed_at <= now + self._skew_s:
            raise LateFrameError(payload, tag)
        return OpenedFrame(
            kind=FrameKind(kind),
            payload=payload,
            tag=tag,
            sealed_at=sealed_at,
            # Answers overtake their sender's queued messages, and would push those out of the window. An answer names
            # the frame that it is for, so its replay has no effect.
            is_duplicate=kind == FrameKind.DATA and not self._is_new(sender, counter, now),
        )

    def _is_new(self, sender: bytes, counter: int, now: float) -> bool:
        window = self._windows.get(sender)
        if window is None:
            self._forget_senders(now)
            window = self._windows[sender] = _Window(now)
        window.heard_at = now
        self._windows.move_to_end(sender)
        return window.add(counter)

    def _forget_senders(self, now: float) -> None:
        """Forget the senders whose frames are all too old, and the least recent sender if there are too many."""
        while self._windows:
            oldest = next(iter(self._windows.values()))
            if len(self._windows) < MAX_SENDERS and oldest.heard_at > now - MAX_FRAME_AGE_S - self._skew_s:
                return
            self._windows.popitem(last=False)
