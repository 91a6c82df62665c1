"""Listens for a gateway's callers, sends each request on its way, and hands the port over at the end."""

from __future__ import annotations

import asyncio
import hmac
import logging
import os
import signal
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import asdict
from pathlib import Path

import grpc
from aiohttp import web
from aiohttp.http import HttpProcessingError

from quaestor_actors.adapters.connections.tls import load_channel_credentials
from quaestor_actors.adapters.health.plain_probes import check_tcp_connect
from quaestor_actors.adapters.machine.systemd import SystemdNotifier
from quaestor_actors.adapters.members.membership import MEMBER_TAG_VARIABLE
from quaestor_actors.adapters.records.cookie_file import read_cookie_in_use
from quaestor_actors.adapters.records.runtime_directory import find_runtime_directory
from quaestor_actors.client.errors import BalancersUnavailableError
from quaestor_actors.client.lending import Lender
from quaestor_actors.client.service_watch import Watches, WatchState
from quaestor_actors.core.gateway import GatewaySpec, Sign, describe_drain, describe_gateway
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.member.state import Health
from quaestor_actors.errors import OperationError
from quaestor_actors.gateway.connections import Connections
from quaestor_actors.gateway.cors import Promises
from quaestor_actors.gateway.exchange import Exchange, Shared
from quaestor_actors.gateway.free_requests import FreeRequests
from quaestor_actors.gateway.front_door import HEALTH_PATH, FrontDoor
from quaestor_actors.gateway.headers import name_caller
from quaestor_actors.gateway.queued_call import QueuedCall
from quaestor_actors.gateway.signs import Signs
from quaestor_actors.gateway.spool import Room
from quaestor_actors.util.ports import resolve_addresses
from quaestor_actors.worker.shared_port import route_to_successor

BACKLOG = 1_024
BALANCER_TIMEOUT_S = 1.0
STATUS_INTERVAL_S = 1.0
OUTAGE_S = 5.0
"""A gateway that ends waits so long for its queue to move to another host."""
HAND_OVER_S = 0.2
"""Within so long, the connections are accepted that the kernel has given to this process."""
LAST_REQUESTS_S = 2.0
"""At the end, open connections may bring one more request for so long. Its answer tells their callers to reconnect."""

log = logging.getLogger(__name__)


class Gateway:
    def __init__(self, spec: GatewaySpec, lender: Lender) -> None:
        directory = find_runtime_directory(os.environ.get(MEMBER_TAG_VARIABLE, ""))
        self._spec, self._lender, self.is_ending = spec, lender, asyncio.Event()
        self._caller_key = b"" if spec.caller_header is None else _derive_caller_key(directory)
        self._door, self._free = FrontDoor(lender.watch, spec.balancer, directory), FreeRequests(spec, lender.watch)
        self.connections: Connections = Connections(self._handle, lambda: self._shared.room.files)
        signs = Signs()
        room = Room(spec.max_spool_bytes, self.connections.has_room, lambda: signs.record(Sign.NO_ROOM))
        self._shared = Shared(spec, room, Promises(), signs, lambda: self.is_ending.is_set() or self._door.is_drained)
        self._running: dict[asyncio.Task[web.StreamResponse], Exchange] = {}
        self._calls: set[QueuedCall] = set()

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """This is cancelled when the caller leaves. A member may work on all the same, so another task follows it."""
        if request.rel_url.raw_path == HEALTH_PATH:
            return self._door.answer(request)
        exchange = Exchange(request, name_caller(request, self._spec.caller_header, self._caller_key), self._shared)
        self._running[task := asyncio.create_task(self._run(exchange))] = exchange
        task.add_done_callback(self._running.pop)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            exchange.leave()
            raise

    async def _run(self, exchange: Exchange) -> web.StreamResponse:
        with closing(exchange):
            if exchange.has_caller and self._free.covers(exchange):
                await self._free.answer(exchange)
            elif exchange.has_caller:
                self._calls.add(call := QueuedCall(exchange, self._lender))
                try:
                    await call.run(has_room=self.connections.has_room())
                finally:
                    self._calls.remove(call)
            return await exchange.finish()

    async def report(self) -> None:
        """Keep the list of members current, for a time without balancers, and tell the supervisor how things stand."""
        notifier, watch = SystemdNotifier(os.environ), self._lender.watch
        told = logged = usual = describe_gateway(self._spec)
        notifier.notify_ready(told)
        while not self.is_ending.is_set():
            watch.keep_active(time.monotonic())
            await self._door.refresh()
            status = str(BalancersUnavailableError(watch.failures)) if watch.state is WatchState.FAILING else usual
            if status != logged:
                log.warning("%s", logged := status)
            status = self._describe() if status == usual else status
            if status != told and notifier.notify_status(status):
                told = status
            notifier.ping_watchdog()
            with suppress(TimeoutError):
                await asyncio.wait_for(self.is_ending.wait(), STATUS_INTERVAL_S)

    def _describe(self) -> str:
        began_at = (each.began_at for each in self._running.values() if each.has_caller)
        drain = describe_drain(self._door.count_awaited(began_at)) if self._door.is_drained else ""
        return describe_gateway(self._spec, drain, *self._shared.signs.list_recent())

    async def finish(self) -> None:
        """Without a successor, the cluster may be stopping. Requests would then wait in vain, so they are refused.

        A drained host has left the members to the others, so its requests wait for as long as they have a queue.
        """
        while self._running:
            successor = await check_tcp_connect(self._spec.host, self._spec.port, timeout_s=BALANCER_TIMEOUT_S)
            has_queue = time.monotonic() < self._lender.watch.slots.link.outage_since + OUTAGE_S
            if successor.health is Health.UNREACHABLE and not (self._door.is_drained and has_queue):
                for call in self._calls:
                    call.stop_waiting()
            if self._running:
                await asyncio.wait(self._running, timeout=STATUS_INTERVAL_S)


async def serve(spec: GatewaySpec) -> None:
    """Raise `OperationError` if the address or a certificate cannot be used."""
    tls = None if spec.balancer_tls is None else _follow_files(spec.balancer_tls)
    logging.getLogger("aiohttp.server").addFilter(_shorten_bad_request)
    with closing(Watches((spec.balancer,), credentials=tls, timeout_s=BALANCER_TIMEOUT_S, scope=spec.scope)) as watches:
        gateway = Gateway(spec, Lender(spec.service, watches))
        server = gateway.connections
        listener = await _listen(server, spec)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, gateway.is_ending.set)
        await gateway.report()

        route_to_successor(spec.port)
        await asyncio.sleep(HAND_OVER_S)
        listener.close()
        if server.connections:
            await asyncio.sleep(LAST_REQUESTS_S)
        await gateway.finish()
        await server.shutdown(LAST_REQUESTS_S)


def _derive_caller_key(directory: Path | None) -> bytes:
    """It follows from the cluster's cookie, so a successor and the gateways of other hosts have the same."""
    if directory is not None:
        try:
            return hmac.digest(read_cookie_in_use(directory), b"quaestor caller names", "sha256")
        except OperationError as error:
            log.warning("the next gateway will give the callers other names: %s", error)
    return os.urandom(32)


def _follow_files(tls: ClientTls) -> Callable[[], grpc.ChannelCredentials]:
    """Return a function that gives the credentials of the files as they were last usable."""
    credentials = load_channel_credentials(**asdict(tls))

    def reload() -> grpc.ChannelCredentials:
        nonlocal credentials
        try:
            credentials = load_channel_credentials(**asdict(tls))
        except OperationError as error:
            log.warning("the previous certificates stay in use: %s", error)
        return credentials

    return reload


async def _listen(server: Connections, spec: GatewaySpec) -> asyncio.Server:
    try:
        hosts = [host for _, host in resolve_addresses(spec.host)]
        # A successor shares the port. The cluster has made sure that no other program does.
        loop = asyncio.get_running_loop()
        return await loop.create_server(server.make_protocol, hosts, spec.port, reuse_port=True, backlog=BACKLOG)
    except OSError as error:
        cause, remedy = error.strerror or error, "correct host or port of the gateway"
        raise OperationError(f"cannot listen on {join_address(spec.host, spec.port)}: {cause}; {remedy}") from error


def _shorten_bad_request(record: logging.LogRecord) -> bool:
    """The error quotes the request, which may have a password."""
    if record.exc_info and isinstance(error := record.exc_info[1], HttpProcessingError):
        record.msg, record.exc_info = f"400 for a malformed request from %s: {type(error).__name__}", None
    return True
