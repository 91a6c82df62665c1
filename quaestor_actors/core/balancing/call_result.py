"""How a try of a call has ended. Clients, the gateway and the pool all use `End`, and users see its `result`."""

from __future__ import annotations

from enum import Enum, StrEnum, auto


class CallResult(StrEnum):
    """The groups in which metrics, documents and the log count the last tries of calls."""

    ANSWERED = "answered"
    FAILED = "failed"
    EXPIRED_WAITING = "expired_waiting"
    EXPIRED_RUNNING = "expired_running"
    REFUSED = "refused"
    CANCELLED = "cancelled"


FAILURES = CallResult.FAILED, CallResult.EXPIRED_RUNNING
"""The results that count against a service."""


class End(Enum):
    # The member is done with the call.
    ANSWERED = auto()
    REJECTED = auto()
    """The member has answered with an error that the caller has caused. That does not show that it can do the work."""
    UNREAD = auto()
    """The member has answered, but the caller had left."""
    LATE = auto()
    """The member has answered, but the caller's time was up."""
    FAILED = auto()
    """The member has answered with an error of its own."""
    REFUSED = auto()
    """The member has not begun the call: it is full, loading or ending. Or the queue has not let the call wait."""

    # The member may still work on the call.
    CANCELLED = auto()
    EXPIRED_RUNNING = auto()
    """The call has reached its deadline, or `maxCallSeconds`."""
    LOST = auto()
    """The connection has broken."""

    # The call was not sent.
    WITHDRAWN = auto()
    EXPIRED_WAITING = auto()
    UNREACHED = auto()
    """There was no connection to the member."""
    INVALID = auto()
    """A gateway or the queue has refused the request for what it is, such as too large."""

    @property
    def result(self) -> CallResult:
        return _RESULTS[self]


ANSWERS = End.ANSWERED, End.REJECTED, End.UNREAD
GIVEN_UP = End.CANCELLED, End.EXPIRED_RUNNING, End.LOST
UNSENT = End.WITHDRAWN, End.EXPIRED_WAITING, End.UNREACHED, End.INVALID

_RESULTS = {
    End.ANSWERED: CallResult.ANSWERED,
    End.REJECTED: CallResult.ANSWERED,
    End.UNREAD: CallResult.CANCELLED,
    End.LATE: CallResult.EXPIRED_RUNNING,
    End.FAILED: CallResult.FAILED,
    End.REFUSED: CallResult.REFUSED,
    End.CANCELLED: CallResult.CANCELLED,
    End.EXPIRED_RUNNING: CallResult.EXPIRED_RUNNING,
    End.LOST: CallResult.FAILED,
    End.WITHDRAWN: CallResult.CANCELLED,
    End.EXPIRED_WAITING: CallResult.EXPIRED_WAITING,
    End.UNREACHED: CallResult.FAILED,
    End.INVALID: CallResult.REFUSED,
}
