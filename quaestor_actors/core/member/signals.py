"""Decides which process of a member gets an operator's signal, and describes the result."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without it.
if TYPE_CHECKING:
    from quaestor_actors.core.member.state import Member


class SignalOutcome(StrEnum):
    SENT = "sent"
    NOT_SENT = "not_sent"
    UNKNOWN = "unknown"
    """The request was passed on, and no answer came."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalResult(WireMessage):
    member: str
    outcome: SignalOutcome
    pid: int | None = None
    """None if no process is known to have got the signal."""
    reason: str = ""
    """Why the signal was not sent, or which other process of the member did not get it."""


def explain_signal_refusal(member: Member, *, is_job: bool) -> str:
    if member.foreign:
        return f"the cluster did not start the process on its port{f' (pid {member.pid})' if member.pid else ''}"
    if member.process is not None:
        return ""
    return "no run is under way" if is_job else f"it has no process ({member.state.value.replace('_', ' ')})"


def describe_other_process(member: Member, other: Member | None) -> str:
    """A second process gets no signal: a successor might die of it, and a previous process is already stopping."""
    if other is None or other.process in {None, member.process} or other.pid is None:
        return ""
    role = "successor" if other.incarnation > member.incarnation else "previous process"
    return f"its {role} (pid {other.pid}) did not get it"
