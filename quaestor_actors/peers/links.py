"""Opens and serves the gRPC connections between the peers daemons of several hosts.

They use mutual TLS, so only daemons with the same cookie can talk to each other. Each host sends all its requests to
another host over one long-lived stream, because a new gRPC call for every request would take twice the time.
"""

from __future__ import annotations

import asyncio
import json
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, cast, overload

import grpc

from quaestor_actors.adapters.connections.cookie_identity import (
    CERTIFICATE_HOST_NAME,
    CookieIdentity,
    make_identity_in_subprocess,
)
from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.peers.link_tags import bind_link_tag
from quaestor_actors.adapters.records.cookie_file import read_accepted_cookies
from quaestor_actors.adapters.records.store_file import IDENTITY_FILE_NAME
from quaestor_actors.core.location import join_address
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.streams import (
    CLOSING_NUMBER,
    ForeignCookieError,
    FrameWriter,
    HostStream,
    HostUnreachableError,
)
from quaestor_actors.util.background import run_in_thread
from quaestor_actors.util.secret_file import COOKIE_FILE_RULES, describe_read_error, load_secret

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import EmptyFields, MemberAnswerOrFailure
    from quaestor_actors.peers.link_protocol import (
        DefragmentRequest,
        DefragmentResponse,
        DeliverRequest,
        EtcdAdmissionRequest,
        EtcdAdmissionResponse,
        LinkRequestHandlers,
        LinkRequestName,
        RequestFrame,
    )
    from quaestor_actors.util.json_types import JsonObject

GRPC_SERVICE_NAME = "quaestor.Peers"
GRPC_METHOD_NAME = "Talk"
RESPONSE_GRACE_S = 0.5
"""The extra seconds to wait after a request's timeout, so that the other host can report why it failed."""
REOPEN_GRACE_S = 5.0
"""The seconds in which one-way messages may arrive before a link closes its connections for other cookies."""
MAX_FRAME_BYTES = 8_000_000
_COMMON_OPTIONS = (
    ("grpc.max_receive_message_length", MAX_FRAME_BYTES),
    ("grpc.max_send_message_length", MAX_FRAME_BYTES),
    # A host that was lost closes no connection.
    ("grpc.keepalive_time_ms", 2000),
    ("grpc.keepalive_timeout_ms", 1000),
    # An answer may take hours.
    ("grpc.http2.max_pings_without_data", 0),
)
_SERVER_OPTIONS = (
    *_COMMON_OPTIONS,
    # Two daemons must not share a port.
    ("grpc.so_reuseport", 0),
    # The clients below ping more often than gRPC's servers allow by default.
    ("grpc.http2.min_ping_interval_without_data_ms", 1000),
    ("grpc.http2.max_ping_strikes", 0),
)
GRPC_CLIENT_OPTIONS = (
    *_COMMON_OPTIONS,
    ("grpc.ssl_target_name_override", CERTIFICATE_HOST_NAME),
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 500),
)


class LinkSettings(NamedTuple):
    """The address at which a daemon listens for the daemons of other hosts, and its cookie file."""

    host: str
    port: int
    """0 for any free port."""
    cookie_file: str
    """The path of the file with the secret for TLS between the hosts.

    It is the cookie file, or else a file with a certificate and key that a launcher has given to this user.
    """


class Link:
    """The gRPC server at which other hosts reach this one, and the client streams to those hosts."""

    def __init__(self, settings: LinkSettings, handlers: LinkRequestHandlers) -> None:
        self.settings = settings
        self.address = ""
        """The address at which other hosts reach this one. It is empty until the link is open."""
        self._handlers = handlers
        self._server: grpc.aio.Server | None = None
        self._credentials: grpc.ChannelCredentials | None = None
        self._streams: dict[str, HostStream] = {}
        self._open_lock = asyncio.Lock()
        self._secret = b""
        self._tag: socket.socket | None = None
        self._writers: set[FrameWriter] = set()
        self._log = logging.getLogger("daemon")

    @property
    def is_opening(self) -> bool:
        return self._open_lock.locked()

    async def open(self) -> str:
        """Start listening, or restart if the cookie has changed, and return the address for other hosts.

        Raises:
            OperationError: the cookie or the port cannot be used.
        """
        async with self._open_lock:
            # A launcher must not miss a link that has read its cookies, and does not listen yet.
            with bind_link_tag(Path(self.settings.cookie_file), self._secret):
                while (secret := await run_in_thread(self._read_secret)) != self._secret:
                    await self._reopen(secret)
            return self.address

    async def _reopen(self, secret: bytes) -> None:
        """Replace the server and all connections, because TLS checks a certificate only when a connection opens."""
        identity = await run_in_thread(self._make_identity, secret)
        # Members that have joined before have named the previous address.
        listen_address = self.address or join_address(self.settings.host, self.settings.port)
        self.use_identity(identity)
        await self.close(REOPEN_GRACE_S)
        self.address = await self._listen(identity, listen_address)
        self._secret, self._tag = secret, bind_link_tag(Path(self.settings.cookie_file), secret)

    def _read_secret(self) -> bytes:
        path = Path(self.settings.cookie_file)
        if path.name != IDENTITY_FILE_NAME:
            return b"".join(read_accepted_cookies(path, remedy="copy that of the other hosts"))
        try:
            return load_secret(path, COOKIE_FILE_RULES)
        except OSError as error:
            raise OperationError(describe_read_error(path, error)) from error

    def _make_identity(self, secret: bytes) -> CookieIdentity:
        if Path(self.settings.cookie_file).name == IDENTITY_FILE_NAME:
            return CookieIdentity(**json.loads(secret))
        return make_identity_in_subprocess(self.settings.cookie_file, [self.settings.host])

    def use_identity(self, identity: CookieIdentity) -> None:
        """A process that only sends requests, and serves none, can call this instead of `open`."""
        self._credentials = grpc.ssl_channel_credentials(
            identity.authority.encode(), identity.key.encode(), identity.certificate.encode()
        )

    async def _listen(self, identity: CookieIdentity, listen_address: str) -> str:
        server = grpc.aio.server(options=_SERVER_OPTIONS)
        methods: Any = {GRPC_METHOD_NAME: grpc.stream_stream_rpc_method_handler(self._serve)}
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(GRPC_SERVICE_NAME, methods),))
        pair = (identity.key.encode(), identity.certificate.encode())
        credentials = grpc.ssl_server_credentials([pair], identity.authority.encode(), require_client_auth=True)
        try:
            port = server.add_secure_port(listen_address, credentials)
        except RuntimeError as error:
            raise OperationError(
                f"cannot listen at {listen_address} for the other hosts: another program has the port, "
                "or the address is not one of this machine"
            ) from error
        self._server = server
        await server.start()
        self._log.info("other hosts reach this one at %s", join_address(self.settings.host, port))
        return join_address(self.settings.host, port)

    @overload
    async def ask(
        self, address: str, name: Literal["Deliver"], message: DeliverRequest, *, timeout_s: float
    ) -> MemberAnswerOrFailure: ...
    @overload
    async def ask(
        self, address: str, name: Literal["Hello"], message: EmptyFields, *, timeout_s: float
    ) -> JsonObject: ...
    @overload
    async def ask(
        self, address: str, name: Literal["Admit"], message: EtcdAdmissionRequest, *, timeout_s: float
    ) -> EtcdAdmissionResponse: ...
    @overload
    async def ask(
        self, address: str, name: Literal["Defragment"], message: DefragmentRequest, *, timeout_s: float
    ) -> DefragmentResponse: ...
    async def ask(
        self, address: str, name: LinkRequestName, message: Mapping[str, object], *, timeout_s: float
    ) -> Mapping[str, object]:
        """Send a request to the peers daemon of another host, and return its response.

        Raises:
            ForeignCookieError: it has another cookie.
            HostUnreachableError: it does not answer; it may have done what it was asked for.
        """
        if (stream := self._streams.get(address)) is None or stream.is_closed or stream.is_closing:
            assert self._credentials is not None  # noqa: S101 - the link is open
            # The next daemon of a host may have another address.
            self._streams = {at: each for at, each in self._streams.items() if not each.is_closed}
            channel = grpc.aio.secure_channel(address, self._credentials, options=GRPC_CLIENT_OPTIONS)
            stream = self._streams[address] = HostStream(address, channel, f"/{GRPC_SERVICE_NAME}/{GRPC_METHOD_NAME}")
        try:
            async with asyncio.timeout(timeout_s + RESPONSE_GRACE_S):
                return await stream.ask(name, message, timeout_s=timeout_s)
        except TimeoutError:
            raise HostUnreachableError(f"{address} does not answer") from None
        except ForeignCookieError as error:
            self._log.error("%s", error)
            raise

    async def _serve(self, questions: AsyncIterator[bytes], context: Any) -> None:
        if self._server is None:
            return
        writer = FrameWriter(context.write)
        self._writers.add(writer)
        writer.send({"clock": read_boot_clock()})
        tasks: set[asyncio.Task[None]] = set()
        try:
            async for question in questions:
                task = asyncio.create_task(self._answer(writer, json.loads(question)))
                tasks.add(task)
                task.add_done_callback(tasks.discard)
        finally:
            self._writers.remove(writer)
            for each in (writer.task, *tasks):
                each.cancel()

    async def _answer(self, writer: FrameWriter, question: RequestFrame) -> None:
        try:
            # The name says which fields the parsed request has.
            handler = cast("Callable[[Mapping[str, object]], Awaitable[JsonObject]]", self._handlers[question["name"]])
            answer = await handler({**question["message"], "until": question["until"]})
        except Exception as error:  # noqa: BLE001 - it is logged, and the other host gets it
            # The other host may have another version.
            self._log.exception("a request from another host has failed")
            answer = {"kind": "input", "reason": f"the other host cannot answer: {error!r}"}
        writer.send({"number": question["number"], "answer": answer})

    async def close(self, grace_s: float = 0.0) -> None:
        """Close the streams to other hosts and stop the server, after at most `grace_s` seconds for their requests."""
        streams, server, tag = self._streams, self._server, self._tag
        self._streams, self._server, self._tag, self._secret = {}, None, None, b""
        for writer in self._writers:
            writer.send({"number": CLOSING_NUMBER, "answer": {}})
        stopping = () if server is None else (server.stop(grace_s or None),)
        await asyncio.gather(*stopping, *(each.close(grace_s) for each in streams.values()))
        if tag is not None:
            tag.close()
