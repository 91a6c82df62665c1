"""Stops a cluster and waits for it to end, even if its launcher or root actor hangs or is gone."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from pathlib import Path

from quaestor_actors.actors.messages.operator import EndReply, EndRequest
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.records import process_locks, runtime_directory
from quaestor_actors.adapters.records.process_locks import ProcessRole
from quaestor_actors.core.states import ActorState
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.hosts import ROOT_REPLY_TIMEOUT_S, RunningCluster, connect_to_cluster
from quaestor_actors.operations.waiting.goals import find_shutdown_blockers, format_blockers
from quaestor_actors.transport.actor_system import ConnectionRejectedError
from quaestor_actors.transport.running_clusters import DIRECTORY_RESTORE_TIMEOUT_S, is_cluster_alive
from quaestor_actors.util.data_classes import dataclass

POLL_INTERVAL_S = 0.25
END_CHECK_INTERVAL_S = 0.5
"""While the request to stop has no answer."""
ROOT_SILENCE_S = 15.0
"""The seconds that a shutdown waits for the root actor to answer before it kills the actors.

This applies only if the launcher is gone. A running launcher replaces a hung root actor by itself.
"""
REPLACEMENT_TIMEOUT_S = 30.0
"""The seconds to wait for the launcher to replace a hung root actor before the launcher is signalled."""
KILL_TIMEOUT_S = 10.0
LAUNCHER_RUNTIME_FILES = (
    runtime_directory.ACTOR_SYSTEM_FILE_NAME,
    runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME,
    "scaled.json",
)
"""The files that a launcher removes when its cluster stops."""


@dataclass(slots=True)
class _Attempts:
    """The record of what a command has tried so far to make an unresponsive cluster stop."""

    silent_since: float | None = None
    signals: int = 0
    has_killed_root: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterShutdown:
    directory: Path
    with_members: bool
    """Whether every member is stopped, even those that `clusterShutdownAction` would leave running."""
    force: bool
    """Members get no time to exit by themselves."""
    show_progress: Callable[[str, str], None]
    """Gets what the shutdown waits for, and what happens next, again and again. It may raise to end the wait."""
    on_accepted: Callable[[], None]
    """Called once the shutdown would finish even if this command exited."""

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
                may_have_left_members = self._stop_without_launcher()
            elif (watched := processes.watch_pid(launcher)) is not None:
                try:
                    self._stop_with_launcher(watched)
                finally:
                    processes.forget(watched)
        return may_have_left_members

    def _stop_with_launcher(self, launcher: WatchedProcess) -> None:
        """Ask the root actor to stop the cluster.

        The root actor passes the request on to the launcher. Sending a signal to the launcher is only the fallback for
        when no root actor can be asked, because a second signal makes the launcher kill the members at once. Two
        simultaneous commands, or a command and Ctrl+C, would cause that by accident.
        """
        is_ending, attempts = False, _Attempts()
        while not processes.wait(launcher, timeout_s=POLL_INTERVAL_S if is_ending or attempts.silent_since else 0):
            if not is_cluster_alive(self.directory):
                # Its process may stay for as long as one of its threads waits for a file system.
                return
            if processes.is_stopped(launcher.process.pid):
                _send_signal(launcher, signal.SIGCONT)
            try:
                if is_ending:
                    tree = RunningCluster(self.directory).fetch_tree()
                else:
                    tree, is_accepted = self._request_end()
                    if not is_accepted and (self.force if _is_root_stopping(tree) else not attempts.signals):
                        _send_signal(launcher, signal.SIGTERM)
                        attempts.signals += 1
                        processes.wait(launcher, timeout_s=POLL_INTERVAL_S)
                    self.on_accepted()
                attempts.silent_since = None
                is_ending = _is_root_stopping(tree)
                self._report_blockers(tree)
            except (NotRunningError, OperationError) as error:
                if is_ending:
                    # The launcher does the rest, even if the root hangs now.
                    self.show_progress("waiting for the actors to end", "")
                else:
                    can_ask = isinstance(error, NotRunningError) and not isinstance(error, ConnectionRejectedError)
                    self._on_silence(launcher, attempts, can_ask=can_ask)

    def _on_silence(self, launcher: WatchedProcess, attempts: _Attempts, *, can_ask: bool) -> None:
        has_tree = can_ask and runtime_directory.read_system_record(self.directory) is not None
        if has_tree and self.force and not attempts.has_killed_root and (actors := self._watch_actors()) is not None:
            # The launcher starts another tree at once, and that one can be asked.
            self._kill_actors(actors)
            attempts.has_killed_root = True
            return
        now = time.monotonic()
        attempts.silent_since = attempts.silent_since or now
        timeout_s = REPLACEMENT_TIMEOUT_S if has_tree and not attempts.has_killed_root else DIRECTORY_RESTORE_TIMEOUT_S
        if attempts.signals < 1 + self.force and now > attempts.silent_since + timeout_s:
            _send_signal(launcher, signal.SIGTERM)
            self.on_accepted()
            attempts.signals += 1
            attempts.silent_since = now
        if has_tree:
            self.show_progress(
                "the root actor does not answer", "its launcher replaces it soon, --force does so at once"
            )
        else:
            self.show_progress("waiting for the launcher", "")

    def _stop_without_launcher(self) -> bool:
        """Ask the root to stop everything, and then kill the actors. Return whether the root has failed to do so."""
        actors, root, answered_at = self._watch_actors(), None, time.monotonic()
        while actors is not None and (root is None or not processes.wait(root, timeout_s=POLL_INTERVAL_S)):
            try:
                if root is None:
                    tree, is_accepted = self._request_end()
                    if not is_accepted:
                        break
                    self.on_accepted()
                    root = processes.watch_pid(next(each.pid or 0 for each in tree.actors if each.parent is None))
                else:
                    tree = RunningCluster(self.directory).fetch_tree()
                answered_at = time.monotonic()
                self._report_blockers(tree)
            except NotRunningError as error:
                is_rejected = isinstance(error, ConnectionRejectedError)
                timeout_s = DIRECTORY_RESTORE_TIMEOUT_S if is_rejected else ROOT_SILENCE_S
                if self.force or time.monotonic() > answered_at + timeout_s:
                    break
                self.show_progress(
                    "the root actor does not answer", "if it hangs, it is killed soon; --force does so at once"
                )
                time.sleep(POLL_INTERVAL_S)
        if root is not None:
            processes.forget(root)
        if actors is not None:
            self._kill_actors(actors)
        for name in LAUNCHER_RUNTIME_FILES:
            (self.directory / name).unlink(missing_ok=True)
        return root is None

    def _request_end(self) -> tuple[TreeView, bool]:
        """Return the tree, and whether the root has accepted. An earlier version does not know the request."""
        request_id = os.urandom(16).hex()
        deadline = time.monotonic() + ROOT_REPLY_TIMEOUT_S
        with connect_to_cluster(self.directory) as (connection, record):
            root = connection.parse_address(record.root_address)
            # Every version answers the second request. The answers come in the order of the requests.
            connection.send_without_waiting(
                root, EndRequest(request_id=request_id, stops_all_members=self.with_members, force=self.force)
            )
            has_ended = connection.send_without_waiting(root, StatusRequest(request_id=request_id))
            is_accepted = False
            while (left_s := deadline - time.monotonic()) > 0 and not has_ended():
                match connection.receive(min(left_s, END_CHECK_INTERVAL_S)):
                    case EndReply():
                        is_accepted = True
                    case StatusReply(tree=tree):
                        return tree, is_accepted
        raise NotRunningError(f"the root actor of {self.directory.name!r} does not answer")

    def _watch_actors(self) -> WatchedProcess | None:
        """Watch the admin process, whose exit ends all actors."""
        admin = runtime_directory.find_running_actor_system(self.directory) or process_locks.find_lock_holder(
            ProcessRole.ACTOR_SYSTEM, self.directory
        )
        return None if admin is None else processes.watch(admin)

    def _kill_actors(self, actors: WatchedProcess) -> None:
        _send_signal(actors, signal.SIGKILL)
        has_ended = processes.wait(actors, timeout_s=KILL_TIMEOUT_S)
        processes.forget(actors)
        if not has_ended:
            raise OperationError(f"cannot end the actors of {self.directory.name} (pid {actors.process.pid})")

    def _report_blockers(self, tree: TreeView) -> None:
        agents = {agent.agent: agent for agent in tree.agents}
        if found := find_shutdown_blockers(tree.members, agents, time.time()):
            self.show_progress(format_blockers(found), found[0].next_step)
        else:
            self.show_progress("waiting for the actors to end", "")


def _is_root_stopping(tree: TreeView) -> bool:
    return any(each.parent is None and each.state == ActorState.STOPPING for each in tree.actors)


def _send_signal(process: WatchedProcess, number: signal.Signals) -> None:
    try:
        processes.kill(process, number)
    except PermissionError as error:
        raise OperationError(f"pid {process.process.pid} is another user's: stop the cluster as that user") from error
