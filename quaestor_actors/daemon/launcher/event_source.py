"""The base class of the launcher's components that its event loop calls for descriptors or timers."""

from __future__ import annotations

from collections.abc import Callable, Collection

from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply


class EventSource:
    """A component that the launcher's event loop calls when its descriptors are readable or a timer is due.

    By default it has no descriptors, timers or files, and does nothing.
    """

    @property
    def fds(self) -> tuple[int, ...]:
        """The descriptors that wake the launcher when they are readable."""
        return ()

    @property
    def wake_at(self) -> float | None:
        """The monotonic time at which `tick` must be called next, or None if the component has no timer."""
        return None

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        """The glob patterns of the files whose changes `poll_files` must notice."""
        return ()

    @property
    def needs_polling(self) -> bool:
        """Whether `poll_files` and `tick` must be called again in a second, even if nothing happens."""
        return False

    def poll_files(self) -> None:
        """Check this component's files. `FilePolls` calls this within a second after they or anything else changed."""

    def handle_readable(self, ready: Collection[int], /) -> None:
        """Handle this component's descriptors among those that are readable.

        Some or all of them may belong to other components.
        """

    def handle_request(self, request: LauncherRequest, reply: Callable[[MaintenanceReply], None], /) -> None:
        """Handle a request from any host, if it is for this component, and call `reply` now or later."""

    def handle_message(self, message: object, /) -> None:
        """Handle a message of the root, if it concerns this component."""

    def tick(self) -> None:
        """Do this component's periodic work.

        The event loop calls this on all components whenever any timer is due: after each poll of the files, and at
        least every three seconds.
        """

    def close(self) -> None:
        """Release the component's resources when the launcher exits."""
