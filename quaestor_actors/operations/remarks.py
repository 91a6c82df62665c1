"""Remarks that accompany the data: a command prints them on standard error, the HTTP API sends them to its client."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_collected_remarks: ContextVar[list[str] | None] = ContextVar("remarks", default=None)


def emit_remark(text: str) -> None:
    """Tell the user something that the data does not say, such as the host that is missing in it."""
    collected = _collected_remarks.get()
    if collected is None:
        print(f"quaestor: {text}", file=sys.stderr, flush=True)  # noqa: T201 - this is for a command
    else:
        collected.append(text)


@contextmanager
def collect_remarks() -> Iterator[list[str]]:
    """Collect the remarks that are made within, also on threads to which this context is copied."""
    remarks: list[str] = []
    token = _collected_remarks.set(remarks)
    try:
        yield remarks
    finally:
        _collected_remarks.reset(token)
