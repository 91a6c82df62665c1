"""What a client knows of one try in a queue."""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import dataclass

from quaestor_actors.client.choice import Member
from quaestor_actors.client.retries import CallTries
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.client.waiting import Wake
from quaestor_actors.core.balancing.turn import Turn

PATIENCE_S = 3.0
"""Without a balancer, a call waits so long for a free member, or for a quarter of its timeout.

Then a process that has no running call sends one to a member's gate. Otherwise the process that frees a slot would
always take it.
"""


@dataclass(slots=True, eq=False)
class Ticket:
    """A try's place in the queue, and then its slot."""

    tries: CallTries
    turn: Turn
    deadline: float
    avoided: Collection[ServiceLocation]
    is_waiting: bool = False
    wake: Wake | None = None
    refusal: str = ""
    is_bad_input: bool = False
    """Its input is the cause of the refusal."""
    is_cut: bool = False
    """A gateway's connection to its member has broken."""
    is_unavailable: bool = False
    """Its member has answered with status 503."""
    member: Member | None = None
    """Where the call has its slot. The picker counts it from then on."""
    lapses_at: float = math.inf
    wants_receipt: bool = False
    may_cancel: bool = False
    """Whether the queue sees the end of the member's work without this client."""
    is_left: bool = False
    """Nobody waits for the call any more."""
    is_late: bool = False
    """That is because of its deadline."""
    has_receipt: bool = False
    """Its own, or that of the call from which it has its slot. A gateway's call counts as having one."""
    pass_on_s: float = 0.0
    """Not 0: its slot may go to the next call, which has so long to use it."""
    unproven_s: float = math.inf
    """For how long its member has been offered, if that has not yet answered such a request of a gateway."""
    used_at: float | None = None
    overrun: str = ""
    """Why its member is being ended, if that is because of this call."""

    @property
    def number(self) -> int:
        return self.turn.number

    @property
    def patience_s(self) -> float:
        return min(PATIENCE_S, (self.deadline - self.tries.began_at) / 4)

    def measure_work_s(self, now: float) -> float:
        return self.tries.worked_s + (0.0 if self.used_at is None else now - self.used_at)
