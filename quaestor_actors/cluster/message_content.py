"""Encodes and decodes the JSON or binary content of messages between members."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import MessageContentFields

MAX_MESSAGE_BYTES = 1_000_000
"""Larger messages would delay the others."""


def encode_content(message: object) -> MessageContentFields:
    """Raise `TypeError` or `ValueError` if the message is neither bytes nor JSON, or too large."""
    if isinstance(message, bytes | bytearray | memoryview):
        _check_size(len(message))
        return {"bytes": b64encode(message).decode()}
    text = encode_json(message, what="a message")
    _check_size(len(text))
    # As a text, because only the receiver needs to read it.
    return {"body": text}


def decode_content(fields: MessageContentFields) -> Any:
    return b64decode(fields["bytes"]) if "bytes" in fields else json.loads(fields.get("body", "null"))


def encode_json(value: object, *, what: str) -> str:
    try:
        return json.dumps(value, allow_nan=False, separators=(",", ":"))
    except (TypeError, ValueError, RecursionError) as error:
        raise type(error)(f"{what} must be JSON: {error}") from None


def _check_size(size: int) -> None:
    if size > MAX_MESSAGE_BYTES:
        raise ValueError(
            f"the message has {size:,} bytes, and at most {MAX_MESSAGE_BYTES:,} are possible: send larger things in "
            "parts, or store them elsewhere and name the place"
        )
