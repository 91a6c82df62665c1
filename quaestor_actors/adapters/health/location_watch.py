"""Watches the health of locations, including those without gRPC, such as PostgreSQL and web servers.

Their clusters find them healthy, or would not register them. The balancer cannot confirm that by gRPC. So it connects
by TCP each second, and tries gRPC ever more seldom, because servers log what they do not understand. Such a server is
of use only to a queue, which offers it like any other, and to DNS.

The members behind a gateway are known to speak HTTP. They get only the TCP check, and that seldom, because the gateway
tells of a connection that fails.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace

import grpc

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.health.grpc_health import (
    GRPC_RETRY_DELAYS_S,
    HealthReport,
    HealthTarget,
    HealthTiming,
    HealthWatch,
    is_non_http2_error,
)
from quaestor_actors.adapters.health.plain_probes import CheckResult, check_tcp_connect
from quaestor_actors.core.location import ClientTls, Location, Registration
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.util.backoff import grow_delay

TCP_CHECK_INTERVAL_S = 1.0
"""The seconds between two TCP health checks of a location that does not answer by gRPC."""
HTTP_CHECK_INTERVAL_S = 60.0
"""The same behind a gateway, while the location accepts connections."""

_NO_GRPC_DETAIL = "accepts connections, but speaks no gRPC: it is offered only by DNS"
_NO_HTTP2_IN_TLS = re.compile("ALPN|NO_APPLICATION_PROTOCOL")


@dataclass(slots=True, kw_only=True)
class _PossiblyNonGrpcLocation:
    """A registered location that has not answered by gRPC yet, and so may use another protocol."""

    target: HealthTarget
    report: HealthReport[Registration] | None = None
    """The health report from the current attempt to reach the location by gRPC."""
    health_report_arrived_event: asyncio.Event = field(default_factory=asyncio.Event)
    """The event that is set whenever a gRPC health report for the location arrives."""
    tcp_check_task: asyncio.Task[None] | None = None


class LocationWatch:
    """Watches the health of locations like `HealthWatch`, and checks servers without gRPC by TCP.

    `HealthWatch` does most of the work. Call all methods on the loop.
    """

    def __init__(
        self,
        *,
        loop: LoopThread,
        timing: HealthTiming,
        on_report: Callable[[HealthReport[Registration]], None],
        has_dns: bool,
        find_service: Callable[[Location], ServiceSpec],
        is_full: Callable[[Location], bool],
        complete_tls: Callable[[ClientTls], ClientTls],
    ) -> None:
        """`is_full` tells whether calls hold all slots of a location. `complete_tls` adds the balancer's own CAs."""
        self._complete_tls = complete_tls
        self._loop = loop
        self._health_timing = timing
        self._on_health_report = on_report
        self._has_dns, self._find_service, self._is_full = has_dns, find_service, is_full
        self._grpc_watch: HealthWatch[Registration] = HealthWatch(
            loop=loop,
            timing=timing,
            on_report=self._on_grpc_report,
            may_use_other_protocol=lambda key: not key.is_static and key not in self._unconfirmed_locations,
        )
        self.get_channel = self._grpc_watch.get_channel
        self.has_low_stream_limit = self._grpc_watch.has_low_stream_limit
        self.is_server_responsive = self._grpc_watch.is_server_responsive
        self.non_grpc_servers: set[Registration] = set()
        """The registrations of the healthy servers that use another protocol than gRPC."""
        self._unconfirmed_locations: dict[Registration, _PossiblyNonGrpcLocation] = {}
        self._http_checks: dict[Registration, tuple[asyncio.Task[None], asyncio.Event]] = {}
        """Each with the event that makes its next check due."""

    def add(self, key: Registration, target: HealthTarget) -> None:
        """Watch a location."""
        self.remove(key)
        service = self._find_service(key.location)
        if not key.is_static and service.is_http:
            is_due = asyncio.Event()
            self._http_checks[key] = self._loop.spawn(self._check_http_server(key, is_due)), is_due
            return
        if not key.is_static and (self._has_dns or service.has_queue):
            self._unconfirmed_locations[key] = _PossiblyNonGrpcLocation(target=target)
        self._grpc_watch.add(key, target)

    def remove(self, key: Registration) -> None:
        """Stop watching a location, if it is being watched."""
        self._stop_tcp_checks(key)
        self._grpc_watch.remove(key)

    def check_now(self, location: Location) -> None:
        """Check a location behind a gateway. All others are checked often enough."""
        for key, (_, is_due) in self._http_checks.items():
            if key.location == location and key in self.non_grpc_servers:
                is_due.set()

    async def close(self) -> None:
        """Stop watching all locations."""
        for key in [*self._unconfirmed_locations, *self._http_checks]:
            self._stop_tcp_checks(key)
        await self._grpc_watch.close()

    def _on_grpc_report(self, report: HealthReport[Registration]) -> None:
        if self._speaks_grpc(report):
            if report.key in self.non_grpc_servers:
                # What the balancer has assumed of it ends here.
                self._on_health_report(replace(report, health=Health.UNREACHABLE, detail="has begun to speak gRPC"))
            self._stop_tcp_checks(report.key)
        server = self._unconfirmed_locations.get(report.key)
        if server is None:
            self._on_health_report(report)
            return
        server.report = report
        server.health_report_arrived_event.set()
        if server.tcp_check_task is None:
            server.tcp_check_task = self._loop.spawn(self._check_by_tcp(report.key, server))

    def _speaks_grpc(self, report: HealthReport[Registration]) -> bool:
        if report.health is Health.BUSY:
            # Any server that is slow to refuse HTTP/2 seems busy.
            channel = self.get_channel(report.key)
            return channel is not None and channel.get_state() is grpc.ChannelConnectivity.READY
        is_answer = report.health not in {Health.UNREACHABLE, Health.TIMEOUT}
        return is_answer and not any(service.has_failed for service in report.services)

    def _stop_tcp_checks(self, key: Registration) -> None:
        self.non_grpc_servers.discard(key)
        if key in self._http_checks:
            self._http_checks.pop(key)[0].cancel()
        server = self._unconfirmed_locations.pop(key, None)
        if server is not None and server.tcp_check_task is not None:
            server.tcp_check_task.cancel()

    async def _check_http_server(self, key: Registration, is_due: asyncio.Event) -> None:
        while True:
            is_due.clear()
            result = await self._connect(key)
            report = HealthReport(key=key, health=result.health, detail=result.detail, services=())
            if result.health is Health.SERVING and key.location.use_tls:
                report = await self._check_tls(key, None) or report
            if report.health is not Health.SERVING:
                self.non_grpc_servers.discard(key)
                self._on_health_report(replace(report, health=Health.UNREACHABLE))
            elif key not in self.non_grpc_servers:
                self.non_grpc_servers.add(key)
                self._on_health_report(replace(report, detail="serving"))
            interval_s = HTTP_CHECK_INTERVAL_S if key in self.non_grpc_servers else TCP_CHECK_INTERVAL_S
            with suppress(TimeoutError):
                await asyncio.wait_for(is_due.wait(), interval_s)
            # Calls that try in vain to connect keep a member full, too.
            while self._is_busy(key) and not is_due.is_set():  # noqa: ASYNC110 - the checks' own pace
                await asyncio.sleep(TCP_CHECK_INTERVAL_S)

    def _is_busy(self, key: Registration) -> bool:
        """A server with one thread accepts nothing during a call, and the checks would fill its backlog."""
        return key in self.non_grpc_servers and self._is_full(key.location)

    async def _check_by_tcp(self, key: Registration, server: _PossiblyNonGrpcLocation) -> None:
        """Check a server by TCP repeatedly, until an answer by gRPC cancels this task."""
        delay_s, max_delay_s = GRPC_RETRY_DELAYS_S
        grpc_at, has_queue = math.inf, self._find_service(key.location).has_queue
        while True:
            while self._is_busy(key):  # noqa: ASYNC110 - the checks' own pace
                await asyncio.sleep(TCP_CHECK_INTERVAL_S)
            server.health_report_arrived_event.clear()
            accepts = (await self._connect(key)).health is Health.SERVING
            report = server.report
            if accepts and has_queue and key.location.use_tls and (failure := await self._check_tls(key, report)):
                accepts, report = False, failure
            if not accepts:
                self.non_grpc_servers.discard(key)
                if report is not None:
                    self._on_health_report(report)
            elif key not in self.non_grpc_servers:
                self.non_grpc_servers.add(key)
                health, detail = (Health.SERVING, "serving") if has_queue else (Health.UNREACHABLE, _NO_GRPC_DETAIL)
                self._on_health_report(HealthReport(key=key, health=health, detail=detail, services=()))
            # A silent one may be a gRPC server that hangs, and has to be found as soon as it answers. But a queue
            # offers it anyway, and the open connection may take its only thread.
            if accepts and report is not None and (has_queue or report.health not in {Health.TIMEOUT, Health.BUSY}):
                self._grpc_watch.remove(key)
                server.report = None
                if is_non_http2_error(report.detail):
                    delay_s = max_delay_s
                grpc_at, delay_s = self._loop.time() + delay_s, grow_delay(delay_s, max_s=max_delay_s)
            elif grpc_at < math.inf and (not accepts or self._loop.time() >= grpc_at):
                self._grpc_watch.add(key, server.target)
                grpc_at = math.inf
            with suppress(TimeoutError):
                # While the server is away, gRPC finds its return.
                async with asyncio.timeout(TCP_CHECK_INTERVAL_S if accepts or has_queue else None):
                    await server.health_report_arrived_event.wait()

    async def _check_tls(
        self, key: Registration, report: HealthReport[Registration] | None
    ) -> HealthReport[Registration] | None:
        """Return why no client could call a server by TLS. One with a wrong certificate accepts connections, too."""
        if report is not None and _may_be_tls_error(report):
            return report
        if key in self.non_grpc_servers:
            return None
        # gRPC gives up on a server without HTTP/2 before it has compared the certificate with the host's name.
        location, timeout_s = key.location, self._health_timing.response_timeout_s
        tls = self._complete_tls(key.tls)
        result = await check_tcp_connect(location.host_name, location.port, timeout_s=timeout_s, tls=tls)
        if result.health is not Health.UNREACHABLE:
            return None
        return HealthReport(key=key, health=result.health, detail=result.detail, services=())

    async def _connect(self, key: Registration) -> CheckResult:
        location, timeout_s = key.location, self._health_timing.response_timeout_s
        return await check_tcp_connect(location.host_name, location.port, timeout_s=timeout_s)


def _may_be_tls_error(report: HealthReport[Registration]) -> bool:
    shows_protocol = is_non_http2_error(report.detail) or _NO_HTTP2_IN_TLS.search(report.detail)
    return report.health is Health.UNREACHABLE and not shows_protocol
