"""Judges whether a service fails its callers, from what one balancer has counted. `actors/problems.py` adds the others.

Slow calls, a backlog and a short peak are no trouble. It takes calls that are lost for a while, or a pool that has
answered nothing for much longer than any of its calls has taken. Failures are judged for all calls, and with a queue
also for each method or path.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from enum import StrEnum
from itertools import islice, takewhile
from typing import NamedTuple

from quaestor_actors.core.balancing.call_record import CallRecord
from quaestor_actors.core.balancing.call_result import FAILURES, CallResult
from quaestor_actors.core.balancing.tally import RECENT_S, STEP_S, Row, Tally, add_rows
from quaestor_actors.core.duration import format_duration
from quaestor_actors.util.recently_used import RecentlyUsed

LASTING_S = 20.0
"""For so long, calls must have been lost again and again."""
MIN_PERIODS = 3
PERIOD_CALLS = 4
"""A *period* is the steps that it takes to have so many calls. So slow services are judged over a longer time."""
MAX_PERIODS = 60
UNSERVED_SHARE = 0.05
FAILED_SHARE = 0.25
FAILURES_IN_A_ROW = 10
"""These need not last, if every member has its part in them."""
MAX_FAILING = 16
"""The kinds of calls, and the callers with bad input, that are counted apart."""
MIN_LOST_CALLS = 3
STALL_S = 10.0
"""Without an answer, while calls are lost. `PATIENT_STALL_S` is for calls that only wait."""
PATIENT_STALL_S = 30.0
FIRST_ANSWER_S = 600.0
"""Takes the place of that until a call has shown how long they take."""


class Cause(StrEnum):
    NO_MEMBER = "no_member"
    STALLED = "stalled"
    OVERLOADED = "overloaded"
    FAILING = "failing"
    TOO_SLOW = "too_slow"
    """Most of the calls that fail reach their deadline at a member."""
    BAD_INPUT = "bad_input"
    """The calls of one caller fail, while the same method is answered for others. Or the queue holds some back."""
    TWO_QUEUES = "two_queues"
    IDLE_SLOTS = "idle_slots"


CAUSES_OF_0_5 = frozenset({Cause.NO_MEMBER, Cause.STALLED, Cause.OVERLOADED, Cause.FAILING, Cause.TOO_SLOW})


class Trouble(NamedTuple):
    cause: Cause
    since: float
    """In seconds since the epoch."""
    reason: str


class PoolState(NamedTuple):
    slots: int
    used_slots: int
    members: int
    busy_members: int
    waiting: int
    held: int
    """The slots of calls whose clients still wait for them."""
    blocked_s: float
    """For how long no slot has been free, while no call has been answered."""
    longest_s: float
    """Of the calls that members have answered."""
    is_resting: bool = False
    """It has no member, and one starts on demand."""
    max_call_s: float = 0.0
    """For so long, a call may run by its agent's word. 0 if no agent says."""
    is_stopped: bool = False
    """The members of which it knows are all stopped or drained."""
    harm: tuple[float, str] | None = None
    """For how long the queue has held back an input or a caller, and why."""
    idle: tuple[float, str] | None = None
    """Likewise for slots that are idle beside waiting calls."""
    split: tuple[float, str] | None = None
    """Likewise for the queue of another balancer."""


class _Failing:
    """The calls of one kind since one of them has failed, or the bad input of one caller."""

    def __init__(self, tally: Tally) -> None:
        self.tally = tally
        self.failed_at = self.failing_since = self.work_s = 0.0
        self.caller = ""
        """Who has made all calls that have failed since the last answer, if anybody has."""

    def count_call(self, call: CallRecord) -> None:
        if call.result in FAILURES:
            if not self.tally.failures_in_a_row:
                self.failing_since, self.caller = call.at, call.caller
            self.failed_at, self.work_s = call.at, call.work_s
            self.caller = self.caller if call.caller == self.caller else ""
        self.tally.count_call(call, now=call.at)

    def find_failures(self, now: float) -> Row | None:
        calls = _find_lasting(self.tally, _fail_often, pause_s=RECENT_S + self.work_s, now=now)
        is_long = self.tally.failures_in_a_row >= FAILURES_IN_A_ROW and self.failed_at >= self.failing_since + LASTING_S
        calls = _add_last_failures(self.tally, now) if calls is None and is_long else calls
        return calls if calls is not None and calls.ended else None


class KindTallies:
    """Counts apart each kind of a queue's calls that has failed, and the bad input of each caller."""

    def __init__(self, make_tally: Callable[[], Tally]) -> None:
        self._make = lambda: _Failing(make_tally())
        self._kinds = RecentlyUsed[str, _Failing](MAX_FAILING)
        self._bad_inputs = RecentlyUsed[tuple[str, str], _Failing](MAX_FAILING)
        """By kind and caller."""

    def count_call(self, call: CallRecord) -> None:
        if call.is_too_late:
            # That is how a timeout looks in HTTP.
            call = call._replace(result=CallResult.EXPIRED_RUNNING)
        if call.is_bad_input and call.result in FAILURES:
            self._bad_inputs.use((call.kind, call.caller), self._make).count_call(call)
        elif call.result in FAILURES:
            self._kinds.use(call.kind, self._make).count_call(call)
        else:
            for each in filter(None, (self._kinds.get(call.kind), self._bad_inputs.get((call.kind, call.caller)))):
                each.count_call(call)

    def has_bad_input(self, *, since: float) -> bool:
        return any(each.failed_at >= since for each in self._bad_inputs.values())

    def list_failing(self, now: float) -> Iterator[Trouble]:
        for kind, each in reversed(self._kinds.items()):
            if (calls := each.find_failures(now)) is not None:
                is_one_caller = each.caller and each.tally.failures_in_a_row >= calls.count_calls(*FAILURES)
                yield _describe_failures(calls, f" of {kind}" + (f" from {each.caller}" if is_one_caller else ""))

    def find_bad_input(self, now: float) -> Trouble | None:
        for (kind, caller), each in reversed(self._bad_inputs.items()):
            if (calls := each.find_failures(now)) is not None:
                failed = calls.count_calls(*FAILURES)
                reason = f"{failed} calls of {kind} from {caller} have failed, while other callers got answers"
                return Trouble(Cause.BAD_INPUT, calls.at, reason)
        return None


def find_trouble(
    tally: Tally, pool: PoolState | None, kinds: KindTallies | None = None, *, all_fail: bool, now: float
) -> Trouble | None:
    """Return the worst one. `all_fail` says that the last calls have failed at every member."""
    trouble = _find_failure(tally, pool, kinds, all_fail=all_fail, now=now)
    known = () if pool is None else ((Cause.TWO_QUEUES, pool.split), (Cause.IDLE_SLOTS, pool.idle))
    waste = next((Trouble(cause, now - found[0], found[1]) for cause, found in known if found), None)
    if waste is None or trouble is None or trouble.cause is Cause.BAD_INPUT:
        return waste or trouble
    return trouble._replace(reason=f"{trouble.reason}; {waste.reason}")


def _find_failure(
    tally: Tally, pool: PoolState | None, kinds: KindTallies | None, *, all_fail: bool, now: float
) -> Trouble | None:
    if pool is not None and (trouble := _find_stall(tally, pool, now) or _find_overload(tally, pool, now)):
        return trouble
    failing = [] if kinds is None else list(islice(kinds.list_failing(now), 2))
    if len(failing) == 1:
        return failing[0]
    calls = _find_lasting(tally, _fail_often, pause_s=RECENT_S, now=now)
    if calls is None and all_fail and tally.failures_in_a_row >= FAILURES_IN_A_ROW:
        calls = _add_last_failures(tally, now)
    # The tally of all calls cannot tell bad input from other failures.
    if calls is not None and calls.ended and not (kinds and kinds.has_bad_input(since=calls.at)):
        return _describe_failures(calls, "")
    if failing:
        return failing[0]
    if pool is not None and pool.harm is not None:
        return Trouble(Cause.BAD_INPUT, now - pool.harm[0], pool.harm[1])
    return None if kinds is None else kinds.find_bad_input(now)


def _describe_failures(calls: Row, which: str) -> Trouble:
    failed, expired = map(calls.count_calls, FAILURES)
    if expired > failed:
        return Trouble(Cause.TOO_SLOW, calls.at, f"{expired} of {calls.ended} calls{which} have expired while they ran")
    return Trouble(Cause.FAILING, calls.at, f"{failed} of {calls.ended} calls{which} have failed at its members")


def _find_stall(tally: Tally, pool: PoolState, now: float) -> Trouble | None:
    rows = list(takewhile(lambda each: not each.count_calls(CallResult.ANSWERED), tally.iter_rows(now, RECENT_S)))
    has_lost = sum(map(_count_lost, rows)) >= MIN_LOST_CALLS
    if has_lost and not pool.slots and not pool.is_resting:
        return _describe_stall(pool, min(each.at for each in rows if each.ended), now)
    if pool.is_stopped and pool.waiting and not pool.slots:
        return Trouble(Cause.NO_MEMBER, now - pool.blocked_s, "calls wait, and its members are stopped or drained")
    if pool.blocked_s < max(STALL_S, 2 * pool.longest_s):
        return None
    # Calls whose clients still wait may only be long, so the losses must go on.
    is_losing = has_lost and (not pool.held or _has_just_lost(tally, now))
    patience_s = max(PATIENT_STALL_S if pool.longest_s else FIRST_ANSWER_S, pool.max_call_s * (pool.held > 0))
    is_overdue = pool.waiting and pool.blocked_s >= patience_s
    return _describe_stall(pool, now - pool.blocked_s, now) if is_losing or is_overdue else None


def _describe_stall(pool: PoolState, since: float, now: float) -> Trouble:
    if not pool.slots:
        return Trouble(Cause.NO_MEMBER, since, "calls have come, and the balancer has no member for them")
    silence = format_duration(now - since, in_sentence=True)
    slots = f"{pool.used_slots} of {pool.slots} slots are in use"
    return Trouble(Cause.STALLED, since, f"no call was answered for {silence}; {slots}")


def _find_overload(tally: Tally, pool: PoolState, now: float) -> Trouble | None:
    calls = _find_lasting(tally, _lack_slots, pause_s=STEP_S, now=now)
    if calls is None or not (pool.waiting or _has_just_lost(tally, now)):
        return None
    if not calls.count_calls(CallResult.ANSWERED, CallResult.FAILED):
        # With a free slot, that is over.
        return _describe_stall(pool, calls.at, now) if pool.used_slots >= pool.slots else None
    reason = f"{calls.unserved} of {calls.ended} calls have waited too long or were refused"
    return Trouble(Cause.OVERLOADED, calls.at, reason)


def _has_just_lost(tally: Tally, now: float) -> bool:
    return any(map(_count_lost, tally.iter_rows(now, 3 * STEP_S)))


def _count_lost(row: Row) -> int:
    return row.unserved + row.count_calls(CallResult.EXPIRED_RUNNING)


def _lack_slots(period: Row) -> bool:
    return period.unserved >= UNSERVED_SHARE * period.ended


def _fail_often(period: Row) -> bool:
    return period.count_calls(*FAILURES) >= max(1, FAILED_SHARE * period.count_calls(CallResult.ANSWERED, *FAILURES))


def _find_lasting(tally: Tally, is_bad: Callable[[Row], bool], *, pause_s: float, now: float) -> Row | None:
    """Return the calls of a series of bad periods that lasts until now. One good period does not end it."""
    series, bad, good_in_a_row = list[Row](), list[Row](), 0
    for period in islice(_iter_periods(tally.iter_rows(now), pause_s), MAX_PERIODS):
        good_in_a_row = 0 if is_bad(period) else good_in_a_row + 1
        if good_in_a_row > 1:
            break
        series.append(period)
        if not good_in_a_row:
            bad.append(period)
    if len(bad) < MIN_PERIODS or bad[0].at - bad[-1].at < LASTING_S:
        return None
    return add_rows(each for each in series if each.at >= bad[-1].at)


def _iter_periods(rows: Iterable[Row], pause_s: float) -> Iterable[Row]:
    """Yield periods from the newest on, until there has been a longer pause without calls or busy members."""
    steps, calls, idle_s = list[Row](), 0, 0
    for row in rows:
        if (idle_s := idle_s + STEP_S if row.is_idle else 0) > pause_s:
            return
        steps.append(row)
        if (calls := calls + row.ended) >= PERIOD_CALLS:
            yield add_rows(steps)
            steps, calls = [], 0


def _add_last_failures(tally: Tally, now: float) -> Row:
    rows, failures = [], 0
    for row in tally.iter_rows(now, RECENT_S):
        if row.ended and failures < tally.failures_in_a_row:
            rows.append(row)
            failures += row.count_calls(*FAILURES)
    return add_rows(rows)
