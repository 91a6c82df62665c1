"""The pool of open channels to locations and balancers.

It opens channels. Its callers close them, because closing an asyncio channel needs a coroutine.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from inspect import unwrap
from types import ModuleType
from typing import Any, Generic, TypeVar

import grpc

from quaestor_actors.client.waiting import Callbacks
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

ChannelT = TypeVar("ChannelT")
LocationT = TypeVar("LocationT", bound=Hashable)
Credentials = grpc.ChannelCredentials | Callable[[], grpc.ChannelCredentials] | None
"""A function is called for each new channel."""

CHANNEL_OPTIONS = (
    # Balancers and locations are in the same network; the environment's proxy is for other traffic.
    ("grpc.enable_http_proxy", 0),
    # A new channel does not inherit the reconnect backoff of the old one.
    ("grpc.use_local_subchannel_pool", 1),
    # Reconnect within a second after a server has come back. gRPC's default is up to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
)

_STATES = {state.value[0]: state for state in grpc.ChannelConnectivity}


@dataclass(slots=True, eq=False)
class Connection(Generic[LocationT, ChannelT]):
    location: LocationT
    channel: ChannelT
    running_calls: int = 0
    idle_since: float = 0.0
    is_retired: bool = False
    connecting_since: float | None = None
    """When a call first found it without a connection; None: the last one found it ready."""
    callbacks: Callbacks = field(default_factory=Callbacks)
    """On gRPC's own thread, a caller's callback would keep the other calls from giving their slots back."""


class ChannelPool(Generic[LocationT, ChannelT]):
    """Keeps channels open for further calls. `connect` must not block. Thread-safe."""

    def __init__(self, connect: Callable[[LocationT], ChannelT], *, idle_s: float) -> None:
        self._connect = connect
        self._idle_s = idle_s
        # Reentrant: a garbage-collected call gives its connection back, perhaps on the thread that holds the lock.
        self._lock = threading.RLock()
        self._active: dict[LocationT, Connection[LocationT, ChannelT]] = {}
        self._retired: list[Connection[LocationT, ChannelT]] = []
        self._sweep_at = -math.inf
        """The earliest time at which a channel can have been idle for too long."""
        self.is_closed = False

    def acquire(self, location: LocationT) -> Connection[LocationT, ChannelT]:
        """Return a connection for one call. `release` must follow. A closed pool raises as a gRPC channel does."""
        with self._lock:
            if self.is_closed:
                raise ValueError("Cannot invoke RPC on closed channel!")
            connection = self._active.get(location)
            if connection is None:
                connection = self._active[location] = Connection(location, self._connect(location))
            connection.running_calls += 1
            return connection

    def release(self, connection: Connection[LocationT, ChannelT], now: float) -> None:
        with self._lock:
            connection.running_calls -= 1
            connection.idle_since = now

    def retire(self, connection: Connection[LocationT, ChannelT]) -> None:
        """Stop using a failed channel for new calls. Its running calls continue."""
        with self._lock:
            if connection.is_retired or self.is_closed:
                return
            connection.is_retired = True
            self._active.pop(connection.location)
            self._retired.append(connection)

    def sweep(self, now: float) -> list[ChannelT]:
        """Remove the unused channels that have failed or were idle for too long. The caller closes them."""
        if now < self._sweep_at and not self._retired:
            return []
        with self._lock:
            active = self._active.values()
            idle = [each for each in active if not each.running_calls and now - each.idle_since > self._idle_s]
            for connection in idle:
                self._active.pop(connection.location)
            oldest = min((each.idle_since for each in active if not each.running_calls), default=now)
            self._sweep_at = oldest + self._idle_s
            ended = [each for each in self._retired if not each.running_calls]
            for connection in ended:
                self._retired.remove(connection)
            return [connection.channel for connection in (*idle, *ended)]

    def close(self) -> list[ChannelT]:
        """Remove all channels for good. The caller closes them."""
        with self._lock:
            self.is_closed = True
            channels = [connection.channel for connection in (*self._active.values(), *self._retired)]
            self._active.clear()
            self._retired.clear()
            return channels


def read_state(channel: Any, *, connects: bool = True) -> grpc.ChannelConnectivity:
    """Return the connectivity of either kind of channel. A closed one may raise a ValueError.

    The public way for a synchronous channel takes a thread, which delays its closing. A channel of a version of gRPC
    that lacks the private way counts as ready.
    """
    if isinstance(channel, grpc.aio.Channel):
        return channel.get_state(try_to_connect=connects)
    # Each interceptor adds a wrapper.
    while channel is not None and not hasattr(channel, "check_connectivity_state"):
        channel = getattr(channel, "_channel", None)
    return grpc.ChannelConnectivity.READY if channel is None else _STATES[channel.check_connectivity_state(connects)]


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
    make, arguments = (api.insecure_channel, ()) if credentials is None else (api.secure_channel, (credentials,))
    if api is grpc.aio:
        # A library such as Sentry has seen each call already, on the dummy channel.
        make = unwrap(make)
    return make(address, *arguments, options=all_options, compression=compression)


def make_balancer_pool(credentials: Credentials, api: ModuleType = grpc) -> ChannelPool[str, tuple[Any, Any]]:
    """Return a pool of channels to balancers, each with its stub, by address."""

    def connect(address: str) -> tuple[Any, Any]:
        channel = open_channel(api, address, credentials() if callable(credentials) else credentials)
        return channel, ServiceDiscoveryGrpcStub(channel)

    return ChannelPool(connect, idle_s=math.inf)
