"""The balancer without its actor: a thread that watches all locations, and gRPC's own, on which clients are answered.

`Balancer` is for the owner on another thread. `_Engine` runs on the loop of the first thread. It passes events to
`core.balancing`, which decides, and performs the effects. Requests come on gRPC's thread. Events and requests take
turns, so each sees a complete view.

The way of a request: `frontend.Frontend` -> `_Engine.discover_top` -> `core.balancing.live_view.discover_top` -> the
kept order in `core.balancing.ranking`.
"""

from __future__ import annotations

import asyncio
import math
import random
import threading
import time
from collections import deque
from collections.abc import Callable, Container, Iterable, Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, assert_never

from quaestor_actors.adapters.balancing.frontend import Frontend, FrontendState
from quaestor_actors.adapters.balancing.hand_outs import HandOutExchange
from quaestor_actors.adapters.balancing.load_watch import LoadWatch
from quaestor_actors.adapters.balancing.ranking_plugin import ranking_of
from quaestor_actors.adapters.balancing.service_polls import Reply, ServicePolls
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.server_connection import Credentials
from quaestor_actors.adapters.connections.tls import channel_credentials
from quaestor_actors.adapters.health.grpc_health import (
    HealthReport,
    HealthTarget,
    HealthTiming,
    HealthWatch,
)
from quaestor_actors.adapters.records.tally import Tally
from quaestor_actors.core.balancing.ejection import MemberErrors
from quaestor_actors.core.balancing.live_view import (
    Connect,
    Disconnect,
    Effect,
    Event,
    HealthChanged,
    LiveEntry,
    LiveView,
    LoadAsked,
    LoadFailed,
    LoadReported,
    LocationOffered,
    LocationsChanged,
    LocationsUpdated,
    LocationWithheld,
    Offering,
    StartAskingLoad,
    StopAskingLoad,
    decide,
    discover,
    discover_top,
    handed_out_elsewhere,
    is_last_usable,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.objections import Protocols, count_calls, find_objection
from quaestor_actors.core.balancing.orca import OrcaLoad
from quaestor_actors.core.balancing.ranking import LeastLoaded, Ranking
from quaestor_actors.core.balancing.traffic import (
    ClientReport,
    LocationEjected,
    LocationRestored,
    Service,
    SharesChanged,
    Traffic,
)
from quaestor_actors.core.balancing.traffic import Effect as TrafficEffect
from quaestor_actors.core.location import ClientTls, Location, Registration
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.metrics.tallies import discover_file
from quaestor_actors.core.offer_question import CountedCalls, OfferQuestion, Place
from quaestor_actors.core.spec import BalancerSpec, XdsSpec
from quaestor_actors.core.xds.clients import XdsClient, XdsRejected
from quaestor_actors.core.xds.names import resource_name
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest

if TYPE_CHECKING:
    from quaestor_actors.adapters.dns.location_watch import LocationWatch
    from quaestor_actors.adapters.dns.server import DnsServer
    from quaestor_actors.adapters.xds.control_plane import ControlPlane

HEARTBEAT_INTERVAL_S = 300.0
"""The period of health checks. Load requests are more frequent and find a hung location first."""

SUCCESSOR_TRIES = 3
"""So many new connections look for a successor on the port of a service's last location when that says NOT_SERVING.
While two processes listen, a connection may reach either."""

DRAIN_POLLS_AFTER_S = 0.02
"""The time in which a balancer that stops ceases to accept requests."""

TRAFFIC_TICK_S = 0.2
"""How often probations and slow starts advance, while there are any."""

NEWS_PAUSE_S = 0.02
"""The pause after which the loop hears of further hand-outs. Waking it for each would take longer than the answer."""

SHARED_NEWS_PAUSE_S = 0.002
"""The same for each other frontend, which then hears of them, too. So each gets equally many messages, however many
frontends there are."""

SHARED_NEWS_AT_ONCE = 16
"""So many messages to other frontends need no pause, unless there were many before. So clients that come at the same
moment get different locations."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerServing:
    """The first view is complete. The balancer reports SERVING as soon as `on_notice` has returned from this."""


Notice = LocationOffered | LocationWithheld | LocationEjected | LocationRestored | BalancerServing | XdsRejected
"""The notices for the owner: which locations get clients, which do not, and why; and what clients of xDS reject."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationStatus:
    """One registered location as the balancer sees it."""

    registration: Registration
    standing: Offering
    reason: str
    report: LoadReport | None
    load: float | None
    """The load for the ranking, including hand-outs: 0 idle, 1 full. A busy location has 1; None: it is not offered."""
    handed_out: int
    """The number of hand-outs that its report does not include yet."""
    report_age_s: float | None
    weight: float | None = None
    """Its weight for clients of xDS. Without xDS its request capacity, which divides its load. None: not offered."""
    errors: MemberErrors = field(default_factory=MemberErrors)
    counts_failures: bool = False
    """Its server reports these errors itself. Otherwise they are those that clients report to this balancer."""
    share: float = 1.0
    """Compared with the other locations: less than 1 during a slow start or a probation, 0 while it is ejected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerStatus:
    """The state of the balancer at one moment, as plain data that can be sent to another process."""

    host_name: str
    port: int
    state: FrontendState
    requests_answered: int
    locations: tuple[LocationStatus, ...]
    """Sorted by location."""


class Balancer:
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
        on_notice: Callable[[Notice], None],
        on_crash: Callable[[BaseException], None],
        ranking: Ranking | None = None,
    ) -> None:
        """Take the settings; `start` starts the balancer.

        Args:
            spec: The address, the ranking and the timeouts.
            number: The number of this balancer among the `spec.frontends` that share the port, from 1.
            directory: A directory that only the user can enter. Balancers that share a port find each other there, and
                each counts its requests there.
            on_notice: Called on the balancer's thread with each notice; must not block.
            on_crash: Called on the balancer's thread with an unexpected error.
            ranking: Replaces the ranking that the specification names.
        """
        self._spec = spec
        self._loop = LoopThread(name="balancer", on_crash=on_crash)
        exchange = None
        if directory is not None and spec.frontends > 1:
            exchange = HandOutExchange(directory, number=number, count=spec.frontends)
        self._engine = _Engine(
            spec=spec,
            loop=self._loop,
            exchange=exchange,
            on_notice=on_notice,
            ranking=ranking or ranking_of(spec, seed=number - 1),
            tally=Tally(None if directory is None else directory / discover_file(number)),
        )
        self._port = spec.port

    def start(self) -> int:
        """Start the thread, listen, and return the port. The balancer reports NOT_SERVING until its first view.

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
        """Replace all registered locations by these. The change is applied later, on the balancer's thread.

        A location with another incarnation than before is a new one: its old connection is dropped at once.
        """
        event = LocationsChanged(registrations=tuple(registrations))
        self._loop.post(lambda: self._engine.take_registrations(event))

    def change_registrations(self, *, added: Iterable[Registration], removed: Iterable[Location]) -> None:
        """Add or replace some locations and remove others. The change is applied later, on the balancer's thread."""
        event = LocationsUpdated(added=tuple(added), removed=tuple(removed))
        self._loop.post(lambda: self._engine.take_registrations(event))

    def find_objections(self, questions: Sequence[OfferQuestion]) -> tuple[str, ...]:
        """Return for each question what clients would lose, after all earlier changes; empty: nothing."""
        return self._loop.call(self._engine.find_objections(questions)).result()

    def count_calls(self, places: Sequence[Place]) -> tuple[CountedCalls, ...]:
        """Return how the calls at each place have ended, without disturbing the balancer."""
        return count_calls(self._engine.view, places, self._engine.traffic)

    def drain(self, grace_s: float) -> None:
        """Report NOT_SERVING, finish running requests within `grace_s` seconds, and stop listening."""
        self._loop.call(self._engine.drain(grace_s)).result()

    def stop(self) -> None:
        """Stop listening and watching at once, and end the thread. A second call has no effect."""
        if self._loop.is_running:
            self._loop.call(self._engine.close()).result()
            self._loop.stop()

    def xds_clients(self) -> tuple[XdsClient, ...]:
        """Return the clients of the control plane, without disturbing it; none without `xds` in the configuration."""
        return () if self._engine.xds is None else self._engine.xds.clients()

    def status(self) -> BalancerStatus:
        """Return the present state, without disturbing the balancer. Call this after `start`."""
        now = self._loop.time()
        entries = sorted(self._engine.view.entries(), key=lambda entry: entry.registration.location)
        return BalancerStatus(
            host_name=self._spec.host_name,
            port=self._port,
            state=self._engine.frontend.state,
            requests_answered=self._engine.frontend.requests_answered,
            locations=tuple(
                _location_status(entry, self._engine.xds, self._engine.traffic, now=now) for entry in entries
            ),
        )


class _Engine:
    """Applies events to the view and performs the effects, on the loop.

    It is the `LoadListener` of the load watch and the `Discovery` of the frontend, which is called on gRPC's thread.
    """

    def __init__(
        self,
        *,
        spec: BalancerSpec,
        loop: LoopThread,
        exchange: HandOutExchange | None,
        on_notice: Callable[[Notice], None],
        ranking: Ranking,
        tally: Tally,
    ) -> None:
        self.view = LiveView(load_report_max_age_s=spec.load_report_max_age_s)
        self.frontend = Frontend(spec=spec, discovery=self, tally=tally)
        self.xds: ControlPlane | None = None
        self._spec = spec
        self._loop = loop
        self._exchange = exchange
        self._on_notice = on_notice
        self._ranking = ranking
        self.traffic = Traffic(lambda service: spec.find_service(resource_name(*service)))
        self._traffic_tick: asyncio.TimerHandle | None = None
        self._polls = ServicePolls(
            spec,
            view=lambda: self.view,
            traffic=self.traffic,
            on_report=self._client_reported,
            has_own_ranking=not isinstance(ranking, LeastLoaded),
        )
        self._turn = threading.Lock()
        """Held while the view is replaced."""
        self._news = deque[Location]()
        """Hand-outs of which the loop has not heard yet."""
        self._is_told = False
        """Whether the loop will look at the news."""
        self._news_pause: asyncio.TimerHandle | None = None
        self._news_pause_s = NEWS_PAUSE_S if exchange is None else SHARED_NEWS_PAUSE_S * (spec.frontends - 1)
        self._news_credit_s = 0.0 if exchange is None else self._news_pause_s * (SHARED_NEWS_AT_ONCE - 1)
        self._news_due_at = -math.inf
        self._random = random.Random()  # noqa: S311 - spreads load, keeps no secret
        self._has_registrations = False
        self._pending: set[Registration] = set()
        self._successor_tries: dict[Registration, int] = {}
        """The locations that wait for the first answer over a new connection, and how many they have had."""
        timing = HealthTiming(response_timeout_s=spec.response_timeout_s, heartbeat_interval_s=HEARTBEAT_INTERVAL_S)
        self._ca_certificate_file = spec.ca_certificate_file
        self._credentials: dict[ClientTls, Credentials] = {}
        self._health: HealthWatch[Registration] | LocationWatch
        self._dns: DnsServer | None = None
        self._without_grpc: Container[Registration] = ()
        if spec.dns is None:
            self._health = HealthWatch(
                loop=loop, timing=timing, on_report=self._health_reported, may_lack_grpc=lambda one: not one.is_static
            )
        else:
            # Imported here because nobody else needs dnspython.
            from quaestor_actors.adapters.dns.location_watch import LocationWatch  # noqa: PLC0415
            from quaestor_actors.adapters.dns.server import DnsServer  # noqa: PLC0415

            self._health = watch = LocationWatch(loop=loop, timing=timing, on_report=self._health_reported)
            self._without_grpc = watch.without_grpc
            self._dns = DnsServer(
                spec.dns, is_shared=spec.frontends > 1, loop=loop, discovery=self, others=watch.without_grpc
            )
        self._loads = LoadWatch(
            loop=loop,
            response_timeout_s=spec.response_timeout_s,
            listener=self,
            server_answers=self._health.server_answers,
        )

    @property
    def is_informed(self) -> bool:
        """Whether the registry has sent its locations."""
        return self._has_registrations

    def discover(self, *, scope: str, service_name: str, max_count: int) -> tuple[Location, ...]:
        """Answer `DiscoverServices`."""
        return discover(
            self.view,
            scope=scope,
            service_name=service_name,
            max_count=max_count,
            shuffle=self._random.shuffle,
        )

    def discover_top(self, *, scope: str, service_name: str, max_count: int) -> tuple[Location, ...]:
        """Answer `DiscoverTopServices`."""
        shares, drawn = self.traffic.draw((scope, service_name), self._random.random)
        with self._turn:
            locations, self.view = discover_top(
                self.view,
                scope=scope,
                service_name=service_name,
                max_count=max_count,
                ranking=self._ranking,
                now=time.monotonic(),
                shares=shares,
                drawn=drawn,
            )
        self._news.extend(locations)
        if not self._is_told:
            self._is_told = True
            self._loop.post(self._hear)
        return locations

    def poll(self, request: PollServiceRequest, reply: Reply) -> None:
        """Answer `PollService`."""
        self._polls.take(request, reply)

    def _client_reported(self, report: ClientReport) -> None:
        if self._exchange is not None:
            self._exchange.pass_on(report)
        self._take_client_report(report)

    def _take_client_report(self, report: ClientReport) -> None:
        self._perform_for_traffic(self.traffic.take_client_report(report, now=self._loop.time()))

    def _perform_for_traffic(self, effects: Iterable[TrafficEffect]) -> None:
        for effect in effects:
            if isinstance(effect, SharesChanged):
                self._refresh({effect.service})
            else:
                self._on_notice(effect)
        if self._traffic_tick is None and self.traffic.needs_time:
            self._traffic_tick = self._loop.call_later(TRAFFIC_TICK_S, self._advance_traffic)

    def _advance_traffic(self) -> None:
        self._traffic_tick = None
        self._perform_for_traffic(self.traffic.advance(self._loop.time()))

    def _refresh(self, services: set[Service]) -> None:
        """Let the clients that choose by themselves hear of services that may have changed."""
        self._polls.refresh(services)
        if self.xds is not None:
            self.xds.refresh(services)

    def _hear(self) -> None:
        """Take note of the latest hand-outs, and look for the next ones when they are due."""
        if self._news_pause is not None:
            return
        self._loads.note_demand()
        locations = [self._news.popleft() for _ in range(len(self._news))]
        self._note_hand_outs(locations)
        if self._exchange is not None:
            self._exchange.notify(locations)
        now = self._loop.time()
        self._news_due_at = max(self._news_due_at, now - self._news_credit_s) + self._news_pause_s
        if self._news_due_at > now:
            self._news_pause = self._loop.call_later(self._news_due_at - now, self._look_for_news)
        else:
            self._look_for_news()

    def _look_for_news(self) -> None:
        self._news_pause = None
        self._is_told = False
        # A request may have seen the old value just now.
        if self._news:
            self._is_told = True
            self._hear()

    def take_registrations(self, event: LocationsChanged | LocationsUpdated) -> None:
        """Apply a change of the registry."""
        self._has_registrations = True
        self._apply(event)

    async def find_objections(self, questions: Sequence[OfferQuestion]) -> tuple[str, ...]:
        """Return for each question what clients would lose; empty: nothing."""
        if self.frontend.state is FrontendState.WAITING:
            # Clients still use what the previous balancer has told them.
            return ("has not checked all locations since its start",) * len(questions)
        protocols = Protocols(
            is_in_xds=None if self.xds is None else self.xds.is_published,
            has_dns_address=None if self._dns is None else self._dns.has_address,
            without_grpc=self._without_grpc,
        )
        return tuple(find_objection(self.view, question, protocols) for question in questions)

    def load_asked(self, registration: Registration) -> None:
        """Apply that `ReportLoad` is being called."""
        self._apply(LoadAsked(registration=registration))

    def load_reported(self, registration: Registration, report: LoadReport) -> None:
        """Apply a load report."""
        if self.xds is not None:
            self.xds.load_reported(registration.location, report)
        self._perform_for_traffic(self.traffic.take_load_report(registration.location, report, now=self._loop.time()))
        self._apply(LoadReported(registration=registration, report=report))

    def load_pushed(self, registration: Registration, report: LoadReport) -> None:
        """Apply a load report from a watch."""
        # As if `ReportLoad` had just been called: without a count of started requests, the report then includes all
        # hand-outs until now.
        self.load_asked(registration)
        self.load_reported(registration, report)

    def load_failed(self, registration: Registration, reason: str) -> None:
        """Apply a failed load request."""
        self._apply(LoadFailed(registration=registration, reason=reason))

    def load_busy(self, registration: Registration, reason: str) -> None:
        """Apply that a location is too busy to report its load."""
        self._apply(LoadFailed(registration=registration, reason=reason, is_busy=True))

    def load_refused(self, registration: Registration, reason: str) -> None:
        """Apply that a location does not report its load. With a configured capacity, it is ranked by an estimate."""
        location = registration.location
        self.traffic.take_refusal(location)
        if self._spec.find_service(resource_name(location.scope, location.service_name)).request_capacity is None:
            self._apply(LoadFailed(registration=registration, reason=reason, is_refusal=True))
        else:
            self._apply(LoadReported(registration=registration, report=self.traffic.estimate_load(location)))

    def orca_reported(self, registration: Registration, load: OrcaLoad | None) -> None:
        """Take the ORCA report of a location that does not report its load otherwise."""
        self.traffic.take_orca(registration.location, load)

    async def start(self) -> int:
        """Listen to other frontends, then to clients; return the port."""
        if self._exchange is not None:
            self._exchange.start(self._handed_out_elsewhere, self._take_client_report)
        port = await self.frontend.start()
        if self._dns is not None:
            await self._dns.start()
        if self._spec.xds is not None:
            self.xds = await self._start_xds(self._spec.xds)
        return port

    async def _start_xds(self, spec: XdsSpec) -> ControlPlane:
        # Its messages take 6 MB, and their package belongs to an extra.
        from quaestor_actors.adapters.xds.control_plane import ControlPlane  # noqa: PLC0415

        control_plane = ControlPlane(
            self._spec,
            spec,
            loop=self._loop,
            view=lambda: self.view,
            note_demand=self._loads.note_demand,
            on_rejection=self._on_notice,
            traffic=self.traffic,
            on_calls=self._client_reported,
        )
        await control_plane.start()
        return control_plane

    async def drain(self, grace_s: float) -> None:
        """Stop answering clients; running requests get this time."""
        # Afterwards, so that the clients' next requests are refused.
        asyncio.get_running_loop().call_later(DRAIN_POLLS_AFTER_S, self._polls.release_all)
        await self.frontend.drain(grace_s)

    async def close(self) -> None:
        """Stop everything at once."""
        await self.frontend.drain(0)
        self._polls.release_all()
        if self._traffic_tick is not None:
            self._traffic_tick.cancel()
        if self.xds is not None:
            await self.xds.close()
        if self._news_pause is not None:
            self._news_pause.cancel()
        if self._exchange is not None:
            self._exchange.close()
        if self._dns is not None:
            self._dns.close()
        self._loads.close()
        await self._health.close()

    def _handed_out_elsewhere(self, locations: Sequence[Location]) -> None:
        self._loads.note_demand()
        with self._turn:
            self.view = handed_out_elsewhere(self.view, locations, now=self._loop.time())
        self._note_hand_outs(locations)

    def _note_hand_outs(self, locations: Iterable[Location]) -> None:
        for location in set(locations):
            registration = self.view.registration_at(location)
            if registration is not None:
                self._loads.note_hand_out(registration)

    def _health_reported(self, report: HealthReport[Registration]) -> None:
        registration, tries = report.key, self._successor_tries.pop(report.key, 0)
        says_no = report.health is Health.NOT_SERVING and not report.is_unknown
        if says_no and tries < SUCCESSOR_TRIES and is_last_usable(self.view, registration):
            # The process may be handing its port over. It keeps this connection until its last request has ended.
            self._successor_tries[registration] = tries + 1
            self._loads.stop(registration)
            self._health.add(registration, self._target(registration))
            return
        self._apply(
            HealthChanged(
                registration=registration, health=report.health, detail=report.detail, is_unknown=report.is_unknown
            )
        )
        if tries and (entry := self.view.entry(registration)) is not None and entry.health is Health.SERVING:
            self._perform(StartAskingLoad(registration=registration))

    def _apply(self, event: Event) -> None:
        with self._turn:
            before = self.view
            self.view, effects = decide(before, event, now=self._loop.time())
        for effect in effects:
            self._perform(effect)
        if isinstance(event, LocationsChanged | LocationsUpdated):
            self._refresh(_services_of(event, before, self.view))
        elif effects or _changes_use(event, before, self.view):
            self._follow_traffic(event.registration)
            self._refresh(_services_of(event, before, self.view))
        if self.frontend.state is FrontendState.WAITING and self._has_registrations:
            self._await_first_view(event)

    def _follow_traffic(self, registration: Registration) -> None:
        entry, now = self.view.entry(registration), self._loop.time()
        if entry is None:
            return
        if entry.health in {Health.SERVING, Health.BUSY}:
            is_new = self.frontend.state is not FrontendState.WAITING
            effects = self.traffic.follow(registration, is_usable=entry.is_usable, is_new=is_new, now=now)
        else:
            effects = self.traffic.forget(registration, now=now)
        self._perform_for_traffic(effects)

    def _await_first_view(self, event: Event) -> None:
        """Start serving when it is known for every location whether clients can be sent there."""
        if isinstance(event, LocationsChanged | LocationsUpdated):
            self._pending = {entry.registration for entry in self.view.entries() if entry.standing is Offering.PENDING}
        elif (entry := self.view.entry(event.registration)) is None or entry.standing is not Offering.PENDING:
            self._pending.discard(event.registration)
        if not self._pending:
            self._on_notice(BalancerServing())
            self.frontend.set_serving()
            if self.xds is not None:
                self.xds.complete()
            if self._dns is not None:
                self._dns.open()

    def _perform(self, effect: Effect) -> None:
        match effect:
            case Connect(registration=registration):
                self._health.add(registration, self._target(registration))
            case Disconnect(registration=registration):
                self._successor_tries.pop(registration, None)
                self._loads.stop(registration)
                self._health.remove(registration)
                self._perform_for_traffic(self.traffic.forget(registration, now=self._loop.time()))
                if self.xds is not None:
                    self.xds.lost(registration)
            case StartAskingLoad(registration=registration):
                channel = self._health.channel(registration)
                # There is one, because it has just reported the health.
                assert channel is not None  # noqa: S101
                self._loads.start(registration, channel, is_watchable=not self._health.is_narrow(registration))
            case StopAskingLoad(registration=registration):
                self._loads.stop(registration)
            case LocationOffered():
                self._on_notice(effect)
            case LocationWithheld(registration=registration):
                if self.xds is not None:
                    self.xds.lost(registration)
                self._on_notice(effect)
            case _:
                assert_never(effect)

    def _target(self, registration: Registration) -> HealthTarget:
        location = registration.location
        return HealthTarget(
            address=location.address,
            service_names=(location.service_name,),
            credentials=self._credentials_for(registration.tls) if location.use_tls else None,
        )

    def _credentials_for(self, tls: ClientTls) -> Credentials:
        """Return the same object for the same files, so that the locations of a server can share a connection."""
        if tls not in self._credentials:
            files = asdict(tls)
            files["ca_certificate_file"] = files["ca_certificate_file"] or self._ca_certificate_file
            self._credentials[tls] = partial(channel_credentials, **files)
        return self._credentials[tls]


def _changes_use(
    event: HealthChanged | LoadAsked | LoadReported | LoadFailed, before: LiveView, after: LiveView
) -> bool:
    """Return whether an event may change which locations clients get. Most only repeat what is known."""
    if not isinstance(event, LoadFailed):
        return isinstance(event, HealthChanged)
    return before.entry(event.registration) != after.entry(event.registration)


def _services_of(event: Event, before: LiveView, after: LiveView) -> set[tuple[str, str]]:
    """Return the scopes and names of the services that an event may have changed."""
    match event:
        case LocationsChanged():
            return {*before.services, *after.services}
        case LocationsUpdated(added=added, removed=removed):
            locations = [*(each.location for each in added), *removed]
        case _:
            locations = [event.registration.location]
    return {(location.scope, location.service_name) for location in locations}


def _location_status(entry: LiveEntry, xds: ControlPlane | None, traffic: Traffic, *, now: float) -> LocationStatus:
    location = entry.registration.location
    candidate = entry.candidate or entry.busy_candidate
    return LocationStatus(
        registration=entry.registration,
        standing=entry.standing,
        reason=entry.reason,
        report=None if candidate is None else candidate.report,
        load=_load_of(entry),
        handed_out=0 if candidate is None else candidate.handed_out,
        report_age_s=None if entry.reported_at is None else now - entry.reported_at,
        weight=_weight_of(entry, xds),
        errors=traffic.describe(location, now=now),
        counts_failures=traffic.counts_failures(location),
        share=traffic.find_shares((location.scope, location.service_name)).get(location, 1.0),
    )


def _weight_of(entry: LiveEntry, xds: ControlPlane | None) -> float | None:
    if entry.candidate is None or not entry.is_offered:
        return None
    return entry.candidate.report.request_capacity if xds is None else xds.weight_of(entry.registration.location)


def _load_of(entry: LiveEntry) -> float | None:
    if entry.busy_candidate is not None:
        return 1.0
    return entry.candidate.load if entry.candidate is not None and entry.is_offered else None
