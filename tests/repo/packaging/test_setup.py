"""`make` stamps an installation as done only if it has succeeded."""

import os
import subprocess

import pytest
from testbed.cluster import ROOT


@pytest.mark.parametrize("broken", ["python", "npm"])
def test__failed_installation_of_a_client__is_tried_again__and_the_other_is_not(tmp_path, broken):
    (programs := tmp_path / "bin").mkdir()
    for stamp in (".ready-run", ".ready-test"):
        (tmp_path / stamp).touch()
    for name in ("python", "npm"):
        (programs / name).write_text(f"#!/bin/sh\necho {name} >> {tmp_path}/calls\nexit {int(name == broken)}\n")
        (programs / name).chmod(0o755)
    environment = {"PATH": f"{programs}:{os.environ['PATH']}"}
    for _ in range(2):
        output = subprocess.check_output(["make", "-s", "clients", f"VENV={tmp_path}"], cwd=ROOT, env=environment)
        assert output.count(b"could not be installed") == 1
    assert (tmp_path / "calls").read_text().split() == ["python", "npm", broken]
