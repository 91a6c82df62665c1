"""Replies with the events and the output of a host: only of its cluster, and no more than a page."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path

import pytest

from quaestor_actors.actors.hosts.record_replies import MAX_REPLY_PAGE_BYTES, answer_request
from quaestor_actors.actors.messages.records import EventsReply, EventsRequest, MemberOutput, OutputReply, OutputRequest
from quaestor_actors.adapters.output.rotation import rotate
from quaestor_actors.adapters.records.event_log import EventLog
from quaestor_actors.core.event import Event, EventKind

EVENT = Event(at=1.0, kind=EventKind.MEMBER, subject="W/1", before=None, after="starting", reason="cluster start")


def events(directory: Path, *selectors: str, page_bytes: int = MAX_REPLY_PAGE_BYTES, **more: object) -> EventsReply:
    request = EventsRequest(request_id="7", selectors=selectors, **more)  # type: ignore[arg-type]  # the fields' types are mixed
    reply = answer_request(directory, request, page_bytes=page_bytes)
    assert isinstance(reply, EventsReply)
    assert reply.request_id == "7"
    return reply


def outputs(directory: Path, *selectors: str, page_bytes: int = MAX_REPLY_PAGE_BYTES, **more: object) -> OutputReply:
    request = OutputRequest(request_id="7", selectors=selectors, **more)  # type: ignore[arg-type]  # the fields' types are mixed
    reply = answer_request(directory, request, page_bytes=page_bytes)
    assert isinstance(reply, OutputReply)
    return reply


def only(reply: OutputReply) -> MemberOutput:
    (output,) = reply.outputs
    return output


@pytest.fixture
def busy(tmp_path: Path) -> Path:
    """Return a directory with 100 events of W, and one of V."""
    EventLog(tmp_path / "W.events").append(replace(EVENT, at=float(at)) for at in range(100))
    EventLog(tmp_path / "V.events").append([replace(EVENT, at=50.5, subject="V/1")])
    return tmp_path


@pytest.mark.parametrize("ahead_s", [-3600.0, 3600.0])
def test__events__have_times_of_the_asking_machine_s_clock(tmp_path: Path, ahead_s: float) -> None:
    now = time.time()
    EventLog(tmp_path / "W.events").append(replace(EVENT, at=now - age_s) for age_s in (600, 5))
    reply = events(tmp_path, since=now + ahead_s - 60, asked_at=now + ahead_s)
    assert [event.at for event in reply.events] == [now - 5 + ahead_s]


def test__follower_of_events__gets_few_and_all_of_them(tmp_path: Path) -> None:
    now = time.time()
    EventLog(tmp_path / "W.events").append(replace(EVENT, at=now - age_s) for age_s in range(2000, 0, -1))
    reply = events(tmp_path, since=now - 2.5, page_bytes=10_000)
    assert ([event.at for event in reply.events], reply.is_cut) == ([now - 2, now - 1], False)


def test__events__newest_in_order(busy: Path) -> None:
    reply = events(busy, count=3)
    assert ([event.at for event in reply.events], reply.is_cut) == ([97, 98, 99], False)
    reply = events(busy, "V", since=10.0)
    assert ([event.at for event in reply.events], reply.is_cut) == ([50.5], False)


def test__events__of_one_page__are_marked_as_cut(busy: Path) -> None:
    size = (busy / "W.events").stat().st_size // 100
    reply = events(busy, page_bytes=20 * size)
    assert reply.is_cut
    assert len(reply.events) < 20
    assert reply.events[-1].at == 99
    assert not events(busy, "V", page_bytes=20 * size).is_cut
    assert not events(busy, page_bytes=20 * size, since=95.0).is_cut
    assert not events(busy, page_bytes=20 * size, count=2).is_cut


def test__output__last_lines_and_then_only_new_ones(tmp_path: Path) -> None:
    path = tmp_path / "W-1.log"
    path.write_text("one\ntwo\nthree\n")
    before = only(outputs(tmp_path, "W/1", count=2))
    assert (before.lines, before.is_cut) == ((b"two", b"three"), False)
    with path.open("a") as file:
        file.write("four\nfi")
    after = only(outputs(tmp_path, "W/1", positions=(("W/1", before.position),)))
    assert after.lines == (b"four",)
    with path.open("a") as file:
        file.write("ve\n")
    assert only(outputs(tmp_path, "W/1", positions=(("W/1", after.position),))).lines == (b"five",)


@pytest.mark.parametrize("text", ["x" * 99 + "\n", "x" * 9_999 + "\n"])
def test__output__of_one_page__is_marked_as_cut(tmp_path: Path, text: str) -> None:
    (tmp_path / "W-1.log").write_text(text * 1000)
    (tmp_path / "W-1.log.1").write_text(text * 1000)
    found = only(outputs(tmp_path, "W/1", page_bytes=1000))
    assert found.is_cut
    assert 0 < sum(map(len, found.lines)) <= 1000


@pytest.mark.parametrize("text", ["../secret/1", "secret", "/etc/passwd", "W/../../1", "system", ""])
def test__output__only_of_members(tmp_path: Path, text: str) -> None:
    directory = tmp_path / "logs"
    directory.mkdir()
    for name in ("secret-1.log", "logs/W-1.log", "logs/system.log"):
        (tmp_path / name).write_text("what is in it\n")
    reply = outputs(directory, text)
    assert (reply.outputs, reply.unknown) == ((), (text,))


def start_following(directory: Path, members: int) -> OutputReply:
    for number in range(1, members + 1):
        (directory / f"W-{number}.log").touch()
    return outputs(directory, "W")


def next_page(directory: Path, before: OutputReply) -> OutputReply:
    positions = tuple((each.member, each.position) for each in before.outputs)
    return outputs(directory, "W", positions=positions, is_paged=True, page_bytes=4000)


def test__follower__gets_whole_lines_of_bursts_page_by_page_and_through_a_rotation(tmp_path: Path) -> None:
    reply = start_following(tmp_path, 20)
    burst = [b"%d " % number + b"x" * (3000 if number == 7 else 90) for number in range(200)]
    for number in (1, 20):
        (tmp_path / f"W-{number}.log").write_bytes(b"\n".join(burst) + b"\n")
    found: dict[str, list[bytes]] = {}
    for page in range(100):
        reply = next_page(tmp_path, reply)
        assert sum(len(line) for each in reply.outputs for line in each.lines) < 8000
        for each in reply.outputs:
            found.setdefault(each.member, []).extend(each.lines)
        if page == 2:
            rotate(tmp_path / "W-1.log", max_bytes=1, files=2)
        if not any(each.has_unread_output for each in reply.outputs):
            break
    assert {member: lines for member, lines in found.items() if lines} == {"W/1": burst, "W/20": burst}
    assert page < 40


def test__follower__whose_lines_were_rotated_away__gets_a_gap(tmp_path: Path) -> None:
    (tmp_path / "W-1.log.1").touch()
    with (tmp_path / "W-1.log.1").open():  # No other file gets its inode.
        reply = start_following(tmp_path, 1)
        for _ in range(3):
            (tmp_path / "W-1.log").write_text("line\n")
            rotate(tmp_path / "W-1.log", max_bytes=1, files=2)
        assert only(next_page(tmp_path, reply)).gaps == (("rotation", None, ""),)


def test__output__names_a_rotated_file_that_is_not_read(tmp_path: Path) -> None:
    (tmp_path / "W-1.log.1.gz").write_text("x")
    assert [name for _, _, name in only(start_following(tmp_path, 1)).gaps] == ["W-1.log.1.gz"]
