"""Answers the long-polling `PollService` RPC, whose clients choose among the locations themselves.

A request is held until its service changes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from hashlib import blake2b
from typing import NamedTuple

from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.live_view import LiveView, is_service_known, list_usable_entries
from quaestor_actors.core.balancing.traffic import ClientReport, ServiceKey, TrafficTracker
from quaestor_actors.core.location import Location
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest, PollServiceResponse

LONG_POLL_TIMEOUT_S = 1.0
QUIET_SERVICE_LONG_POLL_TIMEOUT_S = 3.0
"""The maximum seconds that a long poll is held for a service whose clients need no current load figures.

For other services the maximum is the shorter `LONG_POLL_TIMEOUT_S`. A longer wait saves requests, each of which costs
a Python client as much as several calls. But it also delays the client's next report, which comes with its next poll.
"""

RESPONSE_CACHE_S = 0.05
"""The seconds for which a `PollService` response is cached and reused for other clients."""

PollReplyCallback = Callable[[bytes | None], None]
"""A function that takes the serialized response, or None if the service's locations are not known yet."""


class _CachedPollResponse(NamedTuple):
    version: str
    encoded_message: bytes | None
    long_poll_timeout_s: float


class ServiceLongPollHandler:
    """Holds `PollService` requests until their service changes or they time out.

    Call all methods on the loop.
    """

    def __init__(
        self,
        spec: BalancerSpec,
        *,
        view: Callable[[], LiveView],
        traffic: TrafficTracker,
        on_report: Callable[[ClientReport], None],
        has_own_ranking: bool,
        queue_balancers: Sequence[str],
    ) -> None:
        """Start without waiting requests.

        `on_report` gets the report of calls that each request carries.
        """
        self._balancer_spec = spec
        self._get_live_view = view
        self._traffic_tracker = traffic
        self._on_client_call_report = on_report
        self._has_custom_ranking = has_own_ranking
        self._queue_balancers = queue_balancers
        self._waiting_replies: dict[ServiceKey, dict[PollReplyCallback, tuple[str, asyncio.TimerHandle]]] = {}
        """The reply callbacks of the waiting long polls, by service.

        Each has the version that its client has, and its timer.
        """
        self._cached_responses_by_service: dict[ServiceKey, _CachedPollResponse] = {}
        self._services_to_recheck: set[ServiceKey] = set()

    def handle_poll(self, request: PollServiceRequest, reply: PollReplyCallback) -> None:
        """Pass on the call counts in a long poll, and reply when the service has changed or the poll times out."""
        service = request.scope, request.service_name
        if request.client_id:
            self._on_client_call_report(self._parse_client_report(request))
        if (response := self._get_cached_response(service)).version != request.version:
            reply(response.encoded_message)
            return
        timer = asyncio.get_running_loop().call_later(response.long_poll_timeout_s, self._answer_poll, service, reply)
        self._waiting_replies.setdefault(service, {})[reply] = request.version, timer

    def schedule_replies_for_changes(self, services: Iterable[ServiceKey]) -> None:
        """Schedule replies to the long polls for services that may have changed.

        The services are checked when the current event has been handled.
        """
        for service in services:
            self._cached_responses_by_service.pop(service, None)
            if service in self._waiting_replies:
                if not self._services_to_recheck:
                    asyncio.get_running_loop().call_soon(self._answer_changed_polls)
                self._services_to_recheck.add(service)

    def release_all(self) -> None:
        """Reply to all waiting long polls, so that none of them delays a stop."""
        for service, replies in list(self._waiting_replies.items()):
            for reply in list(replies):
                self._answer_poll(service, reply)

    def _answer_changed_polls(self) -> None:
        changed, self._services_to_recheck = self._services_to_recheck, set()
        for service in changed:
            for reply, (version, _) in list(self._waiting_replies.get(service, {}).items()):
                if version != self._get_cached_response(service).version:
                    self._answer_poll(service, reply)

    def _answer_poll(self, service: ServiceKey, reply: PollReplyCallback) -> None:
        replies = self._waiting_replies[service]
        replies.pop(reply)[1].cancel()
        if not replies:
            del self._waiting_replies[service]
        reply(self._get_cached_response(service).encoded_message)

    def _parse_client_report(self, request: PollServiceRequest) -> ClientReport:
        service = request.scope, request.service_name
        known = self._get_live_view().services.get(service, ()) if request.calls else ()
        locations = {(each.host_name, each.port): each for each in known}
        calls: dict[Location, CallCounts] = {}
        running: dict[Location, int] = {}
        for counts in request.calls:
            if (location := locations.get((counts.host_name, counts.port))) is not None:
                calls[location], running[location] = CallCounts(counts.ended, counts.failed), counts.running
        return ClientReport(request.client_id, service, calls, running)

    def _get_cached_response(self, service: ServiceKey) -> _CachedPollResponse:
        if (response := self._cached_responses_by_service.get(service)) is None:
            response = self._cached_responses_by_service[service] = self._make_response(service)
            asyncio.get_running_loop().call_later(
                RESPONSE_CACHE_S, self._cached_responses_by_service.pop, service, None
            )
        return response

    def _make_response(self, service: ServiceKey) -> _CachedPollResponse:
        spec, shares = (
            self._balancer_spec.find_service(build_resource_name(*service)),
            self._traffic_tracker.find_shares(service),
        )
        message = PollServiceResponse(
            affinity_key=spec.affinity_key or "",
            same_host_first=spec.same_host_first,
            has_own_ranking=self._has_custom_ranking,
            has_queue=spec.has_queue,
        )
        entries = list_usable_entries(self._get_live_view(), scope=service[0], service_name=service[1])
        if not entries and not is_service_known(self._get_live_view(), service):
            return _CachedPollResponse("unknown", None, LONG_POLL_TIMEOUT_S)
        # The balancers of other hosts do not know a member that only this host can reach.
        if spec.has_queue and not any(each.registration.is_local for each in entries):
            message.queue_balancers.extend(self._queue_balancers)
        locations = sorted((each.registration.location for each in entries), key=lambda at: (at.host_name, at.port))
        loads = [self._traffic_tracker.estimate_load(location) for location in locations]
        for location, load in zip(locations, loads, strict=True):
            message.members.add(
                host_name=location.host_name,
                port=location.port,
                share=shares.get(location),
                capacity=load.request_capacity,
                reports_load=self._traffic_tracker.find_load_report(location) is not None,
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
        return _CachedPollResponse(
            message.version,
            message.SerializeToString(),
            QUIET_SERVICE_LONG_POLL_TIMEOUT_S if is_quiet else LONG_POLL_TIMEOUT_S,
        )
