"""Decides which members of a service are ejected for failing calls, and what share they still get.

A member's first failure begins a *failure window*. The window is compared with what the siblings did in the same time,
so a failure of all members ejects none. It ends when the member is no worse than they are, or with its *ejection*.
After a delay, an ejected member is on *probation*: it gets a few calls, and more with each one that does not eject it
again.

The balancer and the SDK's channels both decide with this module, so it imports only the standard library. The state
changes in place, because a channel records each call.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass
from typing import Generic, NamedTuple, TypeVar

from quaestor_actors.util.backoff import grow_delay

ERROR_RATE_MARGIN = 0.05
ODDS_RATIO = 2.0
"""The factor by which a member's odds of an error must exceed its siblings' for an ejection.

The margin between the error rates must be reached, too.
"""

AFFINITY_MARGIN = 0.75
"""The error rate margin for ejections in a service with session affinity.

It is a fraction of the calls that succeed on other members. The members of such a service get different calls: all
those of one broken session fail at the same member, whichever it is. A broken member fails nearly all.
"""

EVIDENCE_THRESHOLD = 13.0
"""The log-likelihood ratio at which a member's higher error rate counts as significant.

It corresponds to a chance of about one in a million.
"""

PROBATION_EVIDENCE_THRESHOLD = 3.0
"""The log-likelihood ratio at which a member on probation is ejected again.

One failed call is enough, unless its siblings fail, too.
"""

MIN_FAILURES_TO_EJECT = 3
"""The minimum number of failures that ejects a member."""

EXPECTED_FAILURES = 10
"""The number of expected sibling failures from which the siblings' earlier successes count, too.

If the siblings have no failure, although the member's error rate predicts this many, the successful calls before the
failure window are included in the comparison.
"""

MAX_RUN_CALLS = 1_000
MAX_RUN_S = 60.0
"""The seconds after which a member's failures are counted anew if they have not led to an ejection.

This keeps old failures from ejecting a member.
"""

FIRST_DELAY_S = 3.0
MAX_DELAY_S = 30.0
"""The maximum seconds for which a member stays ejected before its probation begins.

The duration doubles with each ejection in a row.
"""

PROBATION_START_FRACTION = 0.03
"""The fraction of the service's calls that a member gets at the start of its probation."""

PROBATION_GROWTH = 3
PROBATION_CALLS = 50
"""The number of calls after which a member's probation ends.

Each call multiplies its share by `PROBATION_GROWTH`.
"""

IDLE_RESET_S = 60.0
"""The seconds without any call to the service after which all its members get their full shares again."""

SIBLING_WINDOW_CALLS = 20
SIMILAR_ERROR_RATIO = 0.75
"""The ratio of the siblings' error rate to an ejected member's at which its probation starts early.

The siblings' rate is that of their last full window of calls.
"""

SUSPECT_FAILURES = 2
"""The number of failed calls in a row after which a member's low load is no longer trusted.

The load may be low only because its calls fail quickly.
"""

HALF_LIFE_S = 10.0
"""The half-life in seconds of a call's weight in the reported error rate."""

MIN_CALL_WEIGHT = 0.02
"""The decayed call count below which a member has no error rate."""

CHECK_INTERVAL_S = 0.02
"""The minimum seconds between two ejection checks of all members that calls of siblings trigger."""

K = TypeVar("K", bound=Hashable)


class CallCounts(NamedTuple):
    """A count of ended calls, and of the failed calls among them."""

    ended: int = 0
    failed: int = 0
    """The number of failed calls, not counting failures that the caller caused."""

    @property
    def error_rate(self) -> float:
        """The fraction of the calls that failed, from 0 to 1; 0 without calls."""
        return self.failed / self.ended if self.ended else 0.0

    def add(self, other: CallCounts) -> CallCounts:
        """Return the sum of these call counts and `other`."""
        return CallCounts(self.ended + other.ended, self.failed + other.failed)

    def subtract(self, other: CallCounts) -> CallCounts:
        """Return these call counts minus `other`."""
        return CallCounts(self.ended - other.ended, self.failed - other.failed)


SUCCESS = CallCounts(1, 0)
FAILURE = CallCounts(1, 1)
_NO_CALLS = CallCounts()


def fails_clearly_more(
    own: CallCounts, others: CallCounts, *, evidence: float = EVIDENCE_THRESHOLD, margin: float = ERROR_RATE_MARGIN
) -> bool:
    """Return whether a member's error rate is higher than its siblings', with statistical significance."""
    if not _has_higher_error_rate(own, others, margin):
        return False
    return (
        _compute_log_likelihood(own) + _compute_log_likelihood(others) - _compute_log_likelihood(own.add(others))
        >= evidence
    )


def draw_member(shares: Mapping[K, float], *, others: int, chance: float) -> K | None:
    """Randomly pick the member with a reduced share that gets a call, or None to choose by load.

    Args:
        shares: The members with a fixed share, compared with 1 for each of the others.
        others: The number of the others.
        chance: A random number from 0 to 1.
    """
    point = chance * (others + sum(shares.values()))
    for key, share in shares.items():
        point -= share
        if point < 0:
            return key
    return None


def _has_higher_error_rate(own: CallCounts, others: CallCounts, margin: float) -> bool:
    has_higher_odds = own.failed * (others.ended - others.failed) >= ODDS_RATIO * others.failed * (
        own.ended - own.failed
    )
    return has_higher_odds and own.error_rate >= others.error_rate + max(
        ERROR_RATE_MARGIN, margin * (1 - others.error_rate)
    )


def _compute_log_likelihood(calls: CallCounts) -> float:
    return sum(count * math.log(count / calls.ended) for count in (calls.failed, calls.ended - calls.failed) if count)


@dataclass(frozen=True, slots=True, kw_only=True)
class Ejection:
    """The record of a member's ejection: when it began, and the call counts that caused it."""

    since: float
    """The time at which the current series of ejections began."""
    own_calls: CallCounts
    sibling_calls: CallCounts
    """The siblings' call counts with which the member's calls were compared."""

    @property
    def reason(self) -> str:
        """A readable sentence that compares the member's failed calls with those of its siblings."""
        own_calls, sibling_calls = self.own_calls, self.sibling_calls
        return (
            f"{own_calls.failed} of {own_calls.ended} calls failed, and {sibling_calls.failed} of "
            f"{sibling_calls.ended} on other members"
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberErrors:
    """The call counts, error rate and ejection of one member."""

    total_calls: CallCounts = _NO_CALLS
    """The counts of all recorded calls to the member."""
    recent_calls: CallCounts = _NO_CALLS
    """The calls from which the error rate is computed; older ones count less."""
    error_rate: float | None = None
    """The error rate of the recent calls, from 0 to 1, or None if there are no recent calls."""
    ejection: Ejection | None = None
    """The ejection that reduces the member's share of the calls, or None if it gets its full share."""


@dataclass(slots=True, kw_only=True)
class _FailureRun:
    """The calls counted since a member's first failure, to decide whether to eject the member."""

    began_at: float
    pool_calls_before: CallCounts
    successes_before: int
    """The number of successful calls in a row that the service had when the failure window began."""
    evidence_threshold: float
    own_calls: CallCounts = _NO_CALLS


@dataclass(slots=True, kw_only=True)
class _Restriction:
    """The state of a member that is ejected or on probation."""

    ejection: Ejection
    delay_s: float
    probation_at: float
    pool_calls_before: CallCounts
    earlier_sibling_calls: CallCounts
    """The siblings' call counts from their last full window of calls.

    That window ended at `pool_calls_before`.
    """
    probation_calls: CallCounts | None = None
    """The member's call counts during its probation, or None if the probation has not begun."""


@dataclass(slots=True)
class _MemberCallStats:
    ended_calls: int = 0
    failed_calls: int = 0
    recently_ended: float = 0.0
    recently_failed: float = 0.0
    failures_in_a_row: int = 0


class EjectionTracker(Generic[K]):
    """Tracks the errors of one service's members, and ejects failing ones. Times are monotonic seconds."""

    def __init__(self) -> None:
        """Start without members; each one is added with its first call."""
        self.margin = ERROR_RATE_MARGIN
        self.shares: dict[K, float] = {}
        """The share of each member that gets fewer calls than its siblings, from 0 (no calls) to below 1.

        A change replaces the dictionary.
        """
        self.suspects: frozenset[K] = frozenset()
        """The members whose last calls have failed."""
        self._members: dict[K, _MemberCallStats] = {}
        self._runs: dict[K, _FailureRun] = {}
        self._restrictions: dict[K, _Restriction] = {}
        self._pool_calls = _NO_CALLS
        """All calls that members have ended while they were neither ejected nor on probation."""
        self._pool_successes = 0
        self._pool_recently_failed = 0.0
        self._decayed_at: float | None = None
        self._checked_at = -math.inf
        self._last_call_at = -math.inf

    @property
    def next_probation_at(self) -> float:
        """The time at which the next probation begins, or infinity if no member is ejected."""
        return min(
            (each.probation_at for each in self._restrictions.values() if each.probation_calls is None),
            default=math.inf,
        )

    def record_calls(self, results: Iterable[tuple[K, CallCounts]], *, now: float) -> None:
        """Record calls that have ended at about the same time, with one entry for each member."""
        self._decay_recent_calls(now)
        pool, successes, has_failures = self._pool_calls, self._pool_successes, False
        touched: list[K] = []
        for key, calls in results:
            if not calls.ended:
                continue
            self._last_call_at = now
            self._count_calls(key, calls)
            if (restriction := self._restrictions.get(key)) is not None:
                if restriction.probation_calls is not None:
                    restriction.probation_calls = restriction.probation_calls.add(calls)
                    touched.append(key)
                continue
            self._pool_calls = self._pool_calls.add(calls)
            if calls.failed and key not in self._runs:
                # A service that fails all the time has many failure windows, and so more of them are long by chance.
                evidence = EVIDENCE_THRESHOLD + math.log1p(self._pool_recently_failed)
                self._runs[key] = _FailureRun(
                    began_at=now, pool_calls_before=pool, successes_before=successes, evidence_threshold=evidence
                )
            if (run := self._runs.get(key)) is not None:
                run.own_calls = run.own_calls.add(calls)
                touched.append(key)
            has_failures = has_failures or bool(calls.failed)
        self._pool_recently_failed += self._pool_calls.failed - pool.failed
        self._pool_successes = 0 if has_failures else successes + self._pool_calls.ended - pool.ended
        for key in touched:
            if key in self._runs:
                self._judge_run(key, now, may_end=True)
            else:
                self._judge_probation(key, now)
        if (self._runs or self._restrictions) and now >= self._checked_at + CHECK_INTERVAL_S:
            self.advance(now)

    def advance(self, now: float) -> None:
        """Eject the members that fail too many calls, and begin the probations that are due."""
        self._checked_at = now
        self._decay_recent_calls(now)
        for key in [key for key, run in self._runs.items() if run.own_calls.failed >= MIN_FAILURES_TO_EJECT]:
            self._judge_run(key, now, may_end=False)
        if self.shares and now >= self._last_call_at + IDLE_RESET_S:
            self._restrictions, self.shares = {}, {}
        for key, restriction in self._restrictions.items():
            if restriction.probation_calls is None and (
                self._are_siblings_failing_too(restriction) or now >= restriction.probation_at
            ):
                restriction.probation_calls = _NO_CALLS
                self._set_share(key, self._find_probation_share(0))

    def forget_member(self, key: K) -> None:
        """Stop tracking a member.

        If only ejected members are left, they get their shares back, because they have no better sibling.
        """
        self._members.pop(key, None)
        self._runs.pop(key, None)
        self._restrictions.pop(key, None)
        self._set_share(key, 1.0)
        self.suspects -= {key}
        if len(self._restrictions) == len(self._members):
            self._restrictions, self.shares = {}, {}

    def describe_member(self, key: K, *, now: float | None = None) -> MemberErrors:
        """Return a member's error statistics, as of `now` or of its service's last call.

        Another thread may call this.
        """
        member, restriction = self._members.get(key), self._restrictions.get(key)
        if member is None:
            return MemberErrors()
        ended, failed = member.recently_ended, member.recently_failed
        age_s = 0.0 if now is None or self._decayed_at is None else max(0.0, now - self._decayed_at)
        has_rate = ended * 0.5 ** (age_s / HALF_LIFE_S) >= MIN_CALL_WEIGHT or (ended > 0 and key in self.shares)
        return MemberErrors(
            total_calls=CallCounts(member.ended_calls, member.failed_calls),
            recent_calls=CallCounts(round(ended), round(failed)),
            error_rate=min(failed / ended, 1.0) if has_rate else None,
            ejection=restriction.ejection if restriction is not None and key in self.shares else None,
        )

    def _count_calls(self, key: K, calls: CallCounts) -> None:
        if (member := self._members.get(key)) is None:
            member = self._members[key] = _MemberCallStats()
        ended, failed = calls
        member.ended_calls += ended
        member.failed_calls += failed
        member.recently_ended += ended
        member.recently_failed += failed
        member.failures_in_a_row = member.failures_in_a_row + failed if failed == ended else 0
        if (member.failures_in_a_row >= SUSPECT_FAILURES) != (key in self.suspects):
            self.suspects ^= {key}

    def _decay_recent_calls(self, now: float) -> None:
        if self._decayed_at is None:
            self._decayed_at = now
        if now < self._decayed_at + HALF_LIFE_S / 4:
            return
        factor, self._decayed_at = 0.5 ** ((now - self._decayed_at) / HALF_LIFE_S), now
        self._pool_recently_failed *= factor
        for member in self._members.values():
            member.recently_ended *= factor
            member.recently_failed *= factor

    def _judge_run(self, key: K, now: float, *, may_end: bool) -> None:
        run = self._runs[key]
        siblings = compared = self._pool_calls.subtract(run.pool_calls_before).subtract(run.own_calls)
        if not siblings.failed and siblings.ended * run.own_calls.error_rate >= EXPECTED_FAILURES:
            compared = CallCounts(siblings.ended + run.successes_before, 0)
        if now >= run.began_at + MAX_RUN_S:
            del self._runs[key]
        elif run.own_calls.failed >= MIN_FAILURES_TO_EJECT and fails_clearly_more(
            run.own_calls, compared, evidence=run.evidence_threshold, margin=self.margin
        ):
            del self._runs[key]
            self._eject(
                key, Ejection(since=now, own_calls=run.own_calls, sibling_calls=siblings), siblings, FIRST_DELAY_S, now
            )
        elif may_end and (
            not _has_higher_error_rate(run.own_calls, siblings, self.margin) or run.own_calls.ended >= MAX_RUN_CALLS
        ):
            del self._runs[key]

    def _judge_probation(self, key: K, now: float) -> None:
        restriction = self._restrictions[key]
        own = restriction.probation_calls or _NO_CALLS
        siblings = self._pool_calls.subtract(restriction.pool_calls_before).add(restriction.earlier_sibling_calls)
        if fails_clearly_more(own, siblings, evidence=PROBATION_EVIDENCE_THRESHOLD, margin=self.margin):
            last = restriction.ejection
            ejection = Ejection(
                since=last.since, own_calls=last.own_calls.add(own), sibling_calls=last.sibling_calls.add(siblings)
            )
            self._eject(key, ejection, siblings, grow_delay(restriction.delay_s, max_s=MAX_DELAY_S), now)
            return
        if key in self.shares:
            # Its failures before the probation no longer describe it.
            self._set_recent_calls(key, own)
        if own.ended >= PROBATION_CALLS:
            del self._restrictions[key]
        self._set_share(key, self._find_probation_share(own.ended))

    def _eject(self, key: K, ejection: Ejection, siblings: CallCounts, delay_s: float, now: float) -> None:
        self._restrictions[key] = _Restriction(
            ejection=ejection,
            delay_s=delay_s,
            probation_at=now + delay_s,
            pool_calls_before=self._pool_calls,
            earlier_sibling_calls=siblings,
        )
        # It gets too few calls to outweigh its earlier successes.
        self._set_recent_calls(key, ejection.own_calls)
        self._set_share(key, 0.0)

    def _are_siblings_failing_too(self, restriction: _Restriction) -> bool:
        """Return whether the siblings' last full window of calls was nearly as bad as the member's calls."""
        window = self._pool_calls.subtract(restriction.pool_calls_before)
        if window.ended < SIBLING_WINDOW_CALLS:
            return False
        restriction.pool_calls_before, restriction.earlier_sibling_calls = self._pool_calls, window
        return (
            window.failed > MIN_FAILURES_TO_EJECT
            and window.error_rate >= SIMILAR_ERROR_RATIO * restriction.ejection.own_calls.error_rate
        )

    def _find_probation_share(self, calls: int) -> float:
        siblings = max(1, len(self._members) - len(self._restrictions))
        first = min(PROBATION_START_FRACTION * siblings, 1 / PROBATION_GROWTH)
        return first * math.pow(PROBATION_GROWTH, min(calls, PROBATION_CALLS))

    def _set_recent_calls(self, key: K, calls: CallCounts) -> None:
        member = self._members[key]
        member.recently_ended, member.recently_failed = calls

    def _set_share(self, key: K, share: float) -> None:
        if share < 1:
            if self.shares.get(key) != share:
                self.shares = {**self.shares, key: share}
        elif key in self.shares:
            self.shares = {other: each for other, each in self.shares.items() if other != key}
