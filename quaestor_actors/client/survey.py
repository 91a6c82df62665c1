"""Finds out whether a balancer that is cut off from the members should be left for another.

Such a balancer cannot know: the members may be down, and then every other does as badly. So the client compares what
they offer, for as long as one of them says that it is cut off.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Iterable
from functools import partial
from typing import Any

import grpc

from quaestor_actors.client.connections import ChannelPool, Connection
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest, PollServiceResponse
from quaestor_actors.util.tracing import bypass_interceptors

INTERVAL_S = 0.9
"""Just under two ticks of a stream."""


class Survey:
    """Of one service's balancers. Thread-safe."""

    def __init__(self, request: PollServiceRequest, connections: ChannelPool[str, Any], *, timeout_s: float) -> None:
        self._request, self._connections, self._timeout_s = request, connections, timeout_s
        self._lock = threading.Lock()
        self._answers: dict[str, PollServiceResponse] = {}
        self._calls: dict[str, Any] = {}
        """gRPC cancels a call that is dropped."""
        self._asked_at = -math.inf
        self.passed_over: frozenset[str] = frozenset()

    def refresh(self, addresses: Iterable[str], *, is_cut_off: bool, now: float) -> None:
        """Ask again in the background, if it is time. `is_cut_off` is what the caller's present balancer says."""
        if not (is_cut_off or self.passed_over) or now < self._asked_at + INTERVAL_S:
            return
        with self._lock:
            # Otherwise the last answer of a balancer that is no longer listed would count for good.
            addresses = {*addresses, *self._answers}
        if len(addresses) == 1:
            return
        self._asked_at = now
        for address in addresses:
            if address not in self._calls or self._calls[address].done():
                connection = self._connections.acquire(address)
                with bypass_interceptors():
                    call = connection.channel[1].PollService.future(self._request, timeout=self._timeout_s)
                self._calls[address] = call
                call.add_done_callback(partial(self._record, connection, now))

    def _record(self, connection: Connection[str, Any], asked_at: float, call: Any) -> None:
        self._connections.release(connection, asked_at)
        with self._lock:
            if call.code() is grpc.StatusCode.OK:
                self._answers[connection.location] = call.result()
            else:
                self._answers.pop(connection.location, None)
            answers = self._answers.items()
            most = max((len(each.members) for _, each in answers), default=0)
            self.passed_over = frozenset(at for at, each in answers if each.is_cut_off and len(each.members) < most)
