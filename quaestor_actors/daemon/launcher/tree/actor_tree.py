"""Starts, watches and ends the two processes at the top of one tree: Thespian's admin, and the root actor."""

from __future__ import annotations

import contextlib
import signal
import time
from functools import partial
from pathlib import Path

from thespian.actors import ActorAddress, ActorSystem

from quaestor_actors.actors.messages.launcher import ApplySpecDifference, Ping, StartRoot, split_message
from quaestor_actors.actors.messages.supervision import ActorCrashed
from quaestor_actors.adapters.machine.heartbeat import Heartbeat, pass_to_forked_actor
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.tree.hang_detection import ADMIN_HEARTBEAT_TIMEOUT_S, ROOT_HEARTBEAT_TIMEOUT_S, Liveness
from quaestor_actors.core.tree.readiness import TreeLost
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.tree.admin_record import AdminRecord
from quaestor_actors.daemon.launcher.tree.liveness import LivenessWatch
from quaestor_actors.daemon.root.root import RootSupervisor
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.transport import actor_system
from quaestor_actors.transport.actor_system import ActorSystemConnection, ReadableDescriptors
from quaestor_actors.util import system_calls

KILL_TIMEOUT_S = 2.0

ROOT, ADMIN = "root actor", "actor system"


class ActorTree:
    def __init__(
        self, record: AdminRecord, port: int, callbacks: Callbacks, *, peers: tuple[str, ...], host: str, logs: Path
    ) -> None:
        """Start an actor system, still without its root, or raise an OperationError.

        `peers` are the admins of the other hosts, each as `host:port`, and `host` is this one's name among them.
        """
        with contextlib.ExitStack() as on_failure:
            self._admin_beat = on_failure.enter_context(contextlib.closing(Heartbeat(ADMIN_HEARTBEAT_TIMEOUT_S)))
            self._root_beat = on_failure.enter_context(contextlib.closing(Heartbeat(ROOT_HEARTBEAT_TIMEOUT_S)))
            with pass_to_forked_actor(self._admin_beat, self._root_beat):
                self._system, self.admin = _start_admin(record, port, peers=peers, host=host, logs=logs)
            on_failure.pop_all()
        self.connection = ActorSystemConnection(self._system)
        self.root_address: ActorAddress | None = None
        self._root: WatchedProcess | None = None
        self._callbacks = callbacks
        self._watches: dict[str, LivenessWatch] = {}

    def start_root(self, *messages: object, agents: int) -> None:
        """Create the root actor, and send it its first messages.

        Raises:
            NotRunningError: the actor system has ended, or does not answer.
            OperationError: the root actor has ended already.
        """
        self.root_address = self.connection.create_actor(RootSupervisor)
        children = processes.list_children(self.admin.process.pid)
        self._root = root = processes.watch_pid(children[0]) if children else None
        if root is None:
            raise OperationError("the root actor ended while it was being created")
        for message in messages:
            self._send(message)
        now, callbacks = time.monotonic(), self._callbacks
        ping = partial(self.connection.send_without_waiting, self.root_address, Ping())
        self._watches = {
            ROOT: LivenessWatch(root.process, self._root_beat, Liveness.of_root(agents, now), callbacks, ping),
            ADMIN: LivenessWatch(
                self.admin.process, self._admin_beat, Liveness.of_admin(now), callbacks, self.connection.ping_admin
            ),
        }

    def wait(self) -> object:
        """Return `TreeLost`, `ReadableDescriptors`, a message of the root, or None when a timer is due."""
        for part, watch in self._watches.items():
            if watch.liveness.hangs:
                return TreeLost(part=part, how="does not answer any more")
        pidfds = {each.pidfd: part for part, each in ((ADMIN, self.admin), (ROOT, self._root)) if each is not None}
        event = self.connection.receive(self._callbacks.timeout_s, watch_fds=(*pidfds, *self._callbacks.fds))
        # The admin answers a ping by accepting it.
        if self._watches[ADMIN].liveness.owes_answer and not self.connection.is_admin_send_pending:
            self._watches[ADMIN].on_answer()
        match event:
            case ReadableDescriptors(fds=ready):
                return next((TreeLost(part=part) for pidfd, part in pidfds.items() if pidfd in ready), event)
            case ActorCrashed(reason=reason):
                # Its process need not end, because it may wait for its children for ever.
                return TreeLost(part=ROOT, how=f"crashed: {reason}")
            case _ if event is not None:
                self._watches[ROOT].on_answer()
        return event

    def watch_root(self, pid: int) -> bool:
        """Watch the pid that the root has reported as its own, and return whether that process is alive."""
        if self._root is not None and self._root.process.pid != pid:
            processes.forget(self._root)
            self._root = processes.watch_pid(pid)
        return self._root is not None

    def send(self, message: object) -> None:
        """Send a message to the root. If that has ended, `wait` reports it."""
        with contextlib.suppress(NotRunningError):
            self._send(message)

    def _send(self, message: object) -> None:
        for part in split_message(message) if isinstance(message, StartRoot | ApplySpecDifference) else (message,):
            self.connection.send(self.root_address, part)

    def end(self, *, graceful: bool) -> None:
        """End the actor system with all its actors, but leave the connection open."""
        for watch in self._watches.values():
            watch.close()
        if self._root is not None:
            processes.forget(self._root)
            self._root = None
        if graceful:
            self._system.shutdown()
        kill_and_wait(self.admin)
        self._admin_beat.close()
        self._root_beat.close()


def _start_admin(
    record: AdminRecord, port: int, *, peers: tuple[str, ...], host: str, logs: Path
) -> tuple[ActorSystem, WatchedProcess]:
    record.expect()
    try:
        system = actor_system.start_system(port, peers=peers, host=host)
    except OperationError:
        # The admin may have started all the same, and too late.
        if (late := record.abandon()) is not None and (watched := processes.watch(late)) is not None:
            kill_and_wait(watched)
        raise
    admin = None if (process := record.admin) is None else processes.watch(process)
    if admin is None:
        raise OperationError(f"the actor system ended while it was starting; its log is in {logs}")
    return system, admin


def kill_and_wait(watched: WatchedProcess) -> None:
    with contextlib.suppress(ProcessLookupError):
        system_calls.pidfd_send_signal(watched.pidfd, signal.SIGKILL)
    processes.wait(watched, timeout_s=KILL_TIMEOUT_S)
    processes.forget(watched)
