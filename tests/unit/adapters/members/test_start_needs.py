"""Programs, folders, users and addresses that a start needs: each missing one is named."""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from quaestor_actors.adapters.members.start_needs import lacking, located
from quaestor_actors.core.spec import AgentSpec

PRESENT = AgentSpec(agent_type="Worker", executable=sys.executable)


def script(path: Path, interpreter: str = "/bin/sh", mode: int = 0o755) -> str:
    path.write_text(f"#!{interpreter} -e\n")
    path.chmod(mode)
    return str(path)


def test__everything_there__nothing_is_lacking(tmp_path: Path) -> None:
    assert lacking(PRESENT) == ""
    assert lacking(replace(PRESENT, executable=script(tmp_path / "run"), working_directory=str(tmp_path))) == ""
    assert lacking(replace(PRESENT, executable=script(tmp_path / "run.py", mode=0o644))) == ""
    assert lacking(replace(PRESENT, executable=None)) == ""
    assert lacking(replace(PRESENT, executable="/nowhere", process_count=0)) == ""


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
    assert lacking(replace(PRESENT, **changes)).startswith(reason)


def test__interpreter_missing__is_named_with_the_script(tmp_path: Path) -> None:
    program = script(tmp_path / "run", "/mnt/venv/bin/python")
    expected = f"there is no program /mnt/venv/bin/python, which the first line of {program} names"
    assert lacking(replace(PRESENT, executable=program)) == expected


def test__program_that_was_missing__is_taken_from_the_best_place_that_has_it(tmp_path: Path) -> None:
    places = tuple(str(tmp_path / name) for name in ("a", "b", "c"))
    spec = replace(PRESENT, executable=places[0], places=places)
    assert located(spec) is spec
    script(tmp_path / "c")
    assert located(spec).executable == places[2]
    script(tmp_path / "b")
    assert located(located(spec)).executable == places[1]
