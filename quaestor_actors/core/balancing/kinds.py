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

from quaestor_actors.core.balancing.ejection import FAILURE_MEMORY_S, CallCounts
from quaestor_actors.core.balancing.speed import Process, Speeds
from quaestor_actors.util.recently_used import RecentlyUsed

MAX_KINDS = 64
MAX_PATHS = 1_024
MAX_BRANCHES = 16
"""The names that may follow one beginning of a path. Further ones are taken for ids."""
MAX_CALLERS = 100
"""Of one kind."""
WITNESS_S = 10.0
"""For so long, an answer to another caller shows that a kind works, even if it came before the failures."""
CHEAP = 0.1
"""An answer that takes this part of the time that a failing caller's calls used to take says nothing about those."""
RECENT_CALLS = 20
MAX_RELEASES = 8

_ID = re.compile(r"(?<=/)(\d+(?![^/])|([^/\d]*\d){4}[^/]*)")
"""A part of a path that is a number, or has four digits."""


class Fault(Enum):
    MEMBER = auto()
    """The failure is evidence for ejection."""
    UNCERTAIN = auto()
    """It counts only for trials and health, which compare it with other calls, or wait for more."""
    CALLER = auto()
    """It is bad input."""


@dataclass(slots=True)
class Figures:
    """The calls of one kind at one member, without bad input."""

    total: CallCounts = field(default_factory=CallCounts)
    recent: tuple[float, float] = 0.0, 0.0
    """The ended and the failed calls, of about the last `RECENT_CALLS`."""

    @property
    def recent_calls(self) -> CallCounts:
        return CallCounts(*map(round, self.recent))

    def count(self, *, has_failed: bool) -> None:
        (ended, failed), kept = self.recent, 1 - 1 / RECENT_CALLS
        self.total = CallCounts(self.total.ended + 1, self.total.failed_calls + has_failed)
        self.recent = kept * ended + 1, kept * failed + has_failed


@dataclass(slots=True)
class _Standing:
    """How one caller's calls of one kind have fared."""

    answered_at: float = -math.inf
    answered_by: str = ""
    work_s: float = 0.0
    """That of the last answer, or 0 if the member has rejected the call."""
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
    failing_work_s: float = 0.0
    """How long the last answer to that call's caller had taken."""
    figures: dict[str, Figures] = field(default_factory=dict)
    """By the addresses of the offered members."""
    speeds: Speeds = field(default_factory=Speeds)
    departed: CallCounts = field(default_factory=CallCounts)
    """The recent calls of the last member that has left, and had some."""
    releases: RecentlyUsed[str, None] = field(default_factory=lambda: RecentlyUsed(MAX_RELEASES))
    """Those that have answered it."""
    answered_at: float = -math.inf
    _standings: RecentlyUsed[Hashable, _Standing] = field(default_factory=lambda: RecentlyUsed(MAX_CALLERS))

    def get_figures(self, address: str) -> Figures:
        return self.figures.get(address) or self.figures.setdefault(address, Figures())

    def record_answer(self, caller: Hashable, address: str, *, sent_at: float, work_s: float, now: float) -> None:
        own = self._standings.use(caller, _Standing)
        own.answered_at, own.answered_by, own.work_s = now, address, work_s
        if own.failures:
            own.failures = {at: time for at, time in own.failures.items() if at != address and time > sent_at}

    def record_failure(self, caller: Hashable, address: str, now: float) -> Fault:
        own = self._standings.use(caller, _Standing)
        is_repeat, is_new_here = bool(own.failures), address not in own.failures
        own.failures.setdefault(address, now)
        own.failed_at = now
        if is_repeat and self._is_bad_input(own, now):
            return Fault.CALLER
        self.failed_at, self.failing_work_s = now, own.work_s
        return Fault.MEMBER if is_new_here else Fault.UNCERTAIN

    def _is_bad_input(self, own: _Standing, now: float) -> bool:
        """Return whether a caller that keeps failing is the exception."""
        since = min(own.failures.values())
        was_answered = since < own.answered_at + FAILURE_MEMORY_S
        if was_answered and own.answered_by not in own.failures:
            # The member that has just answered this caller might still do so. It may have run the previous release.
            return False
        callers, lately = self._standings.values(), min(since, now - WITNESS_S)
        failing = sum(bool(each.failures) and each.failed_at >= lately for each in callers)
        answered = [each for each in callers if not each.failures and each.answered_at >= lately]
        return sum(each.work_s > CHEAP * own.work_s for each in answered) >= failing

    def is_cheap(self, caller: Hashable, work_s: float, now: float) -> bool:
        """Return whether an answer is like that to a monitor, while the real calls of another caller fail."""
        if now >= self.failed_at + FAILURE_MEMORY_S or work_s > CHEAP * self.failing_work_s:
            return False
        return now >= self._standings.get(caller, _Standing()).failed_at + FAILURE_MEMORY_S

    def forget_member(self, process: Process) -> None:
        self.speeds.forget_address(process)
        if (figures := self.figures.pop(process.address, None)) is not None and figures.total.ended:
            self.departed = figures.recent_calls


class Kinds:
    def __init__(self) -> None:
        self.all = Kind("")
        self.by_name = RecentlyUsed[str, Kind](MAX_KINDS)
        self.bad_input_at = -math.inf
        self._seen = RecentlyUsed[str, None](MAX_PATHS)
        """The beginnings of recent paths that have no name yet."""
        self._branches = RecentlyUsed[str, set[str]](MAX_PATHS)
        """For each beginning, the names that follow it."""
        self._releases = RecentlyUsed[str, str](MAX_PATHS)
        """The one that has answered a path which had no name yet."""

    def __iter__(self) -> Iterator[Kind]:
        return iter((self.all, *self.by_name.values()))

    def find(self, method: str) -> tuple[Kind, Kind]:
        """Return the kind of all calls, and that of a method."""
        # That of gRPC begins with a slash, and has no ids.
        name = method if method.startswith("/") else self._learn_path(_ID.sub("*", method) or "*")
        kind = self.by_name.use(name, lambda: Kind(name))
        if name in self._releases:
            kind.releases.use(self._releases.pop(name), lambda: None)
        return self.all, kind

    def record_release(self, kind: Kind, method: str, release: str) -> None:
        """Hear that a release has answered a call."""
        for each in self.all, kind:
            each.releases.use(release, lambda: None)
        if method != kind.name:
            self._releases.use(method, lambda: release)

    def _learn_path(self, path: str) -> str:
        """Remember a path, and return it with `*` for each part that may be an id, even without digits.

        A part is a name once it has come twice, while there is room for it.
        """
        beginning, *parts = path.split("/")
        for part in parts:
            names, longer = self._branches.use(beginning, set), f"{beginning}/{part}"
            if part not in names and len(names) < MAX_BRANCHES:
                if longer in self._seen:
                    names.add(part)
                self._seen.use(longer, lambda: None)
            beginning = longer if part in names else f"{beginning}/*"
        return beginning

    def record_failure(self, kind: Kind, caller: Hashable, address: str, now: float) -> Fault:
        if (fault := kind.record_failure(caller, address, now)) is Fault.CALLER:
            self.bad_input_at = now
        else:
            self.all.failed_at = now
        return fault

    def is_telling(self, kind: Kind, now: float) -> bool:
        """Return whether an answer of a kind speaks for its member. It does not while only other kinds fail."""
        return now < kind.failed_at + FAILURE_MEMORY_S or now >= self.all.failed_at + FAILURE_MEMORY_S
