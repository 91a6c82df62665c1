"""Suspended members react to the polite signal only after SIGCONT."""

from __future__ import annotations

import signal
from collections.abc import Callable

from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.agent import MemberCommand

Start = Callable[..., SimpleTree]


def test__suspended_member_is_stopped__goes_on_and_ends_in_order(start: Start) -> None:
    tree = start(agent(count=1))
    member = tree.member("Worker/1")
    member.code_when_asked = 0
    tree.hang(member)
    tree.command(MemberCommand.STOP, "Worker/1")
    assert member.signals == [signal.SIGSTOP, signal.SIGTERM, signal.SIGCONT]
    assert tree.shown("Worker/1").state == "stopped"
    assert "exited with code 0" in tree.shown("Worker/1").reason


def test__member_that_runs__hears_the_polite_signal_alone(start: Start) -> None:
    tree = start(agent(count=1))
    member = tree.member("Worker/1")
    tree.command(MemberCommand.STOP, "Worker/1")
    assert signal.SIGCONT not in member.signals
