"""Hosts whose configurations differ: an old one destroys nothing, and a host that is not listed has no role."""

from __future__ import annotations

from dataclasses import replace

import pytest
from unit.core.coordination_world import CLUSTER, World

from quaestor_actors.core.hosts import cluster_keys, coordination
from quaestor_actors.core.hosts.grants import HostRelease
from quaestor_actors.core.spec import Floating, Slot
from quaestor_actors.core.store import Operation, Put
from quaestor_actors.core.store_requests import ChangeStore

KEEP = Floating(agent="Keep", count=1)
PURGE = Floating(agent="Purge", count=1, prefer=("a1",))
JOB = Slot("Purge", 1)
RECORD = cluster_keys.build_job_record_key(CLUSTER, JOB)
COORDINATOR = cluster_keys.build_coordinator_key(CLUSTER)
TTL_S = 2.0


def start(*floating: Floating, first: str = "a1", away: tuple[str, ...] = ()) -> World:
    """Return hosts of which `first` coordinates and runs everything. Those that are away have never run."""
    world = World(*floating, ttl_s=TTL_S)
    for machine in world.machines.values():
        machine.halt()
    boot(world, first, *(name for name in world.machines if name not in {first, *away}))
    return world


def boot(world: World, *names: str) -> None:
    for name in names:
        world.machines[name].boot()
        world.run(1.0)


def halt(world: World, *names: str) -> None:
    for name in names:
        world.machines[name].halt()
    world.recover()


def deploy(world: World, names: str, *floating: Floating, hosts: str = "a1 a2 a3") -> None:
    for name in names.split():
        world.configure(name, *floating, hosts=hosts.split())
        world.recover()


def write(world: World, *operations: Operation) -> None:
    world.store.transact(ChangeStore(number=0, operations=operations, conditions=()))
    world.spread()


def list_served(world: World) -> dict[str, str]:
    return {f"{slot.agent}/{slot.number}": host for slot, (host,) in world.served().items()}


@pytest.mark.parametrize("away", [(), ("a2",)], ids=["has run before", "has never run"])
def test__coordinator_that_has_missed_a_deploy__keeps_new_members_and_records(away: tuple[str, ...]) -> None:
    world = start(KEEP, away=(*away, "a3"))
    halt(world, "a2")
    deploy(world, "a1", Floating(agent="Keep", count=2), PURGE)
    write(world, Put(key=RECORD, value="paused"))
    world.protected = {JOB, Slot("Keep", 2)}
    boot(world, "a2")
    halt(world, "a1")
    assert (world.store.entries[COORDINATOR].value, list_served(world)) == ("a2", {"Keep/1": "a2"})
    boot(world, "a1")
    assert list_served(world) == {"Keep/1": "a2", "Keep/2": "a1", "Purge/1": "a1"}


def test__new_agent__runs_before_the_coordinator_has_it_and_moves_only_to_a_host_that_has_it() -> None:
    world = start(KEEP, first="a2")
    deploy(world, "a1 a3", KEEP, PURGE)
    assert list_served(world)["Purge/1"] == "a1"
    halt(world, "a1")
    assert list_served(world)["Purge/1"] == "a3"


def test__new_members__are_spread_over_hosts_that_get_the_change_later() -> None:
    world = start()
    deploy(world, "a1 a2 a3", Floating(agent="Keep", count=3))
    assert sorted(list_served(world).values()) == ["a1", "a2", "a3"]


@pytest.mark.parametrize("away", [(), ("a3",)], ids=["has run before", "has never run"])
def test__renamed_agent__stops_at_once_and_an_old_host_does_not_bring_it_back(away: tuple[str, ...]) -> None:
    world = start(PURGE, first="a2", away=away)
    deploy(world, "a1", KEEP)
    assert list_served(world) == {"Keep/1": "a1"}
    halt(world, "a1", "a2", "a3")
    boot(world, "a3")
    assert list_served(world) == {}
    assert coordination.build_planner(world.machines["a3"].state, world.rules["a3"]).list_withheld() == [JOB]


def test__record_of_a_removed_job__stays_until_no_listed_host_has_the_job() -> None:
    world = start(PURGE)
    write(world, Put(key=RECORD, value="paused"))
    halt(world, "a3")
    deploy(world, "a1 a2")
    assert RECORD in world.store.entries
    deploy(world, "a1", hosts="a1 a2")
    assert RECORD not in world.store.entries


def test__record_that_was_restored_before_its_job_is_configured__stays() -> None:
    world = start(KEEP)
    write(world, Put(key=RECORD, value="paused"))
    world.recover()
    assert RECORD in world.store.entries


def test__rollback__takes_nothing_from_hosts_that_keep_the_change() -> None:
    world = start(KEEP)
    deploy(world, "a1 a2", PURGE)
    deploy(world, "a1", KEEP)
    assert list_served(world) == {"Purge/1": "a2"}
    deploy(world, "a2", KEEP)
    assert list(list_served(world)) == ["Keep/1"]


def test__host_that_catches_up_with_a_change_that_was_undone_since__removes_nothing() -> None:
    world = start(KEEP, PURGE)
    deploy(world, "a1", KEEP)
    deploy(world, "a1", Floating(agent="Keep", count=2), PURGE)
    deploy(world, "a2", KEEP)
    assert list_served(world)["Purge/1"] == "a1"


def test__edit_of_an_old_configuration__changes_only_what_was_edited() -> None:
    world = start(KEEP)
    deploy(world, "a1", Floating(agent="Keep", count=3, prefer=("a1",), spread=False), PURGE)
    deploy(world, "a2", Floating(agent="Mail", count=1))
    assert sorted(list_served(world)) == ["Keep/1", "Keep/2", "Keep/3", "Mail/1", "Purge/1"]


def test__removed_host_that_still_runs__has_no_role_until_it_is_listed_again() -> None:
    world = start(KEEP, first="a3")
    deploy(world, "a1", KEEP, hosts="a1 a2")
    world.check_served()
    halt(world, "a1", "a2", "a3")
    boot(world, "a3")
    assert (list_served(world), COORDINATOR in world.store.entries) == ({}, False)
    boot(world, "a1", "a2")
    deploy(world, "a1", KEEP)
    world.check_served()


@pytest.mark.parametrize("first", ["a1", "a3"])
def test__host_that_only_its_own_configuration_lists__has_no_role_whoever_starts_first(first: str) -> None:
    world = start(KEEP, first="a2", away=("a1", "a3"))
    halt(world, "a2")
    world.wipe()
    world.configure("a1", KEEP, hosts=("a1", "a2"))
    boot(world, first, *({"a1", "a3"} - {first}))
    world.recover()
    assert (world.store.entries[COORDINATOR].value, list_served(world)) == ("a1", {"Keep/1": "a1"})


def test__added_host__keeps_its_members_under_a_coordinator_that_does_not_know_it() -> None:
    world = World(ttl_s=TTL_S)
    world.machines["a3"].halt()
    deploy(world, "a1 a2", hosts="a1 a2")
    world.wipe()
    world.recover()
    deploy(world, "a1 a3", PURGE)
    boot(world, "a3")
    halt(world, "a1", "a3")
    boot(world, "a3")
    assert (world.store.entries[COORDINATOR].value, list_served(world)) == ("a2", {"Purge/1": "a3"})


def test__hosts_that_take_the_place_of_all_listed_ones__begin_anew() -> None:
    world = start(KEEP)
    deploy(world, "a1", KEEP, hosts="a1 a2")
    halt(world, "a1", "a2")
    deploy(world, "a3", KEEP, hosts="a3")
    assert list_served(world) == {"Keep/1": "a3"}


def add_released_host(world: World, name: str, *keys: str) -> None:
    """Write the keys of a host of version 0.2, which declares nothing."""
    lease = world.store.grant(1000.0)
    write(
        world, *(Put(key=key, value=name, lease=lease) for key in (cluster_keys.build_host_key(CLUSTER, name), *keys))
    )


def test__member_that_a_host_of_version_0_2_has_made__keeps_its_record_and_moves_to_such_a_host() -> None:
    world = start(KEEP, away=("a2", "a3"))
    place = cluster_keys.build_member_placement_key(CLUSTER, JOB)
    add_released_host(world, "a2")
    write(world, Put(key=place, value="a3"), Put(key=RECORD, value="paused"))
    world.recover()
    assert (world.store.entries[place].value, world.store.entries[RECORD].value) == ("a2", "paused")


def test__removed_host_of_version_0_2__loses_the_coordination_and_its_places() -> None:
    world = start(KEEP, away=("a2", "a3"))
    halt(world, "a1")
    add_released_host(world, "a3", COORDINATOR)
    write(world, Put(key=cluster_keys.build_member_placement_key(CLUSTER, Slot("Keep", 1)), value="a3"))
    world.configure("a1", KEEP, hosts=("a1", "a2"))
    boot(world, "a1")
    assert (world.store.entries[COORDINATOR].value, list_served(world)) == ("a1", {"Keep/1": "a1"})


def test__old_host_on_which_a_new_member_is_a_step__does_not_stop_it() -> None:
    world = start()
    deploy(world, "a1", Floating(agent="Migrate", count=1))
    world.machines["a2"].need("v1")
    world.recover()
    assert (list_served(world), world.step_runs) == ({"Migrate/1": "a1"}, [])


@pytest.mark.parametrize("text", ["", "[]", '{"counts":{"hosts/a1":1e999},"changed":[],"records":{}}'])
def test__agreement_that_cannot_be_read__is_declared_anew_and_nothing_is_deleted(text: str) -> None:
    world = start(KEEP, first="a2")
    deploy(world, "a1", KEEP, PURGE)
    world.protected = {JOB}
    write(world, Put(key=cluster_keys.build_agreement_key(CLUSTER), value=text))
    world.converge()


def release(world: World, names: str, version: str, *floating: Floating) -> None:
    for name in names.split():
        world.rules[name] = replace(world.rules[name], release=HostRelease(release=version))
        deploy(world, name, *floating)


def test__host_that_has_missed_a_release__has_members_only_while_no_other_can_take_them() -> None:
    world = start(PURGE)
    release(world, "a1 a2 a3", "v1", PURGE)
    halt(world, "a1")
    release(world, "a2 a3", "v2", PURGE)
    boot(world, "a1")
    halt(world, "a2")
    assert list_served(world) == {"Purge/1": "a3"}
    halt(world, "a3")
    assert list_served(world) == {"Purge/1": "a1"}
    boot(world, "a2")
    world.recover()
    assert list_served(world) == {"Purge/1": "a2"}


@pytest.mark.parametrize(("version", "served"), [("v1", ["Purge/1"]), ("v3", ["Keep/1"])])
def test__earlier_agents_again__are_a_rollback_only_in_an_earlier_release(version: str, served: list[str]) -> None:
    world = start(KEEP)
    release(world, "a1 a2 a3", "v1", KEEP)
    release(world, "a1 a2 a3", "v2", PURGE)
    release(world, "a1", version, KEEP)
    assert list(list_served(world)) == served
