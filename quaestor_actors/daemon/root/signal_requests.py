"""Passes an operator's signal on to the supervisors of the members, and merges their results into one reply.

Unlike other commands, a signal is never repeated for a supervisor's successor: the member may have got it already.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.signals import (
    SUPERVISOR_SIGNAL_TIMEOUT_S,
    SignalMembers,
    SignalReply,
    SignalRequest,
)
from quaestor_actors.core.member.signals import SignalOutcome, SignalResult
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.daemon.root.child_plans import format_supervisor_name
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.inquiries import ChildInquiries


def forward_signal(
    root: RootContext, inquiries: ChildInquiries[SignalReply], request: SignalRequest, sender: ActorAddress
) -> None:
    """Ask the supervisors to signal their members, and reply when they have."""
    running: dict[str, list[str]] = {}
    for member in request.members:
        if root.children.find_address(name := _find_supervisor_name(member)) is not None:
            running.setdefault(name, []).append(member)

    def reply(answers: Mapping[str, SignalReply]) -> None:
        known = {result.member: result for answer in answers.values() for result in answer.results}
        silent = running.keys() - answers.keys()
        results = tuple(known.get(member) or _explain_missing_result(member, silent) for member in request.members)
        root.send(sender, SignalReply(request_id=request.request_id, results=results))

    deadline = root.env.clock() + SUPERVISOR_SIGNAL_TIMEOUT_S
    for name, request_id in inquiries.begin(running, deadline, reply).items():
        part = replace(request, request_id=request_id, members=tuple(running[name]))
        root.children.send(name, SignalMembers(request=part, deadline=deadline))


def _find_supervisor_name(member: str) -> str:
    return format_supervisor_name(MemberName.parse(member).agent)


def _explain_missing_result(member: str, silent_supervisors: set[str]) -> SignalResult:
    if _find_supervisor_name(member) in silent_supervisors:
        reason = f"its supervisor does not answer within {SUPERVISOR_SIGNAL_TIMEOUT_S:g} s"
        return SignalResult(member=member, outcome=SignalOutcome.UNKNOWN, reason=reason)
    return SignalResult(member=member, outcome=SignalOutcome.NOT_SENT, reason="its supervisor does not run now")
