"""Sends a group's shared state, and then each change of it, to the members that subscribe to it.

The state machine in `core.follower` decides when to list the keys, watch them and verify the watch.

A new subscriber gets an etcd watch of its own until it has caught up. It then shares one watch with the other
subscribers on this host, because a further watch costs the daemon more than forwarding each change. The daemon does not
store the state's values.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import aclosing
from dataclasses import field, replace
from typing import TYPE_CHECKING, TypeVar

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.store_thread import TaskSpawner, build_watch_failure_event, receive_event
from quaestor_actors.core import follower
from quaestor_actors.core.follower import KeyWatcherPhase, KeyWatcherState
from quaestor_actors.core.store import Deleted, KeyValue, Listing, StoreDeniedError, StoreError, WatchBatch
from quaestor_actors.core.store_requests import (
    KeyChangesReceived,
    KeysListed,
    KeysListedForConsistencyCheck,
    ListAllKeys,
    ListKeysForConsistencyCheck,
    ListOrWatchFailed,
    WatchKeys,
)
from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import FailureKind, StateEntryFields, StateUpdateFields
    from quaestor_actors.util.json_types import Json

MESSAGE_PART_BYTES = 200_000
"""The approximate size in bytes of each message when a large shared state is sent in parts.

Splitting lets other messages reach the member between the parts.
"""

EtcdEntryT = TypeVar("EtcdEntryT", bound=KeyValue | Deleted)


@dataclass(eq=False, slots=True)
class SharedStateSubscriber:
    """One member's subscription to one shared state of its group."""

    connection: ControlConnection
    request_id: Json
    """The id that the member has given its request."""
    since: int | None
    """The revision after which the member wants all changes, or None if it wants a full copy.

    This is a revision as members see it, which is etcd's revision plus an offset.
    """
    revision: int = 0
    """The etcd revision up to which the member has received all changes, or 0 if it has nothing yet."""
    stale_reason: str = ""
    """The reason last sent to the member for why its copy of the shared state may be stale."""
    watch: SharedStateWatch | None = None
    """The etcd watch that serves this subscriber, or None if the subscription has ended."""

    def send(self, line: bytes) -> None:
        """Send an encoded part of the shared state to the member, prefixed with its request id.

        The line comes from `_encode_lines`.
        """
        self.connection.send_line(b'{"state":{"id":' + json.dumps(self.request_id).encode() + line)

    def leave_watch(self) -> None:
        """Detach this subscriber from its watch, and close the watch if it has no other subscribers."""
        watch, self.watch = self.watch, None
        if watch is not None:
            watch.subscribers.remove(self)
            if not watch.subscribers:
                watch.close()

    def end_with_failure(self, kind: FailureKind, reason: str) -> None:
        """End the subscription, and send the member the reason."""
        self.connection.send({"failed": {"id": self.request_id, "kind": kind, "reason": reason}})
        self.leave_watch()


@dataclass(frozen=True, slots=True)
class SharedStateWatchRegistry:
    """All watches of shared states in one etcd."""

    etcd: EtcdStore
    loop: TaskSpawner
    get_revision_offset: Callable[[], int]
    """A function that returns the number to add to an etcd revision before it is sent to members."""
    watches_by_prefix: dict[str, set[SharedStateWatch]] = field(default_factory=dict)

    def add_subscriber(
        self, reader: SharedStateSubscriber, prefix: str, check_etcd: Callable[[], Awaitable[str]]
    ) -> None:
        """Start an etcd watch that sends a shared state to a new subscriber.

        `check_etcd` returns why this etcd must not be used, or an empty text.
        """
        state = KeyWatcherState(resumes_watch_without_relisting=True)
        if reader.since is not None:
            reader.revision = reader.since - self.get_revision_offset()
            state = follower.schedule_etcd_watch_restart(
                replace(state, revision=reader.revision, relist_reason=""), _read_loop_time()
            )
        SharedStateWatch(self, prefix, reader, state, check_etcd=check_etcd)


class SharedStateWatch:
    """Watches one shared state in etcd, and sends its changes to a set of subscribers.

    A subscriber that reads too slowly is moved to a watch of its own, so that it does not delay the others. A watch
    with only one subscriber waits for it.
    """

    def __init__(
        self,
        watches: SharedStateWatchRegistry,
        prefix: str,
        reader: SharedStateSubscriber,
        state: KeyWatcherState,
        *,
        check_etcd: Callable[[], Awaitable[str]] | None = None,
        unsent: Sequence[KeyValue | Deleted] = (),
    ) -> None:
        """Start watching a shared state in etcd for its first subscriber.

        Args:
            watches: the registry to which this watch is added.
            prefix: the beginning of the state's keys.
            reader: the first subscriber.
            state: what the reader knows once it has got `unsent`.
            check_etcd: returns why this etcd must not be used, or an empty text; None: it is in use already.
            unsent: changes that the reader has yet to get.
        """
        self._watch_registry, self._prefix, self._key_watcher_state, self._find_reason_to_refuse_etcd = (
            watches,
            prefix,
            state,
            check_etcd,
        )
        self.subscribers: set[SharedStateSubscriber] = set()
        self._key_watcher_event_queue: asyncio.Queue[follower.KeyWatcherEvent] = asyncio.Queue(maxsize=1)
        self._is_waiting_for_next_event = False
        """Whether the watch waits for the next event, and its subscribers have received everything."""
        self._request_tasks: list[asyncio.Task[None]] = []
        """The tasks of this watch's running etcd requests.

        This is either one task that lists all keys, or one that watches them, followed by the latest task that verifies
        the watch.
        """
        self._move_subscriber_to_this_watch(reader)
        watches.watches_by_prefix.setdefault(prefix, set()).add(self)
        self._task = watches.loop.spawn(self._follow_state(unsent))

    def close(self) -> None:
        """Cancel all requests to etcd, and unregister this watch."""
        for task in (self._task, *self._request_tasks):
            task.cancel()
        self._watch_registry.watches_by_prefix[self._prefix].remove(self)
        if not self._watch_registry.watches_by_prefix[self._prefix]:
            del self._watch_registry.watches_by_prefix[self._prefix]

    def _move_subscriber_to_this_watch(self, reader: SharedStateSubscriber) -> None:
        reader.leave_watch()
        reader.watch = self
        self.subscribers.add(reader)

    async def _follow_state(self, unsent: Sequence[KeyValue | Deleted]) -> None:
        await self._send_changes(unsent)
        while self.subscribers:
            self._key_watcher_state, requests = follower.collect_due_etcd_requests(
                self._key_watcher_state, _read_loop_time()
            )
            for request in requests:
                self._start_etcd_request(request)
            self._is_waiting_for_next_event = True
            self._merge_with_watches_of_same_state()
            event = await receive_event(self._key_watcher_event_queue, self._key_watcher_state)
            self._is_waiting_for_next_event = False
            await self._apply_event(event)

    async def _apply_event(self, event: follower.KeyWatcherEvent) -> None:
        hashed = event
        if isinstance(event, KeyChangesReceived):
            hashed = replace(event, batch=replace(event.batch, events=_replace_values_with_hashes(event.batch.events)))
        state, update = follower.handle_key_watcher_event(self._key_watcher_state, hashed, _read_loop_time())
        was_current, self._key_watcher_state = (
            self._key_watcher_state.are_keys_up_to_date,
            follower.clear_etcd_outage_if_recovered(state),
        )
        if isinstance(event, KeyChangesReceived) and isinstance(update, WatchBatch):
            await self._send_changes(event.batch.events)
        stale_reason = (
            state.relist_reason if self._key_watcher_state.outage is None else self._key_watcher_state.outage.reason
        )
        for reader in tuple(self.subscribers):
            has_copy = reader.since is None and reader.revision > 0
            if isinstance(update, ListOrWatchFailed) and update.is_refused and not has_copy:
                reader.end_with_failure("input", update.reason)
            elif reader.since is not None and not state.are_keys_up_to_date:
                reader.end_with_failure(
                    "gone", f"the changes since {reader.since} are not kept any more: {state.relist_reason}"
                )
            elif reader.since is None and stale_reason != reader.stale_reason:
                reader.stale_reason = stale_reason
                reader.connection.send({"stale": {"id": reader.request_id, "reason": stale_reason or None}})
        if was_current and not state.are_keys_up_to_date:
            # Each reader gets the whole state at its own speed.
            for reader in tuple(self.subscribers)[1:]:
                SharedStateWatch(self._watch_registry, self._prefix, reader, self._key_watcher_state)

    # Sharing one watch

    def _merge_with_watches_of_same_state(self) -> None:
        for other in tuple(self._watch_registry.watches_by_prefix[self._prefix] - {self}):
            for kept, ended in ((other, self), (self, other)):
                if kept._can_serve_subscribers_of_watch(ended):  # noqa: SLF001 - of this class
                    for reader in tuple(ended.subscribers):
                        kept._move_subscriber_to_this_watch(reader)  # noqa: SLF001 - of this class

    def _can_serve_subscribers_of_watch(self, other: SharedStateWatch) -> bool:
        """Return whether this watch can serve the subscribers of another watch as well.

        That requires that this watch will send every change that they still lack, and that its consistency checks cover
        the keys that they have received.
        """
        if not all(
            each.subscribers
            and each._is_waiting_for_next_event  # noqa: SLF001 - of this class
            and each._key_watcher_state.is_watch_running_and_consistent  # noqa: SLF001 - of this class
            for each in (self, other)
        ):
            return False
        own, theirs = self._key_watcher_state, other._key_watcher_state
        if theirs.hashes_by_key is None:
            return own.revision == theirs.revision
        return (
            own.hashes_by_key is not None
            and own.revision <= theirs.revision
            and own.hashes_by_key == theirs.hashes_by_key
        )

    # Sending

    async def _send_changes(self, changes: Sequence[KeyValue | Deleted]) -> None:
        if not changes:
            return
        revision, offset = changes[-1].mod_revision, self._watch_registry.get_revision_offset()
        lines: dict[int, list[bytes]] = {}
        for reader in [each for each in self.subscribers if each.revision < revision]:
            known = max(reader.revision, changes[0].mod_revision - 1)
            if known not in lines:
                unknown = (each for each in changes if each.mod_revision > known)
                lines[known] = list(_encode_lines(self._prefix, unknown, revision, offset, is_whole=False))
            if len(self.subscribers) == 1:
                await _send_lines_when_writable(reader, lines[known])
            elif reader.connection.is_writable:
                for line in lines[known]:
                    reader.send(line)
            else:
                state = replace(self._key_watcher_state, phase=KeyWatcherPhase.NONE, pending_consistency_check=None)
                SharedStateWatch(self._watch_registry, self._prefix, reader, state, unsent=changes)
                continue
            reader.revision = revision

    # Requests to etcd

    def _start_etcd_request(self, request: follower.KeyWatcherRequest) -> None:
        assert isinstance(request, ListAllKeys | WatchKeys | ListKeysForConsistencyCheck)  # noqa: S101 - there is no lease
        kept = 1 if isinstance(request, ListKeysForConsistencyCheck) else 0
        for task in self._request_tasks[kept:]:
            task.cancel()
        self._request_tasks[kept:] = [self._watch_registry.loop.spawn(self._perform_etcd_request(request))]

    async def _perform_etcd_request(self, request: ListAllKeys | WatchKeys | ListKeysForConsistencyCheck) -> None:
        etcd, number, answer = self._watch_registry.etcd, request.number, self._key_watcher_event_queue.put
        try:
            await self._require_usable_etcd()
            match request:
                case ListAllKeys():
                    await answer(
                        KeysListed(
                            number=number, listing=await self._fetch_and_send_whole_state(tuple(self.subscribers))
                        )
                    )
                case ListKeysForConsistencyCheck():
                    is_unchanged = (await etcd.get(self._prefix)).revision == request.last_checked_etcd_revision
                    await answer(
                        KeysListedForConsistencyCheck(
                            number=number, listing=None if is_unchanged else await self._fetch_and_send_whole_state(())
                        )
                    )
                case WatchKeys():
                    async with aclosing(etcd.watch(self._prefix, from_revision=request.from_revision)) as batches:
                        async for batch in batches:
                            await answer(KeyChangesReceived(number=number, batch=batch))
        except StoreError as error:
            await answer(build_watch_failure_event(number, error))

    async def _require_usable_etcd(self) -> None:
        if self._find_reason_to_refuse_etcd is not None and (reason := await self._find_reason_to_refuse_etcd()):
            raise StoreDeniedError(reason)
        self._find_reason_to_refuse_etcd = None

    async def _fetch_and_send_whole_state(self, readers: Sequence[SharedStateSubscriber]) -> Listing:
        """Read the whole shared state from etcd, and send it to the given subscribers.

        Return the listing, with hashes in place of its values.
        """
        entries: list[KeyValue] = []
        revision, offset = 0, self._watch_registry.get_revision_offset()
        async with aclosing(self._watch_registry.etcd.iter_pages(self._prefix, page_bytes=MESSAGE_PART_BYTES)) as pages:
            async for page in pages:
                revision = page.revision
                entries += _replace_values_with_hashes(page.entries)
                for reader in readers:
                    lines = _encode_lines(self._prefix, page.entries, revision, offset, is_whole=True, has_more=True)
                    await _send_lines_when_writable(reader, lines)
        for reader in readers:
            await _send_lines_when_writable(reader, _encode_lines(self._prefix, (), revision, offset, is_whole=True))
            reader.revision, reader.stale_reason = revision, ""
        return Listing(revision=revision, entries=tuple(entries))


def _read_loop_time() -> float:
    return asyncio.get_running_loop().time()


def _replace_values_with_hashes(entries: Iterable[EtcdEntryT]) -> tuple[EtcdEntryT, ...]:
    return tuple(replace(each, value=str(hash(each.value))) if isinstance(each, KeyValue) else each for each in entries)


async def _send_lines_when_writable(reader: SharedStateSubscriber, lines: Iterable[bytes]) -> None:
    """Send lines to a subscriber, waiting before each until its connection is writable."""
    for line in lines:
        await reader.connection.wait_until_writable()
        reader.send(line)


def _encode_lines(
    prefix: str,
    entries: Iterable[KeyValue | Deleted],
    revision: int,
    offset: int,
    *,
    is_whole: bool,
    has_more: bool = False,
) -> Iterator[bytes]:
    """Encode entries of a shared state as message lines, without the part with the request id.

    That part differs for each member.
    """
    parts = list(_split_into_parts(prefix, entries, offset))
    for part in parts:
        is_last = part is parts[-1] and not has_more
        fields: StateUpdateFields = {
            "revision": revision + offset,
            "entries": part,
            "is_whole": is_whole,
            "has_more": not is_last,
        }
        yield b"," + json.dumps(fields, separators=(",", ":")).encode()[1:] + b"}\n"


def _split_into_parts(
    prefix: str, entries: Iterable[KeyValue | Deleted], offset: int
) -> Iterator[list[StateEntryFields]]:
    """Split entries of a shared state into lists of about `MESSAGE_PART_BYTES`, one for each message."""
    part: list[StateEntryFields] = []
    size = 0
    for entry in entries:
        document: StateEntryFields = {"key": entry.key.removeprefix(prefix), "revision": entry.mod_revision + offset}
        if isinstance(entry, KeyValue):
            document["value"] = entry.value
            size += len(entry.value)
        size += len(entry.key)
        part.append(document)
        if size > MESSAGE_PART_BYTES:
            yield part
            part, size = [], 0
    yield part
