"""Stops a cluster and waits for it to end, even if its launcher or root actor hangs or is gone."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable
from pathlib import Path

from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.records import process_locks, runtime_directory
from quaestor_actors.adapters.records.process_locks import ProcessRole
from quaestor_actors.core.states import (
    ActorState,
)
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.shutdown_request import ShutdownRequestResult, request_shutdown
from quaestor_actors.operations.waiting.goals import find_shutdown_blockers, format_blocker_line
from quaestor_actors.transport.actor_system import ConnectionRejectedError
from quaestor_actors.transport.running_clusters import DIRECTORY_RESTORE_TIMEOUT_S, is_cluster_alive
from quaestor_actors.util.data_classes import dataclass

POLL_INTERVAL_S = 0.25
ROOT_ACTOR_ANSWER_TIMEOUT_S = 15.0
"""The seconds that a shutdown waits for the root actor to answer before it kills the actors.

This applies only if the launcher is gone. A running launcher replaces a hung root actor by itself.
"""
ROOT_REPLACEMENT_TIMEOUT_S = 30.0
"""The seconds to wait for the launcher to replace a hung root actor before the launcher is signalled."""
EXIT_AFTER_KILL_TIMEOUT_S = 10.0
LAUNCHER_RUNTIME_FILES = (
    runtime_directory.ACTOR_SYSTEM_FILE_NAME,
    runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME,
    "scaled.json",
)
"""The files that a launcher removes when its cluster stops."""

ShutdownProgressCallback = Callable[[str, str], None]
"""The type of a function that shows a shutdown's progress to the user.

Its two arguments are texts: what the shutdown is waiting for, and what happens next. It is called repeatedly, and
may raise an exception to stop the waiting.
"""


@dataclass(slots=True)
class _ShutdownEscalationState:
    """The record of what a command has tried so far to make an unresponsive cluster stop."""

    root_silent_since: float | None = None
    """The time since which the root actor has not answered, or None if it answers."""
    launcher_signal_count: int = 0
    """The number of signals that were sent to the launcher."""
    has_killed_root: bool = False
    """Whether the command has killed a root actor that did not answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterShutdown:
    """The shutdown of one cluster, with its options and callbacks."""

    directory: Path
    """The runtime directory of the cluster."""
    should_stop_all_members: bool
    """Whether every member is stopped, even those that `clusterShutdownAction` would leave running."""
    should_kill_members_at_once: bool
    """Whether members are killed without time to exit by themselves."""
    on_progress_message: ShutdownProgressCallback
    on_shutdown_accepted: Callable[[], None]
    """The function to call once the shutdown is accepted, and would finish even if this command exited."""

    def stop_and_wait(self) -> bool:
        """Stop the cluster, and return when neither its launcher nor its actors are alive.

        Returns:
            Whether members that stop with the cluster may be left: its actors hung, and no launcher was there.

        Raises:
            OperationError: this user may not stop it.
        """
        may_have_left_members = False
        while is_cluster_alive(self.directory):
            launcher = runtime_directory.find_launcher_pid(self.directory)
            if launcher is None:
                may_have_left_members = self._stop_actors_of_killed_launcher()
            elif (watched := processes.watch_pid(launcher)) is not None:
                try:
                    self._stop_cluster_with_live_launcher(watched)
                finally:
                    processes.forget(watched)
        return may_have_left_members

    def _stop_cluster_with_live_launcher(self, launcher: WatchedProcess) -> None:
        """Stop a cluster whose launcher is running, by sending a shutdown request to the root actor.

        The root actor passes the request on to the launcher. Sending a signal to the launcher is only the fallback for
        when no root actor can be asked, because a second signal makes the launcher kill the members at once. Two
        simultaneous commands, or a command and Ctrl+C, would cause that by accident.
        """
        is_ending, attempts = False, _ShutdownEscalationState()
        while not processes.wait(launcher, timeout_s=POLL_INTERVAL_S if is_ending or attempts.root_silent_since else 0):
            if not is_cluster_alive(self.directory):
                # Its process may stay for as long as one of its threads waits for a file system.
                return
            if processes.is_stopped(launcher.process.pid):
                _send_signal(launcher, signal.SIGCONT)
            try:
                if is_ending:
                    tree = RunningCluster(self.directory).fetch_tree()
                else:
                    answer = self._request_shutdown()
                    tree = answer.tree
                    if not answer.is_shutdown_accepted and (
                        self.should_kill_members_at_once
                        if _is_root_stopping(tree)
                        else not attempts.launcher_signal_count
                    ):
                        _send_signal(launcher, signal.SIGTERM)
                        attempts.launcher_signal_count += 1
                        processes.wait(launcher, timeout_s=POLL_INTERVAL_S)
                    self.on_shutdown_accepted()
                attempts.root_silent_since = None
                is_ending = _is_root_stopping(tree)
                self._report_blockers(tree)
            except (NotRunningError, OperationError) as error:
                if is_ending:
                    # The launcher does the rest, even if the root hangs now.
                    self.on_progress_message("waiting for the actors to end", "")
                else:
                    can_ask = isinstance(error, NotRunningError) and not isinstance(error, ConnectionRejectedError)
                    self._handle_unresponsive_root(launcher, attempts, can_ask=can_ask)

    def _handle_unresponsive_root(
        self, launcher: WatchedProcess, attempts: _ShutdownEscalationState, *, can_ask: bool
    ) -> None:
        """Keep waiting for the root actor to answer, and signal the launcher if that takes too long."""
        has_tree = can_ask and runtime_directory.read_system_record(self.directory) is not None
        if (
            has_tree
            and self.should_kill_members_at_once
            and not attempts.has_killed_root
            and (actors := self._watch_actor_system()) is not None
        ):
            # The launcher starts another tree at once, and that one can be asked.
            self._kill_actor_system(actors)
            attempts.has_killed_root = True
            return
        now = time.monotonic()
        attempts.root_silent_since = attempts.root_silent_since or now
        timeout_s = (
            ROOT_REPLACEMENT_TIMEOUT_S if has_tree and not attempts.has_killed_root else DIRECTORY_RESTORE_TIMEOUT_S
        )
        if (
            attempts.launcher_signal_count < 1 + self.should_kill_members_at_once
            and now > attempts.root_silent_since + timeout_s
        ):
            _send_signal(launcher, signal.SIGTERM)
            self.on_shutdown_accepted()
            attempts.launcher_signal_count += 1
            attempts.root_silent_since = now
        if has_tree:
            self.on_progress_message(
                "the root actor does not answer", "its launcher replaces it soon, --force does so at once"
            )
        else:
            self.on_progress_message("waiting for the launcher", "")

    def _stop_actors_of_killed_launcher(self) -> bool:
        """Stop the actors whose launcher was killed.

        The root actor is asked to stop everything, and then the actor system is killed.

        Returns:
            Whether the root has failed to stop everything.
        """
        actors, root, answered_at = self._watch_actor_system(), None, time.monotonic()
        while actors is not None and (root is None or not processes.wait(root, timeout_s=POLL_INTERVAL_S)):
            try:
                if root is None:
                    answer = self._request_shutdown()
                    tree = answer.tree
                    if not answer.is_shutdown_accepted:
                        break
                    self.on_shutdown_accepted()
                    root = processes.watch_pid(next(each.pid or 0 for each in tree.actors if each.parent is None))
                else:
                    tree = RunningCluster(self.directory).fetch_tree()
                answered_at = time.monotonic()
                self._report_blockers(tree)
            except NotRunningError as error:
                timeout_s = (
                    DIRECTORY_RESTORE_TIMEOUT_S
                    if isinstance(error, ConnectionRejectedError)
                    else ROOT_ACTOR_ANSWER_TIMEOUT_S
                )
                if self.should_kill_members_at_once or time.monotonic() > answered_at + timeout_s:
                    break
                self.on_progress_message(
                    "the root actor does not answer", "if it hangs, it is killed soon; --force does so at once"
                )
                time.sleep(POLL_INTERVAL_S)
        if root is not None:
            processes.forget(root)
        if actors is not None:
            self._kill_actor_system(actors)
        for name in LAUNCHER_RUNTIME_FILES:
            (self.directory / name).unlink(missing_ok=True)
        return root is None

    def _request_shutdown(self) -> ShutdownRequestResult:
        return request_shutdown(
            self.directory, with_members=self.should_stop_all_members, force=self.should_kill_members_at_once
        )

    def _watch_actor_system(self) -> WatchedProcess | None:
        """Start watching the actor system's admin process, whose exit ends all actors, and return it."""
        admin = runtime_directory.find_running_actor_system(self.directory) or process_locks.find_lock_holder(
            ProcessRole.ACTOR_SYSTEM, self.directory
        )
        return None if admin is None else processes.watch(admin)

    def _kill_actor_system(self, actors: WatchedProcess) -> None:
        _send_signal(actors, signal.SIGKILL)
        has_ended = processes.wait(actors, timeout_s=EXIT_AFTER_KILL_TIMEOUT_S)
        processes.forget(actors)
        if not has_ended:
            raise OperationError(f"cannot end the actors of {self.directory.name} (pid {actors.process.pid})")

    def _report_blockers(self, tree: TreeView) -> None:
        agents = {agent.agent: agent for agent in tree.agents}
        if found := find_shutdown_blockers(tree.members, agents, time.time()):
            self.on_progress_message(format_blocker_line(found), found[0].next_step)
        else:
            self.on_progress_message("waiting for the actors to end", "")


def _is_root_stopping(tree: TreeView) -> bool:
    return any(each.parent is None and each.state == ActorState.STOPPING for each in tree.actors)


def _send_signal(process: WatchedProcess, number: signal.Signals) -> None:
    try:
        processes.kill(process, number)
    except PermissionError as error:
        raise OperationError(f"pid {process.process.pid} is another user's: stop the cluster as that user") from error
