"""A shared state: a dictionary that all members of a group have in memory, and etcd on the disks of a majority."""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from copy import deepcopy
from functools import partial
from typing import Any, TypeVar, cast

from quaestor_actors.cluster.draft import Draft
from quaestor_actors.cluster.errors import NotLeaderError, StoreUnavailableError, ValueChangedError
from quaestor_actors.cluster.membership import Membership
from quaestor_actors.cluster.peer import Change
from quaestor_actors.cluster.request import REQUEST_TIMEOUT_S
from quaestor_actors.cluster.state_copy import Copy, Log, copy_of
from quaestor_actors.cluster.state_values import check_change, checked_key, checked_name, texts_of, value_in

Result = TypeVar("Result")


class KnownState(Mapping[str, Any]):
    """The part of `State` that never waits. Each read gives a new object, so a program may change it."""

    def __init__(self, membership: Membership, copy: Copy, token: int | None = None) -> None:
        """Take the copy of this process.

        Args:
            membership: that of this process.
            copy: the state in memory.
            token: the term in which alone this object writes; None: it always does.
        """
        self._membership = membership
        self._copy = copy
        self._token = token

    @property
    def name(self) -> str:
        """The name of the state."""
        return self._copy.state

    @property
    def revision(self) -> int:
        """Up to this number, this process knows all changes. It rises with each.

        Read it before the values: then `changes(since=...)` misses nothing that they do not have.
        """
        return self._copy.revision

    @property
    def trouble(self) -> str:
        """Why this copy may be out of date, such as an etcd without a majority; empty: it is not."""
        known = self._membership
        why_over = known.why_over or self._copy.why_over
        return why_over or known.outbox.lack_of("states") or known.trouble or self._copy.trouble

    def __getitem__(self, key: str) -> Any:
        """Return a value from memory."""
        if (found := self._present().get(key)) is None:
            raise KeyError(key)
        return value_in(found[0], key)

    def __iter__(self) -> Iterator[str]:
        """Return all keys."""
        return iter(self._whole())

    def __len__(self) -> int:
        """Return the number of keys."""
        return len(self._present())

    def __contains__(self, key: object) -> bool:
        """Return whether there is a key."""
        return isinstance(key, str) and self._present().get(key) is not None

    def items(self) -> ItemsView[str, Any]:
        """Return all keys and values as they were at one moment."""
        return self.copy().items()

    def values(self) -> ValuesView[Any]:
        """Return all values as they were at one moment."""
        return self.copy().values()

    def copy(self) -> dict[str, Any]:
        """Return everything as it was at one moment. `dict(state)` asks for each key, and fails if one vanishes."""
        return {key: value_in(text, key) for key, (text, _) in self._whole().items()}

    def __repr__(self) -> str:
        return f"<{self.name}: {len(self._copy)} keys at revision {self.revision}>"

    def _present(self) -> Copy:
        """Return the copy, but not in a forked child, where nothing would ever change it.

        Raises:
            ClusterError: this process was forked from the member.
        """
        if self._membership.is_forked:
            self._membership.check_is_member()
        return self._copy

    def _whole(self) -> Mapping[str, tuple[str, int]]:
        copy = self._present()
        with self._membership.lock:
            return copy.whole()

    def _draft(self, function: Callable[[Draft], Any]) -> Draft:
        """Return the changes of a function, which gets everything that this process knows."""
        return Draft.changed_by(function, self._whole())

    def _change(self, texts: Mapping[str, str | None], revisions: Mapping[str, int] | None = None) -> dict[str, Any]:
        """Return the request for a change.

        Args:
            texts: the new values as JSON; None: delete the key.
            revisions: those of the keys on which the change depends.
        """
        if self._token is not None and self._membership.is_over:
            raise NotLeaderError(f"the term {self._token} is over: this process has left the group, or was forked")
        check_change(texts, revisions or {})
        return {
            "state": self.name,
            "values": texts,
            "revisions": revisions or {},
            "token": self._token,
            # `state()` has checked the etcd.
            "unsafe": True,
        }

    def _has(self, texts: Mapping[str, str | None], revision: int) -> bool:
        """Return whether this process knows its own change, or never will."""
        if self._membership.is_over or self._copy.why_over:
            return True
        # Deleting missing keys changes nothing.
        are_gone = all(text is None and self._copy.get(key) is None for key, text in texts.items())
        return self._copy.revision >= revision or are_gone

    def _has_news(self, draft: Draft) -> bool:
        """Return whether this process knows another change of a key that a function has used."""
        return any(self._copy.revision_of(key) != revision for key, revision in draft.revisions.items())


class State(KnownState):
    """The state for a program without asyncio."""

    def read(self, key: str, default: Any = None) -> Any:
        """Return the newest value, whichever member has written it.

        Raises:
            StoreUnavailableError: etcd does not answer, or has no majority.
        """
        found = self._membership.ask("get", {"state": self.name, "key": checked_key(key)})["value"]
        return value_in(found["value"], key) if "value" in found else default

    def __setitem__(self, key: str, value: Any) -> None:
        """Write a value: `write`."""
        self.write(key, value)

    def __delitem__(self, key: str) -> None:
        """Delete a key: `delete`."""
        if key not in self:
            raise KeyError(key)
        self.delete(key)

    def write(self, key: str, value: Any) -> None:
        """Write a value, and return when a majority has it on disk, and this process in memory.

        Raises:
            NotLeaderError: the term is over; nothing was written.
            StoreUnavailableError: etcd does not answer; the text says whether the value may have been written.
            ClusterError: etcd refuses it; the text says why.
        """
        self.update({key: value})

    def update(self, values: Mapping[str, Any]) -> None:
        """Write up to 100 values together: no member ever sees only some of them. The errors are those of `write`."""
        self._set(self._change(texts_of(values)))

    def delete(self, key: str) -> None:
        """Delete a key if it exists, like `write`."""
        self._set(self._change({key: None}))

    def change(self, key: str, function: Callable[[Any], Any], *, default: Any = None) -> Any:
        """Replace a value by the one that a function returns for it, and return that. No change of others is lost.

        Args:
            key: the key.
            function: gets the present value. It is called again if another member was faster.
            default: the value of a missing key.

        Raises:
            TypeError: the function has returned None.
        """
        return self.transact(partial(replace_value, key, function, default))

    def transact(self, function: Callable[[Draft], Result]) -> Result:
        """Call a function as if no other member changed anything meanwhile, and return its result.

        Its changes are made together, or none of them is if it raises an error. The errors are those of `write`.

        Args:
            function: gets this state as a dictionary, and reads and changes up to 100 keys of it.
                If another member was faster with one of them, it is called again, with the new values.
        """
        while True:
            draft = self._draft(function)
            try:
                if draft.revisions:
                    self._set(self._change(draft.texts, draft.revisions))
            except ValueChangedError:
                if not self._membership.wait_until(partial(self._has_news, draft), REQUEST_TIMEOUT_S):
                    raise StoreUnavailableError(f"{self.name} is out of date, and etcd does not answer") from None
            else:
                if draft.error is not None:
                    raise draft.error
                return cast("Result", draft.result)

    def changes(self, since: int | None = None) -> Iterator[Change]:
        """Return each change after a revision, in order, until this process leaves the group.

        Args:
            since: the revision; None: the present one of this copy.

        Raises:
            ChangesLostError: so old changes are not kept any more.
        """
        return self._changes(Log(self.name, self.revision if since is None else since))

    def _changes(self, log: Log | None) -> Iterator[Change]:
        while log is not None:
            self._membership.begin(log)
            try:
                while not log.has_ended():
                    self._membership.wait_until(log.has_news, None)
                    yield from log.changes()
            finally:
                self._membership.outbox.forget(log)
            log = None if self._membership.is_over else log.next()

    def _set(self, fields: dict[str, Any]) -> None:
        revision = self._membership.ask("set", fields)["written"]["revision"]
        self._membership.wait_until(partial(self._has, fields["values"], revision), REQUEST_TIMEOUT_S)


def state_of(membership: Membership, name: str, *, unsafe: bool, token: int | None = None) -> State:
    """Return a state when this process has all of it."""
    copy = copy_of(membership, checked_name(name), unsafe=unsafe)
    while not copy.has_come(parts := copy.parts) and membership.wait_until(
        partial(copy.has_come, parts), REQUEST_TIMEOUT_S
    ):
        pass
    check_copy(membership, copy)
    return State(membership, copy, token)


def check_copy(membership: Membership, copy: Copy) -> None:
    """Complain if a state could not be read.

    Raises:
        ClusterError: etcd must not be used for it, or refuses.
        StoreUnavailableError: it did not answer in time.
    """
    if copy.answer is not None:
        membership.outbox.forget(copy)
        copy.outcome()
    if not copy.revision:
        raise StoreUnavailableError(f"{copy.state} cannot be read: {membership.trouble or 'etcd does not answer'}")


def replace_value(key: str, function: Callable[[Any], Any], default: Any, draft: Draft) -> Any:
    """Replace a value in a draft by the one that a function returns for it."""
    draft[key] = value = function(draft[key] if key in draft else deepcopy(default))
    if value is None:
        raise TypeError(f"the function for {key} has returned None: it must return the new value")
    return value
