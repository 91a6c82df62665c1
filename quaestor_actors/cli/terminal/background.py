"""Runs queries in the background while the user keeps pressing keys: a cluster may take seconds to answer."""

from __future__ import annotations

from collections.abc import Callable
from queue import Empty, SimpleQueue
from threading import Thread
from typing import TypeVar

from quaestor_actors.errors import QuaestorError

T = TypeVar("T")


class BackgroundRunner:
    """Runs functions in background threads, and calls their result callbacks in the owner's thread."""

    def __init__(self, wake: Callable[[], None]) -> None:
        """Store the `wake` callback, which a background thread calls whenever a result is ready."""
        self._wake_main_thread = wake
        self._callbacks_with_ready_results: SimpleQueue[Callable[[], None]] = SimpleQueue()

    def submit(self, query: Callable[[], T], on_done: Callable[[T | QuaestorError], None]) -> None:
        """Call a function in the background, and `on_done` with its result or its error."""
        Thread(target=self._run_query, args=(query, on_done), daemon=True).start()

    def _run_query(self, query: Callable[[], T], on_done: Callable[[T | QuaestorError], None]) -> None:
        try:
            answer = query()
            self._callbacks_with_ready_results.put(lambda: on_done(answer))
        except QuaestorError as error:
            known = error
            self._callbacks_with_ready_results.put(lambda: on_done(known))
        except BaseException as error:  # noqa: BLE001 - it is raised where somebody sees it
            self._callbacks_with_ready_results.put(_build_reraise_callback(error))
        self._wake_main_thread()

    def pass_results_to_callbacks(self) -> None:
        """Pass the finished results to their callbacks.

        Raises:
            BaseException: a function raised it, and it is no QuaestorError.
        """
        while True:
            try:
                ready = self._callbacks_with_ready_results.get_nowait()
            except Empty:
                return
            ready()


def _build_reraise_callback(error: BaseException) -> Callable[[], None]:
    def raise_error() -> None:
        raise error

    return raise_error
