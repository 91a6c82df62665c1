"""Reports the start and the end of an outage of a server that a command polls."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import TypeVar

from quaestor_actors.errors import QuaestorError

T = TypeVar("T")
MessagePrinter = Callable[[str], None]


class OutageReporter:
    """Reports once that a server has stopped answering, and once that it answers again."""

    def __init__(self, get_name: Callable[[], str], report: MessagePrinter) -> None:
        """`get_name` is called at each recovery, because the server's address may change."""
        self._get_name, self._report = get_name, report
        self._is_down = False

    def poll(self, fetch: Callable[[], T], interval_s: float) -> Iterator[T]:
        """Yield an answer at once, and another after each pause. Raise the first one's error, and report later ones."""
        yield fetch()
        while True:
            time.sleep(interval_s)
            try:
                answer = fetch()
            except QuaestorError as error:
                self.report_down(str(error))
            else:
                self.report_recovered()
                yield answer

    def report_down(self, reason: str) -> None:
        if not self._is_down:
            self._is_down = True
            self._report(f"{reason}; waiting until it answers again")

    def report_recovered(self) -> None:
        if self._is_down:
            self._is_down = False
            self._report(f"{self._get_name()} answers again")
