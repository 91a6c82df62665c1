"""The version of quaestor."""

from __future__ import annotations

VERSION = "0.2.0"
"""The same as in pyproject.toml. The module that reads it from the installed package takes 1.5 MB in every actor."""


def package_version() -> str:
    """Return the version of the running code."""
    return VERSION
