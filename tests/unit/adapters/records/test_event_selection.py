"""Selected and streamed events are the same as if all were parsed and sorted, but few are parsed or held."""

from __future__ import annotations

import gc
import random
import time
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import pytest
from support.event_filter import filter_events
from testbed.event_rings import events_in

from quaestor_actors.adapters.records import event_log, event_selection
from quaestor_actors.adapters.records.event_log import EventClock, EventLog
from quaestor_actors.adapters.records.event_selection import ClusterEventReader
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.operations.views import events as views
from quaestor_actors.operations.views.events import HostEvent, build_host_events_listing, render_host_events
from quaestor_actors.operations.views.listing import OutputFormat, render_listing

EVENT = Event(at=1.0, kind=EventKind.MEMBER, subject="W/1", before=None, after="starting", reason="cluster start")


@pytest.fixture
def small_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_log, "_BLOCK_BYTES", 2000)
    monkeypatch.setattr(event_selection, "MAX_HELD_EVENTS", 10)


def write_history(path: Path, draw: random.Random, now: float) -> None:
    """Write events across boots, steps of the clock, power cuts and a rotation; some are late or simultaneous."""
    log, true_time, booted = EventLog(path, max_bytes=9000), now - 1000, event_log._read_boot_time()
    for boot in ("first", "second", *[event_log._read_boot_tag()] * 2):
        error_s = draw.choice([0, 0, 500, -500]) + draw.randrange(20)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(event_log, "_read_boot_tag", lambda: boot)  # noqa: B023 - used at once
            patch.setattr(event_log, "_read_boot_time", lambda: booted + error_s)  # noqa: B023 - likewise
            for number in range(draw.randrange(30)):
                true_time += draw.choice([0, 1, 40])
                at, subject = true_time + error_s - draw.choice([0, 0, 0, 9]), f"{path.stem}/{draw.randrange(2)}"
                log.append([replace(EVENT, at=at, subject=subject, pid=number, reason="x" * draw.choice([1, 1, 99]))])
        with path.open("ab") as file:
            file.write(draw.choice([b"", b'{"at":9999999999,"ki', b"\0\0\0"]))


@pytest.mark.usefixtures("small_blocks")
@pytest.mark.parametrize("seed", range(6))
def test__any_history__the_selection_is_that_of_all_parsed_events(tmp_path: Path, seed: int) -> None:
    draw, now = random.Random(seed), float(int(time.time()))
    logs = [tmp_path / f"{name}.events" for name in "ABC"]
    for path in logs:
        write_history(path, draw, now)
    written = [events_in(path) for path in logs]
    for _ in range(15):
        selectors, count = draw.choice([(), (), ("A",), ("B/1", "C")]), draw.choice([None, None, 0, 3, 25, 10**30])
        since, until = now - draw.randrange(1500), draw.choice([None, now - draw.randrange(500)])
        last = [one for log in written for one in filter_events(log, selectors, since=since, until=until, count=count)]
        expected = filter_events(sorted(last, key=lambda one: one.at), (), count=count)
        found = ClusterEventReader(tmp_path).select_new_events(selectors, since=since, until=until, count=count)
        assert list(found) == expected
        assert list(found) == expected


def test__short_period__few_lines_are_read_also_after_the_clock_was_set_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now, right = time.time(), time.time
    for name in "ABCDE":
        with monkeypatch.context() as wrong:
            wrong.setattr(time, "time", lambda: right() + 3600)
            EventLog(tmp_path / f"{name}.events").append([replace(EVENT, at=now + at) for at in range(1000)])
        EventLog(tmp_path / f"{name}.events").append([replace(EVENT, at=now - (0 if name == "C" else 100))])
    lines: list[bytes] = []
    read_time = EventClock.read_time
    monkeypatch.setattr(EventClock, "read_time", lambda *both: (lines.append(both[1]), read_time(*both))[1])  # type: ignore[func-returns-value]  # a spy
    assert [one.at for one in ClusterEventReader(tmp_path).read_new_events(since=now - 60)] == [now]
    assert len(lines) < 100


def test__all_events__few_are_held_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(views, "EVENTS_PER_PIECE", 50)
    EventLog(tmp_path / "W.events").append([replace(EVENT, at=at, reason="held") for at in range(2000)])
    reader = ClusterEventReader(tmp_path)
    found: Iterable[HostEvent] = (HostEvent(host="", event=one) for one in reader.select_new_events())
    for text in render_host_events(found, OutputFormat.JSON, cluster="demo", width=None, has_colours=False):
        if "00:16:40" in text:
            held = sum(type(each) is Event and each.reason == "held" for each in gc.get_objects())
    assert held < 200


@pytest.mark.usefixtures("small_blocks")
def test__rotations_during_the_output__only_a_dropped_file_is_missed_and_reported(tmp_path: Path) -> None:
    log, reader = EventLog(tmp_path / "W.events", max_bytes=1), ClusterEventReader(tmp_path)
    log.append([replace(EVENT, at=at) for at in range(50)])
    found = reader.select_new_events()
    log.append([EVENT])
    assert (len(list(found)), reader.take_overwritten_logs()) == (50, [])
    log.append([EVENT])
    assert (list(found), reader.take_overwritten_logs(), reader.take_overwritten_logs()) == ([], ["W.events"], [])


@pytest.mark.parametrize("form", OutputFormat)
@pytest.mark.parametrize("count", [0, 2, 6, 7])
@pytest.mark.parametrize("width", [None, 60])
def test__output_in_pieces__is_the_same_as_in_one(
    monkeypatch: pytest.MonkeyPatch, form: OutputFormat, count: int, width: int | None
) -> None:
    monkeypatch.setattr(views, "EVENTS_PER_PIECE", 3)
    reasons = ["", "a\nb\n", "漢字" * 9, '},\n "x"]', "\u2028", "yes", "long " * 20]
    found = [
        HostEvent(host="a1" * (at % 2), event=replace(EVENT, at=at, subject="W" * at + "/1", reason=reason, pid=9**at))
        for at, reason in enumerate(reasons[:count])
    ]
    whole = render_listing(build_host_events_listing(found, cluster="a]"), form, width=width, has_colours=True)
    assert "\n".join(render_host_events(found, form, cluster="a]", width=width, has_colours=True)) == whole
