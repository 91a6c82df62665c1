"""Which members of a service fail clearly more calls than their siblings, and what share of the calls they still get.

A member's first failure begins a *run*. The run is compared with what the siblings did in the same time, so a failure
of all members ejects none. It ends when the member is no worse than they are, or with its *ejection*. After a delay,
an ejected member is on *probation*: it gets a few calls, and more with each one that does not eject it again.

The balancer and the SDK's channels both decide with this module, so it imports only the standard library. The state
changes in place, because a channel records each call.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass
from typing import Generic, NamedTuple, TypeVar

MARGIN = 0.05
ODDS_RATIO = 2.0
"""An error rate is clearly higher than another one if it is so much higher, and its odds are so many times as high."""

AFFINITY_MARGIN = 0.75
"""The margin for a service with affinity, as a part of the calls that succeed elsewhere. Its members get different
calls: all those of one broken session fail at the same member, whichever it is. A broken member fails nearly all."""

EVIDENCE = 13.0
"""The logarithm of the likelihood ratio from which chance does not explain a difference: about one in a million."""

PROBATION_EVIDENCE = 3.0
"""The same for a member that was ejected a moment ago. One failed call is enough, unless its siblings fail, too."""

FEW_FAILURES = 3
"""Fewer failures eject no member."""

EXPECTED_FAILURES = 10
"""The calls before a run count, too, if the siblings have no failure where the member's error rate predicts so many."""

LONGEST_RUN_CALLS = 1_000
LONGEST_RUN_S = 60.0
"""An undecided run begins anew then, so that old failures do not eject a member."""

FIRST_DELAY_S = 3.0
LONGEST_DELAY_S = 30.0
"""The time from an ejection to the probation. It doubles with each ejection in a row."""

PROBATION_PART = 0.03
"""The part of the service's calls that a member gets at the start of its probation."""

PROBATION_GROWTH = 3
PROBATION_CALLS = 50
"""Each call multiplies the share by the first number. The probation ends after the second number of calls."""

IDLE_S = 60.0
"""After so long without any call of the service, nothing is known about its members, and all get their shares."""

SIBLING_WINDOW_CALLS = 20
ALIKE = 0.75
"""The probation begins early if the siblings fail this part of the member's error rate, over so many calls."""

SUSPECT_FAILURES = 2
"""After so many failures in a row, a member's low load says nothing: it may only fail quickly."""

HALF_LIFE_S = 10.0
"""After this time, a call counts half in the error rate that people see."""

FORGOTTEN_CALLS = 0.02
"""A member whose calls count less than this has no error rate."""

CHECK_EVERY_S = 0.02
"""How often the calls of siblings lead to a check of all open runs, at most."""

K = TypeVar("K", bound=Hashable)


class Calls(NamedTuple):
    """A number of ended calls."""

    ended: int = 0
    failed: int = 0
    """Those of them that failed, and not because of their caller."""

    @property
    def error_rate(self) -> float:
        """The failed part, from 0 to 1; 0 without calls."""
        return self.failed / self.ended if self.ended else 0.0

    def plus(self, other: Calls) -> Calls:
        """Return the sum."""
        return Calls(self.ended + other.ended, self.failed + other.failed)

    def minus(self, other: Calls) -> Calls:
        """Return the difference."""
        return Calls(self.ended - other.ended, self.failed - other.failed)


SUCCESS = Calls(1, 0)
FAILURE = Calls(1, 1)
_NONE = Calls()


def fails_clearly_more(own: Calls, others: Calls, *, evidence: float = EVIDENCE, margin: float = MARGIN) -> bool:
    """Return whether an error rate is clearly higher than another one, and chance does not explain that."""
    if not _is_higher(own, others, margin):
        return False
    return _log_likelihood(own) + _log_likelihood(others) - _log_likelihood(own.plus(others)) >= evidence


def draw_member(shares: Mapping[K, float], *, others: int, chance: float) -> K | None:
    """Return which of the members with a fixed share gets a call; None: one of the others, which go by their load.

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


def _is_higher(own: Calls, others: Calls, margin: float) -> bool:
    has_higher_odds = own.failed * (others.ended - others.failed) >= ODDS_RATIO * others.failed * (
        own.ended - own.failed
    )
    return has_higher_odds and own.error_rate >= others.error_rate + max(MARGIN, margin * (1 - others.error_rate))


def _log_likelihood(calls: Calls) -> float:
    return sum(count * math.log(count / calls.ended) for count in (calls.failed, calls.ended - calls.failed) if count)


@dataclass(frozen=True, slots=True, kw_only=True)
class Ejection:
    """Why a member gets fewer calls than its siblings."""

    since: float
    """The time of the first ejection in a row."""
    own: Calls
    siblings: Calls
    """The calls that were compared in these ejections."""

    @property
    def reason(self) -> str:
        """The comparison, for people."""
        own, siblings = self.own, self.siblings
        return f"{own.failed} of {own.ended} calls failed, and {siblings.failed} of {siblings.ended} on other members"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberErrors:
    """What is known about the errors of one member."""

    total: Calls = _NONE
    """All recorded calls."""
    recent: Calls = _NONE
    """Those behind the error rate, in which older ones count less."""
    error_rate: float | None = None
    """Of the recent calls, from 0 to 1; None: there are none."""
    ejection: Ejection | None = None
    """None: it gets its full share."""


@dataclass(slots=True, kw_only=True)
class _Run:
    """The calls of a member since a failure."""

    began_at: float
    pool_before: Calls
    successes_before: int
    """The calls of the service in a row that had not failed when the run began."""
    evidence: float
    own: Calls = _NONE


@dataclass(slots=True, kw_only=True)
class _Restriction:
    """A member that is ejected, or on probation."""

    ejection: Ejection
    delay_s: float
    probation_at: float
    pool_before: Calls
    earlier_siblings: Calls
    """The siblings' last full window of calls before `pool_before`."""
    own: Calls | None = None
    """Its calls during the probation; None: that has not begun."""


@dataclass(slots=True)
class _Member:
    ended: int = 0
    failed: int = 0
    recently_ended: float = 0.0
    recently_failed: float = 0.0
    failures_in_a_row: int = 0


class Ejections(Generic[K]):
    """The errors of one service's members. Times are seconds of a monotonic clock."""

    def __init__(self) -> None:
        """Start without members; each one is added with its first call."""
        self.margin = MARGIN
        self.shares: dict[K, float] = {}
        """The members that get less than the share 1 of the others; 0: no calls. A change replaces the dictionary."""
        self.suspects: frozenset[K] = frozenset()
        """The members whose last calls have failed."""
        self._members: dict[K, _Member] = {}
        self._runs: dict[K, _Run] = {}
        self._restrictions: dict[K, _Restriction] = {}
        self._pool = _NONE
        """All calls that members have ended while they were neither ejected nor on probation."""
        self._pool_successes = 0
        self._pool_recently_failed = 0.0
        self._halved_at: float | None = None
        self._checked_at = -math.inf
        self._called_at = -math.inf

    @property
    def next_probation_at(self) -> float:
        """When `advance` begins the next probation; infinity: no member is ejected."""
        return min((each.probation_at for each in self._restrictions.values() if each.own is None), default=math.inf)

    def record(self, results: Iterable[tuple[K, Calls]], *, now: float) -> None:
        """Take calls that have ended at about the same time, each member's once."""
        self._halve(now)
        pool, successes, has_failures = self._pool, self._pool_successes, False
        touched: list[K] = []
        for key, calls in results:
            if not calls.ended:
                continue
            self._called_at = now
            self._count(key, calls)
            if (restriction := self._restrictions.get(key)) is not None:
                if restriction.own is not None:
                    restriction.own = restriction.own.plus(calls)
                    touched.append(key)
                continue
            self._pool = self._pool.plus(calls)
            if calls.failed and key not in self._runs:
                # A service that fails all the time has many runs, and so more of them are long by chance.
                evidence = EVIDENCE + math.log1p(self._pool_recently_failed)
                self._runs[key] = _Run(began_at=now, pool_before=pool, successes_before=successes, evidence=evidence)
            if (run := self._runs.get(key)) is not None:
                run.own = run.own.plus(calls)
                touched.append(key)
            has_failures = has_failures or bool(calls.failed)
        self._pool_recently_failed += self._pool.failed - pool.failed
        self._pool_successes = 0 if has_failures else successes + self._pool.ended - pool.ended
        for key in touched:
            if key in self._runs:
                self._judge_run(key, now, may_end=True)
            else:
                self._judge_probation(key, now)
        if (self._runs or self._restrictions) and now >= self._checked_at + CHECK_EVERY_S:
            self.advance(now)

    def advance(self, now: float) -> None:
        """Check the open runs, and begin the probations that are due."""
        self._checked_at = now
        self._halve(now)
        for key in [key for key, run in self._runs.items() if run.own.failed >= FEW_FAILURES]:
            self._judge_run(key, now, may_end=False)
        if self.shares and now >= self._called_at + IDLE_S:
            self._restrictions, self.shares = {}, {}
        for key, restriction in self._restrictions.items():
            if restriction.own is None and (
                self._do_siblings_fail_alike(restriction) or now >= restriction.probation_at
            ):
                restriction.own = _NONE
                self._set_share(key, self._find_probation_share(0))

    def forget(self, key: K) -> None:
        """Drop a member. If only ejected ones are left, they get their shares back: they have no better sibling."""
        self._members.pop(key, None)
        self._runs.pop(key, None)
        self._restrictions.pop(key, None)
        self._set_share(key, 1.0)
        self.suspects -= {key}
        if len(self._restrictions) == len(self._members):
            self._restrictions, self.shares = {}, {}

    def describe(self, key: K, *, now: float | None = None) -> MemberErrors:
        """Return what is known about a member, now or at the last call of its service. Another thread may call this."""
        member, restriction = self._members.get(key), self._restrictions.get(key)
        if member is None:
            return MemberErrors()
        ended, failed = member.recently_ended, member.recently_failed
        age_s = 0.0 if now is None or self._halved_at is None else max(0.0, now - self._halved_at)
        has_rate = ended * 0.5 ** (age_s / HALF_LIFE_S) >= FORGOTTEN_CALLS or (ended > 0 and key in self.shares)
        return MemberErrors(
            total=Calls(member.ended, member.failed),
            recent=Calls(round(ended), round(failed)),
            error_rate=min(failed / ended, 1.0) if has_rate else None,
            ejection=restriction.ejection if restriction is not None and key in self.shares else None,
        )

    def _count(self, key: K, calls: Calls) -> None:
        if (member := self._members.get(key)) is None:
            member = self._members[key] = _Member()
        ended, failed = calls
        member.ended += ended
        member.failed += failed
        member.recently_ended += ended
        member.recently_failed += failed
        member.failures_in_a_row = member.failures_in_a_row + failed if failed == ended else 0
        if (member.failures_in_a_row >= SUSPECT_FAILURES) != (key in self.suspects):
            self.suspects ^= {key}

    def _halve(self, now: float) -> None:
        if self._halved_at is None:
            self._halved_at = now
        if now < self._halved_at + HALF_LIFE_S / 4:
            return
        factor, self._halved_at = 0.5 ** ((now - self._halved_at) / HALF_LIFE_S), now
        self._pool_recently_failed *= factor
        for member in self._members.values():
            member.recently_ended *= factor
            member.recently_failed *= factor

    def _judge_run(self, key: K, now: float, *, may_end: bool) -> None:
        run = self._runs[key]
        siblings = compared = self._pool.minus(run.pool_before).minus(run.own)
        if not siblings.failed and siblings.ended * run.own.error_rate >= EXPECTED_FAILURES:
            compared = Calls(siblings.ended + run.successes_before, 0)
        if now >= run.began_at + LONGEST_RUN_S:
            del self._runs[key]
        elif run.own.failed >= FEW_FAILURES and fails_clearly_more(
            run.own, compared, evidence=run.evidence, margin=self.margin
        ):
            del self._runs[key]
            self._eject(key, Ejection(since=now, own=run.own, siblings=siblings), siblings, FIRST_DELAY_S, now)
        elif may_end and (not _is_higher(run.own, siblings, self.margin) or run.own.ended >= LONGEST_RUN_CALLS):
            del self._runs[key]

    def _judge_probation(self, key: K, now: float) -> None:
        restriction = self._restrictions[key]
        own = restriction.own or _NONE
        siblings = self._pool.minus(restriction.pool_before).plus(restriction.earlier_siblings)
        if fails_clearly_more(own, siblings, evidence=PROBATION_EVIDENCE, margin=self.margin):
            last = restriction.ejection
            ejection = Ejection(since=last.since, own=last.own.plus(own), siblings=last.siblings.plus(siblings))
            self._eject(key, ejection, siblings, min(2 * restriction.delay_s, LONGEST_DELAY_S), now)
            return
        if key in self.shares:
            # Its failures before the probation no longer describe it.
            self._set_recent_calls(key, own)
        if own.ended >= PROBATION_CALLS:
            del self._restrictions[key]
        self._set_share(key, self._find_probation_share(own.ended))

    def _eject(self, key: K, ejection: Ejection, siblings: Calls, delay_s: float, now: float) -> None:
        self._restrictions[key] = _Restriction(
            ejection=ejection,
            delay_s=delay_s,
            probation_at=now + delay_s,
            pool_before=self._pool,
            earlier_siblings=siblings,
        )
        # It gets too few calls to outweigh its earlier successes.
        self._set_recent_calls(key, ejection.own)
        self._set_share(key, 0.0)

    def _do_siblings_fail_alike(self, restriction: _Restriction) -> bool:
        """Look at the siblings' calls in windows, and return whether the last one was nearly as bad as the member."""
        window = self._pool.minus(restriction.pool_before)
        if window.ended < SIBLING_WINDOW_CALLS:
            return False
        restriction.pool_before, restriction.earlier_siblings = self._pool, window
        return window.failed > FEW_FAILURES and window.error_rate >= ALIKE * restriction.ejection.own.error_rate

    def _find_probation_share(self, calls: int) -> float:
        siblings = max(1, len(self._members) - len(self._restrictions))
        first = min(PROBATION_PART * siblings, 1 / PROBATION_GROWTH)
        return first * math.pow(PROBATION_GROWTH, min(calls, PROBATION_CALLS))

    def _set_recent_calls(self, key: K, calls: Calls) -> None:
        member = self._members[key]
        member.recently_ended, member.recently_failed = calls

    def _set_share(self, key: K, share: float) -> None:
        if share < 1:
            if self.shares.get(key) != share:
                self.shares = {**self.shares, key: share}
        elif key in self.shares:
            self.shares = {other: each for other, each in self.shares.items() if other != key}
