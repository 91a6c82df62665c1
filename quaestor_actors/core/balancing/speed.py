"""How fast each member is at one kind of calls. The choice of a member, the waking of hosts and trials all ask here.

The estimate is a member's latest calls, so it ages as further ones end, and it outlives the member's processes. Two
members are compared by the ranks of their durations, which a few long calls move little.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from functools import reduce
from itertools import chain, islice
from typing import NamedTuple

from quaestor_actors.core.balancing.pace import MIN_TIMED_CALLS, Pace, measure_call

KEPT_CALLS = 128
RANKED_CALLS = 32
"""The latest ones, by which members are compared."""
EARLIER_CALLS = 20
"""A trial takes so many from before its start, if it has too few of its own."""
MARGIN, MARGIN_S = 1.15, 0.005
"""A call is longer than another only if it exceeds both."""
EVIDENCE = 1.9
"""In standard errors. With less, equal members would often get unequal shares."""
RETRY_COST = 0.02
"""The part of the calls' time that may go into finding out whether a slower member still is."""


class Process(NamedTuple):
    """One of a member's processes. On a fixed port, only the release tells a successor from the old one."""

    host: str
    name: str
    """That of its member, or its address if the registry has none."""
    address: str
    incarnation: int
    release: str


class Timed(NamedTuple):
    process: Process
    at: float
    work_s: float
    needed_slots: float
    is_first: bool
    """It may have warmed its process up, so trials leave it out."""


class Speed:
    """Of one member."""

    __slots__ = ("calls", "number", "ranked_s")

    def __init__(self) -> None:
        self.calls = deque[Timed](maxlen=KEPT_CALLS)
        self.ranked_s: list[float] = []
        self.number = 0
        """That of its last call, among the calls of all members."""

    @property
    def median_s(self) -> float:
        return self.ranked_s[len(self.ranked_s) // 2]


class Speeds:
    def __init__(self) -> None:
        self._members: dict[tuple[str, str], Speed] = {}
        """By host and name."""
        self._count = self._retried_at = 0

    def record(self, process: Process, call: Pace, now: float) -> None:
        if (speed := self._members.get(process[:2])) is None:
            former = self._members.pop((process.host, ""), None) if process.name == process.address else None
            speed = self._members[process[:2]] = former or Speed()
        is_first = all(each.process != process for each in reversed(speed.calls))
        speed.calls.append(Timed(process, now, call.work_s, call.needed_slots, is_first))
        speed.ranked_s = sorted(each.work_s for each in islice(reversed(speed.calls), RANKED_CALLS))
        speed.number = self._count = self._count + 1

    def forget_address(self, process: Process) -> None:
        """A member without a name never comes back, so its calls go to the next such member of its host."""
        if (speed := self._members.pop((process.host, process.address), None)) is not None:
            self._members[process.host, ""] = speed

    # For the choice and the waking

    def find_slower(self, processes: Iterable[Process]) -> dict[Process, bool]:
        """Return those that are slower than the fastest of them, each with whether it is time to try it again.

        The calls of a whole host show that sooner than those of one member. A member whose last call was quick is never
        among them, so a wrong estimate mends itself after a single retry.
        """
        known = {each: speed for each in processes if (speed := self._members.get(each[:2]))}
        known = {each: speed for each, speed in known.items() if len(speed.calls) >= MIN_TIMED_CALLS}
        if (fastest := min(known, key=lambda each: known[each].median_s, default=None)) is None:
            return {}
        best, hosts = known[fastest], defaultdict[str, list[Speed]](list)
        for each, speed in known.items():
            hosts[each.host].append(speed)
        suspects = [
            each
            for each, speed in known.items()
            if _shorten(min(speed.calls[-1].work_s, speed.median_s)) > best.median_s
        ]
        others = {each.host for each in suspects} - {fastest.host}
        slow_hosts = {each for each in others if is_slower(_merge(hosts[each]), _merge(hosts[fastest.host]))}
        return {
            each: self._is_due(known[each], best)
            for each in suspects
            if each.host in slow_hosts or is_slower(known[each].ranked_s, best.ranked_s)
        }

    def _is_due(self, speed: Speed, best: Speed) -> bool:
        """Each call that confirms an estimate triples the pause, until the retries cost little."""
        pause = min(3 ** (len(speed.ranked_s) - 1), (speed.median_s / best.median_s - 1) / RETRY_COST)
        return self._count >= max(speed.number, self._retried_at) + pause

    def record_retry(self) -> None:
        self._retried_at = self._count

    def rank_agent(self, agent: str, host: str) -> list[float]:
        """Return the sorted durations of an agent's members on a host, also of those at rest."""
        return _merge(each for (at, name), each in self._members.items() if at == host and _may_belong(name, agent))

    # For trials

    def sum_work_s(self) -> float:
        return sum(sum(each.ranked_s) for each in self._members.values())

    def measure(self, process: Process, *, since: float) -> tuple[Pace, Pace, Pace]:
        """Return the calls of a process since a time, all those of its member's earlier ones, and its first call."""
        calls = self._members.get(process[:2], Speed()).calls
        own = [each for each in calls if each.process == process and not each.is_first]
        late = [each for each in own if each.at >= since]
        others = [each for each in calls if each.process != process and not each.is_first]
        return (
            # Earlier calls may have had other inputs, so they only fill a lack.
            _add(late if len(late) >= MIN_TIMED_CALLS else own[-EARLIER_CALLS:]),
            _add([each for each in others if each.process.release != process.release] or others),
            _add(each for each in calls if each.process == process and each.is_first),
        )


def is_slower(durations_s: Sequence[float], others_s: Sequence[float]) -> bool:
    """Return whether chance does not explain how often the first are longer, by Mann and Whitney. Both are sorted."""
    if min(count := len(durations_s), other_count := len(others_s)) < MIN_TIMED_CALLS:
        return False
    pairs, longer = count * other_count, sum(bisect_left(others_s, _shorten(each)) for each in durations_s)
    return longer - pairs / 2 >= EVIDENCE * math.sqrt(pairs * (count + other_count + 1) / 12)


def _merge(speeds: Iterable[Speed]) -> list[float]:
    return sorted(chain.from_iterable(each.ranked_s for each in speeds))


def _shorten(seconds: float) -> float:
    return min(seconds / MARGIN, seconds - MARGIN_S)


def _may_belong(name: str, agent: str) -> bool:
    return "/" not in name or name.startswith(f"{agent}/")


def _add(calls: Iterable[Timed]) -> Pace:
    return reduce(Pace.add, (measure_call(each.work_s, each.needed_slots) for each in calls), Pace())
