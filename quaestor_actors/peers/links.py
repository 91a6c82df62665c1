"""Connections between the peers daemons of several hosts. Only daemons with the same cookie can talk to each other.

gRPC carries them, with TLS in both directions. Two hosts keep one stream for the questions of each: a call for every
question would take twice the time.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import grpc

from quaestor_actors.adapters.connections.cookie_identity import HOST_NAME, Identity, identity_from
from quaestor_actors.adapters.machine.boot_clock import boot_clock
from quaestor_actors.adapters.records.cookie_file import read_cookie
from quaestor_actors.adapters.records.store_file import IDENTITY_NAME
from quaestor_actors.cluster.door import Message
from quaestor_actors.core.location import join_address
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.background import in_background
from quaestor_actors.peers.streams import ForeignCookieError, UnreachableError, Way, Writer
from quaestor_actors.util.secret_file import COOKIE, describe_failure, load_secret

SERVICE = "quaestor.Peers"
METHOD = "Talk"
SPARE_S = 0.5
"""How much longer a question takes than its answer may, so that the other host can say why there is none."""
MAX_BYTES = 8_000_000
"""Of one message on a stream."""
_SHARED_OPTIONS = (
    ("grpc.max_receive_message_length", MAX_BYTES),
    ("grpc.max_send_message_length", MAX_BYTES),
    # A host that was lost closes no connection.
    ("grpc.keepalive_time_ms", 2000),
    ("grpc.keepalive_timeout_ms", 1000),
    # An answer may take hours.
    ("grpc.http2.max_pings_without_data", 0),
)
_SERVER_OPTIONS = (
    *_SHARED_OPTIONS,
    # Two daemons must not share a port.
    ("grpc.so_reuseport", 0),
    # The clients below ping more often than gRPC's servers allow by default.
    ("grpc.http2.min_ping_interval_without_data_ms", 1000),
    ("grpc.http2.max_ping_strikes", 0),
)
CLIENT_OPTIONS = (
    *_SHARED_OPTIONS,
    ("grpc.ssl_target_name_override", HOST_NAME),
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 500),
)

Handler = Callable[[Message], Awaitable[Message]]
"""Answers a question. Its `until` is the time, by the clock of this host, until which the asker waits."""


class LinkPlan(NamedTuple):
    """Where a daemon listens for those of other hosts."""

    host: str
    port: int
    """0: any free one."""
    cookie_file: str
    """Or the identity that a launcher has given to this user in place of its cookie."""


class Link:
    """The door of this host for others, and the way to them."""

    def __init__(self, plan: LinkPlan, handlers: Mapping[str, Handler]) -> None:
        """Open nothing yet.

        Args:
            plan: where to listen.
            handlers: the functions that answer questions, by name.
        """
        self.plan = plan
        self.address = ""
        """Where other hosts reach this one; empty: the link is not open."""
        self._handlers = handlers
        self._server: grpc.aio.Server | None = None
        self._credentials: grpc.ChannelCredentials | None = None
        self._ways: dict[str, Way] = {}
        self._opening = asyncio.Lock()
        self._cookie = b""
        self._log = logging.getLogger("daemon")

    async def open(self) -> str:
        """Listen, unless that is done with the cookie that the file has now, and return the address for others.

        Raises:
            OperationError: the cookie or the port cannot be used.
        """
        async with self._opening:
            cookie = await in_background(self._read_secret)
            if cookie != self._cookie:
                identity = await in_background(self._make_identity, cookie)
                # Members that have joined before have named the former address.
                wanted = self.address or join_address(self.plan.host, self.plan.port)
                await self.close()
                self.identify(identity)
                self.address = await self._listen(identity, wanted)
                self._cookie = cookie
            return self.address

    def _read_secret(self) -> bytes:
        path = Path(self.plan.cookie_file)
        if path.name != IDENTITY_NAME:
            return read_cookie(path, remedy="copy that of the other hosts")
        try:
            return load_secret(path, COOKIE)
        except OSError as error:
            raise OperationError(describe_failure(path, error)) from error

    def _make_identity(self, secret: bytes) -> Identity:
        if Path(self.plan.cookie_file).name == IDENTITY_NAME:
            return Identity(**json.loads(secret))
        return identity_from(self.plan.cookie_file, [self.plan.host])

    def identify(self, identity: Identity) -> None:
        """Take the certificate for questions to others. That is enough for a process that answers none."""
        self._credentials = grpc.ssl_channel_credentials(
            identity.authority.encode(), identity.key.encode(), identity.certificate.encode()
        )

    async def _listen(self, identity: Identity, wanted: str) -> str:
        server = grpc.aio.server(options=_SERVER_OPTIONS)
        methods: Any = {METHOD: grpc.stream_stream_rpc_method_handler(self._talk)}
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, methods),))
        pair = (identity.key.encode(), identity.certificate.encode())
        credentials = grpc.ssl_server_credentials([pair], identity.authority.encode(), require_client_auth=True)
        try:
            port = server.add_secure_port(wanted, credentials)
        except RuntimeError as error:
            raise OperationError(
                f"cannot listen at {wanted} for the other hosts: another program has the port, or the address is not "
                "one of this machine"
            ) from error
        await server.start()
        self._server = server
        self._log.info("other hosts reach this one at %s", join_address(self.plan.host, port))
        return join_address(self.plan.host, port)

    async def ask(self, address: str, name: str, message: Message, *, timeout_s: float) -> Message:
        """Ask the daemon of another host.

        Raises:
            ForeignCookieError: it has another cookie.
            UnreachableError: it does not answer; it may have done what it was asked for.
        """
        if (way := self._ways.get(address)) is None or way.is_over:
            assert self._credentials is not None  # noqa: S101 - the link is open
            # The next daemon of a host may have another address.
            self._ways = {at: each for at, each in self._ways.items() if not each.is_over}
            channel = grpc.aio.secure_channel(address, self._credentials, options=CLIENT_OPTIONS)
            way = self._ways[address] = Way(address, channel, f"/{SERVICE}/{METHOD}")
        try:
            async with asyncio.timeout(timeout_s + SPARE_S):
                return await way.ask(name, message, timeout_s=timeout_s)
        except TimeoutError:
            raise UnreachableError(f"{address} does not answer") from None
        except ForeignCookieError as error:
            self._log.error("%s", error)
            raise

    async def _talk(self, questions: AsyncIterator[bytes], context: Any) -> None:
        """Answer another host, as long as its stream lasts."""
        writer = Writer(context.write)
        writer.send({"clock": boot_clock()})
        answering: set[asyncio.Task[None]] = set()
        try:
            async for question in questions:
                task = asyncio.create_task(self._answer(writer, json.loads(question)))
                answering.add(task)
                task.add_done_callback(answering.discard)
        finally:
            for each in (writer.task, *answering):
                each.cancel()

    async def _answer(self, writer: Writer, question: Message) -> None:
        try:
            answer = await self._handlers[question["name"]]({**question["message"], "until": question["until"]})
        except Exception as error:  # noqa: BLE001 - it is logged, and the other host gets it
            # The other host may have another version.
            self._log.exception("a request from another host has failed")
            answer = {"kind": "input", "reason": f"the other host cannot answer: {error!r}"}
        writer.send({"number": question["number"], "answer": answer})

    async def close(self) -> None:
        """Close everything."""
        for way in self._ways.values():
            await way.close()
        self._ways = {}
        if self._server is not None:
            await self._server.stop(None)
