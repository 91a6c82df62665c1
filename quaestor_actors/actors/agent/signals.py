"""Sends an operator's signal to the main processes of one agent's members, and records it as an event."""

from __future__ import annotations

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.messages.operator import SignalMembers, SignalReply
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.member.signals import (
    SignalOutcome,
    SignalResult,
    describe_other_process,
    explain_signal_refusal,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.signal_names import SIGNAL_NUMBERS


def signal_members(agent: AgentContext, message: SignalMembers) -> None:
    request, results, events = message.request, [], []
    is_job, is_late = agent.plan.spec.job is not None, agent.env.clock() >= message.deadline
    for name in request.members:
        member = agent.state.members.get(name)
        if member is None or is_late:
            refusal = "its supervisor got the request too late" if is_late else "it was removed"
        else:
            refusal = explain_signal_refusal(member, is_job=is_job) or _send(agent, member.process, request.signal)
        if member is None or refusal:
            results.append(SignalResult(member=name, outcome=SignalOutcome.NOT_SENT, reason=refusal))
            continue
        remark = describe_other_process(member, agent.state.successors.get(name))
        results.append(SignalResult(member=name, outcome=SignalOutcome.SENT, pid=member.pid, reason=remark))
        events.append(
            Event(
                at=agent.events.now,
                kind=EventKind.MEMBER,
                subject=name,
                before=None,
                after="signalled",
                reason=f"{request.signal} sent by {request.by}",
                pid=member.pid,
                incarnation=member.incarnation,
            )
        )
    agent.events.write(events)
    agent.send(agent.parent, SignalReply(request_id=request.request_id, results=tuple(results)))


def _send(agent: AgentContext, process: ProcessId | None, name: str) -> str:
    """Send a signal through a pidfd, which cannot reach a later owner of the pid; return why not, or nothing."""
    if name not in SIGNAL_NUMBERS:
        return f"its host has no {name}"
    processes = agent.env.processes
    if process is None or (watched := processes.watch(process)) is None:
        return "its process has just ended"
    try:
        processes.kill(watched, SIGNAL_NUMBERS[name])
    except PermissionError:
        return f"the cluster's user may not signal pid {process.pid}"
    finally:
        processes.forget(watched)
    return ""
