"""Opens gRPC channels to monitored servers, explains their errors, and limits how many connect at once."""

from __future__ import annotations

import asyncio
import re
import time
from collections import deque
from collections.abc import Awaitable, Callable, Hashable
from typing import TypeVar

import grpc

from quaestor_actors.adapters.connections.awake_timeout import AwakeTimeout
from quaestor_actors.core.diagnosis.other_protocol import describe_other_protocol
from quaestor_actors.errors import OperationError

Credentials = Callable[[], grpc.ChannelCredentials]

ServerTarget = tuple[str, Credentials | None]
"""An address, and credentials that are compared by identity."""

MAX_CONNECT_TIMEOUT_S = 10.0
"""gRPC itself gives up after 20 s, which would look like an answer."""

_CHANNEL_OPTIONS = (
    # A connection of its own for each channel, because a shared one would also share its reconnect backoff.
    ("grpc.use_local_subchannel_pool", 1),
    # The callers decide when to retry.
    ("grpc.enable_retries", 0),
    # Members and locations are in the same network; the environment's proxy is for other traffic.
    ("grpc.enable_http_proxy", 0),
    # Health and load reports are tiny, so larger messages come from a broken peer.
    ("grpc.max_receive_message_length", 65_536),
    # So they need no estimate of the bandwidth, whose pings and timers wake gRPC's threads after each answer.
    ("grpc.http2.bdp_probe", 0),
)

_FINAL_STATES = frozenset({grpc.ChannelConnectivity.READY, grpc.ChannelConnectivity.TRANSIENT_FAILURE})

_BROKEN_CODES = frozenset(
    {
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.CANCELLED,
        grpc.StatusCode.ABORTED,
        grpc.StatusCode.INTERNAL,
        grpc.StatusCode.UNKNOWN,
    }
)
"""Of calls whose stream or connection has ended. The server may be healthy nevertheless."""

_NOISE = re.compile(r"(?:: OK|: Invalid certificate verification context| \(\d+\))+$")
"""Some versions of gRPC add these to their messages, even twice. They say nothing about the cause."""

MAX_DETAIL_LENGTH = 200

MAX_LIMIT_GROWTH = 4
"""The factor by which slow servers may raise the limit of a `ConnectLimiter`."""

MAX_IDLE_CPU_SHARE = 0.3
"""The share of a CPU below which a process counts as waiting for slow servers."""

T = TypeVar("T")


def connect(server: ServerTarget) -> grpc.aio.Channel:
    """Return a new channel to a server, which connects when it is used.

    Raises:
        OperationError: The files of the credentials cannot be used.
    """
    address, credentials = server
    if credentials is None:
        return grpc.aio.insecure_channel(address, options=_CHANNEL_OPTIONS)
    return grpc.aio.secure_channel(address, credentials(), options=_CHANNEL_OPTIONS)


async def await_connection(channel: grpc.aio.Channel) -> grpc.ChannelConnectivity:
    """Connect a gRPC channel, and return the resulting state, `READY` or `TRANSIENT_FAILURE`."""
    while (state := channel.get_state(try_to_connect=True)) not in _FINAL_STATES:
        await channel.wait_for_state_change(state)
    return state


async def call_with_retry(call: Callable[[], Awaitable[T]]) -> T:
    """Make a gRPC call, with one retry if the connection ends. Healthy servers end connections, too."""
    try:
        return await call()
    except grpc.aio.AioRpcError as error:
        if error.code() not in _BROKEN_CODES:
            raise
    return await call()


def explain_connection_failure(channel: grpc.aio.Channel, error: grpc.aio.AioRpcError) -> str | None:
    """Return why the server cannot be connected to, or None if the call has failed for another reason."""
    if error.code() is not grpc.StatusCode.UNAVAILABLE:
        return None
    if channel.get_state() is not grpc.ChannelConnectivity.TRANSIENT_FAILURE:
        return None
    # gRPC's text is a chain of causes. The last one helps users.
    details = _NOISE.sub("", error.details() or "")
    _, is_from_tls, cause = details.rpartition("OPENSSL_internal:")
    return cause if is_from_tls else describe_other_protocol(details) or details.rsplit(": ", maxsplit=1)[-1]


async def is_server_responsive(server: ServerTarget, *, timeout_s: float, must_accept: bool = False) -> bool:
    """Return whether a server answers a new connection, however busy its handlers are.

    gRPC reports a connection as ready when the server has sent its HTTP/2 settings. They come from the server's
    transport, like the answers to pings. The kernel accepts connections for a process that is stopped or hangs, but it
    sends no settings. Pings on the old connection would not work: servers disconnect a client that sends more than one
    in five minutes without a call (`too_many_pings`). A connection that fails at once counts as an answer, too,
    unless the server `must_accept` it: on the way to another host, a firewall or a router may have refused it.
    """
    try:
        channel = connect(server)
    except OperationError:
        # The error is in our own files and says nothing about the server.
        return True
    try:
        async with AwakeTimeout(min(timeout_s, MAX_CONNECT_TIMEOUT_S)):
            return await await_connection(channel) is grpc.ChannelConnectivity.READY or not must_accept
    except TimeoutError:
        return False
    finally:
        await channel.close()


def to_printable_line(details: str | None, *, max_length: int = MAX_DETAIL_LENGTH) -> str:
    """Return untrusted text from a server as one printable line of at most `max_length` characters.

    A text that was cut gets `...` after them.
    """
    text = details or "no reason given"
    printable = "".join(character if character.isprintable() else " " for character in text[:max_length])
    return printable if len(text) <= max_length else f"{printable}..."


class ConnectLimiter:
    """Limits the work of the connections that are opened at the same time, and queues the others.

    The next one begins when another has finished, so a busy machine gets no more than it can handle. Only when none
    finishes for a while, and this process is idle, the servers must be slow, and their connections stop counting.
    Waiting costs little, so the limit then doubles, until one finishes.

    It belongs to one asyncio loop.
    """

    def __init__(self, limit: int, *, stall_timeout_s: float) -> None:
        """Set the total size of the connections that may be opened at once. A larger one is admitted alone."""
        self._limit = self._usual_limit = limit
        self._stall_timeout_s = stall_timeout_s
        self._sizes: dict[Hashable, int] = {}
        self._waiters: deque[tuple[Hashable, int, asyncio.Future[None]]] = deque()
        self._stall_timer: asyncio.TimerHandle | None = None
        self._pacing_lock = asyncio.Lock()

    async def pace(self) -> None:
        """Let one caller through per iteration of the event loop, so that other ready tasks run in between."""
        async with self._pacing_lock:
            await asyncio.sleep(0)

    async def acquire(self, holder: Hashable, size: int) -> None:
        """Wait until a connection of this size fits under the limit. `release` must follow, also if it is cancelled."""
        admission = asyncio.get_running_loop().create_future()
        self._waiters.append((holder, size, admission))
        self._admit()
        await admission

    def release(self, holder: Hashable) -> None:
        """Record that a connection has finished, if it still counts, and admit the next ones."""
        if self._sizes.pop(holder, None) is not None:
            self._limit = self._usual_limit
            if self._stall_timer is not None:
                self._stall_timer.cancel()
                self._stall_timer = None
            self._admit()

    def reduce(self, holder: Hashable, size: int) -> None:
        """Record that a connection, if it still counts, has only this much of its work left."""
        if holder in self._sizes:
            self._sizes[holder] = size
            self._admit()

    def _admit(self) -> None:
        while self._waiters:
            holder, size, admission = self._waiters[0]
            if not admission.cancelled():
                if self._sizes and sum(self._sizes.values()) + size > self._limit:
                    if self._stall_timer is None:
                        self._stall_timer = admission.get_loop().call_later(
                            self._stall_timeout_s, self._on_stall, time.process_time()
                        )
                    return
                self._sizes[holder] = size
                admission.set_result(None)
            self._waiters.popleft()

    def _on_stall(self, cpu_time_before_s: float) -> None:
        self._stall_timer = None
        # In a busy process, the answers may only be waiting to be read.
        if time.process_time() - cpu_time_before_s < MAX_IDLE_CPU_SHARE * self._stall_timeout_s:
            self._sizes.clear()
            self._limit = min(2 * self._limit, MAX_LIMIT_GROWTH * self._usual_limit)
        self._admit()
