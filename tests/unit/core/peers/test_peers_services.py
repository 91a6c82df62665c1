"""The locations of members for the balancer: they are in etcd as long as a member serves there."""

from __future__ import annotations

from unit.core.peers.peers_world import World


def located(world: World) -> list[int]:
    """Return the ports that are registered."""
    return [int(key.split("/")[-2]) for key in world.store.entries if key.startswith("services/")]


def test__location__vanishes_with_the_last_of_the_processes_that_share_its_port() -> None:
    world = World()
    members = [world.start(world.hosts[0], identifier, port=80) for identifier in "abc"]
    world.run(0.5)
    for member in members:
        assert located(world) == [80]
        member.kill()
        world.run(0.1)
    assert located(world) == []


def test__location__of_a_process_that_ended_without_etcd_goes_to_the_next_one_on_its_port() -> None:
    for seed in range(10):
        world = World(seed=seed)
        first = world.start(world.hosts[0], "first", port=80)
        world.run(0.5)
        world.lose_store(2.0)
        first.kill()
        world.start(world.hosts[0], "second", port=80)
        world.run(10.0)
        assert located(world) == [80]
        world.check_served()


def test__location__of_a_member_of_the_daemon_before_vanishes_with_it() -> None:
    world = World()
    member = world.start(world.hosts[0], "a")
    world.run(0.5)
    world.hosts[0].kill_daemon()
    member.kill()
    world.run(2.0)
    assert located(world) == []
