"""Performs store requests synchronously, without a thread, for the in-memory store.

The requests are those of `core.store_requests`. That store answers at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from quaestor_actors.adapters.etcd.store_thread import StoreRequestExecutor
from quaestor_actors.core.store import Store
from quaestor_actors.core.store_requests import StoreRequest

LOOP_ITERATIONS_TO_FINISH_REQUEST = 8
"""The number of event loop iterations that are run after each store request, so that its tasks finish.

The request is answered in the first iteration, and a watch reports the change two iterations later.
"""


class InlineStoreRunner:
    """Performs store requests like `StoreThread`, but synchronously in the caller's thread.

    `perform` returns when the answers have been given.
    """

    def __init__(
        self, store: Store, *, prefix: str, on_event: Callable[[Any], None], on_crash: Callable[[BaseException], None]
    ) -> None:
        """Store the settings, without creating the event loop until `start` is called.

        Args:
            store: It must answer at once.
            prefix: The prefix of all keys to list and watch.
            on_event: Called with the answers to requests.
            on_crash: Called with an unexpected error.
        """
        self._request_executor = StoreRequestExecutor([store], prefix=prefix, owner=None, on_event=on_event)
        self._on_crash = on_crash
        self._loop: asyncio.AbstractEventLoop | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    def start(self) -> None:
        """Create the event loop, which runs only during calls of this object's methods."""
        self._loop = asyncio.new_event_loop()

    def perform(self, request: StoreRequest) -> None:
        """Perform a store request, and return when its answers have been given."""
        self._request_executor.start_request(self, request)
        self._run_until_complete(_let_pending_tasks_run())

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Schedule a coroutine as a task, which runs during this request and later ones."""
        task = self._require_loop().create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def stop(self) -> None:
        """Close the store and the loop. A second call does nothing."""
        if self._loop is not None:
            self._run_until_complete(self._request_executor.close())
            for task in self._tasks:
                task.cancel()
            self._run_until_complete(_let_pending_tasks_run())
            self._run_until_complete(self._loop.shutdown_asyncgens())
            self._loop.close()
            self._loop = None

    def _require_loop(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            raise RuntimeError("the store was not started")
        return self._loop

    def _run_until_complete(self, coroutine: Coroutine[Any, Any, None]) -> None:
        self._require_loop().run_until_complete(coroutine)

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._on_crash(error)


async def _let_pending_tasks_run() -> None:
    for _ in range(LOOP_ITERATIONS_TO_FINISH_REQUEST):
        await asyncio.sleep(0)
