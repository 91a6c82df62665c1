"""The overview of a cluster, kept up to date for all clients together. Nothing runs while there is no client."""

from __future__ import annotations

import asyncio
import json
import threading
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path

from quaestor_actors.operations.queries.hosts import own_host
from quaestor_actors.web.observations import HostFollower
from quaestor_actors.web.overview import (
    Document,
    HostPart,
    difference,
    has_same_state,
    host_part,
    overview_of,
)

PAUSE_S = 0.03
"""The least time between two requests to a host. Changes within it come together."""
LINGER_S = 15.0
"""The feed goes on for so long without clients, because a page that is hidden or reloaded soon asks again."""

_numbers = count()


class Snapshot:
    """The overview at one moment. Clients share the work of encoding it."""

    def __init__(self, document: Document) -> None:
        """Take the document, which nothing changes afterwards."""
        self.document = document
        self._number = next(_numbers)
        self._differences: dict[int, str] = {}

    def since(self, before: Snapshot, head: Document) -> str:
        """Return the difference to an earlier snapshot as JSON, after the fields of `head`."""
        number = before._number
        if number not in self._differences:
            found = {**head, **difference(before.document, self.document)}
            self._differences[number] = json.dumps(found, separators=(",", ":"))
        return self._differences[number]


class OverviewFeed:
    """Follows each host on a thread of its own, so a silent host delays no other."""

    def __init__(self, directory: Path, hosts: Sequence[str]) -> None:
        """Take the cluster's runtime directory, and the names of its hosts; on one machine one empty name."""
        self._directory, self._hosts = directory, hosts
        self._own = ""
        self._clients = 0
        self._over: threading.Event | None = None
        """Ends the present threads; None: there are none."""
        self._ending: asyncio.TimerHandle | None = None
        self._parts: dict[str, HostPart] = {}
        self._snapshot: Snapshot | None = None
        self._news = asyncio.Event()

    @asynccontextmanager
    async def joined(self) -> AsyncIterator[None]:
        """Follow the hosts for one more client.

        Raises:
            NotRunningError: the cluster has ended.
        """
        if self._ending is not None:
            self._ending.cancel()
        if self._over is None:
            self._start()
        self._clients += 1
        try:
            yield
        finally:
            self._clients -= 1
            if not self._clients:
                self._ending = asyncio.get_running_loop().call_later(LINGER_S, self._stop)

    async def after(self, known: Snapshot | None) -> Snapshot:
        """Wait for another snapshot than this one. There is one every few seconds, whether hosts answer or not."""
        while self._snapshot is None or self._snapshot is known:
            await self._news.wait()
        return self._snapshot

    def _start(self) -> None:
        self._own, loop = own_host(self._directory), asyncio.get_running_loop()
        self._over = threading.Event()
        for name in self._hosts:
            follower = HostFollower(self._directory, name, is_own=name == self._own)
            threading.Thread(target=self._follow, args=(follower, loop, self._over), daemon=True).start()

    def _stop(self) -> None:
        if self._over is not None:
            self._over.set()
        self._over, self._snapshot, self._parts = None, None, {}

    def _follow(self, follower: HostFollower, loop: asyncio.AbstractEventLoop, over: threading.Event) -> None:
        part = None
        try:
            while not over.is_set():
                part = host_part(follower.next(), time.time(), part)
                loop.call_soon_threadsafe(self._take, part, over)
                over.wait(PAUSE_S)
        except Exception as error:  # noqa: BLE001 - it ends the actor, and the root gets the reason
            if not loop.is_closed():
                context = {"message": "a host cannot be followed", "exception": error, "task": None}
                loop.call_soon_threadsafe(loop.call_exception_handler, context)

    def _take(self, part: HostPart, over: threading.Event) -> None:
        if over.is_set():
            return
        name = part.seen.view.name
        before, self._parts[name] = self._parts.get(name), part
        # Measurements of other hosts wait for the next one of this host. So all numbers on a page change together.
        may_wait = name != self._own and before is not None and has_same_state(before.seen, part.seen)
        if len(self._parts) == len(self._hosts) and not may_wait:
            self._snapshot = Snapshot(overview_of([self._parts[each] for each in self._hosts]))
            self._news.set()
            self._news = asyncio.Event()
