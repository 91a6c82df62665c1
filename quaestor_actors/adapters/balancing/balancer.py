"""Runs the balancer, with one thread that monitors all locations and gRPC's thread that answers clients.

`BalancerServer` is the interface that the balancer actor calls from its own thread. `_BalancerEngine` runs on the
monitoring thread's event loop: it passes events to the pure logic in `core.balancing`, and performs the effects. Events
and client requests are handled one at a time, so none of them sees a half-updated list of locations.

A request goes through `frontend.Frontend`, `_BalancerEngine.discover_top` and `core.balancing.top_locations` to the
sorted locations that `core.balancing.ranking` maintains.
"""

from __future__ import annotations

import asyncio
import math
import random
import threading
import time
from collections import deque
from collections.abc import Callable, Container, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import asdict, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, assert_never
from weakref import WeakValueDictionary

from quaestor_actors.adapters.balancing.frontend import Frontend, FrontendLifecycleState
from quaestor_actors.adapters.balancing.hand_outs import HandOutExchange
from quaestor_actors.adapters.balancing.load_watch import LoadWatch
from quaestor_actors.adapters.balancing.queues import TICK_S, ServiceQueues
from quaestor_actors.adapters.balancing.ranking_plugin import load_ranking_or_default
from quaestor_actors.adapters.balancing.service_polls import PollReplyCallback, ServiceLongPollHandler
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.server_connection import Credentials
from quaestor_actors.adapters.connections.tls import load_channel_credentials
from quaestor_actors.adapters.health.grpc_health import (
    HealthReport,
    HealthTarget,
    HealthTiming,
    HealthWatch,
)
from quaestor_actors.adapters.records.counter_file import MetricCounterFile
from quaestor_actors.core.balancing.ejection import MemberErrorStats
from quaestor_actors.core.balancing.live_view import (
    ConnectLocation,
    DisconnectLocation,
    Effect,
    Event,
    HealthChanged,
    LiveLocation,
    LiveView,
    LoadReported,
    LoadRequestFailed,
    LocationListReplaced,
    LocationOffered,
    LocationsAddedOrRemoved,
    LocationWithheld,
    OfferStatus,
    StartLoadMonitoring,
    StopLoadMonitoring,
    discover_shuffled_locations,
    is_last_usable_location,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.objections import (
    PublishedLocations,
    collect_call_counts_per_location,
    explain_unsafe_replacement,
)
from quaestor_actors.core.balancing.orca import OrcaLoad
from quaestor_actors.core.balancing.ranking import Candidate, LeastLoaded, Ranking
from quaestor_actors.core.balancing.top_locations import TopLocations
from quaestor_actors.core.balancing.traffic import (
    ClientReport,
    LocationEjected,
    LocationRestored,
    ServiceKey,
    SharesChanged,
    TrafficTracker,
)
from quaestor_actors.core.balancing.traffic import Effect as TrafficEffect
from quaestor_actors.core.location import ClientTls, Location, QueueLength, Registration
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.metrics.counter_files import build_discovery_counter_file_name
from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery, LocationCallCounts, ServiceAddress
from quaestor_actors.core.spec import BalancerSpec, XdsSpec
from quaestor_actors.core.xds.clients import XdsClient, XdsRejected
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.adapters.dns.answers import DnsResponder
    from quaestor_actors.adapters.dns.location_watch import LocationWatch
    from quaestor_actors.adapters.xds.control_plane import XdsControlPlane

HEALTH_HEARTBEAT_INTERVAL_S = 300.0
"""The seconds between two health checks of a location.

Load requests are more frequent, and find a hung location first.
"""

MAX_RECONNECTS_TO_FIND_SUCCESSOR = 3
"""The maximum number of reconnects when a service's last usable location reports NOT_SERVING.

The member may be handing its port over to its successor, and a new connection may reach either process.
"""

ANSWER_LONG_POLLS_AFTER_DRAIN_S = 0.02
"""The seconds after which a draining balancer answers its waiting long polls.

By then it has ceased to accept requests.
"""

TRAFFIC_SHARE_UPDATE_INTERVAL_S = 0.2
"""The seconds between two updates of the call shares of members on probation or in slow start."""

HAND_OUT_FLUSH_INTERVAL_S = 0.1
"""The seconds between two batches of hand-outs that gRPC's thread passes to the event loop.

Waking the loop for each hand-out would take longer than the answer itself. The first one after a pause passes at once.
"""

HAND_OUT_SYNC_DELAY_PER_FRONTEND_S = 0.002
"""The seconds between two broadcasts of a frontend's hand-outs, for each other frontend that gets them.

The interval thus grows with the number of frontends, and the rate of messages per frontend stays the same.
"""

MAX_UNTHROTTLED_HAND_OUT_MESSAGES = 16
"""The number of messages about hand-outs that a frontend may send to the others before it is throttled.

Sending the first ones at once lets simultaneous clients of different frontends get different locations.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerBecameReady:
    """A notice that the balancer has checked all locations for the first time, and is about to serve.

    The balancer reports SERVING as soon as `on_notice` has returned from this notice.
    """


BalancerEvent = (
    LocationOffered | LocationWithheld | LocationEjected | LocationRestored | BalancerBecameReady | XdsRejected
)
"""Any event that the balancer reports to its owner.

The notices say which locations get clients, which do not and why, and what xDS clients reject.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationStatus:
    """One registered location as the balancer sees it."""

    registration: Registration
    status: OfferStatus
    reason: str
    report: LoadReport | None
    load: float | None
    """The load by which the location is ranked, from 0 (idle) to 1 (full), or None if it is not offered.

    It includes hand-outs. A busy location has 1.
    """
    handed_out: int
    """The number of hand-outs of this location that its last load report does not include yet."""
    report_age_s: float | None
    weight: float | None = None
    """The location's load-balancing weight, or None if the location is not offered.

    It is the weight that xDS clients get. Without xDS, it is the number of requests that the location can handle.
    """
    errors: MemberErrorStats = field(default_factory=MemberErrorStats)
    counts_failures: bool = False
    """Whether the server counts its failed calls itself, rather than clients reporting them."""
    share: float = 1.0
    """The location's share of the calls, which is below 1 in slow start or probation, and 0 while ejected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerStatus:
    """The state of the balancer at one moment, as plain data that can be sent to another process."""

    host_name: str
    port: int
    state: FrontendLifecycleState
    requests_answered: int
    locations: tuple[LocationStatus, ...]
    """The status of each location, sorted by location."""


class BalancerServer:
    """Watches the registered locations and returns the best ones to clients.

    Call the methods from one thread, but not from the balancer's own. Nothing is created before `start`, so an
    instance may be made in a process that forks. After `on_crash`, the owner must end its process.
    """

    def __init__(
        self,
        spec: BalancerSpec,
        *,
        number: int = 1,
        directory: Path | None = None,
        on_notice: Callable[[BalancerEvent], None],
        on_crash: Callable[[BaseException], None],
        ranking: Ranking | None = None,
        queue_balancers: Sequence[str] = (),
    ) -> None:
        """Store the settings; `start` starts the balancer.

        Args:
            spec: The address, the ranking and the timeouts.
            number: The number of this balancer among the `spec.frontends` that share the port, from 1.
            directory: A directory that only the user can enter. Balancers that share a port find each other there, and
                each counts its requests there.
            on_notice: Called on the balancer's thread with each notice; must not block.
            on_crash: Called on the balancer's thread with an unexpected error.
            ranking: Replaces the ranking that the specification names.
            queue_balancers: The addresses of all balancers that offer the same members, in the order in which
                clients try them for a queue.
        """
        self._spec = spec
        self._loop = LoopThread(name="balancer", on_crash=on_crash)
        exchange = None
        if directory is not None and spec.frontends > 1:
            exchange = HandOutExchange(directory, number=number, count=spec.frontends)
        self._engine = _BalancerEngine(
            spec=spec,
            loop=self._loop,
            exchange=exchange,
            on_notice=on_notice,
            ranking=ranking or load_ranking_or_default(spec, seed=number - 1),
            counter=MetricCounterFile(
                None if directory is None else directory / build_discovery_counter_file_name(number)
            ),
            queue_balancers=queue_balancers,
        )
        self._port = spec.port

    def start(self) -> int:
        """Start the thread, listen, and return the port. Health is NOT_SERVING until all locations are checked.

        Raises:
            ConflictError: The port is taken; the message names the port and its process.
            ConfigError: The certificate is unusable.
            OperationError: The host name or the port cannot be used.
        """
        self._loop.start()
        try:
            self._port = self._loop.call(self._engine.start()).result()
        except BaseException:
            self._loop.stop()
            raise
        return self._port

    def set_registrations(self, registrations: Iterable[Registration]) -> None:
        """Replace all registered locations, asynchronously on the balancer's thread.

        A location with another incarnation than before is a new one: its old connection is dropped at once.
        """
        event = LocationListReplaced(registrations=tuple(registrations))
        self._loop.post(lambda: self._engine.apply_registry_change(event))

    def change_registrations(self, *, added: Iterable[Registration], removed: Iterable[Location]) -> None:
        """Add or replace some locations and remove others. The change is applied later, on the balancer's thread.

        Before the first `set_registrations`, no client is told that a service has no locations.
        """
        event = LocationsAddedOrRemoved(added_registrations=tuple(added), removed_locations=tuple(removed))
        self._loop.post(lambda: self._engine.apply_registry_change(event))

    def find_objections(self, questions: Sequence[IsSuccessorOfferedQuery]) -> tuple[str, ...]:
        """Return, for each planned replacement of a location, why it would harm clients now, or an empty text.

        The answers take all earlier changes of the registrations into account.
        """
        return self._loop.call(self._engine.find_objections(questions)).result()

    def count_calls(self, places: Sequence[ServiceAddress]) -> tuple[LocationCallCounts, ...]:
        """Return the counts of ended calls at each service address, without blocking the balancer."""
        return collect_call_counts_per_location(self._engine.view, places, self._engine.traffic_tracker)

    def drain(self, grace_s: float) -> None:
        """Report NOT_SERVING, finish running requests within `grace_s` seconds, and stop listening."""
        self._loop.call(self._engine.drain(grace_s)).result()

    def stop(self) -> None:
        """Stop listening and watching at once, and end the thread. A second call has no effect."""
        if self._loop.is_running:
            self._loop.call(self._engine.close()).result()
            self._loop.stop()

    def list_xds_clients(self) -> tuple[XdsClient, ...]:
        """Return the connected xDS clients without blocking the balancer, or none if xDS is not configured."""
        return () if self._engine.xds is None else self._engine.xds.list_clients()

    def measure_queues(self) -> tuple[QueueLength, ...]:
        """Return the length of each queue, without waiting for the balancer's loop."""
        return self._engine.queues.measure()

    def list_ejected_addresses(self) -> frozenset[str]:
        """Return the addresses of the ejected locations, without blocking the balancer."""
        return frozenset(location.address for location in self._engine.traffic_tracker.list_ejected_members())

    def build_status(self, addresses: frozenset[str] | None = None) -> BalancerStatus:
        """Return a snapshot of the balancer's state, without blocking the balancer.

        Call this after `start`. With `addresses`, it has only the locations at these.
        """
        now, known = self._loop.time(), self._engine.view.iter_entries()
        wanted = (entry for entry in known if addresses is None or entry.registration.location.address in addresses)
        entries = sorted(wanted, key=lambda entry: entry.registration.location)
        return BalancerStatus(
            host_name=self._spec.host_name,
            port=self._port,
            state=self._engine.frontend.state,
            requests_answered=self._engine.frontend.requests_answered,
            locations=tuple(_build_location_status(entry, self._engine, now=now) for entry in entries),
        )


class _BalancerEngine:
    """Applies events to the balancer's view of the locations, and performs the effects on the event loop.

    It is the `LoadListener` of the load watch and the `Discovery` of the frontend, which is called on gRPC's thread.
    """

    def __init__(
        self,
        *,
        spec: BalancerSpec,
        loop: LoopThread,
        exchange: HandOutExchange | None,
        on_notice: Callable[[BalancerEvent], None],
        ranking: Ranking,
        counter: MetricCounterFile,
        queue_balancers: Sequence[str],
    ) -> None:
        self.top_locations = TopLocations(ranking, load_report_max_age_s=spec.load_report_max_age_s)
        self.traffic_tracker = TrafficTracker(lambda service: spec.find_service(build_resource_name(*service)))
        self.queues = ServiceQueues(
            spec, view=lambda: self.view, traffic=self.traffic_tracker, on_client=partial(loop.post, self._tick_queues)
        )
        self.take_slots = self.queues.serve
        self._queue_timer: asyncio.TimerHandle | None = None
        self.frontend = Frontend(spec=spec, discovery=self, counter=counter)
        self.xds: XdsControlPlane | None = None
        self._spec = spec
        self._loop = loop
        self._hand_out_exchange = exchange
        self._event_callback = on_notice
        self._share_update_timer: asyncio.TimerHandle | None = None
        self._polls = ServiceLongPollHandler(
            spec,
            view=lambda: self.view,
            traffic=self.traffic_tracker,
            on_report=self._on_client_report,
            has_own_ranking=not isinstance(ranking, LeastLoaded),
            queue_balancers=queue_balancers,
        )
        self._view_lock = threading.Lock()
        """The lock that is held while the view of the locations or their hand-outs change."""
        self._pending_hand_outs = deque[Location]()
        """The locations that were given to clients, and that the event loop has not recorded yet."""
        self._is_flush_scheduled = False
        """Whether the loop is already going to flush the pending hand-outs."""
        self._flush_timer: asyncio.TimerHandle | None = None
        self._flush_interval_s = (
            HAND_OUT_FLUSH_INTERVAL_S if exchange is None else HAND_OUT_SYNC_DELAY_PER_FRONTEND_S * (spec.frontends - 1)
        )
        self._hand_out_burst_allowance_s = (
            0.0 if exchange is None else self._flush_interval_s * (MAX_UNTHROTTLED_HAND_OUT_MESSAGES - 1)
        )
        self._next_flush_at = -math.inf
        self._random = random.Random()  # noqa: S311 - spreads load, keeps no secret
        self._has_registrations = False
        self._unchecked_registrations: set[Registration] = set()
        self._reconnect_attempts_by_location: dict[Registration, int] = {}
        """The number of reconnects so far to find a replacement process, by location.

        It has only the locations that await the first answer over a new connection.
        """
        timing = HealthTiming(
            response_timeout_s=spec.response_timeout_s, heartbeat_interval_s=HEALTH_HEARTBEAT_INTERVAL_S
        )
        self._credentials = WeakValueDictionary[ClientTls, Credentials]()
        """The credentials for each set of TLS files, while a watched location uses them."""
        self._health_watch: HealthWatch[Registration] | LocationWatch
        self._dns: DnsResponder | None = None
        self._dns_listeners = ExitStack()
        self._non_grpc_registrations: Container[Registration] = ()
        if spec.dns is None:
            self._health_watch = HealthWatch(
                loop=loop,
                timing=timing,
                on_report=self._on_health_report,
                may_use_other_protocol=lambda one: not one.is_static,
            )
        else:
            # Imported here because only DNS needs it.
            from quaestor_actors.adapters.dns.location_watch import LocationWatch  # noqa: PLC0415

            self._health_watch = watch = LocationWatch(loop=loop, timing=timing, on_report=self._on_health_report)
            self._non_grpc_registrations = watch.non_grpc_servers
        self._load_watch = LoadWatch(
            loop=loop,
            response_timeout_s=spec.response_timeout_s,
            listener=self,
            is_server_responsive=self._health_watch.is_server_responsive,
        )

    @property
    def view(self) -> LiveView:
        """The current view of the locations. Any thread may read it."""
        return self.top_locations.view

    def discover(self, *, scope: str, service_name: str, max_count: int) -> tuple[Location, ...]:
        """Answer the `DiscoverServices` RPC with a service's usable locations in random order."""
        return discover_shuffled_locations(
            self.view,
            scope=scope,
            service_name=service_name,
            max_count=max_count,
            shuffle=self._random.shuffle,
        )

    def discover_top(self, *, scope: str, service_name: str, max_count: int) -> tuple[Location, ...]:
        """Answer the `DiscoverTopServices` RPC with a service's best locations, and record the hand-outs."""
        service = scope, service_name
        shares, drawn = self.traffic_tracker.pick_member_by_share_not_load(service, self._random.random)
        with self._view_lock:
            locations = self.top_locations.discover_top(
                service, max_count, now=time.monotonic(), shares=shares, drawn_location=drawn
            )
        self._pending_hand_outs.extend(locations)
        if not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            self._loop.post(self._flush_hand_outs)
        return locations

    def handle_long_poll(self, request: PollServiceRequest, reply: PollReplyCallback) -> None:
        """Answer the long-polling `PollService` RPC."""
        self._polls.handle_poll(request, reply)

    def _tick_queues(self, *, is_due: bool = False) -> None:
        if is_due or self._queue_timer is None:
            again = partial(self._tick_queues, is_due=True)
            self._queue_timer = self._loop.call_later(TICK_S, again) if self.queues.tick() else None

    def _on_client_report(self, report: ClientReport) -> None:
        if self._hand_out_exchange is not None:
            self._hand_out_exchange.forward_client_report(report)
        self._apply_client_report(report)

    def _apply_client_report(self, report: ClientReport) -> None:
        self._perform_traffic_effects(self.traffic_tracker.record_client_report(report, now=self._loop.time()))

    def _perform_traffic_effects(self, effects: Iterable[TrafficEffect]) -> None:
        for effect in effects:
            if isinstance(effect, SharesChanged):
                self._notify_clients_of_changed_services({effect.service})
            else:
                self._event_callback(effect)
        if self._share_update_timer is None and self.traffic_tracker.needs_ticks:
            self._share_update_timer = self._loop.call_later(
                TRAFFIC_SHARE_UPDATE_INTERVAL_S, self._update_traffic_shares_on_timer
            )

    def _update_traffic_shares_on_timer(self) -> None:
        self._share_update_timer = None
        self._perform_traffic_effects(self.traffic_tracker.advance(self._loop.time()))

    def _notify_clients_of_changed_services(self, services: set[ServiceKey]) -> None:
        """Notify the queues, and the xDS and long-polling clients, about services whose locations may have changed."""
        self.queues.update_members(services)
        self._polls.schedule_replies_for_changes(services)
        if self.xds is not None:
            self.xds.refresh_services(services)

    def _flush_hand_outs(self) -> None:
        """Record the latest hand-outs, send them to the other frontends, and schedule the next flush."""
        if self._flush_timer is not None:
            return
        self._load_watch.record_demand()
        locations = [self._pending_hand_outs.popleft() for _ in range(len(self._pending_hand_outs))]
        now = self._loop.time()
        self._load_watch.record_hand_outs(locations)
        if self._hand_out_exchange is not None:
            self._hand_out_exchange.broadcast_hand_outs(locations)
        self._next_flush_at = max(self._next_flush_at, now - self._hand_out_burst_allowance_s) + self._flush_interval_s
        if self._next_flush_at > now:
            self._flush_timer = self._loop.call_later(self._next_flush_at - now, self._flush_pending_hand_outs)
        else:
            self._flush_pending_hand_outs()

    def _flush_pending_hand_outs(self) -> None:
        self._flush_timer = None
        self._is_flush_scheduled = False
        # A request may have seen the old value just now.
        if self._pending_hand_outs:
            self._is_flush_scheduled = True
            self._flush_hand_outs()

    def apply_registry_change(self, event: LocationListReplaced | LocationsAddedOrRemoved) -> None:
        """Apply a change of the registry."""
        self._has_registrations = True
        self._apply_event(event)

    async def find_objections(self, questions: Sequence[IsSuccessorOfferedQuery]) -> tuple[str, ...]:
        """Return, for each planned replacement of a location, why it would harm clients now, or an empty text."""
        if self.frontend.state is FrontendLifecycleState.WAITING:
            # Clients still use what the previous balancer has told them.
            return ("has not checked all locations since its start",) * len(questions)
        protocols = PublishedLocations(
            is_in_xds=None if self.xds is None else self.xds.is_published,
            has_dns_address=None if self._dns is None else self._dns.has_address,
            non_grpc_servers=self._non_grpc_registrations,
        )
        return tuple(explain_unsafe_replacement(self.view, question, protocols) for question in questions)

    def has_unreported_hand_outs(self, registration: Registration) -> bool:
        """Return whether clients were sent to a location that its load reports do not include yet."""
        with self._view_lock:
            return self.top_locations.has_unreported_hand_outs(registration.location, now=self._loop.time())

    def on_load_requested(self, registration: Registration) -> None:
        """Record that the balancer has sent a `ReportLoad` request to a location."""
        with self._view_lock:
            self.top_locations.record_load_poll(registration.location)

    def on_load_reported(self, registration: Registration, report: LoadReport) -> None:
        """Apply a load report."""
        if self.xds is not None:
            self.xds.on_load_report(registration.location, report)
        self._perform_traffic_effects(
            self.traffic_tracker.record_load_report(registration.location, report, now=self._loop.time())
        )
        self._apply_event(LoadReported(registration=registration, report=report))
        self.queues.record_load(registration.location, report)

    def on_load_pushed(self, registration: Registration, report: LoadReport) -> None:
        """Apply a load report that a location has pushed over a stream."""
        # As if `ReportLoad` had just been called: without a count of started requests, the report then includes all
        # hand-outs until now.
        self.on_load_requested(registration)
        self.on_load_reported(registration, report)

    def on_load_failed(self, registration: Registration, reason: str) -> None:
        """Apply a failed load request."""
        self._apply_event(LoadRequestFailed(registration=registration, reason=reason))

    def on_too_busy_to_report_load(self, registration: Registration, reason: str) -> None:
        """Record that a location is too busy to report its load."""
        self._apply_event(LoadRequestFailed(registration=registration, reason=reason, is_server_busy=True))

    def on_load_refused(self, registration: Registration, reason: str) -> None:
        """Record that a location refuses to report its load.

        If a capacity is configured, the location is ranked by an estimate.
        """
        location = registration.location
        self.traffic_tracker.clear_load_report(location)
        if self._spec.find_service(build_resource_name(location.scope, location.service_name)).request_capacity is None:
            self._apply_event(LoadRequestFailed(registration=registration, reason=reason, reports_no_load=True))
        else:
            self._apply_event(
                LoadReported(registration=registration, report=self.traffic_tracker.estimate_load(location))
            )

    def on_orca_reported(self, registration: Registration, load: OrcaLoad | None) -> None:
        """Record the ORCA load report of a location that does not report its load otherwise."""
        self.traffic_tracker.record_orca_load(registration.location, load)

    async def start(self) -> int:
        """Start listening to the other frontends and then to clients, and return the port."""
        if self._hand_out_exchange is not None:
            self._hand_out_exchange.start(self._on_remote_hand_outs, self._apply_client_report)
        port = await self.frontend.start()
        if self._spec.dns is not None:
            # Imported here because nobody else needs dnspython.
            from quaestor_actors.adapters.dns.server import start_dns_server  # noqa: PLC0415

            self._dns = await start_dns_server(
                self._spec.dns,
                self._dns_listeners,
                is_shared=self._spec.frontends > 1,
                loop=self._loop,
                discovery=self,
                non_grpc_servers=self._non_grpc_registrations,
            )
        if self._spec.xds is not None:
            self.xds = await self._start_xds(self._spec.xds)
        return port

    async def _start_xds(self, spec: XdsSpec) -> XdsControlPlane:
        # Its messages take 6 MB, and their package belongs to an extra.
        from quaestor_actors.adapters.xds.control_plane import XdsControlPlane  # noqa: PLC0415

        control_plane = XdsControlPlane(
            self._spec,
            spec,
            loop=self._loop,
            view=lambda: self.view,
            record_demand=self._load_watch.record_demand,
            on_rejection=self._event_callback,
            traffic=self.traffic_tracker,
            on_calls=self._on_client_report,
        )
        await control_plane.start()
        return control_plane

    async def drain(self, grace_s: float) -> None:
        """Stop accepting requests, and give the running ones `grace_s` seconds to finish."""
        # Afterwards, so that the clients' next requests are refused.
        asyncio.get_running_loop().call_later(ANSWER_LONG_POLLS_AFTER_DRAIN_S, self._polls.release_all)
        self.queues.close()
        await self.frontend.drain(grace_s)

    async def close(self) -> None:
        """Stop all servers, timers and monitoring at once."""
        self.queues.close()
        await self.frontend.drain(0)
        self._polls.release_all()
        if self._share_update_timer is not None:
            self._share_update_timer.cancel()
        if self.xds is not None:
            await self.xds.close()
        if self._flush_timer is not None:
            self._flush_timer.cancel()
        if self._hand_out_exchange is not None:
            self._hand_out_exchange.close()
        self._dns_listeners.close()
        self._load_watch.close()
        await self._health_watch.close()

    def _on_remote_hand_outs(self, locations: Sequence[Location]) -> None:
        self._load_watch.record_demand()
        with self._view_lock:
            self.top_locations.record_remote_hand_outs(locations, now=self._loop.time())
        self._load_watch.record_hand_outs(locations)

    def _on_health_report(self, report: HealthReport[Registration]) -> None:
        registration, tries = report.key, self._reconnect_attempts_by_location.pop(report.key, 0)
        says_no = report.health is Health.NOT_SERVING and not report.is_unknown
        if says_no and tries < MAX_RECONNECTS_TO_FIND_SUCCESSOR and is_last_usable_location(self.view, registration):
            # The process may be handing its port over. It keeps this connection until its last request has ended.
            self._reconnect_attempts_by_location[registration] = tries + 1
            self._load_watch.stop(registration)
            self._health_watch.add(registration, self._build_health_target(registration))
            return
        self._apply_event(
            HealthChanged(
                registration=registration,
                health=report.health,
                detail=report.detail,
                is_health_unknown=report.is_unknown,
            )
        )
        if (
            tries
            and (entry := self.view.find_live_location(registration)) is not None
            and entry.health is Health.SERVING
        ):
            self._perform_effect(StartLoadMonitoring(registration=registration))

    def _apply_event(self, event: Event) -> None:
        with self._view_lock:
            before = self.view
            effects = self.top_locations.apply_event(event, now=self._loop.time())
        for effect in effects:
            self._perform_effect(effect)
        if isinstance(event, LocationListReplaced | LocationsAddedOrRemoved):
            if self._dns is not None:
                self._dns.update_service_names()
            self._notify_clients_of_changed_services(_list_affected_services(event, before, self.view))
        elif effects or _affects_offered_locations(event, before, self.view):
            self._track_or_forget_member_traffic(event.registration)
            self._notify_clients_of_changed_services(_list_affected_services(event, before, self.view))
        if self.frontend.state is FrontendLifecycleState.WAITING and self._has_registrations:
            self._serve_if_all_locations_checked(event, effects)

    def _track_or_forget_member_traffic(self, registration: Registration) -> None:
        entry, now = self.view.find_live_location(registration), self._loop.time()
        if entry is None:
            return
        if entry.health in {Health.SERVING, Health.BUSY}:
            is_new = self.frontend.state is not FrontendLifecycleState.WAITING
            effects = self.traffic_tracker.track_member(registration, is_usable=entry.is_usable, is_new=is_new, now=now)
        else:
            effects = self.traffic_tracker.forget_member(registration, now=now)
        self._perform_traffic_effects(effects)

    def _serve_if_all_locations_checked(self, event: Event, effects: Iterable[Effect]) -> None:
        """Start serving when it is known for every location whether clients can be sent there."""
        changed = [each.registration for each in effects if isinstance(each, ConnectLocation | DisconnectLocation)]
        if isinstance(event, LocationListReplaced | LocationsAddedOrRemoved):
            self._unchecked_registrations.update(changed)
        else:
            changed.append(event.registration)
        for registration in changed:
            if (entry := self.view.find_live_location(registration)) is None or entry.status is not OfferStatus.PENDING:
                self._unchecked_registrations.discard(registration)
        if not self._unchecked_registrations:
            self._event_callback(BalancerBecameReady())
            self.frontend.set_serving()
            if self.xds is not None:
                self.xds.start_serving()
            if self._dns is not None:
                self._dns.start_serving()

    def _perform_effect(self, effect: Effect) -> None:
        match effect:
            case ConnectLocation(registration=registration):
                self._health_watch.add(registration, self._build_health_target(registration))
            case DisconnectLocation(registration=registration):
                self._reconnect_attempts_by_location.pop(registration, None)
                self._load_watch.stop(registration)
                self._health_watch.remove(registration)
                self._perform_traffic_effects(self.traffic_tracker.forget_member(registration, now=self._loop.time()))
                if self.xds is not None:
                    self.xds.forget_member(registration)
            case StartLoadMonitoring(registration=registration):
                channel = self._health_watch.get_channel(registration)
                # There is one, because it has just reported the health.
                assert channel is not None  # noqa: S101
                self._load_watch.start(
                    registration, channel, is_watchable=not self._health_watch.has_low_stream_limit(registration)
                )
            case StopLoadMonitoring(registration=registration):
                self._load_watch.stop(registration)
            case LocationOffered():
                self._event_callback(effect)
            case LocationWithheld(registration=registration):
                if self.xds is not None:
                    self.xds.forget_member(registration)
                self._event_callback(effect)
            case _:
                assert_never(effect)

    def _build_health_target(self, registration: Registration) -> HealthTarget:
        location = registration.location
        return HealthTarget(
            address=location.address,
            service_names=(location.service_name,),
            credentials=self._get_credentials(registration.tls) if location.use_tls else None,
        )

    def _get_credentials(self, tls: ClientTls) -> Credentials:
        """Return the cached credentials for some TLS files, so that a server's locations share a connection."""
        if (credentials := self._credentials.get(tls)) is None:
            files = asdict(tls)
            files["ca_certificate_file"] = files["ca_certificate_file"] or self._spec.ca_certificate_file
            credentials = self._credentials[tls] = partial(load_channel_credentials, **files)
        return credentials


def _affects_offered_locations(
    event: HealthChanged | LoadReported | LoadRequestFailed, before: LiveView, after: LiveView
) -> bool:
    """Return whether an event may change which locations clients get.

    Most events only repeat what is known.
    """
    if not isinstance(event, LoadRequestFailed):
        return isinstance(event, HealthChanged)
    return before.find_live_location(event.registration) != after.find_live_location(event.registration)


def _list_affected_services(event: Event, before: LiveView, after: LiveView) -> set[tuple[str, str]]:
    """Return the scopes and names of the services that an event may have changed."""
    match event:
        case LocationListReplaced():
            return {*before.services, *after.services}
        case LocationsAddedOrRemoved(added_registrations=added, removed_locations=removed):
            locations = [*(each.location for each in added), *removed]
        case _:
            locations = [event.registration.location]
    return {(location.scope, location.service_name) for location in locations}


def _build_location_status(entry: LiveLocation, engine: _BalancerEngine, *, now: float) -> LocationStatus:
    location, traffic = entry.registration.location, engine.traffic_tracker
    candidate = engine.top_locations.find_candidate(entry)
    return LocationStatus(
        registration=entry.registration,
        status=entry.status,
        reason=entry.offer_status_reason,
        report=None if candidate is None else candidate.report,
        load=_compute_load(entry, candidate),
        handed_out=0 if candidate is None else candidate.handed_out,
        report_age_s=None if entry.load_reported_at is None else now - entry.load_reported_at,
        weight=_compute_weight(entry, engine.xds),
        errors=traffic.get_error_stats(location, now=now),
        counts_failures=traffic.counts_failures(location),
        share=traffic.find_shares((location.scope, location.service_name)).get(location, 1.0),
    )


def _compute_weight(entry: LiveLocation, xds: XdsControlPlane | None) -> float | None:
    if entry.ranking_candidate is None or not entry.is_offered:
        return None
    return (
        entry.ranking_candidate.report.request_capacity if xds is None else xds.get_weight(entry.registration.location)
    )


def _compute_load(entry: LiveLocation, candidate: Candidate | None) -> float | None:
    if entry.fallback_candidate_while_busy is not None:
        return 1.0
    return candidate.load if candidate is not None and entry.is_offered else None
