"""What happens next to a member if the operator does nothing, and when: pure functions."""

from __future__ import annotations

from collections.abc import Callable

from quaestor_actors.actors.messages.view import AgentView, JobView, MemberView
from quaestor_actors.core.diagnosis.remedies import remedy
from quaestor_actors.core.hosts.selector import on_host
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.views.folding import cause
from quaestor_actors.operations.views.text import NOTHING, age
from quaestor_actors.operations.views.troubles import lacking, troubles_of

_TENTHS_BELOW_S = 10.0
LATELY_S = 3600.0
"""A member that has failed within this time is marked, although it may serve again."""


def why(one: MemberView, agent: AgentView | None) -> str:
    """Return the reason of a member's state for people; one that waits for other agents says so."""
    if one.state == "pending" and agent is not None and agent.waits_for:
        return f"waits for {', '.join(agent.waits_for)}"
    return one.ejection or one.reason


def what_next(  # noqa: C901, PLR0911 - a table
    one: MemberView, agent: AgentView, now: float, *, host: str = "", when: Callable[[float], str] | None = None
) -> str:
    """Return what happens next to a member if the operator does nothing, and when.

    Args:
        one: the member.
        agent: its agent.
        now: seconds since the epoch.
        host: of the member, if the cluster has several hosts.
        when: returns the words for a time; None: they say how soon it is.
    """
    when = when or (lambda at: _due_in(at - now))
    due = NOTHING if one.deadline is None else when(one.deadline)
    match one.state:
        case "stopped" | "serving" if one.job is not None:
            return _next_run(one.member, one.job, host, when)
        case "serving" if one.ejected_at is not None:
            return "it gets a few calls from time to time, and its full share when they succeed"
        case "unknown":
            return "known again when its supervisor answers; one that hangs is replaced"
        case "pending":
            return _pending(one, agent)
        case "starting":
            return f"stopped and started again {due} if it does not serve before"
        case "degraded":
            return f"checked again {due}; replaced if that fails often enough"
        case "draining":
            return f"asked to end {due} or as soon as no request is running"
        case "stopping":
            return f"killed {due} if it has not ended before"
        case "backing_off":
            return f"next try {due}"
        case "drained" | "stopped" | "failed":
            return _at_rest(one, host)
        case _:
            return _recycling(one, when)


def advice(one: MemberView, agent: AgentView, now: float, *, host: str = "") -> list[str]:
    """Return what the operator can do about a member that fails, or has failed lately; empty if it is well."""
    if one.state == "pending" and agent.waits_for:
        others = dict.fromkeys(each.partition(" ")[0] for each in agent.waits_for)
        return [f"see why {other} is not ready: {quaestor('explain', on_host(other, host))}" for other in others]
    found = troubles_of([one], [agent])
    if not found and (one.failed_at is None or now - one.failed_at >= LATELY_S):
        return []
    name = on_host(one.member, host)
    known = remedy(found[0].why if found else cause(one.last_failure), agent.agent)
    lines = [f"it serves again; if it fails once more: {known}" if one.shown_state == "serving" else known]
    if one.incarnation:
        lines.append(f"see everything that it has written: {quaestor('logs', name)}")
    if one.job is not None:
        lines.append(f"then run it again: {quaestor('run-now', name)}")
    elif one.state in {"failed", "stopped"}:
        lines.append(f"then start it again: {quaestor('start', name)}")
    elif one.state == "backing_off":
        lines.append(f"it is tried again by itself; to do that at once: {quaestor('restart', name)}")
    return lines


def _pending(one: MemberView, agent: AgentView) -> str:
    if agent.waits_for:
        return f"starts when its agent no longer waits for {', '.join(agent.waits_for)}"
    return "starts as soon as this changes" if lacking(one, agent) else "starts when it is its turn"


def _next_run(member: str, job: JobView, host: str, when: Callable[[float], str]) -> str:
    if job.is_due:
        return "another run, as soon as it can start"
    if job.paused:
        return f"nothing, until you resume its schedule: {quaestor('start', on_host(member, host))}"
    if job.next_at is None:
        return f"nothing, until you run it: {quaestor('run-now', on_host(member, host))}"
    return f"next run {when(job.next_at)}"


def _at_rest(one: MemberView, host: str) -> str:
    start = quaestor("start", on_host(one.member, host))
    if one.completed:
        return f"nothing, as its work is done; to run it again: {start}"
    if one.state != "drained":
        return f"nothing, until you start it: {start}"
    first = "finishes its requests; then " if one.awaits_idle else ""
    return f"{first}nothing, until you put it back: {start}"


def _recycling(one: MemberView, when: Callable[[float], str]) -> str:
    if one.due is not None:
        return f"replaced as soon as it is idle: {one.due}"
    if one.recycle_at is None:
        return "nothing"
    return f"replaced because of its age {when(one.recycle_at)}, as soon as it is idle"


def _due_in(seconds: float) -> str:
    if seconds <= 0:
        return "now"
    return f"in {seconds:.1f}s" if seconds < _TENTHS_BELOW_S else f"in {age(seconds)}"
