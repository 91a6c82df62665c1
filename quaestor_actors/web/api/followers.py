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
from quaestor_actors.operations.queries.records import HOSTS_POLL_INTERVAL_S, require_log_directory
from quaestor_actors.operations.views.events import HostEvent
from quaestor_actors.util import bounded
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.web.api.received_events import ReceivedEvents

MAX_BATCHES = 200
"""How many are kept in memory for slow clients. A client that needs older ones reads them from the files."""
MIN_READ_INTERVAL_S = 0.05
"""Between two reads of files that change constantly."""
_NEXT_PAGE_DELAY_S = 0.02
"""The seconds for which a request for the next page of another host's output waits for those of other clients."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EventBatch:
    events: Sequence[HostEvent]
    complete_until: Mapping[str, float]
    """A timestamp for each host name. This batch and the earlier ones hold all of that host's events before it."""


@dataclass(eq=False, slots=True)
class FeedPosition:
    next_batch: int


def open_events(cluster: RunningCluster, selectors: Sequence[str]) -> AllHostsEventReader:
    return AllHostsEventReader(require_log_directory(cluster.directory), RemoteLogFetcher(cluster), selectors)


class EventFeed:
    """The shared source of new events from all hosts for the API's streaming clients."""

    def __init__(self, cluster: RunningCluster, changes: FileChangeDispatcher) -> None:
        self._cluster = cluster
        self._changes = changes
        self._positions: set[FeedPosition] = set()
        self._start_lock = asyncio.Lock()
        self._tasks: list[asyncio.Task[None]] = []
        self._batches: deque[EventBatch] = deque(maxlen=MAX_BATCHES)
        self._batch_added = asyncio.Event()
        self.next_batch = 0
        self.received = ReceivedEvents({})
        """All events that the feed has read, in the same form as a client's record."""

    @asynccontextmanager
    async def subscribe(self) -> AsyncIterator[FeedPosition]:
        """The first client starts the reading, and the last one ends it."""
        position = FeedPosition(self.next_batch)
        self._positions.add(position)
        try:
            async with self._start_lock:
                if not self._tasks:
                    await self._start()
            yield position
        finally:
            self._positions.remove(position)
            if not self._positions:
                self._stop()

    async def wait(self, position: FeedPosition, timeout_s: float) -> list[EventBatch] | None:
        """Return the batches from a client's position on, and advance it.

        The list is empty on a timeout. None means that they were discarded. An error of the reading is raised here.
        """
        if (number := position.next_batch) == self.next_batch:
            try:
                async with asyncio.timeout(timeout_s):
                    await self._batch_added.wait()
            except TimeoutError:
                return []
        for task in self._tasks:
            if task.done():
                task.result()
        first, position.next_batch = self.next_batch - len(self._batches), self.next_batch
        return None if number < first else list(self._batches)[number - first :]

    async def _start(self) -> None:
        source = await run_in_threadpool(open_events, self._cluster, ())
        recent = await run_in_threadpool(source.read_newest, Period(since=time.time() - MAX_EVENT_DELAY_S), None)
        self.received = ReceivedEvents(source.find_complete_times())
        self.received.add(recent)
        self._tasks = [asyncio.create_task(self._watch_files(source))]
        if source.has_other_hosts:
            self._tasks.append(asyncio.create_task(self._poll_hosts(source)))
        for task in self._tasks:
            task.add_done_callback(lambda _: self._wake_clients())

    def _stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        self._tasks = []
        self._batches.clear()

    async def _watch_files(self, source: AllHostsEventReader) -> None:
        logs = await run_in_threadpool(require_log_directory, self._cluster.directory)
        others = (logs / "cluster.events", source.group_event_path)
        files = DirectorySubscription(self._changes, others, directory=logs, suffix=".events")
        try:
            while True:
                changed = await files.wait_for_changes()
                self._add_batch(bounded.write_with_timeout(logs, source.read_local, changed), source)
                await asyncio.sleep(MIN_READ_INTERVAL_S)
        finally:
            files.close()

    async def _poll_hosts(self, source: AllHostsEventReader) -> None:
        while True:
            await asyncio.sleep(HOSTS_POLL_INTERVAL_S)
            self._add_batch(await run_in_threadpool(source.fetch_remote), source)

    def _add_batch(self, events: Sequence[HostEvent], source: AllHostsEventReader) -> None:
        if events:
            batch = EventBatch(events=events, complete_until=source.find_complete_times())
            self.received.add(events)
            self.received.forget_before(batch.complete_until)
            oldest_needed = min((each.next_batch for each in self._positions), default=0)
            while len(self._batches) > self.next_batch - oldest_needed:
                self._batches.popleft()
            self._batches.append(batch)
            self.next_batch += 1
            self._wake_clients()

    def _wake_clients(self) -> None:
        self._batch_added.set()
        self._batch_added = asyncio.Event()


Positions = Mapping[str, Mapping[str, OutputPosition]]
"""By host and member."""


class RemoteOutputPoller:
    """Fetches new lines from the other hosts, for all clients together."""

    def __init__(self, cluster: RunningCluster) -> None:
        self._cluster = cluster
        self._waiting: dict[float, list[tuple[Positions, asyncio.Future[Mapping[str, OutputReply]]]]] = {}
        """The requests, by the delay of their poll."""
        self._tasks: set[asyncio.Task[None]] = set()

    async def fetch_after(self, positions: Positions, *, is_behind: bool = False) -> Mapping[str, OutputReply]:
        """Wait for the next poll of the other hosts, and return what their members wrote after the given log positions.

        One poll serves several clients, so the result may also contain the output of members that other clients follow.
        Clients whose last reply left lines unread (`is_behind`) share a poll that comes sooner.
        """
        answer: asyncio.Future[Mapping[str, OutputReply]] = asyncio.get_running_loop().create_future()
        delay_s = _NEXT_PAGE_DELAY_S if is_behind else HOSTS_POLL_INTERVAL_S
        if delay_s not in self._waiting:
            task = asyncio.create_task(self._poll(delay_s))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        self._waiting.setdefault(delay_s, []).append((positions, answer))
        return await answer

    async def _poll(self, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        waiting = self._waiting.pop(delay_s)
        while waiting:
            # Clients that follow the same member have the same position, but for the first moments.
            merged: dict[str, dict[str, OutputPosition]] = {}
            served = [answer for positions, answer in waiting if _try_merge(merged, positions)]
            waiting = [each for each in waiting if each[1] not in served]
            replies = await run_in_threadpool(self._fetch, merged)
            for answer in served:
                if not answer.done():
                    answer.set_result(replies)

    def _fetch(self, positions: Positions) -> Mapping[str, OutputReply]:
        # The cluster replaces its actors while members keep running.
        with suppress(NotRunningError):
            return fetch_output_after(RemoteLogFetcher(self._cluster), positions)
        return {}


def _try_merge(merged: dict[str, dict[str, OutputPosition]], positions: Positions) -> bool:
    """Add a client's positions to those of a shared poll, unless that has another one for any of its members."""
    for host, members in positions.items():
        there = merged.get(host, {})
        if any(there.get(member, position) != position for member, position in members.items()):
            return False
    for host, members in positions.items():
        merged.setdefault(host, {}).update(members)
    return True
