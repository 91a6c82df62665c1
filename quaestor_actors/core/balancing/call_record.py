"""What a pool knows of one call. The record of each ended call feeds the tally, ejection, trials and the log."""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple

from quaestor_actors.core.balancing.call_result import CallResult


class CallState(StrEnum):
    WAITING = "waiting"
    RUNNING = "running"
    GIVEN_UP = "given_up"
    """The call has ended for its caller, but its member still works on it."""
    ENDED = "ended"


class CallRecord(NamedTuple):
    """Its texts come from callers. They are short, and have only printable characters."""

    at: float
    """When the call has ended, or else when it was looked at. In seconds since the epoch."""
    id: str
    service: str
    caller: str
    method: str
    """A gRPC method, or an HTTP method with a path."""
    size: int | None
    """The bytes of the request, if they were known at its start."""
    address: str
    """That of the member of its last try, like `member` and `release`. They are empty if no member has got it."""
    member: str
    release: str
    wait_s: float
    work_s: float
    """Over all its tries."""
    tries: int
    """How often it was sent to a member."""
    state: CallState
    result: CallResult | None
    """None while its caller waits."""
    is_background: bool = False
    waits_for: str = ""
    """Why a waiting call gets no member."""
    kind: str = ""
    """The method without the ids in its path, as `kinds.py` names it. Empty for an answer that proves nothing."""
    is_bad_input: bool = False
    """The call has failed like the earlier ones of its caller, while those of other callers were answered.

    Or a gateway or the queue has refused it for what it is, or the queue has held it back for that.
    """
    reason: str = ""
    """Why the queue has refused an ended call as bad input, or has held it back."""
    is_too_late: bool = False
    """A gateway's caller has left while the member worked, before any answer."""
    is_stored: bool = False
