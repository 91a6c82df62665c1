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
from quaestor_actors.web.observations import HostUpdatePoller
from quaestor_actors.web.overview import (
    HostOverview,
    build_host_overview,
    build_overview,
    diff_overviews,
    has_same_host_status,
)

if TYPE_CHECKING:
    from quaestor_actors.web.overview_documents import OverviewDataSections, OverviewHeaderFields

MIN_HOST_POLL_INTERVAL_S = 0.03
"""The minimum seconds between two update requests to a host. Changes within that time are batched."""
IDLE_FEED_TIMEOUT_S = 15.0
"""The seconds that the overview feed keeps polling the hosts after its last client has left.

The delay avoids a cold start when a dashboard is reloaded, or hidden only briefly.
"""

_snapshot_sequence_counter = count()


class OverviewSnapshot:
    """An immutable snapshot of the cluster overview, which caches its JSON diffs for all clients."""

    def __init__(self, document: OverviewDataSections) -> None:
        """Wrap an overview document, which must not be changed afterwards."""
        self.document = document
        self._sequence_number = next(_snapshot_sequence_counter)
        self._json_diffs_by_earlier_snapshot: dict[int, str] = {}

    def encode_json_diff_from_snapshot(self, before: OverviewSnapshot, head: OverviewHeaderFields) -> str:
        """Return the changes since the snapshot `before` as a JSON text that begins with the header fields `head`."""
        number = before._sequence_number
        if number not in self._json_diffs_by_earlier_snapshot:
            found = {**head, **diff_overviews(before.document, self.document)}
            self._json_diffs_by_earlier_snapshot[number] = json.dumps(found, separators=(",", ":"))
        return self._json_diffs_by_earlier_snapshot[number]


class OverviewFeed:
    """The shared source of cluster overview snapshots for the API's clients.

    It polls each host on its own thread, so an unresponsive host delays no other.
    """

    def __init__(self, cluster: RunningCluster, hosts: Sequence[str]) -> None:
        """Create the overview feed.

        `hosts` holds the names of the cluster's hosts. For a single-host cluster it holds only an empty string.
        """
        self._cluster, self._host_names = cluster, hosts
        self._local_host_name = ""
        self._client_count = 0
        self._stop_event: threading.Event | None = None
        """The event that stops the polling threads, or None if no threads are running."""
        self._idle_stop_timer: asyncio.TimerHandle | None = None
        self._overview_by_host: dict[str, HostOverview] = {}
        self._snapshot: OverviewSnapshot | None = None
        self._new_snapshot_event = asyncio.Event()

    @asynccontextmanager
    async def subscribe(self) -> AsyncIterator[None]:
        """Register a client for the duration of the context, and start polling the hosts if needed.

        Raises:
            NotRunningError: the cluster has stopped.
        """
        if self._idle_stop_timer is not None:
            self._idle_stop_timer.cancel()
        if self._stop_event is None:
            self._start_host_threads()
        self._client_count += 1
        try:
            yield
        finally:
            self._client_count -= 1
            if not self._client_count:
                self._idle_stop_timer = asyncio.get_running_loop().call_later(
                    IDLE_FEED_TIMEOUT_S, self._stop_host_threads
                )

    async def wait_for_next_snapshot(self, previous: OverviewSnapshot | None) -> OverviewSnapshot:
        """Wait for and return a snapshot that is newer than `previous`.

        There is a new one every few seconds, whether hosts answer or not.
        """
        while self._snapshot is None or self._snapshot is previous:
            await self._new_snapshot_event.wait()
        return self._snapshot

    def _start_host_threads(self) -> None:
        self._local_host_name, loop = self._cluster.own_host, asyncio.get_running_loop()
        self._stop_event = threading.Event()
        for name in self._host_names:
            follower = HostUpdatePoller(self._cluster, name, is_own=name == self._local_host_name)
            threading.Thread(
                target=self._run_host_polling_loop, args=(follower, loop, self._stop_event), daemon=True
            ).start()

    def _stop_host_threads(self) -> None:
        if self._stop_event is not None:
            self._stop_event.set()
        self._stop_event, self._snapshot, self._overview_by_host = None, None, {}

    def _run_host_polling_loop(
        self, follower: HostUpdatePoller, loop: asyncio.AbstractEventLoop, stop_event: threading.Event
    ) -> None:
        part = None
        try:
            while not stop_event.is_set():
                part = build_host_overview(follower.wait_for_update(), time.time(), part)
                loop.call_soon_threadsafe(self._store_host_overview, part, stop_event)
                stop_event.wait(MIN_HOST_POLL_INTERVAL_S)
        except Exception as error:  # noqa: BLE001 - it ends the actor, and the root gets the reason
            if not loop.is_closed():
                context = {"message": "a host cannot be followed", "exception": error, "task": None}
                loop.call_soon_threadsafe(loop.call_exception_handler, context)

    def _store_host_overview(self, part: HostOverview, stop_event: threading.Event) -> None:
        if stop_event.is_set():
            return
        name = part.seen.view.name
        before, self._overview_by_host[name] = self._overview_by_host.get(name), part
        # Measurements of other hosts wait for the next one of this host. So all numbers on a page change together.
        may_wait = name != self._local_host_name and before is not None and has_same_host_status(before.seen, part.seen)
        if len(self._overview_by_host) == len(self._host_names) and not may_wait:
            self._snapshot = OverviewSnapshot(
                build_overview([self._overview_by_host[each] for each in self._host_names], time.time())
            )
            self._new_snapshot_event.set()
            self._new_snapshot_event = asyncio.Event()
