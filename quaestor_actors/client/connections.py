"""The pool of open channels to locations and balancers.

It opens channels. Its callers close them, because closing an asyncio channel needs a coroutine.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import Generic, TypeVar

import grpc

from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

C = TypeVar("C")
L = TypeVar("L", bound=Hashable)

CHANNEL_OPTIONS = (
    # Balancers and locations are in the same network; the environment's proxy is for other traffic.
    ("grpc.enable_http_proxy", 0),
    # A new channel does not inherit the reconnect pause of the old one.
    ("grpc.use_local_subchannel_pool", 1),
    # Reconnect within a second after a server has come back. gRPC's default is up to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
)


@dataclass(slots=True, eq=False)
class PooledChannel(Generic[L, C]):
    """A channel with its location and the number of calls that use it. Only `Connections` changes it."""

    location: L
    channel: C
    calls: int = 0
    idle_since: float = 0.0
    is_retired: bool = False


class Connections(Generic[L, C]):
    """Keeps channels open for further calls. Thread-safe."""

    def __init__(self, connect: Callable[[L], C], *, idle_s: float) -> None:
        """Start without channels.

        Args:
            connect: Makes a channel; must not block.
            idle_s: A channel that no call has used for this long should be closed.
        """
        self._connect = connect
        self._idle_s = idle_s
        # Reentrant: a garbage-collected call gives its connection back, perhaps on the thread that holds the lock.
        self._lock = threading.RLock()
        self._current: dict[L, PooledChannel[L, C]] = {}
        self._retired: list[PooledChannel[L, C]] = []
        self._idle_at = -math.inf
        """No channel has been idle for too long before this time."""
        self.is_closed = False

    def take(self, location: L) -> PooledChannel[L, C]:
        """Return a connection for one call. The caller must give it back.

        Raises:
            ValueError: The pool is closed; the message is that of a closed gRPC channel.
        """
        with self._lock:
            if self.is_closed:
                raise ValueError("Cannot invoke RPC on closed channel!")
            connection = self._current.get(location)
            if connection is None:
                connection = PooledChannel(location, self._connect(location))
                self._current[location] = connection
            connection.calls += 1
            return connection

    def give_back(self, connection: PooledChannel[L, C], now: float) -> None:
        """Release the connection of a call that has ended."""
        with self._lock:
            connection.calls -= 1
            connection.idle_since = now

    def retire(self, connection: PooledChannel[L, C]) -> None:
        """Start no more calls on a connection that failed; its running calls go on."""
        with self._lock:
            if connection.is_retired or self.is_closed:
                return
            connection.is_retired = True
            self._current.pop(connection.location)
            self._retired.append(connection)

    def take_unused(self, now: float) -> list[C]:
        """Remove and return the channels to close: those without calls that have failed or were idle for too long."""
        if now < self._idle_at and not self._retired:
            return []
        with self._lock:
            idle = [one for one in self._current.values() if not one.calls and now - one.idle_since > self._idle_s]
            for connection in idle:
                self._current.pop(connection.location)
            oldest = min((one.idle_since for one in self._current.values() if not one.calls), default=now)
            self._idle_at = oldest + self._idle_s
            ended = [one for one in self._retired if not one.calls]
            for connection in ended:
                self._retired.remove(connection)
            return [connection.channel for connection in (*idle, *ended)]

    def take_all(self) -> list[C]:
        """Remove and return all channels, and close the pool."""
        with self._lock:
            self.is_closed = True
            channels = [connection.channel for connection in (*self._current.values(), *self._retired)]
            self._current.clear()
            self._retired.clear()
            return channels


def make_balancer_connections(
    credentials: grpc.ChannelCredentials | None,
) -> Connections[str, tuple[grpc.Channel, ServiceDiscoveryGrpcStub]]:
    """Return a pool of synchronous channels to balancers, each with its stub, by address."""

    def connect(address: str) -> tuple[grpc.Channel, ServiceDiscoveryGrpcStub]:
        if credentials is None:
            channel = grpc.insecure_channel(address, options=CHANNEL_OPTIONS)
        else:
            channel = grpc.secure_channel(address, credentials, options=CHANNEL_OPTIONS)
        return channel, ServiceDiscoveryGrpcStub(channel)

    return Connections(connect, idle_s=math.inf)
