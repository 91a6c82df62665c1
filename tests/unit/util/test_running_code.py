"""A process that has kept its code goes on with one version, whatever happens to the installed files."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.installed_copy import install

from quaestor_actors.operations.queries.restart_due import needs_restart_after_upgrade
from quaestor_actors.util import running_code

PROGRAM = """
import os, shutil, subprocess, sys
from pathlib import Path
from quaestor_actors.util import running_code

package = Path(running_code.PACKAGE_DIRECTORY)
assert str(package) == sys.argv[1]
running_code._TEMP_DIRECTORY = sys.argv[2]
running_code.keep_package_copy()
assert running_code.build_module_command("quaestor_actors.one.program")[-2] == "-m"

same = package / "one" / "changed.py"
same.write_text(same.read_text())
assert not running_code.is_replaced(), "the same version was installed again"

same.write_text("from quaestor_actors.errors import NEW_NAME")
assert running_code.is_replaced()
from quaestor_actors.one import changed

shutil.rmtree(package)
assert running_code.is_replaced()
if os.fork() == 0:
    # As in an actor.
    os.closerange(3, 1000)
    from quaestor_actors.one.deeper import removed
    program = running_code.build_module_command("quaestor_actors.one.program")
    output = subprocess.check_output([*program, "word"], text=True)
    print(changed.VERSION, removed.VERSION, running_code.read_files("one/deeper")["page.js"], output, flush=True)
    os._exit(0)
os.wait()
"""


@pytest.mark.parametrize("disk", ["", "missing"], ids=["on a disk", "in memory"])
def test__changed_and_removed_files__modules_programs_and_data_are_those_of_the_start(
    tmp_path: Path, disk: str
) -> None:
    package = install(tmp_path)
    (package / "one" / "deeper").mkdir(parents=True)
    for name in ("__init__", "changed", "deeper/__init__", "deeper/removed"):
        (package / "one" / f"{name}.py").write_text("VERSION = 1")
    (package / "one" / "deeper" / "page.js").write_text("old")
    (package / "one" / "program.py").write_text(
        "import sys, quaestor_actors.one.changed as c; print(__name__, c.VERSION, sys.argv[1:])"
    )
    ended = subprocess.run(
        [sys.executable, "-P", "-c", PROGRAM, package, tmp_path / disk],
        env={**os.environ, "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (ended.stdout.strip(), ended.stderr) == ("1 1 b'old' __main__ 1 ['word']", "")


OLD_LAUNCHER = """
import fcntl, mmap, sys
lock, library = open(sys.argv[1], "w"), open(sys.argv[2])
fcntl.lockf(lock, fcntl.LOCK_EX)
loaded = mmap.mmap(library.fileno(), 0, access=mmap.ACCESS_READ)
print(flush=True)
sys.stdin.read()
"""


@pytest.mark.parametrize("is_from_here", [True, False])
def test__launcher_of_0_2_0__needs_a_restart_if_it_runs_from_this_installation(
    tmp_path: Path, *, is_from_here: bool
) -> None:
    record = tmp_path / "system.json"
    record.write_text(json.dumps({"admin_port": 1, "root_address": "127.0.0.1:2", "logs": "/var/log/quaestor/shop"}))
    library = running_code.__file__ if is_from_here else record
    # The tests' own Python may lie in the checkout.
    python = "/usr/bin/python3" if Path("/usr/bin/python3").exists() else pytest.skip("no Python of the distribution")
    command = [python, "-I", "-c", OLD_LAUNCHER, tmp_path / "launcher.lock", library]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as launcher:
        launcher.stdout.readline()
        assert needs_restart_after_upgrade(tmp_path) is is_from_here
