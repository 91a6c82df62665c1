"""The clients of a pool and their calls, as the balancer knows them. Times are seconds of a monotonic clock."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from enum import Enum, auto

from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.balancing.ejection import FIRST_EJECTION_S, MAX_EJECTION_S, MIN_FAILURES_TO_EJECT
from quaestor_actors.core.balancing.timing import CLIENT_ARRIVAL_S
from quaestor_actors.util.backoff import grow_delay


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


_RESULTS = {
    Outcome.ANSWERED: CallResult.ANSWERED,
    Outcome.FAILED: CallResult.FAILED,
    Outcome.REFUSED: CallResult.REFUSED,
}


@dataclass(slots=True)
class _Failures:
    in_a_row: int = 0
    unconfirmed_since: float = math.inf
    avoided_until: float = -math.inf


@dataclass(slots=True, eq=False)
class Caller:
    """Whose turn it is. A client is one caller, unless it calls for others, as a gateway does."""

    calls: int = 0
    freed_at: float = -math.inf


@dataclass(slots=True, kw_only=True, eq=False)
class Client:
    network: str = ""
    """Ejection tells the failures of a member from those of one network."""
    name: str = ""
    sends_receipts: bool = False
    """Such a client also uses no grant that has lapsed, and says so if it has not used one."""
    calls: dict[int, Call] = field(default_factory=dict)
    callers: dict[str, Caller] = field(default_factory=dict)
    """Those that have calls."""
    silent_ticks: int = 0
    """Counted in ticks, so that a pause of the balancer itself is not taken for the client's."""
    is_stalled: bool = False
    """A grant has lapsed, and the client has sent nothing since. It gets no further one."""
    yields_until: float = -math.inf
    freed_at: float = -math.inf
    """When it has last given a slot back."""
    unreached: dict[str, float] = field(default_factory=dict)
    """The members to which it gets no connection, and until when its calls avoid them."""
    failures: dict[str, _Failures] = field(default_factory=dict)
    """By the members that have failed its last call there."""
    first_deadline: float = math.inf
    """None of its calls has an earlier one."""

    def add(self, call: Call) -> None:
        """Replace an earlier call of the same number."""
        self.callers.setdefault(call.caller_name, Caller()).calls += 1
        if (earlier := self.calls.get(call.number)) is not None:
            self._uncount(earlier)
        self.calls[call.number], self.first_deadline = call, min(self.first_deadline, call.deadline)

    def remove(self, call: Call) -> None:
        self._uncount(self.calls.pop(call.number))

    def _uncount(self, call: Call) -> None:
        (caller := self.callers[call.caller_name]).calls -= 1
        if not caller.calls:
            del self.callers[call.caller_name]

    def record_freed_slot(self, call: Call, now: float) -> None:
        self.freed_at = now
        if (caller := self.callers.get(call.caller_name)) is not None:
            caller.freed_at = now

    def record_answer(self, address: str, *, held_since: float) -> None:
        self.failures.pop(address, None)
        for failures in self.failures.values():
            if failures.unconfirmed_since <= held_since:
                failures.unconfirmed_since, failures.avoided_until = math.inf, -math.inf

    def record_failure(self, address: str, now: float) -> bool:
        """Return whether it is evidence against the member.

        A further one is that only if a later call was answered elsewhere. Until then, the calls may be what is bad.
        """
        failures = self.failures.setdefault(address, _Failures())
        is_evidence = math.isinf(failures.unconfirmed_since)
        failures.in_a_row, failures.unconfirmed_since = failures.in_a_row + 1, min(failures.unconfirmed_since, now)
        return is_evidence

    def try_others_first(self, address: str, now: float) -> None:
        """Avoid a member that has failed its last call there, until a later one is answered, or for a while."""
        if (failures := self.failures.get(address)) is not None and now >= failures.avoided_until:
            steps = max(0, failures.in_a_row - MIN_FAILURES_TO_EJECT)
            failures.avoided_until = now + grow_delay(FIRST_EJECTION_S, max_s=MAX_EJECTION_S, steps=steps)

    def forget_member(self, address: str) -> None:
        self.unreached.pop(address, None)
        self.failures.pop(address, None)

    def list_avoided(self, is_failing: Callable[[str], bool], now: float) -> set[str]:
        avoided = {at for at, failures in self.failures.items() if now < failures.avoided_until and is_failing(at)}
        return avoided.union(at for at, until in self.unreached.items() if now < until)

    def reaches_any(self, addresses: Iterable[str], now: float) -> bool:
        return any(now >= self.unreached.get(each, now) for each in addresses)

    def list_overdue(self, now: float) -> list[Call]:
        if now <= self.first_deadline:
            return []
        self.first_deadline = min((each.deadline for each in self.calls.values()), default=math.inf)
        return [each for each in self.calls.values() if now > each.ends_at]


@dataclass(slots=True, kw_only=True, eq=False)
class Call:
    """A call that waits for a slot, holds one, or has held one that has lapsed."""

    client: Client
    number: int
    began_at: float
    """When its client was asked to make it. A call that comes back keeps its place by this."""
    place: float | None = None
    """Among its client's calls. It is exact, while `began_at` has the delay of a message."""
    deadline: float = math.inf
    caller_name: str = ""
    method: str = ""
    id: str = ""
    size: int | None = None
    is_background: bool = False
    avoided: Collection[str] = ()
    avoids_until: float = -math.inf
    address: str | None = None
    """None while it waits."""
    held_since: float = 0.0
    worked_s: float = 0.0
    """What it has spent at members before that: in earlier tries, or under another balancer."""
    arrivals: int = 0
    """Those of its pool when it got its slot."""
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

    def infer_result(self, outcome: Outcome, *, has_expired: bool) -> CallResult:
        """Return the result of a call whose client does not name one."""
        if outcome in _RESULTS:
            return _RESULTS[outcome]
        if not has_expired:
            return CallResult.CANCELLED
        has_run = self.address is not None and outcome is Outcome.ABANDONED
        return CallResult.EXPIRED_RUNNING if has_run else CallResult.EXPIRED_WAITING

    def measure_work_s(self, now: float) -> float:
        return self.worked_s + (0.0 if self.address is None else now - self.held_since)

    def drop_avoided(self, addresses: set[str], now: float) -> set[str]:
        """Return the others, or all if there is no other."""
        if self.avoided and now < self.avoids_until:
            return addresses.difference(self.avoided) or addresses
        return addresses
