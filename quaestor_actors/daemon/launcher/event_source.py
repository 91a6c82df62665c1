"""The interface of the parts of a launcher that have descriptors or timers."""

from __future__ import annotations

from collections.abc import Collection


class EventSource:
    """A part that the launcher's loop wakes. By default it has neither descriptors nor timers, and does nothing."""

    @property
    def fds(self) -> tuple[int, ...]:
        """The descriptors that wake the launcher when they are readable."""
        return ()

    @property
    def wake_at(self) -> float | None:
        """The monotonic time at which `tick` is due; None: the part has no timer."""
        return None

    def handle_readable(self, ready: Collection[int], /) -> None:
        """Handle the descriptors that are readable; some or all of them may belong to other parts."""

    def tick(self) -> None:
        """Do what is due. The timer of any part causes this call, about once a second or more often."""

    def close(self) -> None:
        """Release what the part holds, because the launcher exits."""
