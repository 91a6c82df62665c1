"""The new events of a cluster, for all clients together. Nothing runs while there is no client."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from starlette.concurrency import run_in_threadpool

from quaestor_actors.actors.messages.records import OutputReply
from quaestor_actors.adapters.output.changed_files import ChangedFiles, FileChanges
from quaestor_actors.adapters.output.member_output import OutputPosition
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.periods import Period
from quaestor_actors.operations.queries.events_of_hosts import LATENESS_S, EventsOfHosts
from quaestor_actors.operations.queries.output_of_hosts import ask_after
from quaestor_actors.operations.queries.records import HOSTS_POLL_S, logs_in, records_in
from quaestor_actors.operations.views.events import HostEvent
from quaestor_actors.util import bounded
from quaestor_actors.web.api.received_events import ReceivedEvents

KEPT = 200
"""Batches for clients that are slower than others. One that needs older ones reads them from the files."""
PAUSE_S = 0.05
"""Between two looks at files that change all the time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Batch:
    """Events that came at the same time."""

    events: Sequence[HostEvent]
    complete_until: Mapping[str, float]
    """For each host, a time before which all events have come now."""


def events_in(directory: Path, selectors: Sequence[str]) -> EventsOfHosts:
    """Return the events of the running cluster with this runtime directory."""
    return EventsOfHosts(logs_in(directory), records_in(directory), selectors)


class EventFeed:
    """Follows the events of all hosts."""

    def __init__(self, directory: Path, changes: FileChanges) -> None:
        """Take the cluster's runtime directory, and the watch for files."""
        self._directory = directory
        self._changes = changes
        self._clients = 0
        self._starting = asyncio.Lock()
        self._tasks: list[asyncio.Task[None]] = []
        self._batches: deque[Batch] = deque(maxlen=KEPT)
        self._news = asyncio.Event()
        self.end = 0
        """The number of the next batch."""
        self.received = ReceivedEvents({})
        """The place of a client that has got all batches."""

    @asynccontextmanager
    async def joined(self) -> AsyncIterator[None]:
        """Follow the events for one more client."""
        self._clients += 1
        try:
            async with self._starting:
                if not self._tasks:
                    await self._start()
            yield
        finally:
            self._clients -= 1
            if not self._clients:
                self._stop()

    async def after(self, number: int, timeout_s: float) -> list[Batch] | None:
        """Wait for the batches from this number on; none after the timeout; None: they are not kept any more.

        Raises:
            QuaestorError: the events cannot be followed.
        """
        if number == self.end:
            try:
                async with asyncio.timeout(timeout_s):
                    await self._news.wait()
            except TimeoutError:
                return []
        for task in self._tasks:
            if task.done():
                task.result()
        first = self.end - len(self._batches)
        return None if number < first else list(self._batches)[number - first :]

    async def _start(self) -> None:
        source = await run_in_threadpool(events_in, self._directory, ())
        recent = await run_in_threadpool(source.newest, Period(since=time.time() - LATENESS_S), None)
        self.received = ReceivedEvents(source.complete_until())
        self.received.add(recent)
        self._tasks = [asyncio.create_task(self._follow_here(source))]
        if source.has_others:
            self._tasks.append(asyncio.create_task(self._follow_elsewhere(source)))
        for task in self._tasks:
            task.add_done_callback(lambda _: self._wake())

    def _stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        self._tasks = []
        self._batches.clear()

    async def _follow_here(self, source: EventsOfHosts) -> None:
        logs = await run_in_threadpool(logs_in, self._directory)

        def read(changed: set[Path]) -> tuple[Sequence[HostEvent], Iterable[Path]]:
            return source.added_here(changed), source.paths() if any(path.is_dir() for path in changed) else ()

        files = ChangedFiles(self._changes, bounded.read(logs, source.paths))
        try:
            while True:
                events, rings = bounded.write(logs, read, await files.next())
                self._add(events, source)
                for path in rings:
                    files.add(path)
                await asyncio.sleep(PAUSE_S)
        finally:
            files.close()

    async def _follow_elsewhere(self, source: EventsOfHosts) -> None:
        while True:
            await asyncio.sleep(HOSTS_POLL_S)
            self._add(await run_in_threadpool(source.added_elsewhere), source)

    def _add(self, events: Sequence[HostEvent], source: EventsOfHosts) -> None:
        if events:
            batch = Batch(events=events, complete_until=source.complete_until())
            self.received.add(events)
            self.received.move_on(batch.complete_until)
            self._batches.append(batch)
            self.end += 1
            self._wake()

    def _wake(self) -> None:
        """Wake all clients that wait now."""
        self._news.set()
        self._news = asyncio.Event()


Positions = Mapping[str, Mapping[str, OutputPosition]]
"""By host and member."""


class OutputElsewhere:
    """Asks the other hosts for new lines, once for all clients."""

    def __init__(self, directory: Path) -> None:
        """Take the cluster's runtime directory."""
        self._directory = directory
        self._waiting: list[tuple[Positions, asyncio.Future[Mapping[str, OutputReply]]]] = []
        self._next: asyncio.Task[None] | None = None

    async def after(self, positions: Positions) -> Mapping[str, OutputReply]:
        """Return what other hosts have in a moment after these positions, and maybe more."""
        answer: asyncio.Future[Mapping[str, OutputReply]] = asyncio.get_running_loop().create_future()
        self._waiting.append((positions, answer))
        if self._next is None:
            self._next = asyncio.create_task(self._ask_soon())
        return await answer

    async def _ask_soon(self) -> None:
        await asyncio.sleep(HOSTS_POLL_S)
        waiting, self._waiting, self._next = self._waiting, [], None
        while waiting:
            # Clients that follow the same member have the same position, but for the first moments.
            together: dict[str, dict[str, OutputPosition]] = {}
            served = [answer for positions, answer in waiting if _join(together, positions)]
            waiting = [each for each in waiting if each[1] not in served]
            replies = await run_in_threadpool(self._ask, together)
            for answer in served:
                if not answer.done():
                    answer.set_result(replies)

    def _ask(self, positions: Positions) -> Mapping[str, OutputReply]:
        # The cluster replaces its actors while members go on.
        with suppress(NotRunningError):
            return ask_after(records_in(self._directory), positions)
        return {}


def _join(together: dict[str, dict[str, OutputPosition]], positions: Positions) -> bool:
    """Add positions to a question, unless it has others of the same members; return whether they were added."""
    for host, members in positions.items():
        there = together.get(host, {})
        if any(there.get(member, position) != position for member, position in members.items()):
            return False
    for host, members in positions.items():
        together.setdefault(host, {}).update(members)
    return True
