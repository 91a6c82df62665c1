"""A supervisor that looks for its members finds other processes with similar tags."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.simple_tree import SimpleTree, agent

Start = Callable[..., SimpleTree]


def test__member_was_started_twice__one_is_left(start: Start) -> None:
    tree = start(agent(count=1))
    member = tree.member("Worker/1")
    second = tree.processes.start(member.name, port=6000, tag=member.tag.replace(" 1 5001", " 2 6000"))
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    assert (member.is_alive, second.is_alive) == (True, False)


@pytest.mark.parametrize(
    "rest", ["", "Worker/1", "Worker/1 x 5001", "Worker/1 2 ", "Worker 2 5001", "Worker/1 -2 5001"]
)
def test__nonsense_in_an_environment__is_nobody_s_mark(start: Start, rest: str) -> None:
    tree = start(agent(count=1))
    before = tree.pids
    stranger = tree.processes.start("stranger", tag=f"{tree.directory}/agents/Worker.json {rest}")
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    assert (tree.pids, tree.states) == (before, {"Worker/1": "serving"})
    assert not tree.bystander.crashes
    assert not stranger.signals
