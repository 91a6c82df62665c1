"""Says when a member needs a new process for its loose calls: those that no client follows, and that no report shows.

Only the end of the process proves that the work has ended. The calls first get some time to finish.
"""

from __future__ import annotations

from quaestor_actors.core.balancing.calls import Slot
from quaestor_actors.core.balancing.members import Member
from quaestor_actors.core.balancing.slot import SlotEvent
from quaestor_actors.core.balancing.stuck_calls import name_calls

MIN_WAIT_S, MAX_WAIT_S = 1.0, 10.0
"""Within the first, a crash is known, and a client that has only lost its stream is back."""
MAX_OVERDUE_S = 60.0
"""Then a loose call loses its room, because its member may have no supervisor."""


def explain_replacement(member: Member, longest_s: float, now: float) -> str:
    """Return "" unless the member needs a new process now. `longest_s` is the work of the longest answered call."""
    if not member.is_offered or not (due := [each for each in member.loose if now >= _find_due(each, longest_s)]):
        return ""
    return f"it may still work on {name_calls(due)}, whose connection has ended; see cancelOnDisconnect"


def expire(member: Member, longest_s: float, now: float) -> None:
    for slot in [each for each in member.loose if now >= _find_due(each, longest_s) + MAX_OVERDUE_S]:
        member.move(slot, SlotEvent.MISSED, now)


def _find_due(slot: Slot, longest_s: float) -> float:
    wait_s = slot.since + 2 * longest_s - slot.left_at if longest_s else MAX_WAIT_S
    return slot.left_at + min(max(MIN_WAIT_S, wait_s), MAX_WAIT_S)
