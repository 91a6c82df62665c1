"""The PYTHONPATH of programs that import the tests' utilities."""

from __future__ import annotations

import os
from pathlib import Path

_ROOT = Path(__file__).parents[2]


def build_python_path() -> str:
    """Return the directories of the tests and of `testbed`, followed by this process's own PYTHONPATH."""
    directories = (str(_ROOT / "tests"), str(_ROOT / "benchmarks"), os.environ.get("PYTHONPATH"))
    return os.pathsep.join(filter(None, directories))
