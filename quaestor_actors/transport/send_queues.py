"""Queues outgoing messages by receiver, and keeps them in order by sending one at a time to each receiver.

The transport gets only the first message of each queue. Unmodified Thespian gives it all messages. Those for one
hanging actor then use up its limit of concurrent sends, and no other actor gets a message.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Any


class SendQueues:
    def __init__(self) -> None:
        self._queues: dict[Any, OrderedDict[Any, None]] = {}
        """By target. The inner dictionaries are ordered sets. The first message of each is being sent."""
        self._targets: dict[Any, Any] = {}
        """Thespian overwrites the address in a message to a dead actor, so the first one is kept here."""

    def add(self, intent: Any) -> bool:
        """Append a message to its target's queue, and return whether it is first and must be sent now."""
        target = self._targets[intent] = _target_of(intent.targetAddr)
        queue = self._queues.setdefault(target, OrderedDict())
        queue[intent] = None
        return len(queue) == 1

    def remove(self, intent: Any) -> Any | None:
        """Remove a finished message, and return the next message to send to the same target, if any.

        The result is None if the finished message was not the first of its queue.
        """
        target = self._targets.pop(intent)
        queue = self._queues[target]
        was_first = next(iter(queue)) is intent
        del queue[intent]
        if not queue:
            del self._queues[target]
            return None
        return next(iter(queue)) if was_first else None

    def has_pending(self, address: Any) -> bool:
        return _target_of(address) in self._queues

    def waiting_for(self, address: Any) -> list[Any]:
        """Return the messages to one target that are queued behind the one being sent."""
        return list(self._queues.get(_target_of(address), ()))[1:]

    def all_waiting(self) -> list[Any]:
        """Return the messages to all targets that are queued behind one being sent."""
        return [intent for queue in self._queues.values() if len(queue) > 1 for intent in list(queue)[1:]]


def _target_of(address: Any) -> Any:
    return address.addressDetails.sockname
