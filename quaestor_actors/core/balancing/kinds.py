"""Sorts the calls of a pool into *kinds* by method or path, and says whose fault a failure is.

Health, trials and ejection judge each kind apart, so that cheap requests do not hide that the real work fails.

A failure counts against its member once. A further one of the same caller there counts only after a later call of that
caller was answered elsewhere: until then, the calls may be what is bad. If meanwhile the calls of other callers are
answered, the failures are the caller's *bad input*.
"""

from __future__ import annotations

import math
import re
from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import accumulate

from quaestor_actors.core.balancing.ejection import FAILURE_MEMORY_S, CallCounts
from quaestor_actors.core.balancing.pace import Pace
from quaestor_actors.util.recently_used import RecentlyUsed

MAX_KINDS = 64
MAX_PATHS = 1_024
MAX_CALLERS = 100
"""Of one kind."""
WITNESS_S = 10.0
"""For so long, an answer to another caller shows that a kind works, even if it came before the failures."""
RECENT_CALLS = 20

_ID = re.compile(r"(?<=/)(\d+(?![^/])|([^/\d]*\d){4}[^/]*)")
"""A part of a path that is a number, or has four digits."""


class Fault(Enum):
    MEMBER = auto()
    UNCERTAIN = auto()
    CALLER = auto()


@dataclass(slots=True)
class Figures:
    """The calls of one kind at one member, without bad input."""

    total: CallCounts = field(default_factory=CallCounts)
    recent: tuple[float, float] = 0.0, 0.0
    """The ended and the failed calls, of about the last `RECENT_CALLS`."""
    pace: Pace = field(default_factory=Pace)
    first_call: Pace = field(default_factory=Pace)
    """It may warm the process up, so it is not part of `pace`."""

    @property
    def recent_calls(self) -> CallCounts:
        return CallCounts(*map(round, self.recent))

    def count(self, *, has_failed: bool) -> None:
        (ended, failed), kept = self.recent, 1 - 1 / RECENT_CALLS
        self.total = CallCounts(self.total.ended + 1, self.total.failed_calls + has_failed)
        self.recent = kept * ended + 1, kept * failed + has_failed

    def add_pace(self, pace: Pace) -> None:
        if self.first_call.calls:
            self.pace = self.pace.add(pace)
        else:
            self.first_call = pace


@dataclass(slots=True)
class _Standing:
    """How one caller's calls of one kind have fared."""

    answered_at: float = -math.inf
    answered_by: str = ""
    failed_at: float = -math.inf
    failures: dict[str, float] = field(default_factory=dict)
    """The members that have failed its calls since the last answer, each with the first time."""


@dataclass(slots=True, eq=False)
class Kind:
    name: str
    """Empty for all calls of the service."""
    arrivals: int = 0
    """The calls that have come by themselves, as `pace.py` counts them."""
    failed_at: float = -math.inf
    """When a call has last failed, and not by bad input."""
    figures: dict[str, Figures] = field(default_factory=dict)
    """By the addresses of the offered members."""
    departed: CallCounts = field(default_factory=CallCounts)
    """The recent calls of the last member that has left, and had some."""
    _standings: RecentlyUsed[Hashable, _Standing] = field(default_factory=lambda: RecentlyUsed(MAX_CALLERS))

    def get_figures(self, address: str) -> Figures:
        return self.figures.get(address) or self.figures.setdefault(address, Figures())

    def record_answer(self, caller: Hashable, address: str, *, sent_at: float, now: float) -> None:
        own = self._standings.use(caller, _Standing)
        own.answered_at, own.answered_by = now, address
        if own.failures:
            own.failures = {at: time for at, time in own.failures.items() if at != address and time > sent_at}

    def record_failure(self, caller: Hashable, address: str, now: float) -> Fault:
        own = self._standings.use(caller, _Standing)
        is_repeat, is_new_here = bool(own.failures), address not in own.failures
        own.failures.setdefault(address, now)
        own.failed_at = now
        if is_repeat and self._is_bad_input(own, now):
            return Fault.CALLER
        self.failed_at = now
        return Fault.MEMBER if is_new_here else Fault.UNCERTAIN

    def _is_bad_input(self, own: _Standing, now: float) -> bool:
        since = min(own.failures.values())
        if own.answered_at > since - FAILURE_MEMORY_S and own.answered_by not in own.failures:
            # The member that has just answered this caller might still do so. It may have run the previous release.
            return False
        standings = self._standings.values()
        failing = sum(bool(each.failures) and now < each.failed_at + FAILURE_MEMORY_S for each in standings)
        return failing <= sum(
            not each.failures and each.answered_at >= min(since, now - WITNESS_S) for each in standings
        )

    def forget_member(self, address: str) -> None:
        if (figures := self.figures.pop(address, None)) is not None and figures.total.ended:
            self.departed = figures.recent_calls


class Kinds:
    def __init__(self) -> None:
        self.all = Kind("")
        self.by_name = RecentlyUsed[str, Kind](MAX_KINDS)
        self.bad_input_at = -math.inf
        self._paths = RecentlyUsed[str, None](MAX_PATHS)
        """The methods and paths of recent calls, and their beginnings."""

    def __iter__(self) -> Iterator[Kind]:
        return iter((self.all, *self.by_name.values()))

    def find(self, method: str) -> tuple[Kind, Kind]:
        """Return the kind of all calls, and that of a method."""
        name = self._name(_ID.sub("*", method) or "*")
        return self.all, self.by_name.use(name, lambda: Kind(name))

    def _name(self, path: str) -> str:
        """A path that is new may have a name as its id. So it counts under its longest beginning that is not new."""
        parts = path.split("/")
        beginnings = [path] if path in self._paths else list(accumulate(parts, "{}/{}".format))
        known = next((each for each in reversed(beginnings) if each in self._paths), parts[0])
        for each in beginnings:
            self._paths.use(each, lambda: None)
        return path if known == path else f"{known}/*"

    def is_telling(self, kind: Kind, now: float) -> bool:
        """Return whether an answer of a kind speaks for its member. It does not while only other kinds fail."""
        return now < kind.failed_at + FAILURE_MEMORY_S or now >= self.all.failed_at + FAILURE_MEMORY_S
