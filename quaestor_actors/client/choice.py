"""Chooses the member that gets a call inside the client, without asking a balancer.

The choice depends on the members' running calls, latencies and failures, and on the call's affinity key. This module
does no I/O except on the table of call counts in shared memory, and its caller passes in the time.
"""

from __future__ import annotations

import math
import random
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from operator import attrgetter

from quaestor_actors.client.host_calls import HostCallTable
from quaestor_actors.client.other_clients import OtherClients
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.core.balancing.ejection import FAILED_CALLS_TO_IGNORE_REPORTED_LOAD, pick_member_by_share
from quaestor_actors.rpc.service_discovery_pb2 import CallCountsMsg, MemberMsg, PollServiceResponse

MAX_COMPARED_MEMBERS = 32
"""The maximum number of members that are compared for one call.

That keeps the cost constant, and is nearly as good as comparing all.
"""

AFFINITY_OVERLOAD_FACTOR = 1.25
"""The multiple of the mean load above which a member that is at its capacity counts as overloaded.

Calls whose affinity key maps to an overloaded member go to another member.
"""

SHARE_WHEN_FAILING = 0.25
"""A member's share of this process's calls while its last two have failed, unless a balancer has set one.

A member that fails at once looks idle. A balancer ejects it, but only if its siblings get calls, and do better.
"""

LOAD_ROUNDING_STEP = 0.25
"""The step to which the client rounds down the load rates that members report.

A report is up to a second old. Without rounding, all clients would rush to a member that was slightly less loaded.
"""

MIN_LOG_LATENCY_DIFFERENCE = 0.2
LATENCY_NOISE_THRESHOLD = 2.5
"""The threshold that decides whether a member is really slower or faster than usual, or only by chance.

The member's mean of log(call duration / usual duration) must differ from 0 by more than `MIN_LOG_LATENCY_DIFFERENCE` +
this value / sqrt(number of samples). The value is two standard deviations for exponentially distributed durations.
"""

MAX_LATENCY_SAMPLES = 100
LATENCY_SAMPLE_HALF_LIFE_S = 15.0
"""The seconds after which a member's latency samples count half, so that a slow member is tried again.

Independently of that, a member's latency is averaged over at most `MAX_LATENCY_SAMPLES` calls.
"""

LATENCY_SAMPLES_FOR_HALF_WEIGHT = 5
"""The number of samples at which a member's measured deviation from the usual latency counts half.

With fewer samples it counts less, because it may be chance.
"""

DURATION_WINDOW_CALLS = 200
"""The number of calls over which the usual duration of a method is averaged."""

MAX_LOG_LATENCY_RATIO = 3.0
"""The limit for the logarithm of one call's duration relative to the usual duration.

A call counts as at most 20 times as slow or as fast as usual.
"""

MAX_ASKING_CALLS_PER_S = 100
"""The calls of this host from which channels choose by themselves, although the service has other clients.

A request to a balancer costs about as much as an empty call, and one balancer answers all clients.
"""

MAX_CALL_REPORT_BYTES = 60_000
"""The size limit of one report of call counts to a balancer.

A balancer accepts 64 KB. Counts that do not fit wait for the next report.
"""

_LATENCY_SORT_KEY = attrgetter("likely_speed_log", "used_as")
_LEAST_RECENTLY_USED_SORT_KEY = attrgetter("used_as")

_UINT64_MASK = 2**64 - 1
_HASH_MULTIPLIER = 0x9E3779B97F4A7C15


class DurationEstimate:
    """A running estimate of how long an operation usually takes.

    It needs no lock, because a lost measurement is harmless.
    """

    def __init__(self) -> None:
        """Create an estimate that has no measurements yet."""
        self._mean_log_duration = 0.0
        self._sample_count = 0

    def record_duration(self, duration_s: float) -> float:
        """Record a duration, and return log(duration / geometric mean of the recent durations)."""
        log = math.log(max(duration_s, 1e-9))
        self._sample_count = min(self._sample_count + 1, DURATION_WINDOW_CALLS)
        self._mean_log_duration += (log - self._mean_log_duration) / self._sample_count
        return log - self._mean_log_duration


@dataclass(slots=True, eq=False)
class MemberStats:
    """The load, latency and call counts of one member, from the balancer and from this process."""

    location: ServiceLocation
    address_hash: int = field(init=False)
    capacity: int = 1
    relative_capacity: float = 1.0
    """The member's capacity relative to the mean capacity."""
    share: float | None = None
    """The member's share of calls as set by the balancer, or None for the full share."""
    is_local: bool = False
    host_table_row: int | None = None
    running_calls: int = 0
    """The number of running calls from this process."""
    reported_load: float = 0.0
    """The member's own measure of its load, as a number of running calls."""
    other_hosts_calls: int = 0
    """Its running calls from other hosts. They tell whether it is full, but are too old to compare members by."""
    failures_in_a_row: int = 0
    ended_calls: int = 0
    failed_calls: int = 0
    """The number of failed calls since the last report to a balancer.

    `ended_calls` covers the same period.
    """
    used_as: int = 0
    """The sequence number of this process's last call to the member, to find the least recently used one."""
    slowness: float = 1.0
    mean_log_relative_latency: float = 0.0
    latency_sample_count: float = 0.0
    likely_speed_log: float = 0.0
    """How much slower than usual the member probably is, as the mean of log(duration / usual duration).

    With few samples, the value is scaled towards 0, because the difference may be chance.
    """

    def __post_init__(self) -> None:
        self.address_hash = _hash_to_uint64(self.location.address.encode())

    @property
    def fixed_share(self) -> float | None:
        """The share of the calls that it gets by lot, or None if it is chosen by its load."""
        is_failing = self.failures_in_a_row >= FAILED_CALLS_TO_IGNORE_REPORTED_LOAD
        return SHARE_WHEN_FAILING if self.share is None and is_failing else self.share

    def record_speed(self, log_ratio: float) -> None:
        """Record how long one call to the member took, given as log(duration / usual duration of the method)."""
        self.latency_sample_count = min(self.latency_sample_count + 1, MAX_LATENCY_SAMPLES)
        limited = max(-MAX_LOG_LATENCY_RATIO, min(log_ratio, MAX_LOG_LATENCY_RATIO))
        self.mean_log_relative_latency += (limited - self.mean_log_relative_latency) / self.latency_sample_count
        self.decay_latency_samples(1.0)

    def decay_latency_samples(self, factor: float) -> None:
        """Multiply the weight of the member's past latency samples by `factor`, and recompute `slowness`.

        `slowness` stays 1 unless the measured latency differs from the usual one by more than chance explains.
        """
        self.latency_sample_count *= factor
        is_clear = (abs(self.mean_log_relative_latency) - MIN_LOG_LATENCY_DIFFERENCE) * math.sqrt(
            self.latency_sample_count
        ) > LATENCY_NOISE_THRESHOLD
        self.slowness = math.exp(self.mean_log_relative_latency) if is_clear else 1.0
        self.likely_speed_log = (
            self.mean_log_relative_latency
            * self.latency_sample_count
            / (self.latency_sample_count + LATENCY_SAMPLES_FOR_HALF_WEIGHT)
        )


class ClientSideMemberPicker:
    """Picks the member of one service that gets each call.

    The caller must hold a lock. Times are monotonic seconds.
    """

    def __init__(self, service: str, host_calls: HostCallTable) -> None:
        """Create a picker that knows no members yet."""
        self.listed_members: list[MemberStats] = []
        """The members in the balancer's last answer, in random order."""
        self.affinity_key = ""
        self.has_queue = False
        self.queue_balancers: tuple[str, ...] = ()
        self.running_calls = 0
        self._service = service
        self._host_call_table = host_calls
        self._random = random.Random()  # noqa: S311 - spreads load, keeps no secret
        self._members: dict[ServiceLocation, MemberStats] = {}
        """The statistics by location, for all listed members and for others that still have running calls."""
        self._prefers_same_host = False
        self._balancer_has_custom_ranking = False
        self._is_load_reported_by_all_members = False
        self._fixed_shares: dict[MemberStats, float] = {}
        """The members that get a fixed share of the calls instead of being chosen by load, with their shares."""
        self._load_balanced_members: list[MemberStats] = []
        """The listed members without a fixed share, which are chosen by load."""
        self._started_call_count = 0
        self._renewed_at = -math.inf
        self._started_at_renewal = 0
        self._other_clients = OtherClients()

    def needs_balancer(self, *, may_skip: bool, now: float) -> bool:
        """Return whether a balancer knows better where the next call should go.

        Without `may_skip`, that is whenever all members report their load.
        """
        if self.affinity_key or self._prefers_same_host:
            return False
        others = self._other_clients
        has_others = now < others.exist_until and others.host_calls_per_s < MAX_ASKING_CALLS_PER_S
        return self._balancer_has_custom_ranking or (
            self._is_load_reported_by_all_members and (has_others or not may_skip)
        )

    def distrusts(self, location: ServiceLocation) -> bool:
        """Return whether this process has found a member failing or clearly slow, which a balancer may not know."""
        member = self._members.get(location)
        if member is None or self._balancer_has_custom_ranking:
            return False
        return member.slowness > 1 or member.fixed_share != member.share

    def find_free_member(self, *, avoided: Collection[ServiceLocation]) -> MemberStats | None:
        """Return the best member that this host's calls leave a slot, for a queue whose balancer is away."""
        others = [each for each in self.listed_members if each.location not in avoided and each.share != 0]
        usable = others or self.listed_members
        free = {each for each in usable if self._count_running_calls_from_this_host(each) < each.capacity}
        taken = [each.location for each in self.listed_members if each not in free]
        return self.choose(affinity=None, avoided=dict.fromkeys(taken)) if free else None

    def choose(self, *, affinity: bytes | None, avoided: Collection[ServiceLocation]) -> MemberStats:
        """Return the best listed member for a call. At least one member must be listed.

        Args:
            affinity: The call's value of the affinity key; None: it has none.
            avoided: Locations that are chosen only if there are no others, the first of them rather than the last.
        """
        by_load, shares = self._load_balanced_members, self._fixed_shares
        if avoided:
            by_load = [each for each in by_load if each.location not in avoided]
            shares = {each: share for each, share in shares.items() if each.location not in avoided}
            if not by_load and not shares:
                order = {location: place for place, location in enumerate(avoided)}
                return min(self.listed_members, key=lambda each: order[each.location])
        if not by_load:
            largest = max(shares.values())
            by_load = [each for each, share in shares.items() if share == largest]
            shares = {each: share / largest for each, share in shares.items() if share < largest}
        if affinity is not None:
            return self._choose_by_affinity(affinity, by_load, shares)
        if self._prefers_same_host:
            by_load = (with_room := [each for each in by_load if not self._is_member_at_capacity(each)]) or by_load
            if near := [each for each in with_room if each.is_local]:
                by_load, shares = near, {each: share for each, share in shares.items() if each.is_local}
        drawn = pick_member_by_share(shares, others=len(by_load), chance=self._random.random()) if shares else None
        best = self._find_least_loaded_member(by_load)
        return best if drawn is None or self._estimate_member_load(drawn) > self._estimate_member_load(best) else drawn

    def start(self, location: ServiceLocation) -> MemberStats:
        """Record the start of a call at a location, and return its statistics. `end_call` must follow."""
        if (member := self._members.get(location)) is None:
            member = self._members[location] = MemberStats(location)
        self.running_calls += 1
        self._started_call_count += 1
        member.running_calls += 1
        member.used_as = self._started_call_count
        if member.host_table_row is not None:
            self._host_call_table.publish_counts(
                member.host_table_row, running_calls=member.running_calls, started_calls=self._started_call_count
            )
        return member

    def end_call(self, member: MemberStats, *, has_failed: bool | None) -> None:
        """Count the end of a call at a member.

        `has_failed` is None if the outcome says nothing about the member.
        """
        self.running_calls -= 1
        member.running_calls -= 1
        if member.host_table_row is not None:
            self._host_call_table.publish_counts(
                member.host_table_row, running_calls=member.running_calls, started_calls=self._started_call_count
            )
        if has_failed is not None:
            member.ended_calls += 1
            member.failed_calls += has_failed
            before, member.failures_in_a_row = member.fixed_share, member.failures_in_a_row + 1 if has_failed else 0
            if member.fixed_share != before:
                self._split_members_by_fixed_share()

    def collect_report(self) -> Iterator[CallCountsMsg]:
        """Yield each member's call counts for a report to a balancer.

        Each ended call is reported once.
        """
        size = 0
        for member in self._members.values():
            if member.ended_calls or member.running_calls:
                location = member.location
                counts = CallCountsMsg(
                    host_name=location.host_name,
                    port=location.port,
                    ended=member.ended_calls,
                    failed=member.failed_calls,
                    running=member.running_calls,
                )
                if (size := size + counts.ByteSize() + 3) > MAX_CALL_REPORT_BYTES:
                    return
                member.ended_calls = member.failed_calls = 0
                yield counts

    def apply_balancer_answer(self, answer: PollServiceResponse, local_hosts: Container[str], now: float) -> None:
        """Apply a balancer's list of members. `local_hosts` has the names of this host."""
        self.affinity_key, self._prefers_same_host = answer.affinity_key, answer.same_host_first
        self._balancer_has_custom_ranking = answer.has_own_ranking
        self.has_queue, self.queue_balancers = answer.has_queue, tuple(answer.queue_balancers)
        self._is_load_reported_by_all_members = all(each.reports_load for each in answer.members)
        listed_members: dict[MemberStats, MemberMsg] = {}
        for message in answer.members:
            location = ServiceLocation(self._service, message.host_name, message.port)
            if (member := self._members.get(location)) is None:
                member = self._members[location] = MemberStats(location)
            member.capacity, member.is_local = max(1, message.capacity), message.host_name in local_hosts
            member.share = message.share if message.HasField("share") else None
            listed_members[member] = message
        self._members = {at: each for at, each in self._members.items() if each in listed_members or each.running_calls}
        mean_capacity = sum(each.capacity for each in listed_members) / max(1, len(listed_members))
        for member in listed_members:
            member.relative_capacity = member.capacity / mean_capacity
        self.listed_members = self._random.sample(list(listed_members), len(listed_members))
        self._split_members_by_fixed_share()
        self.renew(now)
        host_running = {each: self._count_running_calls_from_this_host(each) for each in listed_members}
        self._other_clients.compare(answer.members, host_running=sum(host_running.values()), now=now)
        has_others = now < self._other_clients.exist_until
        for member, message in listed_members.items():
            member.other_hosts_calls = max(0, message.running - host_running[member]) if has_others else 0
            member.reported_load = message.load_rate // LOAD_ROUNDING_STEP * LOAD_ROUNDING_STEP * member.capacity

    def renew(self, now: float) -> None:
        """Reduce the weight of old statistics, and renew this process's entries in the `HostCallTable`.

        Call this every few seconds.
        """
        passed_s, own_started = now - self._renewed_at, self._started_call_count - self._started_at_renewal
        self._renewed_at, self._started_at_renewal = now, self._started_call_count
        by_address = {each.location.address: each for each in self.listed_members}
        running_by_address = ((address, by_address[address].running_calls) for address in sorted(by_address))
        rows, others_started = self._host_call_table.renew(running_by_address, started_calls=self._started_call_count)
        self._other_clients.host_calls += own_started + others_started
        for member in self._members.values():
            member.host_table_row = rows.get(member.location.address)
            member.decay_latency_samples(0.5 ** (passed_s / LATENCY_SAMPLE_HALF_LIFE_S))

    def _split_members_by_fixed_share(self) -> None:
        self._fixed_shares = {each: share for each in self.listed_members if (share := each.fixed_share) is not None}
        self._load_balanced_members = [each for each in self.listed_members if each not in self._fixed_shares]

    def _choose_by_affinity(
        self, value: bytes, by_load: Sequence[MemberStats], shares: Mapping[MemberStats, float]
    ) -> MemberStats:
        """Choose a member for an affinity value by rendezvous hashing, skipping overloaded members."""
        key = _hash_to_uint64(value)
        members, overload_threshold = [*by_load, *shares], None
        for member in sorted(members, key=lambda each: _mix_hash_bits(key ^ each.address_hash)):
            if (share := shares.get(member)) is not None and self._random.random() >= share:
                continue
            if not self._is_member_at_capacity(member):
                return member
            if overload_threshold is None:
                overload_threshold = (
                    AFFINITY_OVERLOAD_FACTOR
                    * sum(map(self._estimate_member_load, by_load))
                    / sum(each.relative_capacity for each in by_load)
                )
            if self._estimate_member_load(member) / member.relative_capacity <= overload_threshold:
                return member
        return self._find_least_loaded_member(by_load)

    def _find_least_loaded_member(self, members: Sequence[MemberStats]) -> MemberStats:
        """Return the member that is expected to complete a new call soonest.

        If several are equal and the service is busy, take the one that seems fastest: that does no harm even if the
        difference is only chance. If the service is quiet, take the least recently used one, so that all members get
        calls.
        """
        if len(members) > MAX_COMPARED_MEMBERS:
            first = self._random.randrange(len(members))
            members = [members[(first + step) % len(members)] for step in range(MAX_COMPARED_MEMBERS)]
        counts = [self._estimate_member_load(each) for each in members]
        costs = [
            (count / each.relative_capacity + 1) * each.slowness for each, count in zip(members, counts, strict=True)
        ]
        least = min(costs)
        equal = [each for each, cost in zip(members, costs, strict=True) if cost == least]
        return min(equal, key=_LATENCY_SORT_KEY if 2 * sum(counts) > len(members) else _LEAST_RECENTLY_USED_SORT_KEY)

    def _is_member_at_capacity(self, member: MemberStats) -> bool:
        return (
            max(
                self._count_running_calls_from_this_host(member) + member.other_hosts_calls,
                member.reported_load,
            )
            >= member.capacity
        )

    def _estimate_member_load(self, member: MemberStats) -> float:
        return self._count_running_calls_from_this_host(member) + member.reported_load

    def _count_running_calls_from_this_host(self, member: MemberStats) -> int:
        return member.running_calls + (
            0
            if member.host_table_row is None
            else self._host_call_table.count_other_processes_calls(member.host_table_row)
        )


def _hash_to_uint64(value: bytes) -> int:
    return int.from_bytes(blake2b(value, digest_size=8).digest())


def _mix_hash_bits(number: int) -> int:
    number = number * _HASH_MULTIPLIER & _UINT64_MASK
    return (number ^ number >> 32) * _HASH_MULTIPLIER & _UINT64_MASK
