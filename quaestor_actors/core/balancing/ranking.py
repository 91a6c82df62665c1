"""The rankings that choose the best location of a service for `DiscoverTopServices`.

There are two kinds. A `Ranking` gets all candidates and sorts them, at each request. A `KeyedRanking` gives each
candidate a key, and an `IncrementalRanking` keeps the candidates sorted from one request to the next. So a request
takes microseconds, however many locations there are.

`LeastLoaded` is the default. `OriginalRanking` ranks like the C# original.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import field
from functools import lru_cache
from heapq import heappop, heappush, heapreplace
from typing import Any, NamedTuple, Protocol
from zlib import crc32

from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.location import Location
from quaestor_actors.util.data_classes import dataclass

Key = tuple[Any, ...]
"""The sort key of a candidate; the smallest is the best. It must not contain NaN, which does not compare."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """A serving location with everything that a ranking may use."""

    location: Location
    report: LoadReport
    """The location's last load report."""
    is_stale: bool = False
    """Whether the report is too old, so that the location's load is unknown. Its capacity still counts."""
    handed_out: int = 0
    """The number of clients sent to this location whose requests its last load report does not show yet."""
    last_handed_out_at: float | None = None
    """When the location was last handed out, in seconds of the caller's monotonic clock; None means never."""

    @property
    def requests(self) -> int:
        """The number of requests that the location has reported, plus those on their way to it."""
        return self.handed_out + (0 if self.is_stale else self.report.current_requests)

    @property
    def load(self) -> float:
        """The load of this location, where 0 is idle, 1 is full, and more means that requests queue up.

        The capacity must not be 0.

        It is the worker's own rate if the worker reports one, else requests per capacity. Each hand-out since the
        report counts as one more request. Rates and computed loads have the same scale, so locations with and without
        a rate can be compared. Of a stale report only the capacity counts.
        """
        report = self.report
        if self.is_stale:
            return self.handed_out / report.request_capacity
        if report.known_load_rate is None:
            return (report.current_requests + self.handed_out) / report.request_capacity
        return report.known_load_rate + self.handed_out / report.request_capacity

    def handed_out_to(self, count: int, *, now: float) -> Candidate:
        """Return a copy whose hand-out count is `count`, with the last hand-out at `now`.

        `is_stale` is reset.
        """
        return Candidate(location=self.location, report=self.report, handed_out=count, last_handed_out_at=now)

    def was_used_within(self, timeout_s: float, *, now: float) -> bool:
        """Whether the location was handed out within the last `timeout_s` seconds."""
        return self.last_handed_out_at is not None and now < self.last_handed_out_at + timeout_s


class Ranking(Protocol):
    """Sorts the candidates of one service.

    An implementation must be a total order: it decides every pair, and the sequence of the candidates does not
    change the result. It runs once per request, so it must not do I/O, read a clock, or draw random numbers.
    """

    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        """Return the candidates, best first, without those that have no capacity.

        Args:
            candidates: Locations of one scope and service, each once, in no particular order.
            now: Seconds of the same clock as `Candidate.last_handed_out_at`.
        """
        ...


class HostLoad:
    """The summed requests and capacity of the candidates on one host.

    It adds up integers, so subtracting a candidate leaves no rounding error.
    """

    __slots__ = ("capacity", "requests")

    def __init__(self) -> None:
        """Create the load of a host with no requests and no capacity."""
        self.requests = 0
        self.capacity = 0

    @property
    def load(self) -> float:
        """The host's requests divided by its capacity, or 0 if no candidate has a fresh load report.

        Candidates with a stale report do not count.
        """
        return self.requests / self.capacity if self.capacity else 0.0

    def count(self, candidate: Candidate, times: int = 1) -> None:
        """Add a candidate's requests and capacity; `times=-1` subtracts them."""
        if not candidate.is_stale:
            self.requests += times * candidate.requests
            self.capacity += times * candidate.report.request_capacity


class KeyedRanking(ABC):
    """A `Ranking` by sort keys. A key depends only on the candidate and the load of its host.

    Candidates with capacity 0 are left out. Candidates with equal keys are sorted by location.
    """

    __slots__ = ()

    @abstractmethod
    def key(self, candidate: Candidate, *, host_load: float, now: float) -> Key:
        """Return the candidate's sort key; the smallest is the best.

        `host_load` must not decide between two candidates of the same host.

        Args:
            candidate: Its capacity is above 0.
            host_load: Requests per capacity of those candidates of its host whose report is not stale.
            now: Seconds of the same clock as `Candidate.last_handed_out_at`.
        """

    def key_changes_at(self, candidate: Candidate, *, now: float) -> float:  # noqa: ARG002 - subclasses use them
        """Return the time after `now` at which a candidate's sort key changes by itself, or infinity."""
        return math.inf

    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        """Return the usable candidates, best first; see `Ranking.rank`."""
        usable = [candidate for candidate in candidates if candidate.report.request_capacity > 0]
        hosts = defaultdict[str, HostLoad](HostLoad)
        for candidate in usable:
            hosts[candidate.location.host_name.casefold()].count(candidate)
        loads = {name: host.load for name, host in hosts.items()}

        def build_full_key(candidate: Candidate) -> tuple[Key, Location]:
            location = candidate.location
            return self.key(candidate, host_load=loads[location.host_name.casefold()], now=now), location

        return sorted(usable, key=build_full_key)


@dataclass(frozen=True, slots=True, kw_only=True)
class LeastLoaded(KeyedRanking):
    """The default ranking, which prefers the least loaded location, then the least recently used.

    The rules, in this order:
      1. locations with free capacity, then those whose report is stale, then full ones;
      2. the lower load of the location (`Candidate.load`);
      3. the lower load of its host;
      4. locations that were not handed out within `recently_used_timeout_s`, then the least recently used;
      5. a pseudo-random number from the seed and the location;
      6. host name, ignoring case, then port.

    Hand-outs count as load, so rule 2 sends two clients that ask at the same moment to different locations. If the
    clients ask different balancers, rule 5 does, provided that each balancer has its own seed.
    """

    recently_used_timeout_s: float = 5.0
    seed: int = 0
    """The seed of the pseudo-random tie-breaker between equally loaded locations, or 0 to turn it off.

    Equal seeds give equal numbers.
    """

    def key(self, candidate: Candidate, *, host_load: float, now: float) -> Key:
        """Return the candidate's sort key, which orders by free capacity, load and last use.

        The class lists the rules; see also `KeyedRanking.key`.
        """
        location, load = candidate.location, candidate.load
        capacity_tier = 1 if candidate.is_stale else 0 if load < 1.0 else 2
        used_at = candidate.last_handed_out_at
        if used_at is None or now >= used_at + self.recently_used_timeout_s:
            used_at = -math.inf
        host = location.host_name.casefold()
        tie_breaker = _compute_tie_breaker(self.seed, host, location.port) if self.seed else 0
        return (capacity_tier, load, host_load, used_at, tie_breaker, host, location.port)

    def key_changes_at(self, candidate: Candidate, *, now: float) -> float:
        """Return when the location stops being recently used; see `KeyedRanking.key_changes_at`."""
        at = candidate.last_handed_out_at
        if at is None or now >= at + self.recently_used_timeout_s:
            return math.inf
        return at + self.recently_used_timeout_s


@lru_cache(maxsize=1 << 14)
def _compute_tie_breaker(seed: int, host: str, port: int) -> int:
    # Another seed flips the same bits of every checksum. Without the factor (Knuth's, odd and near 2 ** 32 / phi), one
    # of four neighbouring addresses would be first for half of the seeds.
    return crc32(f"{seed} {host} {port}".encode()) * 2654435761 % (1 << 32)


_OriginalSortKey = tuple[bool, bool, float, float, str, int, Location]


@dataclass(frozen=True, slots=True, kw_only=True)
class OriginalRanking:
    """The ranking of the original C# program, quaestor-mini-cluster 1.0.1.

    It gives the same result wherever the original's comparison is a total order.

    The rules, in this order:
      1. locations that were not handed out within `recently_used_timeout_s`, then those that were;
      2. the lower rate that the workers report, if every candidate has one, and then rule 5; otherwise
      3. the lower utilisation of the host: the sum of requests by the sum of capacities of its candidates;
      4. fewer requests per capacity of the location itself;
      5. host name, ignoring case, then port.

    The original compares two locations by their rates if both have one. A third location without a rate can then close
    a circle (A before C by rates, C before B and B before A by hosts), and the result depends on the sequence of the
    candidates. Here rates count only if all candidates have one. Two locations alone, and services whose workers are
    all of one kind, are ranked as by the original.

    Hand-outs do not count, because the original does not know them. Nor does it know stale reports: here such locations
    come after those whose load is known. Locations with capacity 0 are left out.
    """

    recently_used_timeout_s: float = 5.0

    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        """Return the usable candidates, best first; see `Ranking.rank`."""
        usable = [candidate for candidate in candidates if candidate.report.request_capacity > 0]
        known = [candidate for candidate in usable if not candidate.is_stale]
        have_rates = all(candidate.report.known_load_rate is not None for candidate in known)
        utilisations = _compute_host_utilisations(known)

        def build_sort_key(candidate: Candidate) -> _OriginalSortKey:
            location, report = candidate.location, candidate.report
            host = location.host_name.casefold()
            if candidate.is_stale:
                judgement = 0.0, 0.0
            elif have_rates and report.known_load_rate is not None:
                judgement = report.known_load_rate, 0.0
            else:
                judgement = utilisations[host], report.current_requests / report.request_capacity
            used = candidate.was_used_within(self.recently_used_timeout_s, now=now)
            # The location itself comes last, to decide between names that differ only in case.
            return (used, candidate.is_stale, *judgement, host, location.port, location)

        return sorted(usable, key=build_sort_key)


def _compute_host_utilisations(known: Sequence[Candidate]) -> dict[str, float]:
    """Return the requests per capacity of each host, by its case-folded name."""
    requests: dict[str, int] = {}
    capacity: dict[str, int] = {}
    for candidate in known:
        host, report = candidate.location.host_name.casefold(), candidate.report
        requests[host] = requests.get(host, 0) + report.current_requests
        capacity[host] = capacity.get(host, 0) + report.request_capacity
    return {host: requests[host] / capacity[host] for host in capacity}


class RankingUpdate(NamedTuple):
    """The new ranking candidate of one location, to be applied to an `IncrementalRanking`."""

    location: Location
    candidate: Candidate | None
    """The location's new candidate, or None if the location leaves the ranking."""
    valid_until: float = math.inf
    """The time at which the candidate expires and must be computed again."""


@dataclass(slots=True, eq=False)
class _RankingEntry:
    candidate: Candidate
    key: Key = ()
    """The candidate's sort key for a host load of 0, which is enough to compare within one host."""
    rerank_at: float = math.inf
    """The time at which the candidate expires or its key changes."""
    scheduled_rerank_at: float = math.inf
    """The time at which this entry is scheduled to be ranked again, or infinity if it is not scheduled.

    Most changes only postpone `rerank_at`. The old item then stays in the heap, so this time may be
    too early.
    """


class _HostCandidates(HostLoad):
    """The sorted candidates of one host."""

    __slots__ = ("best_candidate", "sorted_candidates")

    def __init__(self) -> None:
        super().__init__()
        self.sorted_candidates: list[tuple[Key, Location, _RankingEntry]] = []
        self.best_candidate: tuple[Key, Location, str] | None = None
        """The host's best candidate with its full sort key, or None if the host is not ranked yet.

        It is the host's item in `IncrementalRanking._best_candidate_per_host`.
        """


@dataclass(slots=True, eq=False)
class IncrementalRanking:
    """The candidates of one service, kept sorted by a `KeyedRanking` and updated in place.

    A request changes few locations, but the load of a host moves all its locations. So each host keeps its own
    candidates sorted, and the hosts are sorted by their best candidates. A change then takes a few binary searches and
    moves one host. After a method has raised, the order must not be used any more.
    """

    ranking: KeyedRanking
    next_rerank_at: float = math.inf
    """The time before which no location is due to be ranked again."""
    _entries: dict[Location, _RankingEntry] = field(default_factory=dict)
    _hosts: dict[str, _HostCandidates] = field(default_factory=dict)
    _best_candidate_per_host: list[tuple[Key, Location, str]] = field(default_factory=list)
    _rerank_time_heap: list[tuple[float, int, Location]] = field(default_factory=list)
    """A heap of the times at which locations must be ranked again.

    Items whose entry is gone or has another time are ignored. The number in the middle is unique, so that the heap
    never compares locations, which is slow.
    """
    _heap_sequence_number: int = 0

    def __len__(self) -> int:
        return len(self._entries)

    def pop_locations_due_for_reranking(self, *, now: float) -> list[Location]:
        """Return the locations that are due to be ranked again, and remove them from the schedule.

        A location is not returned a second time before it has been passed to `update`.
        """
        found: list[Location] = []
        while self._rerank_time_heap and self._rerank_time_heap[0][0] <= now:
            at, _, location = heappop(self._rerank_time_heap)
            place = self._entries.get(location)
            if place is not None and place.scheduled_rerank_at == at:
                place.scheduled_rerank_at = math.inf
                if place.rerank_at <= now:
                    found.append(location)
                else:
                    self._schedule_reranking(place)
        self.next_rerank_at = self._rerank_time_heap[0][0] if self._rerank_time_heap else math.inf
        return found

    def find_best_candidate(self) -> Candidate | None:
        """Return the best candidate, or None if there is none. All due locations must have been updated."""
        hosts = self._best_candidate_per_host
        return self._hosts[hosts[0][2]].sorted_candidates[0][2].candidate if hosts else None

    def replace_best_candidate(self, candidate: Candidate, *, valid_until: float, now: float) -> None:
        """Replace the best candidate by one that differs only in its hand-outs.

        This is a quicker `update` for the usual request.
        """
        name = self._best_candidate_per_host.pop(0)[2]
        host = self._hosts[name]
        entry = host.sorted_candidates.pop(0)[2]
        if not candidate.is_stale:
            host.requests += candidate.handed_out - entry.candidate.handed_out
        self._insert_entry(host, entry, candidate, valid_until, now)
        if self._best_candidate_per_host:
            host.best_candidate = self._build_sort_item_for_host(name, host, rank=0, now=now)
        else:
            # The only host is compared with no other, so its load is not needed in the key.
            key, location, _ = host.sorted_candidates[0]
            host.best_candidate = key, location, name
        insort(self._best_candidate_per_host, host.best_candidate)

    def list_best_candidates(self, count: int, *, now: float) -> list[Candidate]:
        """Return the best `count` candidates, best first, or all candidates if `count` is 0.

        All due locations must have been updated.
        """
        # A sorted list is a heap. The next candidate of a host replaces the one that was taken.
        heap, found = list(self._best_candidate_per_host), list[Candidate]()
        taken = dict.fromkeys(self._hosts, 0)
        while heap and (count == 0 or len(found) < count):
            _, location, name = heap[0]
            found.append(self._entries[location].candidate)
            taken[name] += 1
            host = self._hosts[name]
            if taken[name] == len(host.sorted_candidates):
                heappop(heap)
            else:
                heapreplace(heap, self._build_sort_item_for_host(name, host, rank=taken[name], now=now))
        return found

    def update(self, changes: Iterable[RankingUpdate], *, now: float) -> None:
        """Update the ranking with the new candidates of some locations, at most one for each."""
        # The key of an only host may lack its load, which counts as soon as there is a second one.
        touched = dict(self._hosts) if len(self._hosts) == 1 else {}
        for change in changes:
            name = change.location.host_name.casefold()
            host = self._hosts.get(name)
            if host is None:
                host = self._hosts[name] = _HostCandidates()
            touched[name] = host
            self._apply_change(change, host, now=now)
        for name, host in touched.items():
            if host.best_candidate is not None:
                _remove_from_sorted_list(self._best_candidate_per_host, host.best_candidate)
            if not host.sorted_candidates:
                del self._hosts[name]
                continue
            host.best_candidate = self._build_sort_item_for_host(name, host, rank=0, now=now)
            insort(self._best_candidate_per_host, host.best_candidate)

    def _apply_change(self, change: RankingUpdate, host: _HostCandidates, *, now: float) -> None:
        location, candidate, valid_until = change
        if (entry := self._entries.get(location)) is not None:
            host.count(entry.candidate, -1)
            _remove_from_sorted_list(host.sorted_candidates, (entry.key, location, entry))
        if candidate is None:
            self._entries.pop(location, None)
            return
        if entry is None:
            entry = self._entries[location] = _RankingEntry(candidate)
        host.count(candidate)
        self._insert_entry(host, entry, candidate, valid_until, now)

    def _insert_entry(
        self, host: _HostCandidates, entry: _RankingEntry, candidate: Candidate, valid_until: float, now: float
    ) -> None:
        """Give an entry a new candidate, and sort it into its host's list."""
        entry.candidate, entry.key = candidate, self.ranking.key(candidate, host_load=0.0, now=now)
        entry.rerank_at = min(valid_until, self.ranking.key_changes_at(candidate, now=now))
        if entry.rerank_at < entry.scheduled_rerank_at:
            self._schedule_reranking(entry)
        insort(host.sorted_candidates, (entry.key, candidate.location, entry))

    def _schedule_reranking(self, entry: _RankingEntry) -> None:
        entry.scheduled_rerank_at = entry.rerank_at
        if entry.rerank_at < math.inf:
            self._heap_sequence_number += 1
            self.next_rerank_at = min(self.next_rerank_at, entry.rerank_at)
            heappush(self._rerank_time_heap, (entry.rerank_at, self._heap_sequence_number, entry.candidate.location))

    def _build_sort_item_for_host(
        self, name: str, host: _HostCandidates, *, rank: int, now: float
    ) -> tuple[Key, Location, str]:
        _, location, entry = host.sorted_candidates[rank]
        return self.ranking.key(entry.candidate, host_load=host.load, now=now), location, name


def _remove_from_sorted_list(items: list[Any], item: object) -> None:
    """Remove an item from a sorted list that holds it.

    Raises:
        ValueError: The item is not at its place: the ranking's keys do not compare consistently, as with NaN.
    """
    index = bisect_left(items, item)
    if index == len(items) or items[index] != item:
        raise ValueError(f"the keys of the ranking do not compare consistently: {item} is not at its place")
    del items[index]
