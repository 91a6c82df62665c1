"""The daemon: it opens the door, keeps everything running, and ends when no member needs it."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import signal
import socket
import time
from collections.abc import Coroutine
from enum import Enum, auto
from resource import RLIMIT_NOFILE, getrlimit
from typing import Any

from quaestor_actors.adapters.machine.boot_clock import boot_clock
from quaestor_actors.adapters.records.cluster_marks import ProcessMark, Role
from quaestor_actors.cluster.door import Message
from quaestor_actors.peers.connection import Connection
from quaestor_actors.peers.directory import BACKLOG, DaemonFolder, has_socket, remove_socket
from quaestor_actors.peers.own_etcd import OwnEtcd
from quaestor_actors.peers.parts import Parts
from quaestor_actors.peers.records import Records
from quaestor_actors.peers.requests import Requests
from quaestor_actors.peers.sessions import Sessions
from quaestor_actors.peers.shown import services, shown

LOOK_S = 1.0
SPARE_FILES = 50
"""Files that the daemon needs besides two for each member."""


class End(Enum):
    """Why the daemon ends."""

    IDLE = auto()
    STOPPED = auto()
    """By SIGTERM. A member starts the next daemon, which may be of another version."""
    BROKEN = auto()
    """By an error. Its parent starts the next daemon at once."""
    LOST = auto()
    """Its folder was removed, and the data of its etcd with it."""


class Daemon:
    """The daemon in one folder, which is the working directory."""

    _stop: asyncio.Event

    def __init__(self, folder: DaemonFolder, door: socket.socket, *, etcd: int | None, idle_s: float) -> None:
        """Begin nothing yet.

        Args:
            folder: the folder, locked.
            door: the socket, listening.
            etcd: the pid of the daemon's own etcd; None: it starts when a member needs it.
            idle_s: how long the daemon waits for the next member after the last one.
        """
        self._folder = folder
        self._door = door
        self._idle_s = idle_s
        self._connections: dict[int, Connection] = {}
        self._last_number = 0
        self._most_connections = (getrlimit(RLIMIT_NOFILE)[0] - SPARE_FILES) // 2
        self._followers: dict[int, list[dict[str, Any]] | None] = {}
        """The connections that follow the services, each with the last list that it got."""
        self._etcd = OwnEtcd(etcd)
        self._mark = ProcessMark(Role.PEERS_DAEMON, folder.path)
        self._records = Records()
        self._sessions = Sessions(
            loop=self,
            connections=self._connections,
            records=self._records,
            members_changed=self._services_changed,
            fault=lambda store: self._etcd.fault if store.is_own else self._parts.fault(store),
            idle_s=idle_s,
        )
        self._parts = Parts(self._sessions, self._connections, self._records, self)
        self._requests = Requests(self._sessions, self._etcd, self._parts, self)
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_broken = False
        self._log = logging.getLogger("daemon")

    def run(self) -> int:
        """Run until the daemon ends, and return the exit code. It is not 0 if another daemon must go on at once."""
        return int(asyncio.run(self._run()) is End.BROKEN)

    async def _run(self) -> End:
        self._stop = asyncio.Event()
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(self._loop_failed)
        loop.add_signal_handler(signal.SIGTERM, self._stop.set)
        self._etcd.begin()
        server = await loop.create_unix_server(self._connect, sock=self._door, backlog=BACKLOG)
        self._log.info("the peers daemon runs, pid %d", os.getpid())
        for store in self._sessions.to_resume():
            self.spawn(self._requests.resume(store))
        end = await self._until_end()
        if end is End.BROKEN:
            return end
        # A service that connects from now on finds no socket, and starts the next daemon.
        remove_socket()
        server.close()
        for connection in tuple(self._connections.values()):
            connection.close()
        if end is End.LOST:
            # The next daemon waits for the end of this one, and knows nothing of its leader.
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._stop.wait(), max(0.0, self._sessions.terms_end_at() - boot_clock()))
        await self._sessions.close(is_over=end is not End.STOPPED)
        for task in self._tasks:
            task.cancel()
        await self._parts.close()
        await self._etcd.stop()
        self._records.close()
        self._log.info("the peers daemon ends")
        return end

    async def _until_end(self) -> End:
        """Wait until the daemon has to end, and return the reason."""
        busy_at = time.monotonic()
        while True:
            try:
                await asyncio.wait_for(self._stop.wait(), LOOK_S)
            except TimeoutError:
                pass
            else:
                return End.BROKEN if self._is_broken else End.STOPPED
            if self._folder.is_lost():
                self._log.error("%s was removed: the groups of this machine begin anew", self._folder.path)
                return End.LOST
            if not has_socket():
                self._log.error("the socket was removed: the next daemon creates it again")
                return End.BROKEN
            self._sessions.close_unused()
            self._parts.look()
            self._etcd.keep_log_small()
            if self._sessions.has_members():
                busy_at = time.monotonic()
            elif time.monotonic() - busy_at > self._idle_s:
                return End.IDLE

    # The event loop, for sessions

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a coroutine as a task; an exception in it ends the daemon, and services start the next one."""
        task = asyncio.get_running_loop().create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._finished)
        return task

    def _finished(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._crashed(error, "a task has failed")

    def _loop_failed(self, _loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if isinstance(error, OSError) and error.errno in {errno.EMFILE, errno.ENFILE}:
            # asyncio accepts the next connection after a second.
            self._log.error("a service must wait: %s", error.strerror)
        else:
            self._crashed(error, context["message"])

    def _crashed(self, error: BaseException | None, message: str) -> None:
        self._log.error("%s", message, exc_info=error)
        self._is_broken = True
        self._stop.set()

    # Connections

    def _connect(self) -> Connection:
        self._last_number += 1
        refusal = (
            f"the peers daemon has {len(self._connections)} connections, as many as its limit of open files allows: "
            "raise that limit (ulimit -Hn) for the services"
        )
        connection = Connection(
            self._last_number,
            refusal=refusal if len(self._connections) >= self._most_connections else "",
            received=self._received,
            lost=self._lost,
        )
        self._connections[connection.number] = connection
        return connection

    def _lost(self, connection: Connection) -> None:
        del self._connections[connection.number]
        self._followers.pop(connection.number, None)
        self._requests.lost(connection)
        self._services_changed()

    def _received(self, connection: Connection, message: Message) -> None:
        for name, fields in message.items():
            match name:
                case "show":
                    connection.send({"shown": shown(self._sessions, self._parts)})
                case "services":
                    self._followers[connection.number] = None
                    self._services_changed()
                case _:
                    self._requests.handle(connection, name, fields)

    # News for others

    def _services_changed(self) -> None:
        if not self._followers:
            return
        found = services(self._sessions)
        for number, before in self._followers.items():
            if found != before:
                self._followers[number] = found
                self._connections[number].send({"services": found})
