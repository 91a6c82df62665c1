"""The ring of events on disk."""

from __future__ import annotations

import json
import os
import resource
import stat
import time
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from testbed.event_rings import added_events, events_in

from quaestor_actors.adapters.records.event_log import (
    EventLog,
    EventLogReader,
    build_older_log_path,
    list_logs_written_since,
)
from quaestor_actors.core.event import Event, EventKind, encode_event

EVENT = Event(at=1.0, kind=EventKind.MEMBER, subject="W/1", before=None, after="starting", reason="cluster start")


def _line_bytes() -> int:
    with TemporaryDirectory() as folder:
        path = Path(folder) / "one"
        EventLog(path).append([EVENT])
        return path.stat().st_size


LINE_BYTES = _line_bytes()


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "W.events"


def numbered(first: int, last: int) -> list[Event]:
    return [replace(EVENT, at=float(number)) for number in range(first, last + 1)]


def test__events__are_read_in_order_and_the_file_is_private(path: Path) -> None:
    log = EventLog(path)
    log.append(numbered(1, 2))
    log.append(numbered(3, 3))
    assert events_in(path) == numbered(1, 3)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test__successor__continues_the_ring(path: Path) -> None:
    EventLog(path).append(numbered(1, 1))
    EventLog(path).append(numbered(2, 2))
    assert events_in(path) == numbered(1, 2)


def test__full_ring__drops_only_the_oldest_events(path: Path) -> None:
    log = EventLog(path, max_bytes=3 * LINE_BYTES)
    for event in numbered(1, 8):
        log.append([event])
    assert events_in(path) == numbered(4, 8)
    assert path.stat().st_size + build_older_log_path(path).stat().st_size <= 6 * LINE_BYTES


def test__damaged_lines__are_skipped(path: Path) -> None:
    EventLog(path).append(numbered(1, 1))
    with path.open("ab") as file:
        file.write(b'{"at":2.0,"kind":"memb\n\xff\xfe\n[]\n')
    EventLog(path).append(numbered(3, 3))
    assert [event.at for event in events_in(path)] == [1.0, 3.0]


@pytest.mark.parametrize("torn", [b'{"at":2.0,"kind":"memb', bytes(100)])
def test__line_cut_by_a_loss_of_power__does_not_damage_the_next_one(path: Path, torn: bytes) -> None:
    EventLog(path).append(numbered(1, 1))
    with path.open("ab") as file:
        file.write(torn)
    EventLog(path).append(numbered(3, 3))
    assert events_in(path) == [*numbered(1, 1), *numbered(3, 3)]


def test__missing_ring__has_no_events(path: Path) -> None:
    assert events_in(path) == []


def test__link_in_place_of_the_ring__is_not_followed(path: Path, tmp_path: Path) -> None:
    victim = tmp_path / "victim"
    victim.write_text("precious")
    path.symlink_to(victim)
    with pytest.raises(OSError, match="symbolic links"):
        EventLog(path).append(numbered(1, 1))
    assert victim.read_text() == "precious"


@pytest.mark.parametrize(("kept", "last"), [(0, 3), (0, 4), (0, 6), (1, 2)])
def test__follower__sees_each_event_once_after_a_truncation(path: Path, kept: int, last: int) -> None:
    log, follower = EventLog(path), EventLogReader(path)
    log.append(numbered(1, 2))
    assert added_events(follower) == numbered(1, 2)
    os.truncate(path, kept * LINE_BYTES)
    for events in (numbered(3, last), numbered(7, 7)):
        log.append(events)
        assert added_events(follower) == events


def test__follower__sees_each_event_once_through_rotations(path: Path) -> None:
    log, follower = EventLog(path, max_bytes=3 * LINE_BYTES), EventLogReader(path)
    assert added_events(follower) == []
    seen: list[Event] = []
    for event in numbered(1, 20):
        log.append([event])
        # Sometimes two events are added between two calls.
        if event.at % 3:
            seen += added_events(follower)
    assert [*seen, *added_events(follower)] == numbered(1, 20)


def test__follower__begins_with_the_older_file(path: Path) -> None:
    log = EventLog(path, max_bytes=3 * LINE_BYTES)
    for event in numbered(1, 5):
        log.append([event])
    assert added_events(EventLogReader(path)) == numbered(1, 5)


def test__follower__waits_for_the_end_of_a_line(path: Path) -> None:
    follower = EventLogReader(path)
    EventLog(path).append(numbered(1, 1))
    whole = json.dumps(encode_event(numbered(2, 2)[0])).encode()
    with path.open("ab") as file:
        file.write(whole[:20])
        file.flush()
        assert added_events(follower) == numbered(1, 1)
        file.write(whole[20:] + b"\n")
    assert added_events(follower) == numbered(2, 2)


@pytest.mark.parametrize("step_s", [-3600.0, 3600.0])
def test__changed_wall_clock__times_follow_the_present_clock(
    path: Path, monkeypatch: pytest.MonkeyPatch, step_s: float
) -> None:
    before = time.time()
    EventLog(path).append([replace(EVENT, at=before)])
    right = time.time
    monkeypatch.setattr(time, "time", lambda: right() + step_s)
    EventLog(path).append([replace(EVENT, at=before + step_s + 1)])
    assert [event.at for event in events_in(path)] == [before + step_s, before + step_s + 1]


def test__clock_was_wrong_when_a_file_was_written__its_events_still_count(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    right, now = time.time, time.time()
    with monkeypatch.context() as wrong:
        wrong.setattr(time, "time", lambda: right() - 3600.0)
        EventLog(path).append([replace(EVENT, at=now - 3600.0)])
    os.utime(path, (now - 3600.0, now - 3600.0))
    assert list_logs_written_since(path.parent, now - 60.0) == [path]
    assert list_logs_written_since(path.parent, now + 60.0) == []


def test__event_of_another_boot_or_of_an_older_version__keeps_its_written_time(path: Path) -> None:
    EventLog(path).append([EVENT])
    written = json.loads(path.read_bytes())
    older = {name: value for name, value in written.items() if name not in {"boot", "booted"}}
    documents = [{**written, "boot": "another"}, {**written, "boot": "another", "booted": 5.0}, older]
    path.write_text("".join(json.dumps(document) + "\n" for document in documents))
    assert events_in(path) == [EVENT] * 3


def test__without_room_for_all_events__none_is_written(path: Path) -> None:
    EventLog(path).append(numbered(1, 1))
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (LINE_BYTES + LINE_BYTES // 2, before[1]))
    try:
        with pytest.raises(OSError, match="No space left"):
            EventLog(path).append(numbered(2, 2))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    EventLog(path).append(numbered(3, 3))
    assert events_in(path) == [*numbered(1, 1), *numbered(3, 3)]
