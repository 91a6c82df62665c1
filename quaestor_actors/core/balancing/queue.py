"""The queue of a service: it gives each call a slot at a member, when one is free.

A member has as many slots as its capacity. A call holds its slot until its client says that it has ended, so the queue
needs no load reports. Where there are some, they add the calls that hold no slot: those of clients that do not use the
queue, and those that their clients have given up.

The state changes in place, because each call changes it three times. Times are seconds of a monotonic clock.
"""

from __future__ import annotations

import math
from bisect import insort
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from operator import attrgetter

from quaestor_actors.core.balancing.ejection import FAILING_STREAK
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.util.recent_durations import DurationsByTimeout, RecentDurations

MAX_WAITING_CALLS = 1_000
AVOID_S = 1.0
"""How long a call stays away from the members at which it has failed. They may be back by then."""
REPORT_DELAY_S = 0.05
"""So long after the end of a call, a load report that still shows it may arrive."""
UNUSED_SLOT_S = 2.0
"""Then a slot returns if its member counts its calls, but not this one. A client may never call, or never read."""
LONG_BACKLOG = 0.25
"""The share of a call's timeout that the backlog must take, and have taken, before the call can lose its turn."""
FRESH_SHARE = 0.9
"""A call that has this share of its timeout left keeps its turn, however long similar calls take."""
OUTLIER = 5
"""A call counts as at most so many usual ones in the estimate of the backlog. A pause must not look like overload."""
CLEARLY_SLOWER = 4
"""A free member gets no call while another free one is so many times faster."""


class Outcome(Enum):
    ANSWERED = auto()
    FAILED = auto()
    """The member has answered with an error of its own."""
    ABANDONED = auto()
    """There was no answer, so the member may still work on the call."""


@dataclass(slots=True, kw_only=True, eq=False)
class Call:
    """A call that waits for a slot, or holds one."""

    began_at: float
    """When its client was asked to make it. A call that comes back keeps its place by this."""
    deadline: float = math.inf
    avoided: Collection[str] = ()
    avoids_until: float = -math.inf
    address: str | None = None
    """The member at which it holds a slot."""
    held_since: float = 0.0
    is_granted: bool = False
    """Whether it has got its slot from this queue. Otherwise its duration says little: it may wait at its member."""


@dataclass(slots=True)
class _Member:
    slots: int = 1
    share: float = 1.0
    reported_calls: int = 0
    calls_without_slot: int = 0
    failures_in_a_row: int = 0
    rests_until: float = -math.inf
    answered_at: float = -math.inf
    granted_at: float = -math.inf
    durations: RecentDurations = field(default_factory=RecentDurations)


class CallQueue:
    """The waiting calls of one service, and the slots of its members. Call `grant` after each change."""

    def __init__(self) -> None:
        self.waiting: list[Call] = []
        """The oldest first."""
        self.paused_until = -math.inf
        self._members: dict[str, _Member] = {}
        self._held: dict[str, list[Call]] = {}
        """The calls that hold a slot, the oldest first, also at members that are not offered at the moment."""
        self._durations = RecentDurations()
        self._durations_by_timeout = DurationsByTimeout()

    def set_members(self, members: Mapping[str, tuple[int, float]]) -> set[str]:
        """Replace the members, given the capacity and the share of each address. Return the new addresses."""
        added = members.keys() - self._members.keys()
        self._members = {address: self._members.get(address) or _Member() for address in members}
        for address, (capacity, share) in members.items():
            self._members[address].slots, self._members[address].share = math.ceil(capacity * share), share
        return added

    def record_load(self, address: str, report: LoadReport, *, now: float) -> None:
        """Take from a member's load report how many of its calls hold no slot."""
        if (member := self._members.get(address)) is None:
            return
        rate = report.known_load_rate
        running = report.current_requests if rate is None else int(min(rate, 1.0) * report.request_capacity)
        member.slots = math.ceil(report.request_capacity * member.share)
        member.reported_calls = running
        if report.started_requests and rate is None:
            settled = [each for each in self._held.get(address, ()) if now >= each.held_since + UNUSED_SLOT_S]
            for call in settled[running:]:
                self._free_slot(call, address)
        is_outdated = now < member.answered_at + REPORT_DELAY_S
        member.calls_without_slot = max(0, running - self._count_held(address) - is_outdated)

    def enter(self, call: Call, *, now: float) -> bool:
        """Let a call wait, and return False if the queue is full."""
        if len(self.waiting) >= MAX_WAITING_CALLS:
            return False
        call.avoids_until = now + AVOID_S
        insort(self.waiting, call, key=attrgetter("began_at"))
        return True

    def hold(self, call: Call, address: str, *, now: float) -> None:
        """Give a slot to a call that does not wait. It may already run there, even if the member is full."""
        call.address, call.held_since = address, now
        self._held.setdefault(address, []).append(call)

    def leave(self, call: Call, outcome: Outcome, *, now: float) -> None:
        """End a call's wait, or free its slot."""
        if (address := call.address) is None:
            self.waiting.remove(call)
            return
        if call not in self._held.get(address, ()):
            return
        self._free_slot(call, address)
        member = self._members.get(address) or _Member()
        # A call that has run until its deadline would have taken at least so long.
        if call.is_granted and (outcome is Outcome.ANSWERED or now >= call.deadline - REPORT_DELAY_S):
            duration_s = now - call.held_since
            self._durations_by_timeout[call.deadline - call.began_at].record(duration_s)
            member.durations.record(duration_s)
            self._durations.record(min(duration_s, OUTLIER * self._durations.mean_s or math.inf))
        if outcome is Outcome.ABANDONED:
            member.calls_without_slot = max(0, member.reported_calls - self._count_held(address))
            return
        member.answered_at = now
        member.failures_in_a_row = member.failures_in_a_row + 1 if outcome is Outcome.FAILED else 0
        if member.failures_in_a_row >= FAILING_STREAK:
            # A member that fails at once is always free, and would fail the whole backlog before it is ejected.
            member.rests_until = call.held_since + self._estimate_duration_s(now)

    def grant(self, *, now: float, drawn: str | None = None) -> list[Call]:
        """Give the free slots to waiting calls, and return those.

        Of several free members, one with a reduced share gets the call only if it is `drawn`.
        """
        granted: list[Call] = []
        while self.waiting and now >= self.paused_until and (free := self._list_free_members(now)):
            if (call := self._find_next_call(free, now)) is None:
                break
            self.waiting.remove(call)
            address = self._choose_member(self._list_usable(call, free, now), drawn)
            call.is_granted, self._members[address].granted_at = True, now
            self.hold(call, address, now=now)
            granted.append(call)
        return granted

    def _count_held(self, address: str) -> int:
        return len(self._held.get(address, ()))

    def _free_slot(self, call: Call, address: str) -> None:
        self._held[address].remove(call)
        if not self._held[address]:
            del self._held[address]

    def _list_free_members(self, now: float) -> list[str]:
        return [
            address
            for address, member in self._members.items()
            if self._count_held(address) + member.calls_without_slot < member.slots and now >= member.rests_until
        ]

    def _list_usable(self, call: Call, free: list[str], now: float) -> list[str]:
        if not call.avoided or now >= call.avoids_until or all(each in call.avoided for each in self._members):
            return free
        return [each for each in free if each not in call.avoided]

    def _find_next_call(self, free: list[str], now: float) -> Call | None:
        """Return the oldest call that can use a free slot, unless overload has left it too little time.

        Served strictly in order, each call of a lasting overload would begin just before its deadline, and fail. A call
        that loses its turn stays, and gets a slot that no other call can use.
        """
        expected_s = len(self.waiting) * self._durations.mean_s / sum(each.slots for each in self._members.values())
        backlog_s = min(expected_s, now - self.waiting[0].began_at)
        newest = None
        for call in self.waiting:
            if self._list_usable(call, free, now):
                timeout_s, newest = call.deadline - call.began_at, call
                ample_s = self._durations_by_timeout[timeout_s].ample_s
                is_backlog_short = backlog_s <= LONG_BACKLOG * timeout_s
                if is_backlog_short or call.deadline - now >= min(ample_s, FRESH_SHARE * timeout_s):
                    break
        return newest

    def _choose_member(self, free: list[str], drawn: str | None) -> str:
        """Return the least loaded of some free members, and of equal ones the least recently used."""
        if drawn in free:
            return drawn
        slow_s = CLEARLY_SLOWER * min(self._members[each].durations.mean_s or math.inf for each in free)

        def rank(address: str) -> tuple[bool, bool, float, float]:
            member = self._members[address]
            load = (self._count_held(address) + member.calls_without_slot) / member.slots
            return member.share < 1, member.durations.mean_s > slow_s, load, member.granted_at

        return min(free, key=rank)

    def _estimate_duration_s(self, now: float) -> float:
        """Return the usual duration of a call or, before the first answer, how long the oldest call has waited."""
        return self._durations.mean_s or (now - self.waiting[0].began_at if self.waiting else 0.0)
