"""The HTTP server of the API, which manages its port, TLS certificate and tokens."""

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

from quaestor_actors.actors.messages.observer import HostFacts
from quaestor_actors.actors.messages.optional_actors import StartApi
from quaestor_actors.adapters.connections.tls import load_server_context
from quaestor_actors.adapters.machine.file_watch import FileSignature, read_file_signature
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.core.access.api_access import (
    ApiPermission,
    ApiToken,
    build_api_token,
    derive_token,
    parse_tokens_file,
)
from quaestor_actors.core.location import join_address
from quaestor_actors.core.spec import ApiSpec
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.queries.hosts import RootSender, RunningCluster
from quaestor_actors.transport import settings
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.ports import describe_port_conflict, is_taken, resolve_addresses
from quaestor_actors.util.secret_file import RELOADED_SECRET_FILE_RULES, load_secret
from quaestor_actors.web.api.app import build_application
from quaestor_actors.web.observations import collect_host_facts

MAX_CLIENTS = 500
"""At the same time. It stays below the usual limit of 1,024 open files."""
LISTEN_BACKLOG = 128
REQUEST_TIMEOUT_S = 20.0
"""The seconds within which a client must send its complete request."""
SEND_TIMEOUT_MS = 60_000
"""The milliseconds after which a connection is closed if its client reads nothing."""

_log = logging.getLogger("api")


class ApiServer:
    """The HTTP server of the API. Its coroutines run on the actor's event loop thread."""

    def __init__(self, start: StartApi, *, ask: RootSender) -> None:
        spec = self._spec = start.spec
        self.url = spec.own_url
        self._directory = start.directory
        self._user_name = find_user_name()
        self._file_tokens: tuple[ApiToken, ...] = ()
        self._signature: FileSignature = ("", 0, 0, 0, 0, 0)
        """Of the token file when it was last read. The initial value matches no file."""
        cluster = RunningCluster(start.directory, ask)
        names = ("localhost", socket.gethostname(), spec.host, *spec.host_names)
        self._app = build_application(start, cluster, tokens=self._load_tokens, host_names=names)
        self._server: _UvicornServer | None = None

    def set_hosts(self, names: tuple[str, ...]) -> None:
        """Give later requests a new list of hosts. Any thread may call this."""
        self._app.state.hosts = names

    async def start(self) -> None:
        """Raises a `ConflictError` if the port is taken, and an `OperationError` if anything else cannot be used."""
        spec = self._spec
        if is_taken(spec.host, spec.port):
            raise ConflictError(describe_port_conflict("the API's", "api", spec.host, spec.port))
        # The file may not answer any more at the first request.
        self._load_tokens()
        # No lifespan: nothing of the application has to be opened or closed.
        config = uvicorn.Config(
            self._app,
            loop="none",
            http=_LimitedHttpProtocol,
            backlog=LISTEN_BACKLOG,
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
            config.ssl = load_server_context(spec.certificate, spec.private_key_file)
        self._server = _UvicornServer(config, _listen(spec))
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(partial(_on_loop_error, loop.get_exception_handler()))
        self._server.start_serving()

    async def stop(self) -> None:
        if self._server is not None:
            await self._server.stop_serving()

    async def collect_host_facts(self) -> HostFacts:
        return await run_in_threadpool(collect_host_facts, self._directory)

    def _load_tokens(self) -> tuple[ApiToken, ...]:
        """Read the token file again if it has changed. An unusable file grants no access."""
        derived = tuple(
            build_api_token(self._user_name, derive_token(each), ApiPermission.OPERATE)
            for each in settings.get_access().cookies
        )
        if self._spec.tokens_file is None:
            return derived
        path = Path(self._spec.tokens_file)
        signature = read_file_signature(path)
        if signature != self._signature:
            self._signature, self._file_tokens = signature, ()
            try:
                self._file_tokens = parse_tokens_file(load_secret(path, RELOADED_SECRET_FILE_RULES))
            except (OSError, ValueError) as error:
                if isinstance(error, UnresponsiveError):
                    # The next request tries again.
                    self._signature = None
                _log.error("no token in %s is valid: %s", path, error)
        return (*derived, *self._file_tokens)


def _on_loop_error(crash_handler: Any, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Only log an error of a connection. Otherwise one client could crash this process, and end all others' streams."""
    if "future" in context or "task" in context:
        crash_handler(loop, context)
    else:
        _log.error("%s: %s", context["message"], context.get("exception"))


class _LimitedHttpProtocol(H11Protocol):
    """Uvicorn's HTTP protocol with a limit on the number of clients and a timeout for requests."""

    _deadline: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        if len(self.connections) > MAX_CLIENTS:
            transport.abort()
        else:
            self._update_deadline()

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        self._update_deadline()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._cancel_deadline()

    def _update_deadline(self) -> None:
        if self.conn.their_state not in {h11.IDLE, h11.SEND_BODY}:
            self._cancel_deadline()
        elif self._deadline is None:
            self._deadline = self.loop.call_later(REQUEST_TIMEOUT_S, self.transport.abort)

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None


class _UvicornServer(uvicorn.Server):
    """A Uvicorn server that waits for a stop event instead of waking up ten times a second."""

    def __init__(self, config: uvicorn.Config, sockets: list[socket.socket]) -> None:
        super().__init__(config)
        self._sockets = sockets
        self._stop_event = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def start_serving(self) -> None:
        self._task = asyncio.create_task(self.serve(self._sockets))

    async def main_loop(self) -> None:
        await self._stop_event.wait()

    async def stop_serving(self) -> None:
        for connection in list(self.server_state.connections):
            # A stream ends as if its client had gone. Otherwise it would be cancelled, and uvicorn would log that.
            connection.transport.close()
        self.force_exit = True
        self._stop_event.set()
        if self._task is not None:
            await self._task


def _listen(spec: ApiSpec) -> list[socket.socket]:
    opened: list[socket.socket] = []
    try:
        for family, address in resolve_addresses(spec.host):
            opened.append(socket.create_server((address, spec.port), family=family))
            # Each connection inherits them.
            opened[-1].setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            opened[-1].setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SEND_TIMEOUT_MS)
    except OSError as error:
        for each in opened:
            each.close()
        raise OperationError(
            f"the API cannot listen at {join_address(spec.host, spec.port)}: {error.strerror}; "
            "set another host or port of api"
        ) from error
    return opened
