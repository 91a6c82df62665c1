"""Finds the calls that have run at a member for too long, from its slots and from what it reports.

The caller has usually left by then. A member with load reports shows that it still works, or is silent because the
call holds its GIL. Any other shows only such a silence, or that its later calls time out, too.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from operator import attrgetter
from typing import NamedTuple

from quaestor_actors.core.balancing.calls import Call
from quaestor_actors.core.balancing.pool import Member
from quaestor_actors.core.balancing.timing import TICK_S

REPORT_WAIT_S = 0.5
"""A member that is asked about a late call, and says nothing for so long, is taken to work on it."""


class Verdict(NamedTuple):
    reason: str = ""
    """Empty unless a call has overrun."""
    calls: tuple[Call, ...] = ()
    """Those that must not be repeated."""
    next_s: float = 0.0
    """Until one may have. With 0, the member should report now."""


def find_overrun(member: Member, limit_s: float, now: float) -> Verdict:
    if (first := _find_unanswered(member, limit_s, now)) is not None:
        return Verdict(f"{_name(first.method)} and all later ones have had no answer for {_name_limit(limit_s)}")
    # Without new reports, nothing shows the end of a call that was given up.
    calls = [*member.held, *(member.load.given_up if member.share is not None else ())]
    began_at = min([now, _find_reported_start(member), *(each.held_since for each in calls)])
    if (left_s := began_at + limit_s - now) > 0:
        return Verdict(next_s=left_s)

    late = sorted((each for each in calls if now >= each.held_since + limit_s), key=attrgetter("held_since"))
    method, reported_s = member.load.oldest or ("", 0.0)
    if reported_s >= limit_s and member.share is not None:
        return blame(member, late, limit_s, method=method)
    if running := [each for each in late if _is_running(member, each, each.held_since + limit_s, now)]:
        # The last report may name an earlier call, which has ended.
        return blame(member, running, limit_s, method="" if running[0].method else method)
    return Verdict()


def blame(member: Member, late: Sequence[Call], limit_s: float, *, method: str = "") -> Verdict:
    """Unless the member has named the method, any of the late calls may be the one that holds up the others."""
    methods = method or " or ".join(dict.fromkeys(each.method for each in late if each.method))
    # They may also have waited behind an earlier call, which only a member that counts its calls would show.
    have_run = member.first_left is None or member.load.counts_calls
    calls = tuple(each for each in late if have_run and each in member.held)
    return Verdict(f"{_name(methods)} has run for {_name_limit(limit_s)}", calls)


def has_callers(member: Member, limit_s: float | None, now: float) -> bool:
    return _has_time_left(member.held, limit_s, now)


def may_finish_given_up(member: Member, limit_s: float | None, now: float) -> bool:
    """Return whether a member may still work on a call whose caller has left, and which is within its limit."""
    if member.load.reported_at is None and member.last_left is not None:
        return _has_time_left([member.last_left], limit_s, now)
    return _has_time_left(member.load.given_up, limit_s, now)


def has_calls(member: Member) -> bool:
    """Return whether calls hold slots of a member, or all that it reports are calls that were given up."""
    return bool(member.held) or 0 < member.load.calls_without_slot <= len(member.load.given_up)


def _has_time_left(calls: Sequence[Call], limit_s: float | None, now: float) -> bool:
    return any(now < each.held_since + (limit_s or math.inf) for each in calls)


def _find_unanswered(member: Member, limit_s: float, now: float) -> Call | None:
    """Return the call that was given up at a member without load reports, if nothing has been answered since."""
    if (first := member.first_left) is None or member.load.reported_at is not None:
        return None
    if member.is_silent and not member.held:
        until = now
    elif len(member.timeouts) > 1:
        until = member.timeouts[-1].deadline
    else:
        return None
    return first if until > first.held_since + limit_s else None


def _find_reported_start(member: Member) -> float:
    """Return when the oldest call began that a member has reported, or infinity."""
    load = member.load
    if load.oldest is None or load.reported_at is None or member.share is None:
        return math.inf
    _, seconds = load.oldest
    return load.reported_at - seconds if seconds or load.reported_calls else math.inf


def _is_running(member: Member, call: Call, due_at: float, now: float) -> bool:
    """Return whether a call was still at its member when its time was up."""
    load = member.load
    if load.oldest is not None and member.share is not None:
        # Its last report knows no such call. The call may have waited there, or the report may be old.
        return now >= load.polled_at + REPORT_WAIT_S
    # A client that hangs would not have told of its end.
    return call not in member.held or now - (call.client.silent_ticks + 1) * TICK_S >= due_at


def _name(method: str) -> str:
    return f"a call of {method[:200]}" if method else "a call"


def _name_limit(limit_s: float) -> str:
    return f"longer than maxCallSeconds ({limit_s:g} s)"
