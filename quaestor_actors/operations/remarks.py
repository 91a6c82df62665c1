"""Passes remarks, the comments that accompany a result, to the user.

A command prints them on standard error, and the HTTP API sends them to its client.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_collected: ContextVar[list[str] | None] = ContextVar("remarks", default=None)


def emit_remark(text: str) -> None:
    collected = _collected.get()
    if collected is None:
        print(f"quaestor: {text}", file=sys.stderr, flush=True)  # noqa: T201 - this is for a command
    else:
        collected.append(text)


@contextmanager
def collect_remarks() -> Iterator[list[str]]:
    """Collect the remarks emitted inside the `with` block instead of printing them.

    This includes threads to which the context is copied.
    """
    remarks: list[str] = []
    token = _collected.set(remarks)
    try:
        yield remarks
    finally:
        _collected.reset(token)
