"""Starts and ends the successive actor trees of a launcher, along with their files."""

from __future__ import annotations

import gc
import sys
import time
from collections.abc import Callable

from quaestor_actors.actors.messages.launcher import ApplyClusterSpec, StartRoot
from quaestor_actors.actors.messages.spec_difference import ApplySpecDifference, drop_files
from quaestor_actors.actors.messages.supervision import ActorIdentity, StopActor
from quaestor_actors.adapters.machine.path_watch import escape_paths
from quaestor_actors.adapters.records.runtime_directory import (
    ACTOR_SYSTEM_FILE_NAME,
    ACTOR_SYSTEM_PID_FILE_NAME,
    format_actor_system_pid_file,
)
from quaestor_actors.core.changes.verdict import apply_edit_to_last_good_spec
from quaestor_actors.core.restart import Backoff
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.daemon.launcher.actor_tree import start_tree
from quaestor_actors.daemon.launcher.deploys import DeployManager
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.host_setup import HostSetup
from quaestor_actors.daemon.launcher.root_watch import TreeWatch
from quaestor_actors.daemon.launcher.signals import reap_orphans
from quaestor_actors.daemon.launcher.system_log import SystemLog
from quaestor_actors.daemon.root.child_plans import preload_actor_modules
from quaestor_actors.util.garbage_collector import freeze_existing_objects

TREE_FAILURE_WINDOW_S = 60.0
MAX_IMMEDIATE_TREE_RESTARTS = 5
"""The number of failures within `TREE_FAILURE_WINDOW_S` after which the actor tree still restarts at once.

Further restarts get growing delays. The launcher never gives up, because nothing would restart the launcher, and the
members would be left without supervisors.
"""
TREE_RESTART_BACKOFF = Backoff(cap_s=5.0)


def _share_objects_with_forks() -> None:
    """Keep forks from writing to the pages of objects that they do not use."""
    # The collector writes to each object that it checks.
    freeze_existing_objects()
    # A lookup that displaces an entry of the type cache writes to that entry's name. Python 3.13 has a new function.
    (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()  # noqa: SLF001 - both are documented


class TreeRun:
    """One run of the actor tree, with its log and the files by which commands find it."""

    def __init__(self, host: HostSetup, print_line: Callable[[str], None]) -> None:
        """Start an actor system, without creating its root actor yet.

        Raises:
            OperationError: the actor system did not start.
        """
        endpoint, logs = host.actor_system_endpoint, host.directories.logs
        self._host_setup = host
        self._admin_port = endpoint.choose_thespian_admin_port()
        self.tree = start_tree(
            host.admin_record, self._admin_port, peers=endpoint.peer_admin_addresses, host=endpoint.name, logs=logs
        )
        self.log = SystemLog(host.directories.actor_system_log_path, self.tree.admin_process, print_line)

    def start_root(self, start: StartRoot, *, agents: int, is_stopping: bool) -> TreeWatch:
        """Create the root actor, and return the object that watches the tree.

        Args:
            start: the root's first message.
            agents: the number of agents that the root supervises.
            is_stopping: whether the root only has to stop the cluster.
        """
        self._host_setup.runtime_files.write_and_maintain(
            ACTOR_SYSTEM_PID_FILE_NAME, format_actor_system_pid_file(self.tree.admin_process)
        )
        self.tree.start_root(start, *([StopActor()] if is_stopping else []))
        return TreeWatch(self.tree, agents=agents)

    def publish_root_address(self, configuration_file: str | None) -> None:
        """Write the file that tells commands how to reach the root actor, once the root is ready."""
        record = self._host_setup.actor_system_endpoint.build_system_record(
            self._admin_port,
            self.tree.root_address,
            configuration=configuration_file,
            logs=self._host_setup.directories.logs,
        )
        self._host_setup.runtime_files.publish_system_record(record)

    def end_actor_tree(self, *, graceful: bool) -> None:
        """End the actor tree and remove its runtime files, but leave the members running."""
        self._host_setup.runtime_files.remove(ACTOR_SYSTEM_FILE_NAME)
        self.tree.end(graceful=graceful)
        self._host_setup.runtime_files.remove(ACTOR_SYSTEM_PID_FILE_NAME)
        reap_orphans()
        self.log.close()
        self.tree.actor_system_connection.close()


class TreeRunner(EventSource):
    """Starts and ends the successive actor trees of one launcher, and passes messages to the current root."""

    def __init__(self, host: HostSetup, print_line: Callable[[str], None]) -> None:
        """Create the runner without starting an actor tree."""
        self._host_setup = host
        self._print_line = print_line
        self._current_run: TreeRun | None = None
        self._root_incarnation = 0
        self._agents_known_to_root: tuple[AgentSpec, ...] = ()
        self._specs_sent_to_root = 0
        self._tree_failure_times: list[float] = []
        """The monotonic times at which the actor tree failed within the last `TREE_FAILURE_WINDOW_S`."""

    def begin_run(self, spec: ClusterSpec) -> TreeRun:
        """Start the next actor system; `end_run` ends it.

        Raises:
            OperationError: the actor system did not start.
        """
        self._root_incarnation += 1
        gc.disable()
        preload_actor_modules(spec)
        if self._root_incarnation > 1:
            # The first start has little garbage, and actors would copy each page in which they fill its place.
            gc.collect()
        _share_objects_with_forks()
        gc.enable()
        self._host_setup.runtime_files.poll_files()
        self._current_run = TreeRun(self._host_setup, self._print_line)
        return self._current_run

    def build_start_message(self, deploys: DeployManager) -> StartRoot:
        """Return the first message for the root of the current run."""
        self._agents_known_to_root, self._specs_sent_to_root = deploys.spec.agents, 0
        return StartRoot(
            identity=ActorIdentity(cluster=deploys.running_spec.name, name="root", incarnation=self._root_incarnation),
            spec=drop_files(deploys.spec),
            environment=tuple(sorted(self._host_setup.member_environ.items())),
            state_directory=self._host_setup.directories.agents,
            log_directory=self._host_setup.directories.logs,
            removed_agents_to_stop=deploys.removed_agents,
            change=apply_edit_to_last_good_spec(deploys.changes.change, drop_files),
            configuration=deploys.changes.view,
        )

    def send_to_root(self, message: object) -> None:
        """Send a message to the current root actor, or drop it if no tree is running."""
        if self._current_run is None:
            return
        if isinstance(message, ApplyClusterSpec):
            base, self._agents_known_to_root = self._agents_known_to_root, message.spec.agents
            self._specs_sent_to_root += 1
            message = ApplySpecDifference.build(message, base, self._specs_sent_to_root)
        self._current_run.tree.send(message)

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        """The log file of the actors."""
        return escape_paths([self._host_setup.directories.actor_system_log_path])

    @property
    def needs_polling(self) -> bool:
        """Whether the log file needs care even if it does not change."""
        return self._current_run is not None and not self._current_run.log.is_idle

    def poll_files(self) -> None:
        """Rotate or repair the log file of the current actor tree, as needed."""
        if self._current_run is not None:
            self._current_run.log.maintain()

    def end_run(self, *, graceful: bool) -> None:
        """End the current tree."""
        run, self._current_run = self._current_run, None
        if run is not None:
            run.end_actor_tree(graceful=graceful)

    def record_tree_failure(self) -> float:
        """Record that the actor tree has failed, and return the seconds to wait before restarting it."""
        now = time.monotonic()
        self._tree_failure_times = [*(at for at in self._tree_failure_times if at > now - TREE_FAILURE_WINDOW_S), now]
        return TREE_RESTART_BACKOFF.delay_s(len(self._tree_failure_times) - MAX_IMMEDIATE_TREE_RESTARTS)
