"""Queues that keep the order of messages: an endpoint sends to each target one message after the other.

The transport gets only the first message of each queue. Stock Thespian gives it all of them. Then the messages for one
actor that hangs take all places, and no other actor gets any message.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Any


class SendQueues:
    """The unfinished messages of one endpoint, in a queue for each target. The first of a queue is being sent."""

    def __init__(self) -> None:
        """Begin without messages."""
        self._queues: dict[Any, OrderedDict[Any, None]] = {}
        """The queue of each target. The inner dictionaries are ordered sets, oldest first."""
        self._targets: dict[Any, Any] = {}
        """The target of each message when it came: the transport changes the target of messages to dead actors."""

    def add(self, intent: Any) -> bool:
        """Append a message to the queue of its target; return True if it is the first: then send it now."""
        target = self._targets[intent] = _get_target_key(intent.targetAddr)
        queue = self._queues.setdefault(target, OrderedDict())
        queue[intent] = None
        return len(queue) == 1

    def remove(self, intent: Any) -> Any | None:
        """Remove a finished message; return the next one to send, if the finished one was the first of its queue."""
        target = self._targets.pop(intent)
        queue = self._queues[target]
        was_first = next(iter(queue)) is intent
        del queue[intent]
        if not queue:
            del self._queues[target]
            return None
        return next(iter(queue)) if was_first else None

    def has_pending(self, address: Any) -> bool:
        """Return whether a message to this target is unfinished."""
        return _get_target_key(address) in self._queues

    def list_waiting_for_target(self, address: Any) -> list[Any]:
        """Return the messages to one target that wait behind the first of its queue."""
        return list(self._queues.get(_get_target_key(address), ()))[1:]

    def list_waiting(self) -> list[Any]:
        """Return all messages that wait for the first one of their queue."""
        return [intent for queue in self._queues.values() if len(queue) > 1 for intent in list(queue)[1:]]


def _get_target_key(address: Any) -> Any:
    return address.addressDetails.sockname
