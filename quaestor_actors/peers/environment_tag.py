"""Reads the environment tag that a member of a cluster sends when it joins a group."""

from __future__ import annotations

from pathlib import Path


def find_runtime_directory(environment_tag: str) -> Path | None:
    """Return the runtime directory of the cluster that a member's environment tag names."""
    path, found, _ = environment_tag.partition("/agents/")
    return Path(path) if found else None
