"""A pure state machine per receiver that decides when alert messages are sent and retried.

Messages about one incident arrive in their order. Those about others do not wait for one that the receiver refuses.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated

from quaestor_actors.core.alerts.incidents import AlertAction
from quaestor_actors.core.alerts.message import AlertMessage
from quaestor_actors.core.spec import ReceiverSpec
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import NOT_STORED, Key

FIRST_RETRY_DELAY_S = 5.0
MAX_RETRY_DELAY_S = 300.0
MAX_MESSAGE_AGE_S = 24 * 3600.0
"""The age in seconds from which an undelivered message is dropped, if a later one tells the end of its incident.

So a receiver always learns of an open incident, and of an end, however long it was away.
"""
MAX_RETRIES_FOR_SOME_RECIPIENTS = 8
"""How often a mail is retried that other recipients have, which takes 15 minutes.

That outlasts greylisting. The next message about its incident waits meanwhile, also for those others.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingNotification:
    """A message that has not been delivered yet."""

    sequence_number: Annotated[int, Key("number")]
    message: AlertMessage
    created_at: Annotated[float, Key("at")]
    """When the message was created, in seconds since the epoch."""
    tries: int = 0
    last_error: Annotated[str, Key("problem")] = ""
    """Why the last attempt failed."""
    due_at: Annotated[float, NOT_STORED] = 0.0
    """The monotonic time at which the next delivery attempt is due, or 0 for at once.

    It is not stored, because that clock begins anew with the machine.
    """
    deferred_recipients: Annotated[tuple[str, ...], NOT_STORED] = ()
    """The recipients that still lack the mail, or none if nobody has it. After a restart, all get it again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NotificationOutbox:
    """The messages for one receiver, the oldest first."""

    notifications: tuple[PendingNotification, ...] = ()
    in_flight_sequence_number: int | None = None
    """The sequence number of the notification that is being sent."""
    last_sequence_number: int = 0
    """The number of the newest notification."""


def enqueue_message(outbox: NotificationOutbox, message: AlertMessage, *, at: float) -> NotificationOutbox:
    """Return the outbox with a message appended.

    `at` is the message's creation time, in seconds since the epoch.
    """
    notification = PendingNotification(sequence_number=outbox.last_sequence_number + 1, message=message, created_at=at)
    return replace(
        outbox, notifications=(*outbox.notifications, notification), last_sequence_number=notification.sequence_number
    )


def find_due_notification(outbox: NotificationOutbox, now: float) -> PendingNotification | None:
    """Return the notification to send now, or None if none is due or one is in flight."""
    if outbox.in_flight_sequence_number is not None:
        return None
    return min(
        (each for each in _list_first_notification_per_incident(outbox) if each.due_at <= now),
        key=lambda each: (each.tries, each.sequence_number),
        default=None,
    )


def find_next_due_time(outbox: NotificationOutbox) -> float | None:
    """Return the monotonic time at which the next notification is due.

    The result is None if there is no notification, or if one is in flight.
    """
    return (
        None
        if outbox.in_flight_sequence_number is not None
        else min((each.due_at for each in _list_first_notification_per_incident(outbox)), default=None)
    )


def _list_first_notification_per_incident(outbox: NotificationOutbox) -> tuple[PendingNotification, ...]:
    """Return the oldest notification about each incident."""
    return tuple({each.message.id: each for each in reversed(outbox.notifications)}.values())


def mark_in_flight(outbox: NotificationOutbox, notification: PendingNotification) -> NotificationOutbox:
    """Return the outbox with a notification marked as being sent."""
    return replace(outbox, in_flight_sequence_number=notification.sequence_number)


def select_recipients(receiver: ReceiverSpec, notification: PendingNotification) -> ReceiverSpec:
    """Return a receiver without the recipients that have a mail already."""
    if receiver.mail is None or not notification.deferred_recipients:
        return receiver
    return replace(receiver, mail=replace(receiver.mail, to=notification.deferred_recipients))


def record_delivery(outbox: NotificationOutbox) -> NotificationOutbox:
    """Return the outbox after the notification in flight was delivered."""
    notifications = tuple(
        each for each in outbox.notifications if each.sequence_number != outbox.in_flight_sequence_number
    )
    return replace(outbox, notifications=notifications, in_flight_sequence_number=None)


def record_delivery_failure(
    outbox: NotificationOutbox,
    problem: str,
    now: float,
    *,
    at: float,
    wait_s: float = 0.0,
    deferred_recipients: Sequence[str] = (),
) -> tuple[NotificationOutbox, bool]:
    """Return the outbox after the notification in flight has failed, and whether it will be retried.

    Args:
        outbox: the outbox before the failure.
        problem: why it has not arrived.
        now: monotonic seconds.
        at: the same time in seconds since the epoch.
        wait_s: the delay that the receiver has asked for.
        deferred_recipients: those that lack a mail, if others have got it now.
    """
    notification = next(
        each for each in outbox.notifications if each.sequence_number == outbox.in_flight_sequence_number
    )
    is_outdated = any(
        each.sequence_number > notification.sequence_number
        and (each.message.id, each.message.action) == (notification.message.id, AlertAction.RESOLVE)
        for each in outbox.notifications
    )
    is_too_old = is_outdated and at - notification.created_at >= MAX_MESSAGE_AGE_S
    if is_too_old or (notification.deferred_recipients and notification.tries >= MAX_RETRIES_FOR_SOME_RECIPIENTS):
        return record_delivery(outbox), False
    delay_s = max(wait_s, grow_delay(FIRST_RETRY_DELAY_S, max_s=MAX_RETRY_DELAY_S, steps=notification.tries))
    again = replace(
        notification,
        tries=notification.tries + 1,
        last_error=problem,
        due_at=now + delay_s,
        deferred_recipients=tuple(deferred_recipients) or notification.deferred_recipients,
    )
    notifications = tuple(again if each is notification else each for each in outbox.notifications)
    return replace(outbox, notifications=notifications, in_flight_sequence_number=None), True
