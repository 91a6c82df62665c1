"""The reader who follows a guide."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.followed_page import Shell, shell
from testbed.cluster import QUAESTOR


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Shell]:
    """Yield a shell that has quaestor, in an empty directory."""
    environment = os.environ | {"PATH": f"{QUAESTOR.parent}{os.pathsep}{os.environ['PATH']}"}
    with shell(tmp_path, environment, state=tmp_path) as opened:
        yield opened
