"""Reading the output of members: the last lines, rotated files, new lines."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.appending_process import AppendingProcess

from quaestor_actors.adapters.output.log_parts import LogLineQuery, read_lines_in_order
from quaestor_actors.adapters.output.member_output import (
    LogTailReader,
    find_log_paths,
    read_last_error,
    read_last_lines,
    read_log_excerpt,
)
from quaestor_actors.adapters.output.rotation import rotate
from quaestor_actors.core.secrets.masking import SecretMasker
from quaestor_actors.operations.views.text import sanitize_for_terminal


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "Worker-1.log"


@pytest.fixture
def member(path: Path) -> Iterator[AppendingProcess]:
    made = AppendingProcess(path)
    yield made
    made.end()


def write(path: Path, *lines: str) -> None:
    with path.open("a") as file:
        file.writelines(f"{line}\n" for line in lines)


def rotate_now(path: Path, files: int = 2) -> None:
    assert rotate(path, max_bytes=1, files=files)


def test__log_files__by_their_members(tmp_path: Path) -> None:
    for name in ("my-agent-10", "my-agent-2", "Worker-1", "system", "no-number"):
        (tmp_path / f"{name}.log").touch()
    assert list(find_log_paths(tmp_path)) == ["Worker/1", "my-agent/2", "my-agent/10"]


def test__last_lines__continue_in_rotated_files(path: Path) -> None:
    write(path, "1", "2")
    rotate_now(path)
    write(path, "3")
    rotate_now(path)
    write(path, "4", "5")
    assert read_last_lines(path, None) == [b"1", b"2", b"3", b"4", b"5"]
    assert read_last_lines(path, 4) == [b"2", b"3", b"4", b"5"]
    assert read_last_lines(path, 1) == [b"5"]
    assert read_last_lines(path, 0) == []
    assert read_last_lines(path.with_name("missing"), 3) == []


def test__last_lines__of_more_than_a_block(path: Path) -> None:
    write(path, *(f"{number:080}" for number in range(3000)))
    assert [int(line) for line in read_last_lines(path, 2000)] == list(range(1000, 3000))


def test__follower__begins_where_the_last_lines_ended(path: Path) -> None:
    write(path, "1", "2")
    with path.open("a") as file:
        file.write("unfin")
    follower = LogTailReader(path)
    before = read_lines_in_order(path, LogLineQuery(count=10, end=follower.start_offset))
    assert [line for _, lines in before for line in lines] == [b"1", b"2"]
    write(path, "ished", "3")
    assert follower.read_new_lines() == [b"unfinished", b"3"]
    assert follower.read_new_lines() == []


@pytest.mark.parametrize("files", [2, 0])
def test__follower__goes_on_after_a_rotation(path: Path, files: int) -> None:
    write(path, "a long line that is older")
    follower = LogTailReader(path)
    write(path, "before")
    if not files:
        # Without rotated files, the line would be lost at the rotation.
        assert follower.read_new_lines() == [b"before"]
    rotate_now(path, files)
    write(path, "after")
    assert follower.read_new_lines() == ([b"before", b"after"] if files else [b"after"])
    rotate_now(path, files)
    write(path, "x")
    assert follower.read_new_lines() == [b"x"]


def test__follower__of_a_file_that_has_grown_again_since_its_rotation(path: Path) -> None:
    follower = LogTailReader(path)
    write(path, "1")
    assert follower.read_new_lines() == [b"1"]
    write(path, "2")
    rotate_now(path)
    write(path, "3", "4", "5")
    assert follower.read_new_lines() == [b"2", b"3", b"4", b"5"]


def test__follower__that_looks_while_a_rotation_goes_on__gets_each_line_once(path: Path) -> None:
    follower = LogTailReader(path)
    write(path, "1")
    assert follower.read_new_lines() == [b"1"]
    write(path, "2")
    path.with_name(f"{path.name}.1").write_bytes(path.read_bytes())
    # The copy is there, and the file is not emptied yet.
    for _ in range(3):
        assert follower.read_new_lines() in ([], [b"2"])
    path.write_bytes(b"")
    write(path, "3")
    assert follower.read_new_lines() == [b"3"]


def test__follower__of_a_missing_file__waits_for_it(path: Path) -> None:
    follower = LogTailReader(path)
    assert follower.read_new_lines() == []
    write(path, "1")
    assert follower.read_new_lines() == [b"1"]


def test__terminal__gets_colours_but_no_commands() -> None:
    assert sanitize_for_terminal("a\tb\x1b[2J") == "a       b\\x1b[2J"
    assert sanitize_for_terminal("\x1b[31mred") == "\x1b[31mred\x1b[0m"


def test__output__of_many_short_lines_and_a_long_one__is_complete(path: Path) -> None:
    content = b"".join(b"%d\n" % number for number in range(1_000_000)) + b"x" * 9_000_000 + b"\nunfinished"
    path.with_name(f"{path.name}.1").write_bytes(content[:3_000_001])
    path.write_bytes(content[3_000_001:])
    batches = [lines for _, lines in read_lines_in_order(path, LogLineQuery())]
    assert b"\n".join(line for lines in batches for line in lines) == content
    assert max(sum(map(len, lines)) for lines in batches) < 20_000_000
    assert [len(line) for line in read_last_lines(path, 2)] == [9_000_000, 10]


def test__output__of_a_file_that_is_rotated_meanwhile__is_complete(path: Path) -> None:
    write(path.with_name(f"{path.name}.1"), "1")
    write(path, "2")
    output = (lines for _, lines in read_lines_in_order(path, LogLineQuery()))
    seen = next(output)
    rotate_now(path)
    write(path, "3")
    assert [*seen, *(line for lines in output for line in lines)] == [b"1", b"2"]


def test__carriage_returns__stay_in_the_lines(path: Path) -> None:
    path.write_bytes(b"10%\r20%\r30%\r\ndone\r\n")
    assert read_last_lines(path, 2) == [b"10%\r20%\r30%\r", b"done\r"]
    assert [sanitize_for_terminal(line.decode()) for line in read_last_lines(path, 2)] == ["30%", "done"]


def test__follower__of_a_line_without_end__returns_it_in_parts(path: Path) -> None:
    follower = LogTailReader(path)
    path.write_bytes(b"x" * 5_000_000)
    parts = follower.read_new_lines() + follower.read_new_lines()
    assert sum(map(len, parts)) + len(follower.position.rest) == 5_000_000
    assert len(follower.position.rest) <= 1 << 20


def test__last_words__keep_the_bars_in_a_line(path: Path) -> None:
    path.write_text("a | b\n\nc\n")
    assert read_log_excerpt(path, since=0, separator="\n") == "a | b\nc"


def test__last_words__begin_at_the_start_of_this_process(path: Path, member: AppendingProcess) -> None:
    member.says("from an earlier process")
    since = path.stat().st_size
    assert read_log_excerpt(path, since=since) == ""
    for line in ("one", "two", "", "three"):
        member.says(line)
    assert read_log_excerpt(path, since=since) == "one | two | three"
    assert read_log_excerpt(path, since=since, count=2) == "two | three"
    assert read_log_excerpt(path, since=0, count=9) == "from an earlier process | one | two | three"


def test__last_words__after_a_rotation__begin_at_the_start(path: Path, member: AppendingProcess) -> None:
    member.says("a long line of an earlier process")
    since = path.stat().st_size
    rotate(path, max_bytes=1, files=1, is_in_use=True)
    member.says("short")
    assert read_log_excerpt(path, since=since) == "short"


@pytest.mark.parametrize(
    ("content", "shown"),
    [
        (b"no end", "no end"),
        (b"a\r\nb\rc\n", "a | b | c"),
        (b"\x1b[1;31mred\x1b[0m \x1b]0;title\x07text\n", "red text"),
        (b"bell\x07 tab\there nul\0 c1\xc2\x9b31m\n", "bell tab here nul c1 31m"),
        ("\u202eturned \u2028 round\n".encode(), "turned round"),
        (b"\xff\xfe\x80 binary\n", "\ufffd binary"),
        ("größer ✓\n".encode(), "größer ✓"),
        (b" \n\t\n\x00\n", ""),
        (b"", ""),
    ],
)
def test__last_words__are_printable(path: Path, content: bytes, shown: str) -> None:
    path.write_bytes(content)
    assert read_log_excerpt(path, since=0) == shown


@pytest.mark.parametrize(
    ("lines", "shown"),
    [
        (["1234567", "1234567", "tail"], "1234567 | tail"),
        (["first", "y" * 30 + " do this"], "y" * 10 + "…y do this"),
        (["first", "y" * 20], "y" * 20),
        (["x" * 30, "y"], "y"),
    ],
)
def test__last_words__fit(path: Path, lines: list[str], shown: str) -> None:
    path.write_text("\n".join(lines))
    assert read_log_excerpt(path, since=0, max_chars=20) == shown


def test__last_words__of_a_huge_file__have_no_partial_line(path: Path) -> None:
    path.write_text("x" * 100_000 + "\nlast\n")
    assert read_log_excerpt(path, since=0) == "last"
    path.write_text("x" * 100_000)
    assert read_log_excerpt(path, since=0) == "…" + "x" * 249 + "…" + "x" * 248 + "…"


def test__last_words__of_a_missing_file__are_empty(path: Path) -> None:
    assert read_log_excerpt(path, since=0) == ""
    path.mkdir()
    assert read_log_excerpt(path, since=5) == ""


@pytest.mark.parametrize(
    "before", ["x" * 190, " " * 1585, " " * 1985], ids=["shown", "read for words", "read for errors"]
)
def test__secret_where_a_line_is_cut__leaves_no_beginning(tmp_path, before):
    path = tmp_path / "a.log"
    path.write_text(f"error: {before}tulip-garden-42 is wrong\n")
    mask = SecretMasker(["tulip-garden-42"]).mask
    shown = read_log_excerpt(path, since=0, mask=mask), read_last_error(path, since=0, mask=mask)
    assert all(line.startswith("error:") and "tu" not in line for line in shown), shown
