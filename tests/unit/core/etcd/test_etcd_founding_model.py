"""Hosts find together to an etcd under any faults: never two clusters, and no member that has forgotten anything.

What must hold at any time is checked by the support's `FoundingWorld` as things happen.
"""

from __future__ import annotations

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from support.profiles import examples
from unit.core.etcd.founding_world import FoundingWorld, SimHost

MOST_HOSTS = 5
numbers = st.integers(0, MOST_HOSTS - 1)


class Faults(RuleBasedStateMachine):
    """One to five hosts, and all that may happen to them."""

    world: FoundingWorld

    @initialize(hosts=st.sampled_from([3, 1, 2]), has_daemons=st.booleans())
    def begin(self, hosts: int, has_daemons: bool) -> None:  # noqa: FBT001 - by name
        self.world = FoundingWorld(hosts, has_daemons=has_daemons)

    def host(self, number: int) -> SimHost:
        return self.world.hosts[number % len(self.world.hosts)]

    @rule(number=numbers)
    def look(self, number: int) -> None:
        self.world.look(self.host(number))

    @rule(number=numbers, is_late=st.booleans(), changes=st.sampled_from([9, 9, 1, 2]), is_answered=st.booleans())
    def act(self, number: int, is_late: bool, changes: int, is_answered: bool) -> None:  # noqa: FBT001 - by name
        if not is_late:
            self.look(number)
        self.world.act(self.host(number), changes=changes, is_answered=is_answered)

    @rule(rounds=st.integers(1, 3))
    def go_on(self, rounds: int) -> None:
        for _ in range(rounds):
            self.world.go_on()

    @rule(number=numbers, quorum=st.sets(numbers, min_size=1))
    def write(self, number: int, quorum: set[int]) -> None:
        self.world.write(self.host(number), map(self.host, quorum))

    @rule(number=numbers)
    def publish(self, number: int) -> None:
        self.world.publish(self.host(number))

    @rule(number=numbers)
    def cut_or_plug(self, number: int) -> None:
        self.host(number).is_cut = not self.host(number).is_cut

    @rule(number=numbers)
    def stop(self, number: int) -> None:
        self.world.stop(self.host(number))

    @rule(number=numbers)
    def lose_disk(self, number: int) -> None:
        if self.world.may_wipe(self.host(number)):
            self.world.wipe(self.host(number))

    @rule(number=numbers)
    def take_former_disk(self, number: int) -> None:
        if self.world.may_wipe(self.host(number)):
            self.world.take_former_disk(self.host(number))

    @rule(number=numbers)
    def replace_machine(self, number: int) -> None:
        if len(self.world.hosts) > 1 and self.world.may_wipe(self.host(number)):
            self.world.replace(self.host(number))

    @rule(is_named=st.booleans())
    def grow(self, is_named: bool) -> None:  # noqa: FBT001 - by name
        if len(self.world.hosts) < MOST_HOSTS:
            self.world.grow()
            for host in self.world.hosts if is_named else ():
                host.hosts = self.world.names

    @rule(number=numbers)
    def name_present_hosts(self, number: int) -> None:
        self.host(number).hosts = self.world.names

    def teardown(self) -> None:
        if hasattr(self, "world"):
            self.world.settle(rounds=12)


Faults.TestCase.settings = settings(max_examples=examples(1000), stateful_step_count=25)
TestHostsUnderFaults = Faults.TestCase


def test__answer_to_a_new_member_is_lost__it_joins_under_another_id() -> None:
    world = FoundingWorld(1)
    world.settle(rounds=2)
    world.grow()
    first, new = world.hosts
    first.hosts = world.names
    world.look(new)
    world.act(new, is_answered=False)
    world.settle(rounds=3)


def test__replaced_disk_comes_back__its_member_was_removed_and_it_begins_anew() -> None:
    world = FoundingWorld(3)
    world.settle(rounds=3)
    first = world.hosts[0]
    world.wipe(first)
    world.settle(rounds=3)
    world.take_former_disk(first)
    world.settle(rounds=4)
