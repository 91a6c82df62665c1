"""The files of the project, in a git checkout and in an unpacked sdist."""

from __future__ import annotations

import io
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest
from testbed.cluster import ROOT

_METADATA = "quaestor_actors.egg-info"
_COMMIT_BY_VERSION = {
    "0.1.0": "0e56f8c",
    "0.2.0": "f1221e75",
    "0.3.0": "415b2a07",
    "0.4.0": "67456597",
    "0.5.0": "221ce5a2",
}
_EARLIER_PYTHON = ROOT / ".venv" / "earlier" / "bin" / "python"


def git(directory: Path, *arguments: str) -> str:
    """Run git, and return its output."""
    command = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost", *arguments]
    return subprocess.run(command, cwd=directory, check=True, capture_output=True, text=True).stdout


def project_files(*, untracked: bool = False) -> list[str]:
    """Return the names of the tracked files. An sdist has no git, but a list of its files."""
    if (ROOT / ".git").exists():
        others = ["--others", "--exclude-standard"] if untracked else []
        names = git(ROOT, "ls-files", "--cached", *others, "-z").split("\0")
    else:
        names = (ROOT / _METADATA / "SOURCES.txt").read_text().splitlines()
        names = [name for name in names if name.partition("/")[0] not in {_METADATA, "DESCRIPTION.md", "PKG-INFO"}]
    return [name for name in names if (ROOT / name).is_file()]


def make_checkout(clone: Path) -> Path:
    """Make a git checkout with the present files, also with those that are not committed yet, and return it."""
    for name in project_files(untracked=True):
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, clone / name)
    git(clone, "init", "--quiet")
    git(clone, "add", "--all")
    git(clone, "commit", "--quiet", "--message", "The present files")
    return clone


def unpack_release(version: str, directory: Path) -> Path:
    """Put the package of a version into a directory, and return that. Skip the test if git does not have it."""
    command = ["git", "archive", _COMMIT_BY_VERSION[version], "quaestor_actors"]
    released = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if released.returncode:
        pytest.skip(f"the history of this checkout does not reach back to version {version}")
    with tarfile.open(fileobj=io.BytesIO(released.stdout)) as archive:
        archive.extractall(directory, filter="data")
    return directory


def build_release_prefix(package: Path) -> tuple[str, ...]:
    """Return the words before a script that run it with an unpacked release, on a Python of that release's time."""
    if not _EARLIER_PYTHON.exists():
        pytest.skip("earlier releases need a /usr/bin/python3 of 3.11 to 3.13, and `make test-long`")
    return "env", f"PYTHONPATH={package}", str(_EARLIER_PYTHON)
