"""The log of a live process without a relay, whose file a user removes or renames."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.appending_process import AppendingProcess

from quaestor_actors.adapters.output.member_output import LogTailReader
from quaestor_actors.adapters.output.output_file import MemberLogFile, writes_to_removed_file
from quaestor_actors.adapters.output.rotation import LogRotationError, rotate


@pytest.fixture
def log(tmp_path: Path) -> Path:
    return tmp_path / "Worker-1.log"


@pytest.fixture
def member(log: Path) -> Iterator[AppendingProcess]:
    made = AppendingProcess(log)
    yield made
    made.end()


@pytest.fixture
def output(log: Path, member: AppendingProcess) -> MemberLogFile:
    file = MemberLogFile(log, member.id)
    member.says("old")
    assert file.check_file() is None
    return file


def test__removed__new_output_is_in_a_new_file_and_takes_no_space_elsewhere(
    log: Path, member: AppendingProcess, output: MemberLogFile
) -> None:
    log.unlink()
    member.says("new")
    assert writes_to_removed_file(log, member.id)
    mishap = output.check_file()
    assert mishap is not None
    assert (mishap.label, str(log) in mishap.reason) == ("log removed", True)
    assert output.check_file() is None
    assert log.read_text() == "new\n"
    assert Path(f"/proc/{member.id.pid}/fd/1").stat().st_size == 0
    assert rotate(log, max_bytes=1, files=1)
    member.says("newer")
    assert output.check_file() is None
    assert log.read_text() == "newer\n"


def test__removed_without_a_supervisor__latest_output_is_in_the_new_file(log: Path, member: AppendingProcess) -> None:
    member.says("a" * 100_000)
    member.says("new")
    log.unlink()
    successor = MemberLogFile(log, member.id)
    assert successor.check_file() is not None
    assert successor.check_file() is None
    assert log.read_text().endswith("a\nnew\n")
    assert log.stat().st_size < 100_000
    member.says("newer")
    another = MemberLogFile(log, member.id)
    another.check_file()
    assert log.read_text().endswith("a\nnew\nnewer\n")


@pytest.mark.parametrize("name", ["Worker-1.log.1", "Worker-1.log-20261222", "old/kept"])
def test__renamed__its_content_stays_and_new_output_is_in_the_log(
    log: Path, member: AppendingProcess, output: MemberLogFile, name: str
) -> None:
    archive = log.parent / name
    archive.parent.mkdir(exist_ok=True)
    log.rename(archive)
    # As logrotate's `create` does.
    log.touch()
    member.says("meanwhile")
    assert not writes_to_removed_file(log, member.id)
    mishap = output.check_file()
    assert mishap is not None
    assert (mishap.label, str(archive) in mishap.reason) == ("log renamed", True)
    member.says("new")
    assert output.check_file() is None
    assert (archive.read_text(), log.read_text()) == ("old\n", "meanwhile\nnew\n")
    assert {each.name for each in log.parent.glob("[!.]*")} == {log.name, name.partition("/")[0]}


def test__renamed_under_a_relay__follower_misses_and_repeats_nothing(log):
    write(log, 0)
    follower, renamed = LogTailReader(log), log.with_name("Worker-1.log.1")
    log.rename(renamed)
    log.touch()
    seen = []
    for file, number in ((renamed, 1), (renamed, 2), (log, 3)):
        write(file, number)
        seen += follower.read_new_lines()
    assert seen == [b"1", b"2", b"3"]


def write(log: Path, *numbers: int) -> None:
    with log.open("a") as file:
        file.writelines(f"{number}\n" for number in numbers)


def test__follower_that_is_slow__reads_in_parts_across_a_rotation(log: Path) -> None:
    follower = LogTailReader(log, max_read_bytes=8)
    write(log, *range(10, 20))
    seen = follower.read_new_lines()
    assert rotate(log, max_bytes=1, files=3)
    write(log, *range(20, 30))
    for _ in range(20):
        seen += follower.read_new_lines()
        assert not follower.has_missed_lines
    assert seen == [str(number).encode() for number in range(10, 30)]


@pytest.mark.parametrize(("kept", "numbers", "gaps"), [(4, range(10, 14), 0), (2, range(12, 14), 1)])
def test__follower_that_is_slow__gets_all_that_is_kept(log: Path, kept: int, numbers: range, gaps: int) -> None:
    write(log, 9)
    assert rotate(log, max_bytes=1, files=9)
    follower = LogTailReader(log, max_read_bytes=8)
    for number in range(10, 13):
        write(log, *[number] * 5)
        assert rotate(log, max_bytes=1, files=9)
    for number in range(kept + 1, 9):
        log.with_name(f"{log.name}.{number}").unlink(missing_ok=True)
    write(log, *[13] * 5)
    seen = list[bytes]()
    for _ in range(30):
        seen += follower.read_new_lines()
        gaps -= follower.has_missed_lines
    assert (seen, gaps) == ([str(number).encode() for number in numbers for _ in range(5)], 0)


def test__new_file_cannot_be_written__raises_and_tries_again(
    log: Path, member: AppendingProcess, output: MemberLogFile
) -> None:
    log.unlink()
    log.mkdir()
    member.says("new")
    with pytest.raises(LogRotationError, match="Is a directory"):
        output.check_file()
    log.rmdir()
    assert output.check_file() is not None
    assert log.read_text() == "new\n"


def test__another_file_of_the_member__is_not_touched(tmp_path: Path, log: Path) -> None:
    own = tmp_path / "own.log"
    member = AppendingProcess(own)
    log.touch()
    for _ in range(2):
        file = MemberLogFile(log, member.id)
        member.says("mine")
        assert file.check_file() is None
        log.unlink(missing_ok=True)
    assert own.read_text() == "mine\nmine\n"
    member.end()


def test__folder_is_missing__output_waits_in_memory(tmp_path: Path) -> None:
    log = tmp_path / "gone" / "Worker-1.log"
    member = AppendingProcess(log)
    output = MemberLogFile(log, member.id)
    member.says("1")
    with pytest.raises(LogRotationError, match="No such file or directory"):
        output.check_file()
    assert output.buffer_path is not None
    assert output.buffer_path.read_text() == "1\n"
    log.parent.mkdir()
    member.says("2")
    assert output.check_file().label == "log in memory"
    assert (log.read_text(), output.buffer_path) == ("1\n2\n", None)
    member.end()
