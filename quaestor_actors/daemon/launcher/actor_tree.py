"""Starts, watches and ends the actor system's administrator process and the root actor's process."""

from __future__ import annotations

import contextlib
import signal
from pathlib import Path

from thespian.actors import ActorAddress, ActorSystem

from quaestor_actors.actors.messages.launcher import StartRoot
from quaestor_actors.actors.messages.parts import split_message
from quaestor_actors.actors.messages.spec_difference import ApplySpecDifference
from quaestor_actors.adapters.machine.heartbeat import Heartbeat, pass_to_forked_actor
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.tree.hang_detection import ADMIN_HEARTBEAT_TIMEOUT_S, ROOT_HEARTBEAT_TIMEOUT_S
from quaestor_actors.daemon.launcher.admin_record import ActorSystemAdminPidRecord
from quaestor_actors.daemon.root.root import RootSupervisor
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.transport import actor_system
from quaestor_actors.transport.actor_system import ActorSystemConnection
from quaestor_actors.util import system_calls

KILL_WAIT_TIMEOUT_S = 2.0


class ActorTree:
    """A running actor system, and its root actor as soon as `start_root` has created it."""

    def __init__(
        self,
        system: ActorSystem,
        admin_process: WatchedProcess,
        *,
        admin_heartbeat: Heartbeat,
        root_heartbeat: Heartbeat,
    ) -> None:
        """Wrap an actor system that this process has started."""
        self.admin_heartbeat = admin_heartbeat
        self.root_heartbeat = root_heartbeat
        self._actor_system = system
        self._admin_process = admin_process
        self._root_process: WatchedProcess | None = None
        self.root_address: ActorAddress | None = None
        self.connection = ActorSystemConnection(system)

    @property
    def admin_process(self) -> ProcessId:
        """The process of the actor system's administrator, which creates the root actor."""
        return self._admin_process.process

    @property
    def root_process(self) -> ProcessId:
        """The id of the process in which the root actor runs."""
        assert self._root_process is not None  # noqa: S101 - `start_root` has set it
        return self._root_process.process

    @property
    def process_pidfds(self) -> tuple[int, ...]:
        """The pidfds of the administrator and the root actor, which become readable when a process ends."""
        return tuple(each.pidfd for each in (self._admin_process, self._root_process) if each is not None)

    def start_root(self, *messages: object) -> None:
        """Create the root actor, and send it its first messages.

        Raises:
            NotRunningError: the actor system has ended, or does not answer.
            OperationError: the root actor has ended already.
        """
        self.root_address = self.connection.create_actor(RootSupervisor)
        self._root_process = _watch_new_root_process(self._admin_process)
        for message in messages:
            self._send_to_root(message)

    def _send_to_root(self, message: object) -> None:
        for part in split_message(message) if isinstance(message, StartRoot | ApplySpecDifference) else (message,):
            self.connection.send(self.root_address, part)

    def watch_reported_root_pid(self, pid: int) -> bool:
        """Watch the pid that the root actor has reported as its own, and return whether that process is alive."""
        if self._root_process is not None and self._root_process.process.pid != pid:
            processes.forget(self._root_process)
            self._root_process = processes.watch_pid(pid)
        return self._root_process is not None

    def send(self, message: object) -> None:
        """Send a message to the root actor. If the actor has ended, its descriptor in `process_pidfds` is readable."""
        with contextlib.suppress(NotRunningError):
            self._send_to_root(message)

    def find_ended_process(self, ready: tuple[int, ...]) -> str | None:
        """Return the name of the watched process that has ended, given the readable descriptors, or None."""
        if self._admin_process.pidfd in ready:
            return "actor system"
        if self._root_process is not None and self._root_process.pidfd in ready:
            return "root actor"
        return None

    def end(self, *, graceful: bool) -> None:
        """End the actor system with all its actors, but leave the connection open."""
        if self._root_process is not None:
            processes.forget(self._root_process)
            self._root_process = None
        if graceful:
            self._actor_system.shutdown()
        kill_and_wait(self._admin_process)
        self.admin_heartbeat.close()
        self.root_heartbeat.close()


def start_tree(
    record: ActorSystemAdminPidRecord, port: int, *, peers: tuple[str, ...], host: str, logs: Path
) -> ActorTree:
    """Start an actor system, still without its root actor.

    Args:
        record: The record in which the administrator registers.
        port: The administrator's port.
        peers: The administrators of the other hosts, each as `host:port`.
        host: The name of this host among them.
        logs: The directory of the actor system's log.

    Raises:
        OperationError: the actor system did not start.
    """
    with contextlib.ExitStack() as on_failure:
        admin = on_failure.enter_context(contextlib.closing(Heartbeat(ADMIN_HEARTBEAT_TIMEOUT_S)))
        root = on_failure.enter_context(contextlib.closing(Heartbeat(ROOT_HEARTBEAT_TIMEOUT_S)))
        with pass_to_forked_actor(admin, root):
            system, admin_process = _start_admin(record, port, peers=peers, host=host, logs=logs)
        on_failure.pop_all()
    return ActorTree(system, admin_process, admin_heartbeat=admin, root_heartbeat=root)


def _start_admin(
    record: ActorSystemAdminPidRecord, port: int, *, peers: tuple[str, ...], host: str, logs: Path
) -> tuple[ActorSystem, WatchedProcess]:
    record.reset_before_admin_start()
    try:
        system = actor_system.start_system(port, peers=peers, host=host)
    except OperationError:
        # The administrator may have started all the same, and too late.
        if (late := record.abandon_admin_start()) is not None and (watched := processes.watch(late)) is not None:
            kill_and_wait(watched)
        raise
    process = record.registered_admin
    admin_process = None if process is None else processes.watch(process)
    if admin_process is None:
        raise OperationError(f"the actor system ended while it was starting; its log is in {logs}")
    return system, admin_process


def kill_and_wait(watched: WatchedProcess) -> None:
    """Send SIGKILL to a process that has not ended by itself, and wait for its end."""
    with contextlib.suppress(ProcessLookupError):
        system_calls.pidfd_send_signal(watched.pidfd, signal.SIGKILL)
    processes.wait(watched, timeout_s=KILL_WAIT_TIMEOUT_S)
    processes.forget(watched)


def _watch_new_root_process(admin_process: WatchedProcess) -> WatchedProcess:
    """Find and watch the process of the root actor, which the administrator has just created."""
    children = processes.list_children(admin_process.process.pid)
    found = processes.watch_pid(children[0]) if children else None
    if found is None:
        raise OperationError("the root actor ended while it was being created")
    return found
