"""How a call has ended for its caller. Metrics, documents and `TakeSlots` use these words."""

from __future__ import annotations

from enum import StrEnum


class CallResult(StrEnum):
    ANSWERED = "answered"
    FAILED = "failed"
    EXPIRED_WAITING = "expired_waiting"
    EXPIRED_RUNNING = "expired_running"
    REFUSED = "refused"
    CANCELLED = "cancelled"


FAILURES = CallResult.FAILED, CallResult.EXPIRED_RUNNING
"""The results that count against the members."""
REPEATED = "repeated"
"""In the place of a result: only a try has ended, and the call goes on."""
