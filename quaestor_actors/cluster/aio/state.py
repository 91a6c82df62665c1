"""Provides the asyncio version of `State`, a dictionary that all members of a group share via etcd."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from quaestor_actors.cluster.aio.waiting import ask_daemon, wait_until
from quaestor_actors.cluster.draft import Draft
from quaestor_actors.cluster.errors import StoreUnavailableError, ValueChangedError
from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.outbox import REQUEST_TIMEOUT_S
from quaestor_actors.cluster.peer import Change
from quaestor_actors.cluster.state import BaseSharedState, ResultT, change_key, raise_if_unreadable
from quaestor_actors.cluster.state_copy import ChangeFeed, follow_state
from quaestor_actors.cluster.state_values import decode_value, encode_values, validate_key, validate_name

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import SetStateFields


class State(BaseSharedState):
    """A dictionary that all members of a group share. The asyncio twin of `quaestor_actors.cluster.State`."""

    async def read(self, key: str, default: Any = None) -> Any:
        """Read the newest value of a key from etcd, whichever member has written it.

        Raises:
            StoreUnavailableError: etcd does not answer, or has no majority.
        """
        found = (await ask_daemon(self._membership, "get", {"state": self.name, "key": validate_key(key)}))["value"]
        return default if (text := found.get("value")) is None else decode_value(text, key)

    async def write(self, key: str, value: Any) -> None:
        """Write a value, and wait until a majority of etcd has it on disk and the local copy has it.

        Raises:
            NotLeaderError: the term is over; nothing was written.
            StoreUnavailableError: etcd does not answer; the text says whether the value may have been written.
            ClusterError: etcd refuses it; the text says why.
        """
        await self.update({key: value})

    async def update(self, values: Mapping[str, Any]) -> None:
        """Write up to 100 values atomically. This raises the same errors as `write`."""
        await self._set(self._build_request(encode_values(values)))

    async def delete(self, key: str) -> None:
        """Delete a key if it exists. This waits and raises as `write` does."""
        await self._set(self._build_request({key: None}))

    async def change(self, key: str, function: Callable[[Any], Any], *, default: Any = None) -> Any:
        """Atomically replace a key's value with `function(value)`, and return the new value.

        Args:
            key: the key.
            function: gets the current value, and is no coroutine function. It is called again if another member was
                faster.
            default: the value of a missing key.

        Raises:
            TypeError: the function has returned None.
        """
        return await self.transact(partial(change_key, key, function, default))

    async def transact(self, function: Callable[[Draft], ResultT]) -> ResultT:
        """Run a function as a transaction on the state, and return its result.

        Its changes are made together, or none of them is if it raises an error. The errors are those of `write`.

        Args:
            function: gets this state as a dictionary, and reads and changes up to 100 keys of it. It is not async.
                If another member was faster with one of them, it is called again, with the new values.
        """
        while True:
            draft = Draft.from_function(function, self._snapshot())
            try:
                if draft.revisions:
                    await self._set(self._build_request(draft.texts, draft.revisions))
            except ValueChangedError:
                if not await wait_until(self._membership, partial(self._is_newer_than, draft), REQUEST_TIMEOUT_S):
                    raise StoreUnavailableError(f"{self.name} is out of date, and etcd does not answer") from None
            else:
                if draft.error is not None:
                    raise draft.error
                return cast("ResultT", draft.result)

    def changes(self, since: int | None = None) -> AsyncIterator[Change]:
        """Return an iterator over all changes after a revision, in order, until this process leaves.

        Args:
            since: the revision; None: the current one of this copy.

        Raises:
            ChangesLostError: changes that old are not kept any more.
        """
        return self._follow(ChangeFeed(self.name, self.revision if since is None else since))

    async def _follow(self, feed: ChangeFeed | None) -> AsyncIterator[Change]:
        while feed is not None:
            self._membership.submit(feed)
            try:
                while not feed.has_ended():
                    await wait_until(self._membership, feed.has_updates)
                    for each in feed.pop_changes():
                        yield each
            finally:
                self._membership.outbox.forget(feed)
            feed = None if self._membership.has_ended else feed.resume()

    async def _set(self, fields: SetStateFields) -> None:
        revision = (await ask_daemon(self._membership, "set", fields))["written"]["revision"]
        has_arrived = partial(self._has_arrived, fields["values"], revision)
        if not await wait_until(self._membership, has_arrived, REQUEST_TIMEOUT_S):
            raise self._behind_error()


async def open_state(membership: GroupMembership, name: str, *, unsafe: bool, token: int | None = None) -> State:
    """Subscribe to a shared state, wait until all of it has arrived, and return it."""
    copy = follow_state(membership, validate_name(name), unsafe=unsafe)
    while not copy.has_advanced(parts := copy.received_chunk_count) and await wait_until(
        membership, partial(copy.has_advanced, parts), REQUEST_TIMEOUT_S
    ):
        pass
    raise_if_unreadable(membership, copy)
    return State(membership, copy, token)
