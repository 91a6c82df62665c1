"""Passes a frontend's hand-outs on: to its load watch, and to the other frontends that share its port.

Without this, they would all send their clients to the same location. They also forward their clients' reports of
failed calls, so that all frontends eject the same members.

Each frontend has a Unix datagram socket, named by its number, in a directory that only its user can enter. Messages to
a frontend that is restarting are lost. That does no harm, because the members' load reports soon include the same
requests. A socket receives nothing once its file is removed, so each frontend checks its file and recreates it.
"""

from __future__ import annotations

import asyncio
import json
import logging
import math
import os
import socket
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias, TypedDict

from quaestor_actors.adapters.balancing.load_watch import LoadWatch
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.traffic import ClientReport
from quaestor_actors.core.location import Location

BATCH_INTERVAL_S = 0.1
"""For a frontend that is alone. The first hand-out after a pause passes at once."""
INTERVAL_PER_RECEIVER_S = 0.002
"""The interval grows with the number of other frontends, so that each gets messages at the same rate."""
MAX_BURST = 16
"""So many batches go to the others at once, so that simultaneous clients of two frontends get different locations."""

_LOCATIONS_PER_DATAGRAM = 100
"""They must fit into a socket's buffer."""
_MAX_DATAGRAM_BYTES = 65_536
_SOCKET_CHECK_INTERVAL_S = 1.0
_MAX_DATAGRAMS_PER_READ = 64
"""Then other tasks on the loop may run."""

log = logging.getLogger(__name__)

if TYPE_CHECKING:
    _HandOutsJson: TypeAlias = tuple[str, str, list[tuple[str, int, bool, int]]]
    """The scope, the service, and each location's host, port, use of TLS and count."""

    class _ReportJson(TypedDict):
        client: str
        service: tuple[str, str]
        places: list[tuple[str, int, bool, int, int, int]]
        """Each location's host, port and use of TLS, and the numbers of its ended, failed and running calls."""
        has_caller_errors: bool


class HandOutBatcher:
    """Brings hand-outs from gRPC's thread to the loop. Waking that for each would take longer than the answer."""

    def __init__(self, loop: LoopThread, load_watch: LoadWatch, exchange: HandOutExchange | None) -> None:
        self._loop, self._load_watch, self._exchange = loop, load_watch, exchange
        self._interval_s = BATCH_INTERVAL_S if exchange is None else INTERVAL_PER_RECEIVER_S * len(exchange.others)
        self._burst_s = 0.0 if exchange is None else self._interval_s * (MAX_BURST - 1)
        self._pending = deque[Location]()
        self._is_scheduled = False
        self._next_at = -math.inf
        self._timer: asyncio.TimerHandle | None = None

    def add(self, locations: Iterable[Location]) -> None:
        self._pending.extend(locations)
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.post(self._flush)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _flush(self) -> None:
        if self._timer is not None:
            return
        self._load_watch.record_demand()
        locations = [self._pending.popleft() for _ in range(len(self._pending))]
        now = self._loop.time()
        self._load_watch.record_hand_outs(locations)
        if self._exchange is not None:
            self._exchange.broadcast(locations)
        self._next_at = max(self._next_at, now - self._burst_s) + self._interval_s
        if self._next_at > now:
            self._timer = self._loop.call_later(self._next_at - now, self._end_pause)
        else:
            self._end_pause()

    def _end_pause(self) -> None:
        self._timer = None
        self._is_scheduled = False
        # A request may have seen the old value just now.
        if self._pending:
            self._is_scheduled = True
            self._flush()


class HandOutExchange:
    """The socket of frontend `number`, from 1 to `count`. Call all methods on the loop.

    In a list of hand-outs, a location occurs once for each. A received list is about one service.
    """

    def __init__(self, directory: Path, *, number: int, count: int) -> None:
        self._directory = directory
        self._name = f"frontend-{number}.sock"
        self.others = [f"frontend-{other}.sock" for other in range(1, count + 1) if other != number]
        self._socket: socket.socket | None = None
        self._directory_fd = -1
        self._timer: asyncio.TimerHandle | None = None
        self._has_warned = False

    def start(
        self, on_hand_outs: Callable[[Sequence[Location]], None], on_report: Callable[[ClientReport], None]
    ) -> None:
        self._on_hand_outs, self._on_report = on_hand_outs, on_report
        self._keep_socket()

    def broadcast(self, locations: Sequence[Location]) -> None:
        services: dict[tuple[str, str], Counter[Location]] = {}
        for location in locations:
            services.setdefault((location.scope, location.service_name), Counter())[location] += 1
        self._send(chain.from_iterable(map(_encode_hand_outs, services.values())))

    def forward_client_report(self, report: ClientReport) -> None:
        self._send(_encode_report(report))

    def close(self) -> None:
        """Leave the socket's file for the next process to replace."""
        if self._timer is not None:
            self._timer.cancel()
        self._close_socket()

    def _send(self, datagrams: Iterable[bytes]) -> None:
        if self._socket is None:
            return
        for datagram in datagrams:
            for other in self.others:
                try:
                    self._socket.sendto(datagram, self._short_path(other))
                except FileNotFoundError, ConnectionRefusedError, BlockingIOError:
                    # The other frontend is restarting, or too busy to read.
                    continue

    def _receive(self) -> None:
        for _ in range(_MAX_DATAGRAMS_PER_READ):
            if self._socket is None:
                return
            try:
                datagram = self._socket.recv(_MAX_DATAGRAM_BYTES)
            except BlockingIOError:
                return
            content: _ReportJson | _HandOutsJson = json.loads(datagram)
            if isinstance(content, dict):
                self._on_report(_decode_report(content))
            else:
                self._on_hand_outs(_decode_hand_outs(content))

    def _keep_socket(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_SOCKET_CHECK_INTERVAL_S, self._keep_socket)
        if self._socket is not None and self._is_reachable():
            return
        self._close_socket()
        try:
            self._open_socket()
        except OSError as error:
            if not self._has_warned:
                log.warning(
                    "cannot receive hand-outs of other frontends: no socket in %s: %s", self._directory, error.strerror
                )
            self._has_warned = True
        else:
            self._has_warned = False

    def _is_reachable(self) -> bool:
        try:
            # The file or its directory may have been replaced.
            return Path(self._short_path(self._name)).samefile(self._directory / self._name)
        except OSError:
            return False

    def _open_socket(self) -> None:
        self._directory_fd = os.open(self._directory, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        (self._directory / self._name).unlink(missing_ok=True)
        self._socket.bind(self._short_path(self._name))
        asyncio.get_running_loop().add_reader(self._socket, self._receive)

    def _close_socket(self) -> None:
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
            self._socket = None
        if self._directory_fd >= 0:
            os.close(self._directory_fd)
            self._directory_fd = -1

    def _short_path(self, name: str) -> str:
        # The path of a socket has a low limit.
        return f"/proc/self/fd/{self._directory_fd}/{name}"


def _encode_hand_outs(hand_outs: Counter[Location]) -> Iterator[bytes]:
    first = next(iter(hand_outs))
    places = [(each.host_name, each.port, each.use_tls, times) for each, times in hand_outs.items()]
    for start in range(0, len(places), _LOCATIONS_PER_DATAGRAM):
        content: _HandOutsJson = first.scope, first.service_name, places[start : start + _LOCATIONS_PER_DATAGRAM]
        yield json.dumps(content, separators=(",", ":")).encode()


def _decode_hand_outs(content: _HandOutsJson) -> tuple[Location, ...]:
    scope, service_name, places = content
    locations: list[Location] = []
    for host_name, port, use_tls, times in places:
        location = Location(scope=scope, service_name=service_name, host_name=host_name, port=port, use_tls=use_tls)
        locations += [location] * times
    return tuple(locations)


def _encode_report(report: ClientReport) -> Iterator[bytes]:
    """Give each part a client name of its own, because the receiver replaces an earlier report with the same name."""
    ended, running = report.ended_calls, report.running_calls
    places = [
        (each.host_name, each.port, each.use_tls, *ended.get(each, CallCounts()), running.get(each, 0))
        for each in {**ended, **running}
    ]
    for start in range(0, max(1, len(places)), _LOCATIONS_PER_DATAGRAM):
        content: _ReportJson = {
            "client": f"{report.client} {start}",
            "service": report.service,
            "places": places[start : start + _LOCATIONS_PER_DATAGRAM],
            "has_caller_errors": report.has_caller_errors,
        }
        yield json.dumps(content, separators=(",", ":")).encode()


def _decode_report(content: _ReportJson) -> ClientReport:
    scope, service_name = content["service"]
    calls: dict[Location, CallCounts] = {}
    running: dict[Location, int] = {}
    for host_name, port, use_tls, ended, failed, count in content["places"]:
        location = Location(scope=scope, service_name=service_name, host_name=host_name, port=port, use_tls=use_tls)
        calls[location], running[location] = CallCounts(ended, failed), count
    return ClientReport(content["client"], (scope, service_name), calls, running, content["has_caller_errors"])
