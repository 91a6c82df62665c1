"""Keeps a local copy of a shared state up to date, and buffers its changes for `State.changes`.

Both work by a subscription, which is a request that the peers daemon answers again at each change. After a reconnect,
the subscriptions are sent again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.outbox import DaemonRequest
from quaestor_actors.cluster.peer import Change
from quaestor_actors.cluster.state_values import decode_value

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import (
        MessageFromDaemon,
        StateEntryFields,
        StateUpdateFields,
        SubscribeStateFields,
    )

MAX_BUFFERED_BYTES = 20_000_000
"""The approximate memory limit for the changes of a shared state that the program has not read yet.

Further changes are dropped, and fetched from etcd again when the program has caught up.
"""
CHANGE_OVERHEAD_BYTES = 500
"""The estimated memory overhead of one buffered change, besides its value."""


class Subscription(DaemonRequest):
    """A request that the daemon answers many times, with parts of a state or changes. `answer` is set at its end."""

    fields: SubscribeStateFields

    def __init__(self, state: str, *, since: int | None, unsafe: bool) -> None:
        """With `since`, only the changes after that revision come."""
        super().__init__("follow", {"state": state, "since": since, "unsafe": unsafe}, worker=0, wake=lambda: None)
        self.state_name = state
        self.stale_reason = ""
        """The reason why the data received so far may be out of date."""

    def receive(self, answer: MessageFromDaemon) -> None:
        if "state" in answer:
            self.on_chunk(answer["state"])
        elif "stale" in answer:
            self.stale_reason = answer["stale"]["reason"] or ""
        else:
            super().receive(answer)

    def on_chunk(self, fields: StateUpdateFields) -> None:
        raise NotImplementedError


class LocalStateCopy(Subscription):
    """All keys of a shared state, with their JSON values. The membership's thread applies the changes."""

    def __init__(self, state: str, *, unsafe: bool) -> None:
        super().__init__(state, since=None, unsafe=unsafe)
        self.revision = 0
        """The revision of the last change, or 0 if the state has not been loaded yet."""
        self.received_chunk_count = 0
        """The number of chunks received so far, which shows progress while a large state loads."""
        self._entries: dict[str, tuple[str, int]] = {}
        self._partial: list[tuple[str, str | None, int]] = []
        """The entries received so far for an incomplete state or change.

        Each is a key, its JSON text or None if it was deleted, and its revision.
        """
        self._partial_revision = 0
        """The revision of the state or change that is currently arriving in chunks."""
        self._is_lent = False
        """Whether `_entries` was given to the program as a snapshot, and must be copied before a change."""
        self._is_loading = False

    def encode(self) -> bytes:
        """Return the request line that asks for the whole state, and discard chunks of an interrupted load."""
        self._partial = []
        self._is_loading = True
        self.stale_reason = "the state is being read"
        return super().encode()

    @property
    def is_outdated(self) -> bool:
        """Whether the connection to the daemon was lost, and the copy has not been reloaded since then."""
        return bool(self.revision) and self.answer is None and (self.is_queued or self._is_loading)

    @property
    def end_reason(self) -> str:
        """Why the copy gets no more changes, such as an etcd that refuses its user, or "" while it does."""
        return "" if self.answer is None else self.answer["failed"]["reason"]

    def has_advanced(self, previous_parts: int) -> bool:
        """Return whether loading has finished or failed, or more than `previous_parts` chunks have arrived."""
        return bool(self.revision or self.answer) or self.received_chunk_count > previous_parts

    def get(self, key: str) -> tuple[str, int] | None:
        """Return the JSON text and the revision of a key, or None if it does not exist."""
        return self._entries.get(key)

    def get_revision(self, key: str) -> int:
        """Return the revision of a key's last change, or 0 if the key does not exist."""
        found = self._entries.get(key)
        return 0 if found is None else found[1]

    def snapshot_entries(self) -> Mapping[str, tuple[str, int]]:
        """Return all entries as a mapping that later changes leave intact. Hold the membership's lock."""
        self._is_lent = True
        return self._entries

    def __len__(self) -> int:
        return len(self._entries)

    def on_chunk(self, fields: StateUpdateFields) -> None:
        """Collect one chunk of an update from the daemon. When its last chunk arrives, apply the update."""
        if fields["revision"] != self._partial_revision:
            # If the daemon loses etcd while it sends the state, it begins anew.
            self._partial, self._partial_revision = [], fields["revision"]
        self._partial += [(each["key"], each.get("value"), each["revision"]) for each in fields["entries"]]
        self.received_chunk_count += 1
        if fields["has_more"]:
            return
        if fields["is_whole"]:
            self._entries, self._is_lent, self.stale_reason = {}, False, ""
            self._is_loading = False
        elif self._is_lent:
            self._entries, self._is_lent = dict(self._entries), False
        for key, text, revision in self._partial:
            if text is None:
                self._entries.pop(key, None)
            else:
                self._entries[key] = (text, revision)
        self._partial = []
        self.revision = fields["revision"]


class ChangeFeed(Subscription):
    """A buffer of the changes of a state that a program has not read yet."""

    def __init__(self, state: str, revision: int) -> None:
        super().__init__(state, since=revision, unsafe=True)
        self._revision = revision
        self._unread: deque[StateEntryFields] = deque()
        self._partial: list[StateEntryFields] = []
        self._buffered_bytes = 0
        self._is_full = False
        """Whether the buffer is full because the program is slow, so that all further changes are dropped."""

    def encode(self) -> bytes:
        self.fields = {**self.fields, "since": self._revision}
        self._partial = []
        return super().encode()

    def on_chunk(self, fields: StateUpdateFields) -> None:
        """Collect one chunk of a transaction's changes, and buffer all of them after the last chunk."""
        if self._is_full:
            return
        self._partial += fields["entries"]
        if not fields["has_more"]:
            self._buffered_bytes += sum(CHANGE_OVERHEAD_BYTES + len(each.get("value", "")) for each in self._partial)
            self._unread.extend(self._partial)
            self._partial, self._revision = [], fields["revision"]
            self._is_full = self._buffered_bytes > MAX_BUFFERED_BYTES

    def has_updates(self) -> bool:
        """Return whether the feed has unread changes or has ended."""
        return bool(self._unread) or self._is_full or self.answer is not None

    def has_ended(self) -> bool:
        """Return whether the feed has ended and the program has read all of its changes."""
        return not self._unread and (self._is_full or self.answer is not None)

    def resume(self) -> ChangeFeed | None:
        """Return a feed for the changes that this one dropped when it was full, or None if it has ended.

        Raises:
            ChangesLostError: they are not kept any more.
        """
        if self.answer is None:
            return ChangeFeed(self.state_name, self._revision)
        self.unwrap()
        return None

    def pop_changes(self) -> Iterator[Change]:
        while self._unread:
            each = self._unread.popleft()
            # If another program has written no JSON, this call must fail, and not the membership's thread.
            value = decode_value(each["value"], each["key"]) if "value" in each else None
            # A program that stops before it has read all changes of one revision gets all of them again.
            is_last = not self._unread or self._unread[0]["revision"] != each["revision"]
            revision = each["revision"] if is_last else each["revision"] - 1
            yield Change(each["key"], value, is_deleted="value" not in each, revision=revision)


def follow_state(membership: GroupMembership, state: str, *, unsafe: bool) -> LocalStateCopy:
    """Return this process's copy of a shared state. If it has none, subscribe and return an empty one."""
    with membership.lock:
        copies = (each for each in membership.outbox.requests if isinstance(each, LocalStateCopy))
        found = next((each for each in copies if each.state_name == state), None)
        if found is None or membership.has_ended:
            found = LocalStateCopy(state, unsafe=unsafe)
            membership.submit(found)
        return found
