"""Runs queries in the background while the user keeps pressing keys: a cluster may take seconds to answer."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from queue import Empty, SimpleQueue
from threading import Thread
from typing import TypeVar

from quaestor_actors.errors import QuaestorError

T = TypeVar("T")


class BackgroundRunner:
    """Runs functions in background threads, and calls their result callbacks in the owner's thread."""

    def __init__(self, wake: Callable[[], None]) -> None:
        """A background thread calls `wake` whenever a result is ready."""
        self._wake = wake
        self._ready: SimpleQueue[Callable[[], None]] = SimpleQueue()

    def submit(self, query: Callable[[], T], on_done: Callable[[T | QuaestorError], None]) -> None:
        """Call a function in the background, and `on_done` with its result or its error."""
        Thread(target=self._run, args=(query, on_done), daemon=True).start()

    def _run(self, query: Callable[[], T], on_done: Callable[[T | QuaestorError], None]) -> None:
        try:
            answer = query()
            self._ready.put(lambda: on_done(answer))
        except QuaestorError as error:
            known = error
            self._ready.put(lambda: on_done(known))
        except BaseException as error:  # noqa: BLE001 - it is raised where somebody sees it
            self._ready.put(partial(_raise, error))
        self._wake()

    def deliver(self) -> None:
        """Pass the finished results to their callbacks. An error that is no `QuaestorError` is raised here."""
        while True:
            try:
                ready = self._ready.get_nowait()
            except Empty:
                return
            ready()


def _raise(error: BaseException) -> None:
    raise error
