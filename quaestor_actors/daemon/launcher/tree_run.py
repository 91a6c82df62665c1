"""The trees of a launcher, one after the other: each with its files, from its start to its end."""

from __future__ import annotations

import gc
import time
from collections.abc import Callable

from quaestor_actors.actors.messages.launcher import StartRoot
from quaestor_actors.actors.messages.supervision import ActorIdentity, StopActor
from quaestor_actors.adapters.records.runtime_directory import ADMIN_PID_NAME, SYSTEM_FILE_NAME, serialize_admin_process
from quaestor_actors.core.restart import Backoff
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.actor_tree import start_tree
from quaestor_actors.daemon.launcher.deploys import DeployManager
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.host_setup import HostSetup
from quaestor_actors.daemon.launcher.root_watch import TreeWatch
from quaestor_actors.daemon.launcher.signals import reap_orphans
from quaestor_actors.daemon.launcher.system_log import SystemLog
from quaestor_actors.daemon.root.child_plans import preload_actor_modules

TREE_LOSS_PERIOD_S = 60.0
MAX_IMMEDIATE_RESTARTS = 5
"""The number of times within the period that a lost tree is replaced at once; later the delays grow.

There is no limit: no process is above the launcher, and members without a supervisor are the worst that can happen.
"""
BACKOFF = Backoff(cap_s=5.0)


class TreeRun:
    """One tree, its log, and the files by which commands find it."""

    def __init__(self, host: HostSetup, print_line: Callable[[str], None]) -> None:
        """Start an actor system, still without its root.

        Raises:
            OperationError: the actor system did not start.
        """
        endpoint, logs = host.endpoint, host.directories.logs
        self._host = host
        self._port = endpoint.choose_admin_port()
        self.tree = start_tree(host.admin_record, self._port, peers=endpoint.peers, host=endpoint.name, logs=logs)
        self.log = SystemLog(host.directories.system_log, self.tree.admin_process, print_line)

    def start_root(self, start: StartRoot, *, agents: int, is_stopping: bool) -> TreeWatch:
        """Create the root, and begin to watch the tree.

        Args:
            start: the root's first message.
            agents: the number of agents that the root supervises.
            is_stopping: whether the root only has to stop the cluster.
        """
        self._host.files.add(ADMIN_PID_NAME, serialize_admin_process(self.tree.admin_process))
        self.tree.start_root(start, *([StopActor()] if is_stopping else []))
        return TreeWatch(self.tree, agents=agents)

    def publish(self, configuration_file: str | None) -> None:
        """Write how commands reach the root, which is ready."""
        record = self._host.endpoint.build_system_record(
            self._port, self.tree.root_address, configuration=configuration_file, logs=self._host.directories.logs
        )
        self._host.files.publish(record)

    def end(self, *, graceful: bool) -> None:
        """End the tree, and remove its files. Its members keep running."""
        self._host.files.remove(SYSTEM_FILE_NAME)
        self.tree.end(graceful=graceful)
        self._host.files.remove(ADMIN_PID_NAME)
        reap_orphans()
        self.log.close()
        self.tree.connection.close()


class TreeRunner(EventSource):
    """Starts and ends the trees of one launcher, and passes messages to the current one."""

    def __init__(self, host: HostSetup, print_line: Callable[[str], None]) -> None:
        """Begin without a tree."""
        self._host = host
        self._print_line = print_line
        self._current_run: TreeRun | None = None
        self._incarnation = 0
        self._loss_times: list[float] = []
        """The monotonic times at which trees were lost within the last period."""

    def begin_run(self, spec: ClusterSpec) -> TreeRun:
        """Start the next actor system; `end_run` ends it.

        Raises:
            OperationError: the actor system did not start.
        """
        self._incarnation += 1
        gc.disable()
        preload_actor_modules(spec)
        # Every actor shares the objects that exist now. In the actors the collector need not touch them.
        gc.collect()
        gc.freeze()
        gc.enable()
        self._host.files.restore_if_due()
        self._current_run = TreeRun(self._host, self._print_line)
        return self._current_run

    def build_start_message(self, deploys: DeployManager) -> StartRoot:
        """Return the first message for the root of the current run."""
        return StartRoot(
            identity=ActorIdentity(cluster=deploys.running_spec.name, name="root", incarnation=self._incarnation),
            spec=deploys.spec,
            environment=tuple(sorted(self._host.member_environ.items())),
            state_directory=self._host.directories.agents,
            log_directory=self._host.directories.logs,
            removed_agents=deploys.removed_agents,
            change=deploys.changes.change,
            configuration=deploys.changes.view,
        )

    def send_to_root(self, message: object) -> None:
        """Send a message to the current root; between two trees it is dropped."""
        if self._current_run is not None:
            self._current_run.tree.send(message)

    def tick(self) -> None:
        """Maintain the log of the current tree."""
        if self._current_run is not None:
            self._current_run.log.maintain()

    def end_run(self, *, graceful: bool) -> None:
        """End the current tree."""
        run, self._current_run = self._current_run, None
        if run is not None:
            run.end(graceful=graceful)

    def record_loss(self) -> float:
        """Record that a tree was lost; return the delay in seconds before the next one starts."""
        now = time.monotonic()
        self._loss_times = [*(at for at in self._loss_times if at > now - TREE_LOSS_PERIOD_S), now]
        return BACKOFF.compute_delay_s(len(self._loss_times) - MAX_IMMEDIATE_RESTARTS)
