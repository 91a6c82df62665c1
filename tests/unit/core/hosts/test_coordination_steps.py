"""A floating one-off step runs once for three simulated hosts. The world checks that no run lacks its claim."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.profiles import seeds
from unit.core.coordination_host import STEP, STEP_S, Machine
from unit.core.coordination_world import CLUSTER, World

from quaestor_actors.core.hosts import cluster_keys, step_record
from quaestor_actors.core.hosts.grants import OneOffRunOutcome, OneOffRunResult
from quaestor_actors.core.spec import Floating
from quaestor_actors.core.store import Put
from quaestor_actors.core.store_requests import ChangeStore

TTL_S = 5.0
ENOUGH_S = STEP_S + 1.5
SUCCEEDED, FAILED = OneOffRunOutcome.SUCCEEDED, OneOffRunOutcome.FAILED


def start(*floating: Floating, seed: int = 0, ttl_s: float = TTL_S) -> tuple[World, list[Machine]]:
    world = World(*floating, seed=seed, ttl_s=ttl_s)
    world.run(2.5)
    return world, list(world.machines.values())


def change(world: World, host: Machine, previous: str, digest: str, *, is_forced: bool = False) -> tuple[str, str]:
    """Let one host need the step, and return the outcome with the host of the run."""
    host.need(digest, previous=previous, is_forced=is_forced)
    world.run(ENOUGH_S)
    return host.answer.outcome, host.answer.host


def begin_on_first(world: World, hosts: list[Machine], digest: str) -> None:
    """Let the first host run the step, while the others wait."""
    for host in hosts:
        host.need(digest)
        world.run(0.3)
    assert [host.answer.host for host in hosts[1:]] == ["a1", "a1"]


@pytest.mark.parametrize("seed", seeds(4))
def test__all_hosts_at_once__one_runs_it_and_no_claim_is_left(seed: int) -> None:
    world, hosts = start(seed=seed, ttl_s=4 * ENOUGH_S)
    for host in hosts:
        host.need("v1")
    world.run(ENOUGH_S)
    ((runner, _),) = world.step_runs
    assert {(host.answer.outcome, host.answer.host) for host in hosts} == {(SUCCEEDED, runner)}
    assert cluster_keys.build_claim_key(CLUSTER, STEP) not in world.store.entries
    # In the next change, one host decides on what it knew before the whole run of another. Its lease lasts.
    early, late, last = hosts
    late.pause()
    late.need("v2", previous="v1")
    change(world, early, "v1", "v2")
    late.resume()
    world.run(ENOUGH_S)
    change(world, last, "v1", "v2")
    assert (world.step_runs[1:], late.answer.outcome) == ([("a1", "v2")], SUCCEEDED)


def test__host_that_is_two_changes_behind__takes_each_success() -> None:
    world, (a1, a2, _) = start()
    for host in (a2, a1):
        assert [change(world, host, *two) for two in (("", "v1"), ("v1", "v2"), ("v2", "v3"))] == [
            (SUCCEEDED, "a2")
        ] * 3
    assert world.step_runs == [("a2", "v1"), ("a2", "v2"), ("a2", "v3")]


def test__step_that_is_changed_back__runs_again_once() -> None:
    world, (a1, a2, _) = start()
    for host, previous, digest in ((a1, "", "v1"), (a1, "v1", "v2"), (a2, "v2", "v1"), (a1, "v2", "v1")):
        change(world, host, previous, digest)
    assert world.step_runs == [("a1", "v1"), ("a1", "v2"), ("a2", "v1")]


def test__operator__gets_another_run() -> None:
    world, (a1, a2, _) = start()
    change(world, a1, "", "v1")
    assert change(world, a2, "", "v1", is_forced=True) == (SUCCEEDED, "a2")


def test__failure__reaches_those_that_waited__and_the_next_change_runs_it_again() -> None:
    world, hosts = start()
    begin_on_first(world, hosts, "bad")
    world.run(ENOUGH_S)
    assert {(host.answer.outcome, host.answer.host, host.answer.run_error) for host in hosts} == {
        (FAILED, "a1", "bad has failed")
    }
    assert change(world, hosts[2], "", "bad") == (FAILED, "a3")
    assert world.step_runs == [("a1", "bad"), ("a3", "bad")]


def test__own_failure_that_is_written_late__does_not_fail_the_next_change() -> None:
    world, (a1, _, _) = start()
    a1.need("bad")
    while a1.answer.outcome is not FAILED:
        world.run(0.0002)
    change(world, a1, "", "bad")
    assert world.step_runs == [("a1", "bad")] * 2


def test__two_configurations_at_once__run_one_after_the_other() -> None:
    world, (a1, a2, _) = start()
    a1.need("bad")
    world.run(1.0)
    a2.need("v2")
    world.run(2 * ENOUGH_S)
    assert (world.step_runs, a2.answer.outcome) == ([("a1", "bad"), ("a2", "v2")], SUCCEEDED)


def test__host_lost_in_a_run__another_one_runs_it_after_the_lease() -> None:
    world, hosts = start()
    begin_on_first(world, hosts, "v1")
    hosts[0].halt()
    world.run(TTL_S + ENOUGH_S)
    assert [host.answer.outcome for host in hosts[1:]] == [SUCCEEDED] * 2
    assert len(world.step_runs) == 2


def test__run_that_is_killed_with_the_lease__fails_no_other_host() -> None:
    world, hosts = start()
    begin_on_first(world, hosts, "v1")
    for host in hosts[1:]:
        host.pause()
    world.store.revoke(world.store.entries[cluster_keys.build_claim_key(CLUSTER, STEP)].lease)
    world.excused_until = world.now + 0.5
    world.spread()
    world.run(1.5)
    assert hosts[0].answer.outcome is FAILED
    for host in hosts[1:]:
        host.resume()
    world.run(ENOUGH_S)
    assert [host.answer.outcome for host in hosts[1:]] == [SUCCEEDED] * 2


@pytest.mark.parametrize("seed", seeds(6))
def test__slow_network_and_lost_actors__every_host_gets_a_success(seed: int) -> None:
    world, hosts = start(seed=seed)
    for digest in ("v1", "v2"):
        for host in hosts:
            host.is_noisy = True
            host.need(digest)
        for second in range(30):
            if second == 10:
                world.heal()
            elif second < 10:
                world.random.choice(hosts).lose_actor(keeps_file=True)
            world.run(1.0)
            for host in (each for each in hosts if each.answer.outcome is FAILED):
                host.need(digest)
        assert [host.answer.outcome for host in hosts] == [SUCCEEDED] * 3


def test__other_hosts_run_it_as_an_ordinary_floating_agent__it_stops_there_first() -> None:
    world, (a1, a2, a3) = start(Floating(agent=STEP.agent, count=1))
    (name,) = world.served()[STEP]
    first = next(host for host in (a1, a2, a3) if host.name != name and host.name != coordinator(world))
    world.rules[first.name] = replace(world.rules[first.name], floating_agents=())
    first.need("v1")
    world.run(ENOUGH_S + 2.0)
    assert (first.answer.outcome, world.served()) == (SUCCEEDED, {})


def coordinator(world: World) -> str:
    return world.store.entries[cluster_keys.build_coordinator_key(CLUSTER)].value


@pytest.mark.parametrize("text", ["", "[]", '{"version":2,"runs":[]}', '{"version":1,"runs":[{"number":1e999}]}'])
def test__record_that_cannot_be_read__fails_the_step_and_names_the_key(text: str) -> None:
    world, (a1, _, _) = start()
    key = cluster_keys.build_step_key(CLUSTER, STEP)
    world.store.transact(ChangeStore(number=0, operations=(Put(key=key, value=text),), conditions=()))
    world.spread()
    assert (change(world, a1, "", "v1")[0], world.step_runs) == (FAILED, [])
    assert a1.answer.run_error.startswith(f"the key {key} in etcd cannot be read")


def test__record__keeps_its_successes_through_many_failures_and_stays_small() -> None:
    runs: step_record.Runs = ()
    for number in range(250):
        result = OneOffRunResult(
            token=1, outcome=SUCCEEDED if number < 120 else FAILED, error="x" * 900 * (number >= 120)
        )
        runs = step_record.end_run(step_record.begin_run(runs, f"{number:032}", "a1"), result)
    assert [run.number for run in runs if run.outcome is SUCCEEDED] == list(range(21, 121))
    text = step_record.format_runs(runs)
    assert (step_record.parse_runs(text), len(text) < 20_000) == (runs, True)
