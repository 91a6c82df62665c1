"""Starts and ends the successive actor trees of a launcher, along with their files."""

from __future__ import annotations

import gc
import sys
import time
from collections.abc import Callable

from quaestor_actors.actors.messages.launcher import ApplyClusterSpec, ApplySpecDifference, StartRoot, drop_files
from quaestor_actors.actors.messages.supervision import ActorIdentity, StopActor
from quaestor_actors.adapters.machine.path_watch import escape_paths
from quaestor_actors.adapters.records.runtime_directory import (
    ACTOR_SYSTEM_FILE_NAME,
    ACTOR_SYSTEM_PID_FILE_NAME,
    format_admin,
)
from quaestor_actors.core.changes.verdict import edit_previous
from quaestor_actors.core.restart import Backoff
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import Deploys
from quaestor_actors.daemon.launcher.signals import reap_orphans
from quaestor_actors.daemon.launcher.tree.actor_tree import ActorTree
from quaestor_actors.daemon.launcher.tree.setup import Setup
from quaestor_actors.daemon.launcher.tree.system_log import SystemLog
from quaestor_actors.daemon.root.child_plans import preload_actor_modules
from quaestor_actors.transport.actor_system import format_address
from quaestor_actors.util.garbage_collector import freeze_existing_objects

FAILURE_WINDOW_S = 60.0
IMMEDIATE_RESTARTS = 5
"""Further restarts within the window get growing delays.

The launcher never gives up, because nothing would restart it, and the members would be left without supervisors.
"""
RESTART_BACKOFF = Backoff(cap_s=5.0)


class TreeRunner:
    def __init__(self, setup: Setup, callbacks: Callbacks, say: Callable[[str], None]) -> None:
        self._setup, self._callbacks, self._say = setup, callbacks, say
        self._tree: ActorTree | None = None
        self._log: SystemLog | None = None
        self._port = 0
        self._incarnation = 0
        self._sent_agents: tuple[AgentSpec, ...] = ()
        self._sent_specs = 0
        self._failed_at: list[float] = []

    def start(self, deploys: Deploys, *, is_stopping: bool) -> ActorTree:
        """Start the next tree. With `is_stopping`, its root only has to stop the cluster.

        Raises:
            OperationError: the actor system or the root did not start.
            NotRunningError: the actor system has ended, or does not answer.
        """
        setup, spec = self._setup, deploys.running_spec
        self._incarnation += 1
        gc.disable()
        preload_actor_modules(spec)
        if self._incarnation > 1:
            # The first start has little garbage, and actors would copy each page in which they fill its place.
            gc.collect()
        _share_with_forks()
        gc.enable()
        setup.files.poll_files()
        endpoint, logs = setup.endpoint, setup.directories.logs
        self._port = port = endpoint.choose_thespian_admin_port()
        peers = endpoint.peer_admin_addresses
        self._tree = tree = ActorTree(setup.admin, port, self._callbacks, peers=peers, host=endpoint.name, logs=logs)
        self._log = SystemLog(setup.directories.system_log, tree.admin.process, self._say)
        setup.files.keep(ACTOR_SYSTEM_PID_FILE_NAME, format_admin(tree.admin.process))
        tree.start_root(self.build_start(deploys), *([StopActor()] if is_stopping else []), agents=len(spec.agents))
        return tree

    def build_start(self, deploys: Deploys) -> StartRoot:
        deploys.on_new_root()
        self._sent_agents, self._sent_specs = deploys.spec.agents, 0
        return StartRoot(
            identity=ActorIdentity(cluster=deploys.running_spec.name, name="root", incarnation=self._incarnation),
            spec=drop_files(deploys.spec),
            environment=tuple(sorted(self._setup.member_environ.items())),
            state_directory=self._setup.directories.agents,
            log_directory=self._setup.directories.logs,
            removed_agents_to_stop=deploys.removed_agents,
            change=edit_previous(deploys.trials.change, drop_files),
            configuration=deploys.trials.view,
        )

    def publish_root(self, pid: int, main_file: str | None) -> bool:
        """Tell commands how to reach the root that has reported its pid, and return whether it still lives."""
        if self._tree is None or not self._tree.watch_root(pid):
            return False
        setup, address = self._setup, format_address(self._tree.root_address)
        setup.files.publish(
            setup.endpoint.build_system_record(
                self._port, address, configuration=main_file, logs=setup.directories.logs
            )
        )
        return True

    def send(self, message: object) -> None:
        """Send a message to the root, or drop it if no tree runs."""
        if self._tree is None:
            return
        if isinstance(message, ApplyClusterSpec):
            base, self._sent_agents = self._sent_agents, message.spec.agents
            self._sent_specs += 1
            message = ApplySpecDifference.build(message, base, self._sent_specs)
        self._tree.send(message)

    def end(self, *, graceful: bool) -> None:
        """End the tree, if any, and remove its runtime files, but leave the members running."""
        tree, log, self._tree, self._log = self._tree, self._log, None, None
        if tree is None or log is None:
            return
        self._setup.files.remove(ACTOR_SYSTEM_FILE_NAME)
        tree.end(graceful=graceful)
        self._setup.files.remove(ACTOR_SYSTEM_PID_FILE_NAME)
        reap_orphans()
        log.close()
        tree.connection.close()

    def count_failure(self) -> float:
        """Return the seconds to wait before the next start."""
        now = time.monotonic()
        self._failed_at = [*(at for at in self._failed_at if at > now - FAILURE_WINDOW_S), now]
        return RESTART_BACKOFF.delay_s(len(self._failed_at) - IMMEDIATE_RESTARTS)

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        return escape_paths([self._setup.directories.system_log])

    def poll_files(self) -> bool:
        if self._log is None:
            return False
        self._log.maintain()
        return not self._log.is_idle


def _share_with_forks() -> None:
    """Keep forks from writing to the pages of objects that they do not use."""
    # The collector writes to each object that it checks.
    freeze_existing_objects()
    # A lookup that displaces an entry of the type cache writes to that entry's name.
    sys._clear_internal_caches()  # noqa: SLF001 - it is documented
