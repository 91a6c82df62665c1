"""The peers daemon: it serves the control socket, runs all parts, and exits when no member needs it."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import signal
import socket
import time
from collections.abc import Coroutine, Mapping
from enum import Enum, auto
from resource import RLIMIT_NOFILE, getrlimit
from typing import TYPE_CHECKING, Any

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.records.process_locks import ProcessLock, ProcessRole
from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.peers.daemon_directory import (
    LISTEN_BACKLOG,
    DaemonDirectory,
    has_control_socket,
    remove_control_socket,
)
from quaestor_actors.peers.group_session import DaemonContext
from quaestor_actors.peers.own_etcd import DaemonManagedEtcd
from quaestor_actors.peers.parts import LazyDaemonComponents
from quaestor_actors.peers.records import GroupEventLog
from quaestor_actors.peers.requests import RequestDispatcher
from quaestor_actors.peers.sessions import SessionPool
from quaestor_actors.peers.snapshot import build_daemon_snapshot, list_services_in_daemon_etcds

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import MemberServiceJson
    from quaestor_actors.util.json_types import JsonObject

HOUSEKEEPING_INTERVAL_S = 1.0
RESERVED_FILE_DESCRIPTORS = 50
"""The number of open files that the daemon needs besides two for each member."""


class DaemonExitReason(Enum):
    """The reason why the peers daemon exits."""

    IDLE = auto()
    STOPPED = auto()
    """The daemon got SIGTERM.

    A group member then starts a new daemon, which may run a newer or older version of quaestor.
    """
    BROKEN = auto()
    """The daemon had an error. Its parent starts the next daemon at once."""
    LOST = auto()
    """The daemon's directory was removed, and the data of its etcd with it."""


class PeersDaemon:
    """The daemon that connects the group members of one machine to etcd.

    It serves one directory, which is its working directory.
    """

    _stop_event: asyncio.Event

    def __init__(
        self, directory: DaemonDirectory, control_socket: socket.socket, *, etcd: int | None, idle_s: float
    ) -> None:
        """Create the daemon's parts, without starting them.

        Args:
            directory: the directory, locked.
            control_socket: the socket, listening.
            etcd: the pid of the daemon's own etcd; None: it starts when a member needs it.
            idle_s: how long the daemon waits for the next member after the last one.
        """
        self._directory = directory
        self._control_socket = control_socket
        self._idle_timeout_s = idle_s
        self._connections: dict[int, ControlConnection] = {}
        self._last_connection_number = 0
        self._max_connections = (getrlimit(RLIMIT_NOFILE)[0] - RESERVED_FILE_DESCRIPTORS) // 2
        self._service_list_subscribers: dict[int, list[MemberServiceJson] | None] = {}
        """The last list of services that each subscriber got, by connection number."""
        self._managed_etcd = DaemonManagedEtcd(etcd)
        self._process_lock = ProcessLock(ProcessRole.PEERS_DAEMON, directory.path)
        self._event_log = GroupEventLog()
        context = DaemonContext(
            loop=self,
            connections=self._connections,
            events=self._event_log,
            on_members_changed=self._notify_service_subscribers,
            explain_outage=lambda store: (
                self._managed_etcd.recent_exit_reason
                if store.is_own
                else self._lazily_started_components.get_etcd_error(store)
            ),
        )
        self._sessions = SessionPool(context, idle_s=idle_s)
        self._lazily_started_components = LazyDaemonComponents(self._sessions, context)
        self._request_dispatcher = RequestDispatcher(
            self._sessions, self._managed_etcd, self._lazily_started_components, self
        )
        self._tasks: set[asyncio.Task[None]] = set()
        self._has_fatal_error = False
        self._log = logging.getLogger("daemon")

    def run(self) -> int:
        """Run the daemon until it exits, and return the exit code.

        The code is not 0 if another daemon must start at once.
        """
        return int(asyncio.run(self._serve_until_exit()) is DaemonExitReason.BROKEN)

    async def _serve_until_exit(self) -> DaemonExitReason:
        self._stop_event = asyncio.Event()
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(self._on_loop_exception)
        loop.add_signal_handler(signal.SIGTERM, self._stop_event.set)
        self._managed_etcd.watch_adopted_process()
        server = await loop.create_unix_server(
            self._create_connection, sock=self._control_socket, backlog=LISTEN_BACKLOG
        )
        self._log.info("the peers daemon runs, pid %d", os.getpid())
        for store in self._sessions.take_etcds_to_resume():
            self.spawn(self._request_dispatcher.resume_shared_etcd(store))
        end = await self._wait_for_exit_reason()
        if end is DaemonExitReason.BROKEN:
            return end
        # A service that connects from now on finds no socket, and starts the next daemon.
        remove_control_socket()
        server.close()
        for connection in tuple(self._connections.values()):
            connection.close()
        if end is DaemonExitReason.LOST:
            # The next daemon waits for the end of this one, and knows nothing of its leader.
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(
                    self._stop_event.wait(), max(0.0, self._sessions.compute_latest_term_end() - read_boot_clock())
                )
        await self._sessions.close(is_over=end is not DaemonExitReason.STOPPED)
        for task in self._tasks:
            task.cancel()
        await self._lazily_started_components.close()
        await self._managed_etcd.stop()
        self._event_log.close()
        self._log.info("the peers daemon ends")
        return end

    async def _wait_for_exit_reason(self) -> DaemonExitReason:
        """Do the periodic housekeeping until the daemon has to exit, and return the reason."""
        busy_at = time.monotonic()
        while True:
            try:
                await asyncio.wait_for(self._stop_event.wait(), HOUSEKEEPING_INTERVAL_S)
            except TimeoutError:
                pass
            else:
                return DaemonExitReason.BROKEN if self._has_fatal_error else DaemonExitReason.STOPPED
            if self._directory.is_lock_file_gone():
                self._log.error("%s was removed: the groups of this machine begin anew", self._directory.path)
                return DaemonExitReason.LOST
            if not has_control_socket():
                self._log.error("the socket was removed: the next daemon creates it again")
                return DaemonExitReason.BROKEN
            self._sessions.close_unused_sessions()
            self._lazily_started_components.poll_hosts_and_etcd_space()
            self._lazily_started_components.forget_counts_of_ended_groups()
            self._managed_etcd.maintain_log_and_data()
            if self._sessions.has_needed_sessions():
                busy_at = time.monotonic()
            elif time.monotonic() - busy_at > self._idle_timeout_s:
                return DaemonExitReason.IDLE

    # The event loop, for sessions

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a coroutine as a background task. If the task fails, the daemon exits.

        A new daemon is then started in its place.
        """
        task = asyncio.get_running_loop().create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._stop_after_error(error, "a task has failed")

    def _on_loop_exception(self, _loop: asyncio.AbstractEventLoop, context: Mapping[str, object]) -> None:
        error = context.get("exception")
        if isinstance(error, OSError) and error.errno in {errno.EMFILE, errno.ENFILE}:
            # asyncio accepts the next connection after a second.
            self._log.error("a service must wait: %s", error.strerror)
        else:
            self._stop_after_error(error if isinstance(error, BaseException) else None, str(context["message"]))

    def _stop_after_error(self, error: BaseException | None, message: str) -> None:
        self._log.error("%s", message, exc_info=error)
        self._has_fatal_error = True
        self._stop_event.set()

    # Connections

    def _create_connection(self) -> ControlConnection:
        self._last_connection_number += 1
        refusal = (
            f"the peers daemon has {len(self._connections)} connections, as many as its limit of open files allows: "
            "raise that limit (ulimit -Hn) for the services"
        )
        connection = ControlConnection(
            self._last_connection_number,
            refusal=refusal if len(self._connections) >= self._max_connections else "",
            on_message=self._handle_message,
            on_closed=self._on_connection_lost,
        )
        self._connections[connection.connection_id] = connection
        return connection

    def _on_connection_lost(self, connection: ControlConnection) -> None:
        del self._connections[connection.connection_id]
        self._service_list_subscribers.pop(connection.connection_id, None)
        self._request_dispatcher.on_connection_lost(connection)
        self._notify_service_subscribers()

    def _handle_message(self, connection: ControlConnection, message: JsonObject) -> None:
        for name, fields in message.items():
            match name:
                case "show":
                    connection.send({"shown": build_daemon_snapshot(self._sessions, self._lazily_started_components)})
                case "services":
                    self._service_list_subscribers[connection.connection_id] = None
                    self._notify_service_subscribers()
                case _:
                    self._request_dispatcher.handle(connection, name, fields)

    # Updates for the subscribers to the list of services

    def _notify_service_subscribers(self) -> None:
        if not self._service_list_subscribers:
            return
        found = list_services_in_daemon_etcds(self._sessions)
        for number, before in self._service_list_subscribers.items():
            if found != before:
                self._service_list_subscribers[number] = found
                self._connections[number].send({"services": found})
