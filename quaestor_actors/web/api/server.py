"""The server of the API: its port, its certificate and its tokens."""

from __future__ import annotations

import asyncio
import logging
import socket
from functools import partial
from pathlib import Path
from typing import Any

import h11
import uvicorn
from starlette.concurrency import run_in_threadpool
from uvicorn.protocols.http.h11_impl import H11Protocol

from quaestor_actors.actors.messages.api import StartApi
from quaestor_actors.actors.messages.observer import Surroundings
from quaestor_actors.adapters.connections.tls import server_context
from quaestor_actors.adapters.machine.file_watch import Signature, signature_of
from quaestor_actors.adapters.machine.user_name import user_name
from quaestor_actors.core.access.api_access import ApiToken, Permission, own_token, token_of, tokens_in
from quaestor_actors.core.location import join_address
from quaestor_actors.core.spec import ApiSpec
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.queries.hosts import Way, ask_through
from quaestor_actors.transport import settings
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.ports import addresses_of, is_taken, taken
from quaestor_actors.util.secret_file import REPLACED, load_secret
from quaestor_actors.web.api.app import application
from quaestor_actors.web.observations import surroundings_in

MOST_CLIENTS = 500
"""At the same time. A process may usually open 1,024 files."""
BACKLOG = 128
"""Connections that wait to be accepted."""
REQUEST_S = 20.0
"""The time in which a whole request must arrive."""
UNREAD_MS = 60_000
"""A client that takes nothing for so long has gone, or hangs."""

_log = logging.getLogger("api")


class ApiServer:
    """Answers programs over HTTP. Its coroutines run on the loop."""

    def __init__(self, start: StartApi, *, ask: Way) -> None:
        """Listen on nothing yet.

        Args:
            start: the first message of the actor.
            ask: the way to the root.
        """
        spec = self._spec = start.spec
        self.url = spec.url
        self._directory = start.directory
        self._own = token_of(user_name(), own_token(settings.current().cookie), Permission.OPERATE)
        self._tokens: tuple[ApiToken, ...] = ()
        self._read_as: Signature = ("", 0, 0, 0, 0, 0)
        """The signature of their file when it was read. At first, that of no file."""
        ask_through(ask)
        names = ("localhost", socket.gethostname(), spec.host, *spec.host_names)
        self._app = application(start, tokens=self._valid_tokens, names=names)
        self._server: _Server | None = None

    async def start(self) -> None:
        """Listen.

        Raises:
            ConflictError: another process uses the port; the message names it.
            OperationError: the host, the port or the certificate cannot be used.
        """
        spec = self._spec
        if is_taken(spec.host, spec.port):
            raise ConflictError(taken("the API's", "api", spec.host, spec.port))
        # The file may not answer any more at the first request.
        self._valid_tokens()
        # No lifespan: nothing of the application has to be opened or closed.
        config = uvicorn.Config(
            self._app,
            loop="none",
            http=_Connection,
            backlog=BACKLOG,
            ws="none",
            lifespan="off",
            log_config=None,
            access_log=False,
            proxy_headers=False,
            server_header=False,
            date_header=False,
        )
        config.load()
        if spec.certificate and spec.private_key_file:
            config.ssl = server_context(spec.certificate, spec.private_key_file)
        self._server = _Server(config, _sockets(spec))
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(partial(_loop_failed, loop.get_exception_handler()))
        self._server.begin()

    async def stop(self) -> None:
        """Answer no more requests."""
        if self._server is not None:
            await self._server.end()

    async def surroundings(self) -> Surroundings:
        """Return the facts about this host that its tree does not know."""
        return await run_in_threadpool(surroundings_in, self._directory)

    def _valid_tokens(self) -> tuple[ApiToken, ...]:
        """Return the tokens, and read their file again after it has changed. An unusable file opens no door."""
        if self._spec.tokens_file is None:
            return (self._own,)
        path = Path(self._spec.tokens_file)
        signature = signature_of(path)
        if signature != self._read_as:
            self._read_as, self._tokens = signature, ()
            try:
                self._tokens = tokens_in(load_secret(path, REPLACED))
            except (OSError, ValueError) as error:
                if isinstance(error, UnresponsiveError):
                    # The next request tries again.
                    self._read_as = None
                _log.error("no token in %s is valid: %s", path, error)
        return (self._own, *self._tokens)


def _loop_failed(crash: Any, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log the failure of a connection. Otherwise a client could end this process, and the streams of all others."""
    if "future" in context or "task" in context:
        crash(loop, context)
    else:
        _log.error("%s: %s", context["message"], context.get("exception"))


class _Connection(H11Protocol):
    """Has limits that uvicorn lacks: of the number of clients, and of the time in which a request must arrive."""

    _deadline: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        if len(self.connections) > MOST_CLIENTS:
            transport.abort()
        else:
            self._await_request()

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        self._await_request()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._forget_deadline()

    def _await_request(self) -> None:
        if self.conn.their_state not in {h11.IDLE, h11.SEND_BODY}:
            self._forget_deadline()
        elif self._deadline is None:
            self._deadline = self.loop.call_later(REQUEST_S, self.transport.abort)

    def _forget_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None


class _Server(uvicorn.Server):
    """Uvicorn's server, without the look at the clock ten times a second."""

    def __init__(self, config: uvicorn.Config, sockets: list[socket.socket]) -> None:
        super().__init__(config)
        self._sockets = sockets
        self._is_over = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def begin(self) -> None:
        self._task = asyncio.create_task(self.serve(self._sockets))

    async def main_loop(self) -> None:
        await self._is_over.wait()

    async def end(self) -> None:
        for connection in list(self.server_state.connections):
            # A stream ends as if its client had gone. Otherwise it would be cancelled, and uvicorn would log that.
            connection.transport.close()
        self.force_exit = True
        self._is_over.set()
        if self._task is not None:
            await self._task


def _sockets(spec: ApiSpec) -> list[socket.socket]:
    """Return listening sockets on all addresses of the host."""
    opened: list[socket.socket] = []
    try:
        for family, address in addresses_of(spec.host):
            opened.append(socket.create_server((address, spec.port), family=family))
            # Each connection inherits them.
            opened[-1].setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            opened[-1].setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, UNREAD_MS)
    except OSError as error:
        for each in opened:
            each.close()
        raise OperationError(
            f"the API cannot be had at {join_address(spec.host, spec.port)}: {error.strerror}; "
            "set another host or port of api"
        ) from error
    return opened
