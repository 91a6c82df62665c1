"""Several simulated hosts with one store, in simulated time, under all kinds of faults.

The invariants are checked with each event. `Machine.resume` and `World.wipe` name the exceptions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from heapq import heappop, heappush
from itertools import count
from math import inf
from random import Random
from typing import Any

from support.simulated_etcd import Call, kept, read
from unit.core.coordination_host import RPC_S, START_S, STEP, STOP_S, Machine, Process
from unit.core.simulated_store import SimStore

from quaestor_actors.core.hosts import cluster_keys, coordination
from quaestor_actors.core.hosts.agreement import (
    Agreement,
    DeclaredHostConfig,
    add_declaration,
    format_agreement,
    parse_agreement,
)
from quaestor_actors.core.hosts.coordination import Event, HostCoordinationSettings
from quaestor_actors.core.hosts.releases import parse_release_record
from quaestor_actors.core.spec import Floating, Slot
from quaestor_actors.core.store import NO_LEASE, Condition, Deleted, HasLease, KeyValue, Listing, Put, WatchBatch
from quaestor_actors.core.store_requests import (
    ChangeStore,
    KeyChangesReceived,
    KeysListed,
    KeysListedForConsistencyCheck,
    LeaseConfirmed,
    ListOrWatchFailed,
    TransactionFailed,
    TransactionFinished,
    WatchKeys,
)

CLUSTER = "demo"

LEARNING_S = 0.05
"""The longest time after an election for which servers may follow the former leader."""


class Store(SimStore):
    """A simulated store with transactions. It keeps its content at each revision since it was wiped."""

    is_away = False

    def __init__(self) -> None:
        super().__init__()
        self.past: dict[int, Mapping[str, KeyValue]] = {1: {}}

    def transact(self, change: ChangeStore) -> bool | None:
        """Return whether the conditions held; None: the lease of a put has ended."""
        if not all(self._holds(condition) for condition in change.conditions):
            return False
        if {each.lease for each in change.operations if isinstance(each, Put)} - {NO_LEASE} - self.leases.keys():
            return None
        revision, happened = self.revision + 1, list[KeyValue | Deleted]()
        for each in change.operations:
            old = self.entries.pop(each.key, None)
            if isinstance(each, Put):
                entry = KeyValue(
                    key=each.key,
                    value=each.value,
                    create_revision=revision if old is None else old.create_revision,
                    mod_revision=revision,
                    lease=each.lease,
                )
                self.entries[each.key] = entry
                happened.append(entry)
            elif old is not None:
                happened.append(Deleted(key=each.key, mod_revision=revision))
        self._record(happened)
        return True

    def come_back(self) -> None:
        """Return with a new leader, which renews all leases for their whole time."""
        self.is_away = False
        for lease in self.leases:
            self.keep_alive(lease)

    def wipe(self) -> None:
        super().wipe()
        self.past = {1: {}}

    def _holds(self, condition: Condition) -> bool:
        found = self.entries.get(condition.key)
        if isinstance(condition, HasLease):
            return found is not None and found.lease == condition.lease
        return condition.mod_revision == (0 if found is None else found.mod_revision)

    def _record(self, events: Iterable[KeyValue | Deleted]) -> None:
        super()._record(events)
        self.past[self.revision] = dict(self.entries)


class World:
    """All hosts, the store, and the checks."""

    def __init__(
        self,
        *floating: Floating,
        seed: int = 0,
        ttl_s: float = 10.0,
        rates: Sequence[float] = (1.0, 1.0, 1.0),
        store_rate: float = 1.0,
    ) -> None:
        self.now, self.random, self.numbers = 0.0, Random(seed), count()
        self.queue: list[tuple[float, int, Callable[[], None]]] = []
        self.store, self.store_rate, self.era = Store(), store_rate, 0
        self.hung: str | None = None
        """The former leader, which still answers keep-alives, but no other calls."""
        self.hung_leases: set[int] = set()
        self.term, self.elected_at = 2, -inf
        self.excused_until = 0.0
        self.under_way_until = 0.0
        """When no earlier request is on its way to the store any more."""
        self.moves = 0
        """The number of moves of members between hosts."""
        self.requested_moves: set[tuple[Slot, int, str]] = set()
        """The member, its fencing token, and the target of each move that a command has asked for."""
        self.protected: set[Slot] = set()
        """Members whose places and records nobody may delete."""
        self.runs: dict[Slot, tuple[str, int]] = {}
        self.step_runs: list[tuple[str, str]] = []
        """The host and the digest of each run of the one-off step."""
        names = tuple(f"a{number}" for number in range(1, len(rates) + 1))
        rules = HostCoordinationSettings(cluster=CLUSTER, host="", hosts=names, floating_agents=floating, ttl_s=ttl_s)
        self.rules_ttl_s = ttl_s
        self.rules = {name: replace(rules, host=name) for name in names}
        self.machines: dict[str, Machine] = {}
        for name, rate in zip(names, rates, strict=True):
            self.machines[name] = Machine(self, name, rate)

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
                self.store.expire()
                self.spread()
                self.check()
            else:
                heappop(self.queue)[2]()

    def fate(self, machine: Machine, limit_s: float) -> tuple[float, float]:
        """Return the delays of a request and of its answer."""
        uniform = self.random.uniform
        there_s, back_s = uniform(0.0005, 0.01), uniform(0.0005, 0.01)
        if not machine.is_noisy:
            return there_s, back_s
        there_s, back_s = self.random.choice(
            [
                *[(there_s, back_s)] * 3,
                (inf, inf),
                (there_s, inf),
                (uniform(0, 3 * limit_s), back_s),
                *[(there_s, uniform(0, limit_s))] * 2,
            ]
        )
        if there_s < inf:
            self.under_way_until = max(self.under_way_until, self.now + there_s)
        return there_s, back_s

    def scale(self, *floating: Floating) -> None:
        """Change the configuration."""
        self.rules = {name: replace(rules, floating_agents=floating) for name, rules in self.rules.items()}

    def configure(self, name: str, *floating: Floating, hosts: Iterable[str] | None = None) -> None:
        """Change the configuration of one host."""
        listed = tuple(self.machines if hosts is None else hosts)
        self.rules[name] = replace(self.rules[name], floating_agents=floating, hosts=listed)

    def drain(self, name: str, *, is_drained: bool = True) -> None:
        self.rules[name] = replace(self.rules[name], is_drained=is_drained)

    def heal(self) -> None:
        """End all faults."""
        if self.store.is_away:
            self.store.come_back()
        self.hung = None
        for machine in self.machines.values():
            machine.is_cut = machine.is_noisy = False
            if not machine.is_up:
                machine.boot()
            elif machine.is_paused:
                machine.resume()

    def recover(self) -> None:
        """Let time pass until all hosts must have recovered."""
        self.run(max(RPC_S, self.under_way_until - self.now))
        ttl_s = next(iter(self.rules.values())).ttl_s
        self.run(ttl_s / self.store_rate + 1.0 + STOP_S + START_S)

    def converge(self) -> None:
        """Let all hosts recover, and check that they stay so."""
        self.recover()
        self.check_served()
        moves, effects = self.moves, {each: each.effects.total() for each in self.machines.values()}
        self.run(2.5)
        self.check_served()
        assert self.moves == moves
        # Renewals of the lease, and now and then a check.
        assert all(each.effects.total() - before <= 4 for each, before in effects.items())

    # The store

    def grant(self, machine: Machine, ttl_s: float) -> Event:
        lease = self.store.grant(ttl_s)
        machine.leases.add(lease)
        return LeaseConfirmed(lease=lease, ttl_s=ttl_s)

    def hang_leader(self, server: str) -> None:
        """Let the disk of a server hang while it is the leader, so that the others replace it."""
        self.hung, self.hung_leases = server, set(self.store.leases)
        self.term, self.elected_at = self.term + 1, self.now
        for lease in self.store.leases:
            self.store.keep_alive(lease)

    def answer(self, call: Call) -> Any:
        """Return a server's answer; None: it gives none."""
        lease = getattr(call.request, "ID", None)
        if lease is None:
            return None if call.server == self.hung else read(self.term)
        if self.hung is not None and (call.server == self.hung or self.now < self.elected_at + LEARNING_S):
            return kept(lease, self.rules_ttl_s if lease in self.hung_leases else 0, self.term - 1)
        return kept(lease, self.store.leases[lease][0] if self.store.keep_alive(lease) else 0, self.term)

    def revoke(self, machine: Machine, lease: int) -> None:
        executing = {cluster_keys.build_claim_key(CLUSTER, process.slot) for process in machine.executing()}
        assert not executing & self.store.under(lease), "a claim is released of what executes"
        self.store.revoke(lease)

    def listed(self, answer: type[KeysListed | KeysListedForConsistencyCheck], number: int) -> Event:
        entries = tuple(self.store.entries[key] for key in sorted(self.store.entries) if _is_ours(key))
        return answer(number=number, listing=Listing(revision=self.store.revision, entries=entries))

    def watched(self, watch: WatchKeys) -> Event:
        if watch.from_revision < self.store.oldest:
            return ListOrWatchFailed(number=watch.number, reason="compacted")
        return KeyChangesReceived(number=watch.number, batch=WatchBatch(revision=self.store.revision))

    def spread(self) -> None:
        """Let all watches deliver the changes."""
        for machine in self.machines.values():
            if machine.etcd.server == self.hung:
                continue
            if (tail := machine.tail) is None or tail.position > self.store.revision:
                continue
            for batch in [each for each in self.store.history if each.revision >= tail.position]:
                if events := tuple(each for each in batch.events if _is_ours(each.key)):
                    machine.hear(WatchBatch(revision=batch.revision, events=events))
            tail.position = self.store.revision + 1

    def transact(self, machine: Machine, change: ChangeStore, seen: int, rules: HostCoordinationSettings) -> Event:
        before, past = dict(self.store.entries), self.store.past.get(seen, {})
        succeeded = self.store.transact(change)
        if succeeded is None:
            return TransactionFailed(number=change.number, reason="the lease is gone")
        if succeeded:
            self._check_change(machine, change, before, past, rules)
        return TransactionFinished(number=change.number, has_succeeded=succeeded, revision=self.store.revision)

    def wipe(self) -> None:
        """Lose all data.

        An exception to the invariant: until a host without answers gives up its members, others may run them, too.
        """
        self.store.wipe()
        self.era += 1
        self.runs = {}
        rules = next(iter(self.rules.values()))
        self.excused_until = self.now + rules.ttl_s / min(each.rate for each in self.machines.values())
        self.after(self.excused_until - self.now + 1e-6, self.check)
        self.break_watches()

    def break_watches(self) -> None:
        for machine in self.machines.values():
            machine.break_watch()

    # The checks

    def started(self, machine: Machine, process: Process) -> None:
        if self.now >= max(self.excused_until, machine.excused_until):
            host, token = self.runs.get(process.slot, ("", 0))
            assert process.token > token or (host, token) == (machine.name, process.token), "a token is not newer"
            self.runs[process.slot] = (machine.name, process.token)
        self.check()

    def check(self) -> None:
        """Check that each process has a claim of its host, so that no other host can run the member."""
        if self.now < self.excused_until:
            return
        for machine in self.machines.values():
            if self.now < machine.excused_until:
                continue
            for process in machine.executing():
                claim = self.store.entries.get(cluster_keys.build_claim_key(CLUSTER, process.slot))
                assert claim is not None, f"{machine.name} runs {process.slot} without a claim"
                assert (claim.create_revision, claim.lease in machine.leases) == (process.token, True)

    def served(self) -> dict[Slot, list[str]]:
        """Return the hosts on which each member serves."""
        found: dict[Slot, list[str]] = {}
        for machine in self.machines.values():
            for process in machine.executing():
                if process.ready_at <= self.now and not process.is_stopping:
                    found.setdefault(process.slot, []).append(machine.name)
        return found

    def present(self) -> list[Machine]:
        """Return the hosts that run and are not leaving."""
        machines = self.machines.values()
        return [each for each in machines if each.is_up and not each.is_paused and not each.is_leaving]

    def check_served(self) -> None:
        """Check that all members serve where they should, by the configuration of a1."""
        present = {machine.name: machine for machine in self.present() if machine.name in self.rules["a1"].hosts}
        floating = self.rules["a1"].floating_agents if present else ()
        served = self.served()
        assert served.keys() == {slot for agent in floating for slot in agent.slots}, "a copy is not served"
        assert all(len(hosts) == 1 and hosts[0] in present for hosts in served.values())
        assert sum(len(machine.executing()) for machine in self.machines.values()) == len(served)
        leases = {
            name: machine.state.lease_with_expiry.lease
            for name, machine in present.items()
            if machine.state.lease_with_expiry
        }
        here = {
            cluster_keys.build_host_key(CLUSTER, name): (name, lease)
            for name, lease in leases.items()
            if not self.rules[name].is_drained or [name] in served.values()
        }
        claims = {
            cluster_keys.build_claim_key(CLUSTER, slot): (hosts[0], leases[hosts[0]]) for slot, hosts in served.items()
        }
        places = {
            cluster_keys.build_member_placement_key(CLUSTER, slot): (hosts[0], NO_LEASE)
            for slot, hosts in served.items()
        }
        found = {key: (each.value, each.lease) for key, each in self.store.entries.items() if _is_ours(key)}
        found.pop(cluster_keys.build_agreement_key(CLUSTER), None)
        for slot in served:
            found.pop(cluster_keys.build_job_record_key(CLUSTER, slot), None)
        coordinator, lease = found.pop(cluster_keys.build_coordinator_key(CLUSTER), ("", NO_LEASE))
        assert leases.get(coordinator, NO_LEASE) == lease, "no host coordinates"
        if present:
            assert found == here | claims | places
            assert not self.rules[coordinator].is_drained, "a drained host coordinates"
        assert {coordination.find_coordinator(each.state, self.rules[name]) for name, each in present.items()} <= {
            coordinator
        }
        assert all(machine.state.store_error is None for machine in present.values())

    def _check_change(
        self,
        machine: Machine,
        change: ChangeStore,
        before: Mapping[str, KeyValue],
        past: Mapping[str, KeyValue],
        rules: HostCoordinationSettings,
    ) -> None:
        here = {process.slot for process in machine.executing()}
        records = {cluster_keys.build_job_record_key(CLUSTER, slot) for slot in self.protected}
        for each in change.operations:
            if (claimed := cluster_keys.parse_claim_key(CLUSTER, each.key)) and not isinstance(each, Put):
                assert claimed not in here, "a claim is released of what executes"
            assert isinstance(each, Put) or each.key not in records, "the record of a job that is wanted is deleted"
            slot = cluster_keys.parse_placement_key(CLUSTER, each.key)
            if slot is None or (
                slot == STEP and STEP in machine.steps.configured_step_members and isinstance(each, Put)
            ):
                continue
            claim = before.get(cluster_keys.build_claim_key(CLUSTER, slot))
            if isinstance(each, Put) and cluster_keys.build_moved_state_key(CLUSTER, slot) == change.operations[-1].key:
                assert claim is not None, "a member is moved that nobody holds"
                assert claim.lease in machine.leases, "a member is moved by another than its holder"
                assert (slot, claim.create_revision, each.value) in self.requested_moves, "a move is repeated"
                assert cluster_keys.build_host_key(CLUSTER, each.value) in before, "a move is to a host that is away"
                self.moves += 1
                continue
            coordinator = before.get(cluster_keys.build_coordinator_key(CLUSTER))
            assert coordinator is not None, "a place is written without a coordinator"
            assert coordinator.lease in machine.leases, "a place is written by another than the coordinator"
            was = before.get(each.key)
            assert was == past.get(each.key), "a place is written over another that was not seen"
            if isinstance(each, Put):
                assert cluster_keys.build_host_key(CLUSTER, each.value) in past, (
                    "a copy is placed on a host that is away"
                )
                self._check_placement(slot, each.value, was, past, rules)
            else:
                assert not self._is_wanted(slot, past), "a copy that is wanted has no place"

    def _check_placement(
        self, slot: Slot, host: str, was: KeyValue | None, past: Mapping[str, KeyValue], rules: HostCoordinationSettings
    ) -> None:
        declared = _read_agreement(past).declared_config_by_host
        if declared.keys() == self.machines.keys() and len(set(declared.values())) == 1:
            self._check_spread(slot, host, past, rules)
        if was is not None:
            self.moves += 1
            is_right = was.value in declared and slot in declared[was.value].floating_members
            if record := past.get(cluster_keys.build_release_key(CLUSTER)):
                is_right = is_right and was.value not in parse_release_record(record.value).behind
            assert not is_right or cluster_keys.build_host_key(CLUSTER, was.value) not in past, "what is right is moved"
            assert host not in declared or slot in declared[host].floating_members, (
                "a copy is moved to a host that lacks it"
            )

    def _is_wanted(self, slot: Slot, past: Mapping[str, KeyValue]) -> bool:
        """Return whether a member is protected, or all hosts have it."""
        declared = _read_agreement(past).declared_config_by_host.values()
        return slot in self.protected or all(slot in each.floating_members for each in declared)

    def _check_spread(
        self, slot: Slot, host: str, past: Mapping[str, KeyValue], rules: HostCoordinationSettings
    ) -> None:
        places = [each.value for key, each in self.store.entries.items() if _agent_of(key) == slot.agent]
        there = [name for name in rules.hosts if cluster_keys.build_host_key(CLUSTER, name) in past]
        spread = {agent.agent: agent.spread for agent in rules.floating_agents}
        if spread.get(slot.agent):
            assert places.count(host) <= 1 + min(map(places.count, there)), "a host has two more than another one"


def _read_agreement(entries: Mapping[str, KeyValue]) -> Agreement:
    return parse_agreement(entries[cluster_keys.build_agreement_key(CLUSTER)].value)


def _agent_of(key: str) -> str | None:
    slot = cluster_keys.parse_placement_key(CLUSTER, key)
    return None if slot is None else slot.agent


def agreed(*rules: HostCoordinationSettings) -> KeyValue:
    """Return the key of the agreement after hosts have declared these configurations."""
    agreement = Agreement()
    for each in rules:
        own = DeclaredHostConfig(hosts=frozenset(each.hosts), floating_agents=frozenset(each.floating_agents))
        agreement = add_declaration(agreement, each.host, own, set())
    key = cluster_keys.build_agreement_key(rules[0].cluster)
    return KeyValue(key=key, value=format_agreement(agreement), create_revision=1, mod_revision=1, lease=NO_LEASE)


def _is_ours(key: str) -> bool:
    return key.startswith(cluster_keys.build_cluster_prefix(CLUSTER))
