"""Takes a slot for each call from the queue of a service, over one `TakeSlots` stream.

All clients try the balancers in the same order, so they meet at the first that answers. A new stream begins with the
calls that wait or run, so these keep their places and their slots at another balancer. While none answers, the waiting
calls get the members that this host's calls leave free, and after a while any member.
"""

from __future__ import annotations

import asyncio
import math
import threading
import time
from collections.abc import Collection
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from queue import SimpleQueue
from typing import Any, Protocol

import grpc

from quaestor_actors.client.choice import Member, Picker
from quaestor_actors.client.connections import ChannelPool, Connection, read_state
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest, SlotResponse
from quaestor_actors.util.tracing import bypass_interceptors

TICK_S = 0.2
"""The seconds between two pings while calls wait. Times are counted in ticks, so a pause of this process is none."""
SLOW_PING_S = 0.8
"""The seconds after which a ping is due while calls only run."""
SILENT_TICKS = 2
"""The ticks after an unanswered ping from which calls no longer wait for the balancer."""
IDLE_TICKS = 50
"""The ticks without a call after which the stream and the thread end."""
MAX_OUTAGE_WAIT_S = 3.0
"""The seconds for which a call waits for a free member while no balancer answers, at most a quarter of its timeout.

A balancer is usually back by then. Without a limit, the process that frees a slot would always be the one to take it.
"""
RETRY_S = 0.5
REFUSED_RETRY_S = 5.0
"""The seconds before a balancer is tried again that runs, but has refused the stream. It may lack the queue."""

_MAX_MS = 2**32 - 1


class BalancerAccess(Protocol):
    """What all services of one `Balancers` object share."""

    addresses: tuple[str, ...]
    scope: str
    timeout_s: float
    connections: ChannelPool[str, Any]
    closed: threading.Event
    loop: asyncio.AbstractEventLoop | None


@dataclass(slots=True, eq=False)
class Ticket:
    """A call's place in the queue, and then its slot."""

    number: int
    began_at: float
    deadline: float
    avoided: Collection[ServiceLocation]
    answered: Future[None] = field(default_factory=Future)
    member: Member | None = None
    """Where the call has its slot. The picker counts it from then on."""
    refusal: str = ""


@dataclass(slots=True, eq=False)
class _Stream:
    connection: Connection[str, Any]
    outbox: SimpleQueue[SlotRequest | None]
    call: Any
    silent_ticks: int = 0
    """The ticks since a ping after which nothing has come."""


class Slots:
    """The tickets of one service's calls. Thread-safe, by the lock of its watch. The first call starts its threads."""

    def __init__(self, service: str, picker: Picker, lock: threading.RLock, balancers: BalancerAccess) -> None:
        self._service = service
        self._picker = picker
        self._lock = lock
        self._balancers = balancers
        self._numbers = count(1)
        self.tickets: dict[int, Ticket] = {}
        self._stream: _Stream | None = None
        self._retry_at: dict[str, float] = {}
        """The balancers that have failed."""
        self._unanswered_since = math.inf
        self._is_ticking = False
        self._pinged_at = -math.inf
        self._idle_ticks = 0

    def enter(self, *, began_at: float, deadline: float, avoided: Collection[ServiceLocation]) -> Ticket:
        """Ask for a slot. `leave` must follow."""
        with self._lock:
            ticket = Ticket(next(self._numbers), began_at, deadline, avoided)
            ticket.answered.set_running_or_notify_cancel()
            self.tickets[ticket.number], self._idle_ticks = ticket, 0
            self._send(self._describe(ticket))
            if not self._is_ticking:
                self._is_ticking = True
                threading.Thread(target=self._run, name=f"slots {self._service}", daemon=True).start()
                self._follow_first_balancer(is_resumed=False)
            self._choose_without_balancer()
            return ticket

    def leave(self, ticket: Ticket, end: SlotRequest.End.ValueType) -> None:
        """End a call's wait, or free its slot."""
        with self._lock:
            del self.tickets[ticket.number]
            self._send(SlotRequest(call=ticket.number, end=end))
            self._choose_without_balancer()

    def _run(self) -> None:
        """Tick where the calls run. So if their event loop hangs, the pings stop, and the balancer frees the slots."""
        ticked, closed = threading.Event(), self._balancers.closed

        def tick() -> None:
            # The error of a pool that has just been closed.
            with self._lock, suppress(ValueError):
                self._tick()
            ticked.set()

        while not closed.wait(TICK_S):
            if (loop := self._balancers.loop) is None:
                tick()
            else:
                try:
                    loop.call_soon_threadsafe(tick)
                except RuntimeError:
                    # The loop is closed.
                    break
            while not ticked.wait(TICK_S) and not closed.is_set():
                pass
            ticked.clear()
            with self._lock:
                if self._idle_ticks > IDLE_TICKS:
                    self._stop()
                    return
        with self._lock:
            self._stop()

    def _stop(self) -> None:
        self._is_ticking, self._unanswered_since = False, math.inf
        self._close_stream()
        for ticket in self._waiting():
            ticket.answered.set_result(None)

    def _tick(self) -> None:
        self._idle_ticks = 0 if self.tickets else self._idle_ticks + 1
        if (stream := self._stream) is not None:
            if stream.silent_ticks * TICK_S > self._balancers.timeout_s:
                self._give_up(stream, RETRY_S)
            elif stream.silent_ticks:
                stream.silent_ticks += 1
            elif self._waiting() or (self.tickets and time.monotonic() >= self._pinged_at + SLOW_PING_S):
                stream.silent_ticks, self._pinged_at = 1, time.monotonic()
                self._send(SlotRequest())
        self._follow_first_balancer()
        self._choose_without_balancer()

    def _follow_first_balancer(self, *, is_resumed: bool = True) -> None:
        """Open a stream to the first balancer that has not failed, or is back, unless it is the current one."""
        pool, now = self._balancers.connections, time.monotonic()
        for address in (*self._picker.queue_balancers, *sorted(self._balancers.addresses)):
            if self._stream is not None and self._stream.connection.location == address:
                return
            connection = pool.acquire(address)
            if address not in self._retry_at or (
                read_state(connection.channel[0]) is grpc.ChannelConnectivity.READY and now >= self._retry_at[address]
            ):
                self._open_stream(connection, is_resumed=is_resumed)
                return
            pool.release(connection, now)

    def _open_stream(self, connection: Connection[str, Any], *, is_resumed: bool) -> None:
        self._close_stream()
        outbox = SimpleQueue[SlotRequest | None]()
        with bypass_interceptors():
            call = connection.channel[1].TakeSlots(iter(outbox.get, None))
        stream = self._stream = _Stream(connection, outbox, call)
        self._send(SlotRequest(scope=self._balancers.scope, service_name=self._service, is_resumed=is_resumed))
        # Those that run come first, so that their slots are not given away.
        for ticket in sorted(self.tickets.values(), key=lambda each: (each.member is None, each.began_at)):
            self._send(self._describe(ticket))
        threading.Thread(target=self._read, args=(stream,), name=f"slots {self._service}", daemon=True).start()

    def _read(self, stream: _Stream) -> None:
        with suppress(grpc.RpcError):
            for response in stream.call:
                self._handle(stream, response)
        with self._lock, suppress(ValueError):
            if stream is self._stream:
                is_gone = stream.call.code() in {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED}
                self._give_up(stream, RETRY_S if is_gone else REFUSED_RETRY_S)
                self._follow_first_balancer()
                self._choose_without_balancer()

    def _handle(self, stream: _Stream, response: SlotResponse) -> None:
        with self._lock:
            stream.silent_ticks, self._unanswered_since = 0, math.inf
            ticket = self.tickets.get(response.call)
            if stream is self._stream and ticket is not None and not ticket.answered.done():
                if response.address:
                    host, _, port = response.address.rpartition(":")
                    ticket.member = self._picker.start(ServiceLocation(self._service, host.strip("[]"), int(port)))
                ticket.refusal = response.refusal
                ticket.answered.set_result(None)

    def _give_up(self, stream: _Stream, retry_s: float) -> None:
        self._retry_at[stream.connection.location] = time.monotonic() + retry_s
        # The connection to a balancer that hangs stays ready.
        self._balancers.connections.retire(stream.connection)
        self._close_stream()

    def _close_stream(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.outbox.put(None)
            stream.call.cancel()
            self._balancers.connections.release(stream.connection, time.monotonic())

    def _choose_without_balancer(self) -> None:
        if self._stream is not None and self._stream.silent_ticks <= SILENT_TICKS:
            return
        picker, now = self._picker, time.monotonic()
        self._unanswered_since = min(self._unanswered_since, now)
        is_full = False
        for ticket in sorted(self._waiting(), key=lambda each: each.began_at):
            patience_s = min(MAX_OUTAGE_WAIT_S, (ticket.deadline - ticket.began_at) / 4) if picker.has_queue else 0
            is_overdue = now >= max(self._unanswered_since, ticket.began_at) + patience_s
            member = None if is_full else picker.find_free(avoided=ticket.avoided)
            is_full = is_full or (member is None and not ticket.avoided)
            if member is None and is_overdue and picker.members:
                member = picker.choose(affinity=None, avoided=ticket.avoided)
            if member is not None:
                ticket.member = picker.start(member.location)
                self._send(self._describe(ticket))
                ticket.answered.set_result(None)

    def _waiting(self) -> list[Ticket]:
        return [each for each in list(self.tickets.values()) if not each.answered.done()]

    def _describe(self, ticket: Ticket) -> SlotRequest:
        timeout_ms = (ticket.deadline - ticket.began_at) * 1000
        return SlotRequest(
            call=ticket.number,
            timeout_ms=math.ceil(timeout_ms) if timeout_ms < _MAX_MS else 0,
            waited_ms=min(int((time.monotonic() - ticket.began_at) * 1000), _MAX_MS),
            avoid=[each.address for each in ticket.avoided],
            runs_at="" if ticket.member is None else ticket.member.location.address,
        )

    def _send(self, request: SlotRequest) -> None:
        if self._stream is not None:
            self._stream.outbox.put(request)
