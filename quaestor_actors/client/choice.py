"""Chooses the member that gets a call inside the client, without asking a balancer.

For each call, routing.py calls `Picker.choose`, which usually ends in `_least_loaded`. `start` and `end` then count the
call at its member. Meanwhile, service_watch.py carries `collect_report` to a balancer, and its answer to `update`.

- A member's *load* is the calls that this host has running there, plus what the member says of itself.
- A member with a *fixed share*, such as a failing one, gets its calls by lot. All others get them by load.
- The *lag* of a call is log(its duration / the usual duration of its method). 0 is usual, and less is faster.

If `needs_balancer` says so, the call goes on to adapters/balancing/balancer.py instead. Either way, it arrives at
worker/load.py. This module does no I/O except on the host's table of calls, and its caller passes in the time.
"""

from __future__ import annotations

import math
import random
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from operator import attrgetter

from quaestor_actors.client.host_calls import HostCallTable, OtherClients
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.core.balancing.ejection import FAILING_STREAK, pick_member_by_share
from quaestor_actors.core.balancing.timing import MAX_LONG_POLL_S
from quaestor_actors.rpc.service_discovery_pb2 import CallCountsMsg, MemberMsg, PollServiceResponse

MAX_COMPARED_MEMBERS = 32
"""It keeps the cost of a call constant, and is nearly as good as comparing all."""
AFFINITY_OVERLOAD_FACTOR = 1.25
"""The multiple of the mean load above which a full member passes the calls of its affinity values on to others."""
SHARE_WHEN_FAILING = 0.25
"""A member's share of this process's calls while its last two have failed, unless a balancer has set one.

A member that fails at once looks idle. A balancer ejects it, but only if its siblings get calls, and do better.
"""
LOAD_STEP = 0.25
"""Reported loads are rounded down. They are up to a second old, and all clients would rush to a slightly lower one."""
MAX_ASKING_CALLS_PER_S = 100
"""The calls of this host from which channels choose by themselves, although the service has other clients.

A request to a balancer costs about as much as an empty call, and one balancer answers all clients.
"""
MAX_REPORT_BYTES = 60_000
"""A balancer accepts 64 KB. Counts that do not fit wait for the next report."""

USUAL_DURATION_SAMPLES = 200
MAX_LAG = 3.0
"""A call counts as at most 20 times as slow or as fast as usual."""
MIN_CLEAR_LAG = 0.2
LAG_NOISE = 2.5
"""Two standard deviations of one call's lag, for exponentially distributed durations."""
MAX_LAG_SAMPLES = 100
LAG_SAMPLES_FOR_HALF_WEIGHT = 5
LAG_HALF_LIFE_S = 15.0
"""Samples fade, so that a slow member is tried again."""

_FASTEST = attrgetter("likely_lag", "last_call")
_LEAST_RECENTLY_USED = attrgetter("last_call")

_UINT64_MASK = 2**64 - 1
_HASH_MULTIPLIER = 0x9E3779B97F4A7C15


@dataclass(slots=True, eq=False)
class Member:
    """What this process knows about one member."""

    location: ServiceLocation
    address_hash: int = field(init=False)
    row: int | None = None
    """In the host's table of calls."""

    # From the balancer.
    capacity: int = 1
    relative_capacity: float = 1.0
    """1 is the mean of all members."""
    share: float | None = None
    """None is the full share."""
    is_local: bool = False
    has_gate: bool = False
    reported_load: float = 0.0
    """The member's own measure of its load, as a number of running calls."""
    other_hosts_calls: int = 0
    """They tell whether it is full, but are too old to compare members by."""

    # From the calls of this process.
    running: int = 0
    ended: int = 0
    """Since the last report to a balancer."""
    failed: int = 0
    """Those of `ended` that have failed."""
    failures_in_a_row: int = 0
    last_call: int = 0
    """A sequence number."""
    lag_samples: float = 0.0
    mean_lag: float = 0.0
    likely_lag: float = 0.0
    """The mean, scaled towards 0 if there are few samples, because it may be chance."""
    slowness: float = 1.0
    """How many times as long as usual its calls take. It stays 1 while chance explains the difference."""

    def __post_init__(self) -> None:
        self.address_hash = _hash(self.location.address.encode())

    @property
    def fixed_share(self) -> float | None:
        is_failing = self.failures_in_a_row >= FAILING_STREAK
        return SHARE_WHEN_FAILING if self.share is None and is_failing else self.share

    def record_lag(self, lag: float) -> None:
        self.lag_samples = min(self.lag_samples + 1, MAX_LAG_SAMPLES)
        self.mean_lag += (max(-MAX_LAG, min(lag, MAX_LAG)) - self.mean_lag) / self.lag_samples
        self.judge_speed()

    def judge_speed(self) -> None:
        is_clear = (abs(self.mean_lag) - MIN_CLEAR_LAG) * math.sqrt(self.lag_samples) > LAG_NOISE
        self.slowness = math.exp(self.mean_lag) if is_clear else 1.0
        self.likely_lag = self.mean_lag * self.lag_samples / (self.lag_samples + LAG_SAMPLES_FOR_HALF_WEIGHT)


class Picker:
    """Picks among the members of one service. The caller holds a lock. Times are monotonic seconds."""

    def __init__(self, service: str, table: HostCallTable) -> None:
        self._service = service
        self._table = table
        self._random = random.Random()  # noqa: S311 - spreads load, keeps no secret

        self.members: list[Member] = []
        """Those of the balancer's last answer, in random order. Each is in either `_by_load` or `_shares`."""
        self._by_load: list[Member] = []
        self._shares: dict[Member, float] = {}
        self._known: dict[ServiceLocation, Member] = {}
        """It also has those that are not listed, but have running calls."""

        self.affinity_key = ""
        self.has_queue = self.has_only_gateway = False
        self.queue_balancers: tuple[str, ...] = ()
        self._same_host_first = False
        self._has_custom_ranking = False
        self._all_report_load = False

        self.running = 0
        self._started = 0
        self._renewed_at = -math.inf
        self._started_at_renewal = 0
        self._other_clients = OtherClients()

    def choose(self, *, affinity: bytes | None, avoided: Collection[ServiceLocation]) -> Member:
        """Return the best of `members`, which must not be empty.

        Args:
            affinity: The call's value of the affinity key; None: it has none.
            avoided: Locations that are chosen only if there are no others, the first of them rather than the last.
        """
        by_load, shares = self._by_load, self._shares
        if avoided:
            by_load = [each for each in by_load if each.location not in avoided]
            shares = {each: share for each, share in shares.items() if each.location not in avoided}
            if not by_load and not shares:
                order = {location: place for place, location in enumerate(avoided)}
                return min(self.members, key=lambda each: order[each.location])
        if not by_load:
            # Somebody has to take the call, so the largest share counts as the full one.
            largest = max(shares.values())
            by_load = [each for each, share in shares.items() if share == largest]
            shares = {each: share / largest for each, share in shares.items() if share < largest}
        if affinity is not None:
            return self._choose_by_affinity(affinity, by_load, shares)
        if self._same_host_first:
            with_room = [each for each in by_load if not self._is_full(each)]
            by_load = with_room or by_load
            if local := [each for each in with_room if each.is_local]:
                by_load, shares = local, {each: share for each, share in shares.items() if each.is_local}
        drawn = pick_member_by_share(shares, others=len(by_load), chance=self._random.random()) if shares else None
        best = self._least_loaded(by_load)
        return best if drawn is None or self._load(drawn) > self._load(best) else drawn

    def _least_loaded(self, members: Sequence[Member]) -> Member:
        """Return the member that is expected to complete a new call soonest.

        In a busy service, a tie goes to the one that seems fastest: that does no harm even if it is only chance. In a
        quiet one, it goes to the least recently used, so that all members get calls.
        """
        if len(members) > MAX_COMPARED_MEMBERS:
            first = self._random.randrange(len(members))
            members = [members[(first + step) % len(members)] for step in range(MAX_COMPARED_MEMBERS)]
        loads = [self._load(each) for each in members]
        costs = [(load / each.relative_capacity + 1) * each.slowness for each, load in zip(members, loads, strict=True)]
        least = min(costs)
        tied = [each for each, cost in zip(members, costs, strict=True) if cost == least]
        is_busy = 2 * sum(loads) > len(members)
        return min(tied, key=_FASTEST if is_busy else _LEAST_RECENTLY_USED)

    def _load(self, member: Member) -> float:
        return self._host_calls(member) + member.reported_load

    def _is_full(self, member: Member) -> bool:
        return max(self._host_calls(member) + member.other_hosts_calls, member.reported_load) >= member.capacity

    def _host_calls(self, member: Member) -> int:
        return member.running + (0 if member.row is None else self._table.count_others(member.row))

    def start(self, location: ServiceLocation) -> Member:
        """Count a call, whoever has chosen its location. `end` must follow."""
        if (member := self._known.get(location)) is None:
            member = self._known[location] = Member(location)
        self.running += 1
        self._started += 1
        member.running += 1
        member.last_call = self._started
        if member.row is not None:
            self._table.publish(member.row, running=member.running, started=self._started)
        return member

    def end(self, member: Member, *, has_failed: bool | None) -> None:
        """Count the end of a call. `has_failed` is None if the outcome says nothing about the member."""
        self.running -= 1
        member.running -= 1
        if member.row is not None:
            self._table.publish(member.row, running=member.running, started=self._started)
        if has_failed is not None:
            share_before = member.fixed_share
            member.ended += 1
            member.failed += has_failed
            member.failures_in_a_row = member.failures_in_a_row + 1 if has_failed else 0
            if member.fixed_share != share_before:
                self._split_by_share()

    def needs_balancer(self, *, may_skip: bool, now: float) -> bool:
        """Return whether a balancer knows better: by a custom ranking, or because it sees the calls of other clients.

        Without `may_skip`, that is whenever all members report their load.
        """
        if self.affinity_key or self._same_host_first:
            return False
        others = self._other_clients
        is_worth_asking = now < others.exist_until and others.host_calls_per_s < MAX_ASKING_CALLS_PER_S
        return self._has_custom_ranking or (self._all_report_load and (is_worth_asking or not may_skip))

    def distrusts(self, location: ServiceLocation) -> bool:
        """Return whether this process has found a member failing or clearly slow, which a balancer may not know."""
        member = self._known.get(location)
        if member is None or self._has_custom_ranking:
            return False
        return member.slowness > 1 or member.fixed_share != member.share

    def find_free(self, *, avoided: Collection[ServiceLocation]) -> Member | None:
        """Return the best member at which this host's calls leave a slot, for a queue whose balancer is away."""
        usable = [each for each in self.members if each.location not in avoided and each.share != 0] or self.members
        free = {each for each in usable if self._host_calls(each) < each.capacity}
        taken = [each.location for each in self.members if each not in free]
        return self.choose(affinity=None, avoided=dict.fromkeys(taken)) if free else None

    def _choose_by_affinity(self, affinity: bytes, by_load: Sequence[Member], shares: Mapping[Member, float]) -> Member:
        """Choose by rendezvous hashing, and skip overloaded members."""
        key, max_load = _hash(affinity), None
        for member in sorted([*by_load, *shares], key=lambda each: _mix_bits(key ^ each.address_hash)):
            if (share := shares.get(member)) is not None and self._random.random() >= share:
                continue
            if not self._is_full(member):
                return member
            if max_load is None:
                capacity = sum(each.relative_capacity for each in by_load)
                max_load = AFFINITY_OVERLOAD_FACTOR * sum(map(self._load, by_load)) / capacity
            if self._load(member) / member.relative_capacity <= max_load:
                return member
        return self._least_loaded(by_load)

    def collect_report(self) -> Iterator[CallCountsMsg]:
        """Yield each member's counts for a balancer. Each ended call is reported once."""
        size = 0
        for member in self._known.values():
            if member.ended or member.running:
                counts = CallCountsMsg(
                    host_name=member.location.host_name,
                    port=member.location.port,
                    ended=member.ended,
                    failed=member.failed,
                    running=member.running,
                )
                if (size := size + counts.ByteSize() + 3) > MAX_REPORT_BYTES:
                    return
                member.ended = member.failed = 0
                yield counts

    def update(self, answer: PollServiceResponse, local_hosts: Container[str], now: float) -> None:
        """Take the settings, the members and their loads from a balancer. `local_hosts` has the names of this host."""
        self.affinity_key, self._same_host_first = answer.affinity_key, answer.same_host_first
        self._has_custom_ranking = answer.has_own_ranking
        self.has_queue, self.queue_balancers = answer.has_queue, tuple(answer.queue_balancers)
        self.has_only_gateway = answer.has_only_gateway
        self._all_report_load = all(each.reports_load for each in answer.members)

        listed: dict[Member, MemberMsg] = {}
        for message in answer.members:
            location = ServiceLocation(self._service, message.host_name, message.port)
            if (member := self._known.get(location)) is None:
                member = self._known[location] = Member(location)
            member.capacity, member.is_local = max(1, message.capacity), message.host_name in local_hosts
            member.share, member.has_gate = message.share if message.HasField("share") else None, message.has_gate
            listed[member] = message
        self._known = {location: each for location, each in self._known.items() if each in listed or each.running}
        mean_capacity = sum(each.capacity for each in listed) / max(1, len(listed))
        for member in listed:
            member.relative_capacity = member.capacity / mean_capacity
        self.members = self._random.sample(list(listed), len(listed))
        self._split_by_share()
        self.renew(now)

        host_calls = {each: self._host_calls(each) for each in listed}
        self._other_clients.compare(answer.members, host_running=sum(host_calls.values()), now=now)
        has_others = now < self._other_clients.exist_until
        for member, message in listed.items():
            member.other_hosts_calls = max(0, message.running - host_calls[member]) if has_others else 0
            member.reported_load = message.load_rate // LOAD_STEP * LOAD_STEP * member.capacity

    def keep_claims(self, now: float) -> None:
        """Renew if no poll has done so lately. Those for a service with a queue are rare."""
        if now >= self._renewed_at + MAX_LONG_POLL_S:
            self.renew(now)

    def renew(self, now: float) -> None:
        """Keep this process's place in the host's table, and let old samples fade. Call this every few seconds."""
        passed_s, own_started = now - self._renewed_at, self._started - self._started_at_renewal
        self._renewed_at, self._started_at_renewal = now, self._started
        by_address = {each.location.address: each for each in self.members}
        running = ((address, by_address[address].running) for address in sorted(by_address))
        rows, others_started = self._table.renew(running, started=self._started)
        self._other_clients.host_calls += own_started + others_started
        for member in self._known.values():
            member.row = rows.get(member.location.address)
            member.lag_samples *= 0.5 ** (passed_s / LAG_HALF_LIFE_S)
            member.judge_speed()

    def _split_by_share(self) -> None:
        self._shares = {each: share for each in self.members if (share := each.fixed_share) is not None}
        self._by_load = [each for each in self.members if each not in self._shares]


class UsualDuration:
    """The geometric mean of a method's recent durations. It needs no lock, because a lost measurement is harmless."""

    def __init__(self) -> None:
        self._mean_log = 0.0
        self._samples = 0

    def record(self, duration_s: float) -> float:
        """Return the lag of this call."""
        log = math.log(max(duration_s, 1e-9))
        self._samples = min(self._samples + 1, USUAL_DURATION_SAMPLES)
        self._mean_log += (log - self._mean_log) / self._samples
        return log - self._mean_log


def _hash(value: bytes) -> int:
    return int.from_bytes(blake2b(value, digest_size=8).digest())


def _mix_bits(number: int) -> int:
    number = number * _HASH_MULTIPLIER & _UINT64_MASK
    return (number ^ number >> 32) * _HASH_MULTIPLIER & _UINT64_MASK
