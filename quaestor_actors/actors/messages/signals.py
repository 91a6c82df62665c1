"""The messages by which an operator's signal reaches members, and by which the results come back."""

from __future__ import annotations

from quaestor_actors.core.member.signals import SignalResult
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

SUPERVISOR_SIGNAL_TIMEOUT_S = 2.0
"""The seconds within which a supervisor must send a signal, and tell its root."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalRequest(WireMessage):
    """Only the main processes get the signal."""

    request_id: str
    signal: str
    """The signal's full name, such as `SIGHUP`."""
    members: tuple[str, ...]
    by: str
    """The name of the operator, or of the API client."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalReply(WireMessage):
    request_id: str
    results: tuple[SignalResult, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalMembers:
    """One agent's part of a `SignalRequest`, sent by the root to that agent's supervisor."""

    request: SignalRequest
    deadline: float
    """The monotonic time after which the supervisor sends no signal, because the operator may ask again by then."""
