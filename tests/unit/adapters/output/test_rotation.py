"""The rotation of files to which live processes append."""

from __future__ import annotations

import errno
import os
import pickle
import subprocess
import sys
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest
from support.appending_process import AppendingProcess

from quaestor_actors.adapters.output import rotation
from quaestor_actors.adapters.output.rotation import LogRotationError

BUSY = """
import os, select
number = 0
while not select.select([0], [], [], 0)[0]:
    for number in range(number, number + 100):
        os.write(1, b"%08d\\n" % number)
    number += 1
"""
"""Appends numbered lines without pause until its input ends."""


@pytest.fixture
def log(tmp_path: Path) -> Path:
    return tmp_path / "Worker-1.log"


@pytest.fixture
def member(log: Path) -> Iterator[AppendingProcess]:
    made = AppendingProcess(log)
    yield made
    made.end()


def rotated(log: Path, number: int) -> Path:
    return log.with_name(f"{log.name}.{number}")


def names_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def test__rotate__under_a_live_process__moves_its_output_and_it_goes_on(log: Path, member: AppendingProcess) -> None:
    inode = log.stat().st_ino
    for word in ("one", "two", "three"):
        member.says(word)
        assert rotation.rotate(log, max_bytes=1, files=5)
    member.says("four")
    assert log.read_text() == "four\n"
    assert [rotated(log, number).read_text() for number in (1, 2, 3)] == ["three\n", "two\n", "one\n"]
    assert log.stat().st_ino == inode
    assert member.process.poll() is None
    assert names_in(log.parent) == [log.name, *(f"{log.name}.{number}" for number in (1, 2, 3))]


def test__rotated_file__is_private(log: Path) -> None:
    log.write_text("secret")
    old_umask = os.umask(0)
    try:
        rotation.rotate(log, max_bytes=1, files=1)
    finally:
        os.umask(old_umask)
    assert rotated(log, 1).stat().st_mode & 0o777 == 0o600


def test__rotate__more_files_than_allowed__drops_the_oldest(log: Path) -> None:
    for number in range(7):
        log.write_text(str(number))
        rotation.rotate(log, max_bytes=1, files=5)
    assert [rotated(log, number).read_text() for number in range(1, 6)] == ["6", "5", "4", "3", "2"]
    log.write_text("7")
    rotation.rotate(log, max_bytes=1, files=2)
    assert names_in(log.parent) == [log.name, f"{log.name}.1", f"{log.name}.2"]
    assert [rotated(log, number).read_text() for number in (1, 2)] == ["7", "6"]


def test__rotate__with_a_gap_in_the_numbers__keeps_the_others(log: Path) -> None:
    rotated(log, 2).write_text("old")
    log.write_text("new")
    rotation.rotate(log, max_bytes=1, files=5)
    assert names_in(log.parent) == [log.name, f"{log.name}.1", f"{log.name}.3"]


def test__rotate__without_rotated_files__only_truncates(log: Path, member: AppendingProcess) -> None:
    member.says("one")
    assert rotation.rotate(log, max_bytes=1, files=0)
    member.says("two")
    assert log.read_text() == "two\n"
    assert names_in(log.parent) == [log.name]


@pytest.mark.parametrize(("content", "max_bytes", "due"), [("12345", 5, True), ("1234", 5, False), ("12345", 0, False)])
def test__rotate__is_due__from_max_bytes_on(log: Path, content: str, max_bytes: int, due: bool) -> None:  # noqa: FBT001 - a parameter of the table
    log.write_text(content)
    assert rotation.rotate(log, max_bytes=max_bytes, files=1) is due
    assert log.read_text() == ("" if due else content)


def test__rotate__missing_file_or_folder__changes_nothing(log: Path) -> None:
    assert not rotation.rotate(log, max_bytes=1, files=1)
    log.mkdir()
    (log / "long enough").touch()
    with pytest.raises(LogRotationError, match="Is a directory"):
        rotation.rotate(log, max_bytes=1, files=1)


def test__rotate__output_during_the_copy__is_copied(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log.write_text("before\n")
    send, late = os.sendfile, ["and after\n", "during\n"]

    def send_then_write(target: int, source: int, offset: int, count: int) -> int:
        sent = send(target, source, offset, count)
        if late:
            with log.open("a") as writer:
                writer.write(late.pop())
        return sent

    monkeypatch.setattr(os, "sendfile", send_then_write)
    rotation.rotate(log, max_bytes=1, files=1)
    assert rotated(log, 1).read_text() == "before\nduring\nand after\n"
    assert log.read_text() == ""


def test__rotate__writer_as_fast_as_the_copy__comes_to_an_end(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log.write_text("x")
    send = os.sendfile

    def send_then_write(target: int, source: int, offset: int, count: int) -> int:
        with log.open("a") as writer:
            writer.write("x")
        return send(target, source, offset, count)

    monkeypatch.setattr(os, "sendfile", send_then_write)
    assert rotation.rotate(log, max_bytes=1, files=1)


def test__rotate__under_a_busy_writer__keeps_order_without_duplicates(log: Path) -> None:
    with log.open("ab") as output:
        writer = subprocess.Popen([sys.executable, "-c", BUSY], stdin=subprocess.PIPE, stdout=output)
    rotations = 0
    while rotations < 50:
        rotations += rotation.rotate(log, max_bytes=20_000, files=50)
        assert writer.poll() is None
    writer.communicate(timeout=10)
    assert writer.returncode == 0
    parts = [rotated(log, number).read_bytes() for number in range(rotations, 0, -1)]
    lines = b"".join([*parts, log.read_bytes()]).splitlines()
    numbers = [int(line) for line in lines if len(line) == 8]
    assert numbers == sorted(set(numbers))
    gaps = sum(after != before + 1 for before, after in pairwise(numbers))
    assert gaps <= rotations, "lines may be lost at a truncation only"


def no_space(*_: object) -> int:
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def test__rotate__no_space__raises_and_changes_nothing(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log.write_text("content")
    rotated(log, 1).write_text("older")
    monkeypatch.setattr(os, "sendfile", no_space)
    with pytest.raises(
        LogRotationError, match=r"cannot rotate .*Worker-1\.log: No space left on device; free some space"
    ) as caught:
        rotation.rotate(log, max_bytes=1, files=2)
    assert caught.value.path == log
    assert log.read_text() == "content"
    assert rotated(log, 1).read_text() == "older"
    assert names_in(log.parent) == [log.name, f"{log.name}.1"]


def test__rotate__killed_half_way__is_repaired_by_the_next(log: Path) -> None:
    log.write_text("all of it")
    log.with_name(f"{log.name}.new").write_text("a longer rest of the rotation that was killed")
    rotation.rotate(log, max_bytes=1, files=1)
    assert rotated(log, 1).read_text() == "all of it"
    assert names_in(log.parent) == [log.name, f"{log.name}.1"]


def test__rotate__a_link__is_refused(log: Path, tmp_path: Path) -> None:
    elsewhere = tmp_path / "elsewhere"
    elsewhere.write_text("content")
    log.symlink_to(elsewhere)
    with pytest.raises(LogRotationError):
        rotation.rotate(log, max_bytes=1, files=1)
    assert elsewhere.read_text() == "content"


def test__rotation_error__crosses_process_borders(log: Path) -> None:
    error = LogRotationError(log, "why")
    again = pickle.loads(pickle.dumps(error))  # noqa: S301 - our own
    assert (again.path, again.cause, str(again)) == (log, "why", str(error))


def test__size__of_a_missing_file__is_zero(log: Path) -> None:
    assert rotation.read_file_size(log) == 0
    log.write_text("1234")
    assert rotation.read_file_size(log) == 4
    assert rotation.read_file_size(log / "below a file") == 0


def test__rotate__of_a_file_far_beyond_its_limit__keeps_no_more_than_the_limit_of_all(log: Path) -> None:
    limit = 1_000_000
    for number in range(1, 4):
        log.write_bytes(b"%d" % number * limit)
        assert rotation.rotate(log, max_bytes=limit, files=3)
    log.write_bytes(b"x" * 10 * limit + b"newest")
    assert rotation.rotate(log, max_bytes=limit, files=3)
    assert rotated(log, 1).stat().st_size == 4 * limit
    assert rotated(log, 1).read_bytes().endswith(b"xnewest")
    assert names_in(log.parent) == [log.name, f"{log.name}.1"]
    log.write_bytes(b"later" * limit)
    assert rotation.rotate(log, max_bytes=limit, files=3)
    assert names_in(log.parent) == [log.name, f"{log.name}.1"]
    log.write_bytes(b"x" * limit)
    assert rotation.rotate(log, max_bytes=limit, files=3)
    assert names_in(log.parent) == [log.name, f"{log.name}.1"]
