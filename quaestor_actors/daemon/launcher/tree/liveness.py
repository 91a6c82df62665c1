"""Detects that the root actor or Thespian's admin hangs.

A process whose heartbeat is overdue gets a ping. `core.tree.hang_detection` decides whether one hangs.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from quaestor_actors.adapters.machine.heartbeat import Heartbeat
from quaestor_actors.adapters.members.processes import read_activity
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.tree.hang_detection import MIN_BUSY_FRACTION, Liveness
from quaestor_actors.daemon.launcher.callbacks import Callbacks


class LivenessWatch:
    def __init__(
        self,
        process: ProcessId,
        heartbeat: Heartbeat,
        liveness: Liveness,
        callbacks: Callbacks,
        ping: Callable[[], object],
    ) -> None:
        """`ping` must not wait, because the process may hang."""
        self.liveness = liveness
        self._process, self._heartbeat, self._callbacks, self._ping = process, heartbeat, callbacks, ping
        self._runnable_s = 0.0
        self._set(liveness)

    def on_answer(self) -> None:
        if self.liveness.owes_answer:
            self._set(self.liveness.after_answer())

    def _set(self, liveness: Liveness) -> None:
        self.liveness = liveness
        self._callbacks.call_at(self._check, liveness.next_check_at)
        if liveness.owes_answer:
            self._callbacks.unwatch(self._heartbeat.fd)
        else:
            self._callbacks.watch(self._heartbeat.fd, self._on_overdue)

    def _on_overdue(self) -> None:
        now = time.monotonic()
        # An answer may come before the next beat.
        self._heartbeat.renew(now)
        activity = read_activity(self._process)
        self._runnable_s = 0.0 if activity is None else activity.runnable_s
        self._set(self.liveness.after_ping(now))
        self._ping()

    def _check(self) -> None:
        now = time.monotonic()
        self._set(self.liveness.after_check(now, is_busy=self._is_busy(now - self.liveness.checked_at)))

    def _is_busy(self, passed_s: float) -> bool:
        """Return whether the process has run since the last check, or is waiting for a CPU or a disk."""
        activity = read_activity(self._process)
        if activity is None:
            return False
        worked_s, self._runnable_s = activity.runnable_s - self._runnable_s, activity.runnable_s
        # A wait for a disk in which it has never run may last for ever.
        is_stuck = activity.is_waiting_for_disk and not worked_s
        return (activity.is_waiting_for_cpu_or_disk and not is_stuck) or worked_s >= MIN_BUSY_FRACTION * passed_s

    def close(self) -> None:
        self._callbacks.call_at(self._check, None)
        self._callbacks.unwatch(self._heartbeat.fd)
