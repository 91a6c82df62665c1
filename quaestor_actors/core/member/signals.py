"""Decides which process of a member gets an operator's signal, and describes the result."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without it.
if TYPE_CHECKING:
    from quaestor_actors.core.member.state import SupervisedMember


class SignalOutcome(StrEnum):
    """Whether a signal was sent to a member."""

    SENT = "sent"
    NOT_SENT = "not_sent"
    UNKNOWN = "unknown"
    """The request was passed on, and no answer came."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalResult(WireMessage):
    """What became of a signal for one member."""

    member: str
    outcome: SignalOutcome
    pid: int | None = None
    """The process that got the signal, or None if none is known to have got it."""
    reason: str = ""
    """Why the signal was not sent, or which other process of the member did not get it."""


def explain_signal_refusal(member: SupervisedMember, *, is_job: bool) -> str:
    """Return why a member must get no signal, or an empty string if its process may get it."""
    if member.has_foreign_process:
        return f"the cluster did not start the process on its port{f' (pid {member.pid})' if member.pid else ''}"
    if member.process is not None:
        return ""
    return "no run is under way" if is_job else f"it has no process ({member.state.value.replace('_', ' ')})"


def describe_other_process(member: SupervisedMember, other: SupervisedMember | None) -> str:
    """Return a remark on a member's second process, which gets no signal, or an empty string if there is none.

    A successor may not handle the signal yet, and would die of it. A previous process is already stopping.
    """
    if other is None or other.process in {None, member.process} or other.pid is None:
        return ""
    role = "successor" if other.incarnation > member.incarnation else "previous process"
    return f"its {role} (pid {other.pid}) did not get it"
