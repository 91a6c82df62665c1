"""Watches the health of locations of which some speak no gRPC, such as PostgreSQL and web servers.

Their clusters find them healthy, or would not register them. The balancer cannot confirm that by gRPC. So it connects
by TCP each second, and tries gRPC ever more seldom, because servers log what they do not understand.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.health.grpc_health import (
    GRPC_PAUSES_S,
    HealthReport,
    HealthTarget,
    HealthTiming,
    HealthWatch,
    is_other_protocol,
)
from quaestor_actors.adapters.health.plain_probes import accepts_connections
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import Health

CHECK_PAUSE_S = 1.0
"""The pause between two connections by TCP."""

_SPEAKS_OTHERWISE = "accepts connections, but speaks no gRPC: only DNS names it"


@dataclass(slots=True, kw_only=True)
class _Unconfirmed:
    """A location that its cluster finds healthy, and that has not answered by gRPC."""

    target: HealthTarget
    report: HealthReport[Registration] | None = None
    """What the present try by gRPC has found."""
    has_news: asyncio.Event = field(default_factory=asyncio.Event)
    """Set with each report."""
    following: asyncio.Task[None] | None = None


class LocationWatch:
    """Has the interface of `HealthWatch`, which does most of the work. Call all methods on the loop."""

    def __init__(
        self, *, loop: LoopThread, timing: HealthTiming, on_report: Callable[[HealthReport[Registration]], None]
    ) -> None:
        """Start without locations; the arguments are those of `HealthWatch`."""
        self._loop = loop
        self._timing = timing
        self._on_report = on_report
        self._by_grpc: HealthWatch[Registration] = HealthWatch(loop=loop, timing=timing, on_report=self._heard)
        self.channel = self._by_grpc.channel
        self.is_narrow = self._by_grpc.is_narrow
        self.server_answers = self._by_grpc.server_answers
        self.without_grpc: set[Registration] = set()
        """The servers of other protocols that serve."""
        self._unconfirmed: dict[Registration, _Unconfirmed] = {}

    def add(self, key: Registration, target: HealthTarget) -> None:
        """Watch a location."""
        self.remove(key)
        if not key.is_static:
            self._unconfirmed[key] = _Unconfirmed(target=target)
        self._by_grpc.add(key, target)

    def remove(self, key: Registration) -> None:
        """Stop watching a location; no effect if it is unknown."""
        self._forget(key)
        self._by_grpc.remove(key)

    async def close(self) -> None:
        """Stop watching everything."""
        for key in list(self._unconfirmed):
            self._forget(key)
        await self._by_grpc.close()

    def _heard(self, report: HealthReport[Registration]) -> None:
        if _speaks_grpc(report):
            self._forget(report.key)
        server = self._unconfirmed.get(report.key)
        if server is None:
            self._on_report(report)
            return
        if report.health is Health.TIMEOUT:
            # The first view waits for it, and a look by TCP may take as long again.
            self._on_report(report)
        server.report = report
        server.has_news.set()
        if server.following is None:
            server.following = self._loop.spawn(self._follow(report.key, server))

    def _forget(self, key: Registration) -> None:
        self.without_grpc.discard(key)
        server = self._unconfirmed.pop(key, None)
        if server is not None and server.following is not None:
            server.following.cancel()

    async def _follow(self, key: Registration, server: _Unconfirmed) -> None:
        """Follow a server by TCP until it answers by gRPC, which cancels this."""
        pause_s, last_pause_s = GRPC_PAUSES_S
        grpc_at = math.inf
        while True:
            server.has_news.clear()
            accepts = await self._accepts(key)
            report = server.report
            if not accepts:
                self.without_grpc.discard(key)
                if report is not None:
                    self._on_report(report)
            elif key not in self.without_grpc:
                self.without_grpc.add(key)
                self._on_report(HealthReport(key=key, health=Health.UNREACHABLE, detail=_SPEAKS_OTHERWISE, services=()))
            # A silent one may be a gRPC server that hangs, and has to be found as soon as it answers.
            if accepts and report is not None and report.health is not Health.TIMEOUT:
                self._by_grpc.remove(key)
                server.report = None
                if is_other_protocol(report.detail):
                    pause_s = last_pause_s
                grpc_at, pause_s = self._loop.time() + pause_s, min(2 * pause_s, last_pause_s)
            elif grpc_at < math.inf and (not accepts or self._loop.time() >= grpc_at):
                self._by_grpc.add(key, server.target)
                grpc_at = math.inf
            with suppress(TimeoutError):
                # While the server is away, gRPC finds its return.
                async with asyncio.timeout(CHECK_PAUSE_S if accepts else None):
                    await server.has_news.wait()

    async def _accepts(self, key: Registration) -> bool:
        location, timeout_s = key.location, self._timing.response_timeout_s
        verdict = await accepts_connections(location.host_name, location.port, timeout_s=timeout_s)
        return verdict.health is Health.SERVING


def _speaks_grpc(report: HealthReport[Registration]) -> bool:
    if report.health in {Health.UNREACHABLE, Health.TIMEOUT}:
        return False
    return not any(service.has_failed for service in report.services)
