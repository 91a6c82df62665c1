"""An operator's signal reaches a member at most once, and the reply says truthfully whether it did."""

from __future__ import annotations

import signal
from collections.abc import Callable

from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.signals import SignalReply, SignalRequest
from quaestor_actors.core.member import Health

Start = Callable[..., SimpleTree]


def ask(tree: SimpleTree, *members: str, name: str = "SIGCONT") -> None:
    tree.send(tree.root, SignalRequest(request_id="signal", signal=name, members=members, by="ann"))
    tree.settle()


def read_results(tree: SimpleTree) -> list[tuple[str, str]]:
    (reply,) = (each for each in tree.heard if isinstance(each, SignalReply))
    return [(each.outcome.value, each.reason) for each in reply.results]


def test__members_of_several_agents__each_has_its_result(start: Start) -> None:
    tree = start(agent(count=3), agent("Other", count=1, first_port=6001))
    tree.command(MemberCommand.STOP, "Worker/3")
    tree.pass_time(60.0)
    ask(tree, "Worker/1", "Other/1", "Worker/3", "Worker/9", "Gone/1")
    assert read_results(tree) == [
        ("sent", ""),
        ("sent", ""),
        ("not_sent", "it has no process (stopped)"),
        ("not_sent", "it was removed"),
        ("not_sent", "its supervisor does not run now"),
    ]
    got = {name: process.signals for name, (process,) in tree.members.items()}
    assert got == {"Worker/1": [signal.SIGCONT], "Worker/2": [], "Other/1": [signal.SIGCONT]}


def test__signal_that_this_host_lacks__is_not_sent(start: Start) -> None:
    tree = start(agent())
    ask(tree, "Worker/1", name="SIGINFO")
    assert read_results(tree) == [("not_sent", "its host has no SIGINFO")]


def test__supervisor_that_hangs__sends_no_signal_after_the_reply(start: Start) -> None:
    tree = start(agent())
    tree.hang(carrier := tree.process_of_actor("agents"))
    ask(tree, "Worker/1")
    tree.pass_time(2.1)
    assert read_results(tree) == [("unknown", "its supervisor does not answer within 2 s")]
    tree.go_on(carrier)
    tree.pass_time(1.0)
    assert (carrier.is_alive, tree.member("Worker/1").signals) == (True, [])


def test__supervisor_that_dies__its_successor_is_not_asked(start: Start) -> None:
    tree = start(agent())
    tree.hang(tree.process_of_actor("agents"))
    ask(tree, "Worker/1")
    tree.kill("agents")
    tree.pass_time(10.0)
    assert [outcome for outcome, _ in read_results(tree)] == ["unknown"]
    assert tree.member("Worker/1").signals == []


def test__member_with_a_successor__only_its_own_process_gets_it(start: Start) -> None:
    tree = start(agent(count=1, ports=()))
    old = tree.member("Worker/1")
    tree.world.usual_health, tree.world.healths[old.start_ticks] = Health.UNREACHABLE, Health.SERVING
    tree.bystander.has_changed = True
    tree.command(MemberCommand.RESTART_ROLLING, "Worker")
    _, new = tree.members["Worker/1"]
    ask(tree, "Worker/1")
    assert read_results(tree) == [("sent", f"its successor (pid {new.pid}) did not get it")]
    assert (old.signals, new.signals) == ([signal.SIGCONT], [])
