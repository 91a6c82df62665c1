"""The balancer: it watches every registered location, and tells clients which one to call.

Its actor passes on what `actors/registry/registry_actor.py` sends. Three threads meet here:

- The actor's thread calls `BalancerServer`, which posts to the loop.
- The loop runs `_Engine`. Each change of the registry, of a health or of a load becomes an event. `_apply` has the
  core decide on it, and `_perform` carries out the effects. So a new location takes the path `on_registry_changed`,
  `_on_health`, `on_load_reported`, and is then offered.
- gRPC's thread brings a client's request from `frontend.py` to `_Engine.discover_top`, which answers from memory.
  One lock keeps events and requests apart, so that none sees a half-updated order.

xDS, DNS, queues and long polls are further ways to give out the same view; skip them at first. Read
`core/balancing/live_view.py` next, which decides on the events.
"""

from __future__ import annotations

import asyncio
import random
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import asdict, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, assert_never
from weakref import WeakValueDictionary

from quaestor_actors.adapters.balancing.frontend import Frontend, FrontendState
from quaestor_actors.adapters.balancing.gateway_relay import GatewayRelay
from quaestor_actors.adapters.balancing.hand_outs import HandOutBatcher, HandOutExchange
from quaestor_actors.adapters.balancing.load_watch import LoadWatch
from quaestor_actors.adapters.balancing.places import QueuePlaces
from quaestor_actors.adapters.balancing.queues import ServiceQueues
from quaestor_actors.adapters.balancing.ranking_plugin import load_ranking_or_default
from quaestor_actors.adapters.balancing.service_polls import ServicePolls
from quaestor_actors.adapters.balancing.tallies import SAMPLE_INTERVAL_S, ServiceTallies
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.server_connection import Credentials
from quaestor_actors.adapters.connections.tls import load_channel_credentials
from quaestor_actors.adapters.health.grpc_health import HealthReport, HealthTarget, HealthTiming
from quaestor_actors.adapters.health.location_watch import LocationWatch
from quaestor_actors.adapters.records.call_log import CallLogWriter, Loss
from quaestor_actors.adapters.records.counter_file import MetricCounterFile
from quaestor_actors.core.balancing.call_record import CallRecord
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
    LocationEvent,
    LocationListReplaced,
    LocationOffered,
    LocationsAddedOrRemoved,
    LocationWithheld,
    OfferStatus,
    RegistryEvent,
    ServiceKey,
    StartLoadMonitoring,
    StopLoadMonitoring,
    discover,
    get_service_key,
    is_last_usable,
)
from quaestor_actors.core.balancing.load import LoadReport, OrcaLoad
from quaestor_actors.core.balancing.objections import PublishedLocations, count_calls, find_objection
from quaestor_actors.core.balancing.ranking import LeastLoaded, Ranking
from quaestor_actors.core.balancing.timing import TICK_S
from quaestor_actors.core.balancing.top_locations import TopLocations
from quaestor_actors.core.balancing.traffic import (
    ClientReport,
    LocationEjected,
    LocationRestored,
    SharesChanged,
    TrafficEffect,
    TrafficTracker,
)
from quaestor_actors.core.location import ClientTls, Location, QueueLength, Registration
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.metrics.counter_files import name_discovery_file
from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery, LocationCallCounts, ServiceAddress
from quaestor_actors.core.pool_question import PoolAnswer, PoolQuestion
from quaestor_actors.core.service_report import ServiceReport
from quaestor_actors.core.spec import BalancerSpec, ServiceSpec
from quaestor_actors.core.xds.clients import XdsClient, XdsRejected
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.adapters.dns.answers import DnsResponder
    from quaestor_actors.adapters.xds.control_plane import XdsControlPlane

HEARTBEAT_INTERVAL_S = 300.0
"""Between two health checks of a location. Load requests are more frequent, and find a hung one first."""
MAX_RECONNECTS = 3
"""To find the successor of a service's last member. While they share a port, a connection may reach either."""
RELEASE_POLLS_AFTER_S = 0.02
"""By then a draining balancer has ceased to accept requests, so the clients' next polls are refused."""
SHARE_INTERVAL_S = 0.2
"""Between two updates of the shares of members on probation or in slow start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerBecameReady:
    """All locations are checked for the first time. The balancer serves as soon as `on_notice` returns."""


@dataclass(frozen=True, slots=True)
class MembersWanted:
    """Calls wait, and supervisors have members at rest. They should ask now."""

    service: str


_LocationNotice = LocationOffered | LocationWithheld | LocationEjected | LocationRestored
Notice = _LocationNotice | BalancerBecameReady | MembersWanted | XdsRejected


class BalancerServer:
    """The balancer, as its owner sees it. Call it from one thread, which must not be the loop.

    Nothing is created before `start`, so an instance may be made in a process that forks.

    Args:
        number: Among the `spec.frontends` that share the port, from 1.
        directory: Where those find each other, and count their requests and calls. Only the user may enter it.
        log_directory: Where the log of calls is written.
        on_notice: Called on the loop; must not block.
        on_crash: Called on the loop. The owner must then end its process.
        ranking: Replaces the one that `spec` names.
        queue_balancers: The hosts of all balancers that share their queues, by the balancers' sorted addresses.
        host: The one of these on which it runs.
    """

    def __init__(  # noqa: PLR0913 - its settings
        self,
        spec: BalancerSpec,
        *,
        number: int = 1,
        directory: Path | None = None,
        log_directory: Path | None = None,
        on_notice: Callable[[Notice], None],
        on_crash: Callable[[BaseException], None],
        ranking: Ranking | None = None,
        queue_balancers: Mapping[str, str] | None = None,
        host: str = "",
    ) -> None:
        self._host_name, self._port = spec.host_name, spec.port
        self._loop = LoopThread(name="balancer", on_crash=on_crash)
        exchange = None
        if directory is not None and spec.frontends > 1:
            exchange = HandOutExchange(directory, number=number, count=spec.frontends)
        ranking = ranking or load_ranking_or_default(spec, seed=number - 1)
        counter = MetricCounterFile(directory / name_discovery_file(number) if directory else None)
        self._call_log = CallLogWriter(log_directory) if log_directory and spec.queued_services else None
        self._engine = _Engine(
            spec,
            self._loop,
            ranking,
            on_notice,
            exchange=exchange,
            counter=counter,
            # All frontends know the same calls.
            tally_directory=directory if number == 1 else None,
            call_log=self._call_log,
            queue_balancers=queue_balancers or {},
            host=host,
        )
        self.places = self._engine.places

    def start(self) -> int:
        """Listen, and return the port. The balancer's health is NOT_SERVING until all locations are checked.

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
        if self._call_log is not None:
            self._call_log.start()
        return self._port

    def set_registrations(self, registrations: Iterable[Registration]) -> None:
        """Replace all locations. One with another incarnation is new: its old connection is dropped at once."""
        event = LocationListReplaced(registrations=tuple(registrations))
        self._loop.post(lambda: self._engine.on_registry_changed(event))

    def change_registrations(self, *, added: Iterable[Registration], removed: Iterable[Location]) -> None:
        """Before the first `set_registrations`, no client is told that a service has no locations."""
        event = LocationsAddedOrRemoved(added=tuple(added), removed=tuple(removed))
        self._loop.post(lambda: self._engine.on_registry_changed(event))

    def find_objections(self, questions: Sequence[IsSuccessorOfferedQuery]) -> tuple[str, ...]:
        """Return why each replacement would harm clients, or "". All earlier changes are applied first."""
        return self._loop.call(self._engine.find_objections(questions)).result()

    def await_threads(self) -> None:
        """Return when the loop has had a turn, and no thread holds the queues."""
        self._loop.call(asyncio.sleep(0)).result()
        self._engine.queues.measure()

    def drain(self, grace_s: float) -> None:
        """Report NOT_SERVING, finish the running requests within `grace_s`, and stop listening."""
        self._loop.call(self._engine.drain(grace_s)).result()

    def stop(self) -> None:
        if self._loop.is_running:
            self._loop.call(self._engine.close()).result()
            self._loop.stop()
        if self._call_log is not None:
            self._call_log.close()

    # These do not wait for the loop

    def count_calls(self, places: Sequence[ServiceAddress]) -> tuple[LocationCallCounts, ...]:
        return count_calls(self._engine.view, places, self._engine.traffic, self._engine.queues.add_figures)

    def ask_pools(self, question: PoolQuestion) -> tuple[PoolAnswer, ...]:
        return self._engine.queues.answer(question)

    def list_xds_clients(self) -> tuple[XdsClient, ...]:
        return () if self._engine.xds is None else self._engine.xds.list_clients()

    def measure_queues(self) -> tuple[QueueLength, ...]:
        return self._engine.queues.measure()

    def report_services(self, *, with_holders: bool = False, history_of: str = "") -> list[ServiceReport]:
        return self._engine.tallies.report(
            self._engine.queues, self.places, with_holders=with_holders, history_of=history_of
        )

    def list_calls(self, service: str, *, call_id: str, caller: str) -> list[CallRecord]:
        return self._engine.queues.list_calls(service, call_id=call_id, caller=caller)

    def list_log_losses(self) -> tuple[Loss, ...]:
        return () if self._call_log is None else self._call_log.list_losses()

    def list_unused_addresses(self) -> frozenset[str]:
        """Return those of the locations that are ejected or withheld."""
        withheld = (each.registration.location for each in self._engine.view.iter_entries() if each.withheld_since)
        return frozenset(location.address for location in (*self._engine.traffic.list_ejected(), *withheld))

    def build_status(self, addresses: frozenset[str] | None = None) -> BalancerStatus:
        """Call this after `start`. With `addresses`, the status has only the locations at these."""
        now, known = self._loop.time(), self._engine.view.iter_entries()
        wanted = (entry for entry in known if addresses is None or entry.registration.location.address in addresses)
        entries = sorted(wanted, key=lambda entry: entry.registration.location)
        return BalancerStatus(
            host_name=self._host_name,
            port=self._port,
            state=self._engine.frontend.state,
            requests_answered=self._engine.frontend.requests_answered,
            locations=tuple(self._engine.describe(entry, now) for entry in entries),
        )


class _Engine:
    """The frontend's `Discovery`, and the `LoadListener` of the load watch."""

    def __init__(  # noqa: PLR0913 - its owner makes the parts that have files
        self,
        spec: BalancerSpec,
        loop: LoopThread,
        ranking: Ranking,
        on_notice: Callable[[Notice], None],
        *,
        exchange: HandOutExchange | None,
        counter: MetricCounterFile,
        tally_directory: Path | None,
        call_log: CallLogWriter | None,
        queue_balancers: Mapping[str, str],
        host: str,
    ) -> None:
        self._spec, self._loop, self._exchange, self._on_notice = spec, loop, exchange, on_notice
        self._random = random.Random()  # noqa: S311 - spreads load, keeps no secret

        # What the balancer knows
        self._top = TopLocations(ranking, report_max_age_s=spec.load_report_max_age_s)
        self._lock = threading.Lock()
        """Held while `_top` changes."""
        self.traffic = TrafficTracker(lambda service: spec.find_service(build_resource_name(*service)))
        self._share_timer: asyncio.TimerHandle | None = None
        queued = spec.queued_services
        self.tallies = ServiceTallies(tally_directory, queued=queued, view=lambda: self.view, traffic=self.traffic)
        self._call_log = call_log
        self._sample_timer: asyncio.TimerHandle | None = None
        self._has_registrations = False
        self._unchecked: set[Registration] = set()

        # How it learns that
        self._health_watch = LocationWatch(
            loop=loop,
            timing=HealthTiming(response_timeout_s=spec.response_timeout_s, heartbeat_interval_s=HEARTBEAT_INTERVAL_S),
            on_report=self._on_health,
            has_dns=spec.dns is not None,
            find_service=self._find_service,
            is_full=lambda location: self.queues.is_full(location),  # noqa: PLW0108 - it is made below
            complete_tls=self._complete_tls,
        )
        self._non_grpc_servers = self._health_watch.non_grpc_servers
        self._reconnects: dict[Registration, int] = {}
        """How many there were, for each location that awaits the first answer over a new connection."""
        self._credentials = WeakValueDictionary[ClientTls, Credentials]()
        self._load_watch = LoadWatch(
            loop=loop,
            response_timeout_s=spec.response_timeout_s,
            listener=self,
            is_server_responsive=self._health_watch.is_server_responsive,
        )
        self._hand_outs = HandOutBatcher(loop, self._load_watch, exchange)

        # How it tells clients
        self.frontend = Frontend(spec=spec, discovery=self, counter=counter)
        self._polls = ServicePolls(
            spec,
            view=lambda: self.view,
            traffic=self.traffic,
            on_report=self._on_polled_report,
            is_resting=lambda service: self.queues.tell_rest(service),  # noqa: PLW0108 - it is made below
            has_only_gateway=lambda service: self.queues.has_only_gateway(service),  # noqa: PLW0108 - likewise
            has_own_ranking=not isinstance(ranking, LeastLoaded),
            get_order=lambda service: self.places.get_order(service),  # noqa: PLW0108 - likewise
        )
        self.queues: ServiceQueues = ServiceQueues(
            spec,
            view=lambda: self.view,
            traffic=self.traffic,
            on_client=self._start_ticks,
            on_traffic=self._publish_shares,
            on_ended=self._on_calls_ended,
            on_demand=lambda service: on_notice(MembersWanted(service)),
            on_poll_news=lambda service: self._polls.refresh([service]),
            poll_load=self._poll_now,
            post=loop.post,
        )
        self.places: QueuePlaces = QueuePlaces(
            spec,
            queue_balancers,
            host,
            queues=self.queues,
            view=lambda: self.view,
            on_order=lambda service: loop.post(partial(self._polls.refresh, [service])),
        )
        self.poll_service, self.take_slots = self._polls.poll, self.places.serve
        self.ask_gateway = GatewayRelay(tally_directory).ask
        self._queue_timer: asyncio.TimerHandle | None = None
        self.xds: XdsControlPlane | None = None
        self._dns: DnsResponder | None = None
        self._dns_listeners = ExitStack()

    # Requests of clients, on any thread

    @property
    def view(self) -> LiveView:
        return self._top.view

    def discover_top(self, *, scope: str, service_name: str, max_count: int) -> tuple[Location, ...]:
        service = scope, service_name
        shares, drawn = self.traffic.draw_member(service, self._random.random)
        with self._lock:
            locations = self._top.discover_top(service, max_count, now=time.monotonic(), shares=shares, drawn=drawn)
        self._hand_outs.add(locations)
        return locations

    def discover(self, *, scope: str, service_name: str, max_count: int) -> tuple[Location, ...]:
        return discover(self.view, (scope, service_name), max_count=max_count, shuffle=self._random.shuffle)

    # From events to effects

    def on_registry_changed(self, event: RegistryEvent) -> None:
        self._has_registrations = True
        self._apply(event)

    def _apply(self, event: Event) -> None:
        with self._lock:
            before = self.view
            effects = self._top.apply_event(event, now=self._loop.time())
        for effect in effects:
            self._perform(effect)
        if isinstance(event, RegistryEvent):
            if self._dns is not None:
                self._dns.update_service_names()
            self._notify_clients(_list_affected_services(event, before, self.view))
        elif effects or _may_change_offers(event, before, self.view):
            self._track(event.registration)
            self._notify_clients({get_service_key(event.registration.location)})
        if self.frontend.state is FrontendState.WAITING and self._has_registrations:
            self._serve_if_all_checked(event, effects)

    def _perform(self, effect: Effect) -> None:
        registration = effect.registration
        match effect:
            case ConnectLocation():
                self._watch_health(registration)
            case StartLoadMonitoring():
                self._watch_load(registration)
            case LocationOffered():
                self._on_notice(effect)
            case LocationWithheld():
                if self.xds is not None:
                    self.xds.forget_member(registration)
                self._on_notice(effect)
            case StopLoadMonitoring():
                self._load_watch.stop(registration)
            case DisconnectLocation():
                self._reconnects.pop(registration, None)
                self._load_watch.stop(registration)
                self._health_watch.remove(registration)
                self._publish_shares(self.traffic.forget_member(registration, now=self._loop.time()))
                if self.xds is not None:
                    self.xds.forget_member(registration)
            case _:
                assert_never(effect)

    def _notify_clients(self, services: set[ServiceKey]) -> None:
        self.queues.update_members(services)
        self._polls.refresh(services)
        if self.xds is not None:
            self.xds.refresh_services(services)

    def _serve_if_all_checked(self, event: Event, effects: Iterable[Effect]) -> None:
        changed = [each.registration for each in effects if isinstance(each, ConnectLocation | DisconnectLocation)]
        if isinstance(event, RegistryEvent):
            self._unchecked.update(changed)
        else:
            changed.append(event.registration)
        for registration in changed:
            if (entry := self.view.find_entry(registration)) is None or entry.status is not OfferStatus.PENDING:
                self._unchecked.discard(registration)
        if not self._unchecked:
            self._on_notice(BalancerBecameReady())
            self.frontend.set_serving()
            if self.xds is not None:
                self.xds.start_serving()
            if self._dns is not None:
                self._dns.start_serving()

    # Health

    def _watch_health(self, registration: Registration) -> None:
        location = registration.location
        credentials = self._get_credentials(registration.tls) if location.use_tls else None
        target = HealthTarget(address=location.address, service_names=(location.service_name,), credentials=credentials)
        self._health_watch.add(registration, target)

    def _on_health(self, report: HealthReport[Registration]) -> None:
        registration, health = report.key, report.health
        # A queue takes any server, and many report only their health as a whole.
        is_unlisted = any(each.is_unlisted for each in report.services)
        is_unknown = report.is_unknown or (is_unlisted and self._find_service(registration.location).has_queue)
        reconnects = self._reconnects.pop(registration, 0)
        says_no = health is Health.NOT_SERVING and not is_unknown
        if says_no and reconnects < MAX_RECONNECTS and is_last_usable(self.view, registration):
            # The process may be handing its port over. It keeps this connection until its last request has ended.
            self._reconnects[registration] = reconnects + 1
            self._load_watch.stop(registration)
            self._watch_health(registration)
            return
        self._apply(
            HealthChanged(registration=registration, health=health, detail=report.detail, is_unknown=is_unknown)
        )
        if reconnects and (entry := self.view.find_entry(registration)) is not None and entry.health is Health.SERVING:
            self._watch_load(registration)

    def _get_credentials(self, tls: ClientTls) -> Credentials:
        """Return the same object for the same files, so that a server's locations share a connection."""
        if (credentials := self._credentials.get(tls)) is None:
            credentials = self._credentials[tls] = partial(load_channel_credentials, **asdict(self._complete_tls(tls)))
        return credentials

    def _complete_tls(self, tls: ClientTls) -> ClientTls:
        return replace(tls, ca_certificate_file=tls.ca_certificate_file or self._spec.ca_certificate_file)

    def _find_service(self, location: Location) -> ServiceSpec:
        return self._spec.find_service(build_resource_name(*get_service_key(location)))

    # Load

    def _poll_now(self, location: Location) -> None:
        self._load_watch.poll_now(location)
        self._health_watch.check_now(location)

    def _watch_load(self, registration: Registration) -> None:
        if registration in self._non_grpc_servers:
            self._apply(LoadRequestFailed(registration=registration, reason="it speaks no gRPC", reports_no_load=True))
            return
        channel = self._health_watch.get_channel(registration)
        assert channel is not None  # noqa: S101 - it has just reported the health
        is_watchable = not self._health_watch.has_low_stream_limit(registration)
        service = self._find_service(registration.location)
        self._load_watch.start(registration, channel, is_watchable=is_watchable, service=service)

    def on_load_requested(self, registration: Registration) -> None:
        with self._lock:
            self._top.record_load_poll(registration.location)

    def on_load_reported(self, registration: Registration, report: LoadReport) -> None:
        location = registration.location
        if self.xds is not None:
            self.xds.on_load_report(location, report)
        self._publish_shares(self.traffic.record_load_report(location, report, now=self._loop.time()))
        self._apply(LoadReported(registration=registration, report=report))
        self.queues.record_load(location, report)

    def on_load_pushed(self, registration: Registration, report: LoadReport) -> None:
        # As if just polled: without a count of started requests, the report then includes all hand-outs until now.
        self.on_load_requested(registration)
        self.on_load_reported(registration, report)

    def on_load_failed(self, registration: Registration, reason: str) -> None:
        self._apply(LoadRequestFailed(registration=registration, reason=reason))

    def on_too_busy(self, registration: Registration, reason: str) -> None:
        self._apply(LoadRequestFailed(registration=registration, reason=reason, is_busy=True))

    def on_load_refused(self, registration: Registration, reason: str) -> None:
        """With a configured capacity, the location is ranked by an estimate."""
        location = registration.location
        self.traffic.clear_load_report(location)
        if self._spec.find_service(build_resource_name(location.scope, location.service_name)).request_capacity is None:
            self._apply(LoadRequestFailed(registration=registration, reason=reason, reports_no_load=True))
        else:
            self._apply(LoadReported(registration=registration, report=self.traffic.estimate_load(location)))

    def on_orca_reported(self, registration: Registration, load: OrcaLoad | None) -> None:
        self.traffic.record_orca_load(registration.location, load)

    def has_unreported_hand_outs(self, registration: Registration) -> bool:
        with self._lock:
            return self._top.has_unreported_hand_outs(registration.location, now=self._loop.time())

    def _on_remote_hand_outs(self, locations: Sequence[Location]) -> None:
        self._load_watch.record_demand()
        with self._lock:
            self._top.record_remote_hand_outs(locations, now=self._loop.time())
        self._load_watch.record_hand_outs(locations)

    # Traffic: the shares of failing and new members, and the queues

    def _track(self, registration: Registration) -> None:
        entry, now = self.view.find_entry(registration), self._loop.time()
        if entry is None:
            return
        if entry.health in {Health.SERVING, Health.BUSY}:
            is_new = self.frontend.state is not FrontendState.WAITING
            effects = self.traffic.track_member(registration, is_usable=entry.is_usable, is_new=is_new, now=now)
        else:
            effects = self.traffic.forget_member(registration, now=now)
        self._publish_shares(effects)

    def _on_calls_ended(self, service: str, calls: Sequence[CallRecord]) -> None:
        self.tallies.count_calls(service, calls)
        if self._call_log is not None:
            self._call_log.add(service, calls)

    def _on_polled_report(self, report: ClientReport) -> None:
        # Channels of 0.4.0 report the same calls to the queue.
        self._on_client_report(report._replace(ended_calls={}) if self.queues.has_served(report.service) else report)

    def _on_client_report(self, report: ClientReport) -> None:
        if self._exchange is not None:
            self._exchange.forward_client_report(report)
        self._record_client_report(report)

    def _record_client_report(self, report: ClientReport) -> None:
        self._publish_shares(self.traffic.record_client_report(report, now=self._loop.time()))

    def _publish_shares(self, effects: Iterable[TrafficEffect]) -> None:
        for effect in effects:
            if isinstance(effect, SharesChanged):
                self._notify_clients({effect.service})
            else:
                self._on_notice(effect)
        if calls := self.traffic.collect_calls():
            self.tallies.count_reported(calls)
            self._start_samples()
        if self._share_timer is None and self.traffic.needs_ticks:
            self._share_timer = self._loop.call_later(SHARE_INTERVAL_S, self._tick_shares)

    def _tick_shares(self) -> None:
        self._share_timer = None
        self._publish_shares(self.traffic.advance(self._loop.time()))

    def _start_ticks(self) -> None:
        self._queue_timer = self._queue_timer or self._loop.call_later(TICK_S, self._tick_queues)
        self._start_samples()

    def _tick_queues(self) -> None:
        self._queue_timer = None
        if self.queues.needs_ticks:
            self._start_ticks()
        self.queues.tick()

    def _start_samples(self) -> None:
        self._sample_timer = self._sample_timer or self._loop.call_later(SAMPLE_INTERVAL_S, self._sample)

    def _sample(self) -> None:
        self._sample_timer = None
        if self.tallies.sample(self.queues):
            self._start_samples()

    # Start and end

    async def start(self) -> int:
        spec = self._spec
        if self._exchange is not None:
            self._exchange.start(self._on_remote_hand_outs, self._record_client_report)
        port = await self.frontend.start()
        if spec.dns is not None:
            # Nobody else needs dnspython.
            from quaestor_actors.adapters.dns.server import start_dns_server  # noqa: PLC0415

            self._dns = await start_dns_server(
                spec.dns,
                self._dns_listeners,
                is_shared=spec.frontends > 1,
                loop=self._loop,
                discovery=self,
                non_grpc_servers=self._non_grpc_servers,
            )
        if spec.xds is not None:
            # Its messages take 6 MB, and their package belongs to an extra.
            from quaestor_actors.adapters.xds.control_plane import XdsControlPlane  # noqa: PLC0415

            xds = XdsControlPlane(
                spec,
                spec.xds,
                loop=self._loop,
                view=lambda: self.view,
                record_demand=self._load_watch.record_demand,
                on_rejection=self._on_notice,
                traffic=self.traffic,
                on_calls=self._on_client_report,
            )
            await xds.start()
            self.xds = xds
        return port

    async def drain(self, grace_s: float) -> None:
        asyncio.get_running_loop().call_later(RELEASE_POLLS_AFTER_S, self._polls.release_all)
        self.queues.close()
        self.places.close()
        await self.frontend.drain(grace_s)

    async def close(self) -> None:
        self.queues.close()
        self.places.close()
        await self.frontend.drain(0)
        self._polls.release_all()
        for timer in filter(None, (self._share_timer, self._sample_timer)):
            timer.cancel()
        if self.xds is not None:
            await self.xds.close()
        self._hand_outs.close()
        if self._exchange is not None:
            self._exchange.close()
        self._dns_listeners.close()
        self._load_watch.close()
        await self._health_watch.close()

    # Questions of the owner

    async def find_objections(self, questions: Sequence[IsSuccessorOfferedQuery]) -> tuple[str, ...]:
        if self.frontend.state is FrontendState.WAITING:
            # Clients still use what the previous balancer has told them.
            return ("has not checked all locations since its start",) * len(questions)
        published = PublishedLocations(
            is_in_xds=None if self.xds is None else self.xds.is_published,
            has_dns_address=None if self._dns is None else self._dns.has_address,
            non_grpc_servers=self._non_grpc_servers,
            list_loading=self.queues.list_loading,
        )
        return tuple(find_objection(self.view, question, published) for question in questions)

    def describe(self, entry: LiveLocation, now: float) -> LocationStatus:
        location, candidate = entry.registration.location, self._top.find_candidate(entry)
        load = weight = None
        if candidate is not None and entry.is_offered:
            load = candidate.load
            weight = candidate.report.request_capacity if self.xds is None else self.xds.get_weight(location)
        return LocationStatus(
            registration=entry.registration,
            status=entry.status,
            reason=entry.reason,
            withheld_s=None if entry.withheld_since is None else now - entry.withheld_since,
            report=None if candidate is None else candidate.report,
            load=load if entry.busy_candidate is None else 1.0,
            handed_out=0 if candidate is None else candidate.handed_out,
            report_age_s=None if entry.load_reported_at is None else now - entry.load_reported_at,
            weight=weight,
            errors=self.traffic.get_error_stats(location, now=now),
            counts_failures=self.traffic.counts_failures(location),
            share=self.traffic.find_shares(get_service_key(location)).get(location, 1.0),
        )


def _may_change_offers(event: LocationEvent, before: LiveView, after: LiveView) -> bool:
    """Most events only repeat what is known."""
    if isinstance(event, LoadRequestFailed):
        return before.find_entry(event.registration) != after.find_entry(event.registration)
    return isinstance(event, HealthChanged)


def _list_affected_services(event: RegistryEvent, before: LiveView, after: LiveView) -> set[ServiceKey]:
    if isinstance(event, LocationListReplaced):
        return {*before.services, *after.services}
    locations = [*(each.location for each in event.added), *event.removed]
    return {(location.scope, location.service_name) for location in locations}


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationStatus:
    registration: Registration
    status: OfferStatus
    reason: str
    report: LoadReport | None
    load: float | None
    """With the hand-outs: 0 is idle, 1 is full or too busy to answer. None for another that is not offered."""
    handed_out: int
    """The hand-outs that the report does not include yet."""
    report_age_s: float | None
    withheld_s: float | None = None
    """None also if it is only too busy to answer."""
    weight: float | None = None
    """What xDS clients get, or without xDS the capacity. None if the location is not offered."""
    errors: MemberErrorStats = field(default_factory=MemberErrorStats)
    counts_failures: bool = False
    """The server counts its failed calls itself. Otherwise its clients report them."""
    share: float = 1.0
    """Below 1 in slow start or on probation, and 0 while ejected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerStatus:
    """Plain data, which can be sent to another process."""

    host_name: str
    port: int
    state: FrontendState
    requests_answered: int
    locations: tuple[LocationStatus, ...]
    """Sorted by location."""
