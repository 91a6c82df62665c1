"""Queues the peers daemon's writes to etcd, so that only a limited number are in flight at once."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from quaestor_actors.core.store_requests import ChangeStore

MAX_CHANGES_IN_FLIGHT = 50
"""The maximum number of changes that are sent to etcd and not yet answered.

If hundreds of members join together, etcd still answers each change in time. More would not be faster.
"""


class EtcdWriteQueue:
    """A queue that limits the number of changes that are in flight to etcd."""

    def __init__(self, send: Callable[[ChangeStore], None]) -> None:
        """Store the function that sends a change."""
        self._send_to_etcd = send
        self._queued_changes: deque[ChangeStore] = deque()
        self._in_flight_count = 0

    def add(self, change: ChangeStore) -> None:
        """Queue a change for etcd, and send it as soon as few enough others are in flight."""
        self._queued_changes.append(change)
        self._send_queued_changes()

    def on_change_answered(self) -> None:
        """Record that etcd has answered a change, or that it has failed, and send the next one."""
        self._in_flight_count -= 1
        self._send_queued_changes()

    def _send_queued_changes(self) -> None:
        while self._queued_changes and self._in_flight_count < MAX_CHANGES_IN_FLIGHT:
            self._in_flight_count += 1
            self._send_to_etcd(self._queued_changes.popleft())
