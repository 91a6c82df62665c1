"""The deadline and the output of a command that takes hosts through many steps."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import field

from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.exit_codes import TimedOutError
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.retries import poll_until
from quaestor_actors.transport.running_clusters import is_cluster_alive
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandRun:
    """One run of a command. After a timeout, the same command continues."""

    timeout_s: float
    report: Callable[[str], None]
    """Gets a line for each thing that was done."""
    show_progress: Callable[[str], None] = lambda _: None
    """Gets what the command waits for, after each poll."""
    started_at: float = field(default_factory=time.monotonic)

    @property
    def deadline(self) -> float:
        """On the monotonic clock."""
        return self.started_at + self.timeout_s

    @property
    def left_s(self) -> float:
        """At least the time for one request."""
        return max(1.0, self.deadline - time.monotonic())

    def poll(self, find_blocker: Callable[[], str], *, when: str = "in time") -> None:
        """Call a function until it returns nothing to wait for.

        Raises:
            TimedOutError: the deadline has passed. `when` follows "not done" in the message.
        """
        for _ in poll_until(self.deadline):
            if not (blocker := find_blocker()):
                return
            if time.monotonic() < self.deadline:
                self.show_progress(blocker)
        raise TimedOutError(f"not done {when}: {blocker}; repeat it to continue")

    def wait(self, cluster: RunningCluster, find_blocker: Callable[[], str]) -> None:
        """Poll, and wait out errors for as long as the cluster lives. Its tree and etcd may restart meanwhile."""

        def find_blocker_or_error() -> str:
            try:
                return find_blocker()
            except (NotRunningError, OperationError) as error:
                if not is_cluster_alive(cluster.directory):
                    raise
                return "the actors of this host do not answer yet" if isinstance(error, NotRunningError) else str(error)

        self.poll(find_blocker_or_error)
