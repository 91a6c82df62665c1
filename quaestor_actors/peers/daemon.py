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
from quaestor_actors.peers.parts import LazyParts
from quaestor_actors.peers.records import GroupEventLog
from quaestor_actors.peers.requests import RequestDispatcher
from quaestor_actors.peers.sessions import SessionPool
from quaestor_actors.peers.snapshot import build_snapshot, list_services

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import MemberServiceJson
    from quaestor_actors.util.json_types import JsonObject

HOUSEKEEPING_INTERVAL_S = 1.0
RESERVED_FILES = 50
"""The number of open files that the daemon needs besides two for each member."""


class _Exit(Enum):
    IDLE = auto()
    STOPPED = auto()
    """By SIGTERM. A member then starts a new daemon, which may run a newer or older version of quaestor."""
    BROKEN = auto()
    """The daemon had an error. Its parent starts the next daemon at once."""
    LOST = auto()
    """The daemon's directory was removed, and the data of its etcd with it."""


class PeersDaemon:
    """Connects the group members of one machine to etcd. It serves one directory, its working directory."""

    _stopping: asyncio.Event

    def __init__(
        self, directory: DaemonDirectory, control_socket: socket.socket, *, etcd: int | None, idle_s: float
    ) -> None:
        """`etcd` is the pid of the daemon's own etcd, or None to start it when a member needs it.

        `idle_s` is how long the daemon waits for the next member after the last one.
        """
        self._directory = directory
        self._control_socket = control_socket
        self._idle_s = idle_s
        self._connections: dict[int, ControlConnection] = {}
        self._last_number = 0
        self._max_connections = (getrlimit(RLIMIT_NOFILE)[0] - RESERVED_FILES) // 2
        self._subscribers: dict[int, list[MemberServiceJson] | None] = {}
        """The last list of services that each subscriber got, by connection number."""
        self._etcd = DaemonManagedEtcd(etcd)
        self._process_lock = ProcessLock(ProcessRole.PEERS_DAEMON, directory.path)
        self._events = GroupEventLog()
        context = DaemonContext(
            loop=self,
            connections=self._connections,
            events=self._events,
            on_members_changed=self._send_services,
            explain_outage=lambda store: (
                self._etcd.recent_exit_reason if store.is_own else self._parts.explain_outage(store)
            ),
        )
        self._sessions = SessionPool(context, idle_s=idle_s)
        self._parts = LazyParts(self._sessions, context)
        self._requests = RequestDispatcher(self._sessions, self._etcd, self._parts, self)
        self._tasks: set[asyncio.Task[None]] = set()
        self._has_failed = False
        self._log = logging.getLogger("daemon")

    def run(self) -> int:
        """Return the exit code, which is not 0 if another daemon must start at once."""
        return int(asyncio.run(self._serve()) is _Exit.BROKEN)

    async def _serve(self) -> _Exit:
        self._stopping = asyncio.Event()
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(self._on_loop_error)
        loop.add_signal_handler(signal.SIGTERM, self._stopping.set)
        self._etcd.watch_adopted_process()
        server = await loop.create_unix_server(self._accept, sock=self._control_socket, backlog=LISTEN_BACKLOG)
        self._log.info("the peers daemon runs, pid %d", os.getpid())
        for store in self._sessions.take_kept_etcds():
            self.spawn(self._requests.resume_etcd(store))
        end = await self._keep_house()
        if end is _Exit.BROKEN:
            return end
        # A service that connects from now on finds no socket, and starts the next daemon.
        remove_control_socket()
        server.close()
        for connection in tuple(self._connections.values()):
            connection.close()
        if end is _Exit.LOST:
            # The next daemon waits for the end of this one, and knows nothing of its leader.
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(
                    self._stopping.wait(), max(0.0, self._sessions.last_term_end() - read_boot_clock())
                )
        await self._sessions.close(is_over=end is not _Exit.STOPPED)
        for task in self._tasks:
            task.cancel()
        await self._parts.close()
        await self._etcd.stop()
        self._events.close()
        self._log.info("the peers daemon ends")
        return end

    async def _keep_house(self) -> _Exit:
        """Do the periodic work until the daemon has to exit."""
        busy_at = time.monotonic()
        while True:
            try:
                await asyncio.wait_for(self._stopping.wait(), HOUSEKEEPING_INTERVAL_S)
            except TimeoutError:
                pass
            else:
                return _Exit.BROKEN if self._has_failed else _Exit.STOPPED
            if self._directory.is_lock_file_gone():
                self._log.error("%s was removed: the groups of this machine begin anew", self._directory.path)
                return _Exit.LOST
            if not has_control_socket():
                self._log.error("the socket was removed: the next daemon creates it again")
                return _Exit.BROKEN
            self._sessions.close_unused()
            self._parts.poll()
            self._parts.forget_ended_groups()
            self._etcd.maintain()
            if self._sessions.is_needed():
                busy_at = time.monotonic()
            elif time.monotonic() - busy_at > self._idle_s:
                return _Exit.IDLE

    # The event loop, for sessions

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """If the task fails, the daemon exits, and a new one takes its place."""
        task = asyncio.get_running_loop().create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._fail(error, "a task has failed")

    def _on_loop_error(self, _loop: asyncio.AbstractEventLoop, context: Mapping[str, object]) -> None:
        error = context.get("exception")
        if isinstance(error, OSError) and error.errno in {errno.EMFILE, errno.ENFILE}:
            # asyncio accepts the next connection after a second.
            self._log.error("a service must wait: %s", error.strerror)
        else:
            self._fail(error if isinstance(error, BaseException) else None, str(context["message"]))

    def _fail(self, error: BaseException | None, message: str) -> None:
        self._log.error("%s", message, exc_info=error)
        self._has_failed = True
        self._stopping.set()

    # Connections

    def _accept(self) -> ControlConnection:
        self._last_number += 1
        refusal = (
            f"the peers daemon has {len(self._connections)} connections, as many as its limit of open files allows: "
            "raise that limit (ulimit -Hn) for the services"
        )
        connection = ControlConnection(
            self._last_number,
            refusal=refusal if len(self._connections) >= self._max_connections else "",
            on_message=self._on_message,
            on_closed=self._on_closed,
        )
        self._connections[connection.connection_id] = connection
        return connection

    def _on_closed(self, connection: ControlConnection) -> None:
        del self._connections[connection.connection_id]
        self._subscribers.pop(connection.connection_id, None)
        self._requests.on_connection_lost(connection)
        self._send_services()

    def _on_message(self, connection: ControlConnection, message: JsonObject) -> None:
        for name, fields in message.items():
            match name:
                case "show":
                    connection.send({"shown": build_snapshot(self._sessions, self._parts)})
                case "services":
                    self._subscribers[connection.connection_id] = None
                    self._send_services()
                case _:
                    self._requests.handle(connection, name, fields)

    def _send_services(self) -> None:
        if not self._subscribers:
            return
        found = list_services(self._sessions)
        for number, before in self._subscribers.items():
            if found != before:
                self._subscribers[number] = found
                self._connections[number].send({"services": found})
