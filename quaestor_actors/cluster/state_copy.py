"""A shared state as this process knows it: a copy of everything, and the changes for a program.

Both are questions to the daemon that have many answers. A member asks them again over each new connection.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any

from quaestor_actors.cluster.door import Message
from quaestor_actors.cluster.membership import Membership
from quaestor_actors.cluster.peer import Change
from quaestor_actors.cluster.request import Request
from quaestor_actors.cluster.state_values import value_in

MOST_WAITING_BYTES = 20_000_000
"""A program that is slow with its changes has about so many in memory. etcd keeps the others."""
CHANGE_BYTES = 500
"""What a change takes besides its value."""


def _nobody() -> None:
    """Wake no thread or task: they wait for the state, and not for one answer."""


class Feed(Request):
    """A question whose answers are a state, or its changes. It has `answer` only when there will be no more of them."""

    def __init__(self, state: str, *, since: int | None, unsafe: bool) -> None:
        """Take the name of the state, and the revision up to which it is known."""
        super().__init__("follow", {"state": state, "since": since, "unsafe": unsafe}, worker=0, wake=_nobody)
        self.state = state
        self.trouble = ""
        """Why the daemon may not have sent everything at present."""

    def receive(self, name: str, fields: Mapping[str, Any]) -> None:
        """Take an answer."""
        if name == "state":
            self.take(fields)
        elif name == "stale":
            self.trouble = fields["reason"] or ""
        else:
            super().receive(name, fields)

    def take(self, fields: Mapping[str, Any]) -> None:
        """Take a part of the state, or a change."""
        raise NotImplementedError


class Copy(Feed):
    """All keys with the texts of their values. Each change replaces or extends it, on the membership's thread."""

    def __init__(self, state: str, *, unsafe: bool) -> None:
        """Begin without any knowledge."""
        super().__init__(state, since=None, unsafe=unsafe)
        self.revision = 0
        """That of the last change; 0: the state is not known yet."""
        self.parts = 0
        """How many have arrived. A large state takes its time."""
        self._entries: dict[str, tuple[str, int]] = {}
        self._arriving: list[tuple[str, str | None, int]] = []
        """Keys, their texts (None: deleted) and revisions."""
        self._arriving_at = 0
        """The revision of the state or change whose parts arrive."""
        self._is_shared = False
        """Whether a program may be reading `_entries` as a whole, so that a change needs a new one."""
        self._awaits_whole = False

    def message(self) -> Message:
        """Ask for the whole state, of which a connection that broke may have brought a part."""
        self._arriving = []
        self._awaits_whole = True
        self.trouble = "the state is being read"
        return super().message()

    @property
    def is_outdated(self) -> bool:
        """Whether this is the state as a previous connection has brought it."""
        return bool(self.revision) and self.answer is None and (self.is_queued or self._awaits_whole)

    @property
    def why_over(self) -> str:
        """Why no more changes come, such as an etcd that refuses its user; empty: they do."""
        return "" if self.answer is None else str(self.answer["failed"]["reason"])

    def has_come(self, parts: int) -> bool:
        """Return whether the state is known, or cannot be read, or more parts of it have arrived."""
        return bool(self.revision or self.answer) or self.parts > parts

    def get(self, key: str) -> tuple[str, int] | None:
        """Return the text and the revision of a key."""
        return self._entries.get(key)

    def revision_of(self, key: str) -> int:
        """Return the last change of a key; 0: there is no such key."""
        found = self._entries.get(key)
        return 0 if found is None else found[1]

    def whole(self) -> Mapping[str, tuple[str, int]]:
        """Return all entries of one revision. The caller holds the membership's lock."""
        self._is_shared = True
        return self._entries

    def __len__(self) -> int:
        return len(self._entries)

    def take(self, fields: Mapping[str, Any]) -> None:
        """Take the whole state, changes that were made together, or a part of them."""
        if fields["revision"] != self._arriving_at:
            # If the daemon loses etcd while it sends the state, it begins anew.
            self._arriving, self._arriving_at = [], fields["revision"]
        self._arriving += [(each["key"], each.get("value"), each["revision"]) for each in fields["entries"]]
        self.parts += 1
        if fields["has_more"]:
            return
        if fields["is_whole"]:
            self._entries, self._is_shared, self.trouble = {}, False, ""
            self._awaits_whole = False
        elif self._is_shared:
            self._entries, self._is_shared = dict(self._entries), False
        for key, text, revision in self._arriving:
            if text is None:
                self._entries.pop(key, None)
            else:
                self._entries[key] = (text, revision)
        self._arriving = []
        self.revision = fields["revision"]


class Log(Feed):
    """The changes that a program has yet to take."""

    def __init__(self, state: str, revision: int) -> None:
        """Begin after a revision."""
        super().__init__(state, since=revision, unsafe=True)
        self._revision = revision
        self._pending: deque[Mapping[str, Any]] = deque()
        self._arriving: list[Mapping[str, Any]] = []
        self._size = 0
        self._is_full = False
        """Whether the program is so slow that this drops all further changes."""

    def message(self) -> Message:
        """Ask for all changes that are not known yet."""
        self.fields = {**self.fields, "since": self._revision}
        self._arriving = []
        return super().message()

    def take(self, fields: Mapping[str, Any]) -> None:
        """Take changes that were made together, or a part of them."""
        if self._is_full:
            return
        self._arriving += fields["entries"]
        if not fields["has_more"]:
            self._size += sum(CHANGE_BYTES + len(each.get("value", "")) for each in self._arriving)
            self._pending.extend(self._arriving)
            self._arriving, self._revision = [], fields["revision"]
            self._is_full = self._size > MOST_WAITING_BYTES

    def has_news(self) -> bool:
        """Return whether there are changes, or will be no more."""
        return bool(self._pending) or self._is_full or self.answer is not None

    def has_ended(self) -> bool:
        """Return whether there will be no more changes, and the program has taken all."""
        return not self._pending and (self._is_full or self.answer is not None)

    def next(self) -> Log | None:
        """Return the log with the changes that this one has dropped; None: no further one can be followed.

        Raises:
            ChangesLostError: they are not kept any more.
        """
        if self.answer is None:
            return Log(self.state, self._revision)
        self.outcome()
        return None

    def changes(self) -> Iterator[Change]:
        """Return the changes that have come, each of them once."""
        while self._pending:
            each = self._pending.popleft()
            # Not in `take`: if another program has written no JSON, this must fail, and not the membership's thread.
            value = value_in(each["value"], each["key"]) if "value" in each else None
            # A program that ends before it has the others of one step gets all of them again.
            is_last = not self._pending or self._pending[0]["revision"] != each["revision"]
            revision = each["revision"] if is_last else each["revision"] - 1
            yield Change(each["key"], value, is_deleted="value" not in each, revision=revision)


def copy_of(membership: Membership, state: str, *, unsafe: bool) -> Copy:
    """Return this process's copy of a state, which may still be empty.

    Raises:
        ClusterError: this process is no member.
    """
    with membership.lock:
        found = next(
            (each for each in membership.outbox.pending if isinstance(each, Copy) and each.state == state), None
        )
        if found is None or membership.is_over:
            found = Copy(state, unsafe=unsafe)
            membership.begin(found)
        return found
