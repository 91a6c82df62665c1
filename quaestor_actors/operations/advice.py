"""Commands that messages advise the user to run."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextvars import ContextVar

cluster_option_reader: ContextVar[Callable[[], str | None]] = ContextVar("cluster_option_reader", default=lambda: None)
"""The function that returns the `--cluster` of the running command. The command line sets it; the API has none."""


def format_advised_command(*words: str) -> str:
    """Return a command line that can be copied; it has the `--cluster` of the current command."""
    name = cluster_option_reader.get()()
    return shlex.join(("quaestor", *words, *(() if name is None else ("--cluster", name))))
