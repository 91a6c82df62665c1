"""The root's reply about a signal that it cannot deliver."""

from __future__ import annotations

from collections.abc import Callable

from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.operator import SignalReply, SignalRequest

Start = Callable[..., SimpleTree]


def ask(tree: SimpleTree, *members: str, name: str = "SIGCONT") -> None:
    tree.send(tree.root, SignalRequest(request_id="signal", signal=name, members=members, by="ann"))
    tree.settle()


def read_results(tree: SimpleTree) -> list[tuple[str, str]]:
    (reply,) = (each for each in tree.heard if isinstance(each, SignalReply))
    return [(each.outcome.value, each.reason) for each in reply.results]


def test__members_that_are_gone__each_has_its_result(start: Start) -> None:
    tree = start(agent())
    ask(tree, "Worker/9", "Gone/1")
    assert read_results(tree) == [("not_sent", "it was removed"), ("not_sent", "its supervisor does not run now")]


def test__signal_that_this_host_lacks__is_not_sent(start: Start) -> None:
    tree = start(agent())
    ask(tree, "Worker/1", name="SIGINFO")
    assert read_results(tree) == [("not_sent", "its host has no SIGINFO")]
