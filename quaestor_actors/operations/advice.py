"""Formats the `quaestor` command lines that messages suggest to the user."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextvars import ContextVar

get_cluster_option: ContextVar[Callable[[], str | None]] = ContextVar("cluster_option_reader", default=lambda: None)
"""Returns the running command's `--cluster`. The command line sets it, and the API keeps the default."""


def format_advised_command(*words: str) -> str:
    """Return a `quaestor` command line to suggest to the user, with the current command's `--cluster`."""
    name = get_cluster_option.get()()
    return shlex.join(("quaestor", *words, *(() if name is None else ("--cluster", name))))
