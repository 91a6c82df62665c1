"""Keeps the cluster overview up to date, shared by all API clients.

Nothing runs while there is no client.
"""

from __future__ import annotations

import asyncio
import json
import threading
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from itertools import count
from typing import TYPE_CHECKING

from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.web.observations import HostPoller
from quaestor_actors.web.overview import (
    HostOverview,
    build_host_overview,
    build_overview,
    diff_overviews,
    has_same_status,
)

if TYPE_CHECKING:
    from quaestor_actors.web.overview_documents import OverviewDataSections, OverviewHeaderFields

MIN_POLL_INTERVAL_S = 0.03
"""Between two requests to a host. Changes within that time are batched."""
LINGER_S = 15.0
"""How long the feed outlasts its last client, so that a page that is reloaded or briefly hidden has no cold start."""

_numbers = count()


class OverviewSnapshot:
    """An immutable snapshot of the cluster overview, which caches its JSON diffs for all clients."""

    def __init__(self, document: OverviewDataSections) -> None:
        self.document = document
        self._number = next(_numbers)
        self._diffs: dict[int, str] = {}

    def encode_diff(self, before: OverviewSnapshot, head: OverviewHeaderFields) -> str:
        number = before._number
        if number not in self._diffs:
            found = {**head, **diff_overviews(before.document, self.document)}
            self._diffs[number] = json.dumps(found, separators=(",", ":"))
        return self._diffs[number]


class OverviewFeed:
    """The shared source of cluster overview snapshots for the API's clients.

    It polls each host on its own thread, so an unresponsive host delays no other.
    """

    def __init__(self, cluster: RunningCluster, hosts: Sequence[str]) -> None:
        self._cluster, self._hosts = cluster, hosts
        self._own_host = ""
        self._clients = 0
        self._stopping: threading.Event | None = None
        """Ends the threads, or None if none runs."""
        self._linger: asyncio.TimerHandle | None = None
        self._parts: dict[str, HostOverview] = {}
        self._snapshot: OverviewSnapshot | None = None
        self._renewed = asyncio.Event()

    @asynccontextmanager
    async def subscribe(self) -> AsyncIterator[None]:
        if self._linger is not None:
            self._linger.cancel()
        if self._stopping is None:
            self._start()
        self._clients += 1
        try:
            yield
        finally:
            self._clients -= 1
            if not self._clients:
                self._linger = asyncio.get_running_loop().call_later(LINGER_S, self._stop)

    async def wait(self, previous: OverviewSnapshot | None) -> OverviewSnapshot:
        """Return a snapshot newer than `previous`. There is one every few seconds, whether hosts answer or not."""
        while self._snapshot is None or self._snapshot is previous:
            await self._renewed.wait()
        return self._snapshot

    def _start(self) -> None:
        self._own_host, loop = self._cluster.own_host, asyncio.get_running_loop()
        self._stopping = threading.Event()
        for name in self._hosts:
            poller = HostPoller(self._cluster, name, is_own=name == self._own_host)
            threading.Thread(target=self._poll, args=(poller, loop, self._stopping), daemon=True).start()

    def _stop(self) -> None:
        if self._stopping is not None:
            self._stopping.set()
        self._stopping, self._snapshot, self._parts = None, None, {}

    def _poll(self, poller: HostPoller, loop: asyncio.AbstractEventLoop, stopping: threading.Event) -> None:
        part = None
        try:
            while not stopping.is_set():
                part = build_host_overview(poller.wait_for_update(), time.time(), part)
                loop.call_soon_threadsafe(self._store, part, stopping)
                stopping.wait(MIN_POLL_INTERVAL_S)
        except Exception as error:  # noqa: BLE001 - it ends the actor, and the root gets the reason
            if not loop.is_closed():
                context = {"message": "a host cannot be followed", "exception": error, "task": None}
                loop.call_soon_threadsafe(loop.call_exception_handler, context)

    def _store(self, part: HostOverview, stopping: threading.Event) -> None:
        if stopping.is_set():
            return
        name = part.seen.view.name
        before, self._parts[name] = self._parts.get(name), part
        # Measurements of other hosts wait for the next one of this host. So all numbers on a page change together.
        may_wait = name != self._own_host and before is not None and has_same_status(before.seen, part.seen)
        if len(self._parts) == len(self._hosts) and not may_wait:
            self._snapshot = OverviewSnapshot(build_overview([self._parts[each] for each in self._hosts], time.time()))
            self._renewed.set()
            self._renewed = asyncio.Event()
