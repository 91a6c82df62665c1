"""The effects of commands and configurations from operators."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.launcher import SpecReloaded
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.spec import StopSpec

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


def test__stop__lets_members_finish_their_requests(start: Start) -> None:
    tree = start(agent(stop=StopSpec(drain_s=100.0)), shutdown_deadline_s=1.0)
    tree.world.busy.update(process.start_ticks for process in tree.spawned)
    tree.stop()
    tree.pass_time(99.0)
    assert [process.signals for process in tree.spawned] == [[], []]
    assert not tree.has_stopped
    tree.pass_time(2.0)
    assert tree.has_stopped


def test__changed_health_checks__apply_to_running_members(start: Start) -> None:
    spec = agent()
    tree = start(spec)
    tree.reload(replace(tree.spec, agents=(replace(spec, probe=ProbeSpec(interval_s=2.0, timeout_s=1.0)),)))
    hung = tree.member("Worker/1")
    tree.hang(hung)
    tree.pass_time(3.0)
    assert not hung.is_alive
