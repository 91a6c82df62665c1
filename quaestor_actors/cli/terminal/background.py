"""Asking a cluster while the user goes on pressing keys: it may take seconds until it answers."""

from __future__ import annotations

from collections.abc import Callable
from queue import Empty, SimpleQueue
from threading import Thread
from typing import TypeVar

from quaestor_actors.errors import QuaestorError

Answer = TypeVar("Answer")


class Background:
    """Calls functions in threads of their own, and passes their results on in the thread that owns this object."""

    def __init__(self, wake: Callable[[], None]) -> None:
        """Call nothing yet; `wake` is called in another thread when there is something to deliver."""
        self._wake = wake
        self._ready: SimpleQueue[Callable[[], None]] = SimpleQueue()

    def ask(self, question: Callable[[], Answer], then: Callable[[Answer | QuaestorError], None]) -> None:
        """Call a function in the background, and `then` with its result or its error."""
        Thread(target=self._ask, args=(question, then), daemon=True).start()

    def _ask(self, question: Callable[[], Answer], then: Callable[[Answer | QuaestorError], None]) -> None:
        try:
            answer = question()
            self._ready.put(lambda: then(answer))
        except QuaestorError as error:
            known = error
            self._ready.put(lambda: then(known))
        except BaseException as error:  # noqa: BLE001 - it is raised where somebody sees it
            self._ready.put(_raising(error))
        self._wake()

    def deliver(self) -> None:
        """Pass on the results that are there.

        Raises:
            BaseException: a function raised it, and it is no QuaestorError.
        """
        while True:
            try:
                ready = self._ready.get_nowait()
            except Empty:
                return
            ready()


def _raising(error: BaseException) -> Callable[[], None]:
    def raise_it() -> None:
        raise error

    return raise_it
