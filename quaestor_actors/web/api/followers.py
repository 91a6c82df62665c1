"""Reads a cluster's new events and remote output once for all streaming API clients.

Nothing runs while there is no client.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress

from starlette.concurrency import run_in_threadpool

from quaestor_actors.actors.messages.records import OutputReply
from quaestor_actors.adapters.output.changed_files import DirectorySubscription, FileChangeDispatcher
from quaestor_actors.adapters.output.member_output import OutputPosition
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.periods import Period
from quaestor_actors.operations.queries.events_of_hosts import MAX_EVENT_DELAY_S, AllHostsEventReader
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.output_of_hosts import fetch_output_after
from quaestor_actors.operations.queries.records import MULTI_HOST_FOLLOW_POLL_INTERVAL_S, require_log_directory
from quaestor_actors.operations.views.events import HostEvent
from quaestor_actors.util import bounded
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.web.api.received_events import ReceivedEventTracker

MAX_BUFFERED_EVENT_BATCHES = 200
"""The greatest number of event batches that are kept in memory for slow clients.

A client that needs older batches reads them from the files.
"""
MIN_FILE_READ_INTERVAL_S = 0.05
"""The minimum seconds between two reads of event files that change constantly."""
_NEXT_PAGE_DELAY_S = 0.02
"""The seconds for which a request for the next page of another host's output waits for those of other clients."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EventBatch:
    """A group of events that were read together."""

    events: Sequence[HostEvent]
    all_received_before_by_host: Mapping[str, float]
    """A timestamp for each host name. This batch and the earlier ones hold all of that host's events before it."""


@dataclass(eq=False, slots=True)
class FeedPosition:
    """How far one client has read the feed."""

    next_batch_number: int


def open_cluster_events(cluster: RunningCluster, selectors: Sequence[str]) -> AllHostsEventReader:
    return AllHostsEventReader(require_log_directory(cluster.directory), RemoteLogFetcher(cluster), selectors)


class EventFeed:
    """The shared source of new events from all hosts for the API's streaming clients."""

    def __init__(self, cluster: RunningCluster, changes: FileChangeDispatcher) -> None:
        self._cluster = cluster
        self._file_change_dispatcher = changes
        self._client_positions: set[FeedPosition] = set()
        self._reader_start_lock = asyncio.Lock()
        self._tasks: list[asyncio.Task[None]] = []
        self._batches: deque[EventBatch] = deque(maxlen=MAX_BUFFERED_EVENT_BATCHES)
        self._batch_added = asyncio.Event()
        self.next_batch_number = 0
        """The sequence number that the next batch of events will get."""
        self.received_events = ReceivedEventTracker({})
        """The record of all events that the feed has read, in the same form as a streaming client's record."""

    @asynccontextmanager
    async def subscribe(self) -> AsyncIterator[FeedPosition]:
        """Register a client for the duration of the context, and start reading events if it is the first."""
        position = FeedPosition(self.next_batch_number)
        self._client_positions.add(position)
        try:
            async with self._reader_start_lock:
                if not self._tasks:
                    await self._start_reading_events()
            yield position
        finally:
            self._client_positions.remove(position)
            if not self._client_positions:
                self._stop_reading_events()

    async def wait_for_batches(self, position: FeedPosition, timeout_s: float) -> list[EventBatch] | None:
        """Wait for and return the event batches from a client's position on, and advance it.

        Return an empty list on timeout, or None if the batches were already discarded.

        Raises:
            QuaestorError: the events cannot be followed.
        """
        if (number := position.next_batch_number) == self.next_batch_number:
            try:
                async with asyncio.timeout(timeout_s):
                    await self._batch_added.wait()
            except TimeoutError:
                return []
        for task in self._tasks:
            if task.done():
                task.result()
        first, position.next_batch_number = self.next_batch_number - len(self._batches), self.next_batch_number
        return None if number < first else list(self._batches)[number - first :]

    async def _start_reading_events(self) -> None:
        source = await run_in_threadpool(open_cluster_events, self._cluster, ())
        recent = await run_in_threadpool(source.read_newest_events, Period(since=time.time() - MAX_EVENT_DELAY_S), None)
        self.received_events = ReceivedEventTracker(source.compute_read_up_to_times_by_host())
        self.received_events.record_and_return_new_events(recent)
        self._tasks = [asyncio.create_task(self._watch_local_events(source))]
        if source.has_other_hosts:
            self._tasks.append(asyncio.create_task(self._poll_remote_events(source)))
        for task in self._tasks:
            task.add_done_callback(lambda _: self._wake_clients())

    def _stop_reading_events(self) -> None:
        for task in self._tasks:
            task.cancel()
        self._tasks = []
        self._batches.clear()

    async def _watch_local_events(self, source: AllHostsEventReader) -> None:
        logs = await run_in_threadpool(require_log_directory, self._cluster.directory)
        others = (logs / "cluster.events", source.group_event_path)
        files = DirectorySubscription(self._file_change_dispatcher, others, directory=logs, suffix=".events")
        try:
            while True:
                changed = await files.wait_for_changes()
                self._add_batch(bounded.write_with_timeout(logs, source.read_new_local_events, changed), source)
                await asyncio.sleep(MIN_FILE_READ_INTERVAL_S)
        finally:
            files.close()

    async def _poll_remote_events(self, source: AllHostsEventReader) -> None:
        while True:
            await asyncio.sleep(MULTI_HOST_FOLLOW_POLL_INTERVAL_S)
            self._add_batch(await run_in_threadpool(source.fetch_new_remote_events), source)

    def _add_batch(self, events: Sequence[HostEvent], source: AllHostsEventReader) -> None:
        if events:
            batch = EventBatch(events=events, all_received_before_by_host=source.compute_read_up_to_times_by_host())
            self.received_events.record_and_return_new_events(events)
            self.received_events.forget_events_before(batch.all_received_before_by_host)
            oldest_needed = min((each.next_batch_number for each in self._client_positions), default=0)
            while len(self._batches) > self.next_batch_number - oldest_needed:
                self._batches.popleft()
            self._batches.append(batch)
            self.next_batch_number += 1
            self._wake_clients()

    def _wake_clients(self) -> None:
        """Wake all clients that are waiting for a new batch of events."""
        self._batch_added.set()
        self._batch_added = asyncio.Event()


LogPositionsByHostAndMember = Mapping[str, Mapping[str, OutputPosition]]
"""The read positions in the members' log output, by host and member."""


class RemoteOutputPoller:
    """The poller that fetches new output lines from the other hosts, shared by all API clients."""

    def __init__(self, cluster: RunningCluster) -> None:
        self._cluster = cluster
        self._waiting_requests_by_delay: dict[
            float, list[tuple[LogPositionsByHostAndMember, asyncio.Future[Mapping[str, OutputReply]]]]
        ] = {}
        self._poll_tasks: set[asyncio.Task[None]] = set()

    async def fetch_output_after(
        self, positions: LogPositionsByHostAndMember, *, is_behind: bool = False
    ) -> Mapping[str, OutputReply]:
        """Wait for the next poll of the other hosts, and return what their members wrote after the given log positions.

        One poll serves several clients, so the result may also contain the output of members that other clients follow.
        Clients whose last reply left lines unread (`is_behind`) share a poll that comes sooner.
        """
        answer: asyncio.Future[Mapping[str, OutputReply]] = asyncio.get_running_loop().create_future()
        delay_s = _NEXT_PAGE_DELAY_S if is_behind else MULTI_HOST_FOLLOW_POLL_INTERVAL_S
        if delay_s not in self._waiting_requests_by_delay:
            task = asyncio.create_task(self._poll_after_delay(delay_s))
            self._poll_tasks.add(task)
            task.add_done_callback(self._poll_tasks.discard)
        self._waiting_requests_by_delay.setdefault(delay_s, []).append((positions, answer))
        return await answer

    async def _poll_after_delay(self, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        waiting = self._waiting_requests_by_delay.pop(delay_s)
        while waiting:
            # Clients that follow the same member have the same position, but for the first moments.
            merged: dict[str, dict[str, OutputPosition]] = {}
            served = [answer for positions, answer in waiting if _try_merge_log_read_positions(merged, positions)]
            waiting = [each for each in waiting if each[1] not in served]
            replies = await run_in_threadpool(self._request_output, merged)
            for answer in served:
                if not answer.done():
                    answer.set_result(replies)

    def _request_output(self, positions: LogPositionsByHostAndMember) -> Mapping[str, OutputReply]:
        # The cluster replaces its actors while members keep running.
        with suppress(NotRunningError):
            return fetch_output_after(RemoteLogFetcher(self._cluster), positions)
        return {}


def _try_merge_log_read_positions(
    merged: dict[str, dict[str, OutputPosition]], positions: LogPositionsByHostAndMember
) -> bool:
    """Add one client's log read positions to those of a shared poll, and return whether that was possible.

    It is not possible if `merged` already has a different position for one of the members.
    """
    for host, members in positions.items():
        there = merged.get(host, {})
        if any(there.get(member, position) != position for member, position in members.items()):
            return False
    for host, members in positions.items():
        merged.setdefault(host, {}).update(members)
    return True
