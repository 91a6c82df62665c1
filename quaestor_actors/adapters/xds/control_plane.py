"""The xDS control plane, which tells standard gRPC clients where the members of each service are.

It gets its data from the balancer's view of the locations, and runs on the balancer's event loop. The module `catalog`
builds the xDS resources, `streams` sends them to clients, and `call_reports` receives the clients' counts of their
calls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

import grpc
from envoy.config.core.v3 import base_pb2

from quaestor_actors.adapters.connections.addresses import FAILED_LOOKUP_TTL_S, AddressResolver
from quaestor_actors.adapters.connections.cookie_identity import list_own_addresses
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.listening import listen
from quaestor_actors.adapters.connections.tls import load_server_certificate
from quaestor_actors.adapters.xds.call_reports import CallReportCallback, CallReportService
from quaestor_actors.adapters.xds.catalog import ClientCatalog, ServiceCache
from quaestor_actors.adapters.xds.streams import DiscoveryService, format_version
from quaestor_actors.core.balancing.live_view import (
    LiveLocation,
    LiveView,
    is_service_known,
    list_usable,
    select_tls_majority,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.traffic import TrafficTracker
from quaestor_actors.core.location import UNIX_SOCKET_PREFIX, Location, Registration
from quaestor_actors.core.spec import BalancerSpec, XdsSpec
from quaestor_actors.core.xds.clients import XdsClient, XdsRejected
from quaestor_actors.core.xds.localities import ServiceTls, XdsEndpoint, XdsService
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.core.xds.same_host import (
    Spillover,
    find_failing_members,
    find_local_hosts,
    identify_host,
    update_spillovers,
)
from quaestor_actors.core.xds.user_agents import detect_dialect
from quaestor_actors.core.xds.weights import MemberWeights

WEIGHT_UPDATE_INTERVAL_S = 2.0
"""Updates run while there are clients. Each also asks the balancer to keep the loads fresh, which lasts for 3 s."""

UNREGISTERED_SERVICE_RETENTION_S = 3600.0
"""So long, clients that subscribe to a service keep it, without members, after its last one has left.

Envoy subscribes to all services, and would otherwise drop a cluster and its statistics at each restart of its members.
"""

_SPILLOVER_INTERVAL_S = 0.2
"""So often, the services with `same_host_first` are checked for local members that are full or failing."""

_SERVER_OPTIONS = (
    # Envoy and others ask every few seconds whether the connection is alive, and would be sent away.
    ("grpc.http2.min_ping_interval_without_data_ms", 5_000),
    # A client whose machine has vanished.
    ("grpc.keepalive_time_ms", 60_000),
    ("grpc.keepalive_timeout_ms", 20_000),
)

_ServiceKey = tuple[str, str]


class XdsControlPlane:
    """The gRPC server that tells xDS clients where the members of each service are.

    Call all methods on the loop, except `list_clients` and `get_weight`.
    """

    def __init__(
        self,
        spec: BalancerSpec,
        xds: XdsSpec,
        *,
        loop: LoopThread,
        view: Callable[[], LiveView],
        record_demand: Callable[[], None],
        on_rejection: Callable[[XdsRejected], None],
        traffic: TrafficTracker,
        on_calls: CallReportCallback,
    ) -> None:
        """`record_demand` is called again and again while there are clients, for which loads must be fresh."""
        self._traffic = traffic
        self._spec = spec
        self._port = xds.port
        self._loop = loop
        self._get_view = view
        self._record_demand = record_demand
        self._services = ServiceCache(spec.find_service)
        self._call_reports = CallReportService(self._services.by_name, on_calls)
        self._spillovers: dict[str, dict[str, Spillover]] = {
            each.name: {} for each in spec.services if each.same_host_first
        }
        """By service, and then by host. Only services with `same_host_first` have any."""
        self._discovery = DiscoveryService(self._build_catalog, on_rejection=on_rejection)
        self._weights = MemberWeights()
        self._resolver = AddressResolver()
        self._addresses: dict[Registration, str | None] = {}
        """The IP address of each usable member.

        The value is None while the first DNS lookup runs, and an empty string after a failed lookup, which is retried.
        """
        self._is_serving = False
        self._changed: set[_ServiceKey] = set()
        self._unregistered_since: dict[str, float] = {}
        """When each known service has lost its last registration, by xDS name."""
        self._server: grpc.aio.Server | None = None
        self._weight_timer: asyncio.TimerHandle | None = None
        self._spillover_timer: asyncio.TimerHandle | None = None

    async def start(self) -> None:
        """Start the xDS server on the balancer's host name.

        Raises:
            ConflictError: The port is taken.
            ConfigError: The certificate is unusable.
            OperationError: The host name or the port cannot be used.
        """
        certificate = load_server_certificate(self._spec, ca_certificate_file=self._spec.ca_certificate_file)
        is_shared = self._spec.frontends > 1
        self._server = grpc.aio.server(options=(("grpc.so_reuseport", int(is_shared)), *_SERVER_OPTIONS))
        self._discovery.add_to_server(self._server)
        self._call_reports.add_to_server(self._server)
        listen(
            self._server, host_name=self._spec.host_name, port=self._port, certificate=certificate, is_shared=is_shared
        )
        await self._server.start()

    async def close(self) -> None:
        """Clients continue with the resources that they have, and connect again."""
        for timer in (self._weight_timer, self._spillover_timer):
            if timer is not None:
                timer.cancel()
        if self._server is not None:
            await self._server.stop(None)

    def list_clients(self) -> tuple[XdsClient, ...]:
        return self._discovery.list_clients()

    def get_weight(self, location: Location) -> float | None:
        """Return the weight that clients get for a member, or None if it has never reported a load."""
        return self._weights.get_weight(location)

    def is_published(self, registration: Registration) -> bool:
        """Return whether a member is among the endpoints that clients get."""
        location = registration.location
        service = self._services.by_name.get(build_resource_name(location.scope, location.service_name))
        if service is None or service.is_awaiting_addresses:
            return False
        place = self._addresses.get(registration), location.port
        return any((member.address, member.location.port) == place for member in service.members)

    def start_serving(self) -> None:
        """Begin to send endpoints to clients, now that the balancer has checked all locations once.

        Before that, clients would drop the members that are not checked yet.
        """
        self._is_serving = True
        self._changed.update(self._get_view().services)
        self._publish()

    def refresh_services(self, services: Iterable[_ServiceKey]) -> None:
        """Rebuild the services that may have changed, in the next iteration of the event loop."""
        if self._is_serving:
            if not self._changed:
                asyncio.get_running_loop().call_soon(self._publish)
            self._changed.update(services)

    def on_load_report(self, location: Location, report: LoadReport) -> None:
        self._weights.record_load(location, report, now=self._loop.time())

    def forget_member(self, registration: Registration) -> None:
        """A member that was withheld may come back at another address, and with another speed."""
        if self._addresses.pop(registration, None) is not None:
            self._resolver.forget(registration.location.host_name, registration.location.port)
        self._weights.forget_member(registration.location)

    def _build_catalog(self, node: base_pb2.Node, address: str, is_new: bool) -> ClientCatalog:  # noqa: FBT001 - a callback
        """Return the catalog for a new stream, and start the timers, which run only while there are clients."""
        if self._weight_timer is None:
            self._update_weights()
        if self._spillover_timer is None and self._spillovers:
            self._check_spillovers()
        host = identify_host(address, list_own_addresses() if self._spillovers else ())
        dialect = detect_dialect(node.user_agent_name, format_version(node))
        return ClientCatalog(self._services, dialect, host, is_new=is_new)

    def _publish(self) -> None:
        """Rebuild the services that have changed, and send them to their clients.

        Clients keep the members of a service that only seems to have none.
        """
        view = self._get_view()
        changed = [
            (scope, name)
            for scope, name in self._changed
            if is_service_known(view, (scope, name)) or list_usable(view, (scope, name))
        ]
        self._changed.clear()
        self._push_changed([self._build_service(*key) for key in changed])
        if view.has_complete_list and not self._services.is_complete:
            published = self._services.by_name
            self._services.is_complete = all(build_resource_name(*key) in published for key in view.services)
            self._discovery.push_all()
        for key in changed:
            if key in view.services:
                self._unregistered_since.pop(build_resource_name(*key), None)
            else:
                self._unregistered_since.setdefault(build_resource_name(*key), self._loop.time())
        # With clients, the timer of the weights does this.
        if self._weight_timer is None:
            self._remove_gone()

    def _remove_gone(self) -> None:
        """Forget the services without registrations that no client subscribes to, or that have been gone for long."""
        expired_at = self._loop.time() - UNREGISTERED_SERVICE_RETENTION_S
        gone = [
            name
            for name, since in self._unregistered_since.items()
            if since <= expired_at or not self._discovery.has_subscriber(name)
        ]
        for name in gone:
            del self._unregistered_since[name]
            self._services.remove(name)
        if gone:
            self._discovery.push_services(gone)

    def _push_changed(self, services: Iterable[XdsService]) -> None:
        known = self._services.by_name
        updates = {service.spec.name: service for service in services if service != known.get(service.spec.name)}
        if updates:
            known.update(updates)
            self._discovery.push_services(updates)

    def _build_service(self, scope: str, service_name: str) -> XdsService:
        name = build_resource_name(scope, service_name)
        before = self._services.by_name.get(name) or XdsService(
            spec=self._spec.find_service(name), is_awaiting_addresses=True
        )
        entries = select_tls_majority(list_usable(self._get_view(), (scope, service_name)))
        if not entries:
            # The rest stays, because Envoy would rebuild its cluster.
            return replace(before, members=(), local_hosts=frozenset(), is_failing=False, is_awaiting_addresses=False)
        shares = self._traffic.find_shares((scope, service_name))
        own_addresses = list_own_addresses() if name in self._spillovers else ()
        members = tuple(
            XdsEndpoint(
                location=(location := entry.registration.location),
                address=address,
                host=identify_host(address, own_addresses),
                weight=self._weights.get_weight(location),
                orca_weight=self._traffic.find_orca_weight(location),
                share=shares.get(location, 1.0),
                reports_orca=_reports_orca(entry),
                counts_failures=self._traffic.counts_failures(location),
            )
            for entry in entries
            if (address := self._find_address(entry.registration))
        )
        counting = [entry for entry in entries if self._traffic.counts_failures(entry.registration.location)]
        # Else clients would send all calls to the first member that is found.
        awaits_more = before.is_awaiting_addresses and None in (
            self._addresses.get(entry.registration) for entry in entries
        )
        service = XdsService(
            spec=before.spec,
            members=members,
            tls=_build_tls(entries, before.tls),
            has_orca_members=any(map(_reports_orca, counting)),
            needs_call_reports=len(counting) < len(entries),
            is_failing=self._traffic.is_failing((scope, service_name)),
            is_awaiting_addresses=not members or awaits_more,
        )
        return self._with_local_hosts(service) if name in self._spillovers else service

    def _with_local_hosts(self, service: XdsService) -> XdsService:
        name, members, now = service.spec.name, service.members, self._loop.time()
        calls = {member.location: self._traffic.get_error_stats(member.location).recent_calls for member in members}
        overloaded = find_failing_members(members, calls).union(filter(self._traffic.is_full, calls))
        spills = self._spillovers[name] = update_spillovers(self._spillovers[name], members, overloaded, now=now)
        return replace(service, local_hosts=find_local_hosts(spills, members, now=now))

    def _check_spillovers(self) -> None:
        self._spillover_timer = None
        if len(self._discovery):
            self._spillover_timer = self._loop.call_later(_SPILLOVER_INTERVAL_S, self._check_spillovers)
            known = self._services.by_name
            self._push_changed([self._with_local_hosts(known[name]) for name in self._spillovers if name in known])

    def _find_address(self, registration: Registration) -> str | None:
        """Start a lookup if there has been none. The result is None or empty while the address is not known."""
        if registration.location.host_name.startswith(UNIX_SOCKET_PREFIX):
            return None
        if registration not in self._addresses:
            self._addresses[registration] = None
            self._loop.spawn(self._resolve(registration))
        return self._addresses[registration]

    async def _resolve(self, registration: Registration) -> None:
        location = registration.location
        while registration in self._addresses:
            try:
                address = await self._resolver.resolve(location.host_name, location.port)
            except OSError:
                # `AddressResolver` logs the reason.
                address = ""
            if registration in self._addresses:
                self._addresses[registration] = address
                self.refresh_services([(location.scope, location.service_name)])
            if address:
                return
            await asyncio.sleep(FAILED_LOOKUP_TTL_S)

    def _update_weights(self) -> None:
        """Adjust the members' weights to their speeds, again and again until the last client has gone."""
        self._weight_timer = None
        self._remove_gone()
        if not len(self._discovery):
            return
        self._weight_timer = self._loop.call_later(WEIGHT_UPDATE_INTERVAL_S, self._update_weights)
        self._record_demand()
        now = self._loop.time()
        for locations in self._get_view().services.values():
            self._weights.adjust(locations, now=now)
        self.refresh_services(
            {
                (location.scope, location.service_name)
                for service in self._services.by_name.values()
                for member in service.members
                if member.weight != self._weights.get_weight(location := member.location)
                or member.orca_weight != self._traffic.find_orca_weight(location)
            }
        )


def _reports_orca(entry: LiveLocation) -> bool:
    candidate = entry.candidate or entry.busy_candidate
    return candidate is not None and candidate.report.reports_orca


def _build_tls(entries: Sequence[LiveLocation], before: ServiceTls | None) -> ServiceTls | None:
    """Return the TLS settings with which clients reach a service's members, or None for plain text.

    The accepted host names include those of earlier members, because any change of the settings makes clients reopen
    all their connections.
    """
    registrations = [entry.registration for entry in entries if entry.registration.location.use_tls]
    if not registrations:
        return None
    host_names = {registration.location.host_name for registration in registrations}
    return ServiceTls(
        host_names=tuple(sorted(host_names.union(before.host_names if before else ()))),
        asks_for_client_certificate=any(registration.tls.client_certificate for registration in registrations),
    )
