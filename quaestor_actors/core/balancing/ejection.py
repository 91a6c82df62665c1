"""Decides which members of a service are ejected for failing calls, and what share they still get.

From a member's first failed call on, its calls are counted in a *failure window*. They are compared with its siblings'
calls in the same time, so nobody is ejected if all members fail. The window ends when the member is no worse than its
siblings, or when it is ejected. After a delay, an ejected member is on *probation*: it gets a few calls, and its share
grows with each call unless it is ejected again.

The SDK's channels import this module, so it imports nothing else of the core. The state changes in place, because each
load report changes it.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Mapping
from typing import Generic, NamedTuple, TypeVar

from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.data_classes import dataclass

EJECTION_ERROR_RATE_MARGIN = 0.05
EJECTION_ODDS_RATIO = 2.0
"""The factor by which a member's odds of an error must exceed its siblings' for an ejection.

The margin between the error rates must be reached, too.
"""

SESSION_AFFINITY_EJECTION_MARGIN = 0.75
"""How much worse than its siblings a member must be for an ejection, if sessions stick to members.

The margin is a fraction of the siblings' success rate. It is high because all calls of one broken session fail at the
same member, even a healthy one, whereas a broken member fails nearly all its calls.
"""

LOG_LIKELIHOOD_TO_EJECT = 13.0
"""The log-likelihood ratio at which a member's higher error rate counts as significant.

It corresponds to a chance of about one in a million.
"""

LOG_LIKELIHOOD_TO_EJECT_ON_PROBATION = 3.0
"""The log-likelihood ratio at which a member on probation is ejected again.

One failed call is enough, unless its siblings fail, too.
"""

MIN_FAILURES_TO_EJECT = 3
"""The minimum number of failures that ejects a member."""

MIN_EXPECTED_SIBLING_FAILURES = 10
"""The threshold from which a member that fails alone is also compared with earlier successful calls.

It is the number of calls that the siblings would have failed at the member's error rate. If it is reached and they have
failed none, the successful calls before the member's first failure are included in the comparison.
"""

MAX_FAILURE_WINDOW_CALLS = 1_000
MAX_FAILURE_WINDOW_S = 60.0
"""The seconds after which a member's failures are counted anew if they have not led to an ejection.

This keeps old failures from ejecting a member.
"""

FIRST_EJECTION_DURATION_S = 3.0
MAX_EJECTION_DURATION_S = 30.0
"""The maximum seconds for which a member stays ejected before its probation begins.

The duration doubles with each ejection in a row.
"""

PROBATION_START_FRACTION = 0.03
"""The fraction of the service's calls that a member gets at the start of its probation."""

PROBATION_SHARE_GROWTH = 3
CALLS_TO_END_PROBATION = 50
"""The number of calls after which a member's probation ends.

Each call multiplies its share by `PROBATION_SHARE_GROWTH`.
"""

IDLE_TIME_TO_END_EJECTIONS_S = 60.0
"""The seconds without any call to the service after which all its members get their full shares again."""

MIN_CALLS_PER_SIBLING_SAMPLE = 20
SIBLING_ERROR_RATIO_TO_END_EJECTION = 0.75
"""The fraction of an ejected member's error rate that its siblings must reach to end its ejection early.

The member's probation then begins at once. The siblings' rate is that of their latest sample of calls.
"""

FAILED_CALLS_TO_IGNORE_REPORTED_LOAD = 2
"""The number of failed calls in a row after which a member's low load is no longer trusted.

The load may be low only because its calls fail quickly.
"""

ERROR_RATE_HALF_LIFE_S = 10.0
"""The half-life in seconds of a call's weight in the reported error rate."""

MIN_CALLS_FOR_ERROR_RATE = 0.02
"""The decayed call count below which a member has no error rate."""

EJECTION_CHECK_INTERVAL_S = 0.02
"""The minimum seconds between two checks of all members for ejection while calls are being recorded."""

K = TypeVar("K", bound=Hashable)


class CallCounts(NamedTuple):
    """A count of ended calls, and of the failed calls among them."""

    ended: int = 0
    failed_calls: int = 0
    """The number of failed calls, not counting failures that the caller caused."""

    @property
    def error_rate(self) -> float:
        """The fraction of the calls that failed, from 0 to 1; 0 without calls."""
        return self.failed_calls / self.ended if self.ended else 0.0

    def add(self, other: CallCounts) -> CallCounts:
        """Return the sum of these call counts and `other`."""
        return CallCounts(self.ended + other.ended, self.failed_calls + other.failed_calls)

    def subtract(self, other: CallCounts) -> CallCounts:
        """Return these call counts minus `other`."""
        return CallCounts(self.ended - other.ended, self.failed_calls - other.failed_calls)


_NO_CALLS = CallCounts()


def has_clearly_higher_error_rate(
    own: CallCounts,
    others: CallCounts,
    *,
    evidence: float = LOG_LIKELIHOOD_TO_EJECT,
    margin: float = EJECTION_ERROR_RATE_MARGIN,
) -> bool:
    """Return whether a member's error rate is higher than its siblings', with statistical significance."""
    if not _exceeds_sibling_error_rate(own, others, margin):
        return False
    return (
        _compute_log_likelihood(own) + _compute_log_likelihood(others) - _compute_log_likelihood(own.add(others))
        >= evidence
    )


def pick_member_by_share(shares: Mapping[K, float], *, others: int, chance: float) -> K | None:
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


def _exceeds_sibling_error_rate(own: CallCounts, others: CallCounts, margin: float) -> bool:
    has_higher_odds = own.failed_calls * (
        others.ended - others.failed_calls
    ) >= EJECTION_ODDS_RATIO * others.failed_calls * (own.ended - own.failed_calls)
    return has_higher_odds and own.error_rate >= others.error_rate + max(
        EJECTION_ERROR_RATE_MARGIN, margin * (1 - others.error_rate)
    )


def _compute_log_likelihood(calls: CallCounts) -> float:
    return sum(
        count * math.log(count / calls.ended)
        for count in (calls.failed_calls, calls.ended - calls.failed_calls)
        if count
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Ejection:
    """The record of a member's ejection: when it began, and the call counts that caused it."""

    since: float
    """The time at which the current series of ejections began."""
    member_calls: CallCounts
    sibling_calls: CallCounts
    """The siblings' call counts with which the member's calls were compared."""

    @property
    def reason(self) -> str:
        """A readable sentence that compares the member's failed calls with those of its siblings."""
        own_calls, sibling_calls = self.member_calls, self.sibling_calls
        return (
            f"{own_calls.failed_calls} of {own_calls.ended} calls failed, and {sibling_calls.failed_calls} of "
            f"{sibling_calls.ended} on other members"
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberErrorStats:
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
class _FailureWindow:
    """The calls counted since a member's first failure, to decide whether to eject the member."""

    began_at: float
    service_calls_at_first_failure: CallCounts
    successes_before_first_failure: int
    """The number of successful calls in a row that the service had when the failure window began."""
    log_likelihood_to_eject: float
    member_calls: CallCounts = _NO_CALLS


@dataclass(slots=True, kw_only=True)
class _EjectedMemberState:
    """The state of a member that is ejected or on probation."""

    ejection: Ejection
    ejection_duration_s: float
    probation_starts_at: float
    service_calls_at_sample_start: CallCounts
    last_sibling_call_sample: CallCounts
    """The latest complete sample of the siblings' calls, with which the member is compared.

    The next sample is counted from `service_calls_at_sample_start`.
    """
    probation_calls: CallCounts | None = None
    """The member's call counts during its probation, or None if the probation has not begun."""


@dataclass(slots=True)
class _MemberCallStats:
    ended_calls: int = 0
    failed_calls: int = 0
    decayed_ended_calls: float = 0.0
    decayed_failed_calls: float = 0.0
    failures_in_a_row: int = 0


class EjectionTracker(Generic[K]):
    """Tracks the errors of one service's members, and ejects failing ones. Times are monotonic seconds."""

    def __init__(self) -> None:
        """Start without members; each one is added with its first call."""
        self.error_rate_margin = EJECTION_ERROR_RATE_MARGIN
        self.reduced_shares: dict[K, float] = {}
        """The share of each member that gets fewer calls than its siblings, from 0 (no calls) to below 1.

        A change replaces the dictionary.
        """
        self.failing_members: frozenset[K] = frozenset()
        """The members that have failed at least `FAILED_CALLS_TO_IGNORE_REPORTED_LOAD` calls in a row."""
        self._stats_by_member: dict[K, _MemberCallStats] = {}
        self._failure_windows: dict[K, _FailureWindow] = {}
        self._ejection_states: dict[K, _EjectedMemberState] = {}
        self._healthy_members_call_counts = _NO_CALLS
        """All calls that members have ended while they were neither ejected nor on probation."""
        self._consecutive_successful_calls = 0
        self._decayed_failure_count = 0.0
        self._decayed_at: float | None = None
        self._checked_at = -math.inf
        self._last_call_at = -math.inf

    def record_calls(self, results: Iterable[tuple[K, CallCounts]], *, now: float) -> None:
        """Record calls that have ended at about the same time, with one entry for each member."""
        self._decay_call_counts(now)
        pool, successes, has_failures = self._healthy_members_call_counts, self._consecutive_successful_calls, False
        touched: list[K] = []
        for key, calls in results:
            if not calls.ended:
                continue
            self._last_call_at = now
            self._count_calls(key, calls)
            if (restriction := self._ejection_states.get(key)) is not None:
                if restriction.probation_calls is not None:
                    restriction.probation_calls = restriction.probation_calls.add(calls)
                    touched.append(key)
                continue
            self._healthy_members_call_counts = self._healthy_members_call_counts.add(calls)
            if calls.failed_calls and key not in self._failure_windows:
                # A service that fails all the time has many failure windows, and so more of them are long by chance.
                evidence = LOG_LIKELIHOOD_TO_EJECT + math.log1p(self._decayed_failure_count)
                self._failure_windows[key] = _FailureWindow(
                    began_at=now,
                    service_calls_at_first_failure=pool,
                    successes_before_first_failure=successes,
                    log_likelihood_to_eject=evidence,
                )
            if (run := self._failure_windows.get(key)) is not None:
                run.member_calls = run.member_calls.add(calls)
                touched.append(key)
            has_failures = has_failures or bool(calls.failed_calls)
        self._decayed_failure_count += self._healthy_members_call_counts.failed_calls - pool.failed_calls
        self._consecutive_successful_calls = (
            0 if has_failures else successes + self._healthy_members_call_counts.ended - pool.ended
        )
        for key in touched:
            if key in self._failure_windows:
                self._evaluate_failure_window(key, now, may_end=True)
            else:
                self._evaluate_probation(key, now)
        if (self._failure_windows or self._ejection_states) and now >= self._checked_at + EJECTION_CHECK_INTERVAL_S:
            self.advance(now)

    def advance(self, now: float) -> None:
        """Eject the members that fail too many calls, and begin the probations that are due."""
        self._checked_at = now
        self._decay_call_counts(now)
        for key in [
            key for key, run in self._failure_windows.items() if run.member_calls.failed_calls >= MIN_FAILURES_TO_EJECT
        ]:
            self._evaluate_failure_window(key, now, may_end=False)
        if self.reduced_shares and now >= self._last_call_at + IDLE_TIME_TO_END_EJECTIONS_S:
            self._ejection_states, self.reduced_shares = {}, {}
        for key, restriction in self._ejection_states.items():
            if restriction.probation_calls is None and (
                self._are_siblings_failing_too(restriction) or now >= restriction.probation_starts_at
            ):
                restriction.probation_calls = _NO_CALLS
                self._set_share(key, self._compute_probation_share(0))

    def forget_member(self, key: K) -> None:
        """Stop tracking a member.

        If only ejected members are left, they get their shares back, because they have no better sibling.
        """
        self._stats_by_member.pop(key, None)
        self._failure_windows.pop(key, None)
        self._ejection_states.pop(key, None)
        self._set_share(key, 1.0)
        self.failing_members -= {key}
        if len(self._ejection_states) == len(self._stats_by_member):
            self._ejection_states, self.reduced_shares = {}, {}

    def describe_member(self, key: K, *, now: float | None = None) -> MemberErrorStats:
        """Return a member's error statistics, as of `now` or of its service's last call.

        Another thread may call this.
        """
        member, restriction = self._stats_by_member.get(key), self._ejection_states.get(key)
        if member is None:
            return MemberErrorStats()
        ended, failed = member.decayed_ended_calls, member.decayed_failed_calls
        age_s = 0.0 if now is None or self._decayed_at is None else max(0.0, now - self._decayed_at)
        has_rate = ended * 0.5 ** (age_s / ERROR_RATE_HALF_LIFE_S) >= MIN_CALLS_FOR_ERROR_RATE or (
            ended > 0 and key in self.reduced_shares
        )
        return MemberErrorStats(
            total_calls=CallCounts(member.ended_calls, member.failed_calls),
            recent_calls=CallCounts(round(ended), round(failed)),
            error_rate=min(failed / ended, 1.0) if has_rate else None,
            ejection=restriction.ejection if restriction is not None and key in self.reduced_shares else None,
        )

    def _count_calls(self, key: K, calls: CallCounts) -> None:
        if (member := self._stats_by_member.get(key)) is None:
            member = self._stats_by_member[key] = _MemberCallStats()
        ended, failed = calls
        member.ended_calls += ended
        member.failed_calls += failed
        member.decayed_ended_calls += ended
        member.decayed_failed_calls += failed
        member.failures_in_a_row = member.failures_in_a_row + failed if failed == ended else 0
        if (member.failures_in_a_row >= FAILED_CALLS_TO_IGNORE_REPORTED_LOAD) != (key in self.failing_members):
            self.failing_members ^= {key}

    def _decay_call_counts(self, now: float) -> None:
        if self._decayed_at is None:
            self._decayed_at = now
        if now < self._decayed_at + ERROR_RATE_HALF_LIFE_S / 4:
            return
        factor, self._decayed_at = 0.5 ** ((now - self._decayed_at) / ERROR_RATE_HALF_LIFE_S), now
        self._decayed_failure_count *= factor
        for member in self._stats_by_member.values():
            member.decayed_ended_calls *= factor
            member.decayed_failed_calls *= factor

    def _evaluate_failure_window(self, key: K, now: float, *, may_end: bool) -> None:
        run = self._failure_windows[key]
        siblings = compared = self._healthy_members_call_counts.subtract(run.service_calls_at_first_failure).subtract(
            run.member_calls
        )
        if not siblings.failed_calls and siblings.ended * run.member_calls.error_rate >= MIN_EXPECTED_SIBLING_FAILURES:
            compared = CallCounts(siblings.ended + run.successes_before_first_failure, 0)
        if now >= run.began_at + MAX_FAILURE_WINDOW_S:
            del self._failure_windows[key]
        elif run.member_calls.failed_calls >= MIN_FAILURES_TO_EJECT and has_clearly_higher_error_rate(
            run.member_calls, compared, evidence=run.log_likelihood_to_eject, margin=self.error_rate_margin
        ):
            del self._failure_windows[key]
            self._eject_member(
                key,
                Ejection(since=now, member_calls=run.member_calls, sibling_calls=siblings),
                siblings,
                FIRST_EJECTION_DURATION_S,
                now,
            )
        elif may_end and (
            not _exceeds_sibling_error_rate(run.member_calls, siblings, self.error_rate_margin)
            or run.member_calls.ended >= MAX_FAILURE_WINDOW_CALLS
        ):
            del self._failure_windows[key]

    def _evaluate_probation(self, key: K, now: float) -> None:
        restriction = self._ejection_states[key]
        own = restriction.probation_calls or _NO_CALLS
        siblings = self._healthy_members_call_counts.subtract(restriction.service_calls_at_sample_start).add(
            restriction.last_sibling_call_sample
        )
        if has_clearly_higher_error_rate(
            own, siblings, evidence=LOG_LIKELIHOOD_TO_EJECT_ON_PROBATION, margin=self.error_rate_margin
        ):
            last = restriction.ejection
            ejection = Ejection(
                since=last.since,
                member_calls=last.member_calls.add(own),
                sibling_calls=last.sibling_calls.add(siblings),
            )
            self._eject_member(
                key, ejection, siblings, grow_delay(restriction.ejection_duration_s, max_s=MAX_EJECTION_DURATION_S), now
            )
            return
        if key in self.reduced_shares:
            # Its failures before the probation no longer describe it.
            self._set_recent_calls(key, own)
        if own.ended >= CALLS_TO_END_PROBATION:
            del self._ejection_states[key]
        self._set_share(key, self._compute_probation_share(own.ended))

    def _eject_member(self, key: K, ejection: Ejection, siblings: CallCounts, delay_s: float, now: float) -> None:
        self._ejection_states[key] = _EjectedMemberState(
            ejection=ejection,
            ejection_duration_s=delay_s,
            probation_starts_at=now + delay_s,
            service_calls_at_sample_start=self._healthy_members_call_counts,
            last_sibling_call_sample=siblings,
        )
        # It gets too few calls to outweigh its earlier successes.
        self._set_recent_calls(key, ejection.member_calls)
        self._set_share(key, 0.0)

    def _are_siblings_failing_too(self, restriction: _EjectedMemberState) -> bool:
        """Return whether the siblings have lately failed nearly as often as the ejected member did."""
        window = self._healthy_members_call_counts.subtract(restriction.service_calls_at_sample_start)
        if window.ended < MIN_CALLS_PER_SIBLING_SAMPLE:
            return False
        restriction.service_calls_at_sample_start, restriction.last_sibling_call_sample = (
            self._healthy_members_call_counts,
            window,
        )
        return (
            window.failed_calls > MIN_FAILURES_TO_EJECT
            and window.error_rate >= SIBLING_ERROR_RATIO_TO_END_EJECTION * restriction.ejection.member_calls.error_rate
        )

    def _compute_probation_share(self, calls: int) -> float:
        siblings = max(1, len(self._stats_by_member) - len(self._ejection_states))
        first = min(PROBATION_START_FRACTION * siblings, 1 / PROBATION_SHARE_GROWTH)
        return first * math.pow(PROBATION_SHARE_GROWTH, min(calls, CALLS_TO_END_PROBATION))

    def _set_recent_calls(self, key: K, calls: CallCounts) -> None:
        member = self._stats_by_member[key]
        member.decayed_ended_calls, member.decayed_failed_calls = calls

    def _set_share(self, key: K, share: float) -> None:
        if share < 1:
            if self.reduced_shares.get(key) != share:
                self.reduced_shares = {**self.reduced_shares, key: share}
        elif key in self.reduced_shares:
            self.reduced_shares = {other: each for other, each in self.reduced_shares.items() if other != key}
