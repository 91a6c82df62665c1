"""The registry shares a process with the agents' supervisors."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.registry import AnnounceRegistrations
from quaestor_actors.actors.messages.supervision import ActorReady
from quaestor_actors.actors.messages.view import ActorView

Start = Callable[..., SimpleTree]


def shown(tree: SimpleTree) -> dict[str, ActorView]:
    return {each.name: each for each in tree.status().actors}


def crash_registry(tree: SimpleTree) -> None:
    broken = AnnounceRegistrations(owner="Worker", connection=9, registrations=None)  # type: ignore[arg-type]  # as a bug would
    tree.send(tree.address_of("registry"), broken)


def test__exception_in_the_registry__it_alone_is_replaced_and_clients_notice_nothing(start: Start) -> None:
    tree = start(agent())
    before = tree.discoverable
    crash_registry(tree)
    while tree.step():
        assert tree.discoverable == before
    tree.pass_time(1.0)
    found = shown(tree)
    assert {name: found[name].restarts for name in ("registry", "agents", "agent/Worker")} == {
        "registry": 1,
        "agents": 0,
        "agent/Worker": 0,
    }
    assert tree.discoverable == before


def test__agent_is_removed_while_the_registry_starts__it_is_awaited_no_longer(start: Start) -> None:
    tree = start(agent())
    tree.fates[ActorReady] = "held"
    crash_registry(tree)
    tree.settle()
    tree.reload(replace(tree.spec, agents=()))
    tree.pass_time(1.0)
    assert "agent/Worker" not in shown(tree)
    tree.release_held()
    tree.pass_time(1.0)
    assert tree.discoverable == {}
