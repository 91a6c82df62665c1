"""The outcome of an attempt to send a message."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class DeliveryOutcome:
    """The result of one attempt to deliver a message."""

    problem: str = ""
    """The reason why the message has not arrived, for people and without secrets; empty: it has."""
    remark: str = ""
    """A problem with a message that has arrived, such as some of several recipients not getting it."""
    wait_s: float = 0.0
    """The seconds that the receiver asks to wait before the next attempt."""


class NotSentError(Exception):
    """The message has not arrived; the text says why, and may have secrets."""

    def __init__(self, problem: str, *, wait_s: float = 0.0) -> None:
        super().__init__(problem)
        self.wait_s = wait_s
