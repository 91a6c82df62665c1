"""The functions through which a launcher reports to its user."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.spec import ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class LauncherCallbacks:
    """The functions with which the launcher reports to its user. It calls them in its own thread."""

    on_change: Callable[[TreeChanged], None]
    print_line: Callable[[str], None]
    """The function that gets each line for the log."""
    on_reload: Callable[[ClusterSpec, ChangePlan], None]
    on_waiting: Callable[[float], None]
    """The function that periodically gets the seconds until the launcher gives up, while the cluster stops."""
    on_ready: Callable[[str], None] | None = None
    """The function that gets the status once, when the start is complete; None: no caller waits for it."""
