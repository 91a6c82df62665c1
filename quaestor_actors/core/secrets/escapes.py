"""Decodes escape sequences in program output, and maps decoded bytes back to their original offsets.

One step undoes the escapes of JSON, Python, C, shells, URLs, forms, HTML and SQL together. A secret may itself contain
what looks like an escape. So callers decode the secret in the same way, and compare the results of all steps.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterable
from typing import Final

Span = tuple[int, int]

_MAX_STEPS: Final = 5
"""Four steps cover a URL within a Python string within JSON within JSON. The fifth collapses repeated spaces."""

_TO_SPACES: Final = bytes.maketrans(bytes([*range(0x1B), *range(0x1C, 0x20), 0x7F, ord("+")]), b" " * 33)
"""Web forms write a space as `+`, and lines that were cleaned for a screen have spaces for control characters."""

_ESCAPE: Final = re.compile(
    rb"(?=[\\%&'\" \x1b])(?:"
    rb"\\u(?P<pair>[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2})"
    rb"|\\(?:u(?=[0-9a-fA-F]{4})|U00(?=(?:0[0-9a-fA-F]|10)[0-9a-fA-F]{4}))(?P<point>(?<=u).{4}|.{6})"
    rb"|(?:\\x|%)(?P<byte>[0-9a-fA-F]{2})"
    rb"|\\(?P<octal>[0-3][0-7]{2})"
    rb"|(?P<space>\\[abfnrtv]|  +)"
    rb"|(?P<quote>'\\''|'\"'\"'|''|\"\")"
    rb"|\\(?P<sign>[^0-9A-Za-z])"
    rb"|(?P<entity>&#?[0-9A-Za-z]{2,8};)"
    rb"|(?P<colour>\x1b\[[0-?]*+[ -/]*+[@-~]))"
)
_ESCAPE_STARTS: Final = (b"\\", b"%", b"&", b"\x1b", b"  ", b"''", b'""', b"'\"'")
"""The beginnings of all matches of `_ESCAPE`. Searching for them is many times faster."""


def encode_utf8(text: str) -> bytes:
    """Encode a text as UTF-8, and restore any non-UTF-8 bytes that it holds as surrogate escapes."""
    try:
        return text.encode(errors="surrogateescape")
    except UnicodeEncodeError:
        # JSON can name half of a surrogate pair.
        return text.encode(errors="replace")


def decode_layers(text: bytes) -> list[bytes]:
    """Undo a text's nested escape sequences one layer at a time, and return every intermediate text.

    In the first one, only `+` and control characters have become spaces, so its offsets are those of the input.
    """
    steps = [text.translate(_TO_SPACES)]
    while (
        len(steps) <= _MAX_STEPS
        and any(map(steps[-1].__contains__, _ESCAPE_STARTS))
        and (decoded := _ESCAPE.sub(_decode_escape, steps[-1])) != steps[-1]
    ):
        steps.append(decoded.translate(_TO_SPACES))
    return steps


def trace_spans(spans: Iterable[Span], before: bytes) -> list[Span]:
    """Map spans in a decoded text to their offsets in the text before that decoding step."""
    starts, escapes, shift = [0], [(0, 0, 0)], 0
    for found in _ESCAPE.finditer(before):
        starts.append(found.start() - shift)
        shift += len(found[0]) - len(_decode_escape(found))
        escapes.append((found.start(), found.end(), shift))

    def trace(at: int) -> Span:
        start, end, moved = escapes[bisect_right(starts, at) - 1]
        return (start, end) if at + moved < end else (at + moved, at + moved + 1)

    return [(trace(start)[0], trace(end - 1)[1]) for start, end in spans]


def _decode_escape(found: re.Match[bytes]) -> bytes:
    kind = found.lastgroup or ""
    text = found[kind]
    match kind:
        case "pair":
            decoded = bytes.fromhex(text.replace(b"\\u", b"").decode()).decode("utf-16-be").encode()
        case "point":
            decoded = encode_utf8(chr(int(text, 16)))
        case "byte" | "octal":
            decoded = bytes([int(text, 16 if kind == "byte" else 8)])
        case "entity":
            import html  # noqa: PLC0415 - its table is large, and few logs need it

            decoded = encode_utf8(html.unescape(text.decode()))
        case "quote" | "sign":
            decoded = text[:1]
        case _:
            decoded = b" " if kind == "space" else b""
    return decoded
