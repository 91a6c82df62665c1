"""Finds the calls that have run at a member for too long, from the age of its slots and from what it reports.

The caller has usually left by then. A member with load reports shows that it still works, or is silent because the
call holds its GIL. Any other shows only such a silence, or that its later calls time out, too.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from operator import attrgetter
from typing import NamedTuple

from quaestor_actors.core.balancing.calls import Slot
from quaestor_actors.core.balancing.members import CRASH_SPAN_S, SLOW_EXIT_S, Member
from quaestor_actors.core.balancing.slot import HELD, SlotState
from quaestor_actors.core.balancing.timing import TICK_S
from quaestor_actors.util.printable import make_printable

REPORT_WAIT_S = 0.5
"""A member that is asked about a late call, and says nothing for so long, is taken to work on it."""
CRASH_NEWS_S = 2.0
"""Within so long after a crash, the supervisor has asked which calls the process held."""
MAX_NAMED_CALLS = 3


class Verdict(NamedTuple):
    reason: str = ""
    """Empty unless a call has overrun."""
    slots: Sequence[Slot] = ()
    """Those whose calls may be the cause."""
    next_s: float = 0.0
    """Until one may have overrun. With 0, the member should report now."""


def find_overrun(member: Member, limit_s: float, now: float) -> Verdict:
    if (first := _find_unanswered(member, limit_s, now)) is not None:
        reason = f"{_name_method(first.call.method)} and all later ones have had no answer for {_name_limit(limit_s)}"
        return Verdict(reason, [first])
    # Without new reports, nothing shows the end of a call that was given up.
    slots = [*member.held, *(member.given_up if member.is_reporting else ())]
    began_at = min([now, _find_reported_start(member), *(each.since for each in slots)])
    if (left_s := began_at + limit_s - now) > 0:
        return Verdict(next_s=left_s)

    late = [each for each in slots if now >= each.since + limit_s]
    method, reported_s = member.load.oldest or ("", 0.0)
    if reported_s >= limit_s and member.is_offered:
        return blame(member, late, limit_s, method=method)
    if running := [each for each in late if _is_running(member, each, each.since + limit_s, now)]:
        # The last report may name an earlier call, which has ended.
        return blame(member, running, limit_s, method="" if running[0].call.method else method)
    return Verdict()


def blame(member: Member, late: Sequence[Slot], limit_s: float, *, method: str = "") -> Verdict:
    """Unless the member has named the method, any late call that has begun may be the one that holds up the others."""
    late = [each for each in _list_begun(member) if each in late or each.state not in HELD]
    methods = make_printable(method) or " or ".join(
        dict.fromkeys(each.call.method for each in late if each.call.method)
    )
    return Verdict(f"{_name_method(methods)} has run for {_name_limit(limit_s)}", late)


def _list_begun(member: Member) -> list[Slot]:
    """Return the slots whose calls a member works on, the oldest first. Further ones may only wait there."""
    given_up = member.given_up if member.has_reports else _list_unanswered(member)
    slots, room = sorted([*member.held, *given_up], key=attrgetter("since")), member.offer.capacity
    if not member.has_reports and not given_up:
        return slots
    if slots and slots[0].since > _find_reported_start(member) + REPORT_WAIT_S:
        # The member reports an older call, which holds no slot.
        room -= 1
    return slots[: max(0, room)]


def list_crashed(member: Member, now: float) -> list[Slot]:
    """Return the slots that a member had when its process ended, a moment ago."""
    # A call that has since run for a while shows that the process has outlived a failure.
    alive_at = max((each.since for each in member.held if now > each.since + 2 * TICK_S), default=-math.inf)
    recent = (each for each in member.failed if now < each.left_at + (SLOW_EXIT_S if each.is_cut else CRASH_NEWS_S))
    failed = [each for each in recent if each.left_at > alive_at]
    return [*(member.given_up if member.has_reports else _list_unanswered(member)), *failed, *member.held]


def select_suspects(crashed: Sequence[Slot], now: float) -> Sequence[Slot]:
    """Return those of a crash's slots whose calls ran at that moment, or else those that it had just failed."""
    ends = {
        each: each.left_at if each.is_cut else now
        for each in crashed
        if each.is_cut or each.state is not SlotState.FREE
    }
    last_at = max(ends.values(), default=now)
    ends = {slot: at for slot, at in ends.items() if at > last_at - CRASH_SPAN_S}
    return [each for each in ends if each.since < min(ends.values())] or crashed


def name_calls(slots: Sequence[Slot]) -> str:
    calls = [each.call for each in slots[:MAX_NAMED_CALLS]]
    names = ", ".join(f"{each.method or 'a call'} from {each.caller.name} (id {each.id})" for each in calls)
    return names if len(calls) == len(slots) else f"{names} and {len(slots) - len(calls)} more"


def has_running(member: Member, limit_s: float | None, now: float) -> bool:
    return _has_time_left(member.held, limit_s, now)


def has_callers(member: Member, limit_s: float | None, now: float) -> bool:
    return _has_time_left([each for each in member.held if each.has_caller], limit_s, now)


def may_finish_given_up(member: Member, limit_s: float | None, now: float) -> bool:
    """Return whether a member may still work on a call whose caller has left, and which is within its limit."""
    return _has_time_left(member.load.list_given_up(), limit_s, now)


def has_calls(member: Member) -> bool:
    """Return whether calls hold slots of a member, or all that it reports are calls that were given up."""
    return bool(member.held) or 0 < member.load.unheld <= len(member.load.list_given_up())


def _has_time_left(slots: Sequence[Slot], limit_s: float | None, now: float) -> bool:
    return any(now < each.since + (limit_s or math.inf) for each in slots)


def _list_unanswered(member: Member) -> list[Slot]:
    """Return the slots that were given up since the member's last response."""
    return [each for each in member.given_up if each.left_at > member.load.responded_at]


def _find_unanswered(member: Member, limit_s: float, now: float) -> Slot | None:
    """Return the slot that was given up at a member without load reports, if nothing has been answered since."""
    if member.has_reports or not (slots := _list_unanswered(member)):
        return None
    deadlines = [each.call.deadline for each in slots if each.call.has_expired(each.left_at)]
    if member.offer.is_silent and not member.held:
        until = now
    elif len(deadlines) > 1:
        until = deadlines[-1]
    else:
        return None
    return slots[0] if until > slots[0].since + limit_s else None


def _find_reported_start(member: Member) -> float:
    """Return when the oldest call began that a member has reported, or infinity."""
    load = member.load
    if load.oldest is None or load.reported_at is None or not member.is_offered:
        return math.inf
    _, seconds = load.oldest
    return load.reported_at - seconds if seconds or load.reported_calls else math.inf


def _is_running(member: Member, slot: Slot, due_at: float, now: float) -> bool:
    """Return whether a call was still at its member when its time was up."""
    load = member.load
    if load.oldest is not None and member.is_offered:
        # Its last report knows no such call. The call may have waited there, or the report may be old.
        return now >= load.polled_at + REPORT_WAIT_S
    # A client that hangs would not have told of its end.
    return slot.state not in HELD or now - slot.call.client.silent_s - TICK_S >= due_at


def _name_method(method: str) -> str:
    return f"a call of {method[:200]}" if method else "a call"


def _name_limit(limit_s: float) -> str:
    return f"longer than maxCallSeconds ({limit_s:g} s)"
