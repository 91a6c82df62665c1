"""The pool of open channels to locations and balancers.

It opens channels. Its callers close them, because closing an asyncio channel needs a coroutine.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from types import ModuleType
from typing import Any, Generic, TypeVar

import grpc

from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

ChannelT = TypeVar("ChannelT")
LocationT = TypeVar("LocationT", bound=Hashable)

CHANNEL_OPTIONS = (
    # Balancers and locations are in the same network; the environment's proxy is for other traffic.
    ("grpc.enable_http_proxy", 0),
    # A new channel does not inherit the reconnect backoff of the old one.
    ("grpc.use_local_subchannel_pool", 1),
    # Reconnect within a second after a server has come back. gRPC's default is up to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
)

_WATCH_S = 0.001
_STATES = {state.value[0]: state for state in grpc.ChannelConnectivity}


@dataclass(slots=True, eq=False)
class PooledChannel(Generic[LocationT, ChannelT]):
    """A channel with its location and the number of calls that use it."""

    location: LocationT
    channel: ChannelT
    running_calls: int = 0
    idle_since: float = 0.0
    is_retired: bool = False
    connecting_since: float | None = None
    """When a call first found it without a connection; None: the last one found it ready."""


class ChannelPool(Generic[LocationT, ChannelT]):
    """Keeps channels open for further calls. Thread-safe."""

    def __init__(self, connect: Callable[[LocationT], ChannelT], *, idle_s: float) -> None:
        """Create an empty pool.

        Args:
            connect: Makes a channel; must not block.
            idle_s: A channel that no call has used for this long should be closed.
        """
        self._open_channel = connect
        self._idle_timeout_s = idle_s
        # Reentrant: a garbage-collected call gives its connection back, perhaps on the thread that holds the lock.
        self._lock = threading.RLock()
        self._active_channels: dict[LocationT, PooledChannel[LocationT, ChannelT]] = {}
        self._retired_channels: list[PooledChannel[LocationT, ChannelT]] = []
        self._next_idle_channel_cleanup_at = -math.inf
        """The earliest time at which a channel can have been idle for too long."""
        self.is_closed = False

    def acquire(self, location: LocationT) -> PooledChannel[LocationT, ChannelT]:
        """Return a location's pooled channel for one call. The caller must release it afterwards.

        Raises:
            ValueError: The pool is closed; the message is that of a closed gRPC channel.
        """
        with self._lock:
            if self.is_closed:
                raise ValueError("Cannot invoke RPC on closed channel!")
            connection = self._active_channels.get(location)
            if connection is None:
                connection = PooledChannel(location, self._open_channel(location))
                self._active_channels[location] = connection
            connection.running_calls += 1
            return connection

    def release(self, connection: PooledChannel[LocationT, ChannelT], now: float) -> None:
        """Release the connection of a call that has ended."""
        with self._lock:
            connection.running_calls -= 1
            connection.idle_since = now

    def retire(self, connection: PooledChannel[LocationT, ChannelT]) -> None:
        """Stop using a failed channel for new calls. Its running calls continue."""
        with self._lock:
            if connection.is_retired or self.is_closed:
                return
            connection.is_retired = True
            self._active_channels.pop(connection.location)
            self._retired_channels.append(connection)

    def remove_unused_channels(self, now: float) -> list[ChannelT]:
        """Remove and return the unused channels that have failed or were idle for too long.

        The caller closes them.
        """
        if now < self._next_idle_channel_cleanup_at and not self._retired_channels:
            return []
        with self._lock:
            idle = [
                one
                for one in self._active_channels.values()
                if not one.running_calls and now - one.idle_since > self._idle_timeout_s
            ]
            for connection in idle:
                self._active_channels.pop(connection.location)
            oldest = min(
                (one.idle_since for one in self._active_channels.values() if not one.running_calls), default=now
            )
            self._next_idle_channel_cleanup_at = oldest + self._idle_timeout_s
            ended = [one for one in self._retired_channels if not one.running_calls]
            for connection in ended:
                self._retired_channels.remove(connection)
            return [connection.channel for connection in (*idle, *ended)]

    def close_and_pop_channels(self) -> list[ChannelT]:
        """Remove and return all channels, and close the pool."""
        with self._lock:
            self.is_closed = True
            channels = [connection.channel for connection in (*self._active_channels.values(), *self._retired_channels)]
            self._active_channels.clear()
            self._retired_channels.clear()
            return channels


def read_state(channel: Any) -> grpc.ChannelConnectivity:
    """Return the connectivity of either kind of channel, and have it connect.

    The public way for a synchronous channel takes a thread, which delays its closing. A channel of a version of gRPC
    that lacks the private way counts as ready.
    """
    if isinstance(channel, grpc.aio.Channel):
        return channel.get_state(try_to_connect=True)
    # Each interceptor adds a wrapper.
    while channel is not None and not hasattr(channel, "check_connectivity_state"):
        channel = getattr(channel, "_channel", None)
    if channel is None:
        return grpc.ChannelConnectivity.READY
    state = channel.check_connectivity_state(True)  # noqa: FBT003 - gRPC's
    if _STATES[state] is not grpc.ChannelConnectivity.READY:
        # grpcio 1.78 reads its sockets only while a thread waits in it, and otherwise every 5 s.
        channel.watch_connectivity_state(state, time.time() + _WATCH_S)
    return _STATES[state]


def open_channel(
    api: ModuleType,
    address: str,
    credentials: grpc.ChannelCredentials | None,
    options: Iterable[tuple[str, Any]] = (),
    compression: grpc.Compression | None = None,
) -> Any:
    """Open a channel of `grpc` or of `grpc.aio`."""
    # If an option is given twice, gRPC uses the first value.
    all_options = (*options, *CHANNEL_OPTIONS)
    if credentials is None:
        return api.insecure_channel(address, options=all_options, compression=compression)
    return api.secure_channel(address, credentials, options=all_options, compression=compression)


def make_balancer_pool(
    credentials: grpc.ChannelCredentials | None, api: ModuleType = grpc
) -> ChannelPool[str, tuple[Any, Any]]:
    """Return a pool of channels to balancers, each with its stub, by address."""

    def connect(address: str) -> tuple[Any, Any]:
        channel = open_channel(api, address, credentials)
        return channel, ServiceDiscoveryGrpcStub(channel)

    return ChannelPool(connect, idle_s=math.inf)
