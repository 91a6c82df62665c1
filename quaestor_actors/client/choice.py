"""Chooses the member for a call without a question to a balancer: by running calls, speed, failures and affinity.

It has no I/O but the table in shared memory, and gets the time from its caller.
"""

from __future__ import annotations

import math
import random
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from hashlib import blake2b
from operator import attrgetter

from quaestor_actors.client.host_calls import HostCalls
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.core.balancing.ejection import AFFINITY_MARGIN, FAILURE, MARGIN, SUCCESS, Ejections, draw_member
from quaestor_actors.rpc.service_discovery_pb2 import CallCountsMsg, MemberMsg, PollServiceResponse

COMPARED_MEMBERS = 32
"""Of more members, a call compares so many. That costs the same for any number, and is nearly as good."""

OVERLOAD = 1.25
"""Affinity yields if its member is full, and has this many times the mean load."""

SUSPECT_AFFINITY = 0.5
"""The part of its calls that affinity leaves to a member whose last calls have failed. The others show whether its
siblings do better."""

LOAD_STEP = 0.25
"""Loads that a balancer reports are up to a second old. Smaller differences would send all calls to one member."""

SPEED_MARGIN = 0.2
SPEED_DOUBT = 2.5
"""A member's speed counts if the mean logarithm of its calls' durations differs from the usual one by the margin, and
by the doubt over the root of their number. The doubt is two standard deviations for exponential durations."""

SPEED_CALLS = 100
SPEED_HALF_LIFE_S = 15.0
"""A speed is that of so many calls at most, and they count half after this time. So a slow member is tried again."""

FEW_SPEED_CALLS = 5
"""With so many calls, half of a measured difference is probably chance."""

LARGEST_SPEED_LOG = 3.0
"""One call counts as at most 20 times as slow or as fast as usual."""

RECENT_HALF_LIFE_S = 2.0
MANY_CALLS = 30
"""Calls are frequent if there are so many recent ones: about ten a second."""

OWN_PART = 0.95
"""This host is the only client if it has started this part of the service's recent calls."""

MOST_REPORT_BYTES = 60_000
"""A balancer takes requests of 64 KB. Calls that do not fit wait for the next report."""

_BY_SPEED = attrgetter("likely_speed_log", "used_as")
_BY_USE = attrgetter("used_as")

_MASK = 2**64 - 1
_MIXER = 0x9E3779B97F4A7C15


class Member:
    """One location, with what the balancer has said about it and what this process has seen."""

    __slots__ = (
        "capacity",
        "ended",
        "failed",
        "foreign_calls",
        "is_local",
        "likely_speed_log",
        "location",
        "other_load",
        "row",
        "running",
        "seed",
        "share",
        "slowness",
        "speed_calls",
        "speed_log",
        "started",
        "used_as",
        "weight",
    )

    def __init__(self, location: ServiceLocation) -> None:
        """Start without calls."""
        self.location = location
        self.seed = _hash(location.address.encode())
        self.capacity = 1
        self.weight = 1.0
        """Its capacity, compared with the mean."""
        self.share: float | None = None
        """The balancer's; None: the full share."""
        self.is_local = False
        self.row: int | None = None
        self.running = 0
        """The calls of this process."""
        self.other_load = 0.0
        """The load that the calls of this host do not explain, in calls."""
        self.foreign_calls: int | None = None
        self.started: int | None = None
        """By its last report: the running calls of other hosts, and all calls since its start."""
        self.ended = 0
        self.failed = 0
        """These two: since the last report to a balancer."""
        self.used_as = 0
        """The number of its last call among those of the service."""
        self.slowness = 1.0
        self.speed_log = 0.0
        self.speed_calls = 0.0
        self.likely_speed_log = 0.0
        """The same, but nearer to 0 the fewer calls there were."""

    def note_speed(self, log_ratio: float) -> None:
        """Take the logarithm of a call's duration, compared with the usual one of its method."""
        self.speed_calls = min(self.speed_calls + 1, SPEED_CALLS)
        limited = max(-LARGEST_SPEED_LOG, min(log_ratio, LARGEST_SPEED_LOG))
        self.speed_log += (limited - self.speed_log) / self.speed_calls
        self.weigh_speed(1.0)

    def weigh_speed(self, factor: float) -> None:
        """Let its calls so far count this much, and use its speed if chance does not explain it."""
        self.speed_calls *= factor
        is_clear = (abs(self.speed_log) - SPEED_MARGIN) * math.sqrt(self.speed_calls) > SPEED_DOUBT
        self.slowness = math.exp(self.speed_log) if is_clear else 1.0
        self.likely_speed_log = self.speed_log * self.speed_calls / (self.speed_calls + FEW_SPEED_CALLS)


class Choice:
    """The members of one service. The caller brings a lock; times are seconds of a monotonic clock."""

    def __init__(self, service: str, host_calls: HostCalls) -> None:
        """Start without members."""
        self.listed: list[Member] = []
        """The members in the balancer's last answer, in random order."""
        self.affinity_key = ""
        self.running = 0
        self._service = service
        self._host_calls = host_calls
        self._random = random.Random()  # noqa: S311 - spreads load, keeps no secret
        self._members: dict[ServiceLocation, Member] = {}
        """The listed ones, and others that still have calls."""
        self._same_host_first = False
        self._has_own_ranking = False
        self._report_loads = False
        self._ejections = Ejections[Member]()
        self._shares: dict[Member, float] = {}
        """The listed members that get a fixed share of the calls, whatever their load."""
        self._by_load: list[Member] = []
        """The other listed members."""
        self._sorted_for: tuple[object, object] = None, None
        self._started = 0
        self._renewed: tuple[float, int] | None = None
        """The time of the last renewal, and the calls that this process had started until then."""
        self._host_started = 0.0
        self._service_started = 0.0
        """These two count recent calls."""
        self._is_only_client = False

    def needs_balancer(self, *, is_short: bool, may_skip: bool) -> bool:
        """Return whether a balancer knows better where a call should go.

        Args:
            is_short: A question would take a noticeable part of the call's time.
            may_skip: The user lets calls skip the question where it gains little.
        """
        if self.affinity_key or self._same_host_first:
            return False
        if self._has_own_ranking:
            return True
        if not self._report_loads:
            return False
        return not (may_skip and self._host_started >= MANY_CALLS and (is_short or self._is_only_client))

    def list_ejected(self, now: float) -> list[ServiceLocation]:
        """Return the members that this process has ejected, and the balancer has not."""
        self._sort(now)
        return [each.location for each, share in self._shares.items() if not share and each.share is None]

    def choose(self, *, affinity: bytes | None, avoided: Collection[ServiceLocation], now: float) -> Member:
        """Return the best one of the listed members, of which there must be some.

        Args:
            affinity: The call's value of the affinity key; None: it has none.
            avoided: Locations that are chosen only if there are no others, the first of them rather than the last.
            now: The time.
        """
        self._sort(now)
        by_load, shares = self._by_load, self._shares
        if avoided:
            by_load = [each for each in by_load if each.location not in avoided]
            shares = {each: share for each, share in shares.items() if each.location not in avoided}
            if not by_load and not shares:
                order = {location: place for place, location in enumerate(avoided)}
                return min(self.listed, key=lambda each: order[each.location])
        if not by_load:
            largest = max(shares.values())
            by_load = [each for each, share in shares.items() if share == largest]
            shares = {each: share / largest for each, share in shares.items() if share < largest}
        if affinity is not None:
            return self._choose_by_affinity(affinity, by_load, shares)
        if self._same_host_first:
            near = [each for each in by_load if each.is_local and not self._is_full(each)]
            if near:
                by_load, shares = near, {each: share for each, share in shares.items() if each.is_local}
        drawn = draw_member(shares, others=len(by_load), chance=self._random.random()) if shares else None
        best = self._find_least_loaded(by_load)
        return best if drawn is None or self._count_calls(drawn) > self._count_calls(best) else drawn

    def start(self, location: ServiceLocation) -> Member:
        """Count a call at a location, which need not be listed. `end` must follow."""
        if (member := self._members.get(location)) is None:
            member = self._members[location] = Member(location)
        self.running += 1
        self._started += 1
        member.running += 1
        member.used_as = self._started
        if member.row is not None:
            self._host_calls.write(member.row, running=member.running, started=self._started)
        return member

    def end(self, member: Member, *, has_failed: bool | None, now: float) -> None:
        """Count the end of a call. `has_failed` is None if it says nothing about the member."""
        self.running -= 1
        member.running -= 1
        if member.row is not None:
            self._host_calls.write(member.row, running=member.running, started=self._started)
        if has_failed is not None:
            member.ended += 1
            member.failed += has_failed
            self._ejections.record(((member, FAILURE if has_failed else SUCCESS),), now=now)

    def take_report(self) -> Iterator[CallCountsMsg]:
        """Yield the calls for a balancer. Each ended call is reported once."""
        size = 0
        for member in self._members.values():
            if member.ended or member.running:
                location = member.location
                counts = CallCountsMsg(
                    host_name=location.host_name,
                    port=location.port,
                    ended=member.ended,
                    failed=member.failed,
                    running=member.running,
                )
                if (size := size + counts.ByteSize() + 3) > MOST_REPORT_BYTES:
                    return
                member.ended = member.failed = 0
                yield counts

    def take_answer(self, answer: PollServiceResponse, local_hosts: Container[str], now: float) -> None:
        """Take the members that a balancer lists, and which of their hosts are this one."""
        self.affinity_key, self._same_host_first = answer.affinity_key, answer.same_host_first
        self._ejections.margin = AFFINITY_MARGIN if self.affinity_key else MARGIN
        self._has_own_ranking = answer.has_own_ranking
        self._report_loads = all(each.reports_load for each in answer.members)
        listed: dict[Member, MemberMsg] = {}
        for message in answer.members:
            location = ServiceLocation(self._service, message.host_name, message.port)
            if (member := self._members.get(location)) is None:
                member = self._members[location] = Member(location)
            member.capacity, member.is_local = max(1, message.capacity), message.host_name in local_hosts
            member.share = message.share if message.HasField("share") else None
            listed[member] = message
        for member in [each for each in self._members.values() if each not in listed]:
            self._ejections.forget(member)
            if not member.running:
                del self._members[member.location]
        mean_capacity = sum(each.capacity for each in listed) / max(1, len(listed))
        for member in listed:
            member.weight = member.capacity / mean_capacity
        self.listed = self._random.sample(list(listed), len(listed))
        self._sorted_for = None, None
        self.renew(now)
        self._take_loads(listed)

    def renew(self, now: float) -> None:
        """Let time pass, and renew the claims in the host's table. Call this every few seconds."""
        at, started = self._renewed or (now, self._started)
        self._renewed = now, self._started
        self._ejections.advance(now)
        by_address = {each.location.address: each for each in self.listed}
        running = ((address, by_address[address].running) for address in sorted(by_address))
        rows, others_started = self._host_calls.renew(running, started=self._started)
        recent, speed = 0.5 ** ((now - at) / RECENT_HALF_LIFE_S), 0.5 ** ((now - at) / SPEED_HALF_LIFE_S)
        self._host_started = self._host_started * recent + self._started - started + others_started
        self._service_started *= recent
        for member in self._members.values():
            member.row = rows.get(member.location.address)
            member.weigh_speed(speed)

    def _take_loads(self, listed: Mapping[Member, MemberMsg]) -> None:
        """Find the load that other hosts cause, and whether there is any."""
        is_explained = True
        for member, message in listed.items():
            foreign = max(0, message.running - self._count_host_calls(member))
            # A call that has just ended is still in the report. It is not in two reports.
            lasting = foreign if member.foreign_calls is None else min(foreign, member.foreign_calls)
            has_rate = message.HasField("load_rate")
            load = message.load_rate if has_rate else lasting / member.capacity
            member.other_load = load // LOAD_STEP * LOAD_STEP * member.capacity
            started = message.started if message.HasField("started") else None
            if started is not None and member.started is not None:
                self._service_started += max(0, started - member.started)
            member.foreign_calls, member.started = foreign, started
            is_explained = is_explained and started is not None and not has_rate
        # One call too many is chance: of many members, some have one that has just ended twice in a row.
        is_explained = is_explained and sum(each.other_load > 0 for each in listed) <= len(listed) // 4
        self._is_only_client = is_explained and self._host_started >= OWN_PART * self._service_started
        if self._is_only_client:
            for member in listed:
                member.other_load = 0.0

    def _sort(self, now: float) -> None:
        """Sort the listed members into those with a fixed share and the others, if anything has changed."""
        ejections = self._ejections
        if ejections.shares and now >= ejections.next_probation_at:
            ejections.advance(now)
        if self._sorted_for[0] is ejections.shares and self._sorted_for[1] is ejections.suspects:
            return
        self._sorted_for = ejections.shares, ejections.suspects
        self._shares = {
            each: min(1.0 if each.share is None else each.share, ejections.shares.get(each, 1.0))
            for each in self.listed
            if each.share is not None or each in ejections.shares or each in ejections.suspects
        }
        self._by_load = [each for each in self.listed if each not in self._shares]

    def _choose_by_affinity(self, value: bytes, by_load: Sequence[Member], shares: Mapping[Member, float]) -> Member:
        """Return the first member in the value's own order that takes the call (rendezvous hashing)."""
        key = _hash(value)
        members, most = [*by_load, *shares], None
        for member in sorted(members, key=lambda each: _mix(key ^ each.seed)):
            if (share := shares.get(member)) is not None and self._random.random() >= min(share, self._admit(member)):
                continue
            if not self._is_full(member):
                return member
            if most is None:
                most = OVERLOAD * sum(map(self._count_calls, by_load)) / sum(each.weight for each in by_load)
            if self._count_calls(member) / member.weight <= most:
                return member
        return self._find_least_loaded(by_load)

    def _admit(self, member: Member) -> float:
        return SUSPECT_AFFINITY if member in self._ejections.suspects else 1.0

    def _find_least_loaded(self, members: Sequence[Member]) -> Member:
        """Return the member at which a call would end first.

        Of equal ones, a busy service takes the one that seems faster, which costs nothing if that is chance. A quiet
        one takes the least recently used, so that all get calls.
        """
        if len(members) > COMPARED_MEMBERS:
            first = self._random.randrange(len(members))
            members = [members[(first + step) % len(members)] for step in range(COMPARED_MEMBERS)]
        counts = [self._count_calls(each) for each in members]
        costs = [(count / each.weight + 1) * each.slowness for each, count in zip(members, counts, strict=True)]
        least = min(costs)
        equal = [each for each, cost in zip(members, costs, strict=True) if cost == least]
        return min(equal, key=_BY_SPEED if 2 * sum(counts) > len(members) else _BY_USE)

    def _is_full(self, member: Member) -> bool:
        return max(self._count_host_calls(member) + (member.foreign_calls or 0), member.other_load) >= member.capacity

    def _count_calls(self, member: Member) -> float:
        return self._count_host_calls(member) + member.other_load

    def _count_host_calls(self, member: Member) -> int:
        return member.running + (0 if member.row is None else self._host_calls.count_others(member.row))


def _hash(value: bytes) -> int:
    return int.from_bytes(blake2b(value, digest_size=8).digest())


def _mix(number: int) -> int:
    number = number * _MIXER & _MASK
    return (number ^ number >> 32) * _MIXER & _MASK
