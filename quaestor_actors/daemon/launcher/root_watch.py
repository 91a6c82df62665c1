"""Whether the root actor or the administrator hangs: the guardian asks for signs of life.

`core.tree.root_liveness` decides about both.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

from quaestor_actors.adapters.members.processes import activity_of
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.tree import root_liveness
from quaestor_actors.core.tree.hang_detection import AWAKE
from quaestor_actors.daemon.launcher.actor_tree import ActorTree


class RootWatch:
    """Watches one root actor, from its creation on."""

    def __init__(self, process: ProcessId, *, agents: int, ask: Callable[[], None]) -> None:
        """Wait for the root's first message.

        Args:
            process: of the root.
            agents: how many agents it keeps.
            ask: asks it for a sign of life, and does not wait for the answer.
        """
        self._process = process
        self._awake_s = 0.0
        self._ask = ask
        self._liveness = root_liveness.begin(agents, time.monotonic())
        self._crash: str | None = None

    @property
    def wake_at(self) -> float:
        """When to call `trouble` next, in monotonic seconds."""
        return root_liveness.next_check_at(self._liveness)

    def note_message(self) -> None:
        """Note that a message of the root has come."""
        self._liveness = root_liveness.answered(self._liveness)

    def note_crash(self, reason: str) -> None:
        """Note that the root has crashed. It ends with all actors below it, but may wait for them for ever."""
        self._crash = f"crashed: {reason}"

    def trouble(self) -> str | None:
        """Check the root if it is time to; return why it must be replaced, or None."""
        now = time.monotonic()
        if self._crash is None and now >= self.wake_at:
            was_asked = self._liveness.is_asked
            self._liveness = root_liveness.check(
                self._liveness, now, is_busy=self._is_busy(now - self._liveness.checked_at)
            )
            if self._liveness.is_asked and not was_asked:
                self._ask()
        return "does not answer any more" if self._liveness.is_over else self._crash

    def _is_busy(self, passed_s: float) -> bool:
        """Return whether the root has worked since the last check, or waits for a processor or a disk."""
        activity = activity_of(self._process)
        if activity is None:
            return False
        before_s, self._awake_s = self._awake_s, activity.awake_s
        # A wait for a disk in which it has never run may last for ever.
        is_stuck = activity.is_blocked and self._awake_s == before_s
        return (activity.waits and not is_stuck) or self._awake_s - before_s >= AWAKE * passed_s


class AdminWatch(RootWatch):
    """Watches the administrator, without which commands reach no actor. It answers by taking a message."""

    def __init__(self, tree: ActorTree) -> None:
        """Begin with an administrator that has just worked."""
        super().__init__(tree.admin, agents=0, ask=tree.ask_admin)
        self._liveness = root_liveness.begin_with_admin(time.monotonic())
        self._tree = tree

    def trouble(self) -> str | None:
        """Check it if it is time to; return why the tree must be replaced, or None."""
        if not self._tree.awaits_admin:
            self.note_message()
        return super().trouble()


def first_trouble(watches: Mapping[str, RootWatch]) -> tuple[str, str] | None:
    """Return which of these processes makes a new tree necessary, and why; None if all are well."""
    troubles = ((name, watch.trouble()) for name, watch in watches.items())
    return next(((name, trouble) for name, trouble in troubles if trouble is not None), None)
