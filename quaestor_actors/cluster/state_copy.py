"""A shared state as this process knows it: a copy of everything, and the changes for a program.

Both are questions to the daemon that have many answers. A member asks them again over each new connection.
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
    from quaestor_actors.cluster.protocol import DaemonMessage, FollowFields, StateEntryFields, StateFields

MAX_BUFFERED_BYTES = 20_000_000
"""The approximate limit for the changes in memory that a slow program has not read. etcd keeps the rest."""
CHANGE_OVERHEAD_BYTES = 500
"""The bytes that a change takes besides its value."""


def _wake_nobody() -> None:
    """Wake no thread or task: they wait for the state, and not for one answer."""


class StateFeed(DaemonRequest):
    """A question whose answers are a state, or its changes. It has `answer` only when there will be no more of them."""

    fields: FollowFields

    def __init__(self, state: str, *, since: int | None, unsafe: bool) -> None:
        """Take the name of the state, and the revision up to which it is known."""
        super().__init__("follow", {"state": state, "since": since, "unsafe": unsafe}, worker=0, wake=_wake_nobody)
        self.state = state
        self.stale_reason = ""
        """The reason why the daemon may not have sent everything yet."""

    def receive(self, answer: DaemonMessage) -> None:
        """Handle an answer: a part of the state, a report that it is stale, or a failure."""
        if "state" in answer:
            self.apply_part(answer["state"])
        elif "stale" in answer:
            self.stale_reason = answer["stale"]["reason"] or ""
        else:
            super().receive(answer)

    def apply_part(self, fields: StateFields) -> None:
        """Apply a part of the state, or of a change."""
        raise NotImplementedError


class StateCopy(StateFeed):
    """The local copy of a state: all keys with their JSON values. The membership's thread applies changes."""

    def __init__(self, state: str, *, unsafe: bool) -> None:
        """Start with an empty copy."""
        super().__init__(state, since=None, unsafe=unsafe)
        self.revision = 0
        """The revision of the last change; 0: the state is not known yet."""
        self.received_parts = 0
        """The number of parts that have arrived. A large state takes its time."""
        self._entries: dict[str, tuple[str, int]] = {}
        self._partial_entries: list[tuple[str, str | None, int]] = []
        """The entries of the parts that have arrived so far: key, JSON text (None: deleted) and revision."""
        self._partial_revision = 0
        """The revision of the state or change whose parts arrive."""
        self._is_shared = False
        """Whether a program may be reading `_entries` as a whole, so that a change needs a new one."""
        self._awaits_snapshot = False

    def encode(self) -> bytes:
        """Return the request for the whole state, and drop the parts that a broken connection has brought."""
        self._partial_entries = []
        self._awaits_snapshot = True
        self.stale_reason = "the state is being read"
        return super().encode()

    @property
    def is_outdated(self) -> bool:
        """Whether this is the state as a previous connection has brought it."""
        return bool(self.revision) and self.answer is None and (self.is_queued or self._awaits_snapshot)

    @property
    def end_reason(self) -> str:
        """The reason why no more changes come, such as an etcd that refuses its user; empty: they still come."""
        return "" if self.answer is None else self.answer["failed"]["reason"]

    def has_progressed(self, previous_parts: int) -> bool:
        """Return whether the state is known, or cannot be read, or more parts of it have arrived."""
        return bool(self.revision or self.answer) or self.received_parts > previous_parts

    def get(self, key: str) -> tuple[str, int] | None:
        """Return the text and the revision of a key."""
        return self._entries.get(key)

    def get_revision(self, key: str) -> int:
        """Return the revision of a key's last change; 0: there is no such key."""
        found = self._entries.get(key)
        return 0 if found is None else found[1]

    def snapshot_entries(self) -> Mapping[str, tuple[str, int]]:
        """Return all entries of one revision. The caller holds the membership's lock."""
        self._is_shared = True
        return self._entries

    def __len__(self) -> int:
        return len(self._entries)

    def apply_part(self, fields: StateFields) -> None:
        """Apply the whole state, changes that were made together, or a part of either."""
        if fields["revision"] != self._partial_revision:
            # If the daemon loses etcd while it sends the state, it begins anew.
            self._partial_entries, self._partial_revision = [], fields["revision"]
        self._partial_entries += [(each["key"], each.get("value"), each["revision"]) for each in fields["entries"]]
        self.received_parts += 1
        if fields["has_more"]:
            return
        if fields["is_whole"]:
            self._entries, self._is_shared, self.stale_reason = {}, False, ""
            self._awaits_snapshot = False
        elif self._is_shared:
            self._entries, self._is_shared = dict(self._entries), False
        for key, text, revision in self._partial_entries:
            if text is None:
                self._entries.pop(key, None)
            else:
                self._entries[key] = (text, revision)
        self._partial_entries = []
        self.revision = fields["revision"]


class ChangeFeed(StateFeed):
    """A buffer of the changes of a state that a program has not read yet."""

    def __init__(self, state: str, revision: int) -> None:
        """Begin after a revision."""
        super().__init__(state, since=revision, unsafe=True)
        self._revision = revision
        self._unread_changes: deque[StateEntryFields] = deque()
        self._partial_entries: list[StateEntryFields] = []
        self._buffered_bytes = 0
        self._is_full = False
        """Whether the buffer is full because the program is slow, so that all further changes are dropped."""

    def encode(self) -> bytes:
        """Return the request for all changes that are not known yet."""
        self.fields = {**self.fields, "since": self._revision}
        self._partial_entries = []
        return super().encode()

    def apply_part(self, fields: StateFields) -> None:
        """Buffer changes that were made together, or a part of them."""
        if self._is_full:
            return
        self._partial_entries += fields["entries"]
        if not fields["has_more"]:
            self._buffered_bytes += sum(
                CHANGE_OVERHEAD_BYTES + len(each.get("value", "")) for each in self._partial_entries
            )
            self._unread_changes.extend(self._partial_entries)
            self._partial_entries, self._revision = [], fields["revision"]
            self._is_full = self._buffered_bytes > MAX_BUFFERED_BYTES

    def has_updates(self) -> bool:
        """Return whether there are changes, or will be no more."""
        return bool(self._unread_changes) or self._is_full or self.answer is not None

    def has_ended(self) -> bool:
        """Return whether there will be no more changes, and the program has taken all."""
        return not self._unread_changes and (self._is_full or self.answer is not None)

    def create_next_feed(self) -> ChangeFeed | None:
        """Return a new feed for the changes that this one has dropped; None: no more can be followed.

        Raises:
            ChangesLostError: they are not kept any more.
        """
        if self.answer is None:
            return ChangeFeed(self.state, self._revision)
        self.unwrap_answer()
        return None

    def pop_changes(self) -> Iterator[Change]:
        """Return the changes that have come, each of them once."""
        while self._unread_changes:
            each = self._unread_changes.popleft()
            # If another program has written no JSON, this call must fail, and not the membership's thread.
            value = decode_value(each["value"], each["key"]) if "value" in each else None
            # A program that stops before it has read all changes of one revision gets all of them again.
            is_last = not self._unread_changes or self._unread_changes[0]["revision"] != each["revision"]
            revision = each["revision"] if is_last else each["revision"] - 1
            yield Change(each["key"], value, is_deleted="value" not in each, revision=revision)


def ensure_copy(membership: GroupMembership, state: str, *, unsafe: bool) -> StateCopy:
    """Return this process's copy of a state, which may still be empty.

    Raises:
        ClusterError: this process is no member.
    """
    with membership.lock:
        found = next(
            (
                each
                for each in membership.outbox.pending_requests
                if isinstance(each, StateCopy) and each.state == state
            ),
            None,
        )
        if found is None or membership.is_over:
            found = StateCopy(state, unsafe=unsafe)
            membership.submit_request(found)
        return found
