"""Tells a proxy in front whether to send requests to this gateway, and finds the requests for which a drain waits."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Iterable, Sequence
from http import HTTPStatus
from pathlib import Path
from time import monotonic

from aiohttp import web

from quaestor_actors.adapters.records.drain_file import read_drain_file
from quaestor_actors.client.service_watch import ServiceWatch, WatchState
from quaestor_actors.core.location import split_address
from quaestor_actors.gateway.refusals import make_json

HEALTH_PATH = "/_quaestor/health"
GRACE_S = 3.0
"""Within so long, a restarted balancer is usually back. The gateway serves without it meanwhile."""
CONNECT_TIMEOUT_S = 1.0
PROXY_MEMORY_S = 120.0
PROXY_NOTICE_S = 7.0
"""Within so long, a proxy has seen that the route fails. By default, HAProxy needs three checks, 2 s apart."""

log = logging.getLogger(__name__)


class FrontDoor:
    def __init__(self, watches: Sequence[ServiceWatch], balancer: str, runtime_directory: Path | None) -> None:
        """`balancer` is the address of this host's."""
        self._watches, self._balancer, self._directory = watches, balancer, runtime_directory
        self._is_isolated = False
        """The cluster has other hosts, and none can be reached."""
        self._asked_at = self._fine_at = -math.inf
        self._closed_at = math.inf
        """From when on no proxy sends requests, if the host is drained."""

    @property
    def is_drained(self) -> bool:
        return self._closed_at < math.inf

    async def refresh(self) -> None:
        has_proxy = monotonic() < self._asked_at + PROXY_MEMORY_S
        others = {each for watch in self._watches if has_proxy for each in watch.picker.queue_balancers}
        others.discard(self._balancer)
        self._is_isolated = bool(others) and not any(await asyncio.gather(*map(_reaches_host, others)))
        now = monotonic()
        self._fine_at = self._fine_at if self._find_lack() else now
        try:
            is_drained = self._directory is not None and read_drain_file(self._directory) is not None
        except OSError as error:
            log.warning("cannot see whether the host is drained: %s", error)
            return
        if is_drained != self.is_drained:
            self._closed_at = now + PROXY_NOTICE_S * has_proxy if is_drained else math.inf

    def answer(self, request: web.BaseRequest) -> web.Response:
        now = self._asked_at = monotonic()
        lack = self._find_lack() if now >= self._fine_at + GRACE_S else ""
        status = "drained" if self.is_drained else lack or "ok"
        return make_json(
            request, HTTPStatus.OK if status == "ok" else HTTPStatus.SERVICE_UNAVAILABLE, {"status": status}
        )

    def count_awaited(self, began_at: Iterable[float]) -> int | None:
        """Return for how many of these requests a drain waits, or None while a proxy may still send some.

        Callers that come by themselves never stop, so later requests do not count.
        """
        return None if monotonic() < self._closed_at else sum(each < self._closed_at for each in began_at)

    def _find_lack(self) -> str:
        """One service must not take the others out of the proxy, so only a lack of all counts."""
        return min(map(self._find_lack_of, self._watches))

    def _find_lack_of(self, watch: ServiceWatch) -> str:
        if watch.state is not WatchState.CURRENT or not watch.picker.has_queue:
            return "no_queue"
        own_host, _ = split_address(self._balancer)
        members = [
            each for each in watch.picker.members if each.location.host_name == own_host or not self._is_isolated
        ]
        return "cut_off" if (self._is_isolated or watch.is_cut_off) and not members and not watch.is_resting else ""


async def _reaches_host(address: str) -> bool:
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, *split_address(address))
    except OSError as error:
        # The members of a host serve on while its quaestor restarts.
        return isinstance(error, ConnectionRefusedError)
    transport.close()
    return True
