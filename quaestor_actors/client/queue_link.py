"""Keeps a `TakeSlots` stream open to the balancer that has a service's queue, for as long as there are calls.

All clients try the balancers in the same order, so they meet at the first that answers, unless survey.py passes it
over. A new stream begins with the calls that wait or run, so these keep their places and slots at another balancer.
"""

from __future__ import annotations

import asyncio
import math
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from operator import attrgetter
from typing import Any, Protocol

import grpc

from quaestor_actors.client.choice import Picker
from quaestor_actors.client.connections import ChannelPool, Connection, read_state
from quaestor_actors.client.errors import SetUpError
from quaestor_actors.client.retries import REDISCOVERY_DELAY_S
from quaestor_actors.client.slot_messages import describe_client
from quaestor_actors.client.slot_stream import SlotStream
from quaestor_actors.client.survey import Survey
from quaestor_actors.client.waiting import Timers, get_timers
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest, SlotResponse

TICK_S = 0.5
"""A stream that has been quiet for a whole tick gets a ping. So a pause of this process does not count as silence."""
OUTAGE_S = 3.0
"""How long a balancer is left alone that hangs or lacks the queue. A restarted one is usually back by then."""
SOON_S = 0.002
MAX_UNHEARD_RESULTS = 10_000
"""Of the calls that end while no balancer answers. The next one counts them."""

_Loop = asyncio.AbstractEventLoop | Timers


class BalancerAccess(Protocol):
    """What all services of one `Balancers` object share."""

    addresses: tuple[str, ...]
    scope: str
    timeout_s: float
    connections: ChannelPool[str, Any]
    closed: threading.Event
    loop: asyncio.AbstractEventLoop | None


class Calls(Protocol):
    """What a link needs of `slots.Slots`. It holds their lock when it calls these."""

    service: str
    picker: Picker
    lock: threading.RLock

    def count_calls(self) -> tuple[int, int]:
        """Return how many wait, and how many have a slot."""

    def find_patience_s(self) -> float:
        """Return how long the most hurried of the waiting calls can do without a balancer."""

    def describe_calls(self) -> Iterable[SlotRequest]: ...

    def on_response(self, response: SlotResponse) -> None: ...

    def on_stream_closed(self) -> None: ...

    def choose_without_balancer(self) -> None: ...


@dataclass(slots=True, eq=False)
class _Stream:
    """The stream to one balancer. Its times are sums of ticks."""

    connection: Connection[str, Any]
    wire: SlotStream
    unsent_s: float = 0.0
    """Since the last request."""
    unheard_s: float = 0.0
    """Since the last response."""
    unanswered_s: float | None = -TICK_S
    """Since a ping after which nothing has come. The first request is one, and falls between two ticks."""
    has_answered: bool = False
    is_silent: bool = False
    pong: SlotResponse | None = None
    """The balancer's latest word about itself. One of 0.4.0 sends none."""


class QueueLink:
    """It ticks on the event loop of its calls, if they have one. So if that hangs, the pings stop."""

    def __init__(self, calls: Calls, survey: Survey, balancers: BalancerAccess) -> None:
        self._calls, self._survey, self._balancers = calls, survey, balancers
        self.outage_since = math.inf
        """Since when no balancer has answered."""
        self._stream: _Stream | None = None
        self._unheard = deque[SlotRequest](maxlen=MAX_UNHEARD_RESULTS)
        self._retry_at: dict[str, float] = {}
        """The balancers that have failed."""
        self._loop: _Loop | None = None
        """The one on which a tick is due."""
        self._ticks = 0
        """The number of that tick. Earlier ones are void."""
        self._pid: int | None = None

    def check_process(self) -> None:
        if self._pid not in {None, os.getpid()}:
            raise SetUpError("this process was forked from one that uses the channel; make no call before the fork")

    def start(self, *, is_resumed: bool = False) -> None:
        """Open a stream soon, unless the link ticks already. With `is_resumed`, a call comes from another client."""
        if self._loop is not (loop := self._balancers.loop or get_timers()):
            # Not on this thread, where a signal's handler could leave the stream half open.
            self._post(partial(self._go_on, is_resumed=is_resumed), loop=loop)
            self._loop, self._pid = loop, os.getpid()

    def send(self, request: SlotRequest) -> None:
        if (stream := self._stream) is not None:
            stream.unsent_s = 0.0
            stream.wire.send(request)

    def send_soon(self, request: SlotRequest) -> None:
        """Leave the CPU to the member for a moment. The request goes at the latest with the next one."""
        if (stream := self._stream) is not None:
            stream.unsent_s = 0.0
            stream.wire.put(request)
            self._post(stream.wire.flush, after_s=SOON_S)

    def keep_for_next(self, result: SlotRequest) -> None:
        """Have the next balancer count a call, unless the present one answers again."""
        self._unheard.append(result)

    def finish(self, timeout_s: float) -> None:
        """Let the balancer hear how the last calls have ended, before `stop`. The caller must not hold the lock."""
        if (stream := self._stream) is not None:
            stream.wire.finish(timeout_s)

    def stop(self) -> None:
        self._close()
        self._loop, self._pid = None, None

    # What the balancer has said

    @property
    def is_heard(self) -> bool:
        return (stream := self._stream) is not None and stream.has_answered and not stream.is_silent

    @property
    def was_just_heard(self) -> bool:
        """Whether the balancer has sent something since the last tick."""
        return (stream := self._stream) is not None and not stream.unheard_s

    @property
    def knows_receipts(self) -> bool:
        """Whether the balancer takes receipts, learns how calls end, and tells the members of their queue.

        One of 0.4.0 does none of that.
        """
        return (stream := self._stream) is not None and stream.pong is not None

    @property
    def obstacle(self) -> str:
        """Why the balancer expects no member."""
        return "" if (stream := self._stream) is None or stream.pong is None else stream.pong.obstacle

    def _on_response(self, wire: SlotStream, response: SlotResponse) -> None:
        with self._calls.lock:
            if (stream := self._stream) is None or stream.wire is not wire:
                return
            stream.unheard_s, stream.unanswered_s = 0.0, None
            if response.takes_receipts:
                stream.pong = response
            if stream.is_silent:
                # The balancer has read these late, and takes them for younger than they are.
                for request in filter(attrgetter("runs_at"), self._calls.describe_calls()):
                    self.send(request)
            if not self.is_heard:
                stream.has_answered, stream.is_silent, self.outage_since = True, False, math.inf
                self._retry_at.pop(stream.connection.location, None)
                self._unheard.clear()
            if response.wants_ping:
                self._post(self._ping)
            self._calls.on_response(response)

    def _on_end(self, wire: SlotStream, code: grpc.StatusCode) -> None:
        with self._calls.lock:
            if (stream := self._stream) is None or stream.wire is not wire:
                return
            is_gone = code in {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED}
            # A balancer that has answered may only have taken this client for hung.
            if not (is_gone and stream.has_answered):
                retry_s = REDISCOVERY_DELAY_S if is_gone else OUTAGE_S
                self._retry_at[stream.connection.location] = time.monotonic() + retry_s
            self._close()
            self._post(self._go_on)

    # Which balancer

    def _follow_first_balancer(self, *, is_resumed: bool) -> None:
        """Open a stream to the first balancer that has not failed, or is back, unless it is the current one.

        A silent stream stays until there is another, because its balancer may only be late.
        """
        pool, stream, now = self._balancers.connections, self._stream, time.monotonic()
        addresses = *self._calls.picker.queue_balancers, *sorted(self._balancers.addresses)
        self._survey.refresh(addresses, is_cut_off=bool(stream and stream.pong and stream.pong.is_cut_off), now=now)
        for address in sorted(addresses, key=self._survey.passed_over.__contains__):
            if stream is not None and stream.connection.location == address and not stream.is_silent:
                return
            connection = pool.acquire(address)
            if address not in self._retry_at or (
                read_state(connection.channel[0]) is grpc.ChannelConnectivity.READY and now >= self._retry_at[address]
            ):
                self._open(connection, is_resumed=is_resumed)
                return
            pool.release(connection, now)

    def _open(self, connection: Connection[str, Any], *, is_resumed: bool) -> None:
        self._close(is_moving=True)
        self._stream = _Stream(connection, SlotStream(connection.channel, self._on_response, self._on_end))
        first = describe_client(self._balancers.scope, self._calls.service, is_resumed=is_resumed)
        for request in first, *self._calls.describe_calls(), *self._unheard:
            self.send(request)

    def _close(self, *, is_moving: bool = False) -> None:
        stream, self._stream = self._stream, None
        if stream is None:
            return
        if is_moving:
            stream.wire.send(SlotRequest(is_moving=True))
            # The cancellation would overtake that message.
            self._post(stream.wire.cancel, after_s=TICK_S)
        else:
            stream.wire.cancel()
        self._balancers.connections.release(stream.connection, time.monotonic())
        self._calls.on_stream_closed()

    # Time

    def _tick(self, number: int, passed_s: float) -> None:
        if number != self._ticks:
            return
        if (stream := self._stream) is not None:
            stream.unsent_s += passed_s
            stream.unheard_s += passed_s
            if stream.unanswered_s is not None:
                stream.unanswered_s += passed_s
                if stream.unanswered_s >= self._balancers.timeout_s and not stream.is_silent:
                    stream.is_silent, self._retry_at[stream.connection.location] = True, time.monotonic() + OUTAGE_S
                    # The connection to a balancer that hangs stays ready.
                    self._balancers.connections.retire(stream.connection)
            elif self._needs_ping(stream):
                stream.unanswered_s = 0.0
                self._ping()
        self._go_on()

    def _needs_ping(self, stream: _Stream) -> bool:
        """A ping keeps the slots, and shows a balancer that hangs before the waiting calls have lost much time."""
        waiting, with_slots = self._calls.count_calls()
        if (with_slots or (waiting and not self.knows_receipts)) and stream.unsent_s > TICK_S:
            return True
        return stream.unheard_s > TICK_S and stream.unheard_s > self._calls.find_patience_s()

    def _ping(self) -> None:
        self.send(SlotRequest())

    def _go_on(self, *, is_resumed: bool = True) -> None:
        """While there are calls or uncounted results, follow the right balancer or do without, and plan a tick."""
        self._ticks += 1
        if not (any(self._calls.count_calls()) or self._unheard) or self._balancers.closed.is_set():
            self._loop, self.outage_since = None, math.inf
            return
        self._loop = self._balancers.loop or get_timers()
        self._follow_first_balancer(is_resumed=is_resumed)
        if self._stream is None or self._stream.is_silent:
            self.outage_since = min(self.outage_since, time.monotonic())
        self._calls.picker.keep_claims(time.monotonic())
        self._calls.choose_without_balancer()
        tick_s = min(TICK_S, self._balancers.timeout_s / 2) if math.isinf(self.outage_since) else REDISCOVERY_DELAY_S
        self._post(partial(self._tick, self._ticks, tick_s), after_s=tick_s)

    def _post(self, step: Callable[[], None], *, after_s: float = 0.0, loop: _Loop | None = None) -> None:
        if (loop := loop or self._loop) is not None:
            # The error of a closed loop.
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(loop.call_later, after_s, self._run, step)

    def _run(self, step: Callable[[], None]) -> None:
        with self._calls.lock:
            try:
                step()
            except ValueError:
                # The error of connections that have just been closed.
                if not self._balancers.closed.is_set():
                    raise
