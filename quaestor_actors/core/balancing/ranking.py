"""Says which location of a service is the best, for `DiscoverTopServices`.

`top_locations.py` makes a `Candidate` of each offered location, with its report (`load.py`) and its hand-outs. The
default rule is `LeastLoaded.key`: the candidate with the smallest key wins. That ends the way of a request through the
balancer. The client then calls the location directly (`client/routing.py`).

A plain `Ranking` sorts all candidates at each request. A `KeyedRanking` only gives each one a key, by which an
`IncrementalRanking` keeps them sorted. So a request takes microseconds, however many locations there are.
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
    """Its last load report: requests, capacity, CPU usage (`server_utilization`) and memory usage."""
    is_stale: bool = False
    """The report is too old, so the load is unknown. The capacity still counts."""
    handed_out: int = 0
    """The clients that were sent here, and whose requests the report does not show yet."""
    last_handed_out_at: float | None = None
    """In monotonic seconds; None means never."""

    @property
    def requests(self) -> int:
        """The requests that the location has reported, plus those on their way to it."""
        return self.handed_out + (0 if self.is_stale else self.report.current_requests)

    @property
    def load(self) -> float:
        """0 is idle, 1 is full, and more means that requests queue up. The capacity must not be 0.

        It is the server's own rate, or else its requests per capacity. Both have the same scale, so they can be
        compared. Each hand-out counts as one more request.
        """
        report = self.report
        if self.is_stale:
            return self.handed_out / report.request_capacity
        if report.known_load_rate is None:
            return (report.current_requests + self.handed_out) / report.request_capacity
        return report.known_load_rate + self.handed_out / report.request_capacity

    def handed_out_to(self, count: int, *, now: float) -> Candidate:
        """Return a copy with `count` hand-outs, the last of them at `now`. It is not stale."""
        return Candidate(location=self.location, report=self.report, handed_out=count, last_handed_out_at=now)

    def was_used_within(self, timeout_s: float, *, now: float) -> bool:
        """Return whether the location was handed out within the last `timeout_s` seconds."""
        return self.last_handed_out_at is not None and now < self.last_handed_out_at + timeout_s


class Ranking(Protocol):
    """Sorts the candidates of one service.

    It must be a total order: it decides every pair, and the sequence of the candidates does not change the result. It
    runs once per request, so it must not do I/O, read a clock, or draw random numbers.
    """

    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        """Return the candidates, best first, without those that have no capacity.

        Args:
            candidates: Locations of one scope and service, each once, in no particular order.
            now: Seconds of the same clock as `Candidate.last_handed_out_at`.
        """


class KeyedRanking(ABC):
    """A `Ranking` by sort keys, and then by location. A key depends only on the candidate and the load of its host."""

    __slots__ = ()

    @abstractmethod
    def key(self, candidate: Candidate, *, host_load: float, now: float) -> Key:
        """Return the candidate's sort key; the smallest is the best.

        Args:
            candidate: Its capacity is above 0.
            host_load: See `HostLoad`. It must not decide between two candidates of the same host.
            now: Seconds of the same clock as `Candidate.last_handed_out_at`.
        """

    def key_changes_at(self, candidate: Candidate, *, now: float) -> float:  # noqa: ARG002 - subclasses use them
        """Return the time after `now` at which a candidate's key changes by itself, or infinity."""
        return math.inf

    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        """Return the candidates that have capacity, best first; see `Ranking.rank`."""
        usable = [candidate for candidate in candidates if candidate.report.request_capacity > 0]
        hosts = defaultdict[str, HostLoad](HostLoad)
        for candidate in usable:
            hosts[candidate.location.host_name.casefold()].count(candidate)
        loads = {name: host.load for name, host in hosts.items()}

        def full_key(candidate: Candidate) -> tuple[Key, Location]:
            location = candidate.location
            return self.key(candidate, host_load=loads[location.host_name.casefold()], now=now), location

        return sorted(usable, key=full_key)


@dataclass(frozen=True, slots=True, kw_only=True)
class LeastLoaded(KeyedRanking):
    """The default ranking, which prefers the least loaded location, then the least recently used.

    The rules, in this order:
      1. locations with free capacity, then those whose report is stale, then full ones;
      2. the lower load of the location (`Candidate.load`);
      3. the lower load of its host;
      4. locations that were not handed out within `recently_used_timeout_s`, then the least recently used;
      5. a pseudo-random number from the `seed` and the location, unless the seed is 0;
      6. host name, ignoring case, then port.

    Hand-outs count as load, so rule 2 sends two clients that ask at the same moment to different locations. If the
    clients ask different balancers, rule 5 does, provided that each balancer has its own seed.
    """

    recently_used_timeout_s: float = 5.0
    seed: int = 0

    def key(self, candidate: Candidate, *, host_load: float, now: float) -> Key:
        """Return the candidate's value for each rule; see `KeyedRanking.key`."""
        location, load = candidate.location, candidate.load
        tier = 1 if candidate.is_stale else 0 if load < 1.0 else 2
        used_at = candidate.last_handed_out_at
        if used_at is None or now >= used_at + self.recently_used_timeout_s:
            used_at = -math.inf
        host = location.host_name.casefold()
        lot = _draw_lot(self.seed, host, location.port) if self.seed else 0
        return (tier, load, host_load, used_at, lot, host, location.port)

    def key_changes_at(self, candidate: Candidate, *, now: float) -> float:
        """Return when the location stops being recently used; see `KeyedRanking.key_changes_at`."""
        used_at = candidate.last_handed_out_at
        if used_at is None or now >= used_at + self.recently_used_timeout_s:
            return math.inf
        return used_at + self.recently_used_timeout_s


@lru_cache(maxsize=1 << 14)
def _draw_lot(seed: int, host: str, port: int) -> int:
    # Another seed flips the same bits of every checksum. Without the factor (Knuth's, odd and near 2 ** 32 / phi), one
    # of four neighbouring addresses would be first for half of the seeds.
    return crc32(f"{seed} {host} {port}".encode()) * 2654435761 % (1 << 32)


class HostLoad:
    """The requests and the capacity of a host's candidates, without the stale ones.

    It adds up integers, so subtracting a candidate leaves no rounding error.
    """

    __slots__ = ("capacity", "requests")

    def __init__(self) -> None:
        self.requests = 0
        self.capacity = 0

    @property
    def load(self) -> float:
        """Requests per capacity, or 0 if no candidate has a fresh load report."""
        return self.requests / self.capacity if self.capacity else 0.0

    def count(self, candidate: Candidate, times: int = 1) -> None:
        """Add a candidate's requests and capacity; `times=-1` subtracts them."""
        if not candidate.is_stale:
            self.requests += times * candidate.requests
            self.capacity += times * candidate.report.request_capacity


@dataclass(frozen=True, slots=True, kw_only=True)
class OriginalRanking:
    """Ranks like the C# original, quaestor-mini-cluster 1.0.1, wherever its comparison is a total order.

    The rules, in this order:
      1. locations that were not handed out within `recently_used_timeout_s`, then those that were;
      2. the lower rate that the servers report, if every candidate has one, and then rule 5; otherwise
      3. fewer requests per capacity of all candidates of the host;
      4. fewer requests per capacity of the location itself;
      5. host name, ignoring case, then port.

    The original compares two locations by their rates if both have one. A third without a rate can then close a circle
    (A before C by rates, C before B and B before A by hosts). So here rates count only if all have one.

    Hand-outs do not count, because the original does not know them. Nor does it know stale reports: here such locations
    come after those whose load is known.
    """

    recently_used_timeout_s: float = 5.0

    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        usable = [candidate for candidate in candidates if candidate.report.request_capacity > 0]
        known = [candidate for candidate in usable if not candidate.is_stale]
        have_rates = all(candidate.report.known_load_rate is not None for candidate in known)
        requests, capacity = defaultdict[str, int](int), defaultdict[str, int](int)
        for candidate in known:
            host = candidate.location.host_name.casefold()
            requests[host] += candidate.report.current_requests
            capacity[host] += candidate.report.request_capacity
        host_loads = {host: requests[host] / capacity[host] for host in capacity}

        def key(candidate: Candidate) -> Key:
            location, report = candidate.location, candidate.report
            host = location.host_name.casefold()
            if candidate.is_stale:
                loads = 0.0, 0.0
            elif have_rates and report.known_load_rate is not None:
                loads = report.known_load_rate, 0.0
            else:
                loads = host_loads[host], report.current_requests / report.request_capacity
            was_used = candidate.was_used_within(self.recently_used_timeout_s, now=now)
            # The location itself comes last, to decide between names that differ only in case.
            return (was_used, candidate.is_stale, *loads, host, location.port, location)

        return sorted(usable, key=key)


# The order that is kept between requests. It makes a ranking faster, and changes none of its results.


class RankingUpdate(NamedTuple):
    location: Location
    candidate: Candidate | None
    """None if the location leaves the order."""
    valid_until: float = math.inf


@dataclass(slots=True, eq=False)
class _Entry:
    candidate: Candidate
    key: Key = ()
    """For a host load of 0, which is enough to compare within one host."""
    due_at: float = math.inf
    """When the candidate expires or its key changes."""
    scheduled_at: float = math.inf
    """Its time in the schedule. It may be too early: most changes only postpone `due_at`, and leave the heap alone."""


_Bid = tuple[Key, Location, str]
"""A candidate as it competes with those of other hosts: its key with the host's load, and the host's name last."""


class _Host(HostLoad):
    __slots__ = ("bid", "order")

    def __init__(self) -> None:
        super().__init__()
        self.order: list[tuple[Key, Location, _Entry]] = []
        self.bid: _Bid | None = None


@dataclass(slots=True, eq=False)
class IncrementalRanking:
    """The candidates of one service, kept sorted in place.

    A request changes few locations, but the load of a host moves all its locations. So each host keeps its own
    candidates sorted, and the hosts are sorted by their best ones. A change then takes a few binary searches.

    Update the locations of `pop_due` before you ask for the best. After a method has raised, discard the order.
    """

    ranking: KeyedRanking
    next_due_at: float = math.inf
    """No location has to be ranked again before this."""
    _entries: dict[Location, _Entry] = field(default_factory=dict)
    _hosts: dict[str, _Host] = field(default_factory=dict)
    _bids: list[_Bid] = field(default_factory=list)
    """The best of each host, sorted."""
    _schedule: list[tuple[float, int, Location]] = field(default_factory=list)
    """A heap of due times. An item whose entry is gone or has another time is ignored."""
    _serial: int = 0
    """Numbers the items of the heap, so that it never compares locations, which is slow."""

    def __len__(self) -> int:
        return len(self._entries)

    def find_best(self) -> Candidate | None:
        if not self._bids:
            return None
        _, _, name = self._bids[0]
        _, _, entry = self._hosts[name].order[0]
        return entry.candidate

    def replace_best(self, candidate: Candidate, *, valid_until: float, now: float) -> None:
        """Do a quicker `update` for the usual request, which changes only the hand-outs of the best candidate."""
        _, _, name = self._bids.pop(0)
        host = self._hosts[name]
        _, _, entry = host.order.pop(0)
        if not candidate.is_stale:
            host.requests += candidate.handed_out - entry.candidate.handed_out
        self._insert(host, entry, candidate, valid_until, now)
        if self._bids:
            host.bid = self._make_bid(name, host, rank=0, now=now)
        else:
            # The only host is compared with no other, so its load is not needed in the key.
            key, location, _ = host.order[0]
            host.bid = key, location, name
        insort(self._bids, host.bid)

    def list_best(self, count: int, *, now: float) -> list[Candidate]:
        """Return `count` candidates, best first; 0 means all."""
        # A sorted list is a heap. The next candidate of a host replaces the one that was taken.
        heap, best = list(self._bids), list[Candidate]()
        taken = dict.fromkeys(self._hosts, 0)
        while heap and (count == 0 or len(best) < count):
            _, location, name = heap[0]
            best.append(self._entries[location].candidate)
            taken[name] += 1
            host = self._hosts[name]
            if taken[name] == len(host.order):
                heappop(heap)
            else:
                heapreplace(heap, self._make_bid(name, host, rank=taken[name], now=now))
        return best

    def pop_due(self, *, now: float) -> list[Location]:
        """Return the locations that must be ranked again. None is returned twice without an `update` between."""
        due: list[Location] = []
        while self._schedule and self._schedule[0][0] <= now:
            at, _, location = heappop(self._schedule)
            entry = self._entries.get(location)
            if entry is not None and entry.scheduled_at == at:
                entry.scheduled_at = math.inf
                if entry.due_at <= now:
                    due.append(location)
                else:
                    self._reschedule(entry)
        self.next_due_at = self._schedule[0][0] if self._schedule else math.inf
        return due

    def update(self, updates: Iterable[RankingUpdate], *, now: float) -> None:
        """Apply at most one update for each location."""
        # The key of an only host may lack its load, which counts as soon as there is a second one.
        touched = dict(self._hosts) if len(self._hosts) == 1 else {}
        for update in updates:
            name = update.location.host_name.casefold()
            if (host := self._hosts.get(name)) is None:
                host = self._hosts[name] = _Host()
            touched[name] = host
            self._apply(update, host, now)
        for name, host in touched.items():
            if host.bid is not None:
                _remove_sorted(self._bids, host.bid)
            if host.order:
                host.bid = self._make_bid(name, host, rank=0, now=now)
                insort(self._bids, host.bid)
            else:
                del self._hosts[name]

    def _apply(self, update: RankingUpdate, host: _Host, now: float) -> None:
        location, candidate, valid_until = update
        if (entry := self._entries.get(location)) is not None:
            host.count(entry.candidate, -1)
            _remove_sorted(host.order, (entry.key, location, entry))
        if candidate is None:
            self._entries.pop(location, None)
            return
        if entry is None:
            entry = self._entries[location] = _Entry(candidate)
        host.count(candidate)
        self._insert(host, entry, candidate, valid_until, now)

    def _insert(self, host: _Host, entry: _Entry, candidate: Candidate, valid_until: float, now: float) -> None:
        entry.candidate, entry.key = candidate, self.ranking.key(candidate, host_load=0.0, now=now)
        entry.due_at = min(valid_until, self.ranking.key_changes_at(candidate, now=now))
        if entry.due_at < entry.scheduled_at:
            self._reschedule(entry)
        insort(host.order, (entry.key, candidate.location, entry))

    def _reschedule(self, entry: _Entry) -> None:
        entry.scheduled_at = entry.due_at
        if entry.due_at < math.inf:
            self._serial += 1
            self.next_due_at = min(self.next_due_at, entry.due_at)
            heappush(self._schedule, (entry.due_at, self._serial, entry.candidate.location))

    def _make_bid(self, name: str, host: _Host, *, rank: int, now: float) -> _Bid:
        _, location, entry = host.order[rank]
        return self.ranking.key(entry.candidate, host_load=host.load, now=now), location, name


def _remove_sorted(items: list[Any], item: Any) -> None:
    index = bisect_left(items, item)
    if index == len(items) or items[index] != item:
        raise ValueError(f"the keys of the ranking do not compare consistently: {item} is not at its place")
    del items[index]
