"""`quaestor logs --grep` on the files of a stopped cluster."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
from testbed.command_line import quaestor


@pytest.fixture(autouse=True)
def logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUAESTOR_RUNTIME_DIR", str(tmp_path / "run"))
    monkeypatch.setenv("QUAESTOR_LOG_DIR", str(tmp_path))
    (directory := tmp_path / "shop").mkdir()
    (directory / "cluster.events").touch()
    (directory / "Web-1.log.1").write_text("".join(f"error {number}\n" for number in range(150)))
    (directory / "Web-1.log").write_text("fine\n")
    (directory / "Mail-1.log").write_text("ERROR [a.b]\n")


def test__default_count__is_told_when_it_ends_the_search() -> None:
    answer = quaestor("logs", "Web", "--grep", "error")
    assert (answer.code, answer.out.splitlines()) == (0, [f"error {number}" for number in range(50, 150)])
    assert "Web/1 may have older matches" in answer.err


def test__all__gives_every_match() -> None:
    answer = quaestor("logs", "--all", "-ig", "error")
    assert (len(answer.out.splitlines()), answer.err) == (151, "")


def test__fixed_string__as_json() -> None:
    answer = quaestor("logs", "-n1", "-Fg", "[a.b]", "-o", "json")
    assert (json.loads(answer.out)["member"], answer.err) == ("Mail/1", "")


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ("--grep absent", 1, ""),
        ("--grep (", 2, "'(' is no regular expression"),
        ("-i", 2, "needs --grep"),
        ("-g fine -g error", 2, "takes one pattern"),
    ],
)
def test__no_line__has_its_exit_code(words: str, code: int, message: str) -> None:
    answer = quaestor("logs", *words.split())
    assert (answer.code, answer.out, message in answer.err) == (code, "", True)


@pytest.mark.parametrize("name", ["Web-1.log.3", "Web-1.log.2.gz", "Web-1.log-20261222"])
def test__rotated_file_that_is_not_read__is_named_if_it_may_have_wanted_lines(tmp_path: Path, name: str) -> None:
    (file := tmp_path / "shop" / name).write_text("error\n")
    os.utime(file, (1e9, 1e9))
    for words in ("-g absent", "--all"):
        assert f"of Web/1 were not read, the newest being {name}:" in quaestor("logs", *words.split()).err
    for words in ("Web -g error -n 1", "-g error --since 1h", "Mail --all", "Web"):
        assert quaestor("logs", *words.split()).err == ""
