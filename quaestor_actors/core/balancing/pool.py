"""The pool of a service with a queue: its members and their slots, its clients and their calls, and how each has ended.

A call takes the path `enter`, `grant`, `end`. It holds its slot until its client says that it has ended, so the pool
needs no load reports. Where there are some, they add the calls that hold no slot: those of clients that do not use the
queue, and those that their clients have given up.

A grant that is not used *lapses* at a `tick`. A member that counts its calls shows that by itself. For any other
member, the client sends a receipt.

The state changes in place, because each call changes it three times. Times are seconds of a monotonic clock.
"""

from __future__ import annotations

import math
from bisect import insort
from collections.abc import Callable, Collection, Mapping, MutableMapping
from dataclasses import dataclass, field
from enum import Enum, auto
from operator import attrgetter
from typing import NamedTuple

from quaestor_actors.core.balancing.ejection import FAILING_STREAK, CallCounts, pick_member_by_share
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.timing import AVOID_S, CLIENT_ARRIVAL_S
from quaestor_actors.util.recent_durations import DurationsByTimeout, RecentDurations

MAX_WAITING_CALLS = 1_000
TICK_S = 0.05
"""Between two calls of `tick`. Within that time, a message has usually arrived."""
GATHERING_S = 0.3
"""How long a pool gives no slot after its clients have begun to come from another balancer.

Otherwise the first of them would get the slots that the others hold.
"""
CLIENT_SILENCE_S = 3.0
"""After so long without a message, a client that has calls counts as hung, and loses them."""
IDLE_SILENCE_S = 60.0
"""The same for a client without calls, whose host may be gone."""
YIELD_FACTOR = 10
"""A client that has left a slot unused lets others go first, until the pool has worked so many times as much."""
MAX_YIELD_S = 3.0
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
    REFUSED = auto()
    """The member has not begun the call, because it is full or ending."""
    ABANDONED = auto()
    """There was no answer, so the member may still work on the call."""
    UNUSED = auto()
    """The call was not sent, or had no connection."""


@dataclass(slots=True, kw_only=True, eq=False)
class Client:
    network: str = ""
    """Ejection tells the failures of a member from those of one network."""
    sends_receipts: bool = False
    """Such a client also uses no grant that has lapsed, and says so if it has not used one."""
    calls: dict[int, Call] = field(default_factory=dict)
    silent_ticks: int = 0
    """Counted in ticks, so that a pause of the balancer itself is not taken for the client's."""
    is_stalled: bool = False
    """A grant has lapsed, and the client has sent nothing since. It gets no further one."""
    yields_until: float = -math.inf


@dataclass(slots=True, kw_only=True, eq=False)
class Call:
    """A call that waits for a slot, holds one, or has held one that has lapsed."""

    client: Client
    number: int
    began_at: float
    """When its client was asked to make it. A call that comes back keeps its place by this."""
    deadline: float = math.inf
    avoided: Collection[str] = ()
    avoids_until: float = -math.inf
    address: str | None = None
    """None while it waits."""
    held_since: float = 0.0
    grant_s: float = CLIENT_ARRIVAL_S
    """The time that it has to use a slot. That doubles whenever it asks again, for clients that are far away."""
    owes_receipt: bool = False
    is_granted: bool = False
    """Whether it has got its slot from this pool. Otherwise its duration says little: it may wait at its member."""

    @property
    def timeout_s(self) -> float:
        return self.deadline - self.began_at

    @property
    def ends_at(self) -> float:
        """At a member, its client has a moment to say how it has ended."""
        return self.deadline if self.address is None else self.deadline + CLIENT_ARRIVAL_S

    @property
    def lapses_at(self) -> float:
        return self.held_since + self.grant_s


class Offer(NamedTuple):
    capacity: int
    share: float = 1.0
    report: LoadReport | None = None
    """The member's last one, of any age."""


class Grant(NamedTuple):
    call: Call
    address: str
    may_pass_on: bool


class EndPassingOn(NamedTuple):
    client: Client


class Refuse(NamedTuple):
    call: Call
    reason: str


class AskForPing(NamedTuple):
    client: Client


class Disconnect(NamedTuple):
    client: Client
    reason: str


class PollLoad(NamedTuple):
    address: str


Effect = Grant | EndPassingOn | Refuse | AskForPing | Disconnect | PollLoad


@dataclass(eq=False)
class Load:
    """What a process works on. The members of several services share this if they share a `ServiceLoad`."""

    id: int = 0
    members: list[_Member] = field(default_factory=list)
    reported_at: float | None = None
    reported_calls: int = 0
    counts_calls: bool = False
    """Whether it counts each call from its arrival to its end."""
    calls_without_slot: int = 0
    fewer_since: float = math.inf
    """Since when the reports show fewer calls without a slot."""
    answered_at: float = -math.inf

    def count_calls_without_slot(self, now: float) -> None:
        """Take a new report. The end of a call may be in it before its client has told of that, or the other way."""
        excess, before = max(0, self.reported_calls - self.count_held()), self.calls_without_slot
        if excess > before and now < self.answered_at + TICK_S:
            excess -= 1
        kept = excess if now >= self.fewer_since + TICK_S / 2 else min(before, self.reported_calls)
        self.calls_without_slot = max(excess, kept)
        self.fewer_since = min(self.fewer_since, now) if kept > excess else math.inf

    def find_unreported(self, at: float) -> set[Call]:
        """Return the calls that should have begun by a time, but are more than the last report has."""
        due = [call for each in self.members for call in each.held if at >= call.lapses_at]
        if not self.counts_calls or len(due) <= self.reported_calls:
            return set()
        # A report does not say which calls run. Those of the clients that were heard last are the most likely.
        due.sort(key=lambda each: (each.client.silent_ticks, each.held_since))
        return set(due[self.reported_calls :])

    def count_held(self) -> int:
        return len(self.members[0].held) if len(self.members) == 1 else sum(len(each.held) for each in self.members)


@dataclass(slots=True, eq=False)
class _Member:
    address: str
    pool: Pool
    load: Load = field(default_factory=Load)
    share: float | None = None
    """None while it is not offered. It is known for as long as it has calls."""
    slots: int = 0
    held: list[Call] = field(default_factory=list)
    failures_in_a_row: int = 0
    rests_until: float = -math.inf
    granted_at: float = -math.inf
    durations: RecentDurations = field(default_factory=RecentDurations)

    @property
    def taken(self) -> int:
        return self.load.count_held() + self.load.calls_without_slot


class Pool:
    """Call `grant` after each change, and perform the effects that it returns.

    All pools of a balancer get the same `loads`, a mapping with weak values.
    """

    def __init__(self, loads: MutableMapping[tuple[str, int], Load]) -> None:
        self.clients: dict[Client, None] = {}
        self.waiting: list[Call] = []
        """The oldest first."""
        self._members: dict[str, _Member] = {}
        self._loads = loads
        self.sharing = [self]
        """The pools that have shared a load with this one."""
        self._paused_until = -math.inf
        self._passing_on: Client | None = None
        self._missing: set[Call] = set()
        """The calls that held a slot at the last tick, but did not seem to run."""
        self._results: dict[str, dict[str, CallCounts]] = {}
        self._effects: list[Effect] = []
        self._durations = RecentDurations()
        self._durations_by_timeout = DurationsByTimeout()

    # Calls

    def enter(self, call: Call, *, now: float) -> None:
        """Let a call wait. One whose number is known asks again, because it was too late for its slot."""
        if (earlier := call.client.calls.get(call.number)) is not None:
            # A client that needs longer counts as hung.
            call.grant_s = min(2 * earlier.grant_s, CLIENT_SILENCE_S)
            # Otherwise only the message was late by which the call has told its age.
            if self._release(earlier) and now >= earlier.lapses_at:
                self._charge(earlier, now)
        elif len(self.waiting) >= MAX_WAITING_CALLS:
            self._effects.append(Refuse(call, f"{MAX_WAITING_CALLS} calls wait already"))
            return
        call.client.calls[call.number], call.avoids_until = call, now + AVOID_S
        insort(self.waiting, call, key=attrgetter("began_at"))

    def hold(self, call: Call, address: str, *, now: float) -> None:
        """Give a slot to a call that runs already, even if its member is full. This is also the receipt of a grant."""
        if (earlier := call.client.calls.get(call.number)) is not None:
            self._release(earlier)
            call.is_granted = earlier.is_granted and earlier.address == address
        call.client.calls[call.number], call.address, call.held_since = call, address, now
        self._get_member(address).held.append(call)

    def pass_on(self, call: Call, address: str, *, now: float) -> None:
        """Give a call the slot that the last one of its client has just freed. The client has done so already."""
        self._release(call)
        self._seat(call, self._get_member(address), now)
        call.owes_receipt = False

    def end(self, call: Call, outcome: Outcome, *, now: float) -> None:
        """End a call's wait or free its slot, and learn from its outcome."""
        del call.client.calls[call.number]
        had_slot = self._release(call)
        if call.address is None:
            return
        member = self._get_member(call.address)
        has_expired = had_slot and outcome is Outcome.ABANDONED and now >= call.deadline - TICK_S
        # A client that is late to say so may have missed the answer, or may never have sent the call.
        if (has_expired and now <= call.ends_at) or outcome in {Outcome.ANSWERED, Outcome.FAILED}:
            results = self._results.setdefault(call.client.network, {})
            counts = CallCounts(1, outcome is not Outcome.ANSWERED)
            results[call.address] = counts.add(results.get(call.address, CallCounts()))
        if not had_slot:
            return
        # A call that has run until its deadline would have taken at least so long.
        if call.is_granted and (has_expired or outcome is Outcome.ANSWERED):
            duration_s = now - call.held_since
            self._durations_by_timeout[call.timeout_s].record(duration_s)
            member.durations.record(duration_s)
            self._durations.record(min(duration_s, OUTLIER * self._durations.mean_s or math.inf))
        if outcome is Outcome.UNUSED:
            self._charge(call, now)
        elif outcome is Outcome.ABANDONED:
            self._abandon(call, member, now)
        else:
            member.load.answered_at = now
            member.failures_in_a_row = 0 if outcome is Outcome.ANSWERED else member.failures_in_a_row + 1
            if member.failures_in_a_row >= FAILING_STREAK:
                # A member that fails at once is always free, and would fail the whole backlog before it is ejected.
                member.rests_until = call.held_since + self._estimate_duration_s(now)

    def grant(self, chance: Callable[[], float], *, now: float) -> list[Effect]:
        """Give the free slots to waiting calls, also of pools that share them. Return the effects of all changes."""
        while bids := [bid for pool in self.sharing if pool.waiting and (bid := pool.bid(chance, now))]:
            call, member = min(bids, key=lambda bid: (now < bid[0].client.yields_until, bid[0].began_at))
            member.pool.waiting.remove(call)
            self._seat(call, member, now)
            call.owes_receipt = call.client.sends_receipts and not member.load.counts_calls
            if may_pass_on := self._may_pass_on(call.client, now):
                self._passing_on = call.client
            self._effects.append(Grant(call, member.address, may_pass_on))
        if self._passing_on is not None and not self._may_pass_on(self._passing_on, now):
            self._effects.append(EndPassingOn(self._passing_on))
            self._passing_on = None
        effects, self._effects = self._effects, []
        return effects

    def collect_results(self) -> Mapping[str, Mapping[str, CallCounts]]:
        """Return the calls that have ended since the last time, by the client's network and the member's address."""
        results, self._results = self._results, {}
        return results

    def _seat(self, call: Call, member: _Member, now: float) -> None:
        member.held.append(call)
        call.address, call.held_since, call.is_granted, member.granted_at = member.address, now, True, now

    def _release(self, call: Call) -> bool:
        """Take a call from the queue or from its slot, and return whether it had one."""
        if call.address is None:
            self.waiting.remove(call)
        elif (member := self._members.get(call.address)) is not None and call in member.held:
            member.held.remove(call)
            return True
        return False

    def _abandon(self, call: Call, member: _Member, now: float) -> None:
        if member.load.reported_at is not None:
            # The last report may be older than the call. Only the next one tells whether the member works on it.
            member.load.calls_without_slot += 1
            self._effects.append(PollLoad(member.address))
        if not call.client.sends_receipts and now < call.lapses_at:
            # Such a client has no other word for a slot that it cannot use.
            self._charge(call, now)

    def _estimate_duration_s(self, now: float) -> float:
        """Return the usual duration of a call or, before the first answer, how long the oldest call has waited.

        That has a limit, because a rest adds to the wait. If all members fail, each rest would be twice the last.
        """
        return self._durations.mean_s or min(now - self.waiting[0].began_at if self.waiting else 0.0, AVOID_S)

    # Which call is next

    def bid(self, chance: Callable[[], float], now: float) -> tuple[Call, _Member] | None:
        """Return the next call, and the free member that it would get."""
        free = [each for each in self._members.values() if each.taken < each.slots and now >= each.rests_until]
        if not free or now < self._paused_until or (call := self._find_next_call(free, now)) is None:
            return None
        return call, self._choose_member(self._list_usable(call, free, now), chance)

    def _choose_member(self, free: list[_Member], chance: Callable[[], float]) -> _Member:
        """Return the least loaded of some free members, and of equal ones the least recently used.

        One with a reduced share gets the call only if a lot among all members falls on it, or if there is no other.
        """
        if len(free) == 1:
            return free[0]
        shares = {each: each.share for each in self._members.values() if each.share is not None and each.share < 1}
        if shares:
            others = sum(each.share == 1 for each in self._members.values())
            if (drawn := pick_member_by_share(shares, others=others, chance=chance())) is not None and drawn in free:
                return drawn
        slow_s = CLEARLY_SLOWER * min(each.durations.mean_s or math.inf for each in free)
        return min(
            free,
            key=lambda each: (each in shares, each.durations.mean_s > slow_s, each.taken / each.slots, each.granted_at),
        )

    def _find_next_call(self, free: list[_Member], now: float) -> Call | None:
        """Return the oldest call that can use a free slot, unless overload has left it too little time.

        Served strictly in order, each call of a lasting overload would begin just before its deadline, and fail. A call
        that loses its turn stays, and gets a slot that no other call can use. So does that of a client that yields.
        """
        backlog_s = self._estimate_backlog_s(now)
        newest = yielding = None
        for call in self.waiting:
            if call.client.is_stalled or not self._list_usable(call, free, now):
                continue
            if now < call.client.yields_until:
                yielding = yielding or call
                continue
            timeout_s, newest = call.timeout_s, call
            if backlog_s <= LONG_BACKLOG * timeout_s:
                break
            if call.deadline - now >= min(self._durations_by_timeout[timeout_s].ample_s, FRESH_SHARE * timeout_s):
                break
        return newest or yielding

    def _may_pass_on(self, client: Client, now: float) -> bool:
        """Return whether a client's oldest call would get any slot that it frees, so that it need not ask."""
        if len(self.clients) > 1 or len(self.sharing) > 1 or not client.sends_receipts:
            return False
        if self.waiting and self._estimate_backlog_s(now) > LONG_BACKLOG * self.waiting[0].timeout_s:
            return False
        return all(each.taken <= each.slots for each in self._members.values())

    def _estimate_backlog_s(self, now: float) -> float:
        expected_s = len(self.waiting) * self._durations.mean_s / self._count_slots()
        return min(expected_s, now - self.waiting[0].began_at)

    def _list_usable(self, call: Call, free: list[_Member], now: float) -> list[_Member]:
        if not call.avoided or now >= call.avoids_until:
            return free
        has_others = any(each.slots and each.address not in call.avoided for each in self._members.values())
        return [each for each in free if each.address not in call.avoided] if has_others else free

    def _count_slots(self) -> int:
        return max(1, sum(each.slots for each in self._members.values()))

    # Clients

    def connect(self, client: Client, *, is_resumed: bool, now: float) -> None:
        if is_resumed and not self.clients:
            self._paused_until = now + GATHERING_S
        self.clients[client] = None

    def hear(self, client: Client) -> None:
        """Record any message of a client."""
        client.silent_ticks, client.is_stalled = 0, False

    def disconnect(self, client: Client, *, now: float) -> None:
        del self.clients[client]
        if self._passing_on is client:
            self._passing_on = None
        for call in list(client.calls.values()):
            self.end(call, Outcome.ABANDONED, now=now)

    def tick(self, *, now: float) -> None:
        """End the calls whose time is up, the grants that were not used, and the clients that hang."""
        for client in list(self.clients):
            client.silent_ticks += 1
            silent_s = client.silent_ticks * TICK_S
            if silent_s > IDLE_SILENCE_S or (silent_s > CLIENT_SILENCE_S and _must_speak(client, now)):
                self._effects.append(Disconnect(client, f"the client has sent nothing for {silent_s:.0f} s"))
                self.disconnect(client, now=now)
            for call in [each for each in client.calls.values() if now > each.ends_at]:
                if call.address is None:
                    self._effects.append(Refuse(call, "its timeout has passed in the queue"))
                self.end(call, Outcome.ABANDONED, now=now)
        # The first time, a message may be on its way, or this balancer may have been paused.
        missed_before, self._missing = self._missing, set()
        for member in list(self._members.values()):
            self._check_slots(member, missed_before, now)
            self._forget_if_gone(member)

    def _check_slots(self, member: _Member, missed_before: Collection[Call], now: float) -> None:
        load = member.load
        if load.fewer_since < math.inf:
            self._effects.append(PollLoad(member.address))
        unreported = load.find_unreported(now)
        # Silence is no evidence: a member may be too busy to report.
        proven = load.find_unreported(load.reported_at or 0.0) if unreported else unreported
        for call in list(member.held):
            if call not in unreported and not (call.owes_receipt and now >= call.lapses_at):
                continue
            self._missing.add(call)
            if not call.owes_receipt and call not in proven:
                self._effects.append(PollLoad(member.address))
            elif call in missed_before:
                self._release(call)
                self._charge(call, now)
                call.client.is_stalled = True
                self._effects.append(AskForPing(call.client))

    def _charge(self, call: Call, now: float) -> None:
        """Let a client yield for the time that its slot was idle, as far as that is known."""
        idle_s = min(now - call.held_since, call.grant_s + 2 * TICK_S)
        until = max(call.client.yields_until, now) + YIELD_FACTOR * idle_s / self._count_slots()
        call.client.yields_until = min(until, now + MAX_YIELD_S)

    # Members

    def set_members(self, offers: Mapping[str, Offer], *, now: float) -> None:
        """Replace the members, given by their addresses."""
        for address, offer in offers.items():
            member = self._get_member(address)
            member.share, member.slots = offer.share, math.ceil(offer.capacity * offer.share)
            if offer.report is not None and member.load.reported_at is None:
                self.record_load(address, offer.report, now=now)
            elif offer.report is None and member.load.reported_at is not None:
                self._share_load(member, 0)
        for member in [each for each in self._members.values() if each.address not in offers]:
            member.share, member.slots = None, 0
            self._forget_if_gone(member)

    def record_load(self, address: str, report: LoadReport, *, now: float) -> None:
        """Take from a member's load report how many of its calls hold no slot."""
        if (member := self._members.get(address)) is None:
            return
        if report.load_id != member.load.id:
            self._share_load(member, report.load_id)
        load, rate = member.load, report.known_load_rate
        member.slots = math.ceil(report.request_capacity * (member.share or 0))
        load.reported_at = now
        load.reported_calls = report.current_requests if rate is None else int(min(rate, 1) * report.request_capacity)
        load.counts_calls = rate is None and report.failed_requests is not None
        load.count_calls_without_slot(now)

    def _get_member(self, address: str) -> _Member:
        if (member := self._members.get(address)) is None:
            member = self._members[address] = _Member(address, self)
            member.load.members.append(member)
        return member

    def _forget_if_gone(self, member: _Member) -> None:
        if member.share is None and not member.held:
            del self._members[member.address]
            member.load.members.remove(member)

    def _share_load(self, member: _Member, load_id: int) -> None:
        member.load.members.remove(member)
        member.load = self._loads.setdefault((member.address, load_id), Load(load_id)) if load_id else Load()
        for other in member.load.members:
            if other.pool not in self.sharing:
                self.sharing.append(other.pool)
                other.pool.sharing.append(self)
        member.load.members.append(member)


def _must_speak(client: Client, now: float) -> bool:
    """The waiting calls of a client that sends receipts need no pings. If it hangs, its next grant shows that."""
    return any(
        not client.sends_receipts or (each.address is not None and now > each.held_since + CLIENT_SILENCE_S)
        for each in client.calls.values()
    )
