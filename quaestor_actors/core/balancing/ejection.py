"""Decides which members of a service are ejected for failing calls, and what share they still get.

From a member's first failed call on, its calls are counted in a *window*. They are compared with its siblings' calls in
the same time, so nobody is ejected if all members fail. The window ends when the member is no worse than its siblings,
or when it is ejected. After a delay, an ejected member is on *probation*: it gets a few calls, and its share grows with
each call unless it is ejected again.

A queue cannot wait for the siblings' slow calls to end: meanwhile, a member that fails at once takes its whole backlog.
But it knows the order of the calls, so a *streak* of failures is evidence, too.

The SDK's channels import this module, so it imports nothing else of the core. The state changes in place, because each
load report changes it.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Mapping
from typing import Generic, NamedTuple, TypeVar

from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.data_classes import dataclass

MIN_FAILURES_TO_EJECT = 3
ERROR_MARGIN = 0.05
ODDS_RATIO = 2.0
"""A member's odds of an error must exceed its siblings' by this factor, and its error rate theirs by the margin."""
AFFINITY_MARGIN = 0.75
"""The margin if sessions stick to members, as a fraction of the siblings' success rate.

All calls of one broken session fail at the same member, even a healthy one. A broken member fails nearly all its calls.
"""
EVIDENCE = 13.0
"""The log-likelihood ratio at which a higher error rate is significant: a chance of about one in a million."""
EVIDENCE_ON_PROBATION = 3.0
"""One failed call is enough, unless the siblings fail, too."""
MIN_EXPECTED_FAILURES = 10
"""If the siblings would have failed so many calls at the member's rate, but failed none, earlier successes count."""
MAX_WINDOW_CALLS = 1_000
FAILURE_MEMORY_S = 60.0
"""How long a failure is held against a member. After so long without a call, all get their full shares again."""

MIN_STREAK = 4
MAX_STREAK_CHANCE = 2e-4
"""A streak ejects if it is less likely than this at the siblings' error rate."""
ASSUMED_ERROR_RATE = 0.1
"""That of siblings without calls. It weighs as much as one call."""

FIRST_EJECTION_S = 3.0
"""It doubles with each ejection in a row."""
MAX_EJECTION_S = 30.0
MIN_SAMPLE_CALLS = 20
PARDON_RATIO = 0.75
"""A probation begins early when a sample of the siblings' calls has this fraction of the member's error rate."""

PROBATION_FRACTION = 0.03
"""Of the service's calls, at the start of a probation."""
PROBATION_GROWTH = 3
"""Each call multiplies the member's share by this."""
PROBATION_CALLS = 50

FAILING_STREAK = 2
"""After so many failed calls in a row, a member's load is ignored: it may be low only because calls fail quickly."""
ERROR_RATE_HALF_LIFE_S = 10.0
MIN_CALLS_FOR_ERROR_RATE = 0.02
"""After their decay."""
MIN_CHECK_INTERVAL_S = 0.02
"""Between two checks of all members, while calls are recorded."""

K = TypeVar("K", bound=Hashable)


class CallCounts(NamedTuple):
    ended: int = 0
    failed_calls: int = 0
    """Among the ended ones, without the failures that the caller has caused."""

    @property
    def error_rate(self) -> float:
        return self.failed_calls / self.ended if self.ended else 0.0

    def add(self, other: CallCounts) -> CallCounts:
        return CallCounts(self.ended + other.ended, self.failed_calls + other.failed_calls)

    def subtract(self, other: CallCounts) -> CallCounts:
        return CallCounts(self.ended - other.ended, self.failed_calls - other.failed_calls)


_NO_CALLS = CallCounts()


@dataclass(frozen=True, slots=True, kw_only=True)
class Ejection:
    """A series of ejections in a row, with the calls that have caused it."""

    since: float
    member_calls: CallCounts
    sibling_calls: CallCounts

    @property
    def reason(self) -> str:
        (ended, failed), others = self.member_calls, self.sibling_calls
        return f"{failed} of {ended} calls failed, and {others.failed_calls} of {others.ended} on other members"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberErrorStats:
    total_calls: CallCounts = _NO_CALLS
    recent_calls: CallCounts = _NO_CALLS
    """Older ones count less."""
    error_rate: float | None = None
    """Of the recent calls, from 0 to 1, or None if there are none."""
    ejection: Ejection | None = None
    """None if the member gets its full share."""


@dataclass(slots=True)
class _Member:
    ended: int = 0
    failed: int = 0
    recently_ended: float = 0.0
    recently_failed: float = 0.0
    failures_in_a_row: int = 0
    streak: int = 0
    """The same among the calls of a queue. Other reports do not keep the order."""
    evidence_in_streak: int = 0


@dataclass(slots=True)
class _Window:
    began_at: float
    pool_before: CallCounts
    successes_before: int
    """Those that the service had in a row."""
    evidence: float
    calls: CallCounts = _NO_CALLS


@dataclass(slots=True)
class _Penalty:
    """The state of a member that is ejected or on probation."""

    ejection: Ejection
    duration_s: float
    probation_at: float
    sample: CallCounts
    """The latest complete sample of the siblings' calls."""
    pool_at_sample: CallCounts
    probation_calls: CallCounts | None = None
    """None until the probation begins."""


class EjectionTracker(Generic[K]):
    """Judges the members of one service, each from its first call on. Times are monotonic seconds."""

    def __init__(self) -> None:
        self.margin = ERROR_MARGIN
        self.reduced_shares: dict[K, float] = {}
        """From 0 (no calls) to below 1. A change replaces the dictionary."""
        self.failing: frozenset[K] = frozenset()
        """The members that have reached `FAILING_STREAK`."""
        self._members: dict[K, _Member] = {}
        self._windows: dict[K, _Window] = {}
        self._penalties: dict[K, _Penalty] = {}
        self._pool = _NO_CALLS
        """All calls that members have ended while they had no penalty."""
        self._successes_in_a_row = 0
        self._recent_failures = 0.0
        self._decayed_at: float | None = None
        self._checked_at = -math.inf
        self._called_at = -math.inf

    def record_calls(self, results: Iterable[tuple[K, CallCounts]], *, now: float) -> None:
        """Record calls that have ended at about the same time, with one entry for each member."""
        self._decay(now)
        before, successes, has_failures = self._pool, self._successes_in_a_row, False
        touched: list[K] = []
        for key, calls in results:
            if not calls.ended:
                continue
            self._called_at = now
            self._count(key, calls)
            if (penalty := self._penalties.get(key)) is not None:
                if penalty.probation_calls is not None:
                    penalty.probation_calls = penalty.probation_calls.add(calls)
                    touched.append(key)
                continue
            self._pool = self._pool.add(calls)
            if calls.failed_calls and key not in self._windows:
                # A service that fails all the time has many windows, and so more of them are long by chance.
                evidence = EVIDENCE + math.log1p(self._recent_failures)
                self._windows[key] = _Window(now, pool_before=before, successes_before=successes, evidence=evidence)
            if (window := self._windows.get(key)) is not None:
                window.calls = window.calls.add(calls)
                touched.append(key)
            has_failures = has_failures or bool(calls.failed_calls)
        self._recent_failures += self._pool.failed_calls - before.failed_calls
        self._successes_in_a_row = 0 if has_failures else successes + self._pool.ended - before.ended
        for key in touched:
            if key in self._windows:
                self._judge_window(key, now, may_end=True)
            else:
                self._judge_probation(key, now)
        if (self._windows or self._penalties) and now >= self._checked_at + MIN_CHECK_INTERVAL_S:
            self.advance(now)

    def count_calls(self, results: Iterable[tuple[K, CallCounts]], *, now: float) -> None:
        """Add calls to the figures that are no evidence against their members."""
        self._decay(now)
        for key, calls in results:
            if calls.ended:
                self._count(key, calls)

    def judge_streak(
        self, key: K, *, has_failed: bool, is_evidence: bool, usable: Mapping[K, CallCounts], now: float
    ) -> None:
        """Take the next answer that a queue's call has got. It is counted apart from this.

        `usable` has the members that can get calls, each with its recent calls of the same kind.
        """
        member = self._members.setdefault(key, _Member())
        member.streak = member.streak + 1 if has_failed else 0
        member.evidence_in_streak = member.evidence_in_streak + is_evidence if has_failed else 0
        if member.streak < MIN_STREAK or self.reduced_shares.get(key) == 0:
            return
        streaks = {at: self._members.get(at, _Member()).streak for at in usable if self.reduced_shares.get(at) != 0}
        if not (better := [at for at, streak in streaks.items() if streak < MIN_STREAK]):
            self._penalties, self.reduced_shares = {}, {}
            return
        ended, failed = sum(usable[at].ended for at in better), sum(usable[at].failed_calls for at in better)
        lead = member.evidence_in_streak - min(streaks.values())
        if lead >= MIN_STREAK and ((failed + ASSUMED_ERROR_RATE) / (ended + 1)) ** lead <= MAX_STREAK_CHANCE:
            penalty = self._penalties.get(key)
            own = CallCounts(member.streak, member.streak) if penalty is None else penalty.probation_calls
            self._eject(key, own or _NO_CALLS, CallCounts(ended, failed), now)

    def advance(self, now: float) -> None:
        """Eject the members that fail too many calls, and begin the probations that are due."""
        self._checked_at = now
        self._decay(now)
        for key in [key for key, window in self._windows.items() if window.calls.failed_calls >= MIN_FAILURES_TO_EJECT]:
            self._judge_window(key, now, may_end=False)
        if self.reduced_shares and now >= self._called_at + FAILURE_MEMORY_S:
            self._penalties, self.reduced_shares = {}, {}
        for key, penalty in self._penalties.items():
            if penalty.probation_calls is None and (self._siblings_fail_too(penalty) or now >= penalty.probation_at):
                penalty.probation_calls = _NO_CALLS
                self._set_share(key, self._probation_share(0))

    def forget_member(self, key: K) -> None:
        self._members.pop(key, None)
        self._windows.pop(key, None)
        self._penalties.pop(key, None)
        self._set_share(key, 1.0)
        self.failing -= {key}
        if len(self._penalties) == len(self._members):
            # Those that are left have no better sibling.
            self._penalties, self.reduced_shares = {}, {}

    def describe_member(self, key: K, *, now: float | None = None) -> MemberErrorStats:
        """Return a member's errors as of `now`, or of its service's last call. Another thread may call this."""
        member, penalty = self._members.get(key), self._penalties.get(key)
        if member is None:
            return MemberErrorStats()
        ended, failed = member.recently_ended, member.recently_failed
        age_s = 0.0 if now is None or self._decayed_at is None else max(0.0, now - self._decayed_at)
        is_recent = ended * 0.5 ** (age_s / ERROR_RATE_HALF_LIFE_S) >= MIN_CALLS_FOR_ERROR_RATE
        has_rate = is_recent or (ended > 0 and key in self.reduced_shares)
        return MemberErrorStats(
            total_calls=CallCounts(member.ended, member.failed),
            recent_calls=CallCounts(round(ended), round(failed)),
            error_rate=min(failed / ended, 1.0) if has_rate else None,
            ejection=penalty.ejection if penalty is not None and key in self.reduced_shares else None,
        )

    def _count(self, key: K, calls: CallCounts) -> None:
        if (member := self._members.get(key)) is None:
            member = self._members[key] = _Member()
        ended, failed = calls
        member.ended += ended
        member.failed += failed
        member.recently_ended += ended
        member.recently_failed += failed
        member.failures_in_a_row = member.failures_in_a_row + failed if failed == ended else 0
        if (member.failures_in_a_row >= FAILING_STREAK) != (key in self.failing):
            self.failing ^= {key}

    def _decay(self, now: float) -> None:
        if self._decayed_at is None:
            self._decayed_at = now
        if now < self._decayed_at + ERROR_RATE_HALF_LIFE_S / 4:
            return
        factor = 0.5 ** ((now - self._decayed_at) / ERROR_RATE_HALF_LIFE_S)
        self._decayed_at = now
        self._recent_failures *= factor
        for member in self._members.values():
            member.recently_ended *= factor
            member.recently_failed *= factor

    def _judge_window(self, key: K, now: float, *, may_end: bool) -> None:
        window = self._windows[key]
        own = window.calls
        siblings = compared = self._pool.subtract(window.pool_before).subtract(own)
        if not siblings.failed_calls and siblings.ended * own.error_rate >= MIN_EXPECTED_FAILURES:
            compared = CallCounts(siblings.ended + window.successes_before, 0)
        may_eject = own.failed_calls >= MIN_FAILURES_TO_EJECT
        if now >= window.began_at + FAILURE_MEMORY_S:
            del self._windows[key]
        elif may_eject and is_clearly_worse(own, compared, evidence=window.evidence, margin=self.margin):
            self._eject(key, own, siblings, now)
        elif may_end and (not _is_worse(own, siblings, self.margin) or own.ended >= MAX_WINDOW_CALLS):
            del self._windows[key]

    def _judge_probation(self, key: K, now: float) -> None:
        penalty = self._penalties[key]
        own = penalty.probation_calls or _NO_CALLS
        siblings = self._pool.subtract(penalty.pool_at_sample).add(penalty.sample)
        if is_clearly_worse(own, siblings, evidence=EVIDENCE_ON_PROBATION, margin=self.margin):
            self._eject(key, own, siblings, now)
            return
        if key in self.reduced_shares:
            # Its failures before the probation no longer describe it.
            self._set_recent_calls(key, own)
        if own.ended >= PROBATION_CALLS:
            del self._penalties[key]
        self._set_share(key, self._probation_share(own.ended))

    def _eject(self, key: K, own: CallCounts, siblings: CallCounts, now: float) -> None:
        self._windows.pop(key, None)
        if (penalty := self._penalties.get(key)) is None:
            ejection, duration_s = Ejection(since=now, member_calls=own, sibling_calls=siblings), FIRST_EJECTION_S
        else:
            last, duration_s = penalty.ejection, grow_delay(penalty.duration_s, max_s=MAX_EJECTION_S)
            member_calls, sibling_calls = last.member_calls.add(own), last.sibling_calls.add(siblings)
            ejection = Ejection(since=last.since, member_calls=member_calls, sibling_calls=sibling_calls)
        self._penalties[key] = _Penalty(ejection, duration_s, now + duration_s, siblings, pool_at_sample=self._pool)
        # It gets too few calls to outweigh its earlier successes.
        self._set_recent_calls(key, ejection.member_calls)
        self._set_share(key, 0.0)

    def _siblings_fail_too(self, penalty: _Penalty) -> bool:
        """Take the next sample if it is complete, and return whether it is nearly as bad as the member was."""
        sample = self._pool.subtract(penalty.pool_at_sample)
        if sample.ended < MIN_SAMPLE_CALLS:
            return False
        penalty.sample, penalty.pool_at_sample = sample, self._pool
        own = penalty.ejection.member_calls
        return sample.failed_calls > MIN_FAILURES_TO_EJECT and sample.error_rate >= PARDON_RATIO * own.error_rate

    def _probation_share(self, calls: int) -> float:
        siblings = max(1, len(self._members) - len(self._penalties))
        first = min(PROBATION_FRACTION * siblings, 1 / PROBATION_GROWTH)
        return first * math.pow(PROBATION_GROWTH, min(calls, PROBATION_CALLS))

    def _set_recent_calls(self, key: K, calls: CallCounts) -> None:
        member = self._members[key]
        member.recently_ended, member.recently_failed = calls

    def _set_share(self, key: K, share: float) -> None:
        if share < 1:
            if self.reduced_shares.get(key) != share:
                self.reduced_shares = {**self.reduced_shares, key: share}
        elif key in self.reduced_shares:
            self.reduced_shares = {other: each for other, each in self.reduced_shares.items() if other != key}


def is_clearly_worse(
    own: CallCounts, others: CallCounts, *, evidence: float = EVIDENCE, margin: float = ERROR_MARGIN
) -> bool:
    if not _is_worse(own, others, margin):
        return False
    return _log_likelihood(own) + _log_likelihood(others) - _log_likelihood(own.add(others)) >= evidence


def _is_worse(own: CallCounts, others: CallCounts, margin: float) -> bool:
    own_successes, other_successes = own.ended - own.failed_calls, others.ended - others.failed_calls
    if own.failed_calls * other_successes < ODDS_RATIO * others.failed_calls * own_successes:
        return False
    return own.error_rate >= others.error_rate + max(ERROR_MARGIN, margin * (1 - others.error_rate))


def _log_likelihood(calls: CallCounts) -> float:
    ended, failed = calls
    return sum(count * math.log(count / ended) for count in (failed, ended - failed) if count)


def pick_member_by_share(shares: Mapping[K, float], *, others: int, chance: float) -> K | None:
    """Draw the member with a fixed share that gets a call, or None to choose among the `others` by load.

    Each of those has a share of 1. `chance` is a random number from 0 to 1.
    """
    point = chance * (others + sum(shares.values()))
    for key, share in shares.items():
        point -= share
        if point < 0:
            return key
    return None
