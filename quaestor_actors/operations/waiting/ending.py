"""Ending a cluster, and waiting for it, whatever state its launcher and its root are in."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.records import cluster_marks, runtime_directory
from quaestor_actors.adapters.records.cluster_marks import Role
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.ending import ask_to_end
from quaestor_actors.operations.queries.hosts import ask_root
from quaestor_actors.operations.waiting.goals import blocker_line, blockers_of_shutdown
from quaestor_actors.transport.actor_system import TurnedAwayError
from quaestor_actors.transport.running_clusters import RETURN_S, is_alive

POLL_S = 0.25
SILENCE_S = 15.0
"""A root without a launcher hangs if it does not answer for this long. A launcher itself replaces a root that hangs."""
REPLACEMENT_S = 30.0
"""A launcher has replaced a root that hangs after this time. Then the launcher gets a signal in any case."""
KILL_S = 10.0
LEFT_BY_LAUNCHER = (runtime_directory.SYSTEM_NAME, runtime_directory.ADMIN_PID_NAME, "scaled.json")
"""The files that a launcher removes when its cluster ends."""

Waiting = Callable[[str, str], None]
"""Called again and again with what the command waits for, and what happens next. It may raise to end the waiting."""


@dataclass(slots=True)
class _Asking:
    """What a command has done so far to be heard."""

    silent_since: float | None = None
    """Since when no root answers."""
    signals: int = 0
    """How many signals the launcher has got."""
    has_killed: bool = False
    """It has killed a root that did not answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EndOfCluster:
    """How a cluster ends."""

    directory: Path
    """Its runtime directory."""
    with_members: bool
    """Every member ends with it, whatever `clusterShutdownAction` says."""
    force: bool
    """Members get no time to end by themselves."""
    waiting: Waiting
    asked: Callable[[], None]
    """Called as soon as the cluster ends also without this command."""

    def follow(self) -> bool:
        """End the cluster, and return when neither its launcher nor its actors live.

        Returns:
            Whether members that end with the cluster may be left: its actors hung, and no launcher was there.

        Raises:
            OperationError: this user must not end it.
        """
        has_left = False
        while is_alive(self.directory):
            launcher = runtime_directory.launcher_of(self.directory)
            if launcher is None:
                has_left = self._end_actors()
            elif (watched := processes.watch_pid(launcher)) is not None:
                try:
                    self._end_with_launcher(watched)
                finally:
                    processes.forget(watched)
        return has_left

    def _end_with_launcher(self, launcher: WatchedProcess) -> None:
        """Ask the root, which tells the launcher; only where no root can be asked, the launcher gets a signal.

        The launcher takes a second signal as the wish to end members at once. So two commands at the same time, or one
        beside Ctrl+C, must not send two.
        """
        is_ending, asking = False, _Asking()
        while not processes.wait(launcher, timeout_s=POLL_S if is_ending or asking.silent_since else 0):
            if not is_alive(self.directory):
                # Its process may stay for as long as one of its threads waits for a file system.
                return
            if processes.is_stopped(launcher.process.pid):
                _signal(launcher, signal.SIGCONT)
            try:
                if is_ending:
                    tree = self._tree()
                else:
                    answer = ask_to_end(self.directory, with_members=self.with_members, force=self.force)
                    tree = answer.tree
                    if not answer.is_understood and (self.force if _is_ending(tree) else not asking.signals):
                        _signal(launcher, signal.SIGTERM)
                        asking.signals += 1
                        processes.wait(launcher, timeout_s=POLL_S)
                    self.asked()
                asking.silent_since = None
                is_ending = _is_ending(tree)
                self._show(tree)
            except (NotRunningError, OperationError) as error:
                if is_ending:
                    # The launcher sees to the rest, even if the root hangs now.
                    self.waiting("waiting for the actors to end", "")
                else:
                    can_ask = isinstance(error, NotRunningError) and not isinstance(error, TurnedAwayError)
                    self._go_on_without_answer(launcher, asking, can_ask=can_ask)

    def _go_on_without_answer(self, launcher: WatchedProcess, asking: _Asking, *, can_ask: bool) -> None:
        """Wait for a root that can be asked; if there is none for long, send the launcher a signal."""
        has_tree = can_ask and runtime_directory.read_system_record(self.directory) is not None
        if has_tree and self.force and not asking.has_killed and (actors := self._actors()) is not None:
            # The launcher starts another tree at once, and that one can be asked.
            self._kill(actors)
            asking.has_killed = True
            return
        now = time.monotonic()
        asking.silent_since = asking.silent_since or now
        patience_s = REPLACEMENT_S if has_tree and not asking.has_killed else RETURN_S
        if asking.signals < 1 + self.force and now > asking.silent_since + patience_s:
            _signal(launcher, signal.SIGTERM)
            self.asked()
            asking.signals += 1
            asking.silent_since = now
        if has_tree:
            self.waiting("the root actor does not answer", "its launcher replaces it soon, --force does so at once")
        else:
            self.waiting("waiting for the launcher", "")

    def _end_actors(self) -> bool:
        """End the actors of a killed launcher: have the root stop everything, and then end the actor system.

        Returns:
            Whether the root has not done so.
        """
        actors, root, answered_at = self._actors(), None, time.monotonic()
        while actors is not None and (root is None or not processes.wait(root, timeout_s=POLL_S)):
            try:
                if root is None:
                    answer = ask_to_end(self.directory, with_members=self.with_members, force=self.force)
                    tree = answer.tree
                    if not answer.is_understood:
                        break
                    self.asked()
                    root = processes.watch_pid(next(each.pid or 0 for each in tree.actors if each.parent is None))
                else:
                    tree = self._tree()
                answered_at = time.monotonic()
                self._show(tree)
            except NotRunningError as error:
                patience_s = RETURN_S if isinstance(error, TurnedAwayError) else SILENCE_S
                if self.force or time.monotonic() > answered_at + patience_s:
                    break
                self.waiting(
                    "the root actor does not answer", "if it hangs, it is killed soon; --force does so at once"
                )
                time.sleep(POLL_S)
        if root is not None:
            processes.forget(root)
        if actors is not None:
            self._kill(actors)
        for name in LEFT_BY_LAUNCHER:
            (self.directory / name).unlink(missing_ok=True)
        return root is None

    def _actors(self) -> WatchedProcess | None:
        """Return the administrator of the actor system, with which all actors end."""
        admin = runtime_directory.running_admin(self.directory) or cluster_marks.find(Role.ACTOR_SYSTEM, self.directory)
        return None if admin is None else processes.watch(admin)

    def _kill(self, actors: WatchedProcess) -> None:
        _signal(actors, signal.SIGKILL)
        has_ended = processes.wait(actors, timeout_s=KILL_S)
        processes.forget(actors)
        if not has_ended:
            raise OperationError(f"cannot end the actors of {self.directory.name} (pid {actors.process.pid})")

    def _tree(self) -> TreeView:
        return ask_root(self.directory, lambda request_id: StatusRequest(request_id=request_id), StatusReply).tree

    def _show(self, tree: TreeView) -> None:
        agents = {agent.agent: agent for agent in tree.agents}
        if found := blockers_of_shutdown(tree.members, agents, time.time()):
            self.waiting(blocker_line(found), found[0].next_step)
        else:
            self.waiting("waiting for the actors to end", "")


def _is_ending(tree: TreeView) -> bool:
    return any(each.parent is None and each.state == "stopping" for each in tree.actors)


def _signal(process: WatchedProcess, number: signal.Signals) -> None:
    try:
        processes.kill(process, number)
    except PermissionError as error:
        raise OperationError(f"pid {process.process.pid} is another user's: stop the cluster as that user") from error
