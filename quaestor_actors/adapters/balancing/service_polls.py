"""Answers `PollService`: holds the requests of clients that choose by themselves, until their service changes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from hashlib import blake2b
from typing import NamedTuple

from quaestor_actors.core.balancing.ejection import Calls
from quaestor_actors.core.balancing.live_view import LiveView, usable_entries
from quaestor_actors.core.balancing.traffic import ClientReport, Service, Traffic
from quaestor_actors.core.location import Location
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.core.xds.names import resource_name
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest, PollServiceResponse

HOLD_S = 1.0
QUIET_HOLD_S = 3.0
"""The longest time for which a request waits; the next one brings the client's next report. The second is for a service
of which nobody needs current loads: each request costs a Python client as much as several calls."""

REUSE_S = 0.05
"""The loads in a response are good enough for other clients for this long."""

Reply = Callable[[bytes], None]


class _Response(NamedTuple):
    version: str
    encoded: bytes
    hold_s: float


class ServicePolls:
    """The waiting requests. Call all methods on the loop."""

    def __init__(
        self,
        spec: BalancerSpec,
        *,
        view: Callable[[], LiveView],
        traffic: Traffic,
        on_report: Callable[[ClientReport], None],
        has_own_ranking: bool,
    ) -> None:
        """Start without requests. `on_report` gets the calls in each one."""
        self._spec = spec
        self._view = view
        self._traffic = traffic
        self._on_report = on_report
        self._has_own_ranking = has_own_ranking
        self._waiting: dict[Service, dict[Reply, tuple[str, asyncio.TimerHandle]]] = {}
        """Each with the version that its client has."""
        self._responses: dict[Service, _Response] = {}
        self._changed: set[Service] = set()

    def take(self, request: PollServiceRequest, reply: Reply) -> None:
        """Take the client's report, and reply when there is something new."""
        service = request.scope, request.service_name
        if request.client_id:
            self._on_report(self._read_report(request))
        if (response := self._find_response(service)).version != request.version:
            reply(response.encoded)
            return
        timer = asyncio.get_running_loop().call_later(response.hold_s, self._release, service, reply)
        self._waiting.setdefault(service, {})[reply] = request.version, timer

    def refresh(self, services: Iterable[Service]) -> None:
        """Check services that may have changed, when the present event has been handled."""
        for service in services:
            self._responses.pop(service, None)
            if service in self._waiting:
                if not self._changed:
                    asyncio.get_running_loop().call_soon(self._release_changed)
                self._changed.add(service)

    def release_all(self) -> None:
        """Reply to all requests, so that none delays a stop."""
        for service, replies in list(self._waiting.items()):
            for reply in list(replies):
                self._release(service, reply)

    def _release_changed(self) -> None:
        changed, self._changed = self._changed, set()
        for service in changed:
            for reply, (version, _) in list(self._waiting.get(service, {}).items()):
                if version != self._find_response(service).version:
                    self._release(service, reply)

    def _release(self, service: Service, reply: Reply) -> None:
        replies = self._waiting[service]
        replies.pop(reply)[1].cancel()
        if not replies:
            del self._waiting[service]
        reply(self._find_response(service).encoded)

    def _read_report(self, request: PollServiceRequest) -> ClientReport:
        service = request.scope, request.service_name
        known = self._view().services.get(service, ()) if request.calls else ()
        locations = {(each.host_name, each.port): each for each in known}
        calls: dict[Location, Calls] = {}
        running: dict[Location, int] = {}
        for counts in request.calls:
            if (location := locations.get((counts.host_name, counts.port))) is not None:
                calls[location], running[location] = Calls(counts.ended, counts.failed), counts.running
        return ClientReport(request.client_id, service, calls, running)

    def _find_response(self, service: Service) -> _Response:
        if (response := self._responses.get(service)) is None:
            response = self._responses[service] = self._make_response(service)
            asyncio.get_running_loop().call_later(REUSE_S, self._responses.pop, service, None)
        return response

    def _make_response(self, service: Service) -> _Response:
        spec, shares = self._spec.find_service(resource_name(*service)), self._traffic.find_shares(service)
        message = PollServiceResponse(
            affinity_key=spec.affinity_key or "",
            same_host_first=spec.same_host_first,
            has_own_ranking=self._has_own_ranking,
        )
        entries = usable_entries(self._view(), scope=service[0], service_name=service[1])
        locations = sorted((each.registration.location for each in entries), key=lambda at: (at.host_name, at.port))
        loads = [self._traffic.estimate_load(location) for location in locations]
        for location, load in zip(locations, loads, strict=True):
            message.members.add(
                host_name=location.host_name,
                port=location.port,
                share=shares.get(location),
                capacity=load.request_capacity,
                reports_load=self._traffic.find_report(location) is not None,
            )
        message.version = blake2b(message.SerializeToString(deterministic=True), digest_size=8).hexdigest()
        for member, load in zip(message.members, loads, strict=True):
            if load.known_load_rate is not None:
                member.load_rate = load.known_load_rate
            if member.reports_load:
                member.running = load.current_requests
            if load.started_requests is not None:
                member.started = load.started_requests
        has_loads = any(each.reports_load or each.HasField("load_rate") for each in message.members)
        is_quiet = not (has_loads or shares or spec.same_host_first or spec.request_capacity)
        return _Response(message.version, message.SerializeToString(), QUIET_HOLD_S if is_quiet else HOLD_S)
