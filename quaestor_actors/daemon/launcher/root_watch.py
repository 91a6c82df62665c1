"""Detects that the root actor or the actor system's administrator has ended or hangs.

A process whose heartbeat is overdue gets a ping. `core.tree.hang_detection` decides whether one hangs.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from functools import partial

from quaestor_actors.actors.messages.launcher import Ping
from quaestor_actors.actors.messages.supervision import ActorCrashed
from quaestor_actors.adapters.machine.heartbeat import Heartbeat
from quaestor_actors.adapters.members.processes import read_activity
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.tree.hang_detection import MIN_BUSY_FRACTION, Liveness
from quaestor_actors.core.tree.readiness import TreeLost
from quaestor_actors.daemon.launcher.actor_tree import ActorTree
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.transport.actor_system import ReadableDescriptors


class RootLivenessWatch:
    """Detects that one root actor hangs or has crashed."""

    def __init__(
        self, process: ProcessId, heartbeat: Heartbeat, *, agents: int, send_ping: Callable[[], object]
    ) -> None:
        """Start watching a root actor that has not sent its first message yet.

        Args:
            process: the root's process.
            heartbeat: the heartbeat of that process.
            agents: the number of agents that the root supervises.
            send_ping: asks it for a sign of life, and does not wait for the answer.
        """
        self._process = process
        self._heartbeat = heartbeat
        self._last_busy_time_s = 0.0
        self._send_ping = send_ping
        self._liveness = Liveness.of_root(agents, time.monotonic())
        self._crash_reason: str | None = None

    @property
    def wake_at(self) -> float | None:
        """The monotonic time at which `check_for_failure` must be called next, or None if no answer is awaited."""
        return self._liveness.next_check_at

    @property
    def fds(self) -> tuple[int, ...]:
        """The descriptor that is readable when the process needs a ping."""
        return () if self._liveness.owes_answer else (self._heartbeat.fd,)

    def handle_readable(self, ready: Collection[int]) -> None:
        """Ping the process if its heartbeat is overdue."""
        if self._heartbeat.fd in ready:
            now = time.monotonic()
            # An answer may come before the next beat.
            self._heartbeat.renew(now)
            activity = read_activity(self._process)
            self._last_busy_time_s = 0.0 if activity is None else activity.runnable_s
            self._liveness = self._liveness.after_ping(now)
            self._send_ping()

    def record_message(self) -> None:
        """Record that a message of the root has arrived."""
        self._liveness = self._liveness.after_answer()

    def record_crash(self, reason: str) -> None:
        """Record that the root actor has crashed, so that the launcher restarts the actor tree.

        The launcher does not wait for the root's process to end, because the root may wait for its children forever.
        """
        self._crash_reason = f"crashed: {reason}"

    def check_for_failure(self) -> str | None:
        """Check the root's liveness if that is due, and return why it must be replaced, or None if it works."""
        now = time.monotonic()
        if self._crash_reason is None and self.wake_at is not None and now >= self.wake_at:
            is_busy = self._is_process_busy(now - self._liveness.checked_at)
            self._liveness = self._liveness.after_check(now, is_busy=is_busy)
        return "does not answer any more" if self._liveness.hangs else self._crash_reason

    def _is_process_busy(self, passed_s: float) -> bool:
        """Return whether the watched process has run since the last check, or is waiting for a CPU or a disk."""
        activity = read_activity(self._process)
        if activity is None:
            return False
        before_s, self._last_busy_time_s = self._last_busy_time_s, activity.runnable_s
        # A wait for a disk in which it has never run may last for ever.
        is_stuck = activity.is_waiting_for_disk and self._last_busy_time_s == before_s
        return (
            activity.is_waiting_for_cpu_or_disk and not is_stuck
        ) or self._last_busy_time_s - before_s >= MIN_BUSY_FRACTION * passed_s


class AdminLivenessWatch(RootLivenessWatch):
    """Watches the actor system's administrator, without which commands reach no actor.

    The administrator answers by accepting a message.
    """

    def __init__(self, tree: ActorTree) -> None:
        """Start watching an administrator process that has just responded."""
        super().__init__(tree.admin_process, tree.admin_heartbeat, agents=0, send_ping=tree.connection.start_admin_ping)
        self._liveness = Liveness.of_admin(time.monotonic())
        self._tree = tree

    def check_for_failure(self) -> str | None:
        """Check the administrator's liveness if due, and return why the tree must be replaced, or None."""
        if self._liveness.owes_answer and not self._tree.connection.is_admin_send_pending:
            self.record_message()
        return super().check_for_failure()


class TreeWatch:
    """Waits for the events of one actor tree, and detects when the tree must be replaced."""

    def __init__(self, tree: ActorTree, *, agents: int) -> None:
        """Start watching a tree whose root actor has just been created.

        `agents` is the number of agents that the root supervises.
        """
        self._actor_tree = tree
        # The root may hang, so its ping must not block.
        ping = partial(tree.connection.send_without_waiting, tree.root_address, Ping())
        self._root_liveness_watch = RootLivenessWatch(
            tree.root_process, tree.root_heartbeat, agents=agents, send_ping=ping
        )
        self._admin_liveness_watch = AdminLivenessWatch(tree)

    def wait_for_event(self, sources: Sequence[EventSource], *, signal_fd: int) -> object:
        """Wait for the launcher's next event, and return it.

        The event is `TreeLost`, `ReadableDescriptors`, a message of the root, or None for a due timer.
        """
        for name, watch in (("root actor", self._root_liveness_watch), ("actor system", self._admin_liveness_watch)):
            if (failure := watch.check_for_failure()) is not None:
                return TreeLost(part=name, how=failure)
        watches = self._root_liveness_watch, self._admin_liveness_watch
        waiting: tuple[RootLivenessWatch | EventSource, ...] = (*watches, *sources)
        fds = (signal_fd, *self._actor_tree.process_pidfds, *(fd for each in waiting for fd in each.fds))
        wake_at = min(at for each in waiting if (at := each.wake_at) is not None)
        event = self._actor_tree.connection.receive(max(0.0, wake_at - time.monotonic()), watch_fds=fds)
        match event:
            case ReadableDescriptors(fds=ready):
                if (process := self._actor_tree.find_ended_process(ready)) is not None:
                    return TreeLost(part=process)
                for watch in watches:
                    watch.handle_readable(ready)
            case ActorCrashed(reason=reason):
                self._root_liveness_watch.record_crash(reason)
            case _ if event is not None:
                self._root_liveness_watch.record_message()
        return event
