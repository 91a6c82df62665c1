"""Group members on a drained host."""

from __future__ import annotations

from dataclasses import replace

from unit.core.peers.peers_host import Process
from unit.core.peers.peers_world import World

from quaestor_actors.core.peers.session_state import PeerUpdated


def drain(world: World, *members: Process, is_drained: bool = True) -> None:
    for each in members:
        each.send(PeerUpdated(number=each.connection, peer=replace(each.peer(), is_drained=is_drained)))
    world.run(3.0)


def test__drained_members__lead_only_while_no_other_member_can() -> None:
    world = World()
    drained = [world.start(world.hosts[0], identifier) for identifier in "ab"]
    world.run(0.5)
    term = world.leader()
    drain(world, *drained)
    assert world.leader() == term
    other = world.start(world.hosts[1], "c")
    world.run(3.0)
    assert world.believing() == [other]
    term = world.leader()
    world.hosts[1].hand_over("")
    world.run(3.0)
    assert world.leader() == term
    other.kill()
    world.run(3.0)
    assert world.believing()[0] in drained


def test__shared_port__is_out_of_discovery_while_its_members_are_drained() -> None:
    world = World()
    members = [world.start(world.hosts[0], identifier, port=80) for identifier in "ab"]
    world.run(0.5)
    for is_drained in (True, False):
        drain(world, *members, is_drained=is_drained)
        assert any(key.startswith("services/") for key in world.store.entries) is not is_drained
