"""Keeps a local copy of a shared state up to date, and buffers its changes for `State.changes`.

Both work by a subscription, which is a request that the peers daemon answers again at each change. After a reconnect,
the subscriptions are sent again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.peer import Change
from quaestor_actors.cluster.request import DaemonRequest
from quaestor_actors.cluster.state_values import decode_value

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import (
        MessageFromDaemon,
        StateEntryFields,
        StateUpdateFields,
        SubscribeStateFields,
    )

MAX_BUFFERED_CHANGE_BYTES = 20_000_000
"""The approximate memory limit for the changes of a shared state that the program has not read yet.

Further changes are dropped, and fetched from etcd again when the program has caught up.
"""
CHANGE_OVERHEAD_BYTES = 500
"""The estimated memory overhead of one buffered change, besides its value."""


def _skip_wakeup() -> None:
    """Do nothing. This is the wakeup callback of subscriptions, for whose single answers nobody waits."""


class BaseStateSubscription(DaemonRequest):
    """The base class of subscriptions to a shared state: requests that the daemon answers many times.

    Each answer brings a part of the state, or changes. The attribute `answer` is set only when the subscription has
    ended.
    """

    fields: SubscribeStateFields

    def __init__(self, state: str, *, since: int | None, unsafe: bool) -> None:
        """Create the subscription to a state, either in full or from a revision on."""
        super().__init__("follow", {"state": state, "since": since, "unsafe": unsafe}, worker=0, wake=_skip_wakeup)
        self.state_name = state
        self.stale_reason = ""
        """The reason why the data received so far may be out of date."""

    def receive(self, answer: MessageFromDaemon) -> None:
        """Handle a chunk of the state, a report that the state is stale, or a failure from the daemon."""
        if "state" in answer:
            self.receive_update_chunk(answer["state"])
        elif "stale" in answer:
            self.stale_reason = answer["stale"]["reason"] or ""
        else:
            super().receive(answer)

    def receive_update_chunk(self, fields: StateUpdateFields) -> None:
        """Apply one chunk of the state or of a change."""
        raise NotImplementedError


class LocalStateCopy(BaseStateSubscription):
    """The local copy of a shared state, with all keys and their JSON values.

    The membership's thread applies the changes.
    """

    def __init__(self, state: str, *, unsafe: bool) -> None:
        """Start with an empty copy."""
        super().__init__(state, since=None, unsafe=unsafe)
        self.revision = 0
        """The revision of the last change, or 0 if the state has not been loaded yet."""
        self.received_chunk_count = 0
        """The number of chunks received so far, which shows progress while a large state loads."""
        self._entries: dict[str, tuple[str, int]] = {}
        self._partial_entries: list[tuple[str, str | None, int]] = []
        """The entries received so far for an incomplete state or change.

        Each is a key, its JSON text or None if it was deleted, and its revision.
        """
        self._partial_revision = 0
        """The revision of the state or change that is currently arriving in chunks."""
        self._needs_copy_on_write = False
        """Whether `_entries` was given to the program as a snapshot, and must be copied before a change."""
        self._is_waiting_for_whole_state = False

    def encode(self) -> bytes:
        """Return the request line that asks for the whole state, and discard chunks of an interrupted load."""
        self._partial_entries = []
        self._is_waiting_for_whole_state = True
        self.stale_reason = "the state is being read"
        return super().encode()

    @property
    def is_outdated(self) -> bool:
        """Whether the connection to the daemon was lost, and the copy has not been reloaded since then."""
        return (
            bool(self.revision) and self.final_answer is None and (self.is_queued or self._is_waiting_for_whole_state)
        )

    @property
    def end_reason(self) -> str:
        """The reason why the copy gets no more changes, or "" while it does.

        An example is an etcd that refuses its user.
        """
        return "" if self.final_answer is None else self.final_answer["failed"]["reason"]

    def has_load_advanced_or_ended(self, previous_parts: int) -> bool:
        """Return whether loading has finished or failed, or more than `previous_parts` chunks have arrived."""
        return bool(self.revision or self.final_answer) or self.received_chunk_count > previous_parts

    def get(self, key: str) -> tuple[str, int] | None:
        """Return the JSON text and the revision of a key, or None if it does not exist."""
        return self._entries.get(key)

    def get_revision(self, key: str) -> int:
        """Return the revision of a key's last change, or 0 if the key does not exist."""
        found = self._entries.get(key)
        return 0 if found is None else found[1]

    def snapshot_entries(self) -> Mapping[str, tuple[str, int]]:
        """Return all entries as a mapping that later changes leave intact. Hold the membership's lock."""
        self._needs_copy_on_write = True
        return self._entries

    def __len__(self) -> int:
        return len(self._entries)

    def receive_update_chunk(self, fields: StateUpdateFields) -> None:
        """Collect one chunk of an update from the daemon. When its last chunk arrives, apply the update."""
        if fields["revision"] != self._partial_revision:
            # If the daemon loses etcd while it sends the state, it begins anew.
            self._partial_entries, self._partial_revision = [], fields["revision"]
        self._partial_entries += [(each["key"], each.get("value"), each["revision"]) for each in fields["entries"]]
        self.received_chunk_count += 1
        if fields["has_more"]:
            return
        if fields["is_whole"]:
            self._entries, self._needs_copy_on_write, self.stale_reason = {}, False, ""
            self._is_waiting_for_whole_state = False
        elif self._needs_copy_on_write:
            self._entries, self._needs_copy_on_write = dict(self._entries), False
        for key, text, revision in self._partial_entries:
            if text is None:
                self._entries.pop(key, None)
            else:
                self._entries[key] = (text, revision)
        self._partial_entries = []
        self.revision = fields["revision"]


class StateChangeFeed(BaseStateSubscription):
    """A buffer of the changes of a state that a program has not read yet."""

    def __init__(self, state: str, revision: int) -> None:
        """Create a feed of the changes after a revision."""
        super().__init__(state, since=revision, unsafe=True)
        self._revision = revision
        self._unread_changes: deque[StateEntryFields] = deque()
        self._partial_entries: list[StateEntryFields] = []
        self._buffered_bytes = 0
        self._is_full = False
        """Whether the buffer is full because the program is slow, so that all further changes are dropped."""

    def encode(self) -> bytes:
        """Encode the request for all changes after the last received revision."""
        self.fields = {**self.fields, "since": self._revision}
        self._partial_entries = []
        return super().encode()

    def receive_update_chunk(self, fields: StateUpdateFields) -> None:
        """Collect one chunk of a transaction's changes, and buffer all of them after the last chunk."""
        if self._is_full:
            return
        self._partial_entries += fields["entries"]
        if not fields["has_more"]:
            self._buffered_bytes += sum(
                CHANGE_OVERHEAD_BYTES + len(each.get("value", "")) for each in self._partial_entries
            )
            self._unread_changes.extend(self._partial_entries)
            self._partial_entries, self._revision = [], fields["revision"]
            self._is_full = self._buffered_bytes > MAX_BUFFERED_CHANGE_BYTES

    def has_updates(self) -> bool:
        """Return whether the feed has unread changes or has ended."""
        return bool(self._unread_changes) or self._is_full or self.final_answer is not None

    def has_ended(self) -> bool:
        """Return whether the feed has ended and the program has read all of its changes."""
        return not self._unread_changes and (self._is_full or self.final_answer is not None)

    def create_feed_for_remaining_changes(self) -> StateChangeFeed | None:
        """Return a feed for the changes that this one dropped when it was full, or None if it has ended.

        Raises:
            ChangesLostError: they are not kept any more.
        """
        if self.final_answer is None:
            return StateChangeFeed(self.state_name, self._revision)
        self.unwrap_answer()
        return None

    def pop_changes(self) -> Iterator[Change]:
        """Remove and yield the buffered changes."""
        while self._unread_changes:
            each = self._unread_changes.popleft()
            # If another program has written no JSON, this call must fail, and not the membership's thread.
            value = decode_value(each["value"], each["key"]) if "value" in each else None
            # A program that stops before it has read all changes of one revision gets all of them again.
            is_last = not self._unread_changes or self._unread_changes[0]["revision"] != each["revision"]
            revision = each["revision"] if is_last else each["revision"] - 1
            yield Change(each["key"], value, is_deleted="value" not in each, revision=revision)


def get_or_create_local_state_copy(membership: GroupMembership, state: str, *, unsafe: bool) -> LocalStateCopy:
    """Return this process's copy of a shared state. If it has none, subscribe and return an empty one.

    Raises:
        ClusterError: this process is no member.
    """
    with membership.lock:
        found = next(
            (
                each
                for each in membership.outbox.pending_requests
                if isinstance(each, LocalStateCopy) and each.state_name == state
            ),
            None,
        )
        if found is None or membership.has_ended:
            found = LocalStateCopy(state, unsafe=unsafe)
            membership.submit_request(found)
        return found
