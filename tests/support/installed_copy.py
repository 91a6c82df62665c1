"""A copy of the package that a test may replace or remove, as pip does."""

from __future__ import annotations

import shutil
from pathlib import Path

from quaestor_actors.util.running_code import PACKAGE_DIRECTORY


def install(site: Path) -> Path:
    """Copy the package into a directory for PYTHONPATH, and return the copy."""
    return shutil.copytree(PACKAGE_DIRECTORY, site / "quaestor_actors")
