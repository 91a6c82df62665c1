"""The takeover of floating members when hosts are lost, cut off, paused or leaving."""

from __future__ import annotations

import pytest
from support.profiles import seeds
from support.simulated_etcd import SERVERS
from unit.core.coordination_host import ENDED_S, RPC_S, START_S, STOP_S, Machine
from unit.core.coordination_world import CLUSTER, World

from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.spec import Floating, Slot

WORKERS = Floating(agent="Worker", count=3)
SLOWEST_HOST = (0.99, 0.99, 0.99)
FASTEST_STORE = 1.01
TICK_S = 0.01


@pytest.fixture(params=seeds(3))
def seed(request: pytest.FixtureRequest) -> int:
    return int(request.param)


def started(*floating: Floating, seed: int, ttl_s: float = 10.0) -> World:
    """Return hosts with slow clocks and a store with a fast clock, with one member on each host."""
    world = World(seed=seed, ttl_s=ttl_s, rates=SLOWEST_HOST, store_rate=FASTEST_STORE)
    world.run(0.5)
    world.scale(*floating)
    world.run(2.0)
    world.check_served()
    return world


def coordinator(world: World) -> Machine:
    return world.machines[world.store.entries[cluster_keys.build_coordinator_key(CLUSTER)].value]


def host_of(world: World, number: int) -> Machine:
    return world.machines[world.served()[Slot("Worker", number)][0]]


def copies_at_once(world: World, slot: Slot) -> int:
    return sum(process.slot == slot for machine in world.machines.values() for process in machine.executing())


def test__lost_coordinator__is_replaced_and_no_other_member_moves(seed: int) -> None:
    world = started(WORKERS, seed=seed)
    lost = coordinator(world)
    places = {slot: hosts for slot, hosts in world.served().items() if hosts != [lost.name]}
    lost.halt()
    world.run(10.0 + 1.0)
    assert coordinator(world) is not lost
    world.run(START_S)
    world.check_served()
    assert world.moves == 1
    assert places.items() <= world.served().items()


def test__host_that_returns__gets_nothing_back(seed: int) -> None:
    world = started(WORKERS, seed=seed)
    host_of(world, 2).halt()
    world.run(10.0 + 1.0 + START_S)
    world.check_served()
    served, moves = world.served(), world.moves
    world.heal()
    world.run(20.0)
    world.check_served()
    assert (world.served(), world.moves) == (served, moves)


def test__leaving_host__its_members_run_elsewhere_when_they_have_stopped(seed: int) -> None:
    world = started(WORKERS, seed=seed)
    leaving = coordinator(world)
    slot = next(slot for slot, hosts in world.served().items() if hosts == [leaving.name])
    leaving.leave()
    world.run(STOP_S + 1.0)
    assert copies_at_once(world, slot) == 1
    assert not leaving.executing()
    assert leaving.state.lease_with_expiry is None
    world.run(START_S)
    world.check_served()
    assert world.moves == 1


@pytest.mark.parametrize("ttl_s", [2.0, 5.0, 10.0])
def test__host_that_is_cut_off__kills_its_member_before_another_host_can_start_it(seed: int, ttl_s: float) -> None:
    world = started(WORKERS, seed=seed, ttl_s=ttl_s)
    cut = host_of(world, 2)
    cut.is_cut = True
    cut.break_watch()
    numbers = []
    for _ in range(int((ttl_s + 1.0 + START_S) / TICK_S)):
        world.run(TICK_S)
        numbers.append(copies_at_once(world, Slot("Worker", 2)))
    # In between, no host ran it.
    assert numbers.index(0) < len(numbers) - numbers[::-1].index(0) < len(numbers)
    assert max(numbers) == 1
    assert host_of(world, 2) is not cut
    moves = world.moves
    world.heal()
    world.converge()
    assert world.moves == moves == 1


def test__paused_host__runs_members_of_others_only_until_the_kill(seed: int) -> None:
    world = started(WORKERS, seed=seed)
    paused, slot = host_of(world, 2), Slot("Worker", 2)
    paused.pause()
    world.run(60.0)
    world.check_served()
    paused.resume()
    assert copies_at_once(world, slot) == 2
    world.run(ENDED_S)
    assert copies_at_once(world, slot) == 1
    world.converge()
    assert world.moves == 1


def test__host_that_was_paused_for_less_than_its_lease__keeps_its_members(seed: int) -> None:
    world = started(WORKERS, seed=seed)
    paused = host_of(world, 2)
    before = paused.executing()
    paused.pause()
    world.run(7.0)
    paused.resume()
    world.converge()
    assert paused.executing() == before
    assert world.moves == 0


def test__outage_shorter_than_the_lease__changes_nothing(seed: int) -> None:
    world = started(WORKERS, seed=seed)
    before = [machine.executing() for machine in world.machines.values()]
    world.store.is_away = True
    world.break_watches()
    world.run(7.0)
    world.heal()
    world.converge()
    assert [machine.executing() for machine in world.machines.values()] == before
    assert world.moves == 0


def test__long_outage__all_members_end_and_start_again_where_they_were(seed: int) -> None:
    world = started(WORKERS, seed=seed)
    served = world.served()
    world.store.is_away = True
    world.break_watches()
    world.run(30.0)
    assert not any(machine.executing() for machine in world.machines.values())
    world.heal()
    world.run(RPC_S + START_S + 1.0)
    assert world.served() == served
    world.converge()
    assert world.moves == 0


def test__wiped_store__has_the_same_content_again_soon(seed: int) -> None:
    world = started(WORKERS, seed=seed)
    world.wipe()
    world.converge()


@pytest.mark.parametrize("with_tree", [False, True])
def test__dead_coordinator_actor__its_successor_keeps_the_running_members(seed: int, *, with_tree: bool) -> None:
    world = started(WORKERS, seed=seed)
    before = [machine.executing() for machine in world.machines.values()]
    for machine in world.machines.values():
        machine.lose_actor(keeps_file=True, with_tree=with_tree)
    world.converge()
    assert [machine.executing() for machine in world.machines.values()] == before
    assert world.moves == 0


def test__changed_count__no_remaining_member_moves(seed: int) -> None:
    world = started(WORKERS, seed=seed)
    before = [machine.executing() for machine in world.machines.values()]
    world.scale(Floating(agent="Worker", count=7))
    world.converge()
    assert sorted(len(machine.executing()) for machine in world.machines.values()) == [2, 2, 3]
    assert world.moves == 0
    world.scale(WORKERS)
    world.converge()
    assert [machine.executing() for machine in world.machines.values()] == before


@pytest.mark.parametrize("ttl_s", [2.0, 10.0])
def test__hanging_leader_of_etcd__confirms_no_lease_and_no_member_moves(seed: int, ttl_s: float) -> None:
    world = started(WORKERS, seed=seed, ttl_s=ttl_s)
    served = world.served()
    world.hang_leader(SERVERS[0])
    world.run(3 * ttl_s)
    world.check_served()
    assert (world.served(), world.moves) == (served, 0)


def test__leases_that_etcd_ends_although_they_are_kept_alive__no_member_runs_twice(seed: int) -> None:
    world = started(WORKERS, seed=seed)
    # Before etcd 3.5.13, a leader does so when its hanging disk goes on: it has missed all renewals.
    world.excused_until = world.now + ENDED_S
    world.store.revoke(*list(world.store.leases))
    world.spread()
    for _ in range(int(2.0 / TICK_S)):
        world.run(TICK_S)
        assert all(copies_at_once(world, slot) <= 1 for slot in WORKERS.slots)
    world.run(START_S)
    world.check_served()
