"""The members of a pool, and how much room each has.

A call holds its slot until its client says that it has ended, so the pool needs no load reports. Where there are some,
they add the calls that hold no slot: those that were given up, and those of *bypassers*, which do not use the queue.
Where there are none, a call that was given up is *loose*. It takes room until its process has ended.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import NamedTuple

from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.calls import Caller, Death, Slot
from quaestor_actors.core.balancing.ejection import MIN_FAILURES_TO_EJECT
from quaestor_actors.core.balancing.kinds import MAX_KINDS
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.slot import HELD, TRANSITIONS, SlotEvent, SlotState
from quaestor_actors.core.balancing.speed import Process
from quaestor_actors.core.balancing.spoiled import Streak
from quaestor_actors.core.balancing.timing import AVOID_S, TICK_S
from quaestor_actors.util.recently_used import RecentlyUsed

KEEP_S = 3.0
"""How long a pool remembers a member that has left, and what a supervisor has said."""
MAX_UNSEEN = 8
"""The given-up slots that are kept at a member that is only trusted to stop: the first, and the latest."""
CRASH_SPAN_S = 0.2
"""Within so long, the pool has heard of all connections that one crash has broken."""
SLOW_EXIT_S = 15.0
"""A member may end so long after its connections have broken, as a script around the server does."""
LOADING_S = 10.0
"""For so long after it has said that it loads, a member is taken to do so."""

_CHEAP_METHODS = {"GET", "HEAD", "OPTIONS"}


class Offer(NamedTuple):
    """What the balancer knows of a member."""

    capacity: int = 0
    share: float = 1.0
    report: LoadReport | None = None
    """The member's last one, of any age."""
    is_silent: bool = False
    """The member is too busy to answer the balancer."""
    name: str = ""
    release: str = ""
    incarnation: int = 0


@dataclass(eq=False)
class Load:
    """What a process reports to work on. The members of several services share this if they share a `ServiceLoad`."""

    id: int = 0
    members: list[Member] = field(default_factory=list)
    reported_at: float | None = None
    """None for a process without load reports."""
    reported_calls: int = 0
    counts_calls: bool = False
    """Whether the process counts each call from its arrival to its end."""
    shows_work: bool = False
    """Whether its reports show the calls that were given up."""
    oldest: tuple[str, float] | None = None
    """The method and the seconds of its oldest call at the last report, if it tells them."""
    answers: int = 0
    unheld: int = 0
    """Its calls that were given up, or have bypassed the queue."""
    responded_at: float = -math.inf
    """When a client has last said that the process is done with a call."""
    polled_at: float = math.inf
    """Since when a report is awaited that shows whether a late call still runs."""
    _fewer_since: float = math.inf
    """Since when the reports show fewer calls than `unheld`."""
    overtaken_at: float = -math.inf
    """The calls that began to wait before this time have been overtaken by a bypasser."""
    _bypassed_at: float = -math.inf
    """When a report has last shown the arrival of a bypasser."""
    _arrivals: int = 0
    """All calls that have come to the process, by its reports."""
    _expected: int = 0
    """The calls with slots whose arrival no report has shown yet."""

    def count_held(self) -> int:
        return len(self.members[0].held) if len(self.members) == 1 else sum(len(each.held) for each in self.members)

    def list_given_up(self) -> list[Slot]:
        return sorted((slot for each in self.members for slot in each.given_up), key=attrgetter("left_at"))

    @property
    def is_unsure(self) -> bool:
        """Whether only a further report can settle `unheld`. A process sends none while its load seems unchanged."""
        return self._fewer_since < math.inf or (self.counts_calls and self.unheld > 0 and self._expected > 0)

    def expect_call(self) -> None:
        self._expected += 1

    def take_report(self, report: LoadReport, now: float) -> None:
        rate = report.known_load_rate
        calls = report.current_requests if rate is None else int(min(rate, 1) * report.request_capacity)
        # Without the server's own count, only a rise shows an arrival.
        self._find_bypassers(
            report.started_requests or self._arrivals + max(0, calls - self.reported_calls), calls, now
        )
        self.reported_at, self.reported_calls, self.answers = now, calls, report.answered_requests
        self.counts_calls = rate is None and report.failed_requests is not None
        self.oldest, self.polled_at, self.shows_work = report.oldest_request, math.inf, not report.misses_calls
        self._count_unheld(now)

    def _find_bypassers(self, arrivals: int, calls: int, now: float) -> None:
        arrived, self._arrivals = arrivals - self._arrivals, arrivals
        if self.reported_at is not None and arrived > self._expected:
            self._bypassed_at = now
        # A bypasser has overtaken the queue only when it gets the room of a call that has ended.
        if self.reported_calls + arrived > calls:
            self.overtaken_at = self._bypassed_at
        self._expected = min(max(0, self._expected - arrived), self.count_held())

    def _count_unheld(self, now: float) -> None:
        """Take the reported calls less the held ones. But a report and a client tell of an end at different times."""
        unheld = max(0, self.reported_calls - self.count_held())
        if unheld > self.unheld and now < self.responded_at + TICK_S:
            # A client has just told of an end, which this report may be too old to show.
            unheld -= 1
        # If there are fewer, a held call may have ended, of which its client has yet to tell. So wait a moment.
        floor = min(self.unheld, self.reported_calls)
        if unheld < floor and now < self._fewer_since + TICK_S / 2:
            unheld, self._fewer_since = floor, min(self._fewer_since, now)
        else:
            self._fewer_since = math.inf
        # A report does not say which calls run, so the latest are kept.
        given_up = self.list_given_up() if self.shows_work else []
        for slot in given_up[: max(0, len(given_up) - unheld)]:
            next(each for each in self.members if slot in each.given_up).move(slot, SlotEvent.MISSED, now)
        self.unheld = unheld

    def find_unreported(self, at: float) -> set[Slot]:
        """Return the slots whose calls should have begun by a time, but are more than the last report has."""
        due = [slot for each in self.members for slot in each.held if at >= slot.lapses_at]
        if not self.counts_calls or len(due) <= self.reported_calls:
            return set()
        # A report does not say which calls run. Those of the clients that were heard last are the most likely.
        due.sort(key=lambda each: (each.call.client.silent_ticks, each.since))
        return set(due[self.reported_calls :])


@dataclass(slots=True, eq=False)
class Member:
    address: str
    siblings: Members = field(repr=False)
    """All members of its pool."""
    load: Load = field(default_factory=Load)
    offer: Offer = field(default_factory=Offer)
    """The last one, also after the member has left."""
    is_offered: bool = False
    is_closed: bool = False
    """By its supervisor, which is about to stop it."""
    slots: int = 0
    """How many it has."""
    held: list[Slot] = field(default_factory=list)
    given_up: list[Slot] = field(default_factory=list)
    failed: list[Slot] = field(default_factory=list)
    """The latest slots whose calls have failed. A client may not be able to tell that from a crash."""
    failures_in_a_row: int = 0
    unjudged_failures: int = 0
    """Ejection has yet to hear of them."""
    refuses_until: float = -math.inf
    """It has refused a call. That lasts until another one ends there. Or it has just cut a connection."""
    kept_until: float = -math.inf
    """After it has left, its supervisor may ask about its calls."""
    offered_at: float = -math.inf
    """When its present process was first offered."""
    proven: set[str] = field(default_factory=set)
    """The HTTP methods of the gateways' requests that this process has answered with success."""
    turned_away: dict[str, float] = field(default_factory=dict)
    """The other methods for which it has said that it still loads, each with the last time."""
    streaks: RecentlyUsed[str, Streak] = field(default_factory=lambda: RecentlyUsed(MAX_KINDS))
    """Of its present process, by the names of kinds."""
    death: Death | None = None
    """The last one at this address."""
    granted_at: float = -math.inf
    answered_at: float = -math.inf
    used_at: float = -math.inf
    """When it was first offered, or last had a call."""
    tried_since: float = math.inf
    tried_until: float = -math.inf
    """A trial compares its calls, so it gets its share of them however slow it is."""
    is_doubted: bool = False
    """It has said that it is unavailable, and its supervisor has yet to hear of that."""
    doubted_at: float = -math.inf

    @property
    def host(self) -> str:
        return self.address.rpartition(":")[0]

    @property
    def process(self) -> Process:
        offer = self.offer
        return Process(self.host, offer.name or self.address, self.address, offer.incarnation, offer.release)

    @property
    def taken(self) -> int:
        return self.load.count_held() + self.load.unheld + len(self.loose)

    @property
    def may_cancel(self) -> bool:
        """Whether the pool can tell when its work on a cancelled call has ended."""
        return self.load.shows_work or self.siblings.cancels_on_disconnect

    @property
    def is_trusted(self) -> bool:
        """Whether `cancelOnDisconnect` alone says that a cancelled call ends, because no report shows that."""
        return self.may_cancel and not self.load.shows_work

    @property
    def loose(self) -> Sequence[Slot]:
        return () if self.may_cancel else self.given_up

    @property
    def has_reports(self) -> bool:
        return self.load.reported_at is not None

    @property
    def is_reporting(self) -> bool:
        """Whether the reports still come that show the end of its given-up calls."""
        return self.is_offered and self.load.shows_work

    @property
    def is_failing(self) -> bool:
        """Whether it has failed its last few calls, or all that it has had."""
        return self.failures_in_a_row >= (MIN_FAILURES_TO_EJECT if self.answered_at > -math.inf else 1)

    def fails(self, caller: Caller) -> bool:
        """Return whether the last few calls here have failed, of all callers or of this one."""
        return max(self.failures_in_a_row, caller.count_failures(self.address)) >= MIN_FAILURES_TO_EJECT

    def prove(self, http_method: str) -> None:
        """A GET may be cheap. Any other success shows that the member has loaded."""
        self.proven.add(http_method)
        self.turned_away = {each: at for each, at in self.turned_away.items() if not self.is_proven(each)}

    def is_proven(self, http_method: str) -> bool:
        return http_method in self.proven or not self.proven <= _CHEAP_METHODS

    @property
    def has_overrun(self) -> bool:
        """Its present process is about to be ended for a call."""
        return self.death is not None and self.death.has_hung and self.death.at >= self.offered_at

    def has_answered(self, kind: str) -> bool:
        return kind in self.streaks and self.streaks[kind].answers > 0

    def mark_tried(self, now: float) -> None:
        if now >= self.tried_until:
            self.tried_since = now
        self.tried_until = now + KEEP_S

    def is_loading(self, now: float) -> bool:
        return any(now < at + LOADING_S for at in self.turned_away.values())

    def add(self, slot: Slot, now: float) -> None:
        self.granted_at = now
        self.load.expect_call()
        self._book(slot, 1)

    def move(self, slot: Slot, event: SlotEvent, now: float) -> None:
        """Change the state of one of the member's slots."""
        if (state := TRANSITIONS.get((slot.state, event))) is None:
            return
        if slot.state in HELD and state not in HELD:
            slot.left_at, self.refuses_until = now, -math.inf
        self._book(slot, -1)
        slot.state = state
        self._book(slot, 1)
        if len(self.given_up) > MAX_UNSEEN and self.is_trusted:
            # The first stays, because it may be the call that the others are stuck behind.
            self.move(self.given_up[1], SlotEvent.MISSED, now)

    def record_response(self, slot: Slot, end: End, now: float) -> None:
        """Hear that the member is done with a slot's call."""
        self.load.responded_at = now
        # The process has outlived the failures from before this call, unless that has met only its end.
        alive_at = slot.since - CRASH_SPAN_S * slot.is_cut
        self.failed = [each for each in self.failed if each.left_at > alive_at] + [slot] * (end is End.FAILED)
        if end is End.REFUSED and slot.call.is_proxied:
            self.turned_away[slot.call.http_method] = now
        elif end is End.REFUSED:
            self.refuses_until = math.inf if self.held else now + AVOID_S
        elif slot.is_cut:
            # A process that dies may still accept a connection, and would take the next request with it.
            self.refuses_until = now + CRASH_SPAN_S
        if self.is_trusted:
            # Nothing else shows that given-up calls have ended. The latest may have run beside this one.
            self.forget_given_up(now, kept=1)

    def forget_given_up(self, now: float, *, kept: int = 0) -> None:
        for slot in self.given_up[: max(0, len(self.given_up) - kept)]:
            self.move(slot, SlotEvent.MISSED, now)

    def _book(self, slot: Slot, change: int) -> None:
        """With 1, add a slot to the list and the counts of its state. With -1, take it from them."""
        if slot.state is SlotState.FREE:
            return
        slots = self.held if slot.state in HELD else self.given_up
        (slots.append if change > 0 else slots.remove)(slot)
        if slot.state in HELD:
            slot.call.caller.held += change
        elif self.load.shows_work:
            # The last report may be older than the call. Only the next one tells whether the member works on it.
            self.load.unheld = max(0, self.load.unheld + change)


class Members(dict[str, Member]):
    """Those of one pool, by their addresses."""

    def __init__(self, neighbours: list[Members], *, cancels_on_disconnect: bool) -> None:
        super().__init__()
        self.cancels_on_disconnect = cancels_on_disconnect
        self.neighbours = neighbours
        """The members of all pools of the balancer, with these."""
        neighbours.append(self)
        self.shares_load = False
        """Whether one of them has shared its load with a member of another pool."""
        self.paused_until = -math.inf
        """Until then, clients may yet come whose calls hold slots."""
        self._closed: Collection[str] = ()
        self._shared: Collection[str] = ()

    def find(self, address: str) -> Member:
        """Add the member if it is unknown. A client may know it before the balancer does, or for longer."""
        if (member := self.get(address)) is None:
            member = self[address] = Member(address, self)
            member.load.members.append(member)
        return member

    def replace(self, offers: Mapping[str, Offer], *, now: float) -> int:
        """Return how many processes are new."""
        new = 0
        for address, offer in offers.items():
            member = self.find(address)
            if not member.is_offered:
                # It may be another process.
                member.used_at = now
                if member.is_trusted:
                    member.forget_given_up(now)
            if member.offered_at == -math.inf or offer.incarnation != member.offer.incarnation:
                if member.loose and member.offered_at > -math.inf:
                    member.forget_given_up(now)
                member.offered_at, member.proven, member.turned_away = now, set(), {}
                member.streaks.clear()
                new += 1
            member.offer, member.is_offered = offer, True
            if offer.report is not None and not member.has_reports:
                self.record_load(member, offer.report, now=now)
            elif offer.report is None and member.has_reports:
                self._share_load(member, 0)
            self._resize(member)
        for member in self.values():
            if member.is_offered and member.address not in offers:
                keep_s = SLOW_EXIT_S if any(each.is_cut for each in (*member.failed, *member.given_up)) else KEEP_S
                member.is_offered, member.slots, member.kept_until = False, 0, now + keep_s
        return new

    def close(self, addresses: Collection[str], *, shared: Collection[str]) -> None:
        """Give these members no slots, and all others theirs again. `PoolQuestion` explains `shared`."""
        self._closed, self._shared = addresses, shared
        for member in self.values():
            self._resize(member)

    def record_load(self, member: Member, report: LoadReport, *, now: float) -> None:
        if report.load_id != member.load.id:
            self._share_load(member, report.load_id)
        has_answered = report.answered_requests != member.load.answers
        member.load.take_report(report, now)
        if has_answered or member.load.unheld:
            member.used_at = now
        if report.request_capacity != member.offer.capacity:
            member.offer = member.offer._replace(capacity=report.request_capacity)
            self._resize(member)

    def drop_gone(self, now: float) -> Iterator[str]:
        """Forget the members that have left a while ago, and yield their addresses."""
        for member in [each for each in self.values() if not each.is_offered and now >= each.kept_until]:
            if not member.held:
                member.forget_given_up(now)
                del self[member.address]
                member.load.members.remove(member)
                yield member.address

    def list_open(self) -> list[Member]:
        return [each for each in self.values() if each.slots]

    def count_slots(self) -> int:
        """Return at least 1, for divisions."""
        return max(1, sum(each.slots for each in self.values()))

    def measure_hosts(self) -> dict[str, float]:
        """Return the share of each host's slots that is in use, in all pools."""
        counts: dict[str, tuple[int, int]] = {}
        for member in (member for each in self.neighbours for member in each.list_open()):
            taken, slots = counts.get(member.host, (0, 0))
            counts[member.host] = taken + member.taken, slots + member.slots
        return {host: taken / slots for host, (taken, slots) in counts.items()}

    def _resize(self, member: Member) -> None:
        hands_over = member.address in self._shared and member.has_reports
        member.is_closed = member.address in self._closed and not hands_over
        is_open = member.is_offered and not member.is_closed
        member.slots = math.ceil(member.offer.capacity * member.offer.share) if is_open else 0

    def _share_load(self, member: Member, load_id: int) -> None:
        others = (each[member.address].load for each in self.neighbours if member.address in each)
        member.load.members.remove(member)
        member.load = next((each for each in others if load_id and each.id == load_id), Load(load_id))
        for other in member.load.members:
            self.shares_load = other.siblings.shares_load = True
        member.load.members.append(member)
