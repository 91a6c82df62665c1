"""A launcher runs commands only while it has the installed code."""

from __future__ import annotations

import sys
from pathlib import Path
from types import ModuleType

import pytest

from quaestor_actors.cli.loaded_code import LoadedCodeSnapshot


def test__changed_or_removed_file_of_a_package__is_noticed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "package.py"
    file.write_text("VERSION = 1\n")
    package = ModuleType("package_of_this_test")
    package.__file__ = str(file)
    monkeypatch.setitem(sys.modules, package.__name__, package)
    code = LoadedCodeSnapshot()
    assert code.is_current()

    upgraded = tmp_path / "new"
    upgraded.write_text("VERSION = 2\n")
    upgraded.replace(file)
    assert not code.is_current()
    assert LoadedCodeSnapshot().is_current()
    file.unlink()
    assert not code.is_current()
    assert not LoadedCodeSnapshot().is_current()
