"""The launcher's side of a cluster's stop: its signals, and the deadline after which the tree is killed."""

from __future__ import annotations

import math
import time
from collections.abc import Callable

from quaestor_actors.actors.messages.launcher import ClusterEnding
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.core.changes import plan
from quaestor_actors.core.tree import readiness
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import Deploys
from quaestor_actors.daemon.launcher.narrator import Narrator
from quaestor_actors.daemon.launcher.tree.service_manager import ServiceManager
from quaestor_actors.util.printable import escape_unprintable

SHUTDOWN_MARGIN_S = 15.0
"""The tree gets this on top of the members' stop timeouts, and of an allowance that grows with their number."""
PROGRESS_INTERVAL_S = 1.0


class Shutdown:
    def __init__(
        self,
        deploys: Deploys,
        manager: ServiceManager,
        narrator: Narrator,
        callbacks: Callbacks,
        send: Callable[[object], None],
    ) -> None:
        self._deploys, self._manager, self._narrator = deploys, manager, narrator
        self._callbacks, self._send = callbacks, send
        self.is_begun = False
        self.has_failed = False
        """Whether the cluster stops because its root has given up."""
        self._deadline = math.inf
        self._has_had_signal = False

    @property
    def is_overdue(self) -> bool:
        return time.monotonic() >= self._deadline

    def on_signal(self, name: str) -> None:
        """Stop the cluster gracefully at the first signal, and kill its members at the second."""
        is_repeated, self._has_had_signal = self._has_had_signal, True
        if is_repeated:
            self._hurry()
            self._narrator.say(f"{name} again: killing members at once")
        elif self.is_begun:
            # One signal means an orderly stop. Its sender may not know that `quaestor down` has begun one.
            self._narrator.say(f"{name}: stopping already; the next signal kills members at once")
            return
        else:
            self._begin(f"{name}: stopping")
        self._send(StopActor(force=is_repeated))

    def on_cluster_ending(self, message: ClusterEnding) -> None:
        self.has_failed = self.has_failed or message.has_failed
        if message.stops_all_members:
            self._deploys.edit_specs(plan.with_members_ending)
        self._begin(message.reason)
        if message.force:
            self._hurry()

    def _begin(self, reason: str) -> None:
        self._narrator.say(escape_unprintable(reason))
        self.is_begun = True
        self._allow(readiness.compute_max_shutdown_s(self._deploys.running_spec))
        self._deploys.stop()
        self._manager.notify_stopping(reason)
        self._callbacks.call_in(self._show_progress, PROGRESS_INTERVAL_S / 2)

    def _hurry(self) -> None:
        """Leave only the time that the actors need, because the members are killed at once."""
        self._allow(readiness.compute_tree_stop_s(self._deploys.running_spec))

    def _allow(self, duration_s: float) -> None:
        self._deadline = time.monotonic() + SHUTDOWN_MARGIN_S + duration_s

    def _show_progress(self) -> None:
        now = time.monotonic()
        self._narrator.waiting(self._deadline - now)
        # The last call wakes the loop at the deadline.
        self._callbacks.call_at(self._show_progress, min(now + PROGRESS_INTERVAL_S, self._deadline))
