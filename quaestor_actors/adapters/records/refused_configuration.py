"""The launcher's record that its cluster's changed configuration is unusable, for `quaestor status`."""

from __future__ import annotations

from pathlib import Path

REFUSAL_FILE_NAME = "refused.txt"


def read_refusal(directory: Path) -> tuple[str, ...]:
    """Return what is wrong with the configuration, line by line; empty if it is in force.

    Args:
        directory: the cluster's runtime directory. An earlier version has left no record.
    """
    try:
        text = (directory / REFUSAL_FILE_NAME).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ()
    return tuple(text.splitlines())
