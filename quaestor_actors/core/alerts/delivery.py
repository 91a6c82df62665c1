"""A pure state machine per receiver that decides when alert messages are sent and retried.

Messages about one incident arrive in their order. Those about others do not wait for one that the receiver refuses.

A refused message is followed at once by its shorter forms. If all fail, the length was not the cause, so the next try
begins with the full message.
"""

from __future__ import annotations

from dataclasses import replace
from enum import StrEnum
from typing import Annotated

from quaestor_actors.core.alerts.incidents import AlertAction
from quaestor_actors.core.alerts.message import AlertMessage, shorten_message
from quaestor_actors.core.spec import ReceiverSpec
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import NOT_STORED, Key

FIRST_RETRY_DELAY_S = 5.0
MAX_RETRY_DELAY_S = 300.0
MAX_MESSAGE_AGE_S = 24 * 3600.0
"""From this age, an undelivered message is dropped if a later one tells the end of its incident.

So a receiver always learns of an open incident, and of an end, however long it was away.
"""
_MAX_PARTIAL_RETRIES = 8
"""How often a mail is retried that other recipients have, which takes 15 minutes.

That outlasts greylisting. The next message about its incident waits meanwhile, also for those others.
"""
MAX_REFUSED_AGE_S = 900.0
"""From this age, a message that is refused in every form gives way to a later one about its incident."""
_FULL_TRIES = 2
"""How often only the full message is tried if its failure may as well be an outage."""


class Refusal(StrEnum):
    """Whether a failure means that the receiver works, and does not take this message."""

    NO = "no"
    MAYBE = "maybe"
    YES = "yes"


@dataclass(frozen=True, slots=True, kw_only=True)
class DeliveryOutcome:
    problem: str = ""
    """Empty if the alert was delivered. The text is for people, and has no secrets."""
    remark: str = ""
    """A warning about an alert that was delivered, for example that some recipients were refused."""
    wait_s: float = 0.0
    """How long the receiver asks to wait before the next attempt."""
    deferred_recipients: tuple[str, ...] = ()
    """The recipients of a mail that must be tried again, while the others have it."""
    refusal: Refusal = Refusal.NO


class NotSentError(Exception):
    """A sender could not deliver an alert. The text says why, and may contain secrets."""

    def __init__(
        self, problem: str, refusal: Refusal = Refusal.NO, *, wait_s: float = 0.0, deferred: tuple[str, ...] = ()
    ) -> None:
        super().__init__(problem)
        self.outcome = DeliveryOutcome(problem=problem, refusal=refusal, wait_s=wait_s, deferred_recipients=deferred)


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingNotification:
    sequence_number: Annotated[int, Key("number")]
    message: AlertMessage
    created_at: Annotated[float, Key("at")]
    """In seconds since the epoch."""
    tries: int = 0
    last_error: Annotated[str, Key("problem")] = ""
    due_at: Annotated[float, NOT_STORED] = 0.0
    """Monotonic, or 0 for at once. It is not stored, because that clock begins anew with the machine."""
    deferred_recipients: Annotated[tuple[str, ...], NOT_STORED] = ()
    """The recipients that still lack the mail, or none if nobody has it. After a restart, all get it again."""
    shorter_message: Annotated[AlertMessage | None, NOT_STORED] = None
    """What the next attempt sends in place of the message."""
    is_longer_refused: Annotated[bool, NOT_STORED] = False
    """Whether the form before `shorter_message` was clearly refused, so that an outage need not lead back to it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outbox:
    """The messages for one receiver, the oldest first."""

    notifications: tuple[PendingNotification, ...] = ()
    in_flight_number: int | None = None
    last_number: int = 0

    @property
    def in_flight(self) -> PendingNotification:
        """There must be one."""
        return next(each for each in self.notifications if each.sequence_number == self.in_flight_number)


def enqueue(outbox: Outbox, message: AlertMessage, *, at: float) -> Outbox:
    """Append a message, or put it in the place of a repeat that waits, so that none pile up."""
    last = next((each for each in reversed(outbox.notifications) if each.message.id == message.id), None)
    if last is not None and last.message.is_repeat and last.sequence_number != outbox.in_flight_number:
        return _update(
            outbox, replace(last, message=message, created_at=at, shorter_message=None, deferred_recipients=())
        )
    notification = PendingNotification(sequence_number=outbox.last_number + 1, message=message, created_at=at)
    return replace(
        outbox, notifications=(*outbox.notifications, notification), last_number=notification.sequence_number
    )


def _update(outbox: Outbox, changed: PendingNotification) -> Outbox:
    by_number = {each.sequence_number: each for each in (*outbox.notifications, changed)}
    return replace(outbox, notifications=tuple(by_number.values()))


def find_due(outbox: Outbox, now: float) -> PendingNotification | None:
    """Return None while another is in flight."""
    due = (each for each in _list_sendable(outbox) if each.due_at <= now)
    return min(due, key=lambda each: (each.tries, each.sequence_number), default=None)


def find_due_time(outbox: Outbox) -> float | None:
    """The time is monotonic. Return None if no notification waits, or one is in flight."""
    return min((each.due_at for each in _list_sendable(outbox)), default=None)


def _list_sendable(outbox: Outbox) -> tuple[PendingNotification, ...]:
    """Return the oldest notification about each incident, unless one is in flight."""
    if outbox.in_flight_number is not None:
        return ()
    return tuple({each.message.id: each for each in reversed(outbox.notifications)}.values())


def mark_in_flight(outbox: Outbox, notification: PendingNotification) -> Outbox:
    return replace(outbox, in_flight_number=notification.sequence_number)


def select_recipients(receiver: ReceiverSpec, notification: PendingNotification) -> ReceiverSpec:
    """Return a receiver without the recipients that have a mail already."""
    if receiver.mail is None or not notification.deferred_recipients:
        return receiver
    return replace(receiver, mail=replace(receiver.mail, to=notification.deferred_recipients))


def record_delivery(outbox: Outbox) -> Outbox:
    notifications = tuple(each for each in outbox.notifications if each.sequence_number != outbox.in_flight_number)
    return replace(outbox, notifications=notifications, in_flight_number=None)


def record_failure(
    outbox: Outbox, outcome: DeliveryOutcome, now: float, *, at: float, is_last_chance: bool = False
) -> tuple[Outbox, bool]:
    """Return the outbox after the notification in flight has failed, and whether it will be retried.

    `now` is monotonic, and `at` the same time since the epoch. A cluster that ends has a last chance, and no retry.
    """
    failed = replace(outbox.in_flight, last_error=outcome.problem)
    is_refused = outcome.refusal is Refusal.YES
    is_suspect = outcome.refusal is Refusal.MAYBE and (is_last_chance or failed.tries >= _FULL_TRIES)
    if (is_refused or is_suspect) and (shorter := shorten_message(failed.shorter_message or failed.message)):
        again = replace(failed, shorter_message=shorter, is_longer_refused=is_refused, due_at=now + outcome.wait_s)
    elif _should_drop(outbox, outcome.refusal, at=at):
        return record_delivery(outbox), False
    else:
        delay_s = max(outcome.wait_s, grow_delay(FIRST_RETRY_DELAY_S, max_s=MAX_RETRY_DELAY_S, steps=failed.tries))
        stays_short = failed.is_longer_refused and outcome.refusal is Refusal.NO
        again = replace(
            failed,
            tries=failed.tries + 1,
            due_at=now + delay_s,
            deferred_recipients=outcome.deferred_recipients or failed.deferred_recipients,
            shorter_message=failed.shorter_message if stays_short else None,
        )
    return replace(_update(outbox, again), in_flight_number=None), True


def _should_drop(outbox: Outbox, refusal: Refusal, *, at: float) -> bool:
    failed = outbox.in_flight
    if failed.deferred_recipients and failed.tries >= _MAX_PARTIAL_RETRIES:
        return True
    _, *later = (each.message.action for each in outbox.notifications if each.message.id == failed.message.id)
    if failed.message.is_repeat:
        return bool(later)
    is_in_the_way = AlertAction.RESOLVE in later if refusal is Refusal.NO else bool(later)
    max_age_s = MAX_REFUSED_AGE_S if refusal is Refusal.YES else MAX_MESSAGE_AGE_S
    return is_in_the_way and at - failed.created_at >= max_age_s
