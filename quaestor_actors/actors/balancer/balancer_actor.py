"""The balancer actor, which feeds registry changes to the balancer's gRPC server.

It owns the threads that watch all locations and answer clients.
"""

from __future__ import annotations

import gc
import resource
import sys
from collections.abc import Callable
from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING, Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.messages.balancer import BalancerChanged, ListXdsClients, StartBalancer
from quaestor_actors.actors.messages.hosts import ForwardedRequest
from quaestor_actors.actors.messages.loads import ALL_EJECTED_ADDRESSES, LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.offers import OffersReply, OffersRequest
from quaestor_actors.actors.messages.operator import XdsClientsReply
from quaestor_actors.actors.messages.registry import RegistryChanged
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.messages.view import LoadView, LocationUpdateView
from quaestor_actors.adapters.balancing.balancer import (
    BalancerBecameReady,
    BalancerEvent,
    BalancerServer,
    LocationStatus,
)
from quaestor_actors.adapters.machine.mailbox import PollableQueue
from quaestor_actors.core.balancing.live_view import LocationOffered, LocationWithheld
from quaestor_actors.core.balancing.traffic import LocationEjected, LocationRestored
from quaestor_actors.core.location import Registration, join_address
from quaestor_actors.core.states import LocationEventState

if TYPE_CHECKING:
    from quaestor_actors.actors.balancer.xds_clients import XdsClientReporter
    from quaestor_actors.core.xds.clients import XdsRejected

DRAIN_GRACE_S = 1.0
"""The seconds that running requests get to finish after the balancer has reported NOT_SERVING.

They need milliseconds.
"""

LOCATION_REPORT_INTERVAL_S = 0.1
"""The minimum seconds between two messages that report changed locations to the root.

When thousands of locations change at the same time, one message for each would burden three processes.
"""

THREAD_SWITCH_INTERVAL_S = 0.0005
"""The seconds after which Python switches threads in the balancer's process (`sys.setswitchinterval`).

It is a tenth of the default 5 ms. With the default, a client's request would wait 5 ms several times while another
thread processes load reports.
"""


class BalancerActor(ProcessActor):
    """The actor that runs the balancer's gRPC server and keeps it in sync with the registry.

    The server is in `adapters.balancing.balancer`.
    """

    _balancer: BalancerServer
    _xds_reporter: XdsClientReporter | None = None
    """The reporter of the xDS clients, or None if the balancer does not serve xDS."""

    def __init__(self) -> None:
        """Create the actor, which stays idle until `StartBalancer` brings its specification."""
        super().__init__()
        self._server_notices: PollableQueue[BalancerEvent | BaseException] = self.env.create_adapter(PollableQueue)
        self._partial_registry_changes: list[RegistryChanged] = []
        self._offer_requests: list[tuple[OffersRequest, ActorAddress]] = []
        self._address = ""
        self._is_first_balancer = True

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the root, changes of the registry, and requests of operators."""
        match message:
            case StartBalancer():
                self._start(message, sender)
            case RegistryChanged():
                self._apply_registry_change(message)
            case ForwardedRequest(request=LoadsRequest() as request):
                loads, queues = self._list_loads(request), self._balancer.measure_queues()
                self.send(message.reply_to, LoadsReply(request_id=request.request_id, loads=loads, queues=queues))
            case ListXdsClients():
                self._list_xds_clients(message)
            case OffersRequest():
                self._offer_requests.append((message, sender))
            case StopActor():
                self._balancer.drain(DRAIN_GRACE_S)
                self._balancer.stop()
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_messages_handled(self) -> None:
        """Answer the requests about offers together, because each call into the server waits for its busy loop."""
        requests, self._offer_requests = self._offer_requests, []
        if not requests:
            return
        objections = iter(self._balancer.find_objections([each for found, _ in requests for each in found.questions]))
        counts = iter(self._balancer.count_calls([each for found, _ in requests for each in found.watched]))
        for request, sender in requests:
            reply = OffersReply(
                request_id=request.request_id,
                objections=tuple(islice(objections, len(request.questions))),
                counted=tuple(islice(counts, len(request.watched))),
            )
            self.queue_message_for_batch(sender, reply)

    def _start(self, message: StartBalancer, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._watch_notices()
        self._raise_file_limit()
        sys.setswitchinterval(THREAD_SWITCH_INTERVAL_S)
        self._is_first_balancer = message.frontend_number == 1
        self._balancer = self.env.create_adapter(
            BalancerServer,
            message.spec,
            number=message.frontend_number,
            directory=message.directory,
            on_notice=self._queue_grpc_server_notification,
            on_crash=self._server_notices.post,
            queue_balancers=message.queue_balancers,
        )
        port = self._balancer.start()
        self._address = join_address(message.spec.host_name, port)
        if message.spec.xds is not None:
            from quaestor_actors.actors.balancer.xds_clients import XdsClientReporter  # noqa: PLC0415 - most balancers do without it

            self._xds_reporter = XdsClientReporter(self._balancer)
        self.send(sender, BalancerChanged(address=self._address))
        self.report_ready()

    def _raise_file_limit(self) -> None:
        """Raise the limit of open files to its maximum.

        There is a connection to each server, and 1,024 is the usual limit.
        """
        _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
        except (OSError, ValueError) as error:
            self.log.warning("cannot raise the limit of open files: %s", error)

    def _apply_registry_change(self, change: RegistryChanged) -> None:
        self._partial_registry_changes.append(change)
        if change.has_more_parts:
            return
        parts, self._partial_registry_changes = self._partial_registry_changes, []
        added = [registration for part in parts for registration in part.added_registrations]
        if parts[0].is_snapshot:
            self._balancer.set_registrations(added)
        else:
            self._balancer.change_registrations(added=added, removed=parts[0].removed_locations)

    def _list_loads(self, request: LoadsRequest) -> tuple[LoadView, ...]:
        addresses = frozenset(request.addresses)
        if ALL_EJECTED_ADDRESSES in addresses:
            addresses = self._balancer.list_ejected_addresses()
        wanted = self._balancer.build_status(addresses).locations if addresses else ()
        return tuple(_build_load_view(each, self.to_wall_clock_time) for each in wanted)

    def _list_xds_clients(self, request: ListXdsClients) -> None:
        """Add this balancer's xDS clients to a list request, and forward it to the next balancer.

        The last balancer replies.
        """
        if self._xds_reporter is not None:
            request = self._xds_reporter.add_clients_to_request(request)
        if request.remaining_frontends:
            self.send(
                request.remaining_frontends[0], replace(request, remaining_frontends=request.remaining_frontends[1:])
            )
        else:
            reply = XdsClientsReply(
                request_id=request.request_id, clients=request.clients, left_out=request.omitted_client_count
            )
            self.send(request.reply_to, reply)

    def _queue_grpc_server_notification(self, notice: BalancerEvent) -> None:
        """Queue a notice from the balancer's server for the actor.

        This runs on the server's thread.
        """
        if isinstance(notice, BalancerBecameReady):
            # The objects that exist now are long-lived. With 10,000 locations, a full garbage collection takes 0.7 s,
            # in which no client gets an answer. So collect once now, before clients come, and exclude these objects
            # afterwards.
            gc.collect()
            gc.freeze()
        self._server_notices.post(notice)

    def _watch_notices(self) -> None:
        self.watch(self._server_notices.fd, self._report_location_changes)

    def _report_location_changes(self) -> None:
        self.unwatch(self._server_notices.fd)
        self.call_in(self._watch_notices, LOCATION_REPORT_INTERVAL_S)
        updates: list[LocationUpdateView] = []
        rejected: list[XdsRejected] = []
        for notice in self._server_notices.drain():
            match notice:
                case BaseException():
                    raise notice
                case LocationOffered(registration=registration):
                    updates.append(
                        _build_location_view(registration, LocationEventState.OFFERED.value, "handed out to clients")
                    )
                case LocationWithheld(registration=registration, reason=reason):
                    updates.append(_build_location_view(registration, LocationEventState.WITHHELD.value, reason))
                case LocationEjected(registration=registration, reason=reason):
                    updates.append(_build_location_view(registration, LocationEventState.EJECTED.value, reason))
                case LocationRestored(registration=registration):
                    updates.append(
                        _build_location_view(registration, "restored", "it has its full share of the calls again")
                    )
                case BalancerBecameReady():
                    self.log.info("the first view is complete: serving on %s", self._address)
                case _:
                    rejected.append(notice)
        # All frontends see the same locations, so only the first one reports them. Each has clients of its own.
        updates = updates if self._is_first_balancer else []
        if self._xds_reporter is not None and rejected:
            updates += self._xds_reporter.collect_new_rejections(rejected, self.env.clock())
        if updates:
            self.send(self.parent, BalancerChanged(address=self._address, locations=tuple(updates)))


def _build_load_view(status: LocationStatus, to_epoch: Callable[[float], float]) -> LoadView:
    location, report = status.registration.location, status.report
    total, ejection = status.errors.total_calls, status.errors.ejection
    return LoadView(
        service=location.service_name,
        address=location.address,
        standing=status.status.value,
        load=status.load,
        scope=location.scope,
        reason=status.reason,
        requests=None if report is None else report.current_requests,
        capacity=None if report is None else report.request_capacity,
        started_requests=None if report is None else report.started_requests,
        weight=None if status.weight is None else status.weight * status.share,
        counts_failures=status.counts_failures,
        calls=(("", total.ended, total.failed_calls),) if total.ended else (),
        error_rate=status.errors.error_rate,
        recent_calls=status.errors.recent_calls.ended,
        ejected_at=None if ejection is None else to_epoch(ejection.since),
        ejection="" if ejection is None else ejection.reason,
    )


def _build_location_view(registration: Registration, state: str, detail: str) -> LocationUpdateView:
    location = registration.location
    return LocationUpdateView(service=location.service_name, address=location.address, state=state, detail=detail)
