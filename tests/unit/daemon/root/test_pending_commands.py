"""Commands for members whose supervisor ends before, or just after, it has carried them out."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.agent import MemberCommand, MemberCommandMessage

Start = Callable[..., SimpleTree]


@pytest.mark.parametrize(
    ("command", "states", "starts"), [(MemberCommand.RESTART, "serving", 2), (MemberCommand.STOP, "stopped", 1)]
)
def test__supervisor_ends_before_a_command__its_successor_carries_it_out(
    start: Start, command: MemberCommand, states: str, starts: int
) -> None:
    tree = start(agent())
    tree.fates[MemberCommandMessage] = "lost"
    tree.command(command, "Worker/1")
    assert tree.states["Worker/1"] == "serving"
    tree.kill("agent/Worker")
    tree.pass_time(5.0)
    assert tree.states == {"Worker/1": states, "Worker/2": "serving"}
    assert [len(tree.starts_of(name)) for name in ("Worker/1", "Worker/2")] == [starts, 1]


@pytest.mark.parametrize("steps", range(8))
def test__supervisor_ends_during_a_restart__the_member_restarts_only_once(start: Start, steps: int) -> None:
    tree = start(agent())
    tree.dies_after = ("agent/Worker", steps)
    tree.command(MemberCommand.RESTART, "Worker/1")
    tree.pass_time(20.0)
    assert tree.states == {"Worker/1": "serving", "Worker/2": "serving"}
    assert len(tree.starts_of("Worker/1")) == 2


def test__command_that_was_carried_out__is_not_sent_to_a_successor(start: Start) -> None:
    tree = start(agent())
    tree.command(MemberCommand.START, "Worker/1")
    tree.command(MemberCommand.STOP, "Worker/1")
    tree.command(MemberCommand.START, "Worker/1")
    tree.kill("agent/Worker")
    tree.pass_time(5.0)
    assert len(tree.starts_of("Worker/1")) == 2
