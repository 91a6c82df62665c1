"""The error with which an alert's sender reports the outcome of a failed attempt."""

from __future__ import annotations

from quaestor_actors.core.alerts.delivery import DeliveryOutcome, Refusal


class AlertNotSentError(Exception):
    """An alert could not be delivered.

    The error's text says why, and may contain secrets.
    """

    def __init__(
        self, problem: str, refusal: Refusal = Refusal.NO, *, wait_s: float = 0.0, deferred: tuple[str, ...] = ()
    ) -> None:
        super().__init__(problem)
        self.outcome = DeliveryOutcome(problem=problem, refusal=refusal, wait_s=wait_s, deferred_recipients=deferred)
