"""The events of several rings in one list, and their selection."""

from __future__ import annotations

import os
import time
from dataclasses import replace
from pathlib import Path

import pytest
from support.event_filter import filter_events
from testbed.command_line import quaestor

from quaestor_actors.adapters.records.event_log import EventLog
from quaestor_actors.adapters.records.event_selection import ClusterEventReader
from quaestor_actors.core.event import Event, EventKind

COUNTS = {"": 50, "--since 1h": 60, "--since 1h --lines 7": 7, "--lines 0": 0}
"""The number of events shown out of sixty, by options."""

EVENT = Event(at=1.0, kind=EventKind.MEMBER, subject="W/1", before=None, after="starting", reason="cluster start")


def event(at: float, subject: str) -> Event:
    return replace(EVENT, at=at, subject=subject)


def test__rings__are_merged_by_time_including_later_ones(tmp_path: Path) -> None:
    source = ClusterEventReader(tmp_path)
    EventLog(tmp_path / "W.events").append([event(1, "W/1"), event(3, "W/2")])
    EventLog(tmp_path / "cluster.events").append([event(2, "agent/W")])
    assert [one.at for one in source.read_new_events()] == [1, 2, 3]
    EventLog(tmp_path / "V.events").append([event(5, "V/1")])
    EventLog(tmp_path / "W.events").append([event(4, "W/1")])
    assert [one.subject for one in source.read_new_events()] == ["W/1", "V/1"]
    assert source.read_new_events() == []


def test__end_of_a_period__is_followed_by_nothing(tmp_path: Path) -> None:
    EventLog(tmp_path / "W.events").append([event(at, "W/1") for at in range(9)])
    assert [one.at for one in ClusterEventReader(tmp_path).read_new_events(until=5.0, count=2)] == [4, 5]


def test__selectors__also_match_events_of_an_agents_actors_and_locations() -> None:
    subjects = ["W", "W/1", "W/10", "agent/W", "agent/W/prober", "W at localhost:1", "WW/1", "cluster"]
    events = [event(at, subject) for at, subject in enumerate(subjects)]
    assert [one.subject for one in filter_events(events, ["W/1"])] == ["W/1"]
    for selector in ("W", "W/*"):
        assert [one.subject for one in filter_events(events, [selector])] == subjects[:6]
    assert filter_events(events, []) == events
    assert [one.at for one in filter_events(events, [], since=3.0, count=2)] == [6, 7]
    assert filter_events(events, [], count=0) == []
    assert [one.at for one in filter_events(events, [], since=3.0, until=5.0)] == [3, 4, 5]


@pytest.fixture
def logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the folder of all log directories; no cluster runs."""
    monkeypatch.setenv("QUAESTOR_RUNTIME_DIR", str(tmp_path / "run"))
    monkeypatch.setenv("QUAESTOR_LOG_DIR", str(tmp_path / "log"))
    return tmp_path / "log"


def test__stopped_cluster__is_found_by_its_events(logs: Path) -> None:
    nowhere = quaestor("events")
    assert (nowhere.code, nowhere.err.count("\n")) == (4, 1)
    (logs / "demo").mkdir(parents=True)
    EventLog(logs / "demo" / "W.events").append([EVENT])
    only = quaestor("events", "-o", "tsv")
    assert (only.code, only.out.splitlines()[1].split("\t")[2:6]) == (0, ["member", "W/1", "-", "starting"])
    (logs / "other").mkdir()
    EventLog(logs / "other" / "W.events").append([event(2, "O/1")])
    os.utime(logs / "demo" / "W.events", (1, 1))
    latest = quaestor("events")
    assert "O/1" in latest.out
    assert latest.err == "quaestor: other ran last; --cluster shows another one: demo\n"
    assert "W/1" in quaestor("events", "--cluster", "demo").out
    assert quaestor("events", "--cluster", "third").code == 4


def test__selector_without_events__is_reported(logs: Path) -> None:
    (logs / "demo").mkdir(parents=True)
    EventLog(logs / "demo" / "W.events").append([EVENT])
    answer = quaestor("events", "Nobody")
    known = "nothing is known of 'Nobody': the agents are W"
    assert (answer.code, answer.out, answer.err) == (0, "", f"no events\n{known}\n")
    assert quaestor("events", "w/1", "-n", "1").out.endswith("cluster start\n")


def test__newest_fifty_or_all_since_then(logs: Path) -> None:
    (logs / "demo").mkdir(parents=True)
    EventLog(logs / "demo" / "W.events").append([event(time.time(), f"W/{number}") for number in range(1, 61)])
    shown = {command: quaestor("events", "-o", "tsv", *command.split()).out.splitlines()[1:] for command in COUNTS}
    assert {command: len(lines) for command, lines in shown.items()} == COUNTS
    assert all("W/60" in lines[-1] for lines in shown.values() if lines)


def test__last_hundred_lines_or_all(logs: Path) -> None:
    (logs / "demo").mkdir(parents=True)
    (logs / "demo" / "W-1.log").write_text("".join(f"{number}\n" for number in range(150)))
    assert quaestor("logs", "W/1", "--cluster", "demo").out.split() == [str(number) for number in range(50, 150)]
    assert len(quaestor("logs", "W/1", "--cluster", "demo", "--all").out.split()) == 150


def test__output_of_a_stopped_cluster(logs: Path) -> None:
    (logs / "demo").mkdir(parents=True)
    EventLog(logs / "demo" / "W.events").append([EVENT])
    for number in (1, 2):
        (logs / "demo" / f"W-{number}.log").write_text(f"one\ntwo {number}\n")
    assert quaestor("logs", "W/1").out == "one\ntwo 1\n"
    assert quaestor("logs", "W", "--lines", "1").out == "W/1 | two 1\nW/2 | two 2\n"
    unknown = quaestor("logs", "W/3")
    assert (unknown.code, "W/1, W/2" in unknown.err) == (5, True)


def test__logs__are_printed_unchanged_without_a_terminal(logs: Path) -> None:
    (logs / "demo").mkdir(parents=True)
    EventLog(logs / "demo" / "W.events").append([EVENT])
    (logs / "demo" / "W-1.log").write_bytes(b"\x1b[2J\r50%\r100%\nend")
    assert quaestor("logs", "W/1").out == "\x1b[2J\r50%\r100%\nend\n"
