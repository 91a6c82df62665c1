"""A host's replies about a period, by the clock of the machine that asks, and commands that read them."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from support.appending_process import AppendingProcess

from quaestor_actors.actors.hosts.record_replies import answer_request
from quaestor_actors.actors.messages.records import EventsReply, EventsRequest, MemberOutput, OutputReply, OutputRequest
from quaestor_actors.adapters.output.output_file import MemberLogFile
from quaestor_actors.adapters.records.event_log import EventLog
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.member.newest_lines import OutputLines
from quaestor_actors.operations.queries.output_of_hosts import merge_by_time

AHEAD_S = 3600.0


def test__output_of_a_period__has_the_times_of_the_asking_machine(tmp_path: Path) -> None:
    member = AppendingProcess(tmp_path / "W-1.log")
    output = MemberLogFile(tmp_path / "W-1.log", member.id)
    member.says("one")
    output.check_file()
    member.end()
    now = time.time() + AHEAD_S

    def found(**period: float) -> MemberOutput:
        request = OutputRequest(request_id="7", selectors=("W/1",), asked_at=now, **period)  # type: ignore[arg-type]  # the fields' types are mixed
        reply = answer_request(tmp_path, request)
        assert isinstance(reply, OutputReply)
        return reply.outputs[0]

    assert found(since=now - 60).lines == (b"one",)
    assert found(since=now - 60).times == (pytest.approx(now, abs=30),)
    assert found(until=now - 60).lines == ()


def test__events_of_a_period__end_with_it(tmp_path: Path) -> None:
    event = Event(at=0, kind=EventKind.MEMBER, subject="W/1", before=None, after="starting", reason="cluster start")
    EventLog(tmp_path / "W.events").append([event])
    reply = answer_request(tmp_path, EventsRequest(request_id="7", selectors=(), until=-1.0))
    assert isinstance(reply, EventsReply)
    assert reply.events == ()


def test__lines_of_several_members__are_in_order_and_each_keeps_its_own() -> None:
    first = [
        OutputLines("a", 1.0, [b"1"]),
        OutputLines("a", None, [b"2"]),
        OutputLines("a", 5.0, [b"3"]),
        OutputLines("a", 4.0, [b"4"]),
    ]
    second = [OutputLines("b", None, [b"5"]), OutputLines("b", 3.0, [b"6"]), OutputLines("b", 6.0, [b"7"])]
    assert b"".join(text for lines in merge_by_time([first, second]) for text in lines.texts) == b"5126347"
