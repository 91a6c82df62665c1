"""Pure functions that describe what will happen next to a member if the operator does nothing."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable

from quaestor_actors.actors.messages.view import AgentView, JobView, MemberView
from quaestor_actors.actors.problems import find_obstacle, is_withheld
from quaestor_actors.core.dependencies import parse_awaited_agent
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.states import DisplayState, MemberState
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.views.folding import extract_cause
from quaestor_actors.operations.views.problems import advise_failure, find_member_problems
from quaestor_actors.operations.views.text import MISSING
from quaestor_actors.util.signal_names import SIGNAL_NUMBERS

_SHOW_TENTHS_BELOW_S = 10.0
RECENT_FAILURE_S = 3600.0
"""The seconds for which a member is flagged after a failure, even if it is serving again."""

_SIGNAL_EFFECT_S = 60.0
"""The seconds after a signal within which the end of a process counts as its effect."""


def has_failed_recently(member: MemberView, now: float) -> bool:
    """Return whether a member has been restarted after a failure within the last hour."""
    if member.job is not None:
        # Its failure counts until a run succeeds, which may be tomorrow.
        return member.failed_at is not None
    is_back = member.state not in {MemberState.BACKING_OFF, MemberState.FAILED, MemberState.STOPPED}
    return is_back and member.failed_at is not None and now - member.failed_at < RECENT_FAILURE_S


def describe_reason(member: MemberView, agent: AgentView | None) -> str:
    if member.state == MemberState.PENDING and agent is not None and agent.waits_for:
        return f"waits for {', '.join(agent.waits_for)}"
    return member.ejection or member.reason


def describe_next_step(  # noqa: C901, PLR0911 - a table
    member: MemberView,
    agent: AgentView,
    now: float,
    *,
    host: str = "",
    format_time: Callable[[float], str] | None = None,
) -> str:
    """Return what happens next to a member if the operator does nothing, and when.

    `format_time` returns the words for a time. By default they say how soon it is.
    """
    format_time = format_time or (lambda at: _format_due(at - now))
    due = MISSING if member.deadline is None else format_time(member.deadline)
    match member.state:
        case MemberState.STOPPED | MemberState.SERVING if member.job is not None:
            return _describe_next_run(member.member, member.job, host, format_time)
        case MemberState.SERVING if member.ejected_at is not None:
            return "it gets a few calls from time to time, and its full share when they succeed"
        case DisplayState.UNKNOWN:
            return "unknown until its supervisor answers; a supervisor that hangs is replaced"
        case MemberState.PENDING:
            return _describe_pending(member, agent)
        case MemberState.STARTING:
            return f"restarted {due}, unless it serves by then"
        case MemberState.DEGRADED:
            return f"checked again {due}; replaced if it reaches `failureThreshold`"
        case MemberState.DRAINING if member.is_awaited:
            return "gets its stop signal when its callers have their answers"
        case MemberState.DRAINING:
            return f"gets its stop signal {due}, or earlier if it is idle"
        case MemberState.STOPPING:
            return f"killed {due}, unless it ends by then"
        case MemberState.BACKING_OFF:
            return f"next try {due}"
        case MemberState.DRAINED | MemberState.STOPPED | MemberState.FAILED:
            return _describe_inactive(member, host)
        case _:
            return _describe_recycling(member, format_time)


def describe_fatal_signal(member: str, reason: str, events: Iterable[Event]) -> str:
    """Return who sent the signal that caused a member's last failure, or "" if it was not `quaestor signal`.

    The member's name has no host. The events come with the newest first.
    """
    own = (each for each in events if each.subject == member)
    if (failure := next((each for each in own if each.failed), None)) is None:
        return ""
    for event in own:
        # What came before the start concerns an earlier process.
        if event.failed or event.after == MemberState.STARTING or failure.at - event.at > _SIGNAL_EFFECT_S:
            break
        name = event.reason.partition(" ")[0]
        if event.after == "signalled" and (number := SIGNAL_NUMBERS.get(name)):
            # A program may also handle the signal, and exit.
            ends = rf"killed by ({re.escape(name)}|signal {number})|exited with code (0|{128 + number})"
            if re.match(rf"({ends})\b", reason):
                return f"it ended after {event.reason} with `quaestor signal`; `stop` and `restart` cause no failure"
    return ""


def list_advice(
    member: MemberView, agent: AgentView, now: float, *, host: str = "", events: Iterable[Event] = ()
) -> list[str]:
    """Return advice for a member that is failing or has failed recently, or an empty list if it is healthy.

    `events` are the recent ones, newest first.
    """
    if member.state == MemberState.PENDING and agent.waits_for:
        others = dict.fromkeys(map(parse_awaited_agent, agent.waits_for))
        return [
            (
                f"see why {other} is not ready: "
                f"{format_advised_command('explain', append_host_to_member_name(other, host))}"
            )
            for other in others
        ]
    found = find_member_problems([member], [agent])
    if not found and (member.failed_at is None or now - member.failed_at >= RECENT_FAILURE_S):
        return []
    name = append_host_to_member_name(member.member, host)
    reason = found[0].reason if found else extract_cause(member.last_failure)
    fix = found[0].remedy if found else advise_failure(member.last_failure, agent.agent, is_on_trial=member.is_changed)
    if member.display_state == MemberState.SERVING and not is_withheld(member, agent):
        fix = f"it serves again. About its last failure: {fix}"
    lines = [describe_fatal_signal(member.member, reason, events) or fix]
    if member.incarnation:
        lines.append(f"see everything that it has written: {format_advised_command('logs', name)}")
    if member.is_excused:
        return lines
    if member.job is not None:
        lines.append(f"then run it again: {format_advised_command('run-now', name)}")
    elif member.state in {MemberState.FAILED, MemberState.STOPPED}:
        lines.append(f"then start it again: {format_advised_command('start', name)}")
    elif member.state == MemberState.BACKING_OFF:
        lines.append(f"it is tried again by itself; to do that at once: {format_advised_command('restart', name)}")
    return lines


def _describe_pending(member: MemberView, agent: AgentView) -> str:
    if agent.waits_for:
        return f"starts when its agent no longer waits for {', '.join(agent.waits_for)}"
    return "starts as soon as this changes" if find_obstacle(member, agent) else "starts when it is its turn"


def _describe_next_run(member: str, job: JobView, host: str, format_time: Callable[[float], str]) -> str:
    if job.is_due:
        return "another run, as soon as it can start"
    if job.paused:
        return (
            "nothing, until you resume its schedule: "
            f"{format_advised_command('start', append_host_to_member_name(member, host))}"
        )
    if job.next_at is None:
        return (
            f"nothing, until you run it: {format_advised_command('run-now', append_host_to_member_name(member, host))}"
        )
    return f"next run {format_time(job.next_at)}"


def _describe_inactive(member: MemberView, host: str) -> str:
    start = format_advised_command("start", append_host_to_member_name(member.member, host))
    if member.is_resting:
        return f"starts when calls wait; to start it now: {start}"
    if member.completed:
        return f"nothing, as its work is done; to run it again: {start}"
    if member.state != MemberState.DRAINED:
        return f"nothing, until you start it: {start}"
    first = "finishes its requests; then " if member.awaits_idle else ""
    return f"{first}nothing, until you put it back: {start}"


def _describe_recycling(member: MemberView, format_time: Callable[[float], str]) -> str:
    if member.due is not None:
        return f"replaced when it is its turn: {member.due}"
    if member.recycle_at is None:
        return "nothing"
    return f"replaced because of its age {format_time(member.recycle_at)}"


def _format_due(seconds: float) -> str:
    if seconds <= 0:
        return "now"
    return f"in {seconds:.1f}s" if seconds < _SHOW_TENTHS_BELOW_S else f"in {format_duration(seconds)}"
