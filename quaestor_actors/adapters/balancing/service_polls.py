"""Answers `PollService`, the long poll of the clients that choose among the locations themselves."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from hashlib import blake2b
from typing import NamedTuple

from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.live_view import LiveView, ServiceKey, is_cut_off, is_service_known, list_usable
from quaestor_actors.core.balancing.pool import IDLE_SILENCE_S
from quaestor_actors.core.balancing.timing import MAX_LONG_POLL_S, MIN_LONG_POLL_S
from quaestor_actors.core.balancing.traffic import ClientReport, TrafficTracker
from quaestor_actors.core.location import Location
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest, PollServiceResponse

RESPONSE_CACHE_S = 0.05

Reply = Callable[[bytes | None], None]
"""Takes the encoded response, or None if the service's locations are not known yet."""


class _Response(NamedTuple):
    version: str
    encoded: bytes | None
    timeout_s: float
    has_queue: bool = False


class ServicePolls:
    """Holds requests until their service changes or they time out. Call all methods on the loop."""

    def __init__(
        self,
        spec: BalancerSpec,
        *,
        view: Callable[[], LiveView],
        traffic: TrafficTracker,
        on_report: Callable[[ClientReport], None],
        is_resting: Callable[[ServiceKey], bool],
        has_only_gateway: Callable[[ServiceKey], bool],
        has_own_ranking: bool,
        get_order: Callable[[ServiceKey], Sequence[str]],
    ) -> None:
        self._spec, self._view, self._traffic, self._on_report = spec, view, traffic, on_report
        self._is_resting, self._has_own_ranking = is_resting, has_own_ranking
        self._get_order, self._has_only_gateway = get_order, has_only_gateway
        self._waiting: dict[ServiceKey, dict[Reply, tuple[str, asyncio.TimerHandle]]] = {}
        """Each with the version that its client has."""
        self._responses: dict[ServiceKey, _Response] = {}
        self._changed: set[ServiceKey] = set()

    def poll(self, request: PollServiceRequest, reply: Reply) -> None:
        service = request.scope, request.service_name
        if request.client_id:
            self._on_report(self._parse_report(service, request))
        if (response := self._get_response(service)).version != request.version:
            reply(response.encoded)
            return
        timeout_s = max(response.timeout_s, min(request.max_wait_ms / 1000, IDLE_SILENCE_S) * response.has_queue)
        timer = asyncio.get_running_loop().call_later(timeout_s, self._answer, service, reply)
        self._waiting.setdefault(service, {})[reply] = request.version, timer

    def refresh(self, services: Iterable[ServiceKey]) -> None:
        """Check these services for changes, when the current event has been handled."""
        for service in services:
            self._responses.pop(service, None)
            if service in self._waiting:
                if not self._changed:
                    asyncio.get_running_loop().call_soon(self._answer_changed)
                self._changed.add(service)

    def release_all(self) -> None:
        """Answer all polls, so that none delays a stop."""
        for service, replies in list(self._waiting.items()):
            for reply in list(replies):
                self._answer(service, reply)

    def _answer_changed(self) -> None:
        changed, self._changed = self._changed, set()
        for service in changed:
            for reply, (version, _) in list(self._waiting.get(service, {}).items()):
                if version != self._get_response(service).version:
                    self._answer(service, reply)

    def _answer(self, service: ServiceKey, reply: Reply) -> None:
        replies = self._waiting[service]
        replies.pop(reply)[1].cancel()
        if not replies:
            del self._waiting[service]
        reply(self._get_response(service).encoded)

    def _parse_report(self, service: ServiceKey, request: PollServiceRequest) -> ClientReport:
        known = self._view().services.get(service, ()) if request.calls else ()
        locations = {(each.host_name, each.port): each for each in known}
        ended: dict[Location, CallCounts] = {}
        running: dict[Location, int] = {}
        for counts in request.calls:
            if (location := locations.get((counts.host_name, counts.port))) is not None:
                ended[location], running[location] = CallCounts(counts.ended, counts.failed), counts.running
        return ClientReport(request.client_id, service, ended, running)

    def _get_response(self, service: ServiceKey) -> _Response:
        if (response := self._responses.get(service)) is None:
            response = self._responses[service] = self._build_response(service)
            asyncio.get_running_loop().call_later(RESPONSE_CACHE_S, self._responses.pop, service, None)
        return response

    def _build_response(self, service: ServiceKey) -> _Response:
        entries, is_resting = list_usable(self._view(), service), self._is_resting(service)
        if not entries and not is_resting and not is_service_known(self._view(), service):
            return _Response("unknown", None, MIN_LONG_POLL_S)
        spec, shares = self._spec.find_service(build_resource_name(*service)), self._traffic.find_shares(service)
        message = PollServiceResponse(
            affinity_key=spec.affinity_key or "",
            same_host_first=spec.same_host_first,
            has_own_ranking=self._has_own_ranking,
            has_queue=spec.has_queue,
            is_cut_off=is_cut_off(self._view(), service),
            is_resting=is_resting,
            has_only_gateway=spec.is_http and self._has_only_gateway(service),
        )
        # The balancers of other hosts do not know a member that only this host can reach.
        if spec.has_queue and not any(each.registration.is_local for each in entries):
            message.queue_balancers.extend(self._get_order(service))
        locations = sorted((each.registration.location for each in entries), key=lambda at: (at.host_name, at.port))
        loads = [self._traffic.estimate_load(location) for location in locations]
        for location, load in zip(locations, loads, strict=True):
            message.members.add(
                host_name=location.host_name,
                port=location.port,
                share=shares.get(location),
                capacity=load.request_capacity,
                reports_load=self._traffic.find_load_report(location) is not None,
                has_gate=spec.has_queue and load.failed_requests is not None,
            )
        # The loads come afterwards, so their changes end no poll.
        message.version = blake2b(message.SerializeToString(deterministic=True), digest_size=8).hexdigest()
        for member, load in zip(message.members, loads, strict=True):
            if load.known_load_rate is not None:
                member.load_rate = load.known_load_rate
            if member.reports_load:
                member.running = load.current_requests
            if load.started_requests is not None:
                member.started = load.started_requests
        has_loads = any(each.reports_load or each.HasField("load_rate") for each in message.members)
        is_quiet = spec.has_queue or not (has_loads or shares or spec.same_host_first or spec.request_capacity)
        return _Response(
            message.version,
            message.SerializeToString(),
            MAX_LONG_POLL_S if is_quiet else MIN_LONG_POLL_S,
            spec.has_queue,
        )
