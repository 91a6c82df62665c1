"""The life of a slot: the room for one try of a call at one member.

             CONFIRMED                  LEFT
    granted ----------> running ---------------------> given up
       |                   |    <---------------------   ^  |
       |                   |          CONFIRMED          |  | MISSED
       +-------------------|------- LEFT ----------------+  |
       |                   |                                v
       +-------------------+----- RETURNED, MISSED ------> free

A slot that needs no receipt begins as running. Overruns, drains and trials read its age.
"""

from __future__ import annotations

from enum import Enum, auto


class SlotState(Enum):
    GRANTED = auto()
    """The client owes a receipt."""
    RUNNING = auto()
    GIVEN_UP = auto()
    """No client follows the call, but the member may still work. `Member.taken` says when that takes room."""
    FREE = auto()


class SlotEvent(Enum):
    CONFIRMED = auto()
    """The client has sent the receipt, or speaks again after a silence."""
    RETURNED = auto()
    """The client says that the member is done, or that it has not sent the call."""
    LEFT = auto()
    """The call was cancelled, has expired or has lost its connection, or its client is gone or silent."""
    MISSED = auto()
    """The call is not at the member: its receipt is overdue, reports show that, or the process has ended."""


TRANSITIONS = {
    (SlotState.GRANTED, SlotEvent.CONFIRMED): SlotState.RUNNING,
    (SlotState.GRANTED, SlotEvent.RETURNED): SlotState.FREE,
    (SlotState.GRANTED, SlotEvent.LEFT): SlotState.GIVEN_UP,
    (SlotState.GRANTED, SlotEvent.MISSED): SlotState.FREE,
    (SlotState.RUNNING, SlotEvent.RETURNED): SlotState.FREE,
    (SlotState.RUNNING, SlotEvent.LEFT): SlotState.GIVEN_UP,
    (SlotState.RUNNING, SlotEvent.MISSED): SlotState.FREE,
    (SlotState.GIVEN_UP, SlotEvent.CONFIRMED): SlotState.RUNNING,
    (SlotState.GIVEN_UP, SlotEvent.MISSED): SlotState.FREE,
}
"""Any other event changes nothing. Only `Member.move` applies this table."""

HELD = SlotState.GRANTED, SlotState.RUNNING
