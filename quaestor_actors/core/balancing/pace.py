"""How long the calls at one member take, and how many slots the pool would need if all members were like it.

To keep up, a pool needs as many slots as calls arrive during one call. A call that directly follows another of its
caller does not count: that caller would send fewer to a slower pool. It suffers only if its calls miss their timeouts.
"""

from __future__ import annotations

import math
from operator import add
from typing import NamedTuple

FOLLOW_UP_S = 0.01
MIN_TIMED_CALLS = 3
MAX_NEED = 10
"""Times the pool's slots, for one call. A burst that arrives during it must not outweigh all others."""
MIN_SPREAD = 0.1
"""Of the logarithms. A few calls may be alike by chance."""


class Pace(NamedTuple):
    """Sums over calls. Hosts send them as a plain tuple."""

    calls: float = 0
    work_s: float = 0.0
    logarithms: float = 0.0
    """Of the durations, which a single long call moves little."""
    squares: float = 0.0
    """Of these logarithms."""
    needed_slots: float = 0.0

    @property
    def mean_s(self) -> float:
        return self.work_s / self.calls

    @property
    def typical_s(self) -> float:
        """The geometric mean."""
        return math.exp(self.logarithms / self.calls)

    def add(self, other: Pace) -> Pace:
        return Pace(*map(add, self, other, strict=True))

    def limit(self, calls: float) -> Pace:
        """Return the same means with at most so many calls."""
        return self if self.calls <= calls else Pace(*(each * calls / self.calls for each in self))

    def measure_lag(self, other: Pace) -> float:
        """Return by how many standard errors these calls are slower than the others."""
        means = [each.logarithms / each.calls for each in (self, other)]
        spreads = [each.squares / each.calls - mean**2 for each, mean in zip((self, other), means, strict=True)]
        # The calls are of the same kinds, and a few of them show too little of their spread.
        spread = max(*spreads, MIN_SPREAD**2)
        return (means[0] - means[1]) / math.sqrt(spread / self.calls + spread / other.calls)


class MemberPace(NamedTuple):
    ended: Pace = Pace()
    running: Pace = Pace()
    """Its longest call that is not part of `ended` yet."""
    stuck_s: float = 0.0
    """The age of its oldest running call that has been given up, or is one of its first two."""
    slots: int = 0
    former: Pace = Pace()
    """The calls of the same member's earlier processes."""


def count_needed_slots(work_s: float, arrivals: int, due_per_s: float, *, slots: int) -> float:
    """`arrivals` are those during a call. `due_per_s` of its caller's calls reach their deadlines each second."""
    return min(max(arrivals, due_per_s * work_s), MAX_NEED * slots)


def measure_call(work_s: float, needed_slots: float) -> Pace:
    work_s = max(work_s, 1e-6)
    return Pace(1, work_s, math.log(work_s), math.log(work_s) ** 2, needed_slots)
