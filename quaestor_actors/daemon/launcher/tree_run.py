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
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.daemon.launcher.actor_tree import ActorTree, start_tree
from quaestor_actors.daemon.launcher.deploys import DeployManager
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.host_setup import HostSetup
from quaestor_actors.daemon.launcher.root_watch import TreeWatch
from quaestor_actors.daemon.launcher.signals import reap_orphans
from quaestor_actors.daemon.launcher.system_log import SystemLog
from quaestor_actors.daemon.root.child_plans import preload_actor_modules
from quaestor_actors.transport.actor_system import format_address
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


class TreeRunner(EventSource):
    """Starts and ends the successive actor trees of one launcher, and passes messages to the current root."""

    def __init__(self, host: HostSetup, print_line: Callable[[str], None]) -> None:
        self._host, self._print_line = host, print_line
        self._tree: ActorTree | None = None
        self._log: SystemLog | None = None
        self._admin_port = 0
        self._root_incarnation = 0
        self._agents_known_to_root: tuple[AgentSpec, ...] = ()
        self._specs_sent_to_root = 0
        self._tree_failure_times: list[float] = []
        """The monotonic times at which the actor tree failed within the last `TREE_FAILURE_WINDOW_S`."""

    def start(self, deploys: DeployManager, *, is_stopping: bool) -> TreeWatch:
        """Start the next actor system with its root, and return the object that watches them. `end` ends them.

        `is_stopping` says that the root only has to stop the cluster.

        Raises:
            OperationError: the actor system or the root did not start.
            NotRunningError: the actor system has ended, or does not answer.
        """
        host, spec = self._host, deploys.running_spec
        self._root_incarnation += 1
        gc.disable()
        preload_actor_modules(spec)
        if self._root_incarnation > 1:
            # The first start has little garbage, and actors would copy each page in which they fill its place.
            gc.collect()
        _share_objects_with_forks()
        gc.enable()
        host.runtime_files.poll_files()
        endpoint, logs = host.actor_system_endpoint, host.directories.logs
        self._admin_port = endpoint.choose_thespian_admin_port()
        self._tree = tree = start_tree(
            host.admin_record, self._admin_port, peers=endpoint.peer_admin_addresses, host=endpoint.name, logs=logs
        )
        self._log = SystemLog(host.directories.actor_system_log_path, tree.admin_process, self._print_line)
        host.runtime_files.write_and_maintain(
            ACTOR_SYSTEM_PID_FILE_NAME, format_actor_system_pid_file(tree.admin_process)
        )
        tree.start_root(self.build_start_message(deploys), *([StopActor()] if is_stopping else []))
        return TreeWatch(tree, agents=len(spec.agents))

    def publish_root(self, pid: int, configuration_file: str | None) -> bool:
        """Tell commands how to reach the root that has reported its pid, and return whether it still lives."""
        if self._tree is None or not self._tree.watch_reported_root_pid(pid):
            return False
        address, logs = format_address(self._tree.root_address), self._host.directories.logs
        record = self._host.actor_system_endpoint.build_system_record(
            self._admin_port, address, configuration=configuration_file, logs=logs
        )
        self._host.runtime_files.publish_system_record(record)
        return True

    def build_start_message(self, deploys: DeployManager) -> StartRoot:
        """Return the first message for the root of the current tree."""
        deploys.reset_for_new_root()
        self._agents_known_to_root, self._specs_sent_to_root = deploys.spec.agents, 0
        return StartRoot(
            identity=ActorIdentity(cluster=deploys.running_spec.name, name="root", incarnation=self._root_incarnation),
            spec=drop_files(deploys.spec),
            environment=tuple(sorted(self._host.member_environ.items())),
            state_directory=self._host.directories.agents,
            log_directory=self._host.directories.logs,
            removed_agents_to_stop=deploys.removed_agents,
            change=apply_edit_to_last_good_spec(deploys.changes.change, drop_files),
            configuration=deploys.changes.view,
        )

    def send_to_root(self, message: object) -> None:
        """Send a message to the current root actor, or drop it if no tree is running."""
        if self._tree is None:
            return
        if isinstance(message, ApplyClusterSpec):
            base, self._agents_known_to_root = self._agents_known_to_root, message.spec.agents
            self._specs_sent_to_root += 1
            message = ApplySpecDifference.build(message, base, self._specs_sent_to_root)
        self._tree.send(message)

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        """The log file of the actors."""
        return escape_paths([self._host.directories.actor_system_log_path])

    @property
    def needs_polling(self) -> bool:
        """Whether the log file needs care even if it does not change."""
        return self._log is not None and not self._log.is_idle

    def poll_files(self) -> None:
        """Rotate or repair the log file of the current actor tree, as needed."""
        if self._log is not None:
            self._log.maintain()

    def end(self, *, graceful: bool) -> None:
        """End the current tree, if any, and remove its runtime files, but leave the members running."""
        tree, log, self._tree, self._log = self._tree, self._log, None, None
        if tree is None or log is None:
            return
        self._host.runtime_files.remove(ACTOR_SYSTEM_FILE_NAME)
        tree.end(graceful=graceful)
        self._host.runtime_files.remove(ACTOR_SYSTEM_PID_FILE_NAME)
        reap_orphans()
        log.close()
        tree.connection.close()

    def record_tree_failure(self) -> float:
        """Record that the actor tree has failed, and return the seconds to wait before restarting it."""
        now = time.monotonic()
        self._tree_failure_times = [*(at for at in self._tree_failure_times if at > now - TREE_FAILURE_WINDOW_S), now]
        return TREE_RESTART_BACKOFF.delay_s(len(self._tree_failure_times) - MAX_IMMEDIATE_TREE_RESTARTS)
