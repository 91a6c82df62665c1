"""A shared state, which is a dictionary that all members of a group have in memory.

etcd stores it on the disks of a majority of its hosts.
"""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from copy import deepcopy
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast

from quaestor_actors.cluster.draft import Draft, refuse_coroutine
from quaestor_actors.cluster.errors import NotLeaderError, StoreUnavailableError, ValueChangedError
from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.outbox import REQUEST_TIMEOUT_S
from quaestor_actors.cluster.peer import Change
from quaestor_actors.cluster.state_copy import ChangeFeed, LocalStateCopy, follow_state
from quaestor_actors.cluster.state_values import check_limits, decode_value, encode_values, validate_key, validate_name

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import SetStateFields

ResultT = TypeVar("ResultT")


class BaseSharedState(Mapping[str, Any]):
    """The base class with the non-blocking methods of `State`.

    Each read gives a new object, so a program may change it.
    """

    def __init__(self, membership: GroupMembership, copy: LocalStateCopy, token: int | None = None) -> None:
        """Wrap this process's local copy of a shared state.

        Args:
            membership: the membership of this process.
            copy: the state in memory.
            token: the only term in which this object may write; None: it may always write.
        """
        self._membership = membership
        self._copy = copy
        self._token = token

    @property
    def name(self) -> str:
        """The name of the state."""
        return self._copy.state_name

    @property
    def revision(self) -> int:
        """The etcd revision up to which this process knows all changes. It rises with each change.

        To follow a state without gaps, first read `revision`, then read the values, and then pass that revision to
        `changes(since=...)`.
        """
        return self._copy.revision

    @property
    def trouble(self) -> str:
        """The reason why this process's copy of the state may be out of date, or "" if it is current.

        For example, etcd may have lost its quorum. After an outage, the reason stays until the daemon has compared the
        copy with etcd. A change that etcd fails to send gives no reason. A periodic check finds it, within about a
        minute for a small state and 15 minutes for the largest.
        """
        membership = self._membership
        why_over = membership.end_reason or self._copy.end_reason
        return (
            why_over or membership.outbox.explain_missing("states") or membership.last_error or self._copy.stale_reason
        )

    def __getitem__(self, key: str) -> Any:
        """Return the value of a key from the local copy."""
        if (found := self._live_copy().get(key)) is None:
            raise KeyError(key)
        return decode_value(found[0], key)

    def __iter__(self) -> Iterator[str]:
        """Iterate over a snapshot of all keys."""
        return iter(self._snapshot())

    def __len__(self) -> int:
        """Return the number of keys."""
        return len(self._live_copy())

    def __contains__(self, key: object) -> bool:
        """Return whether the local copy has the key."""
        return isinstance(key, str) and self._live_copy().get(key) is not None

    def items(self) -> ItemsView[str, Any]:
        """Return the keys and values of a consistent snapshot of the state."""
        return self.copy().items()

    def values(self) -> ValuesView[Any]:
        """Return the values of a consistent snapshot of the state."""
        return self.copy().values()

    def copy(self) -> dict[str, Any]:
        """Return a consistent snapshot of the state as a dictionary.

        In contrast, `dict(state)` reads each key separately, and fails if one vanishes.
        """
        return {key: decode_value(text, key) for key, (text, _) in self._snapshot().items()}

    def __repr__(self) -> str:
        return f"<{self.name}: {len(self._copy)} keys at revision {self.revision}>"

    def _live_copy(self) -> LocalStateCopy:
        """Raise `ClusterError` in a forked child, where the copy would never be updated."""
        if self._membership.is_forked:
            self._membership.raise_if_not_member()
        return self._copy

    def _snapshot(self) -> Mapping[str, tuple[str, int]]:
        copy = self._live_copy()
        with self._membership.lock:
            return copy.snapshot_entries()

    def _build_request(
        self, texts: Mapping[str, str | None], revisions: Mapping[str, int] | None = None
    ) -> SetStateFields:
        """A text of None deletes its key. `revisions` are those of the keys on which the change depends."""
        if self._token is not None and self._membership.has_ended:
            raise NotLeaderError(f"the term {self._token} is over: this process has left the group, or was forked")
        check_limits(texts, revisions or {})
        return {
            "state": self.name,
            "values": texts,
            "revisions": revisions or {},
            "token": self._token,
            # `state()` has checked the etcd.
            "unsafe": True,
        }

    def _has_arrived(self, texts: Mapping[str, str | None], revision: int) -> bool:
        """Return whether the local copy has received this process's write, or never will."""
        if self._membership.has_ended or self._copy.end_reason:
            return True
        # Deleting missing keys changes nothing.
        are_gone = all(text is None and self._copy.get(key) is None for key, text in texts.items())
        return self._copy.revision >= revision or are_gone

    def _behind_error(self) -> StoreUnavailableError:
        """Return the error for a write that etcd has confirmed, but that has not reached the local copy in time."""
        reason = self.trouble or "the change has not arrived"
        return StoreUnavailableError(f"this process's copy of {self.name} is behind: {reason}; the value was written")

    def _is_newer_than(self, draft: Draft) -> bool:
        return any(self._copy.get_revision(key) != revision for key, revision in draft.revisions.items())


class State(BaseSharedState):
    """A dictionary that all members of a group share, for programs without asyncio.

    Example:
        stock = cluster.state("stock")
        stock["apples"] = 10
        stock.change("apples", lambda count: count - 1)
    """

    def read(self, key: str, default: Any = None) -> Any:
        """Read the newest value of a key from etcd, whichever member has written it.

        Raises:
            StoreUnavailableError: etcd does not answer, or has no majority.
        """
        found = self._membership.ask("get", {"state": self.name, "key": validate_key(key)})["value"]
        return default if (text := found.get("value")) is None else decode_value(text, key)

    def __setitem__(self, key: str, value: Any) -> None:
        """Write a value, as `write` does."""
        self.write(key, value)

    def __delitem__(self, key: str) -> None:
        """Delete a key, as `delete` does."""
        if key not in self:
            raise KeyError(key)
        self.delete(key)

    def write(self, key: str, value: Any) -> None:
        """Write a value, and wait until a majority of etcd has it on disk and the local copy has it.

        Raises:
            NotLeaderError: the term is over; nothing was written.
            StoreUnavailableError: etcd does not answer; the text says whether the value may have been written.
            ClusterError: etcd refuses it; the text says why.
        """
        self.update({key: value})

    def update(self, values: Mapping[str, Any]) -> None:
        """Write up to 100 values atomically. This raises the same errors as `write`."""
        self._set(self._build_request(encode_values(values)))

    def delete(self, key: str) -> None:
        """Delete a key if it exists. This waits and raises as `write` does."""
        self._set(self._build_request({key: None}))

    def change(self, key: str, function: Callable[[Any], Any], *, default: Any = None) -> Any:
        """Atomically replace a key's value with `function(value)`, and return the new value.

        Args:
            key: the key.
            function: gets the current value. It is called again if another member was faster.
            default: the value of a missing key.

        Raises:
            TypeError: the function has returned None.
        """
        return self.transact(partial(change_key, key, function, default))

    def transact(self, function: Callable[[Draft], ResultT]) -> ResultT:
        """Run a function as a transaction on the state, and return its result.

        Its changes are made together, or none of them is if it raises an error. The errors are those of `write`.

        Args:
            function: gets this state as a dictionary, and reads and changes up to 100 keys of it.
                If another member was faster with one of them, it is called again, with the new values.
        """
        while True:
            draft = Draft.from_function(function, self._snapshot())
            try:
                if draft.revisions:
                    self._set(self._build_request(draft.texts, draft.revisions))
            except ValueChangedError:
                if not self._membership.wait_until(partial(self._is_newer_than, draft), REQUEST_TIMEOUT_S):
                    raise StoreUnavailableError(f"{self.name} is out of date, and etcd does not answer") from None
            else:
                if draft.error is not None:
                    raise draft.error
                return cast("ResultT", draft.result)

    def changes(self, since: int | None = None) -> Iterator[Change]:
        """Return an iterator over all changes after a revision, in order, until this process leaves.

        Args:
            since: the revision; None: the current one of this copy.

        Raises:
            ChangesLostError: changes that old are not kept any more.
        """
        return self._follow(ChangeFeed(self.name, self.revision if since is None else since))

    def _follow(self, feed: ChangeFeed | None) -> Iterator[Change]:
        while feed is not None:
            self._membership.submit(feed)
            try:
                while not feed.has_ended():
                    self._membership.wait_until(feed.has_updates, None)
                    yield from feed.pop_changes()
            finally:
                self._membership.outbox.forget(feed)
            feed = None if self._membership.has_ended else feed.resume()

    def _set(self, fields: SetStateFields) -> None:
        revision = self._membership.ask("set", fields)["written"]["revision"]
        has_arrived = partial(self._has_arrived, fields["values"], revision)
        if not self._membership.wait_until(has_arrived, REQUEST_TIMEOUT_S):
            raise self._behind_error()


def open_state(membership: GroupMembership, name: str, *, unsafe: bool, token: int | None = None) -> State:
    """Subscribe to a shared state, wait until all of it has arrived, and return it."""
    copy = follow_state(membership, validate_name(name), unsafe=unsafe)
    while not copy.has_advanced(parts := copy.received_chunk_count) and membership.wait_until(
        partial(copy.has_advanced, parts), REQUEST_TIMEOUT_S
    ):
        pass
    raise_if_unreadable(membership, copy)
    return State(membership, copy, token)


def raise_if_unreadable(membership: GroupMembership, copy: LocalStateCopy) -> None:
    if copy.answer is not None:
        membership.outbox.forget(copy)
        copy.unwrap()
    if not copy.revision:
        raise StoreUnavailableError(
            f"{copy.state_name} cannot be read: {membership.last_error or 'etcd does not answer'}"
        )


def change_key(key: str, function: Callable[[Any], Any], default: Any, draft: Draft) -> Any:
    draft[key] = value = refuse_coroutine(function(draft[key] if key in draft else deepcopy(default)))
    if value is None:
        raise TypeError(f"the function for {key} has returned None: it must return the new value")
    return value
