"""A gRPC connection to one etcd server, with deadlines, authentication and the classification of errors."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, field
from functools import partial
from typing import Any, TypeVar

import grpc

from quaestor_actors.adapters.connections.server_connection import to_printable_line
from quaestor_actors.adapters.etcd.stubs import etcdrpc
from quaestor_actors.core.environment import STORE_PASSWORD_VARIABLE, STORE_USER_VARIABLE
from quaestor_actors.core.etcd.password_file import MAX_PASSWORD_FILE_BYTES, parse_password
from quaestor_actors.core.etcd.space import (
    ALARM_REMEDY,
    BUILT_IN_ETCD_REMEDY,
    DATABASE_FULL_MESSAGE,
    MANAGED_ETCD_REMEDY,
    NO_DELETES_REMEDY,
)
from quaestor_actors.core.location import UNIX_SOCKET_PREFIX
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import (
    LeaseNotFoundError,
    StoreDeniedError,
    StoreError,
    StoreFullError,
    StoreUnavailableError,
)
from quaestor_actors.errors import OperationError
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.secret_file import PASSWORD_FILE_LOGIN_RULES, describe_read_error, load_secret

KEEPALIVE_S = 6.0
"""etcd closes a connection that is pinged every 5 s or more often."""

_CHANNEL_OPTIONS = (
    # A new connection each time. gRPC would otherwise reuse the one that hangs, with its backoff.
    ("grpc.use_local_subchannel_pool", 1),
    # The caller decides about retries.
    ("grpc.enable_retries", 0),
    # etcd is in the same network; a proxy in the environment is for other traffic.
    ("grpc.enable_http_proxy", 0),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 500),
    ("grpc.keepalive_time_ms", int(KEEPALIVE_S * 1000)),
    ("grpc.keepalive_timeout_ms", 1000),
    # The same timeout for the pings that gRPC sends of its own accord; etcd counts them, too.
    ("grpc.http2.ping_timeout_ms", 1000),
    # A watch may be silent for days.
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.max_receive_message_length", -1),
)

_NO_TOKEN = ""

Answer = TypeVar("Answer")
Metadata = tuple[tuple[str, str], ...]
StreamReader = Callable[[], Awaitable[Any]]
"""A function that waits for the next message of a stream."""


class EtcdConnection:
    """A connection to one etcd endpoint, on one asyncio loop. Closing it ends all its calls and its channel.

    Calls raise `grpc.aio.AioRpcError` and `TimeoutError`; `StoreUnavailableError` after the connection was closed; and
    `StoreDeniedError` if the store refuses the user.
    """

    def __init__(
        self, *, address: str, channel: grpc.aio.Channel, login: EtcdLogin | None, timeout_s: float, log: logging.Logger
    ) -> None:
        """`login` is None without a user, or if a client certificate names one. `timeout_s` is the default deadline."""
        self.address = address
        self.is_local = address.startswith(UNIX_SOCKET_PREFIX)
        """If a server at a Unix socket is late, another connection is of no use."""
        self.kv = etcdrpc.KVStub(channel)
        self.lease = etcdrpc.LeaseStub(channel)
        self.watch = etcdrpc.WatchStub(channel)
        self.cluster = etcdrpc.ClusterStub(channel)
        self.promote_member: Any = channel.unary_unary("/etcdserverpb.Cluster/MemberPromote")
        self.maintenance = etcdrpc.MaintenanceStub(channel)
        self.version: str | None = None
        """The etcd server's version, empty if it does not report one, or None if it was not asked yet."""
        self.acks_early: bool | None = None
        """Whether the server confirms a write before it is on disk, or None if that is not known yet."""
        self._auth = etcdrpc.AuthStub(channel)
        self._channel = channel
        self._login = login
        self._timeout_s = timeout_s
        self._log = log
        self._token: str | None = None
        self._login_lock = asyncio.Lock()
        self._calls: set[Any] = set()
        self._close_reason: str | None = None
        self._closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def call_unary(self, rpc: Any, request: Any, *, timeout_s: float | None = None) -> Any:
        return await self._send_with_token(partial(self._call_unary, rpc, request, timeout_s or self._timeout_s))

    async def read_first_from_stream(self, rpc: Any, request: Any, *, timeout_s: float) -> Any:
        """Open a gRPC stream to etcd, and return its first response, all within one deadline."""
        return await self._send_with_token(partial(self._read_first, rpc, request, timeout_s))

    @asynccontextmanager
    async def open_stream(self, rpc: Any, request: Any, *metadata: tuple[str, str]) -> AsyncIterator[StreamReader]:
        """Open a stream without a deadline, send the request, and keep it open until the block ends."""
        token = await self._ensure_token()
        async with self._open_stream(rpc, request, (*_to_metadata(token), *metadata), timeout_s=None) as read:
            yield read

    async def close(self, reason: str) -> None:
        """Close the connection, so that waiting calls raise `StoreUnavailableError` with the reason."""
        if self._close_reason is not None:
            return
        self._close_reason = reason
        self._closed.set_result(None)
        # gRPC itself searches the stacks of all tasks for them, and misses some.
        for call in tuple(self._calls):
            call.cancel()
        await self._channel.close()

    async def _send_with_token(self, send: Callable[[Metadata], Awaitable[Answer]]) -> Answer:
        """Tokens expire, so this retries once with a new one if etcd refuses it."""
        token = await self._ensure_token()
        try:
            return await send(_to_metadata(token))
        except grpc.aio.AioRpcError as error:
            if self._login is None or not is_token_refused(error):
                raise
        return await send(_to_metadata(await self._ensure_token(refused=token)))

    async def _ensure_token(self, *, refused: str | None = None) -> str:
        """Log in if there is no token, or the current one was refused. Of several callers, only the first does."""
        if self._login is None:
            return _NO_TOKEN
        async with self._login_lock:
            if self._token == refused:
                self._token = await self._authenticate(self._login)
            return self._token or _NO_TOKEN

    async def _authenticate(self, login: EtcdLogin) -> str:
        request = etcdrpc.AuthenticateRequest(name=login.user, password=login.read_password())
        try:
            answer = await self._call_unary(self._auth.Authenticate, request, self._timeout_s, ())
        except grpc.aio.AioRpcError as error:
            if _details(error) == "authentication is not enabled":
                self._log.warning("etcd at %s accepts every client: authentication is not enabled", self.address)
                return _NO_TOKEN
            if error.code() is grpc.StatusCode.INVALID_ARGUMENT:
                raise StoreDeniedError(f"{self.address} refuses the user {login.user}, or the password") from error
            raise
        return str(answer.token)

    async def _call_unary(self, rpc: Any, request: Any, timeout_s: float, metadata: Metadata) -> Any:
        self._check_open()
        call = rpc(request, timeout=timeout_s, metadata=metadata)
        self._calls.add(call)
        try:
            return await self._wait(call)
        finally:
            self._calls.discard(call)

    async def _read_first(self, rpc: Any, request: Any, timeout_s: float, metadata: Metadata) -> Any:
        async with self._open_stream(rpc, request, metadata, timeout_s=timeout_s) as read:
            return await read()

    @asynccontextmanager
    async def _open_stream(
        self, rpc: Any, request: Any, metadata: Metadata, *, timeout_s: float | None
    ) -> AsyncIterator[StreamReader]:
        self._check_open()
        call = rpc(timeout=timeout_s, metadata=metadata)
        self._calls.add(call)
        try:
            # If the stream has ended already, reading it raises the reason.
            with suppress(asyncio.InvalidStateError):
                await self._wait(call.write(request))
            yield partial(self._read, call)
        finally:
            self._calls.discard(call)
            call.cancel()

    async def _read(self, call: Any) -> Any:
        self._check_open()
        answer = await self._wait(call.read())
        if answer is grpc.aio.EOF:
            raise StoreUnavailableError(f"{self.address} has ended a stream")
        return answer

    async def _wait(self, answer: Awaitable[Answer]) -> Answer:
        # Wait for the closing, too: a stream that is cancelled before it has begun never answers (grpc.aio).
        waiting = asyncio.ensure_future(answer)
        try:
            both: set[asyncio.Future[Any]] = {waiting, self._closed}
            await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
            if not waiting.done():
                self._check_open()
            return await waiting
        except asyncio.CancelledError:
            # gRPC also raises this for a cancelled call. Pass it on only if the caller's own task was cancelled.
            task = asyncio.current_task()
            if task is None or not task.cancelling():
                self._check_open()
            raise
        finally:
            waiting.cancel()
            waiting.add_done_callback(_consume_error)

    def _check_open(self) -> None:
        if self._close_reason is not None:
            raise StoreUnavailableError(self._close_reason)


def _consume_error(answer: asyncio.Future[Any]) -> None:
    """Keep asyncio from reporting the error of a future that nobody awaits any more."""
    if not answer.cancelled():
        answer.exception()


def open_connection(
    spec: StoreSpec, address: str, environ: Mapping[str, str], *, timeout_s: float, log: logging.Logger
) -> EtcdConnection:
    """Return a new connection to one etcd endpoint, with the login of the configuration or else the environment.

    Raises:
        StoreDeniedError: A TLS file is missing or unusable.
    """
    user = spec.user or environ.get(STORE_USER_VARIABLE)
    login = EtcdLogin(user=user, password_file=spec.password_file, environ=environ) if user else None
    channel = _open_channel(spec, address)
    return EtcdConnection(address=address, channel=channel, login=login, timeout_s=timeout_s, log=log)


def _open_channel(spec: StoreSpec, address: str) -> grpc.aio.Channel:
    """The channel reads the TLS files now, and connects at the first call."""
    if not spec.use_tls:
        return grpc.aio.insecure_channel(address, options=_CHANNEL_OPTIONS)
    # Imported only where it is needed, because it takes 10 MB.
    from quaestor_actors.adapters.connections.tls import load_channel_credentials  # noqa: PLC0415

    try:
        credentials = load_channel_credentials(**asdict(spec.tls))
    except OperationError as error:
        raise StoreDeniedError(str(error)) from error
    return grpc.aio.secure_channel(address, credentials, options=_CHANNEL_OPTIONS)


def _to_metadata(token: str) -> Metadata:
    return (("token", token),) if token else ()


# The login: a user's name and password, from the configuration or the environment. The password is read each time that
# it is needed, so it may change, and it is kept nowhere.


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdLogin:
    user: str
    password_file: str | None
    """The file whose first line is the password, or None if the password is in the environment."""
    environ: Mapping[str, str] = field(repr=False)

    def read_password(self) -> str:
        """Raise `StoreDeniedError` if there is none, or it cannot be read."""
        if self.password_file is not None:
            return self._read_file(self.password_file)
        password = self.environ.get(STORE_PASSWORD_VARIABLE)
        if not password:
            raise StoreDeniedError(
                f"there is no password for etcd's user {self.user}: "
                f"set {STORE_PASSWORD_VARIABLE}, or name a password file"
            )
        return password

    def _read_file(self, file: str) -> str:
        try:
            password = parse_password(load_secret(file, PASSWORD_FILE_LOGIN_RULES, max_bytes=MAX_PASSWORD_FILE_BYTES))
        except OSError as error:
            raise StoreDeniedError(f"etcd's password: {describe_read_error(file, error)}") from error
        except UnicodeDecodeError:
            # Without the cause, whose text would show what the file contains.
            raise StoreDeniedError(f"the password file {file} is not UTF-8 text; save it as UTF-8") from None
        if not password:
            raise StoreDeniedError(f"the first line of the password file {file} is empty")
        return password


# The meaning of errors. Most cases differ only in their texts, which are in etcd's `api/v3rpc/rpctypes/error.go`.


_ERROR_PREFIX = "etcdserver: "
_NO_USER_TEXT = "user name is empty"
_TOKEN_REFUSED_TEXTS = ("invalid auth token", "revision of auth store is old", _NO_USER_TEXT)
_TOO_BUSY_TEXT = "too many requests"
_TOO_LARGE_TEXTS = ("request is too large", "grpc: received message larger than max")
"""The second one comes from etcd's gRPC layer, for a request that exceeds etcd's limit by more than 512 KB."""
_NO_SPACE_TEXT = "mvcc: database space exceeded"
_REQUEST_ERROR_CODES = frozenset(
    {
        grpc.StatusCode.INVALID_ARGUMENT,
        grpc.StatusCode.NOT_FOUND,
        grpc.StatusCode.OUT_OF_RANGE,
        grpc.StatusCode.PERMISSION_DENIED,
        grpc.StatusCode.UNAUTHENTICATED,
        # The database is full. A server that is too busy uses this code or UNKNOWN; see `_TOO_BUSY_TEXT`.
        grpc.StatusCode.RESOURCE_EXHAUSTED,
        # The data of the servers differ.
        grpc.StatusCode.DATA_LOSS,
    }
)
"""The gRPC status codes that blame the request itself, so that every etcd server would return them.

All other codes are about the server. Codes change with versions: a learner answered UNAVAILABLE before 3.6, and answers
FAILED_PRECONDITION now.
"""


def should_fail_over(error: grpc.aio.AioRpcError) -> bool:
    """Return whether another etcd endpoint may succeed where this one has failed."""
    is_about_server = error.code() not in _REQUEST_ERROR_CODES or _details(error) == _TOO_BUSY_TEXT
    return is_about_server and not has_leader_changed(error)


def is_connection_lost(error: grpc.aio.AioRpcError) -> bool:
    """Return whether an error means that the etcd server was not reached, or has ended."""
    return error.code() is grpc.StatusCode.UNAVAILABLE and not _is_from_etcd(error)


def has_leader_changed(error: grpc.aio.AioRpcError) -> bool:
    """The same server can answer the next request, so the client need not switch to another one."""
    return _details(error) == "leader changed"


def is_token_refused(error: grpc.aio.AioRpcError) -> bool:
    """The token may be missing, unknown or expired."""
    return error.code() is grpc.StatusCode.UNAUTHENTICATED or _details(error) in _TOKEN_REFUSED_TEXTS


def build_timeout_error(address: str, timeout_s: float) -> StoreUnavailableError:
    return StoreUnavailableError(f"no answer from {address} within {timeout_s:g} s")


def to_store_error(error: grpc.aio.AioRpcError, *, address: str, timeout_s: float) -> StoreError:
    details = _details(error)
    match error.code():
        case grpc.StatusCode.DEADLINE_EXCEEDED:
            return build_timeout_error(address, timeout_s)
        case grpc.StatusCode.RESOURCE_EXHAUSTED if details == _NO_SPACE_TEXT:
            other = f"; unless quaestor keeps this etcd, also compact and defragment it, then {ALARM_REMEDY}"
            remedy = BUILT_IN_ETCD_REMEDY if address.startswith(UNIX_SOCKET_PREFIX) else MANAGED_ETCD_REMEDY + other
            return StoreFullError(f"{address} {DATABASE_FULL_MESSAGE}: {remedy}; {NO_DELETES_REMEDY}")
        case grpc.StatusCode.DATA_LOSS:
            remedy = "replace the one whose hash is alone (`etcdctl endpoint hashkv`), then run `etcdctl alarm disarm`"
            if address.startswith(UNIX_SOCKET_PREFIX):
                remedy = "the peers daemons are correcting that"
            return StoreUnavailableError(f"{address} refuses all changes, as the data of its servers differ: {remedy}")
        case _ if _is_from_etcd(error) and (should_fail_over(error) or has_leader_changed(error)):
            return StoreUnavailableError(f"{address} cannot decide: {details}")
        case grpc.StatusCode.UNAVAILABLE:
            # gRPC's text is a chain of causes; the last one helps people.
            return StoreUnavailableError(f"no connection to {address}: {details.rsplit(': ', maxsplit=1)[-1]}")
        case grpc.StatusCode.NOT_FOUND if details == "requested lease not found":
            return LeaseNotFoundError(f"{address} has no such lease")
        case grpc.StatusCode.INVALID_ARGUMENT if details == _NO_USER_TEXT:
            remedy = f"name them in the configuration, or by {STORE_USER_VARIABLE} and {STORE_PASSWORD_VARIABLE}"
            return StoreDeniedError(f"{address} requires a user and a password: {remedy}")
        case (
            grpc.StatusCode.PERMISSION_DENIED
            | grpc.StatusCode.UNAUTHENTICATED
            | grpc.StatusCode.INVALID_ARGUMENT
            | grpc.StatusCode.RESOURCE_EXHAUSTED
        ):
            return StoreDeniedError(f"{address} refuses: {details}")
        case code:
            return StoreUnavailableError(f"{address} fails: {code.name}: {details}")


def _is_from_etcd(error: grpc.aio.AioRpcError) -> bool:
    return (error.details() or "").startswith(_ERROR_PREFIX)


def _details(error: grpc.aio.AioRpcError) -> str:
    details = to_printable_line(error.details()).removeprefix(_ERROR_PREFIX)
    if details.startswith(_TOO_LARGE_TEXTS):
        return "request is too large: write less at once, or raise --max-request-bytes of this etcd"
    return details
