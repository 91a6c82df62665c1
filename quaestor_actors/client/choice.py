"""Chooses the member that gets a call inside the client, without asking a balancer.

The choice depends on the members' running calls, latencies and failures, and on the call's affinity key. This module
does no I/O except on the table of call counts in shared memory, and its caller passes in the time.
"""

from __future__ import annotations

import math
import random
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from hashlib import blake2b
from operator import attrgetter

from quaestor_actors.client.host_calls import HostCallTable
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.core.balancing.ejection import (
    COUNTS_OF_ONE_FAILED_CALL,
    COUNTS_OF_ONE_SUCCESSFUL_CALL,
    EJECTION_ERROR_RATE_MARGIN,
    SESSION_AFFINITY_EJECTION_MARGIN,
    EjectionTracker,
    pick_member_by_share,
)
from quaestor_actors.rpc.service_discovery_pb2 import CallCountsMsg, MemberMsg, PollServiceResponse

MAX_COMPARED_MEMBERS = 32
"""The maximum number of members that are compared for one call.

That keeps the cost constant, and is nearly as good as comparing all.
"""

AFFINITY_OVERLOAD_FACTOR = 1.25
"""The multiple of the mean load above which a member that is at its capacity counts as overloaded.

Calls whose affinity key maps to an overloaded member go to another member.
"""

AFFINITY_CALLS_KEPT_WHEN_FAILING = 0.5
"""The fraction of the calls with affinity to a member that it still gets after its last calls failed.

The other calls go to its siblings, which shows whether those do better.
"""

LOAD_ROUNDING_STEP = 0.25
"""The step to which the client rounds down the loads that members report.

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

MAX_LOG_LATENCY_RATIO = 3.0
"""The limit for the logarithm of one call's duration relative to the usual duration.

A call counts as at most 20 times as slow or as fast as usual.
"""

CALL_COUNT_HALF_LIFE_S = 2.0
FREQUENT_CALLS_THRESHOLD = 30
"""The number of recent calls from this host at which a service counts as frequently called.

Older calls count less and less, so this value corresponds to about ten calls a second.
"""

MIN_CALL_FRACTION_OF_ONLY_CLIENT = 0.95
"""The fraction of a service's recent calls that this host must start to count as its only client."""

MAX_CALL_REPORT_BYTES = 60_000
"""The size limit of one report of call counts to a balancer.

A balancer accepts 64 KB. Counts that do not fit wait for the next report.
"""

_LATENCY_SORT_KEY = attrgetter("likely_speed_log", "used_as")
_LEAST_RECENTLY_USED_SORT_KEY = attrgetter("used_as")

_UINT64_MASK = 2**64 - 1
_HASH_MULTIPLIER = 0x9E3779B97F4A7C15


class MemberStats:
    """The load, latency and call counts of one member, from the balancer and from this process."""

    __slots__ = (
        "address_hash",
        "capacity",
        "ended_calls",
        "failed_calls",
        "host_table_row",
        "is_local",
        "last_reported_total_calls",
        "latency_sample_count",
        "likely_speed_log",
        "load_from_other_hosts",
        "location",
        "mean_log_relative_latency",
        "other_hosts_calls",
        "relative_capacity",
        "running_calls",
        "share",
        "slowness",
        "used_as",
    )

    def __init__(self, location: ServiceLocation) -> None:
        """Create the statistics for a location that has had no calls yet."""
        self.location = location
        self.address_hash = _hash_to_uint64(location.address.encode())
        self.capacity = 1
        self.relative_capacity = 1.0
        """The member's capacity relative to the mean capacity."""
        self.share: float | None = None
        """The member's share of calls as set by the balancer, or None for the full share."""
        self.is_local = False
        self.host_table_row: int | None = None
        self.running_calls = 0
        """The number of running calls from this process."""
        self.load_from_other_hosts = 0.0
        """The member's estimated load from sources other than this host, as a number of running calls."""
        self.other_hosts_calls: int | None = None
        self.last_reported_total_calls: int | None = None
        """The total number of calls that the member had started at its last load report, or None if unknown.

        `other_hosts_calls` has its running calls from other hosts.
        """
        self.ended_calls = 0
        self.failed_calls = 0
        """The number of failed calls since the last report to a balancer.

        `ended_calls` covers the same period.
        """
        self.used_as = 0
        """The sequence number of this process's last call to the member, to find the least recently used one."""
        self.slowness = 1.0
        self.mean_log_relative_latency = 0.0
        self.latency_sample_count = 0.0
        self.likely_speed_log = 0.0
        """How much slower than usual the member probably is, as the mean of log(duration / usual duration).

        With few samples, the value is scaled towards 0, because the difference may be chance.
        """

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
        self.running_calls = 0
        self._service = service
        self._host_call_table = host_calls
        self._random = random.Random()  # noqa: S311 - spreads load, keeps no secret
        self._members: dict[ServiceLocation, MemberStats] = {}
        """The statistics by location, for all listed members and for others that still have running calls."""
        self._prefers_same_host = False
        self._balancer_has_custom_ranking = False
        self._is_load_reported_by_all_members = False
        self._ejections = EjectionTracker[MemberStats]()
        self._fixed_shares: dict[MemberStats, float] = {}
        """The members that get a fixed share of the calls instead of being chosen by load, with their shares."""
        self._load_balanced_members: list[MemberStats] = []
        """The listed members without a fixed share, which are chosen by load."""
        self._ejection_state_at_last_split: tuple[object, object] = None, None
        self._started_call_count = 0
        self._last_refresh_time_and_call_count: tuple[float, int] | None = None
        """The time of the last call of `renew`, and the number of calls that this process had started by then."""
        self._recent_call_count_of_this_host = 0.0
        self._recent_call_count_of_all_hosts = 0.0
        """The exponentially decaying count of the service's recent calls from all hosts.

        `_recent_call_count_of_this_host` counts those from this host.
        """
        self._is_only_host_calling_service = False

    def needs_balancer(self, *, is_short: bool, may_skip: bool) -> bool:
        """Return whether the next call should ask a balancer instead of being routed locally.

        Args:
            is_short: Asking a balancer would take a noticeable part of the call's time.
            may_skip: The user lets calls skip the balancer where it gains little.
        """
        if self.affinity_key or self._prefers_same_host:
            return False
        if self._balancer_has_custom_ranking:
            return True
        if not self._is_load_reported_by_all_members:
            return False
        return not (
            may_skip
            and self._recent_call_count_of_this_host >= FREQUENT_CALLS_THRESHOLD
            and (is_short or self._is_only_host_calling_service)
        )

    def list_ejected(self, now: float) -> list[ServiceLocation]:
        """Return the locations that this client has ejected for failing, although the balancer still offers them."""
        self._split_members_by_fixed_share(now)
        return [each.location for each, share in self._fixed_shares.items() if not share and each.share is None]

    def choose(self, *, affinity: bytes | None, avoided: Collection[ServiceLocation], now: float) -> MemberStats:
        """Return the best listed member for a call. At least one member must be listed.

        Args:
            affinity: The call's value of the affinity key; None: it has none.
            avoided: Locations that are chosen only if there are no others, the first of them rather than the last.
            now: The time.
        """
        self._split_members_by_fixed_share(now)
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
            near = [each for each in by_load if each.is_local and not self._is_member_at_capacity(each)]
            if near:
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

    def end_call(self, member: MemberStats, *, has_failed: bool | None, now: float) -> None:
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
            self._ejections.record_calls(
                ((member, COUNTS_OF_ONE_FAILED_CALL if has_failed else COUNTS_OF_ONE_SUCCESSFUL_CALL),), now=now
            )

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
        self._ejections.error_rate_margin = (
            SESSION_AFFINITY_EJECTION_MARGIN if self.affinity_key else EJECTION_ERROR_RATE_MARGIN
        )
        self._balancer_has_custom_ranking = answer.has_own_ranking
        self._is_load_reported_by_all_members = all(each.reports_load for each in answer.members)
        listed_members: dict[MemberStats, MemberMsg] = {}
        for message in answer.members:
            location = ServiceLocation(self._service, message.host_name, message.port)
            if (member := self._members.get(location)) is None:
                member = self._members[location] = MemberStats(location)
            member.capacity, member.is_local = max(1, message.capacity), message.host_name in local_hosts
            member.share = message.share if message.HasField("share") else None
            listed_members[member] = message
        for member in [each for each in self._members.values() if each not in listed_members]:
            self._ejections.forget_member(member)
            if not member.running_calls:
                del self._members[member.location]
        mean_capacity = sum(each.capacity for each in listed_members) / max(1, len(listed_members))
        for member in listed_members:
            member.relative_capacity = member.capacity / mean_capacity
        self.listed_members = self._random.sample(list(listed_members), len(listed_members))
        self._ejection_state_at_last_split = None, None
        self.renew(now)
        self._estimate_loads_from_other_hosts(listed_members)

    def renew(self, now: float) -> None:
        """Reduce the weight of old statistics, and renew this process's entries in the `HostCallTable`.

        Call this every few seconds.
        """
        at, started = self._last_refresh_time_and_call_count or (now, self._started_call_count)
        self._last_refresh_time_and_call_count = now, self._started_call_count
        self._ejections.advance(now)
        by_address = {each.location.address: each for each in self.listed_members}
        running_by_address = ((address, by_address[address].running_calls) for address in sorted(by_address))
        rows, others_started = self._host_call_table.renew(running_by_address, started_calls=self._started_call_count)
        recent, speed = 0.5 ** ((now - at) / CALL_COUNT_HALF_LIFE_S), 0.5 ** ((now - at) / LATENCY_SAMPLE_HALF_LIFE_S)
        self._recent_call_count_of_this_host = (
            self._recent_call_count_of_this_host * recent + self._started_call_count - started + others_started
        )
        self._recent_call_count_of_all_hosts *= recent
        for member in self._members.values():
            member.host_table_row = rows.get(member.location.address)
            member.decay_latency_samples(speed)

    def _estimate_loads_from_other_hosts(self, listed_members: Mapping[MemberStats, MemberMsg]) -> None:
        """Estimate each member's load from other hosts, and decide whether only this host calls the service."""
        is_explained = True
        for member, message in listed_members.items():
            foreign = max(0, message.running - self._count_running_calls_from_this_host(member))
            # A call that has just ended is still in the report. It is not in two reports.
            lasting = foreign if member.other_hosts_calls is None else min(foreign, member.other_hosts_calls)
            has_rate = message.HasField("load_rate")
            load = message.load_rate if has_rate else lasting / member.capacity
            member.load_from_other_hosts = load // LOAD_ROUNDING_STEP * LOAD_ROUNDING_STEP * member.capacity
            started = message.started if message.HasField("started") else None
            if started is not None and member.last_reported_total_calls is not None:
                self._recent_call_count_of_all_hosts += max(0, started - member.last_reported_total_calls)
            member.other_hosts_calls, member.last_reported_total_calls = foreign, started
            is_explained = is_explained and started is not None and not has_rate
        # One call too many is chance: of many members, some have one that has just ended twice in a row.
        is_explained = (
            is_explained and sum(each.load_from_other_hosts > 0 for each in listed_members) <= len(listed_members) // 4
        )
        self._is_only_host_calling_service = (
            is_explained
            and self._recent_call_count_of_this_host
            >= MIN_CALL_FRACTION_OF_ONLY_CLIENT * self._recent_call_count_of_all_hosts
        )
        if self._is_only_host_calling_service:
            for member in listed_members:
                member.load_from_other_hosts = 0.0

    def _split_members_by_fixed_share(self, now: float) -> None:
        """Recompute which members get a fixed share and which are chosen by load, if anything has changed."""
        ejections = self._ejections
        if ejections.reduced_shares and now >= ejections.next_probation_at:
            ejections.advance(now)
        if (
            self._ejection_state_at_last_split[0] is ejections.reduced_shares
            and self._ejection_state_at_last_split[1] is ejections.failing_members
        ):
            return
        self._ejection_state_at_last_split = ejections.reduced_shares, ejections.failing_members
        self._fixed_shares = {
            each: min(1.0 if each.share is None else each.share, ejections.reduced_shares.get(each, 1.0))
            for each in self.listed_members
            if each.share is not None or each in ejections.reduced_shares or each in ejections.failing_members
        }
        self._load_balanced_members = [each for each in self.listed_members if each not in self._fixed_shares]

    def _choose_by_affinity(
        self, value: bytes, by_load: Sequence[MemberStats], shares: Mapping[MemberStats, float]
    ) -> MemberStats:
        """Choose a member for an affinity value by rendezvous hashing, skipping overloaded members."""
        key = _hash_to_uint64(value)
        members, overload_threshold = [*by_load, *shares], None
        for member in sorted(members, key=lambda each: _mix_hash_bits(key ^ each.address_hash)):
            if (share := shares.get(member)) is not None and self._random.random() >= min(
                share, self._get_affinity_share(member)
            ):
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

    def _get_affinity_share(self, member: MemberStats) -> float:
        return AFFINITY_CALLS_KEPT_WHEN_FAILING if member in self._ejections.failing_members else 1.0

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
                self._count_running_calls_from_this_host(member) + (member.other_hosts_calls or 0),
                member.load_from_other_hosts,
            )
            >= member.capacity
        )

    def _estimate_member_load(self, member: MemberStats) -> float:
        return self._count_running_calls_from_this_host(member) + member.load_from_other_hosts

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
