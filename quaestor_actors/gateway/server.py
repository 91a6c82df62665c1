"""Listens for a gateway's callers, gives each request an `Exchange`, and hands the port over at the end."""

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
from quaestor_actors.client.service_watch import ServiceWatch, Watches, WatchState
from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.member.state import Health
from quaestor_actors.errors import OperationError
from quaestor_actors.gateway.exchange import Exchange
from quaestor_actors.gateway.headers import name_caller
from quaestor_actors.gateway.member_connection import BUFFER_BYTES
from quaestor_actors.util.ports import resolve_addresses
from quaestor_actors.worker.shared_port import route_to_successor

IDLE_CONNECTION_S = 150.0
"""Until the head of the next request must be complete. Proxies in front keep their connections for up to 2 minutes."""
BACKLOG = 1_024
BALANCER_TIMEOUT_S = 1.0
STATUS_INTERVAL_S = 2.0
HAND_OVER_S = 0.2
"""Within so long, the connections are accepted that the kernel has given to this process."""
LAST_REQUESTS_S = 2.0
"""At the end, open connections may bring one more request for so long. Its answer tells their callers to reconnect."""

log = logging.getLogger(__name__)


class Gateway:
    def __init__(self, spec: GatewaySpec, lender: Lender) -> None:
        self._spec, self._lender = spec, lender
        self._caller_key = b"" if spec.caller_header is None else _derive_caller_key()
        self._running: dict[asyncio.Task[web.StreamResponse], Exchange] = {}
        self.is_ending = asyncio.Event()

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """This is cancelled when the caller leaves. The exchange decides what that ends."""
        caller = name_caller(request, self._spec.caller_header, self._caller_key)
        exchange = Exchange(request, self._spec, self._lender, caller, self.is_ending.is_set)
        self._running[task := asyncio.create_task(exchange.run())] = exchange
        task.add_done_callback(self._running.pop)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            exchange.has_caller = False
            if not exchange.is_at_member:
                task.cancel()
            raise

    async def finish(self) -> None:
        """Without a successor, the cluster may be stopping. Requests would then wait in vain, so they are refused."""
        while self._running:
            successor = await check_tcp_connect(self._spec.host, self._spec.port, timeout_s=BALANCER_TIMEOUT_S)
            for task, exchange in self._running.items():
                if successor.health is Health.UNREACHABLE and not exchange.is_at_member:
                    task.cancel()
            if self._running:
                await asyncio.wait(self._running, timeout=STATUS_INTERVAL_S)


async def serve(spec: GatewaySpec) -> None:
    """Raise `OperationError` if the address or a certificate cannot be used."""
    tls = None if spec.balancer_tls is None else _follow_files(spec.balancer_tls)
    logging.getLogger("aiohttp.server").addFilter(_shorten_bad_request)
    with closing(Watches((spec.balancer,), credentials=tls, timeout_s=BALANCER_TIMEOUT_S, scope=spec.scope)) as watches:
        lender = Lender(spec.service, watches)
        gateway = Gateway(spec, lender)
        server = web.Server(
            gateway.handle,
            handler_cancellation=True,
            access_log=None,
            auto_decompress=False,
            keepalive_timeout=IDLE_CONNECTION_S,
            read_bufsize=BUFFER_BYTES,
        )
        listener = await _listen(server, spec)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, gateway.is_ending.set)
        await _report_until(gateway.is_ending, lender.watch, spec)

        route_to_successor(spec.port)
        await asyncio.sleep(HAND_OVER_S)
        listener.close()
        if server.connections:
            await asyncio.sleep(LAST_REQUESTS_S)
        await gateway.finish()
        await server.shutdown(LAST_REQUESTS_S)


def _derive_caller_key() -> bytes:
    """It follows from the cluster's cookie, so a successor and the gateways of other hosts have the same."""
    if (directory := find_runtime_directory(os.environ.get(MEMBER_TAG_VARIABLE, ""))) is not None:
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


async def _listen(server: web.Server, spec: GatewaySpec) -> asyncio.Server:
    try:
        hosts = [host for _, host in resolve_addresses(spec.host)]
        # A successor shares the port. The cluster has made sure that no other program does.
        loop = asyncio.get_running_loop()
        return await loop.create_server(server, hosts, spec.port, reuse_port=True, backlog=BACKLOG)
    except OSError as error:
        cause, remedy = error.strerror or error, "correct host or port of the gateway"
        raise OperationError(f"cannot listen on {join_address(spec.host, spec.port)}: {cause}; {remedy}") from error


async def _report_until(is_ending: asyncio.Event, watch: ServiceWatch, spec: GatewaySpec) -> None:
    """Keep the list of members current, for a time without balancers, and tell the supervisor how things stand."""
    notifier = SystemdNotifier(os.environ)
    told = logged = usual = f"forwards http://{join_address(spec.host, spec.port)}"
    notifier.notify_ready(told)
    while not is_ending.is_set():
        watch.keep_active(time.monotonic())
        status = str(BalancersUnavailableError(watch.failures)) if watch.state is WatchState.FAILING else usual
        if status != logged:
            log.warning("%s", logged := status)
        if status != told and notifier.notify_status(status):
            told = status
        notifier.ping_watchdog()
        with suppress(TimeoutError):
            await asyncio.wait_for(is_ending.wait(), STATUS_INTERVAL_S)


def _shorten_bad_request(record: logging.LogRecord) -> bool:
    """The error quotes the request, which may have a password."""
    if record.exc_info and isinstance(error := record.exc_info[1], HttpProcessingError):
        record.msg, record.exc_info = f"400 for a malformed request from %s: {type(error).__name__}", None
    return True
