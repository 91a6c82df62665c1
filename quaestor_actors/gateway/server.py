"""Listens for a gateway's callers, sends each request on its way, and hands the port over at the end."""

from __future__ import annotations

import asyncio
import hmac
import logging
import math
import os
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import asdict
from functools import partial
from itertools import chain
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
from quaestor_actors.core.gateway_routes import Routes, widen_limits
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.member.state import Health
from quaestor_actors.errors import OperationError
from quaestor_actors.gateway.connections import Connections
from quaestor_actors.gateway.cors import Promises
from quaestor_actors.gateway.exchange import LOCATION_PREFIX, Exchange, Shared
from quaestor_actors.gateway.front_door import HEALTH_PATH, FrontDoor
from quaestor_actors.gateway.router import Router
from quaestor_actors.gateway.service import Service
from quaestor_actors.gateway.signs import Signs
from quaestor_actors.gateway.spool import Room
from quaestor_actors.gateway.stored_routes import StoredRequests, answer_at_location, is_location
from quaestor_actors.util.port_sockets import list_port_sockets, parse_ip_address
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
RECHECK_S = 0.05
EXTENSION_S = 30.0
"""A replaced gateway keeps asking for so much more time, while callers wait for it."""

log = logging.getLogger(__name__)


class Gateway:
    def __init__(self, specs: Sequence[GatewaySpec], watches: Mapping[str, Watches]) -> None:
        """`watches` are those of each scope."""
        lenders = [Lender(each.service, watches[each.scope]) for each in specs]
        directory = find_runtime_directory(os.environ.get(MEMBER_TAG_VARIABLE, ""))
        self._specs, self.is_ending, self._promises = specs, asyncio.Event(), Promises()
        self._caller_key = _derive_caller_key(directory) if any(each.caller_header for each in specs) else b""
        self._door = FrontDoor([each.watch for each in lenders], specs[0].balancer, directory)
        self.connections: Connections = Connections(self._handle, lambda: sum(each.room.files for each in self._parts))
        self._routes = Routes(specs)
        self._router = Router(self._routes)
        self._services: dict[str, Service] = {}
        for spec, lender in zip(specs, lenders, strict=True):
            shared, stored = self._share(spec, f" to {spec.name}" if len(specs) > 1 else ""), None
            if directory is not None:
                stored = StoredRequests(shared, lender, watches[spec.scope], directory, self.is_ending.is_set)
            self._services[spec.name] = Service(shared, lender, stored)
        self.stored = {each.stored.tag: each.stored for each in self._services.values() if each.stored is not None}
        self._unrouted = self._share(widen_limits(specs), "")
        self._parts = [self._unrouted, *(each.shared for each in self._services.values())]
        self._running: dict[asyncio.Task[web.StreamResponse], Exchange] = {}
        self._notifier, self._kept_at = SystemdNotifier(os.environ), 0.0
        """When an answer has last left its connection open."""

    def _share(self, spec: GatewaySpec, title: str) -> Shared:
        signs = Signs()
        room = Room(spec.max_spool_bytes, self.connections.has_room, lambda: signs.record(Sign.NO_ROOM))
        return Shared(
            spec, room, self._promises, signs, lambda: self.is_ending.is_set() or self._door.is_drained, title
        )

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """This is cancelled when the caller leaves. A member may work on all the same, so another task follows it."""
        if request.rel_url.raw_path == HEALTH_PATH:
            return self._door.answer(request)
        exchange = Exchange(request, self._unrouted)
        self._running[task := asyncio.create_task(self._run(exchange))] = exchange
        task.add_done_callback(self._running.pop)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            exchange.leave()
            raise

    async def _run(self, exchange: Exchange) -> web.StreamResponse:
        with closing(exchange):
            if self._is_for_store(exchange.path):
                await answer_at_location(exchange, self.stored, has_room=self.connections.has_room())
            elif exchange.has_caller and (spec := await self._router.route(exchange, self._has_room_to_search)):
                service = self._services[spec.name]
                exchange.assign(
                    service.shared, self._caller_key, has_prefix=self._routes.find_by_path(exchange.path) is spec
                )
                await service.answer(exchange, has_room=self._has_room(service.connections, service.shared))
            if (response := await exchange.finish()).keep_alive is not False:
                self._kept_at = time.monotonic()
            return response

    def _is_for_store(self, path: str) -> bool:
        """Also without `async`, no member may get a location: another host may have the key already."""
        return LOCATION_PREFIX in path and (is_location(path) or any(each.is_async for each in self._specs))

    def _has_room_to_search(self) -> bool:
        return self._has_room(len(self._router.searching), self._unrouted)

    def _has_room(self, requests: int, shared: Shared) -> bool:
        """A service leaves as many descriptors to the others as it has itself. So no full one can take them all."""
        return self.connections.has_room(requests + shared.room.files if len(self._specs) > 1 else 0)

    async def report(self) -> None:
        """Keep the lists of members current, for a time without balancers, and tell the supervisor how things stand."""
        notifier, watches = self._notifier, [each.watch for each in self._services.values()]
        told = logged = usual = describe_gateway(self._specs)
        notifier.notify_ready(told)
        while not self.is_ending.is_set():
            for watch in watches:
                watch.keep_active(time.monotonic())
            await self._door.refresh()
            failing = next((each for each in watches if each.state is WatchState.FAILING), None)
            status = usual if failing is None else str(BalancersUnavailableError(failing.failures))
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
        stored = (-math.inf for each in self.stored.values() for _ in range(each.running))
        drain = describe_drain(self._door.count_awaited(chain(began_at, stored))) if self._door.is_drained else ""
        signs = {sign for each in self._parts for sign in each.signs.list_recent()}
        return describe_gateway(self._specs, drain, *sorted(signs))

    async def finish(self) -> None:
        """Return when no request is left, and none is expected on an open connection."""
        self._kept_at = time.monotonic()
        while True:
            # A stream that has begun earlier could not tell its caller to reconnect.
            while self.connections.connections and time.monotonic() < self._kept_at + LAST_REQUESTS_S:  # noqa: ASYNC110 - two conditions
                await asyncio.sleep(RECHECK_S)
            has_callers = self.connections.is_busy or any(each.calls.is_busy for each in self.stored.values())
            if not self._running and not has_callers:
                return
            own = self._specs[0]
            successor = await check_tcp_connect(own.host, own.port, timeout_s=BALANCER_TIMEOUT_S)
            if not (is_last := successor.health is Health.UNREACHABLE) and has_callers:
                self._notifier.extend_stop(EXTENSION_S, "waits until its callers have their answers")
            self._refuse_hopeless(is_last=is_last)
            await (
                asyncio.wait(self._running, timeout=STATUS_INTERVAL_S) if self._running else asyncio.sleep(HAND_OVER_S)
            )

    def _refuse_hopeless(self, *, is_last: bool) -> None:
        """Requests wait in vain if their service has been removed. Without a successor, the cluster may be stopping.

        A drained host has left the members to the others, so its requests wait for as long as they have a queue.
        """
        is_drained = self._door.is_drained
        for service in self._services.values():
            watch = service.watch
            watch.keep_active(now := time.monotonic())
            is_removed = watch.state is WatchState.CURRENT and not watch.picker.has_queue
            has_queue = now < watch.slots.link.outage_since + OUTAGE_S
            for call in service.calls if is_removed or (is_last and not (is_drained and has_queue)) else ():
                call.stop_waiting()
        for exchange in self._router.searching if is_last and not is_drained else ():
            exchange.on_trouble()


async def serve(specs: Sequence[GatewaySpec]) -> None:
    """Serve the services of one port. Raise `OperationError` if the address or a certificate cannot be used."""
    first = specs[0]
    tls = None if first.balancer_tls is None else _follow_files(first.balancer_tls)
    logging.getLogger("aiohttp.server").addFilter(_shorten_bad_request)
    with ExitStack() as stack:
        connect = partial(Watches, (first.balancer,), credentials=tls, timeout_s=BALANCER_TIMEOUT_S)
        watches = {
            scope: stack.enter_context(closing(connect(scope=scope))) for scope in {each.scope for each in specs}
        }
        gateway = Gateway(specs, watches)
        listener = await _listen(gateway.connections, first)
        async with asyncio.TaskGroup() as tasks:
            chores = [tasks.create_task(each.run()) for each in gateway.stored.values()]
            await _serve_until_end(gateway, listener, first.port)
            for each in chores:
                each.cancel()


async def _serve_until_end(gateway: Gateway, listener: asyncio.Server, port: int) -> None:
    predecessors = _list_other_listeners(listener)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, gateway.is_ending.set)
    await gateway.report()

    # After a failed change, the gateway that this one was to replace still listens.
    route_to_successor(port, is_elder=bool(predecessors & _list_other_listeners(listener)))
    await asyncio.sleep(HAND_OVER_S)
    listener.close()
    await gateway.finish()
    # During `shutdown`, an idle connection would stay open, and ignore a request.
    gateway.connections.pre_shutdown()
    await gateway.connections.shutdown(LAST_REQUESTS_S)


def _list_other_listeners(listener: asyncio.Server) -> set[int]:
    """Return the inodes of the sockets that share the address of a listener, as far as /proc shows them."""
    own = listener.sockets[0]
    host, port, *_ = own.getsockname()
    with suppress(OSError):
        sockets = (each for each in list_port_sockets(port, "tcp") if each.address == parse_ip_address(host))
        return {each.inode for each in sockets if each.is_server} - {os.fstat(own.fileno()).st_ino}
    return set()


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
