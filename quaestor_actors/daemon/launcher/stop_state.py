"""Tracks the shutdown of a launcher's cluster."""

from __future__ import annotations

import time
from collections.abc import Callable

from quaestor_actors.actors.messages.launcher import ClusterEnding
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.core.changes import plan
from quaestor_actors.core.tree import readiness
from quaestor_actors.daemon.launcher.deploys import DeployManager
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.narrator import Narrator
from quaestor_actors.daemon.launcher.service_manager import ServiceManagerNotifier

SHUTDOWN_MARGIN_S = 15.0
"""The extra seconds that the actor tree gets to stop before it is killed.

They come on top of the members' stop timeouts, and of an allowance that grows with the number of members.
"""


class ClusterShutdownState(EventSource):
    """Tracks whether a cluster is shutting down, the deadline for that, and whether it has failed."""

    def __init__(
        self,
        deploys: DeployManager,
        service_manager: ServiceManagerNotifier,
        narrator: Narrator,
        send_to_root: Callable[[object], None],
    ) -> None:
        """Create the state of a cluster that is not stopping."""
        self.has_failed = False
        """Whether the cluster is stopping because its root has given up."""
        self._deploy_manager = deploys
        self._service_manager = service_manager
        self._narrator = narrator
        self._send_to_root = send_to_root
        self._shutdown_deadline: float | None = None
        """The monotonic time at which the actor tree is killed, or None if the cluster is not stopping."""
        self._has_received_signal = False
        """Whether a stop signal has been received, so that the next one kills the members at once."""

    @property
    def is_stopping(self) -> bool:
        """Whether the cluster is stopping."""
        return self._shutdown_deadline is not None

    @property
    def is_overdue(self) -> bool:
        """Whether the deadline for stopping the cluster has passed."""
        return self._shutdown_deadline is not None and time.monotonic() >= self._shutdown_deadline

    @property
    def wake_at(self) -> float | None:
        """The monotonic time by which the cluster must have stopped, or None if it is not stopping."""
        return self._shutdown_deadline

    @property
    def needs_polling(self) -> bool:
        """Whether the cluster is stopping, so that `tick` has a time to report."""
        return self.is_stopping

    def tick(self) -> None:
        """Report the seconds left until the shutdown deadline, if the cluster is stopping."""
        if self._shutdown_deadline is not None:
            self._narrator.waiting(self._shutdown_deadline - time.monotonic())

    def handle_stop_signal(self, name: str) -> None:
        """Stop the cluster gracefully at the first stop signal, and kill its members at the second."""
        is_repeated, self._has_received_signal = self._has_received_signal, True
        if is_repeated:
            self._shorten_deadline()
            self._narrator.say(f"{name} again: killing members at once")
        elif self.is_stopping:
            # One signal means an orderly stop. Its sender may not know that `quaestor down` has begun one.
            self._narrator.say(f"{name}: stopping already; the next signal kills members at once")
            return
        else:
            self._begin_shutdown(f"{name}: stopping")
        self._send_to_root(StopActor(force=is_repeated))

    def handle_cluster_ending(self, message: ClusterEnding) -> None:
        """Start the launcher's side of a cluster shutdown that the root actor has announced."""
        self.has_failed = self.has_failed or message.has_failed
        if message.stops_all_members:
            self._deploy_manager.edit_current_and_rollback_specs(plan.with_members_killed_at_shutdown)
        self._begin_shutdown(message.reason)
        if message.force:
            self._shorten_deadline()

    def _begin_shutdown(self, reason: str) -> None:
        self._narrator.say(reason)
        self._shutdown_deadline = (
            time.monotonic() + SHUTDOWN_MARGIN_S + readiness.compute_max_shutdown_s(self._deploy_manager.running_spec)
        )
        self._deploy_manager.stop()
        self._service_manager.notify_stopping(reason)

    def _shorten_deadline(self) -> None:
        """Shorten the shutdown deadline to what the actors need, because the members are killed at once."""
        self._shutdown_deadline = (
            time.monotonic() + SHUTDOWN_MARGIN_S + readiness.compute_tree_stop_s(self._deploy_manager.running_spec)
        )
