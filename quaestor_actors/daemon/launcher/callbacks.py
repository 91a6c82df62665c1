"""The functions through which a launcher reports to its user."""

from __future__ import annotations

from collections.abc import Callable

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class LauncherProgressCallbacks:
    """The callbacks through which the launcher reports progress to the command that runs it.

    The launcher calls them in its own thread.
    """

    on_tree_changed: Callable[[TreeChanged], None]
    print_line: Callable[[str], None]
    """The function that prints one line of the launcher's log."""
    on_start_spec_chosen: Callable[[ClusterSpec], None]
    """The function that gets the specification with which the cluster starts, which may not be that of the files."""
    on_reload: Callable[[ClusterSpec, ChangePlan], None]
    on_shutdown_wait: Callable[[float], None]
    """The function that is called periodically during shutdown with the seconds left until the timeout."""
    on_ready: Callable[[str], None] | None = None
    """The function that is called once with the status when the start is complete, or None if unneeded."""
