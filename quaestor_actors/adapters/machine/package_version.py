"""Provides quaestor's version number, without the cost of reading the package's metadata."""

from __future__ import annotations

VERSION = "0.6.0"
"""As in pyproject.toml. Reading it from the installed package costs 1.5 MB per actor."""


def get_package_version() -> str:
    return VERSION
