"""In CI, only a skip with a listed reason is no failure."""

import os
import subprocess
import sys

from support.listed_skips import VARIABLE
from support.python_path import build_python_path

MODULES = {
    "listed": "def test_it(): pytest.skip('root reads everything')",
    "marked": "@pytest.mark.skip(reason='no Envoy')\ndef test_it(): pass",
    "whole_file": "pytest.importorskip('no_such_module')",
}


def test__skips_that_are_not_listed__fail(tmp_path):
    for name, text in MODULES.items():
        (tmp_path / f"test_{name}.py").write_text(f"import pytest\n{text}\n")
    environment = {VARIABLE: "1", "PYTHONPATH": build_python_path(), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "support.listed_skips", "--continue-on-collection-errors"]
    ended = subprocess.run(
        command, cwd=tmp_path, env=os.environ | environment, capture_output=True, text=True, check=False
    )
    assert (ended.returncode, "1 skipped, 2 errors" in ended.stdout) == (1, True), ended.stdout
    assert "does not list the reason: no Envoy" in ended.stdout
