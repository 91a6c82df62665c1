"""The coordination of three hosts under any faults: no member runs twice, and all recover soon after the last one.

What must hold at any time is checked by the support's `World` as things happen. `Deploys` adds hosts whose
configurations differ, and `Drains` adds commands that drain hosts and move members.
"""

from __future__ import annotations

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule
from support.profiles import examples
from support.simulated_etcd import SERVERS
from unit.core.coordination_host import Machine
from unit.core.coordination_world import CLUSTER, World

from quaestor_actors.core.agent.state import MovedMemberState
from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.spec import Floating

WORKERS = Floating(agent="Worker", count=2)
CRON = Floating(agent="Cron", count=1, prefer=("a3",))
numbers = st.integers(0, 2)
rates = st.sampled_from([0.99, 1.0, 1.01])
then = st.sampled_from([0.0, 0.02, 0.3, 1.0, 3.0, 12.0])
"""The time without faults at the end."""


class Hosts(RuleBasedStateMachine):
    """Three hosts and two floating agents, under the faults of hosts, of the network, and of etcd's servers."""

    world: World
    has_scaled = False

    @initialize(
        seed=st.integers(0, 10_000),
        ttl_s=st.sampled_from([2.0, 5.0, 10.0]),
        hosts=st.tuples(rates, rates, rates),
        store=rates,
    )
    def begin(self, seed: int, ttl_s: float, hosts: tuple[float, ...], store: float) -> None:
        self.world = World(WORKERS, CRON, seed=seed, ttl_s=ttl_s, rates=hosts, store_rate=store)
        self.world.run(2.5)
        self.world.check_served()

    def machine(self, number: int) -> Machine:
        return list(self.world.machines.values())[number]

    # The network

    @rule(
        number=numbers, away_s=st.sampled_from([0.3, 2.0, 6.0, 20.0]), noise_s=st.sampled_from([0.0, 2.5]), then_s=then
    )
    def cut(self, number: int, away_s: float, noise_s: float, then_s: float) -> None:
        machine = self.machine(number)
        machine.is_noisy = noise_s > 0
        self.world.run(noise_s)
        machine.is_cut = True
        machine.break_watch()
        self.world.after(away_s, lambda: setattr(machine, "is_cut", False))
        self.world.run(then_s)

    @rule(number=numbers, noisy=st.booleans(), then_s=then)
    def disturb(self, number: int, noisy: bool, then_s: float) -> None:  # noqa: FBT001 - by name
        self.machine(number).is_noisy = noisy
        self.world.run(then_s)

    @rule(number=numbers, then_s=then)
    def break_watch(self, number: int, then_s: float) -> None:
        self.machine(number).break_watch()
        self.world.run(then_s)

    # Hosts

    @rule(number=numbers, keeps_file=st.booleans(), with_tree=st.booleans(), then_s=then)
    def lose_actor(self, number: int, keeps_file: bool, with_tree: bool, then_s: float) -> None:  # noqa: FBT001 - by name
        machine = self.machine(number)
        if machine.is_up and not machine.is_paused:
            machine.lose_actor(keeps_file=keeps_file, with_tree=with_tree)
        self.world.run(then_s)

    @rule(number=numbers, effects=st.integers(0, 2), then_s=then)
    def lose_actor_between_effects(self, number: int, effects: int, then_s: float) -> None:
        self.machine(number).dies_after = effects
        self.world.run(then_s)

    @rule(number=numbers, paused=st.booleans(), then_s=then)
    def halt(self, number: int, paused: bool, then_s: float) -> None:  # noqa: FBT001 - by name
        machine = self.machine(number)
        if not paused:
            machine.halt()
        elif machine.is_up:
            machine.pause()
        self.world.run(then_s)

    @rule(number=numbers, then_s=then)
    def go_on(self, number: int, then_s: float) -> None:
        machine = self.machine(number)
        if machine.is_paused:
            machine.resume()
        elif not machine.is_up:
            machine.boot()
        self.world.run(then_s)

    @rule(number=numbers, then_s=then)
    def leave_or_rejoin(self, number: int, then_s: float) -> None:
        machine = self.machine(number)
        if machine.is_up and machine.is_leaving and not machine.is_paused:
            machine.halt()
            machine.boot()
        elif machine.is_up:
            machine.leave()
        self.world.run(then_s)

    @rule(number=numbers, then_s=then)
    def crash(self, number: int, then_s: float) -> None:
        self.machine(number).crash()
        self.world.run(then_s)

    # The store

    @rule(away_s=st.sampled_from([0.5, 3.0, 15.0]), then_s=then)
    def lose_store(self, away_s: float, then_s: float) -> None:
        store = self.world.store
        if not store.is_away:
            store.is_away = True
            self.world.break_watches()
            self.world.after(away_s, lambda: store.come_back() if store.is_away else None)
        self.world.run(then_s)

    @rule(server=st.sampled_from(SERVERS), then_s=then)
    def hang_leader(self, server: str, then_s: float) -> None:
        """The former leader goes on confirming leases."""
        self.world.hang_leader(server)
        self.world.run(then_s)

    # The expected result

    @rule()
    def converge(self) -> None:
        if self.has_scaled:
            # Until a host has declared the change, the places of its previous configuration may stay.
            self.halt_leaving()
        self.has_scaled = False
        self.world.heal()
        self.world.converge()

    def halt_leaving(self) -> None:
        for machine in self.world.machines.values():
            if machine.is_leaving:
                machine.halt()

    def teardown(self) -> None:
        if hasattr(self, "world"):
            self.converge()


class Faults(Hosts):
    """All hosts have the same configuration, and etcd may lose its data."""

    @rule(lost=st.sampled_from([False, False, False, True]), others=st.integers(0, 40), then_s=then)
    def age_store(self, lost: bool, others: int, then_s: float) -> None:  # noqa: FBT001 - by name
        """Other clients write to the store, and it forgets its past, or all its data."""
        if lost:
            self.world.wipe()
        for number in range(others):
            self.world.store.put(f"services/{number}")
        self.world.store.compact()
        self.world.run(then_s)

    @rule(workers=st.integers(0, 4), then_s=then)
    def scale(self, workers: int, then_s: float) -> None:
        agents = Floating(agent="Worker", count=workers), CRON
        self.world.scale(*(agent for agent in agents if agent.count))
        self.has_scaled = True
        self.world.run(then_s)


class Drains(Hosts):
    """Two hosts are drained and undrained, and members move on request, also to a host that is lost or drained."""

    @rule(name=st.sampled_from(["a2", "a3"]), is_drained=st.sampled_from([True, True, False]), then_s=then)
    def drain(self, name: str, is_drained: bool, then_s: float) -> None:  # noqa: FBT001 - by name
        self.world.drain(name, is_drained=is_drained)
        self.world.run(then_s)

    @rule(number=numbers, to=numbers, state=st.sampled_from([None, MovedMemberState(drained="by hand")]), then_s=then)
    def move(self, number: int, to: int, state: MovedMemberState | None, then_s: float) -> None:
        machine = self.machine(number)
        if machine.is_up and not machine.is_paused and machine.allowed:
            machine.move(min(machine.allowed), self.machine(to).name, state)
        self.world.run(then_s)

    @rule()
    def converge(self) -> None:
        """Finish the drains, as the command does, and check that the drained hosts run nothing."""
        self.halt_leaving()
        self.world.heal()
        self.world.recover()
        self.world.converge()
        drained = [each for name, each in self.world.machines.items() if self.world.rules[name].is_drained]
        for machine in drained:
            for slot in machine.allowed:
                machine.move(slot, "a1")
        self.world.converge()
        assert not any(each.executing() for each in drained)


class Deploys(Hosts):
    """Hosts get configurations at any time, or lose them again. None deletes what the newest one has."""

    def __init__(self) -> None:
        super().__init__()
        self.versions: list[tuple[tuple[Floating, ...], tuple[str, ...]]] = [((WORKERS, CRON), ("a1", "a2", "a3"))]
        self.has = {"a1": 0, "a2": 0, "a3": 0}
        self.had: dict[str, int] = {}

    def give(self, name: str, version: int) -> None:
        self.had[name], self.has[name] = self.has[name], version
        floating, hosts = self.versions[version]
        self.world.configure(name, *floating, hosts=hosts)

    def list_newest(self) -> list[str]:
        return [name for name, version in self.has.items() if version == len(self.versions) - 1]

    @precondition(lambda self: len(self.versions) < 8)
    @rule(number=numbers, workers=st.integers(0, 4), job=st.sampled_from(["Cron", "Purge"]), lists_a3=st.booleans())
    def deploy(self, number: int, workers: int, job: str, lists_a3: bool) -> None:  # noqa: FBT001 - by name
        """Edit the newest configuration on one host. Its `prefer` makes it differ from all earlier ones."""
        names = [name for name in self.list_newest() if name != "a3"]
        name, world = names[number % len(names)], self.world
        agents = (
            Floating(agent="Worker", count=workers),
            Floating(agent=job, count=1, prefer=("a3",) * len(self.versions) * 2),
        )
        self.settle()
        self.versions.append((tuple(each for each in agents if each.count), ("a1", "a2", "a3")[: 2 + lists_a3]))
        world.protected &= {slot for agent in agents for slot in agent.slots}
        self.give(name, len(self.versions) - 1)
        self.settle()
        world.protected = {slot for agent in agents for slot in agent.slots}
        assert all(
            cluster_keys.build_member_placement_key(CLUSTER, slot) in world.store.entries for slot in world.protected
        )
        assert lists_a3 or not world.machines["a3"].executing(), "a host that is not listed runs a member"
        world.store.put(cluster_keys.build_job_record_key(CLUSTER, agents[1].slots[0]))
        world.spread()

    @rule(number=numbers, versions=st.integers(1, 3), then_s=then)
    def catch_up(self, number: int, versions: int, then_s: float) -> None:
        name = self.machine(number).name
        version = min(self.has[name] + versions, len(self.versions) - 1)
        if version != self.has[name] and name in self.versions[version][1]:
            self.give(name, version)
        self.world.run(then_s)

    @rule(number=numbers, then_s=then)
    def roll_back(self, number: int, then_s: float) -> None:
        """Undo the last change of a host, while another one keeps the newest configuration."""
        name = self.machine(number).name
        if name in self.had and set(self.list_newest()) - {name, "a3"}:
            self.settle()
            self.give(name, self.had[name])
            del self.had[name]
        self.world.run(then_s)

    def settle(self) -> None:
        """End all faults, and let all hosts declare their configurations."""
        self.halt_leaving()
        self.world.heal()
        self.world.recover()

    @rule()
    def converge(self) -> None:
        """Bring the listed hosts up to date. A removed one keeps its configuration."""
        for name in set(self.versions[-1][1]) - set(self.list_newest()):
            self.give(name, len(self.versions) - 1)
        self.settle()
        self.world.converge()


Faults.TestCase.settings = settings(max_examples=examples(60), stateful_step_count=20)
test_any_faults = Faults.TestCase
Deploys.TestCase.settings = settings(max_examples=examples(15), stateful_step_count=20)
test_configurations_that_differ = pytest.mark.long(Deploys.TestCase)
Drains.TestCase.settings = settings(max_examples=examples(10), stateful_step_count=20)
test_drains_and_moves = pytest.mark.long(Drains.TestCase)
