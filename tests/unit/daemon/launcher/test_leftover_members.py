"""Members that a tree has left at the end of its cluster; they are real processes."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

import pytest
from testbed.waiting import wait_until

from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, ShutdownAction
from quaestor_actors.daemon.launcher.tree import leftovers

ENDED = AgentSpec(agent_type="a b", executable="/bin/sleep", arguments="1000", shutdown_action=ShutdownAction.KILL)
KEPT = replace(ENDED, agent_type="b", shutdown_action=ShutdownAction.NONE)
SPEC = ClusterSpec(name="small", agents=(ENDED, KEPT))


def started(folder: Path, agent: AgentSpec, number: int = 1) -> WatchedProcess:
    """Start a member as its supervisor does."""
    tag = f"{folder / agent.agent_type}.json {agent.agent_type}/{number} 3 5161"
    return processes.spawn(
        build_launch_spec(agent, number), member=tag, port=5161, environment=os.environ, log_path=folder / "log"
    )


def test__members_that_must_end__are_ended_and_named(tmp_path: Path) -> None:
    elsewhere = tmp_path / "other"
    elsewhere.mkdir()
    first, second, kept = started(tmp_path, ENDED), started(tmp_path, ENDED, 2), started(tmp_path, KEPT)
    foreign = started(elsewhere, ENDED)
    messages: list[str] = []
    assert not leftovers.stop_leftovers(SPEC, tmp_path, say=messages.append)
    assert messages == [
        f"stopping members that have no supervisor: a b/1 (pid {first.process.pid}), a b/2 (pid {second.process.pid})"
    ]
    assert [processes.reap(each).reason for each in (first, second)] == ["killed by SIGTERM"] * 2
    for each in (kept, foreign):
        assert not processes.wait(each, timeout_s=0)
        processes.kill(each)
        processes.reap(each)
    assert not leftovers.stop_leftovers(SPEC, tmp_path, say=messages.append)
    assert len(messages) == 1


def test__members_of_agents_that_are_not_configured__are_found_by_name(tmp_path: Path) -> None:
    first, other = started(tmp_path, ENDED), started(tmp_path, KEPT)
    foreign_mark = processes.spawn(
        build_launch_spec(KEPT, 1),
        member=f"{tmp_path}/nonsense",
        port=5161,
        environment=os.environ,
        log_path=tmp_path / "log",
    )
    assert leftovers.find_unconfigured({"b"}, tmp_path) == {"a b/1": first.process.pid}
    assert leftovers.find_unconfigured({"a b", "b"}, tmp_path) == {}
    for each in (first, other, foreign_mark):
        processes.kill(each)
        processes.reap(each)


def test__member_that_ignores_the_stop_signal__is_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leftovers, "LEFTOVER_GRACE_S", 0.2)
    stubborn = replace(ENDED, executable="/bin/sh", arguments="-c 'trap \"\" TERM; echo; while :; do sleep 1; done'")
    member = started(tmp_path, stubborn)
    wait_until((tmp_path / "log").read_text, what="its trap")
    assert not leftovers.stop_leftovers(SPEC, tmp_path, say=lambda _: None)
    assert processes.reap(member).reason == "killed by SIGKILL"
