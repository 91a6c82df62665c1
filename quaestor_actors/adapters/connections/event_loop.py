"""A background thread with an asyncio loop, on which an actor does its gRPC work.

An actor must not block in a handler, and must not send from another thread. So it gives its network work to this
thread. The thread runs callbacks with the results, which post them into the actor's mailbox.
"""

from __future__ import annotations

import asyncio
import errno
import gc
import threading
import traceback
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, TypeVar

T = TypeVar("T")

STOP_DEADLINE_S = 5.0
"""For the loop's tasks to end after they were cancelled."""

_POLLER = "PollerCompletionQueue._handle_events"
"""The function with which grpc.aio reads its events on a loop."""


class LoopThread:
    """A daemon thread that runs an asyncio loop and reports every unhandled error.

    It creates nothing before `start`, so an instance may be made before a fork and started after it. grpc.aio delivers
    its events to one loop per process, so only one of these threads may use it at a time.
    """

    def __init__(self, *, name: str, on_crash: Callable[[BaseException], None]) -> None:
        """`on_crash` is called on the thread with each exception that escapes from anything in the loop.

        The state of the loop is then undefined, and the owner must end its process.
        """
        self._name = name
        self._on_crash = on_crash
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._stopping: asyncio.Event | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def is_running(self) -> bool:
        return self._thread is not None and self._thread.is_alive()

    def start(self) -> None:
        """Return when the loop runs. Raises `OSError` without a free file descriptor."""
        running = Future[None]()
        self._thread = threading.Thread(target=self._run, args=(running,), name=self._name, daemon=True)
        self._thread.start()
        running.result()

    def stop(self) -> None:
        """Cancel everything on the loop and end the thread, or raise `TimeoutError`. Do not call this on the loop."""
        if self._thread is None or not self.is_running:
            return
        self.post(self._request_stop)
        self._thread.join(STOP_DEADLINE_S)
        if self.is_running:
            raise TimeoutError(f"the thread {self._name} did not end within {STOP_DEADLINE_S:g} s")

    def call(self, coroutine: Coroutine[Any, Any, T]) -> Future[T]:
        """Run a coroutine on the loop from another thread. Only the returned future gets its error."""
        return asyncio.run_coroutine_threadsafe(coroutine, self._require_loop())

    def post(self, callback: Callable[[], None]) -> None:
        """Run a callback on the loop soon, in the order of the calls. Thread-safe."""
        self._require_loop().call_soon_threadsafe(callback)

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a coroutine as a task whose unhandled exception counts as a crash. Call this only on the loop."""
        task = self._require_loop().create_task(coroutine)
        self._tasks.add(task)  # The loop itself has only weak references to tasks.
        task.add_done_callback(self._on_task_done)
        return task

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> asyncio.TimerHandle:
        """Call this only on the loop."""
        return self._require_loop().call_later(delay_s, callback)

    def time(self) -> float:
        """Return the loop's monotonic time in seconds. Thread-safe, after `start`."""
        return self._require_loop().time()

    def _require_loop(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            raise RuntimeError(f"the thread {self._name} was not started")
        return self._loop

    def _run(self, running: Future[None]) -> None:
        runner = asyncio.Runner()
        try:
            self._loop = runner.get_loop()
        except OSError as error:
            running.set_exception(error)
            return
        with runner:
            self._loop.set_exception_handler(self._on_exception)
            main = self._loop.create_task(self._run_until_stopped(running))
            while not main.done():
                try:
                    self._loop.run_until_complete(main)
                except ValueError as error:
                    # If another thread deletes gRPC's last channel, asyncio may find a closed socket among those that
                    # are readable. It notices the others again.
                    if "_process_events" not in _list_functions(error):
                        raise

    async def _run_until_stopped(self, running: Future[None]) -> None:
        self._stopping = asyncio.Event()
        running.set_result(None)
        await self._stopping.wait()
        if self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(list(self._tasks))
        # grpc.aio would deliver its pending events to the next loop of this process, which fails. It drops them when
        # its last channel and server are deleted, and cancelled tasks keep those alive in reference cycles.
        gc.collect()

    def _request_stop(self) -> None:
        if self._stopping is not None:
            self._stopping.set()

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if task.cancelled():
            return
        error = task.exception()
        if error is not None:
            self._on_crash(error)

    def _on_exception(self, _loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if error is None:
            error = RuntimeError(context["message"])
        functions = _list_functions(error)
        is_stopping = self._stopping is not None and self._stopping.is_set()
        if isinstance(error, OSError) and error.errno == errno.EBADF and (is_stopping or functions[-1:] == [_POLLER]):
            # grpc.aio closes its socket with its last channel, even if it is about to read from there. The garbage
            # collector may delete that channel at any time, and the next channel gets a new socket.
            return
        if functions[-3:] == [_POLLER, "call_soon_threadsafe", "_check_closed"]:
            # All loops of a process share gRPC's events, and this one was for a call of a loop that has ended.
            return
        self._on_crash(error)


def _list_functions(error: BaseException) -> list[str]:
    """Return the names of the functions through which an error has passed, ending with the one that raised it."""
    return [frame.f_code.co_name.rpartition("cygrpc.")[2] for frame, _ in traceback.walk_tb(error.__traceback__)]
