"""The control plane for gRPC's own clients (xDS): it tells them where the members of each service are.

It follows the balancer's view and runs on the balancer's loop. `catalog` makes the resources, `streams` serves them,
and `call_reports` takes what clients say about their calls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

import grpc
from envoy.config.core.v3 import base_pb2

from quaestor_actors.adapters.connections.addresses import RETRY_S, Addresses
from quaestor_actors.adapters.connections.cookie_identity import list_own_addresses
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.listening import listen
from quaestor_actors.adapters.connections.tls import server_certificate
from quaestor_actors.adapters.xds.call_reports import CallReports, OnCalls
from quaestor_actors.adapters.xds.catalog import Catalog, Services
from quaestor_actors.adapters.xds.streams import Streams, version_of
from quaestor_actors.core.balancing.live_view import LiveEntry, LiveView, reachable_alike, usable_entries
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.traffic import Traffic
from quaestor_actors.core.balancing.weights import Weights
from quaestor_actors.core.location import UNIX_SCHEME, Location, Registration
from quaestor_actors.core.spec import BalancerSpec, XdsSpec
from quaestor_actors.core.xds.clients import XdsClient, XdsRejected
from quaestor_actors.core.xds.localities import Member, Service, ServiceTls
from quaestor_actors.core.xds.names import resource_name
from quaestor_actors.core.xds.same_host import Spill, find_failing, find_preferring_hosts, host_of, update_spills
from quaestor_actors.core.xds.user_agents import dialect_of

WEIGHING_INTERVAL_S = 2.0
"""How often weights are adjusted while there are clients. The balancer takes clients for present for 3 s."""

SPILL_CHECK_S = 0.2
"""How often the members of services with `same_host_first` are checked for room."""

_OPTIONS = (
    # Envoy and others ask every few seconds whether the connection is alive, and would be sent away.
    ("grpc.http2.min_ping_interval_without_data_ms", 5_000),
    # A client whose machine has vanished.
    ("grpc.keepalive_time_ms", 60_000),
    ("grpc.keepalive_timeout_ms", 20_000),
)

_Service = tuple[str, str]


class ControlPlane:
    """Serves xDS. Call all methods on the loop, except `clients` and `weight_of`."""

    def __init__(
        self,
        spec: BalancerSpec,
        xds: XdsSpec,
        *,
        loop: LoopThread,
        view: Callable[[], LiveView],
        note_demand: Callable[[], None],
        on_rejection: Callable[[XdsRejected], None],
        traffic: Traffic,
        on_calls: OnCalls,
    ) -> None:
        """Take the settings; `start` listens.

        Args:
            spec: Host name, certificate and number of processes that share the port.
            xds: The port.
            loop: Runs everything.
            view: Returns the balancer's present view.
            note_demand: Called again and again while there are clients, for which loads must be fresh.
            on_rejection: Called with each resource that a client rejects.
            traffic: Knows which members fail, are full, or start slowly.
            on_calls: Called with the calls that a client reports for a service.
        """
        self._traffic = traffic
        self._spec = spec
        self._port = xds.port
        self._loop = loop
        self._view = view
        self._note_demand = note_demand
        self._services = Services(spec.find_service)
        self._reports = CallReports(self._services.known, on_calls)
        self._spills: dict[str, dict[str, Spill]] = {each.name: {} for each in spec.services if each.same_host_first}
        """Of each service with `same_host_first`, by host."""
        self._streams = Streams(self._catalog_for, on_rejection=on_rejection)
        self._weights = Weights()
        self._addresses = Addresses()
        self._found: dict[Registration, str | None] = {}
        """The IP addresses of usable members. None: the first look has not ended; empty: it has failed, and others
        follow."""
        self._changed: set[_Service] = set()
        self._server: grpc.aio.Server | None = None
        self._weighing: asyncio.TimerHandle | None = None
        self._spill_check: asyncio.TimerHandle | None = None

    async def start(self) -> None:
        """Listen on the balancer's host name.

        Raises:
            ConflictError: The port is taken.
            ConfigError: The certificate is unusable.
            OperationError: The host name or the port cannot be used.
        """
        certificate = server_certificate(self._spec, ca_certificate_file=self._spec.ca_certificate_file)
        is_shared = self._spec.frontends > 1
        self._server = grpc.aio.server(options=(("grpc.so_reuseport", int(is_shared)), *_OPTIONS))
        self._streams.add_to(self._server)
        self._reports.add_to(self._server)
        listen(
            self._server,
            host_name=self._spec.host_name,
            port=self._port,
            certificate=certificate,
            is_shared=is_shared,
        )
        await self._server.start()
        self._weigh()
        if self._spills:
            self._check_spills()

    async def close(self) -> None:
        """Stop listening. Clients go on with what they have, and connect again."""
        for timer in (self._weighing, self._spill_check):
            if timer is not None:
                timer.cancel()
        if self._server is not None:
            await self._server.stop(None)

    def clients(self) -> tuple[XdsClient, ...]:
        """Return the connected clients. Thread-safe."""
        return self._streams.clients()

    def weight_of(self, location: Location) -> float | None:
        """Return the weight that clients get for a member; None: it has never reported a load. Thread-safe."""
        return self._weights.of(location)

    def is_published(self, registration: Registration) -> bool:
        """Return whether clients get a member."""
        location = registration.location
        service = self._services.known.get(resource_name(location.scope, location.service_name))
        if service is None or service.is_unfinished:
            return False
        place = self._found.get(registration), location.port
        return any((member.address, member.location.port) == place for member in service.members)

    def complete(self) -> None:
        """Begin to tell clients where services are: now all of them are known.

        A balancer that has just started knows none, and clients would drop their members if it said so.
        """
        self._services.is_complete = True
        self._changed.update(self._view().services)
        # At once: in between, a client would hear that there are no members.
        self._update()
        self._streams.push_all()

    def refresh(self, services: Iterable[_Service]) -> None:
        """Look at services that may have changed, when the present event has been handled."""
        if self._services.is_complete:
            if not self._changed:
                asyncio.get_running_loop().call_soon(self._update)
            self._changed.update(services)

    def load_reported(self, location: Location, report: LoadReport) -> None:
        """Take a load report."""
        self._weights.reported(location, report, now=self._loop.time())

    def lost(self, registration: Registration) -> None:
        """Forget a member that was withheld: it may come back at another address, and with another speed."""
        if self._found.pop(registration, None) is not None:
            self._addresses.forget(registration.location.host_name, registration.location.port)
        self._weights.forget(registration.location)

    def _catalog_for(self, node: base_pb2.Node, address: str) -> Catalog:
        host = host_of(address, list_own_addresses() if self._spills else ())
        return Catalog(self._services, dialect_of(node.user_agent_name, version_of(node)), host)

    def _update(self) -> None:
        """Publish the changed services."""
        changed, self._changed = self._changed, set()
        self._publish([self._describe(*key) for key in changed])

    def _publish(self, services: Iterable[Service]) -> None:
        known = self._services.known
        news = {service.spec.name: service for service in services if service != known.get(service.spec.name)}
        if news:
            known.update(news)
            self._streams.push(news)

    def _describe(self, scope: str, service_name: str) -> Service:
        """Return a service as it is now."""
        name = resource_name(scope, service_name)
        before = self._services.known.get(name) or Service(spec=self._spec.find_service(name), is_unfinished=True)
        entries = reachable_alike(usable_entries(self._view(), scope=scope, service_name=service_name))
        if not entries:
            # The rest stays, because Envoy would rebuild its cluster.
            return replace(before, members=(), preferring_hosts=frozenset(), is_unfinished=False)
        shares = self._traffic.find_shares((scope, service_name))
        own_addresses = list_own_addresses() if name in self._spills else ()
        members = tuple(
            Member(
                location=(location := entry.registration.location),
                address=address,
                host=host_of(address, own_addresses),
                weight=self._weights.of(location),
                orca_weight=self._traffic.find_orca_weight(location),
                share=shares.get(location, 1.0),
                reports_orca=_reports_orca(entry),
                counts_failures=self._traffic.counts_failures(location),
            )
            for entry in entries
            if (address := self._address_of(entry.registration))
        )
        counting = [entry for entry in entries if self._traffic.counts_failures(entry.registration.location)]
        # Else clients would send all calls to the first member that is found.
        awaits_more = before.is_unfinished and None in (self._found.get(entry.registration) for entry in entries)
        service = Service(
            spec=before.spec,
            members=members,
            tls=_tls_of(entries, before.tls),
            is_measured=any(map(_reports_orca, counting)),
            needs_reports=len(counting) < len(entries),
            is_unfinished=not members or awaits_more,
        )
        return self._with_preferring_hosts(service) if name in self._spills else service

    def _with_preferring_hosts(self, service: Service) -> Service:
        name, members, now = service.spec.name, service.members, self._loop.time()
        calls = {member.location: self._traffic.describe(member.location).recent for member in members}
        overloaded = find_failing(members, calls).union(filter(self._traffic.is_full, calls))
        spills = self._spills[name] = update_spills(self._spills[name], members, overloaded, now=now)
        return replace(service, preferring_hosts=find_preferring_hosts(spills, members, now=now))

    def _check_spills(self) -> None:
        self._spill_check = self._loop.call_later(SPILL_CHECK_S, self._check_spills)
        if len(self._streams):
            known = self._services.known
            self._publish([self._with_preferring_hosts(known[name]) for name in self._spills if name in known])

    def _address_of(self, registration: Registration) -> str | None:
        """Return the IP address of a member; None or empty: it is not known yet."""
        if registration.location.host_name.startswith(UNIX_SCHEME):
            return None
        if registration not in self._found:
            self._found[registration] = None
            self._loop.spawn(self._find(registration))
        return self._found[registration]

    async def _find(self, registration: Registration) -> None:
        location = registration.location
        while registration in self._found:
            try:
                address = await self._addresses.resolve(location.host_name, location.port)
            except OSError:
                # `Addresses` logs the reason.
                address = ""
            if registration in self._found:
                self._found[registration] = address
                self.refresh([(location.scope, location.service_name)])
            if address:
                return
            await asyncio.sleep(RETRY_S)

    def _weigh(self) -> None:
        """Adjust the weights while there are clients, and have the loads kept fresh."""
        self._weighing = self._loop.call_later(WEIGHING_INTERVAL_S, self._weigh)
        if not len(self._streams):
            return
        self._note_demand()
        now = self._loop.time()
        for locations in self._view().services.values():
            self._weights.adjust(locations, now=now)
        self.refresh(
            {
                (location.scope, location.service_name)
                for service in self._services.known.values()
                for member in service.members
                if member.weight != self._weights.of(location := member.location)
                or member.orca_weight != self._traffic.find_orca_weight(location)
            }
        )


def _reports_orca(entry: LiveEntry) -> bool:
    candidate = entry.candidate or entry.busy_candidate
    return candidate is not None and candidate.report.reports_orca


def _tls_of(entries: Sequence[LiveEntry], before: ServiceTls | None) -> ServiceTls | None:
    """Return how the members are reached.

    With another `ServiceTls`, clients open all connections anew. So the names of earlier hosts stay.
    """
    registrations = [entry.registration for entry in entries if entry.registration.location.use_tls]
    if not registrations:
        return None
    host_names = {registration.location.host_name for registration in registrations}
    return ServiceTls(
        host_names=tuple(sorted(host_names.union(before.host_names if before else ()))),
        asks_for_certificate=any(registration.tls.client_certificate for registration in registrations),
    )
