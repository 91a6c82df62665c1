"""Where the registry runs: beside the agents' supervisors, or in a process of its own where there is an etcd."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.registry import AnnounceRegistrations
from quaestor_actors.actors.messages.view import ActorView
from quaestor_actors.core.spec import StoreSpec

Start = Callable[..., SimpleTree]

STORE = StoreSpec(endpoints=(("etcd", 2379),))


def shown(tree: SimpleTree) -> dict[str, ActorView]:
    return {each.name: each for each in tree.status().actors}


def is_beside_agents(tree: SimpleTree) -> bool:
    return tree.process_of_actor("registry") is tree.process_of_actor("agents")


def test__etcd_added_and_removed__the_registry_moves_and_no_location_is_lost(start: Start) -> None:
    tree = start(agent())
    assert is_beside_agents(tree)
    for stores in ((STORE,), ()):
        tree.reload(replace(tree.spec, stores=stores))
        tree.pass_time(3.0)
        assert is_beside_agents(tree) is (not stores)
        assert sorted(tree.discoverable) == [5001, 5002]


def test__carrier_dies_while_the_registry_moves__there_is_a_registry(start: Start) -> None:
    tree = start(agent())
    tree.reload(replace(tree.spec, stores=(STORE,)))
    tree.kill("agents")
    tree.pass_time(3.0)
    assert shown(tree)["registry"].state == "running"
    assert sorted(tree.discoverable) == [5001, 5002]


def test__exception_in_the_registry__it_alone_is_replaced_and_clients_notice_nothing(start: Start) -> None:
    tree = start(agent())
    before = tree.discoverable
    broken = AnnounceRegistrations(owner="Worker", registry_connection_number=9, registrations=None)  # type: ignore[arg-type]  # as a bug would
    tree.send(tree.address_of("registry"), broken)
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
