"""Reads `model` from a JSON document, and skips its other values.

As a program, it does that for the file on its standard input. Running gateways start it, so it must not move.
"""

import codecs
import json
import mmap
import sys
from collections.abc import Buffer

import msgspec

UNREADABLE = 3
"""The program's exit code if its output is the cause, and not the model."""
MAX_MODEL_CHARS = 1_000
MAX_LENIENT_BYTES = 20_000_000
"""Up to this size, Python's own parser gets a second try. It builds all values, and accepts what most servers do."""


class _Document(msgspec.Struct):
    model: str | None = None


def read_model(document: Buffer) -> str:
    """Return "" if the document names none. Raise a `ValueError` if it cannot be parsed."""
    with memoryview(document) as whole, whole[3 if bytes(whole[:3]) == codecs.BOM_UTF8 else 0 :] as text:
        try:
            return (_decode(text).model or "")[:MAX_MODEL_CHARS]
        except RecursionError:
            raise ValueError("JSON is nested too deeply") from None


def _decode(text: memoryview) -> _Document:
    try:
        return msgspec.json.decode(text, type=_Document)
    except msgspec.DecodeError as error:
        if isinstance(error, msgspec.ValidationError) or len(text) > MAX_LENIENT_BYTES:
            raise
    # JavaScript writes half of a surrogate pair if a text was cut within an emoji, and Python writes NaN.
    return msgspec.convert(json.loads(str(text, errors="replace")), _Document)


if __name__ == "__main__":
    try:
        sys.stdout.buffer.write(read_model(mmap.mmap(0, 0, prot=mmap.PROT_READ)).encode(errors="replace"))
    except ValueError as error:
        sys.stdout.buffer.write(str(error).encode())
        sys.exit(UNREADABLE)
