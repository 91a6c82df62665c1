"""The balancer's actor: feeds the registry's changes to `adapters/balancing/balancer.py`, and reports to the root."""

from __future__ import annotations

import gc
import resource
import sys
from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING, Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.messages.balancer import BalancerChanged, ListXdsClients, StartBalancer
from quaestor_actors.actors.messages.calls import CallsReply, LiveCallsRequest
from quaestor_actors.actors.messages.hosts import ForwardedRequest
from quaestor_actors.actors.messages.loads import ALL_EJECTED_ADDRESSES, LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.offers import AskBalancers, AskPools, OffersReply, OffersRequest
from quaestor_actors.actors.messages.operator import XdsClientsReply
from quaestor_actors.actors.messages.registry import RegistryChanged
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.messages.view import LoadView, LocationUpdateView
from quaestor_actors.adapters.balancing.balancer import (
    BalancerBecameReady,
    BalancerServer,
    LocationStatus,
    MembersWanted,
    Notice,
)
from quaestor_actors.adapters.machine.descriptors import PollableQueue
from quaestor_actors.adapters.records.call_log import encode_call
from quaestor_actors.core.balancing.live_view import LocationOffered, LocationWithheld, OfferStatus
from quaestor_actors.core.balancing.place import ROUND_S
from quaestor_actors.core.balancing.traffic import LocationEjected, LocationRestored
from quaestor_actors.core.location import Registration, join_address
from quaestor_actors.core.service_report import read_trouble
from quaestor_actors.core.states import LocationEventState
from quaestor_actors.core.tree.child_actors import HEARTBEAT_TIMEOUT_S

if TYPE_CHECKING:
    from quaestor_actors.actors.balancer.xds_clients import XdsClientReporter
    from quaestor_actors.core.xds.clients import XdsRejected

DRAIN_GRACE_S = 1.0
"""Running requests need only milliseconds."""
MIN_REPORT_INTERVAL_S = 0.1
"""When thousands of locations change at once, one message for each would burden three processes."""
MIN_WITHHELD_S = 5.0
"""Only then is a withheld location reported. The balancer usually finds a dead member before its supervisor does."""
THREAD_SWITCH_INTERVAL_S = 0.0005
"""With Python's default, a request would wait 5 ms several times while the loop processes load reports."""

_ROUND = "round"


class BalancerActor(ProcessActor):
    _balancer: BalancerServer
    _xds_reporter: XdsClientReporter | None = None

    def __init__(self) -> None:
        super().__init__()
        self._notices: PollableQueue[Notice | BaseException] = self.env.create_adapter(PollableQueue)
        self._parts: list[RegistryChanged] = []
        """Of a change that takes several messages."""
        self._offer_requests: list[tuple[OffersRequest, ActorAddress]] = []
        self._address = ""
        self._is_first = True
        self._is_alone = False
        self._queued: frozenset[str] = frozenset()

    def receive(self, message: Any, sender: ActorAddress) -> None:
        match message:
            case StartBalancer():
                self._start(message, sender)
            case RegistryChanged():
                self._on_registry_changed(message)
            case ForwardedRequest(request=LoadsRequest() as request):
                self.send(message.reply_to, self._build_loads_reply(request))
            case ForwardedRequest(request=LiveCallsRequest() as request):
                self.send(message.reply_to, self._build_calls_reply(request))
            case ListXdsClients():
                self._list_xds_clients(message)
            case OffersRequest():
                self._offer_requests.append((message, sender))
            case OffersReply():
                self._end_round(message)
            case StopActor():
                self._balancer.drain(DRAIN_GRACE_S)
                self._balancer.stop()
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _start(self, message: StartBalancer, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._watch_notices()
        self._raise_file_limit()
        sys.setswitchinterval(THREAD_SWITCH_INTERVAL_S)
        self._is_first, self._is_alone = message.frontend_number == 1, message.is_alone
        self._queued = frozenset(message.spec.queued_services)
        self._balancer = self.env.create_adapter(
            BalancerServer,
            message.spec,
            number=message.frontend_number,
            directory=message.directory,
            log_directory=message.log_directory,
            on_notice=self._post_notice,
            on_crash=self._notices.post,
            queue_balancers=message.queue_balancers,
            host=message.host,
        )
        port = self._balancer.start()
        self._address = join_address(message.spec.host_name, port)
        if message.spec.xds is not None:
            from quaestor_actors.actors.balancer.xds_clients import XdsClientReporter  # noqa: PLC0415 - most balancers do without it

            self._xds_reporter = XdsClientReporter(self._balancer)
        self.send(sender, BalancerChanged(address=self._address))
        self.report_ready()
        if message.queue_balancers:
            self._begin_round()
        self.call_in(self._await_threads, HEARTBEAT_TIMEOUT_S)

    def _await_threads(self) -> None:
        """The root sees only this thread's heartbeat. So this thread must hang if the loop or a queue does."""
        self._balancer.await_threads()
        self.call_in(self._await_threads, HEARTBEAT_TIMEOUT_S)

    def _raise_file_limit(self) -> None:
        """There is a connection to each server, and 1,024 is the usual limit."""
        _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
        except (OSError, ValueError) as error:
            self.log.warning("cannot raise the limit of open files: %s", error)

    def _on_registry_changed(self, change: RegistryChanged) -> None:
        self._parts.append(change)
        if change.has_more_parts:
            return
        parts, self._parts = self._parts, []
        added = [registration for part in parts for registration in part.added]
        if parts[0].is_snapshot:
            self._balancer.set_registrations(added)
        else:
            self._balancer.change_registrations(added=added, removed=parts[0].removed)

    # Which host has the queues

    def _begin_round(self) -> None:
        self._tell_balancers(_ROUND)
        self.call_in(self._begin_round, ROUND_S)

    def _tell_balancers(self, request_id: str) -> None:
        request = OffersRequest(request_id=request_id, questions=(), standings=self._balancer.places.list_standings())
        self.send(self.parent, AskBalancers(request))

    def _end_round(self, reply: OffersReply) -> None:
        if reply.request_id != _ROUND:
            return
        moves = self._balancer.places.end_round(reply.standings, is_complete=reply.is_complete)
        if moves:
            self._tell_balancers("")
            state = LocationEventState.QUEUE.value
            updates = (LocationUpdateView(service=name, address=at, state=state, detail=why) for name, at, why in moves)
            self.send(self.parent, BalancerChanged(address=self._address, locations=tuple(updates)))

    # Requests

    def on_messages_handled(self) -> None:
        """Answer the requests about offers together, because each call into the server waits for its busy loop."""
        requests, self._offer_requests = self._offer_requests, []
        if not requests:
            return
        questions = [each for one, _ in requests for each in one.questions]
        objections = iter(self._balancer.find_objections(questions) if questions else ())
        for request, sender in requests:
            standings = self._balancer.places.exchange(request.standings) if request.standings else ()
            reply = OffersReply(
                request_id=request.request_id,
                objections=tuple(islice(objections, len(request.questions))),
                counted=self._balancer.count_calls(request.watched),
                pools=() if request.pool is None else self._balancer.ask_pools(request.pool),
                standings=standings,
            )
            self.send_batched(sender, reply)

    def _build_loads_reply(self, request: LoadsRequest) -> LoadsReply:
        services = []
        if request.needs_services:
            services = self._balancer.report_services(with_holders=request.needs_holders, history_of=request.history_of)
        for each in services:
            each["is_alone"] = self._is_alone
        return LoadsReply(
            request_id=request.request_id,
            loads=self._list_loads(request),
            queues=self._balancer.measure_queues(),
            services=tuple(each for each in services if read_trouble(each) or not request.needs_only_ejected),
        )

    def _build_calls_reply(self, request: LiveCallsRequest) -> CallsReply:
        query = request.query
        services = (query.services or self._queued) if query.count else ()
        listed = (self._balancer.list_calls(each, call_id=query.id, caller=query.caller) for each in set(services))
        calls = query.select(call for each in listed for call in each)
        return CallsReply(
            request_id=request.request_id,
            lines=tuple(map(encode_call, calls)),
            queued_services=tuple(self._queued),
            losses=self._balancer.list_log_losses(),
        )

    def _list_loads(self, request: LoadsRequest) -> tuple[LoadView, ...]:
        addresses = frozenset(request.addresses)
        if ALL_EJECTED_ADDRESSES in addresses:
            addresses = self._balancer.list_unused_addresses()
        return tuple(map(self._describe_load, self._balancer.build_status(addresses).locations)) if addresses else ()

    def _describe_load(self, status: LocationStatus) -> LoadView:
        location, report = status.registration.location, status.report
        total, ejection = status.errors.total_calls, status.errors.ejection
        withheld_s = status.withheld_s or 0.0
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
            ejected_at=None if ejection is None else self.to_wall_clock_time(ejection.since),
            ejection="" if ejection is None else ejection.reason,
            withheld_at=self.env.wall_clock() - withheld_s if withheld_s >= MIN_WITHHELD_S else None,
            withholding=status.reason if withheld_s >= MIN_WITHHELD_S else "",
            takes_grpc_calls=status.status is OfferStatus.OFFERED or location.service_name in self._queued,
        )

    def _list_xds_clients(self, request: ListXdsClients) -> None:
        """Each frontend adds its clients and passes the request on. The last one replies."""
        if self._xds_reporter is not None:
            request = self._xds_reporter.add_clients(request)
        if remaining := request.remaining_frontends:
            self.send(remaining[0], replace(request, remaining_frontends=remaining[1:]))
        else:
            clients, left_out = request.clients, request.omitted_client_count
            self.send(
                request.reply_to, XdsClientsReply(request_id=request.request_id, clients=clients, left_out=left_out)
            )

    # Notices

    def _post_notice(self, notice: Notice) -> None:
        """Bring a notice from the balancer's loop, on which this runs, to the actor."""
        if isinstance(notice, BalancerBecameReady):
            # The objects that exist now are long-lived. With 10,000 locations, a full garbage collection takes 0.7 s,
            # in which no client gets an answer. So collect before clients come, and exclude these objects afterwards.
            gc.collect()
            gc.freeze()
        self._notices.post(notice)

    def _watch_notices(self) -> None:
        self.watch(self._notices.fd, self._report_notices)

    def _report_notices(self) -> None:  # noqa: C901 - a table
        self.unwatch(self._notices.fd)
        self.call_in(self._watch_notices, MIN_REPORT_INTERVAL_S)
        updates: list[LocationUpdateView] = []
        rejected: list[XdsRejected] = []
        for notice in self._notices.drain():
            match notice:
                case BaseException():
                    raise notice
                case LocationOffered(registration=registration):
                    updates.append(_describe(registration, LocationEventState.OFFERED.value, "handed out to clients"))
                case LocationWithheld(registration=registration):
                    updates.append(_describe(registration, LocationEventState.WITHHELD.value, notice.reason))
                case LocationEjected(registration=registration):
                    updates.append(_describe(registration, LocationEventState.EJECTED.value, notice.reason))
                case LocationRestored(registration=registration):
                    updates.append(_describe(registration, "restored", "it has its full share of the calls again"))
                case MembersWanted(service):
                    self.send(self.parent, AskPools(service))
                case BalancerBecameReady():
                    self.log.info("the first view is complete: serving on %s", self._address)
                case _:
                    rejected.append(notice)
        # All frontends see the same locations, so only the first one reports them. Each has clients of its own.
        updates = updates if self._is_first else []
        if self._xds_reporter is not None and rejected:
            updates += self._xds_reporter.describe_new_rejections(rejected, self.env.clock())
        if updates:
            self.send(self.parent, BalancerChanged(address=self._address, locations=tuple(updates)))


def _describe(registration: Registration, state: str, detail: str) -> LocationUpdateView:
    location = registration.location
    return LocationUpdateView(service=location.service_name, address=location.address, state=state, detail=detail)
