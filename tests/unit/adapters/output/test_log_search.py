"""Logs are searched from their end, in a process that no pattern can keep."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quaestor_actors.adapters.output.log_parts import LogLineQuery, RotatedAwayError, read_lines_newest_first
from quaestor_actors.adapters.output.log_search import MAX_SEARCHED_LINE_BYTES
from quaestor_actors.adapters.output.newest_output import OutputSelection, collect_newest_output
from quaestor_actors.adapters.output.rotation import rotate
from quaestor_actors.adapters.output.search_process import SearchProcess, TooManySearchesError
from quaestor_actors.core.member.log_search import MAX_CONCURRENT_SEARCHES, LogPattern
from quaestor_actors.core.member.newest_lines import GapCause, NewestLines, OutputLines
from quaestor_actors.errors import OperationError


def search(directory: Path, text: str, logs: dict[str, bytes], **wanted) -> tuple[list[bytes], list[GapCause]]:
    for name, content in logs.items():
        (directory / name).write_bytes(content)
    selection = OutputSelection(**{"max_bytes": 1 << 20, "time_limit_s": 60.0, **wanted})
    found = NewestLines(limit=selection.limit, max_bytes=selection.max_bytes)
    with SearchProcess(LogPattern(text=text)) as process:
        files = {name: directory / name for name in logs if name.endswith(".log")}
        collect_newest_output(files, selection, process, found)
    return [text for each in found.list_lines() for text in each.texts], [gap.cause for gap in found.list_gaps()]


@settings(max_examples=60)
@given(st.lists(st.text("ab\n", max_size=12).map(str.encode), min_size=1, max_size=3), st.integers(1, 8))
def test__reading_backwards__gives_the_lines_of_all_files(tmp_path_factory, files: list[bytes], block: int) -> None:
    log = tmp_path_factory.mktemp("backwards") / "a.log"
    for number, content in enumerate(reversed(files)):
        log.with_name(f"a.log.{number}" if number else "a.log").write_bytes(content)
    blocks = list(read_lines_newest_first(log, LogLineQuery(read_block_bytes=block, includes_times=True)))
    assert [line for each in reversed(blocks) for line in each.lines] == b"".join(files).splitlines()


def test__reading_backwards__through_a_rotation__loses_nothing(tmp_path: Path) -> None:
    (log := tmp_path / "a.log").write_bytes(b"".join(b"%d\n" % number for number in range(30_000)))
    blocks = read_lines_newest_first(log, LogLineQuery())
    found = [next(blocks)]
    rotate(log, max_bytes=1, files=2)
    found += blocks
    assert [int(line) for each in reversed(found) for line in each.lines] == list(range(30_000))


def test__reading_backwards__of_a_log_that_is_emptied__says_so(tmp_path: Path) -> None:
    (log := tmp_path / "a.log").write_bytes(b"line\n" * 30_000)
    blocks = read_lines_newest_first(log, LogLineQuery())
    next(blocks)
    rotate(log, max_bytes=1, files=0)
    with pytest.raises(RotatedAwayError):
        list(blocks)


def test__count__is_of_matching_lines_through_rotated_files(tmp_path: Path) -> None:
    logs = {"a.log": b"no\nhit 3\nno\n", "a.log.1": b"no\n", "a.log.2": b"hit 1\nhit 2\n"}
    assert search(tmp_path, "hit", logs, count=2) == ([b"hit 2", b"hit 3"], [GapCause.COUNT])


def test__too_many_matches__leave_the_newest_and_a_gap(tmp_path: Path) -> None:
    assert search(tmp_path, ".", {"a.log": b"1\n2\n3\n"}, max_bytes=150) == ([b"2", b"3"], [GapCause.SIZE])


def test__no_time_left__gives_a_gap(tmp_path: Path) -> None:
    assert search(tmp_path, ".", {"a.log": b"1\n"}, time_limit_s=0.0) == ([], [GapCause.TIME])


def test__very_long_line__is_searched_in_parts(tmp_path: Path) -> None:
    log = b"hit " + b"x" * 2 * MAX_SEARCHED_LINE_BYTES + b"\n"
    assert search(tmp_path, "hit", {"a.log": log}) == ([b"hit "], [GapCause.LONG_LINE])


@pytest.mark.parametrize("text", [pytest.param("(a+)+$|hit", marks=pytest.mark.long), "hit|a(?:(?:){60000}){60000}"])
def test__pattern_that_passes_a_limit__costs_only_that_members_lines(tmp_path: Path, text: str) -> None:
    logs = {"a.log": b"a" * 60 + b"!\n", "b.log": b"hit\n" + b"other\n" * 20}
    assert search(tmp_path, text, logs) == ([b"hit"], [GapCause.PATTERN])


def test__new_lines__that_pass_a_limit__give_a_gap_and_the_search_continues() -> None:
    hit, hard = OutputLines("b", 1.0, [b"hit"]), OutputLines("a", 2.0, [b"a"])
    with SearchProcess(LogPattern(text="hit|a(?:(?:){60000}){60000}")) as process:
        found, gaps = process.select_matching_lines([hit, hard])
        assert (found, [(gap.member, gap.cause) for gap in gaps]) == ([hit], [("a", GapCause.PATTERN)])
        assert process.select_matching_lines([hit]) == ([hit], [])


def test__unreadable_log__is_named(tmp_path: Path) -> None:
    (tmp_path / "a.log.1").mkdir()
    with pytest.raises(OperationError, match=r"cannot read .*a\.log\.1"):
        search(tmp_path, "hit", {"a.log": b"hit\n"})


def test__too_many_searches__are_refused_until_one_ends() -> None:
    pattern = LogPattern(text="a")
    with ExitStack() as searches:
        running = [searches.enter_context(SearchProcess(pattern)) for _ in range(MAX_CONCURRENT_SEARCHES)]
        with pytest.raises(TooManySearchesError):
            SearchProcess(pattern)
        running[0].close()
        searches.enter_context(SearchProcess(pattern))


def test__token__leaves_places_to_other_tokens() -> None:
    pattern = LogPattern(text="a")
    with ExitStack() as searches:
        for token, share in (("greedy", 8), ("second", 4), ("third", 2)):
            running = [searches.enter_context(SearchProcess(pattern, token_name=token)) for _ in range(share)]
            with pytest.raises(TooManySearchesError, match=f"this token runs {share} of"):
                SearchProcess(pattern, token_name=token)
            running[0].close()
            searches.enter_context(SearchProcess(pattern, token_name=token))
