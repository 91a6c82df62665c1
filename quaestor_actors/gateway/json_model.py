"""Reads `model` from a JSON document, and keeps nothing else of it in memory.

As a program, it does that for the file on its standard input. Running gateways start it, so it must not move.
"""

import codecs
import mmap
import sys
from collections.abc import Buffer

import msgspec

UNREADABLE = 3
"""The program's exit code if its output is the cause, and not the model."""
MAX_MODEL_CHARS = 1_000


class _Document(msgspec.Struct):
    model: str | None = None


def read_model(document: Buffer) -> str:
    """Return "" if the document names none. Raise a `ValueError` if it cannot be parsed."""
    with memoryview(document) as whole, whole[3 if bytes(whole[:3]) == codecs.BOM_UTF8 else 0 :] as text:
        try:
            return (msgspec.json.decode(text, type=_Document).model or "")[:MAX_MODEL_CHARS]
        except RecursionError:
            raise ValueError("JSON is nested too deeply") from None


if __name__ == "__main__":
    try:
        sys.stdout.buffer.write(read_model(mmap.mmap(0, 0, prot=mmap.PROT_READ)).encode())
    except ValueError as error:
        sys.stdout.buffer.write(str(error).encode())
        sys.exit(UNREADABLE)
