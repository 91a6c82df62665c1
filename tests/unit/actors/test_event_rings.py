"""The events that supervisors record: every change once, even if an actor ends meanwhile."""

from __future__ import annotations

import logging
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.simple_tree import SimpleTree, agent, cluster
from testbed.event_rings import events_in

from quaestor_actors.actors.event_ring import MAX_PENDING_EVENTS, EventRecorder
from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.view import ActorView
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.restart import Intensity
from quaestor_actors.core.spec import RestartSpec
from quaestor_actors.daemon.root.events import derive_actor_events

Start = Callable[..., SimpleTree]
Row = tuple[str, str | None, str, str]


def recorded(tree: SimpleTree, ring: str) -> list[Row]:
    """Return the events of a ring: subject, before, after, reason."""
    events = events_in(tree.directory / "logs" / f"{ring}.events")
    return [(event.subject, event.before, event.after, event.reason) for event in events]


def test__killed_member__is_recorded_with_the_reason_and_its_new_process(start: Start) -> None:
    tree = start(agent(count=1), seed=2)
    before = recorded(tree, "Worker")
    assert before == [
        ("Worker/1", None, "starting", "cluster start"),
        ("Worker", "waiting", "running", "every condition is met"),
        ("Worker/1", "starting", "serving", "cluster start"),
    ]
    tree.processes.exit(tree.member("Worker/1"), code=3)
    tree.settle()
    reason = "exited with code 3; restarted"
    assert recorded(tree, "Worker")[3:] == [
        ("Worker/1", "serving", "starting", reason),
        ("Worker/1", "starting", "serving", reason),
    ]
    last = events_in(tree.directory / "logs" / "Worker.events")[-1]
    assert (last.pid, last.incarnation, last.restarts) == (tree.pids["Worker/1"], 2, 1)


def test__killed_agent_supervisor__its_successor_repeats_no_event(start: Start) -> None:
    tree = start(agent())
    before = recorded(tree, "Worker")
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    assert recorded(tree, "Worker") == before
    ours = [each for each in recorded(tree, "cluster") if each[0].startswith("agent")]
    reason = "its process ended unexpectedly; restarted"
    assert ours == [("agents", "running", "starting", reason), ("agents", "starting", "running", reason)]


def test__killed_root__its_successor_continues_the_same_rings(start: Start) -> None:
    tree = start(agent())
    members = recorded(tree, "Worker")
    tree.kill("root")
    tree.pass_time(5.0)
    assert recorded(tree, "Worker") == members
    assert [each for each in recorded(tree, "cluster") if each[0] == "hello"] == [
        ("hello", None, "running", "launched"),
        ("hello", None, "running", "every actor was started again (tree number 2)"),
    ]


def test__cluster_that_stops__records_it_last(start: Start) -> None:
    tree = start(agent(count=1))
    tree.stop()
    tree.pass_time(60.0)
    tree.stop(force=True)
    assert [each[2] for each in recorded(tree, "Worker")][-1] == "stopped"
    assert [each for each in recorded(tree, "cluster") if each[0] == "hello"][1:] == [
        ("hello", "running", "stopping", "as commanded"),
        ("hello", "stopping", "stopped", "every actor has stopped"),
    ]


def test__locations_and_reloads__are_recorded(start: Start) -> None:
    tree = start(agent(count=1))
    assert ("Worker at localhost:5001", None, "offered", "handed out to clients") in recorded(tree, "cluster")
    tree.reload(cluster(agent(count=2)))
    assert ("hello", None, "changed", "start    Worker/2: added; processCount: 1 -> 2") in recorded(tree, "cluster")


def test__rings_cannot_be_written__members_keep_running_and_it_is_logged_once(
    start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    tree = start(agent())
    shutil.rmtree(tree.directory / "logs")
    with caplog.at_level(logging.ERROR):
        for _ in range(3):
            tree.processes.exit(tree.member("Worker/1"))
            tree.pass_time(5.0)
    assert tree.states == {"Worker/1": "serving", "Worker/2": "serving"}
    logged = [record.getMessage() for record in caplog.records if "cannot write events" in record.getMessage()]
    assert len(logged) == len(set(logged)) > 0


def test__rings_can_be_written_again__no_event_is_missing(start: Start) -> None:
    tree = start(agent(count=1), seed=2)
    shutil.rmtree(tree.directory / "logs")
    tree.processes.exit(tree.member("Worker/1"), code=3)
    tree.pass_time(5.0)
    (tree.directory / "logs").mkdir()
    # Without new events, the next round of the supervisor writes the waiting ones.
    tree.pass_time(30.0)
    reason = "nothing can be written in "
    assert [each[:3] for each in recorded(tree, "Worker")] == [
        ("Worker/1", "serving", "starting"),
        ("Worker/1", "starting", "serving"),
    ]
    assert all(each[3].startswith(reason) for each in recorded(tree, "Worker"))


def test__too_many_events_wait__their_number_is_recorded(start: Start, tmp_path: Path) -> None:
    tree = start(agent(count=1))
    outside = SimpleNamespace(clock=tree.clock.now, boot_clock=tree.clock.now, wall_clock=tree.clock.wall_clock)
    owner = SimpleNamespace(
        log=logging.getLogger("test"),
        identity=SimpleNamespace(name="agent/W"),
        env=outside,
        call_at=lambda *_: None,
    )
    ring = EventRecorder(owner, tmp_path / "later" / "W.events")
    (first, *_) = events_in(tree.directory / "logs" / "Worker.events")
    for number in range(MAX_PENDING_EVENTS + 7):
        ring.write([replace(first, at=float(number))])
    (tmp_path / "later").mkdir()
    tree.pass_time(2.0)
    ring.write([])
    loss, oldest, *others = events_in(tmp_path / "later" / "W.events")
    assert (loss.subject, loss.after, oldest.at, len(others)) == ("agent/W", "events lost", 7.0, MAX_PENDING_EVENTS - 1)
    assert loss.reason.startswith("7 events before this could not be written")
    ring.write([])
    assert len(events_in(tmp_path / "later" / "W.events")) == MAX_PENDING_EVENTS + 1


def test__clock_is_set_while_events_wait__they_are_written_by_the_new_clock(tmp_path: Path) -> None:
    uptime_s, booted_at = 0.0, 0.0
    clocks = SimpleNamespace(
        clock=lambda: uptime_s, boot_clock=lambda: uptime_s, wall_clock=lambda: booted_at + uptime_s
    )
    owner = SimpleNamespace(log=logging.getLogger("test"), env=clocks, call_at=lambda *_: None)
    ring = EventRecorder(owner, tmp_path / "later" / "W.events")
    for step_s in (1000, 9e7, -9e7 - 500, 500):
        uptime_s, booted_at = uptime_s + 10, booted_at + step_s
        ring.write([Event(at=ring.now, kind=EventKind.MEMBER, subject="W/1", before=None, after="failed", reason="")])
    (tmp_path / "later").mkdir()
    uptime_s, booted_at = uptime_s + 10, booted_at + 1000
    ring.write([])
    assert [event.at for event in events_in(tmp_path / "later" / "W.events")] == [2010, 2020, 2030, 2040]


def test__status__shows_the_recent_restarts_and_their_limit(start: Start) -> None:
    tree = start(agent(restart=RestartSpec(intensity=Intensity(limit=7, period_s=60.0))))
    tree.processes.exit(tree.member("Worker/1"))
    tree.settle()
    (shown,) = tree.status().agents
    assert (shown.restart_limit, shown.restart_period_s, len(shown.recent_restarts)) == (7, 60.0, 1)
    assert shown.recent_restarts[0] == pytest.approx(tree.shown("Worker/1").since)


def test__member_that_backs_off__shows_its_deadline_and_its_failures(start: Start) -> None:
    tree = start(agent(count=1))
    for _ in range(2):
        tree.processes.exit(tree.member("Worker/1"))
        tree.settle()
    waiting = tree.shown("Worker/1")
    assert (waiting.state, waiting.failures) == ("backing_off", 2)
    assert waiting.deadline is not None
    assert 0 < waiting.deadline - waiting.since < 1
    tree.command(MemberCommand.STOP, "Worker/1")
    assert tree.shown("Worker/1").deadline is None


def test__actors__only_failures_and_restarts_are_events() -> None:
    before = ActorView(name="registry", parent="root", state="running", reason="", since=0.0, pid=7, restarts=0)

    def events(old: ActorView | None, new: ActorView) -> list[str]:
        return [event.after for event in derive_actor_events({old.name: old} if old else {}, {new.name: new}, at=1.0)]

    assert events(None, replace(before, state="starting")) == []
    assert events(replace(before, state="starting"), before) == []
    assert events(before, replace(before, state="stopping")) == []
    assert events(before, replace(before, state="crashed", reason="ValueError")) == ["crashed"]
    assert events(before, replace(before, state="backing_off")) == ["backing_off"]
    again = replace(before, state="starting", restarts=1)
    assert events(before, again) == ["starting"]
    assert events(again, replace(again, reason="the same", since=9.0)) == []
    assert events(again, replace(again, state="running")) == ["running"]
