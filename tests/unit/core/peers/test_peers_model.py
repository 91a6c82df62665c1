"""Groups on three hosts under any faults: never two leaders, and all recover soon after the last fault.

The support's `World` checks after each event what must hold at any time.
"""

from __future__ import annotations

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from support.profiles import examples
from unit.core.peers.peers_host import Host, Process
from unit.core.peers.peers_world import World

IDENTIFIERS = ("a", "b", "c", "d")
hosts = st.integers(0, 2)
members = st.integers(0, 3)
rates = st.sampled_from([0.99, 1.0, 1.01])
then = st.sampled_from([0.0, 0.003, 0.02, 0.3, 1.0, 3.0, 12.0])
"""The time until the next fault."""


class Faults(RuleBasedStateMachine):
    """Three hosts with four members, under all possible faults."""

    world: World

    @initialize(
        seed=st.integers(0, 10_000),
        ttl_s=st.sampled_from([2.0, 5.0, 10.0]),
        rates=st.tuples(rates, rates, rates),
        store=rates,
    )
    def begin(self, seed: int, ttl_s: float, rates: tuple[float, ...], store: float) -> None:
        self.world = World(seed=seed, ttl_s=ttl_s, rates=rates, store_rate=store)
        for number, identifier in enumerate(IDENTIFIERS):
            self.world.start(self.host(number % 3), identifier, port=8000 + number % 2)
        self.world.run(1.0)
        self.world.check_served()

    def host(self, number: int) -> Host:
        return self.world.hosts[number]

    def process(self, number: int) -> Process:
        """Return the last process with an identifier."""
        return [each for each in self.world.processes if each.identifier == IDENTIFIERS[number]][-1]

    # Processes

    @rule(number=members, then_s=then)
    def kill(self, number: int, then_s: float) -> None:
        self.process(number).kill()
        self.world.run(then_s)

    @rule(number=members, host=hosts, standby=st.booleans(), then_s=then)
    def start_again(self, number: int, host: int, standby: bool, then_s: float) -> None:  # noqa: FBT001 - by name
        """Start the next process with an identifier, on any host. The one before has just ended."""
        self.process(number).kill()
        self.world.start(self.host(host), IDENTIFIERS[number], standby=standby, port=8000 + number % 2)
        self.world.run(then_s)

    @rule(number=members, host=hosts, then_s=then)
    def start_rival(self, number: int, host: int, then_s: float) -> None:
        """Start another process with an identifier that is taken."""
        self.world.start(self.host(host), IDENTIFIERS[number])
        self.world.run(then_s)

    @rule(number=members, then_s=then)
    def pause(self, number: int, then_s: float) -> None:
        self.process(number).pause()
        self.world.run(then_s)

    @rule(number=members, then_s=then)
    def resume(self, number: int, then_s: float) -> None:
        self.process(number).resume()
        self.world.run(then_s)

    @rule(number=members, then_s=then)
    def disconnect(self, number: int, then_s: float) -> None:
        process = self.process(number)
        process.lose_connection(process.connection)
        self.world.run(then_s)

    @rule(number=members, then_s=then)
    def leave(self, number: int, then_s: float) -> None:
        self.process(number).leave()
        self.world.run(then_s)

    @rule(number=members, standby=st.booleans(), then_s=then)
    def change(self, number: int, standby: bool, then_s: float) -> None:  # noqa: FBT001 - by name
        self.process(number).change(standby=standby)
        self.world.run(then_s)

    @rule(host=hosts, to=st.sampled_from(["", *IDENTIFIERS]), then_s=then)
    def hand_over(self, host: int, to: str, then_s: float) -> None:
        self.host(host).hand_over(to)
        self.world.run(then_s)

    @rule(duration_s=st.sampled_from([0.1, 3.0]), then_s=then)
    def campaign(self, duration_s: float, then_s: float) -> None:
        """Let another program take part through etcd's own election."""
        self.world.campaign(duration_s)
        self.world.run(then_s)

    # Hosts

    @rule(number=hosts, then_s=then)
    def kill_daemon(self, number: int, then_s: float) -> None:
        self.host(number).kill_daemon()
        self.world.run(then_s)

    @rule(number=hosts, duration_s=st.sampled_from([0.5, 3.0, 12.0]), then_s=then)
    def pause_daemon(self, number: int, duration_s: float, then_s: float) -> None:
        host = self.host(number)
        host.pause()
        self.world.after(duration_s, host.resume)
        self.world.run(then_s)

    @rule(number=hosts, then_s=then)
    def reboot(self, number: int, then_s: float) -> None:
        self.host(number).reboot()
        self.world.run(then_s)

    @rule(number=hosts, away_s=st.sampled_from([0.3, 2.0, 6.0, 20.0]), then_s=then)
    def cut(self, number: int, away_s: float, then_s: float) -> None:
        host = self.host(number)
        host.cut()
        self.world.after(away_s, lambda: setattr(host, "is_cut", False))
        self.world.run(then_s)

    @rule(number=hosts, noisy=st.booleans(), then_s=then)
    def disturb(self, number: int, noisy: bool, then_s: float) -> None:  # noqa: FBT001 - by name
        """Let requests and answers come late, or never."""
        self.host(number).is_noisy = noisy
        self.world.run(then_s)

    # Etcd

    @rule(number=hosts, then_s=then)
    def break_watch(self, number: int, then_s: float) -> None:
        self.host(number).break_watch()
        self.world.run(then_s)

    @rule(away_s=st.sampled_from([0.5, 3.0, 15.0]), then_s=then)
    def lose_store(self, away_s: float, then_s: float) -> None:
        self.world.lose_store(away_s)
        self.world.run(then_s)

    @rule(lost=st.sampled_from([False, False, False, True]), then_s=then)
    def age_store(self, lost: bool, then_s: float) -> None:  # noqa: FBT001 - by name
        """Let etcd forget its past, or all its data."""
        if lost:
            self.world.wipe()
        self.world.store.compact()
        self.world.run(then_s)

    # The expected result

    @rule()
    def converge(self) -> None:
        self.world.heal()
        self.world.converge()

    def teardown(self) -> None:
        if hasattr(self, "world"):
            self.converge()


Faults.TestCase.settings = settings(max_examples=examples(60), stateful_step_count=20)
test_any_faults = Faults.TestCase
