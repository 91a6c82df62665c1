"""Programs, folders, users and addresses that a start needs: each missing one is named."""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from quaestor_actors.adapters.members.start_prerequisites import describe_missing_prerequisite, locate_executable
from quaestor_actors.core.spec import AgentSpec

PRESENT = AgentSpec(agent_type="Worker", executable=sys.executable)


def script(path: Path, interpreter: str = "/bin/sh", mode: int = 0o755) -> str:
    path.write_text(f"#!{interpreter} -e\n")
    path.chmod(mode)
    return str(path)


def test__everything_there__nothing_is_lacking(tmp_path: Path) -> None:
    assert describe_missing_prerequisite(PRESENT) == ""
    assert (
        describe_missing_prerequisite(
            replace(PRESENT, executable=script(tmp_path / "run"), working_directory=str(tmp_path))
        )
        == ""
    )
    assert describe_missing_prerequisite(replace(PRESENT, executable=script(tmp_path / "run.py", mode=0o644))) == ""
    assert describe_missing_prerequisite(replace(PRESENT, executable=None)) == ""
    assert describe_missing_prerequisite(replace(PRESENT, executable="/nowhere", process_count=0)) == ""


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"executable": "/mnt/late/run"}, "there is no program /mnt/late/run"),
        ({"executable": "/etc/passwd/run"}, "there is no program /etc/passwd/run"),
        ({"executable": "/etc/passwd"}, "/etc/passwd is not executable"),
        ({"executable": "/etc"}, "the program /etc cannot be used: Is a directory"),
        ({"working_directory": "/mnt/late"}, "there is no directory /mnt/late"),
        ({"user": "no-such-user"}, "there is no user 'no-such-user' on this machine; "),
        ({"host_name": "203.0.113.9"}, "no port is available on 203.0.113.9: Cannot assign requested address"),
    ],
)
def test__something_missing__is_named(changes: dict[str, str], reason: str) -> None:
    assert describe_missing_prerequisite(replace(PRESENT, **changes)).startswith(reason)


def test__interpreter_missing__is_named_with_the_script(tmp_path: Path) -> None:
    program = script(tmp_path / "run", "/mnt/venv/bin/python")
    expected = f"there is no program /mnt/venv/bin/python, which the first line of {program} names"
    assert describe_missing_prerequisite(replace(PRESENT, executable=program)) == expected


def test__program_that_was_missing__is_taken_from_the_best_place_that_has_it(tmp_path: Path) -> None:
    places = tuple(str(tmp_path / name) for name in ("a", "b", "c"))
    spec = replace(PRESENT, executable=places[0], places=places)
    assert locate_executable(spec) is spec
    script(tmp_path / "c")
    assert locate_executable(spec).executable == places[2]
    script(tmp_path / "b")
    assert locate_executable(locate_executable(spec)).executable == places[1]
