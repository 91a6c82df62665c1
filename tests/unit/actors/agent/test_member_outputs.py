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

from quaestor_actors.actors.agent.logs import MAX_ERROR_AGE_S, LastOutput, Logs
from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.adapters.output.log_parts import LogLineQuery, read_lines_in_order

NAME = "Worker/1"


@pytest.fixture
def outputs(tmp_path: Path) -> Logs:
    env = SimpleNamespace(clock=time.monotonic, wall_clock=time.time, create_adapter=lambda *_: None)
    owner: Any = SimpleNamespace(
        log=logging.getLogger("test"),
        identity=SimpleNamespace(name="W"),
        env=env,
        get_shared_part=lambda _: SimpleNamespace(follow_directory=lambda *_: None),
        call_at=lambda *_: None,
        log_directory=tmp_path,
        cached=lambda *_: None,
    )
    owner.events = EventRecorder(owner, tmp_path / "Worker.events")
    return Logs(owner)


@pytest.fixture
def member(tmp_path: Path) -> Iterator[AppendingProcess]:
    (tmp_path / "Worker-1.log").write_text("Error: of an earlier process\nits last words\n")
    made = AppendingProcess(tmp_path / "Worker-1.log")
    yield made
    made.end()


@pytest.fixture(params=["started", "taken over"])
def watched(request: pytest.FixtureRequest, outputs: Logs, member: AppendingProcess) -> Logs:
    if request.param == "started":
        outputs.prepare(NAME)
    outputs.track(NAME, member.id)
    return outputs


def error_of(output: LastOutput, reason: str = "exited with code 3") -> str:
    return output.find_error(reason, str, now=time.time())


def test__error__is_quoted(watched: Logs, member: AppendingProcess) -> None:
    member.says("ready")
    member.says("Error: no more cheese")
    member.says("")
    output = watched.take_last_output(NAME)
    assert (error_of(output), output.read_last_line("exited with code 1", str)) == (
        "Error: no more cheese",
        "Error: no more cheese",
    )


def test__next_process_writes_already__the_former_one_is_quoted(watched: Logs, member: AppendingProcess) -> None:
    member.says("Error: no more cheese")
    output = watched.take_last_output(NAME)
    member.says("Error: of the next process")
    assert (error_of(output), output.read_last_line("exited with code 1", str)) == (
        "Error: no more cheese",
        "Error: no more cheese",
    )


def test__next_process_writes_already__the_silence_of_the_former_one_counts(
    outputs: Logs, member: AppendingProcess
) -> None:
    outputs.prepare(NAME)
    outputs.track(NAME, member.id)
    output = outputs.take_last_output(NAME)
    member.says("Error: of the next process")
    assert (error_of(output), output.read_last_line("exited with code 1", str)) == ("", "")


def test__silent_end__quotes_no_error_of_an_earlier_process(watched: Logs) -> None:
    assert error_of(watched.take_last_output(NAME)) == ""


def test__error_long_before_the_end__is_not_why(watched: Logs, member: AppendingProcess, tmp_path: Path) -> None:
    member.says("Error: no more cheese")
    ago = time.time() - MAX_ERROR_AGE_S - 1
    os.utime(tmp_path / "Worker-1.log", (ago, ago))
    output = watched.take_last_output(NAME)
    assert (error_of(output), output.read_last_line("exited with code 1", str)) == ("", "Error: no more cheese")


@pytest.mark.parametrize(
    "reason", ["killed by SIGTERM", "killed by SIGHUP", "exited with code 143", "killed for memory at 9 MB"]
)
def test__ended_from_outside__no_error_is_why(watched: Logs, member: AppendingProcess, reason: str) -> None:
    member.says("Error: no more cheese")
    assert error_of(watched.take_last_output(NAME), reason) == ""


def test__taken_over_and_silent__the_last_line_is_from_this_process(outputs: Logs, member: AppendingProcess) -> None:
    outputs.track(NAME, member.id)
    assert outputs.take_last_output(NAME).read_last_line("exited with code 1", str) == "its last words"
    outputs.prepare(NAME)
    outputs.track(NAME, member.id)
    assert outputs.take_last_output(NAME).read_last_line("exited with code 1", str) == ""


@pytest.mark.parametrize("earlier", [None, "", "of an earlier process\n"], ids=["no log", "empty log", "used log"])
def test__lines_that_come_before_the_start_returns__have_times(
    outputs: Logs, tmp_path: Path, earlier: str | None
) -> None:
    log = tmp_path / "Worker-1.log"
    if earlier is not None:
        log.write_text(earlier)
        os.utime(log, (time.time() - 60,) * 2)
    outputs.prepare(NAME)
    member = AppendingProcess(log)
    try:
        member.says("first")
        member.says("second")
        outputs.track(NAME, member.id, outputs.take_status_at_start(NAME))
        outputs.take_last_output(NAME)
    finally:
        member.end()
    found = read_lines_in_order(log, LogLineQuery(includes_times=True))
    assert [line for at, lines in found for line in lines if at is not None][-2:] == [b"first", b"second"]


@pytest.mark.parametrize(
    ("own", "reason", "quoted"),
    [
        ("KeyError: 'model'", "exited with code 1", "KeyError: 'model'"),
        ("", "exited with code 1", ""),
        ("loading", "killed by SIGKILL", ""),
    ],
)
def test__successor__is_not_given_the_lines_of_the_old_process__also_the_second_time(
    outputs, member, own, reason, quoted
):
    outputs.prepare(NAME)
    outputs.track(NAME, member.id)
    for _ in range(2):
        member.says("ValueError: request 1 is empty")
        outputs.prepare(successor := f"{NAME}+")
        outputs.track(successor, member.id)
        member.says(own)
        member.says("ValueError: request 2 is empty")
        output = outputs.take_last_output(successor)
        assert (error_of(output, reason), output.read_last_line(reason, str)) == (quoted, quoted)
