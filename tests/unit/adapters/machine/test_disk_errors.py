"""Why a folder cannot be written."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from support.small_disks import small_disk, why_not

from quaestor_actors.adapters.machine.disk_errors import find_write_error, list_write_errors

PRINT_FAULT = """
import sys
from pathlib import Path
from quaestor_actors.adapters.machine.disk_errors import find_write_error
print(find_write_error(Path(sys.argv[1])))
"""


def test__folder_that_can_be_written__has_no_fault(tmp_path: Path) -> None:
    assert find_write_error(tmp_path) == ""
    assert list_write_errors([tmp_path, tmp_path / "missing"]) == []
    assert list(tmp_path.iterdir()) == []


def test__missing_folder__is_a_fault(tmp_path: Path) -> None:
    assert find_write_error(tmp_path / "missing").endswith("missing: No such file or directory")


@pytest.mark.skipif(bool(why_not()), reason="no disks can be mounted here")
@pytest.mark.parametrize(
    ("options", "before", "fault"),
    [
        ("size=64k", "true", ""),
        ("size=64k", 'head -c 70000 /dev/zero > "$1/large"', "is full"),
        ("size=64k,nr_inodes=2", 'touch "$1/one"', "has no inodes left: it has too many files"),
        ("size=64k", 'mount -o remount,ro "$1"', "is read-only"),
    ],
)
def test__disk__has_its_fault(tmp_path: Path, options: str, before: str, fault: str) -> None:
    with small_disk(tmp_path, options) as inside:
        subprocess.run([*inside, "sh", "-c", before, "sh", tmp_path], stderr=subprocess.DEVNULL, check=False)
        answer = subprocess.run(
            [*inside, sys.executable, "-c", PRINT_FAULT, tmp_path], capture_output=True, text=True, check=True
        )
    assert answer.stdout.strip() == (f"the disk of {tmp_path} {fault}" if fault else "")
