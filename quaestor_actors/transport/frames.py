"""Splits a TCP stream into sealed frames, each a decimal length, `>`, and that many bytes.

Anything else is refused at once.
"""

from __future__ import annotations

MAX_FRAME_BYTES = 4 * 1024 * 1024
MAX_LENGTH_DIGITS = 7
_SEPARATOR = ord(">")


class MalformedFrameError(Exception):
    """The stream does not contain frames, so its connection must be closed."""


def to_wire(frame: bytes) -> bytes:
    """Put the length in front. Raise a MalformedFrameError if the frame is too long for any receiver."""
    if len(frame) > MAX_FRAME_BYTES:
        raise MalformedFrameError(f"a message of {len(frame)} bytes is over the limit of {MAX_FRAME_BYTES}")
    return b"%d>%b" % (len(frame), frame)


def from_wire(wire: bytes) -> bytes:
    return wire[wire.index(b">") + 1 :]


class FrameBuffer:
    """Collects one frame. It has the interface of Thespian's ReceiveBuffer, but never deserialises."""

    def __init__(self, _deserialize: object = None) -> None:
        self._header = bytearray()
        self._body = bytearray()
        self._size: int | None = None
        self._extra = b""

    def addMore(self, data: bytes) -> None:  # noqa: N802 - Thespian's name
        """Raise a MalformedFrameError if the bytes cannot belong to a frame."""
        if self._size is None:
            data = self._consume_header(data)
        if self._size is None:
            return
        missing = self._size - len(self._body)
        self._body += data[:missing]
        self._extra += data[missing:]

    def _consume_header(self, data: bytes) -> bytes:
        for position, byte in enumerate(data):
            if byte == _SEPARATOR:
                self._finish_header()
                return data[position + 1 :]
            if not 0x30 <= byte <= 0x39 or len(self._header) >= MAX_LENGTH_DIGITS:  # noqa: PLR2004 - '0' to '9'
                raise MalformedFrameError("it does not begin with its length")
            self._header.append(byte)
        return b""

    def _finish_header(self) -> None:
        size = int(self._header) if self._header else 0
        if not 0 < size <= MAX_FRAME_BYTES:
            raise MalformedFrameError("its length is impossible")
        self._size = size

    def is_empty(self) -> bool:
        return not self._header

    def remainingAmount(self) -> int:  # noqa: N802 - Thespian's name
        """Return the maximum number of bytes to read next."""
        return MAX_LENGTH_DIGITS + 1 if self._size is None else self._size - len(self._body)

    def isDone(self) -> bool:  # noqa: N802 - Thespian's name
        return self._size is not None and len(self._body) == self._size

    def removeExtra(self) -> None:  # noqa: N802 - Thespian's name
        self._extra = b""

    def completed(self) -> tuple[bytes, bytes] | None:
        """Return the sealed frame and the bytes that follow it, or None if the frame is incomplete."""
        return (bytes(self._body), self._extra) if self.isDone() else None
