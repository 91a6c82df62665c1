"""Formats the `quaestor` command lines that messages suggest to the user."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextvars import ContextVar

cluster_option_getter_var: ContextVar[Callable[[], str | None]] = ContextVar(
    "cluster_option_reader", default=lambda: None
)
"""A context variable with a function that returns the value of the running command's `--cluster` option.

The CLI sets it. In the HTTP API it keeps its default, a function that returns None.
"""


def format_advised_command(*words: str) -> str:
    """Return a `quaestor` command line to suggest to the user, with the current command's `--cluster`."""
    name = cluster_option_getter_var.get()()
    return shlex.join(("quaestor", *words, *(() if name is None else ("--cluster", name))))
