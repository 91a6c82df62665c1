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
from quaestor_actors.adapters.xds.catalog import ClientCatalog, ServiceResourceCache
from quaestor_actors.adapters.xds.streams import XdsDiscoveryService, format_client_version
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
    CrossHostSpilloverPeriod,
    find_failing_members,
    find_hosts_calling_only_local_members,
    identify_host,
    update_cross_host_spillover_periods,
)
from quaestor_actors.core.xds.user_agents import detect_dialect
from quaestor_actors.core.xds.weights import MemberWeights

WEIGHT_UPDATE_INTERVAL_S = 2.0
"""The seconds between two updates of the members' weights while there are xDS clients.

Each update also asks the balancer to keep the loads fresh, and such a request lasts for 3 s.
"""

UNREGISTERED_SERVICE_RETENTION_S = 3600.0
"""The seconds for which clients that subscribe to a service keep it, without members, after its last one has left.

Envoy subscribes to all services, and would otherwise drop a cluster and its statistics at each restart of its members.
"""

SAME_HOST_OVERLOAD_CHECK_INTERVAL_S = 0.2
"""The seconds between two checks whether a host's calls must spill over to members on other hosts.

This concerns services with `same_host_first`, whose local members may be full or failing.
"""

_GRPC_SERVER_OPTIONS = (
    # Envoy and others ask every few seconds whether the connection is alive, and would be sent away.
    ("grpc.http2.min_ping_interval_without_data_ms", 5_000),
    # A client whose machine has vanished.
    ("grpc.keepalive_time_ms", 60_000),
    ("grpc.keepalive_timeout_ms", 20_000),
)

_ScopeAndServiceName = tuple[str, str]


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
        """Store the settings and the callbacks, without listening until `start` is called.

        Args:
            spec: Host name, certificate and number of processes that share the port.
            xds: The port.
            loop: Runs everything.
            view: Returns the balancer's current view.
            record_demand: Called again and again while there are clients, for which loads must be fresh.
            on_rejection: Called with each resource that a client rejects.
            traffic: Knows which members fail, are full, or start slowly.
            on_calls: Called with the calls that a client reports for a service.
        """
        self._traffic_tracker = traffic
        self._balancer_spec = spec
        self._port = xds.port
        self._loop = loop
        self._get_balancer_view = view
        self._request_fresh_loads = record_demand
        self._services = ServiceResourceCache(spec.find_service)
        self._call_report_service = CallReportService(self._services.services_by_name, on_calls)
        self._cross_host_spillovers_by_service: dict[str, dict[str, CrossHostSpilloverPeriod]] = {
            each.name: {} for each in spec.services if each.same_host_first
        }
        """The state of each host's spillover of calls to other hosts, by service name and then by host.

        Only services with `same_host_first` have one.
        """
        self._discovery_service = XdsDiscoveryService(self._build_catalog, on_rejection=on_rejection)
        self._member_weights = MemberWeights()
        self._address_resolver = AddressResolver()
        self._ip_by_registration: dict[Registration, str | None] = {}
        """The IP address of each usable member.

        The value is None while the first DNS lookup runs, and an empty string after a failed lookup, which is retried.
        """
        self._is_serving = False
        self._changed_services: set[_ScopeAndServiceName] = set()
        self._unregistered_since: dict[str, float] = {}
        """The time at which each known service has lost its last registration, by xDS name."""
        self._server: grpc.aio.Server | None = None
        self._weight_update_timer: asyncio.TimerHandle | None = None
        self._same_host_recheck_timer: asyncio.TimerHandle | None = None

    async def start(self) -> None:
        """Start the xDS server on the balancer's host name.

        Raises:
            ConflictError: The port is taken.
            ConfigError: The certificate is unusable.
            OperationError: The host name or the port cannot be used.
        """
        certificate = load_server_certificate(
            self._balancer_spec, ca_certificate_file=self._balancer_spec.ca_certificate_file
        )
        is_shared = self._balancer_spec.frontends > 1
        self._server = grpc.aio.server(options=(("grpc.so_reuseport", int(is_shared)), *_GRPC_SERVER_OPTIONS))
        self._discovery_service.add_to_server(self._server)
        self._call_report_service.add_to_server(self._server)
        listen(
            self._server,
            host_name=self._balancer_spec.host_name,
            port=self._port,
            certificate=certificate,
            is_shared=is_shared,
        )
        await self._server.start()

    async def close(self) -> None:
        """Stop the xDS server.

        Clients continue with the resources that they have, and connect again.
        """
        for timer in (self._weight_update_timer, self._same_host_recheck_timer):
            if timer is not None:
                timer.cancel()
        if self._server is not None:
            await self._server.stop(None)

    def list_clients(self) -> tuple[XdsClient, ...]:
        """Return the connected clients. Thread-safe."""
        return self._discovery_service.list_clients()

    def get_weight(self, location: Location) -> float | None:
        """Return the weight that clients get for a member, or None if it has never reported a load.

        This is thread-safe.
        """
        return self._member_weights.get_weight(location)

    def is_published(self, registration: Registration) -> bool:
        """Return whether a member is among the endpoints that clients get."""
        location = registration.location
        service = self._services.services_by_name.get(build_resource_name(location.scope, location.service_name))
        if service is None or service.is_awaiting_addresses:
            return False
        place = self._ip_by_registration.get(registration), location.port
        return any((member.address, member.location.port) == place for member in service.members)

    def start_serving(self) -> None:
        """Begin to send endpoints to clients, now that the balancer has checked all locations once.

        Before that, clients would drop the members that are not checked yet.
        """
        self._is_serving = True
        self._changed_services.update(self._get_balancer_view().services)
        self._publish_changed_services()

    def refresh_services(self, services: Iterable[_ScopeAndServiceName]) -> None:
        """Schedule a rebuild of the xDS resources of services that may have changed.

        The rebuild runs in the next iteration of the event loop.
        """
        if self._is_serving:
            if not self._changed_services:
                asyncio.get_running_loop().call_soon(self._publish_changed_services)
            self._changed_services.update(services)

    def on_load_report(self, location: Location, report: LoadReport) -> None:
        """Record a member's load report for its weight."""
        self._member_weights.record_load(location, report, now=self._loop.time())

    def forget_member(self, registration: Registration) -> None:
        """Forget the IP address and the weight of a member that was withheld.

        It may come back at another address, and with another speed.
        """
        if self._ip_by_registration.pop(registration, None) is not None:
            self._address_resolver.forget(registration.location.host_name, registration.location.port)
        self._member_weights.forget_member(registration.location)

    def _build_catalog(self, node: base_pb2.Node, address: str, is_new: bool) -> ClientCatalog:  # noqa: FBT001 - a callback
        """Return the catalog for a new stream, and start the timers, which run only while there are clients."""
        if self._weight_update_timer is None:
            self._update_weights()
        if self._same_host_recheck_timer is None and self._cross_host_spillovers_by_service:
            self._recheck_same_host_preferences()
        host = identify_host(address, list_own_addresses() if self._cross_host_spillovers_by_service else ())
        dialect = detect_dialect(node.user_agent_name, format_client_version(node))
        return ClientCatalog(self._services, dialect, host, is_new=is_new)

    def _publish_changed_services(self) -> None:
        """Rebuild the services that have changed, and send them to their clients.

        Clients keep the members of a service that only seems to have none.
        """
        view = self._get_balancer_view()
        changed = [
            (scope, name)
            for scope, name in self._changed_services
            if is_service_known(view, (scope, name)) or list_usable(view, (scope, name))
        ]
        self._changed_services.clear()
        self._push_services_that_differ([self._build_service(*key) for key in changed])
        if view.has_complete_list and not self._services.are_all_services_known:
            published = self._services.services_by_name
            self._services.are_all_services_known = all(build_resource_name(*key) in published for key in view.services)
            self._discovery_service.push_all()
        for key in changed:
            if key in view.services:
                self._unregistered_since.pop(build_resource_name(*key), None)
            else:
                self._unregistered_since.setdefault(build_resource_name(*key), self._loop.time())
        # With clients, the timer of the weights does this.
        if self._weight_update_timer is None:
            self._remove_unregistered_services()

    def _remove_unregistered_services(self) -> None:
        """Forget the services without registrations that no client subscribes to, or that have been gone for long."""
        expired_at = self._loop.time() - UNREGISTERED_SERVICE_RETENTION_S
        gone = [
            name
            for name, since in self._unregistered_since.items()
            if since <= expired_at or not self._discovery_service.has_subscriber(name)
        ]
        for name in gone:
            del self._unregistered_since[name]
            self._services.remove_service(name)
        if gone:
            self._discovery_service.push_services(gone)

    def _push_services_that_differ(self, services: Iterable[XdsService]) -> None:
        known = self._services.services_by_name
        updates = {service.spec.name: service for service in services if service != known.get(service.spec.name)}
        if updates:
            known.update(updates)
            self._discovery_service.push_services(updates)

    def _build_service(self, scope: str, service_name: str) -> XdsService:
        """Build the xDS description of a service from the balancer's current view."""
        name = build_resource_name(scope, service_name)
        before = self._services.services_by_name.get(name) or XdsService(
            spec=self._balancer_spec.find_service(name), is_awaiting_addresses=True
        )
        entries = select_tls_majority(list_usable(self._get_balancer_view(), (scope, service_name)))
        if not entries:
            # The rest stays, because Envoy would rebuild its cluster.
            return replace(
                before,
                members=(),
                hosts_calling_only_local_members=frozenset(),
                is_failing=False,
                is_awaiting_addresses=False,
            )
        shares = self._traffic_tracker.find_shares((scope, service_name))
        own_addresses = list_own_addresses() if name in self._cross_host_spillovers_by_service else ()
        members = tuple(
            XdsEndpoint(
                location=(location := entry.registration.location),
                address=address,
                host=identify_host(address, own_addresses),
                weight=self._member_weights.get_weight(location),
                orca_weight=self._traffic_tracker.find_orca_weight(location),
                share=shares.get(location, 1.0),
                reports_orca=_sends_orca_load_reports(entry),
                counts_failures=self._traffic_tracker.counts_failures(location),
            )
            for entry in entries
            if (address := self._get_or_resolve_address(entry.registration))
        )
        counting = [entry for entry in entries if self._traffic_tracker.counts_failures(entry.registration.location)]
        # Else clients would send all calls to the first member that is found.
        awaits_more = before.is_awaiting_addresses and None in (
            self._ip_by_registration.get(entry.registration) for entry in entries
        )
        service = XdsService(
            spec=before.spec,
            members=members,
            tls=_build_service_tls(entries, before.tls),
            has_orca_members=any(map(_sends_orca_load_reports, counting)),
            needs_call_reports=len(counting) < len(entries),
            is_failing=self._traffic_tracker.is_failing((scope, service_name)),
            is_awaiting_addresses=not members or awaits_more,
        )
        return (
            self._with_updated_same_host_preference(service)
            if name in self._cross_host_spillovers_by_service
            else service
        )

    def _with_updated_same_host_preference(self, service: XdsService) -> XdsService:
        name, members, now = service.spec.name, service.members, self._loop.time()
        calls = {
            member.location: self._traffic_tracker.get_error_stats(member.location).recent_calls for member in members
        }
        overloaded = find_failing_members(members, calls).union(filter(self._traffic_tracker.is_full, calls))
        spills = self._cross_host_spillovers_by_service[name] = update_cross_host_spillover_periods(
            self._cross_host_spillovers_by_service[name], members, overloaded, now=now
        )
        return replace(
            service, hosts_calling_only_local_members=find_hosts_calling_only_local_members(spills, members, now=now)
        )

    def _recheck_same_host_preferences(self) -> None:
        self._same_host_recheck_timer = None
        if len(self._discovery_service):
            self._same_host_recheck_timer = self._loop.call_later(
                SAME_HOST_OVERLOAD_CHECK_INTERVAL_S, self._recheck_same_host_preferences
            )
            known = self._services.services_by_name
            self._push_services_that_differ(
                [
                    self._with_updated_same_host_preference(known[name])
                    for name in self._cross_host_spillovers_by_service
                    if name in known
                ]
            )

    def _get_or_resolve_address(self, registration: Registration) -> str | None:
        """Return the cached IP address of a member, and start a lookup if there has been none.

        The result is None or empty while the address is not known.
        """
        if registration.location.host_name.startswith(UNIX_SOCKET_PREFIX):
            return None
        if registration not in self._ip_by_registration:
            self._ip_by_registration[registration] = None
            self._loop.spawn(self._resolve_address(registration))
        return self._ip_by_registration[registration]

    async def _resolve_address(self, registration: Registration) -> None:
        location = registration.location
        while registration in self._ip_by_registration:
            try:
                address = await self._address_resolver.resolve(location.host_name, location.port)
            except OSError:
                # `AddressResolver` logs the reason.
                address = ""
            if registration in self._ip_by_registration:
                self._ip_by_registration[registration] = address
                self.refresh_services([(location.scope, location.service_name)])
            if address:
                return
            await asyncio.sleep(FAILED_LOOKUP_TTL_S)

    def _update_weights(self) -> None:
        """Adjust the members' weights to their speeds, and schedule the next update.

        The updates end with the last client. Each also asks the balancer to keep the loads fresh.
        """
        self._weight_update_timer = None
        self._remove_unregistered_services()
        if not len(self._discovery_service):
            return
        self._weight_update_timer = self._loop.call_later(WEIGHT_UPDATE_INTERVAL_S, self._update_weights)
        self._request_fresh_loads()
        now = self._loop.time()
        for locations in self._get_balancer_view().services.values():
            self._member_weights.adjust(locations, now=now)
        self.refresh_services(
            {
                (location.scope, location.service_name)
                for service in self._services.services_by_name.values()
                for member in service.members
                if member.weight != self._member_weights.get_weight(location := member.location)
                or member.orca_weight != self._traffic_tracker.find_orca_weight(location)
            }
        )


def _sends_orca_load_reports(entry: LiveLocation) -> bool:
    candidate = entry.candidate or entry.busy_candidate
    return candidate is not None and candidate.report.reports_orca


def _build_service_tls(entries: Sequence[LiveLocation], before: ServiceTls | None) -> ServiceTls | None:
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
