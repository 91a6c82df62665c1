"""Defines the result and the error with which an alert's sender reports an attempt to deliver it."""

from __future__ import annotations

from collections.abc import Sequence

from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class DeliveryOutcome:
    """The result of one attempt to deliver an alert."""

    problem: str = ""
    """The reason why the alert was not delivered, or empty if it was.

    The text is for people, and has no secrets.
    """
    remark: str = ""
    """A warning about an alert that was delivered, for example that some recipients were refused."""
    wait_s: float = 0.0
    """The seconds that the receiver asks to wait before the next attempt."""
    deferred_recipients: Sequence[str] = ()
    """The recipients of a mail that must be tried again, while the others have it."""


class AlertNotSentError(Exception):
    """An alert could not be delivered.

    The error's text says why, and may contain secrets.
    """

    def __init__(self, problem: str, *, wait_s: float = 0.0, deferred_recipients: Sequence[str] = ()) -> None:
        super().__init__(problem)
        self.retry_after_s = wait_s
        self.deferred_recipients = deferred_recipients
