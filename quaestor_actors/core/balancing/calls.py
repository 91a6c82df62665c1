"""The clients, callers and calls of a pool, and the slots of these. Times are seconds of a monotonic clock.

A *client* is one stream to the balancer. It can hang, owe receipts, and fail to reach members. A *caller* is whom a
call is for. It has turns and failures. Most clients are their own caller, and a gateway has many.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from weakref import WeakValueDictionary

from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.distance import Distance
from quaestor_actors.core.balancing.ejection import FIRST_EJECTION_S, MAX_EJECTION_S, MIN_FAILURES_TO_EJECT
from quaestor_actors.core.balancing.kinds import Kind
from quaestor_actors.core.balancing.slot import SlotState
from quaestor_actors.core.balancing.timing import CLIENT_ARRIVAL_S, TICK_S
from quaestor_actors.core.balancing.turn import Turn
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.recent_durations import RecentDurations
from quaestor_actors.util.recently_used import RecentlyUsed

MAX_IDLE_CALLERS = 1_000
YIELD_FACTOR = 10
"""A client that has left a slot unused lets others go first, until the pool has worked so many times as much."""
MAX_YIELD_S = 3.0


@dataclass(slots=True)
class _Detour:
    """A member has failed a caller's last call there."""

    failed_at: float
    until: float = -math.inf
    failures: int = 1


@dataclass(slots=True, eq=False, weakref_slot=True)
class Caller:
    name: str = ""
    calls: int = 0
    held: int = 0
    """The slots of those calls."""
    freed_at: float = -math.inf
    """When it has last given a slot back."""
    answered_at: float = -math.inf
    peak: tuple[int, float] = 0, -math.inf
    """The most calls that it has lately had when one was answered, and that time."""
    durations: RecentDurations = field(default_factory=RecentDurations)
    used_s: float = 0.0
    """The work of its recent calls as of `used_at`. `waiting.py` lets it fade."""
    used_at: float = -math.inf
    _detours: dict[str, _Detour] = field(default_factory=dict)
    """By address."""

    def record_failure(self, address: str, now: float) -> None:
        if (detour := self._detours.get(address)) is None:
            self._detours[address] = _Detour(now)
        else:
            detour.failed_at, detour.failures = min(detour.failed_at, now), detour.failures + 1

    def record_answer(self, address: str, *, sent_at: float) -> None:
        """A call that was sent after a failure ends the detour, so that the member is tried again."""
        self._detours.pop(address, None)
        for detour in self._detours.values():
            if detour.failed_at <= sent_at:
                detour.failed_at = math.inf
                detour.until = -math.inf

    def try_others_first(self, address: str, now: float) -> None:
        """Begin a detour around a member, if that has failed the caller's last call there."""
        if (detour := self._detours.get(address)) is not None and now >= detour.until:
            steps = max(0, detour.failures - MIN_FAILURES_TO_EJECT)
            detour.until = now + grow_delay(FIRST_EJECTION_S, max_s=MAX_EJECTION_S, steps=steps)

    def count_failures(self, address: str) -> int:
        return self._detours[address].failures if address in self._detours else 0

    def avoids(self, address: str, now: float) -> bool:
        return address in self._detours and now < self._detours[address].until

    def forget_member(self, address: str) -> None:
        self._detours.pop(address, None)


class Callers:
    """Those for whom gateways call. Each is known while it has calls, and then until many others have come."""

    def __init__(self) -> None:
        self.by_name = WeakValueDictionary[str, Caller]()
        self._recent = RecentlyUsed[str, Caller](MAX_IDLE_CALLERS)

    def find(self, name: str) -> Caller:
        return self._recent.use(name, lambda: self.by_name.setdefault(name, Caller(name)))


@dataclass(slots=True, kw_only=True, eq=False)
class Client:
    caller: Caller = field(default_factory=Caller)
    """For the calls that name no other."""
    network: str = ""
    """Ejection tells the failures of a member from those of one network."""
    sends_receipts: bool = False
    """Such a client also uses no grant that has lapsed, and says so if it has not used one."""
    calls: dict[int, Call] = field(default_factory=dict)
    """By their numbers."""
    silent_ticks: int = 0
    """Counted in ticks, so that a pause of the balancer itself is not taken for the client's."""
    is_stalled: bool = False
    """It has lost a slot, and has sent nothing since. It gets no further one."""
    yields_until: float = -math.inf
    distance: Distance = field(default_factory=Distance)
    unreached: dict[str, float] = field(default_factory=dict)
    """The members to which it gets no connection, and until when its calls avoid them."""
    _first_deadline: float = math.inf
    """None of its calls has an earlier one."""

    def add(self, call: Call) -> None:
        call.caller.calls += 1
        self.calls[call.number], self._first_deadline = call, min(self._first_deadline, call.deadline)

    def remove(self, call: Call) -> None:
        call.caller.calls -= 1
        del self.calls[call.number]

    @property
    def silent_s(self) -> float:
        return self.silent_ticks * TICK_S

    def charge(self, slot: Slot, *, all_slots: int, now: float) -> None:
        """Let the client yield for the time that it has left a slot idle, as far as that is known."""
        idle_s = min(now - slot.since, slot.grant_s + 2 * TICK_S)
        yield_s = YIELD_FACTOR * idle_s / all_slots
        self.yields_until = min(max(self.yields_until, now) + yield_s, now + MAX_YIELD_S)

    def reaches(self, address: str, now: float) -> bool:
        return now >= self.unreached.get(address, now)

    def reaches_any(self, addresses: Iterable[str], now: float) -> bool:
        return any(self.reaches(each, now) for each in addresses)

    def list_overdue(self, now: float) -> list[Call]:
        if now <= self._first_deadline:
            return []
        mortal = [each for each in self.calls.values() if each.slot is None or each.slot.may_cancel]
        self._first_deadline = min((each.deadline for each in mortal), default=math.inf)
        return [each for each in mortal if now > each.ends_at]


@dataclass(slots=True, kw_only=True, eq=False)
class Call:
    """One try of a call. The client states it anew for the next try, and for another balancer."""

    client: Client
    caller: Caller
    number: int
    """The client's own."""
    id: str = ""
    method: str = ""
    size: int | None = None
    input: bytes = b""
    """The digest of its request, or empty if that is unknown."""
    began_at: float
    """When its client was asked to make it. A call that comes back keeps its turn by this."""
    deadline: float = math.inf
    patience_s: float = math.inf
    """How long a gateway's caller has said that it waits."""
    max_wait_s: float = math.inf
    """How long its client lets it wait, if its work has no deadline."""
    is_stored: bool = False
    """A gateway has accepted it for good, and its caller cannot leave."""
    left_s: float = math.inf
    """The age at which a gateway's caller has left without an answer."""
    place: Turn
    """Among the calls of its client. It is exact, while `began_at` has the delay of a message."""
    avoided: Collection[str] = ()
    """The members at which earlier tries have failed."""
    avoids_until: float = -math.inf
    earlier_tries: int = 0
    worked_s: float = 0.0
    """What the earlier tries have spent at members."""
    kinds: tuple[Kind, ...] = ()
    """All calls of the service, and then those of its method."""
    entry: int = 0
    """Numbers the calls of a pool as they begin to wait."""
    delay_s: float = 0.0
    """By so much it is due later than it was made, until `hurries_at`. `shortest_first.py` sets both."""
    hurries_at: float = math.inf
    slot: Slot | None = None
    """None while it waits."""

    @property
    def due_at(self) -> float:
        return self.began_at + self.delay_s

    @property
    def is_background(self) -> bool:
        return self.place.is_background

    @property
    def is_proxied(self) -> bool:
        """Whether a gateway makes it for another caller."""
        return self.caller is not self.client.caller

    @property
    def may_leave(self) -> bool:
        """Whether its caller waits at a gateway, for a time that only its leaving shows."""
        return self.is_proxied and not self.is_stored

    @property
    def http_method(self) -> str:
        return self.method.partition(" ")[0]

    @property
    def telling_kind(self) -> Kind:
        """The kind whose answers show that calls like this one work. One that never had any shows nothing."""
        return self.kinds[-1] if self.kinds[-1].releases else self.kinds[0]

    @property
    def timeout_s(self) -> float:
        return self.deadline - self.began_at

    @property
    def ends_at(self) -> float:
        """When the pool ends the call by itself. At a member, the client has a moment to say how it has ended."""
        return self.deadline if self.slot is None else self.deadline + CLIENT_ARRIVAL_S

    def has_expired(self, now: float) -> bool:
        return now >= self.deadline - TICK_S

    def name_end(self, *, may_be_sent: bool = True, now: float) -> End:
        """Return the end of a call of which the pool knows only that nobody waits for it any more."""
        if self.slot is not None and may_be_sent:
            return End.EXPIRED_RUNNING if self.has_expired(now) else End.CANCELLED
        return End.EXPIRED_WAITING if self.has_expired(now) else End.WITHDRAWN


@dataclass(slots=True, eq=False)
class Slot:
    """`slot.py` has its life."""

    call: Call
    address: str
    """That of its member."""
    state: SlotState
    since: float
    grant_s: float = CLIENT_ARRIVAL_S
    """The time that its client has to use it."""
    way_s: float = 0.0
    """The part of that which a far client needs at least."""
    wants_receipt: bool = False
    may_cancel: bool = True
    """Otherwise its client follows the call until the member is done, also beyond its deadline."""
    has_caller: bool = True
    is_claimed: bool = False
    """The call ran before the pool knew of it. Its duration says little, because it may have waited at the member."""
    arrivals: tuple[int, ...] = ()
    """Those of each of the call's kinds when the slot began, for `pace.py`."""
    left_at: float = math.inf
    """When its call ceased to hold it."""
    is_abandoned: bool = False
    """Its caller has left before any answer."""
    is_cut: bool = False
    """Its connection has broken, and no supervisor has said why."""
    is_overdue: bool = False
    """It has run much longer than any call that was answered."""
    is_repeated: bool = False
    """A call with the same input has come after it was abandoned."""
    is_alone: bool = False
    """Its member gets no other call meanwhile."""
    death: Death | None = None
    """That of which it is a suspect."""

    @property
    def lapses_at(self) -> float:
        """By then, the client must have sent the call."""
        return self.since + self.grant_s


@dataclass(slots=True, kw_only=True, eq=False)
class Death:
    """A process has crashed, or is ended because it hangs."""

    at: float
    release: str
    room: int
    """The slots that the pool lacks until `is_replaced`."""
    has_hung: bool
    was_killed: bool
    """By a signal that another process may have sent."""
    had_worked: bool
    """The process has answered calls like those that it held."""
    suspects: list[Slot]
    """The tries that it held, without those whose input has been answered."""
    held: str = ""
    """Names the calls that it held, for its supervisor."""
    ended_at: float | None = None
    """By the clock of its supervisor, which names it so."""
    is_in_round: bool = False
    """Processes with other calls, or none, were killed at about the same time."""
    is_replaced: bool = False
    is_explained: bool = False
    """Its input or its caller has ended processes of another release, too."""
    is_forgiven: bool = False

    def has_only(self, digest: bytes) -> bool:
        """Return whether no other input is suspected."""
        return all(each.call.input == digest for each in self.suspects)
