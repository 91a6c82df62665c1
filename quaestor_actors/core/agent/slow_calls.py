"""Detects that a newly deployed version is too slow for the present calls of a service with a queue.

That takes both: its calls are clearly slower than those of the old version, and the pool would lack slots if all
members were like it (`core/balancing/pace.py`). While chance may explain the difference, the rollout waits for more
calls. A version that hangs ends too few calls for that, so a single one that lasts for minutes is enough.

Hosts differ in speed, so only the old version's calls on this host count. The queue has them in `balancing/speed.py`.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable
from functools import reduce
from typing import NamedTuple

from quaestor_actors.core.balancing.pace import MIN_TIMED_CALLS, Pace
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.offer_question import LocationCallCounts
from quaestor_actors.core.pool_question import OVERRUN_FOUND_S
from quaestor_actors.util.drafts import draft, draftable, freeze

ENOUGH_CALLS = 20
"""With fewer, the verdict waits for the end of the settle time, because the process may still warm up."""
SLOWER = 1.25
EVIDENCE = 3.0
"""In standard errors."""
EVIDENCE_AT_LAST = 2.0
"""Enough when the rollout has waited for as long as it may."""
WAITED_CALLS = 10
WAIT_RANGE_S = 15.0, 120.0
"""Within it, the rollout waits for as long as that many calls of the new version take."""
STUCK = 4
"""Times the old version's mean. The rollout waits for such a call, if it has been given up or is among the first."""


class Growth(NamedTuple):
    """The agent's members on this host, before and after the change. Other hosts are taken to grow alike."""

    before: int
    after: int


@draftable
class PaceComparison:
    """The calls of one service."""

    new: Pace = Pace()
    former: Pace = Pace()
    """The old processes of the members that have a new one. Like the next, it outlasts the queue's memory."""
    siblings: Pace = Pace()
    """All old processes on this host."""
    slots: float = 0
    """Those of the service after the change."""
    room: float = 0
    """The same, in slots that are as slow as the members on trial have always been."""
    began_at: float | None = None
    """When a new process was first seen."""
    suspected_since: float | None = None
    is_in_doubt: bool = False
    failure: str = ""

    @property
    def old(self) -> Pace:
        """The siblings have had the same calls as the new version. But the members on trial may always be slower."""
        is_slower = self.former.calls and (not self.siblings.calls or self.former.measure_lag(self.siblings) > 1)
        return self.former if is_slower else self.siblings

    def describe_times(self) -> str:
        if self.new.calls < MIN_TIMED_CALLS:
            return ""
        new = f"a call takes {format_duration(self.new.mean_s, in_sentence=True)} with the new version"
        if not self.old.calls:
            return f"{new}; there is nothing to compare that with, because this host has too few calls of the old one"
        return f"{new}, and {format_duration(self.old.mean_s, in_sentence=True)} with the old one"

    def is_slower(self, new: Pace) -> bool:
        return new.calls > 0 and self.old.calls >= MIN_TIMED_CALLS and new.mean_s >= SLOWER * self.old.mean_s

    def may_be_too_slow(self, new: Pace) -> bool:
        return self.is_slower(new) and new.needed_slots > self.room * new.calls > 0

    def is_too_slow(self, evidence: float) -> bool:
        """Return whether neither a few long calls nor a few more arrivals explain that."""
        new, old = self.new, self.old
        if new.calls < MIN_TIMED_CALLS or not self.may_be_too_slow(new) or new.measure_lag(old) < evidence:
            return False
        needed = new.needed_slots * min(1, (new.typical_s / old.typical_s) / (new.mean_s / old.mean_s))
        return needed - (evidence - 1) * math.sqrt(needed) > self.room * new.calls


def compare_pace(
    before: PaceComparison,
    counts: Collection[LocationCallCounts],
    *,
    new: Collection[str],
    shared: Collection[str],
    growth: Growth,
    settle_s: float,
    now: float,
) -> PaceComparison:
    """Take a poll's counts of one service. Both versions have the `shared` addresses, so these say nothing."""
    comparison, tried = draft(before), [each for each in counts if each.address in new]
    others = [each for each in counts if each.address not in new and each.address not in shared]
    siblings, former = _add(each for each in others if not each.is_elsewhere), _add_former(tried)
    comparison.new = _add(tried)
    comparison.siblings = siblings if siblings.calls >= MIN_TIMED_CALLS else before.siblings
    comparison.former = former if former.calls >= MIN_TIMED_CALLS else before.former
    if tried:
        comparison.began_at = now if before.began_at is None else before.began_at
        comparison.slots = max(before.slots, *(_count_slots(each, counts, growth) for each in tried))
        comparison.room = max(before.room, comparison.slots * _measure_lead(others, comparison.old))
        running = max((Pace(*each.running) for each in tried), key=lambda each: each.work_s)
        _judge(comparison, running, is_settled=now >= comparison.began_at + settle_s, now=now)
        old_s = (max(each.stuck_s, Pace(*each.running).work_s) for each in counts if each.address not in new)
        _judge_stuck_call(comparison, max(each.stuck_s for each in tried), longest_old_s=max(old_s, default=0.0))
    else:
        comparison.is_in_doubt, comparison.failure = False, ""
    return freeze(comparison, before)


def _add(counts: Iterable[LocationCallCounts]) -> Pace:
    return reduce(Pace.add, (Pace(*each.pace) for each in counts), Pace())


def _add_former(tried: Iterable[LocationCallCounts]) -> Pace:
    """Each member has the same part in the sum as its new process has in the new calls."""
    pairs = [(Pace(*each.former.get("", ())), max(1, Pace(*each.pace).calls)) for each in tried]
    most = min((former.calls / calls for former, calls in pairs if former.calls), default=0.0)
    return reduce(Pace.add, (former.limit(most * calls) for former, calls in pairs), Pace())


def _measure_lead(others: Iterable[LocationCallCounts], old: Pace) -> float:
    """Return how many slots of the members on trial do the work of an average one. It is 1 unless they are slower."""
    paces = [pace for each in others if min((pace := Pace(*each.pace)).calls, old.calls) >= MIN_TIMED_CALLS]
    leads = [max(1, old.mean_s / each.mean_s) if old.measure_lag(each) >= EVIDENCE_AT_LAST else 1 for each in paces]
    return sum(leads) / len(leads) if leads else 1.0


def _count_slots(new: LocationCallCounts, counts: Iterable[LocationCallCounts], growth: Growth) -> float:
    own, total = new.slots
    others = total - sum(each.slots[0] for each in counts if each.source == new.source and not each.is_elsewhere)
    return own and own * growth.after + others * max(1, growth.after / max(1, growth.before))


def _judge(comparison: PaceComparison, running: Pace, *, is_settled: bool, now: float) -> None:
    new, was_in_doubt = comparison.new, comparison.is_in_doubt
    # A much slower version may not have ended any call yet.
    so_far = new.add(running) if running.work_s * new.calls >= new.work_s else new
    comparison.is_in_doubt = False
    stays_suspect = was_in_doubt and new.calls < ENOUGH_CALLS and comparison.is_slower(so_far)
    if stays_suspect or comparison.may_be_too_slow(so_far):
        since = comparison.suspected_since = comparison.suspected_since or now
        shortest_s, longest_s = WAIT_RANGE_S
        comparison.is_in_doubt = now < since + min(max(shortest_s, WAITED_CALLS * so_far.mean_s), longest_s)
    is_last_chance = was_in_doubt and not comparison.is_in_doubt
    if comparison.is_too_slow(EVIDENCE_AT_LAST if is_last_chance else EVIDENCE):
        comparison.is_in_doubt = True
        if is_settled or is_last_chance or new.calls >= ENOUGH_CALLS:
            slots = new.needed_slots / new.calls * comparison.slots / comparison.room
            needed = f"would need at least {slots:.1f} slots, and get {comparison.slots:.0f}"
            comparison.failure = f"{comparison.describe_times()}; the present calls {needed}"


def _judge_stuck_call(comparison: PaceComparison, stuck_s: float, *, longest_old_s: float) -> None:
    """The wait is long, because the first call may load a model."""
    old, (_, longest_s) = comparison.old, WAIT_RANGE_S
    if not stuck_s or old.calls < MIN_TIMED_CALLS or longest_old_s > max(STUCK * old.mean_s, stuck_s / 2):
        return
    limit_s = max(longest_s, WAITED_CALLS * old.mean_s)
    awaits_first_calls = not comparison.new.calls and limit_s == longest_s
    comparison.is_in_doubt |= awaits_first_calls or stuck_s > STUCK * old.mean_s
    # With a `maxCallSeconds` of that length, the queue judges the call, and may find bad input.
    if stuck_s >= limit_s + OVERRUN_FOUND_S:
        stuck, usual = (format_duration(each, in_sentence=True) for each in (stuck_s, old.mean_s))
        comparison.failure = f"a call has not ended after {stuck}, and one takes {usual} with the old version"
