"""Commands for members whose supervisor ends before it has carried them out."""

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
