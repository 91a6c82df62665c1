"""The rotation of logs, with and without an output relay."""

from __future__ import annotations

import errno
import os
import pickle
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from support.appending_process import AppendingProcess
from testbed.waiting import wait_until

from quaestor_actors.adapters.members import output_relay, processes
from quaestor_actors.adapters.output import rotation
from quaestor_actors.adapters.output.member_output import LogTailReader
from quaestor_actors.adapters.output.output_file import LogRelay, MemberLogFile
from quaestor_actors.adapters.output.rotation import LogRotationError

BUSY = """
import os, select, sys
number, size = 0, int(sys.argv[1])
while not select.select([0], [], [], 0)[0]:
    os.write(1, b"".join(b"%08d\\n" % each for each in range(number, number + size)))
    number += size
print(number, file=sys.stderr)
"""
"""Writes numbered lines without pause until its input ends, and then tells how many."""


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


def test__rotate__under_a_process_without_a_relay__moves_its_output_and_it_goes_on(
    log: Path, member: AppendingProcess
) -> None:
    inode = log.stat().st_ino
    for word in ("one", "two", "three"):
        member.says(word)
        assert rotation.rotate(log, max_bytes=1, files=5, is_in_use=True)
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
        rotation.rotate(log, max_bytes=1, files=1, is_in_use=True)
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


@pytest.mark.parametrize("lines_per_write", [1, 3000])
def test__rotate__under_a_busy_writer_with_a_relay__loses_no_line(log, lines_per_write):
    relay = output_relay.open_relay(log)
    readers = [relay.reader]
    with relay.path.open("wb") as pipe:
        command = [sys.executable, "-c", BUSY, str(lines_per_write)]
        writer = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=pipe, stderr=subprocess.PIPE)

    def find_relay():
        return LogRelay(relay.reader.process, partial(relay.replace_reader, relay.reader))

    file = MemberLogFile(log, None, find_relay=find_relay)
    follower, followed = LogTailReader(log), []
    while len(readers) <= 20:
        file.check_file()
        # On a busy machine, the relay may give no chance in time.
        with suppress(LogRotationError):
            readers += [relay.reader] if file.rotate(max_bytes=1000, files=1000) else []
        followed += follower.read_new_lines()
    written = [b"%08d" % each for each in range(int(writer.communicate(timeout=10)[1]))]
    relay.close()
    for reader in readers:
        assert processes.wait(reader, timeout_s=10)
        processes.reap(reader, ends_group=False)
    parts = [*(rotated(log, number) for number in range(20, 0, -1)), log]
    assert b"".join(each.read_bytes() for each in parts).split() == written
    wait_until(lambda: followed.extend(follower.read_new_lines()) or len(followed) >= len(written), what="all lines")
    assert followed == written


def no_space(*_: object) -> int:
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def test__copy__no_space__raises_and_changes_nothing(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log.write_text("content")
    rotated(log, 1).write_text("older")
    monkeypatch.setattr(os, "sendfile", no_space)
    with pytest.raises(LogRotationError, match=r"cannot rotate .*Worker-1\.log: No space left on device") as caught:
        rotation.rotate(log, max_bytes=1, files=2, is_in_use=True)
    assert caught.value.path == log
    assert log.read_text() == "content"
    assert rotated(log, 1).read_text() == "older"
    assert names_in(log.parent) == [log.name, f"{log.name}.1"]


def test__rotate__killed_half_way__is_repaired_by_the_next(log: Path) -> None:
    log.write_text("all of it")
    log.with_name(f"{log.name}.new").write_text("a longer rest of the rotation that was killed")
    rotation.rotate(log, max_bytes=1, files=1, is_in_use=True)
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
