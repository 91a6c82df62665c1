"""Simulated hosts with a peers daemon each, one etcd, and the members of a group, in simulated time under all faults.

The members follow docs/internals/peers-protocol.md. `World.check` runs after each event. `World.wipe` names its
exception.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from itertools import count
from math import inf
from random import Random

from unit.core.coordination_world import Store
from unit.core.peers.peers_host import Host, Process

from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.peer import decode_peer
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.registry import store_keys
from quaestor_actors.core.store import HasRevision, KeyValue

GROUP = "shop"

QUIET_PER_S = 8
"""The most timers and requests of a daemon in a second without faults. A short lease is renewed so often."""


class World:
    """All hosts, etcd, and the checks."""

    def __init__(
        self,
        *,
        seed: int = 0,
        ttl_s: float = 5.0,
        rates: Sequence[float] = (1.0, 1.0, 1.0),
        store_rate: float = 1.0,
    ) -> None:
        self.now, self.random, self.numbers = 0.0, Random(seed), count(1)
        self.queue: list[tuple[float, int, Callable[[], None]]] = []
        self.store, self.store_rate, self.ttl_s = Store(), store_rate, ttl_s
        self.just_ended: dict[int, float] = {}
        """The last leases that have ended, each with the time."""
        self.era = 0
        """How often etcd has lost its data. No connection survives that."""
        self.confirmed_late = 0
        """How often etcd has confirmed a lease that had just ended."""
        self.under_way_until = self.excused_until = 0.0
        self.last_token = 0
        self.processes: list[Process] = []
        self.hosts = [Host(self, f"a{number}", rate) for number, rate in enumerate(rates, 1)]

    # Time

    def after(self, delay_s: float, do: Callable[[], None]) -> None:
        if delay_s < inf:
            heappush(self.queue, (self.now + delay_s, next(self.numbers), do))

    def run(self, duration_s: float) -> None:
        """Let time pass."""
        end = self.now + duration_s
        while True:
            leases = () if self.store.is_away else self.store.leases.values()
            over_at = min((ends_at / self.store_rate for _, ends_at in leases), default=inf)
            next_at = min(over_at, self.queue[0][0] if self.queue else inf)
            self.now = max(self.now, min(next_at, end))
            self.store.now = self.now * self.store_rate
            if next_at > end:
                return
            if over_at <= next_at:
                self.store.now = max(self.store.now, over_at * self.store_rate + 1e-9)
                before = set(self.store.leases)
                self.store.expire()
                self.just_ended = dict.fromkeys(before - self.store.leases.keys(), self.now)
                self.spread()
            else:
                heappop(self.queue)[2]()
            self.check()

    def fate(self, host: Host, limit_s: float) -> tuple[float, float]:
        """Return the delays of a request and of its answer."""
        uniform = self.random.uniform
        there_s, back_s = host.delays_s or (uniform(0.0005, 0.01), uniform(0.0005, 0.01))
        if host.is_noisy:
            late = (uniform(0, 3 * limit_s), back_s)
            fates = [(there_s, back_s), (there_s, back_s), (inf, inf), (there_s, inf), late, (late[0], inf)]
            there_s, back_s = self.random.choice(fates)
        if there_s < inf:
            self.under_way_until = max(self.under_way_until, self.now + there_s)
        return there_s, back_s

    # Faults

    def start(
        self, host: Host, identifier: str, *, standby: bool = False, process: ProcessId | None = None, port: int = 0
    ) -> Process:
        """Start a process that joins the group; `process` joins once more. Without a port, it has one of its own."""
        started = Process(host, identifier, standby=standby, process=process, port=port)
        self.processes.append(started)
        started.connect()
        return started

    def lose_store(self, away_s: float) -> None:
        if not self.store.is_away:
            self.store.is_away = True
            for host in self.hosts:
                host.break_watch()
            self.after(away_s, lambda: self.store.come_back() if self.store.is_away else None)

    def wipe(self) -> None:
        """Lose all data of etcd.

        An exception to the invariants: until the daemons have noticed, members may believe that they lead.
        """
        self.store.wipe()
        self.era += 1
        self.excused_until = self.now + 2 * self.ttl_s
        self.after(2 * self.ttl_s - 0.001, self._forget_tokens)
        for host in self.hosts:
            host.break_watch()

    def _forget_tokens(self) -> None:
        self.last_token = 0
        for process in self.processes:
            process.last_token = 0

    def campaign(self, duration_s: float) -> None:
        """Let another program take part through etcd's own election."""
        lease = self.store.grant()
        self.store.put(f"{keys.GROUP_KEYS_PREFIX}{GROUP}/{keys.GroupKeyKind.LEADER}/{lease:x}", lease=lease)
        self.spread()

        def end() -> None:
            self.store.revoke(lease)
            self.spread()

        self.after(duration_s, end)

    def heal(self) -> None:
        """End all faults. Of several processes with one identifier, the last one remains."""
        last = {process.identifier: process for process in self.processes}
        for process in self.processes:
            if process is not last[process.identifier]:
                process.kill()
        if self.store.is_away:
            self.store.come_back()
        for host in self.hosts:
            host.is_cut = host.is_noisy = False
            host.resume()
        for process in self.processes:
            process.resume()

    # Etcd

    def spread(self) -> None:
        """Let all watches deliver the changes."""
        for host in self.hosts:
            if (tail := host.tail) is not None and tail.position <= self.store.revision:
                for batch in self.store.history:
                    if batch.revision >= tail.position:
                        host.hear(batch)
                tail.position = self.store.revision + 1

    def leader(self) -> KeyValue | None:
        """Return the leader's key."""
        prefix = f"{keys.GROUP_KEYS_PREFIX}{GROUP}/{keys.GroupKeyKind.LEADER}/"
        found = [each for key, each in self.store.entries.items() if key.startswith(prefix)]
        return min(found, key=lambda each: each.create_revision, default=None)

    # The checks

    def believing(self) -> list[Process]:
        """Return the processes that believe that they lead."""
        return [each for each in self.processes if each.believes()]

    def check(self) -> None:
        """Check that a member believes that it leads only while etcd says so, and that only the leader can write."""
        if self.now < self.excused_until:
            return
        leader = self.leader()
        token = 0 if leader is None else leader.create_revision
        assert token == 0 or token >= self.last_token, "a token is smaller than the one before"
        self.last_token = max(token, self.last_token)
        for process in self.processes:
            if process.believes():
                assert process.token == token, f"{process} believes that it leads, and {leader} does"
            if process.last_token and process.last_token != token:
                assert not self.accepts_write(process), f"a write of {process} was accepted after its term"

    def accepts_write(self, process: Process) -> bool:
        """Return whether etcd accepts a write in the last term of a process."""
        lease = process.host.state.lease
        key = keys.build_candidate_key(GROUP, 0 if lease is None else lease.number, process.identifier)
        return self.store._holds(HasRevision(key=key, mod_revision=process.last_token))

    def converge(self) -> None:
        """Let time pass until all hosts must have recovered, and check that they stay so and are quiet."""
        self.run(max(0.0, self.under_way_until - self.now))
        self.run(max(0.0, self.excused_until - self.now))
        self.run(2 * self.ttl_s + 4.0)
        self.check_served()
        token, work = self.last_token, [host.work.total() for host in self.hosts]
        self.run(3.0)
        self.check_served()
        assert self.last_token == token, "the leader has changed without a reason"
        for host, before in zip(self.hosts, work, strict=True):
            assert host.work.total() - before <= 3 * QUIET_PER_S, f"{host.name} is not quiet"

    def check_served(self) -> None:
        """Check that one able member leads, and that etcd has the keys of the live members and no others."""
        members = [each for each in self.processes if each.is_alive and not each.has_left]
        able = [each for each in members if not each.standby]
        assert len(self.believing()) == min(1, len(able)), f"{self.believing()} lead"
        found = {
            key: each
            for key, each in self.store.entries.items()
            if keys.parse_group_key(key) or key.startswith("services/")
        }
        records = {keys.parse_group_key(key): each for key, each in found.items()}
        registered = {
            parsed.name: decode_peer(parsed.name, each.value)
            for parsed, each in records.items()
            if parsed is not None and parsed.kind is keys.GroupKeyKind.MEMBERS
        }
        present = {name: (each.process, each.standby) for name, each in registered.items()}
        assert present == {each.identifier: (each.id, each.standby) for each in members}
        candidates = [each.value for each in found.values() if f"/{keys.GroupKeyKind.LEADER}/" in each.key]
        assert sorted(candidates) == sorted(each.identifier for each in able)
        services = {key for key in found if key.startswith("services/")}
        assert services == {store_keys.build_location_key(location) for each in members for location in each.services}
        for host in self.hosts:
            assert not host.state.last_error, host.state.last_error
            assert len(host.state.members) == sum(each.host is host for each in members)
