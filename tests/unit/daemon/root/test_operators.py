"""The root checks commands and configurations again, whoever has sent them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.launcher import SpecReloaded

Start = Callable[..., SimpleTree]


def test__unknown_selector__the_command_is_not_carried_out(start: Start) -> None:
    tree = start(agent())
    before = tree.pids
    tree.command(MemberCommand.RESTART, "Worker/1", "Nobody")
    tree.pass_time(60.0)
    assert tree.pids == before


def test__refused_configuration__does_not_take_effect(start: Start) -> None:
    tree = start(agent(), digest="old")
    tree.reload(replace(tree.spec, name="other", digest="new"))
    assert [message.plan.refusal is None for message in tree.heard if isinstance(message, SpecReloaded)] == [False]
    assert tree.status().configuration == "old"
