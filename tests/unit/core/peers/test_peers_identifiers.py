"""Two processes with one identifier: the one that came first keeps it, as long as it lives."""

from __future__ import annotations

import pytest
from unit.core.peers.peers_world import World


@pytest.fixture
def world() -> World:
    return World()


@pytest.mark.parametrize("host", [0, 1])
def test__identifier_of_a_live_member__is_refused_with_its_host_and_pid(world: World, host: int) -> None:
    first = world.start(world.hosts[0], "a")
    world.run(0.2)
    second = world.start(world.hosts[host], "a")
    world.run(8.0)
    at = f"a1, pid {first.id.pid}"
    assert second.refusals[0] == f"shop has a member a already: {at}; choose another identifier"
    assert world.believing() == [first]
    first.kill()
    world.run(1.5)
    assert world.believing() == [second]


def test__process_that_waits_for_an_identifier_and_ends__changes_nothing(world: World) -> None:
    first = world.start(world.hosts[0], "a")
    world.run(0.2)
    second = world.start(world.hosts[0], "a")
    world.run(0.5)
    second.kill()
    world.run(0.5)
    assert world.believing() == [first]
    world.check_served()


def test__identifier_of_a_member_that_has_just_ended__is_free_at_once(world: World) -> None:
    first = world.start(world.hosts[0], "a")
    world.run(0.2)
    second = world.start(world.hosts[0], "a")
    first.kill()
    world.run(0.1)
    assert (second.refusals, world.believing()) == ([], [second])


def test__identifier_of_a_member_on_a_lost_host__is_free_after_the_lease(world: World) -> None:
    world.start(world.hosts[0], "a")
    world.run(0.2)
    world.hosts[0].cut()
    second = world.start(world.hosts[1], "a")
    world.run(5.5)
    assert (second.refusals, world.believing()) == ([], [second])


def test__member_whose_identifier_was_taken_while_its_host_was_lost__gets_to_know_it(world: World) -> None:
    first = world.start(world.hosts[0], "a")
    world.run(0.2)
    world.hosts[0].cut()
    world.run(6.0)
    second = world.start(world.hosts[1], "a")
    world.run(0.5)
    world.hosts[0].is_cut = False
    world.run(9.0)
    assert first.refusals
    assert world.believing() == [second]


def test__process_that_joins_twice__is_refused_the_second_time(world: World) -> None:
    first = world.start(world.hosts[0], "a")
    world.run(0.2)
    second = world.start(world.hosts[0], "a", process=first.id)
    world.run(2.0)
    assert "which is this process; choose another identifier" in second.refusals[0]
    assert world.believing() == [first]


def test__process_that_connects_again__keeps_its_membership_and_its_term(world: World) -> None:
    first = world.start(world.hosts[0], "a")
    world.run(0.2)
    token, revision = first.token, world.store.revision
    for _ in range(5):
        # The daemon may hear of the new connection before the end of the old one.
        first.lose_connection(first.connection)
        world.run(0.1)
        assert world.believing() == [first]
    assert (first.token, world.store.revision) == (token, revision)
