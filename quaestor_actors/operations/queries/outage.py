"""Reports the start and the end of an outage of a server that a command polls."""

from __future__ import annotations

from collections.abc import Callable

Say = Callable[[str], None]


class Outage:
    """Reports once that a server has stopped answering, and once that it answers again."""

    def __init__(self, who: Callable[[], str], say: Say) -> None:
        """Report through `say`; `who` names the server, whose address may change."""
        self._who = who
        self._say = say
        self._is_on = False

    def begins(self, reason: str) -> None:
        """Report that the server does not answer, unless that was reported."""
        if not self._is_on:
            self._is_on = True
            self._say(f"{reason}; waiting until it answers again")

    def is_over(self) -> None:
        """Report that the server answers again, if an outage was reported."""
        if self._is_on:
            self._is_on = False
            self._say(f"{self._who()} answers again")
