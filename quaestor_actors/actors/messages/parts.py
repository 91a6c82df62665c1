"""Splits the launcher's messages that have a configuration into parts, because it may be too large for one frame."""

from __future__ import annotations

import pickle
from collections.abc import Iterator
from dataclasses import field

from quaestor_actors.util.data_classes import dataclass

MAX_PART_BYTES = 1024 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class MessagePart:
    content: bytes = field(repr=False)
    offset: int
    total_bytes: int


def split_message(message: object) -> Iterator[MessagePart]:
    content = pickle.dumps(message, pickle.HIGHEST_PROTOCOL)
    for offset in range(0, len(content), MAX_PART_BYTES):
        yield MessagePart(content=content[offset : offset + MAX_PART_BYTES], offset=offset, total_bytes=len(content))


class MessageAssembler:
    """Joins the parts from one sender."""

    def __init__(self) -> None:
        self._content = bytearray()

    def add_part(self, part: MessagePart) -> object | None:
        """Return the message if this is its last part. Raise `ValueError` if a part is missing."""
        if part.offset != len(self._content):
            raise ValueError(f"got a part from byte {part.offset} of a message after {len(self._content)} bytes")
        self._content += part.content
        if len(self._content) < part.total_bytes:
            return None
        content, self._content = self._content, bytearray()
        message: object = pickle.loads(content)  # noqa: S301 - the transport has authenticated each part
        return message
