"""What an agent quotes from the output of a member that has ended."""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.appending_process import AppendingProcess

from quaestor_actors.actors.agent.member_outputs import MAX_ERROR_LINE_AGE_S, EndedProcessOutput, MemberLogFiles
from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.adapters.members.processes import ProcessExit
from quaestor_actors.adapters.output.log_parts import LogLineQuery, read_lines_in_order

FAILED = ProcessExit(reason="exited with code 3", normal=False)
NAME = "Worker/1"


@pytest.fixture
def outputs(tmp_path: Path) -> MemberLogFiles:
    env = SimpleNamespace(clock=time.monotonic, wall_clock=time.time, create_adapter=lambda *_: None)
    owner: Any = SimpleNamespace(
        log=logging.getLogger("test"),
        identity=SimpleNamespace(name="W"),
        env=env,
        get_shared_part=lambda _: SimpleNamespace(follow_directory=lambda *_: None),
        call_at=lambda *_: None,
        log_directory=tmp_path,
        cache_result_during_message=lambda *_: None,
    )
    owner.events = EventRecorder(owner, tmp_path / "Worker.events")
    return MemberLogFiles(owner)


@pytest.fixture
def member(tmp_path: Path) -> Iterator[AppendingProcess]:
    (tmp_path / "Worker-1.log").write_text("Error: of an earlier process\nits last words\n")
    made = AppendingProcess(tmp_path / "Worker-1.log")
    yield made
    made.end()


@pytest.fixture(params=["started", "taken over"])
def watched(request: pytest.FixtureRequest, outputs: MemberLogFiles, member: AppendingProcess) -> MemberLogFiles:
    if request.param == "started":
        outputs.prepare_log(NAME)
    outputs.track_output(NAME, member.id)
    return outputs


def error_of(output: EndedProcessOutput, ending: ProcessExit = FAILED) -> str:
    return output.find_error_line(ending, str, now=time.time())


def test__error__is_quoted(watched: MemberLogFiles, member: AppendingProcess) -> None:
    member.says("ready")
    member.says("Error: no more cheese")
    member.says("")
    output = watched.take_last_output(NAME)
    assert (error_of(output), output.read_last_line(str)) == ("Error: no more cheese", "Error: no more cheese")


def test__next_process_writes_already__the_former_one_is_quoted(
    watched: MemberLogFiles, member: AppendingProcess
) -> None:
    member.says("Error: no more cheese")
    output = watched.take_last_output(NAME)
    member.says("Error: of the next process")
    assert (error_of(output), output.read_last_line(str)) == ("Error: no more cheese", "Error: no more cheese")


def test__next_process_writes_already__the_silence_of_the_former_one_counts(
    outputs: MemberLogFiles, member: AppendingProcess
) -> None:
    outputs.prepare_log(NAME)
    outputs.track_output(NAME, member.id)
    output = outputs.take_last_output(NAME)
    member.says("Error: of the next process")
    assert (error_of(output), output.read_last_line(str)) == ("", "")


def test__silent_end__quotes_no_error_of_an_earlier_process(watched: MemberLogFiles) -> None:
    assert error_of(watched.take_last_output(NAME)) == ""


def test__error_long_before_the_end__is_not_why(
    watched: MemberLogFiles, member: AppendingProcess, tmp_path: Path
) -> None:
    member.says("Error: no more cheese")
    ago = time.time() - MAX_ERROR_LINE_AGE_S - 1
    os.utime(tmp_path / "Worker-1.log", (ago, ago))
    output = watched.take_last_output(NAME)
    assert (error_of(output), output.read_last_line(str)) == ("", "Error: no more cheese")


@pytest.mark.parametrize(
    "reason", ["killed by SIGTERM", "killed by SIGHUP", "exited with code 143", "killed for memory at 9 MB"]
)
def test__ended_from_outside__no_error_is_why(watched: MemberLogFiles, member: AppendingProcess, reason: str) -> None:
    member.says("Error: no more cheese")
    assert error_of(watched.take_last_output(NAME), ProcessExit(reason=reason, normal=False)) == ""


def test__taken_over_and_silent__the_last_line_is_from_this_process(
    outputs: MemberLogFiles, member: AppendingProcess
) -> None:
    outputs.track_output(NAME, member.id)
    assert outputs.take_last_output(NAME).read_last_line(str) == "its last words"
    outputs.prepare_log(NAME)
    outputs.track_output(NAME, member.id)
    assert outputs.take_last_output(NAME).read_last_line(str) == ""


@pytest.mark.parametrize("earlier", [None, "", "of an earlier process\n"], ids=["no log", "empty log", "used log"])
def test__lines_that_come_before_the_start_returns__have_times(
    outputs: MemberLogFiles, tmp_path: Path, earlier: str | None
) -> None:
    log = tmp_path / "Worker-1.log"
    if earlier is not None:
        log.write_text(earlier)
        os.utime(log, (time.time() - 60,) * 2)
    outputs.prepare_log(NAME)
    member = AppendingProcess(log)
    try:
        member.says("first")
        member.says("second")
        outputs.track_output(NAME, member.id, outputs.take_status_at_start(NAME))
        outputs.take_last_output(NAME).close()
    finally:
        member.end()
    found = read_lines_in_order(log, LogLineQuery(includes_times=True))
    assert [line for at, lines in found for line in lines if at is not None][-2:] == [b"first", b"second"]
