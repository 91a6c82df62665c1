"""Passes an operator's signal on to the supervisors of the members, and merges their results into one reply.

Unlike other commands, a signal is never repeated for a supervisor's successor: the member may have got it already.
"""

from __future__ import annotations

from dataclasses import replace

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.signals import (
    SUPERVISOR_SIGNAL_TIMEOUT_S,
    SignalMembers,
    SignalReply,
    SignalRequest,
)
from quaestor_actors.core.hosts import inquiry
from quaestor_actors.core.hosts.inquiry import MultiHostRequest
from quaestor_actors.core.member.signals import SignalOutcome, SignalResult
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.daemon.root.child_plans import format_supervisor_name
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class _PendingSignal:
    request: SignalRequest
    reply_to: ActorAddress
    supervisor_answers: MultiHostRequest


class SignalRouter:
    """Asks supervisors to signal their members."""

    def __init__(self, root: RootContext) -> None:
        self._root = root
        self._pending_requests: dict[str, _PendingSignal] = {}
        self._last_request_number = 0

    def handle_request_or_reply(self, message: SignalRequest | SignalReply, sender: ActorAddress) -> None:
        """Forward an operator's request to the supervisors, or record a supervisor's answer."""
        if isinstance(message, SignalRequest):
            self._forward_request(message, sender)
        else:
            number, _, name = message.request_id.partition(" ")
            if (pending := self._pending_requests.get(number)) is not None:
                answers = inquiry.add_answer(pending.supervisor_answers, name, message)
                self._pending_requests[number] = replace(pending, supervisor_answers=answers)
        self._reply_if_finished()

    def _reply_if_finished(self) -> None:
        """Reply to the requests that have all their answers, or have timed out."""
        now = self._root.env.clock()
        for number, pending in list(self._pending_requests.items()):
            if pending.supervisor_answers.is_finished(now):
                del self._pending_requests[number]
                self._root.send(pending.reply_to, _merge_results(pending))
        deadlines = (each.supervisor_answers.deadline for each in self._pending_requests.values())
        self._root.call_at(self._reply_if_finished, min(deadlines, default=None))

    def _forward_request(self, request: SignalRequest, sender: ActorAddress) -> None:
        self._last_request_number += 1
        running: dict[str, list[str]] = {}
        for member in request.members:
            if self._root.children.find_address(name := _find_supervisor_name(member)) is not None:
                running.setdefault(name, []).append(member)
        now = self._root.env.clock()
        begun = inquiry.begin_multi_host_request(running, now=now, timeout_s=SUPERVISOR_SIGNAL_TIMEOUT_S)
        for name, members in running.items():
            part = replace(request, request_id=f"{self._last_request_number} {name}", members=tuple(members))
            self._root.children.send(name, SignalMembers(request=part, deadline=begun.deadline))
        self._pending_requests[str(self._last_request_number)] = _PendingSignal(
            request=request, reply_to=sender, supervisor_answers=begun
        )


def _find_supervisor_name(member: str) -> str:
    return format_supervisor_name(MemberName.parse(member).agent)


def _merge_results(pending: _PendingSignal) -> SignalReply:
    answers = pending.supervisor_answers
    known = {result.member: result for reply in answers.answers.values() for result in reply.results}

    def build_missing_result(member: str) -> SignalResult:
        if _find_supervisor_name(member) in answers.hosts_yet_to_answer:
            reason = f"its supervisor does not answer within {SUPERVISOR_SIGNAL_TIMEOUT_S:g} s"
            return SignalResult(member=member, outcome=SignalOutcome.UNKNOWN, reason=reason)
        return SignalResult(member=member, outcome=SignalOutcome.NOT_SENT, reason="its supervisor does not run now")

    results = tuple(known.get(member) or build_missing_result(member) for member in pending.request.members)
    return SignalReply(request_id=pending.request.request_id, results=results)
