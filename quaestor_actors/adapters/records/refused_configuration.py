"""Reads why the launcher has refused a changed configuration, for `quaestor status`."""

from __future__ import annotations

from pathlib import Path

REFUSED_CONFIG_FILE_NAME = "refused.txt"


def read_configuration_refusal(directory: Path) -> tuple[str, ...]:
    """Return the lines of the reason in a runtime directory. There are none if the files are in force."""
    try:
        text = (directory / REFUSED_CONFIG_FILE_NAME).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ()
    return tuple(text.splitlines())
