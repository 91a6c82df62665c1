"""The actor that tracks the other hosts of a cluster, forwards requests to them and merges the answers.

Thespian notifies this actor when a host joins or leaves. All hosts are equal, and no host supervises the actors of
another. An unresponsive host delays only the requests that are sent to it, and only by a second.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from pathlib import Path
from typing import Any

from thespian.actors import ActorAddress, ActorSystemConventionUpdate

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.actors.hosts import record_replies
from quaestor_actors.actors.hosts.output_searches import OutputSearches
from quaestor_actors.actors.messages.configuration import ConfigurationReply
from quaestor_actors.actors.messages.hosts import (
    ALL_HOSTS_WILDCARD,
    HOST_REPLY_TIMEOUT_S,
    ConfigureHosts,
    ForwardedRequest,
    HostsChanged,
    HostsReply,
    HostsRequest,
    MaintenanceReply,
    StartHosts,
)
from quaestor_actors.actors.messages.loads import ALL_EJECTED_ADDRESSES, LoadsReply, LoadsRequest, merge_loads
from quaestor_actors.actors.messages.observer import ObservationReply, UsageReply
from quaestor_actors.actors.messages.offers import OffersReply, OffersRequest, merge_not_offered_reasons
from quaestor_actors.actors.messages.operator import CommandReply, ReloadReply, ScaleReply, XdsClientsReply
from quaestor_actors.actors.messages.records import EventsReply, EventsRequest, OutputReply, OutputRequest
from quaestor_actors.actors.messages.signals import SignalReply
from quaestor_actors.actors.messages.silences import SilenceRequest
from quaestor_actors.actors.messages.status import NO_TREE_VERSION, StatusDifferenceReply, StatusReply, StatusRequest
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.messages.user_actor import FindActorOnOtherHosts, FindActorOnThisHost, FindActorReply
from quaestor_actors.actors.messages.view import HostView, TreeView
from quaestor_actors.actors.tree_versions import TreeCopy, VersionedTree
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.event import EventKind
from quaestor_actors.core.hosts import finding, inquiry, membership
from quaestor_actors.core.hosts.inquiry import MultiHostRequest
from quaestor_actors.core.hosts.membership import HostMembership, KnownHost
from quaestor_actors.core.pool_question import ANSWER_OF_EARLIER_VERSION, NO_ANSWER, PoolAnswer
from quaestor_actors.core.spec import HostSpec
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass

POLL_INTERVAL_S = 5.0
"""The seconds between two status requests to each host.

A host answers with what has changed. Its tree is kept, so that commands can still show a status when it is lost.
"""

EVENT_LOG_FILE_NAME = "hosts.events"

_RequestForSeveralHosts = HostsRequest | FindActorOnOtherHosts | OffersRequest | LoadsRequest

LOADS_REQUEST_TIMEOUT_S = 0.4
"""The seconds within which the balancers of all hosts must answer a request for loads.

The requester of the loads waits a little longer.
"""

HOST_GREETING_TIMEOUT_S = 2.0
"""The seconds after this actor's start within which a host must connect, or it counts as down."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _PendingRequest:
    """A request that some hosts have not answered yet."""

    request: _RequestForSeveralHosts
    reply_to: ActorAddress
    host_answers: MultiHostRequest


@dataclass(slots=True, kw_only=True)
class _HostTree:
    """The last known tree of one host."""

    copy: TreeCopy = field(default_factory=TreeCopy)
    versions: VersionedTree = field(default_factory=VersionedTree)
    """The same tree, numbered for this host's commands and actors."""
    answered_at: float | None = None
    """The time of the host's last answer, in seconds since the epoch."""


class HostsActor(ProcessActor):
    """The actor that tracks which hosts of the cluster are up, and sends requests to them.

    The decisions are in `core.hosts.membership` and `core.hosts.inquiry`.
    """

    _event_recorder: EventRecorder
    _output_searches: OutputSearches
    _own_host: str
    _runtime_directory: Path
    _log_directory: Path

    def __init__(self) -> None:
        """Create the actor without hosts; StartHosts lists them."""
        super().__init__()
        self._host_membership = HostMembership()
        self._trees_by_host: dict[str, _HostTree] = {}
        self._pending_requests: dict[str, _PendingRequest] = {}
        """The requests that wait for answers of hosts, by request number."""
        self._last_request_number = 0
        self._held_requests: list[tuple[HostsRequest, ActorAddress, float]] = []
        """The requests that wait for a change, each with the address for its reply, and its deadline."""

    def receive(self, message: Any, sender: ActorAddress) -> None:  # noqa: C901 - a table
        """Handle a notice that a host has joined or left, a request for other hosts, or a host's answer."""
        match message:
            case StartHosts():
                self._start(message, sender)
            case ConfigureHosts():
                self._set_hosts(message.hosts)
            case ActorSystemConventionUpdate():
                self._on_host_changed(message)
            case ForwardedRequest(request=HostsRequest() as request):
                self._forward_request_to_named_hosts(request, message.reply_to)
            case ForwardedRequest(request=EventsRequest() | OutputRequest() as request):
                self._reply_with_events_or_output(request, message.reply_to)
            case ForwardedRequest(request=FindActorOnOtherHosts() as request):
                self._find_actor_on_hosts(request, message.reply_to)
            case ForwardedRequest(request=OffersRequest() as request):
                self._send_to_hosts(
                    request, {host.name: request for host in self._list_hosts_to_ask_for_offers()}, message.reply_to
                )
            case ForwardedRequest(request=LoadsRequest() as request):
                self._ask_for_loads(request, message.reply_to)
            case StatusReply() | StatusDifferenceReply():
                self._store_tree(message)
                self._handle_answer(message)
            case (
                CommandReply()
                | ScaleReply()
                | ReloadReply()
                | LoadsReply()
                | ConfigurationReply()
                | OffersReply()
                | EventsReply()
                | OutputReply()
                | FindActorReply()
                | XdsClientsReply()
                | ObservationReply()
                | UsageReply()
                | SignalReply()
                | MaintenanceReply()
            ):
                self._handle_answer(message)
            case StopActor():
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _reply_with_events_or_output(self, request: EventsRequest | OutputRequest, reply_to: ActorAddress) -> None:
        if isinstance(request, OutputRequest) and request.is_selection:
            self._output_searches.start(request, reply_to)
            return
        try:
            reply = bounded.read_with_timeout(
                self._log_directory, record_replies.answer_events_or_output_request, self._log_directory, request
            )
        except UnresponsiveError as error:
            # The host that asks then reports that this one has not answered.
            self.log.warning("no records are sent: %s", error)
            return
        if isinstance(reply, OutputReply):
            reply = record_replies.mask_output_secrets(reply, kept_secrets.read_secret_values(self._runtime_directory))
        self.send(reply_to, reply)

    def _start(self, message: StartHosts, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._own_host = message.own_host
        self._runtime_directory, self._log_directory = message.directory, message.log_directory
        self._event_recorder = EventRecorder(self, message.log_directory / EVENT_LOG_FILE_NAME)
        self._output_searches = OutputSearches(self, message.directory, message.log_directory)
        self.report_ready()
        self._set_hosts(message.hosts)
        self.call_in(self._poll_hosts, POLL_INTERVAL_S)

    def _set_hosts(self, hosts: tuple[HostSpec, ...]) -> None:
        administrators, before = (
            {host.name: f"{host.address}:{host.admin_port}" for host in hosts},
            self._host_membership,
        )
        listed = membership.create_membership(administrators, own=self._own_host, now=self.env.clock())
        self._host_membership = membership.keep_known_states(listed, before)
        if self._host_membership == before:
            return
        self._trees_by_host = {name: self._trees_by_host.get(name) or _HostTree() for name in administrators}
        for name in before.hosts.keys() - administrators.keys():
            self._stop_waiting_for_host(name)
        # A new host may have greeted already. Only a new subscriber is told of those that are there.
        if before.hosts:
            self.notifyOnSystemRegistrationChanges(False)  # noqa: FBT003 - Thespian's signature
        self.notifyOnSystemRegistrationChanges(True)  # noqa: FBT003 - likewise

    # Hosts that join and leave

    def _on_host_changed(self, message: ActorSystemConventionUpdate) -> None:
        administrator, now = _format_address(message.remoteAdminAddress), self.env.clock()
        capabilities = message.remoteCapabilities or {}
        before = self._host_membership.find_by_address(administrator)
        if message.remoteAdded:
            self._host_membership, changed_host = membership.record_host_online(
                self._host_membership, administrator, capabilities, now
            )
        else:
            self._host_membership, changed_host = membership.record_host_loss(
                self._host_membership, administrator, capabilities, now
            )
        if before is None:
            self.log.info("%s is no host of the configuration", administrator)
        elif changed_host is not None:
            self._report_host_change(before, changed_host)
        if before is not None and message.remoteAdded:
            self._request_status(before.name)
        elif before is not None:
            self._stop_waiting_for_host(before.name)

    def _report_host_change(self, before: KnownHost, after: KnownHost) -> None:
        reason = after.reason or f"its actors are at {after.admin_address}"
        self.log.info("host %s: %s: %s", after.name, after.state.value, reason)
        self._event_recorder.record(EventKind.HOST, after.name, after.state.value, reason, before=before.state.value)
        self.send(self.parent, HostsChanged(hosts=(replace(self._build_host_view(after), reason=reason),)))
        self._release_held_requests()

    # Requests to hosts

    def _poll_hosts(self) -> None:
        self.call_in(self._poll_hosts, POLL_INTERVAL_S)
        for name in self._host_membership.list_reachable_roots():
            self._request_status(name)

    @property
    def _roots(self) -> dict[str, object]:
        return {self._own_host: self.parent} | self._host_membership.list_reachable_roots()

    def _request_status(self, name: str, *, wait_s: float = 0.0) -> None:
        if (root := self._roots.get(name)) is not None:
            self._send_to_root(root, name, StatusRequest(request_id="", wait_s=wait_s), number=0)

    def _send_to_root(self, root: object, name: str, ask: Any, *, number: int) -> None:
        if isinstance(ask, StatusRequest):
            # A request with a number needs the answers of all hosts, so none may wait.
            wait_s = 0.0 if number else ask.wait_s
            ask = replace(ask, known_version=self._trees_by_host[name].copy.version, wait_s=wait_s)
        self.send(root, replace(ask, request_id=_build_request_id(number, name)))

    def _forward_request_to_named_hosts(self, request: HostsRequest, reply_to: ActorAddress) -> None:
        asks = dict(request.asks)
        if (everywhere := asks.pop(ALL_HOSTS_WILDCARD, None)) is not None:
            asks = dict.fromkeys(self._host_membership.hosts, everywhere) | asks
        if isinstance(everywhere, StatusRequest) and everywhere.wait_s and self._has_latest_trees(request):
            self._held_requests.append((request, reply_to, self.env.clock() + everywhere.wait_s))
            self.call_at(self._release_held_requests, min(deadline for _, _, deadline in self._held_requests))
            for name in asks:
                self._request_status(name, wait_s=everywhere.wait_s)
        else:
            self._send_to_hosts(request, asks, reply_to)

    def _ask_for_loads(self, request: LoadsRequest, reply_to: ActorAddress) -> None:
        if request.needs_only_ejected:
            elsewhere = replace(request, addresses=(ALL_EJECTED_ADDRESSES,))
        else:
            elsewhere = replace(request, needs_services=False)
        asks = dict.fromkeys(self._host_membership.hosts, elsewhere) | {self._own_host: request}
        self._send_to_hosts(request, asks, reply_to)

    def _has_latest_trees(self, request: HostsRequest) -> bool:
        known = dict(request.known_versions or ())
        trees = self._trees_by_host.items()
        return all(known.get(name) == each.versions.version for name, each in trees if each.copy.tree is not None)

    def _release_held_requests(self) -> None:
        """Ask all hosts for each held request, so that no answer is older than the change."""
        held, self._held_requests = self._held_requests, []
        for request, reply_to, _ in held:
            asks = dict.fromkeys(self._host_membership.hosts, StatusRequest(request_id=""))
            self._send_to_hosts(request, asks, reply_to)

    def _find_actor_on_hosts(self, request: FindActorOnOtherHosts, reply_to: ActorAddress) -> None:
        question = FindActorOnThisHost(request_id="", name=request.name)
        self._send_to_hosts(request, dict.fromkeys(self._list_hosts_to_search_for_actor(request), question), reply_to)

    def _list_hosts_to_search_for_actor(self, request: FindActorOnOtherHosts) -> list[str]:
        """Return the other hosts on which the requested actor may run."""
        others = [name for name in self._host_membership.hosts if name != self._own_host]
        return [name for name in others if request.host in {"", name}]

    def _list_hosts_to_ask_for_offers(self) -> list[KnownHost]:
        """Return the other hosts that must be asked what their balancers offer to clients: those that are up."""
        now, found = self.env.clock(), []
        for host in self._host_membership.hosts.values():
            # Without a root and with a reason, it has no version of the messages in common with this host.
            is_there = host.state is HostConnectionState.JOINED and (host.root_address is not None or not host.reason)
            may_greet = host.state is HostConnectionState.AWAITED and now < host.since + HOST_GREETING_TIMEOUT_S
            if may_greet or is_there:
                found.append(host)
        return found

    def _send_to_hosts(self, request: _RequestForSeveralHosts, asks: dict[str, Any], reply_to: ActorAddress) -> None:
        self._last_request_number += 1
        roots = self._roots
        reached = [name for name in asks if name in roots]
        begun = inquiry.begin_multi_host_request(reached, now=self.env.clock(), timeout_s=_choose_timeout(request))
        self._pending_requests[str(self._last_request_number)] = _PendingRequest(
            request=request, reply_to=reply_to, host_answers=begun
        )
        for name in reached:
            self._send_to_root(roots[name], name, asks[name], number=self._last_request_number)
        self._reply_to_finished_requests()

    def _handle_answer(self, answer: Any) -> None:
        number, _, name = answer.request_id.partition(" ")
        if (pending := self._pending_requests.get(number)) is not None:
            self._pending_requests[number] = replace(
                pending, host_answers=inquiry.add_answer(pending.host_answers, name, answer)
            )
            self._reply_to_finished_requests()

    def _store_tree(self, reply: StatusReply | StatusDifferenceReply) -> None:
        _, _, name = reply.request_id.partition(" ")
        if (known := self._trees_by_host.get(name)) is None:
            return
        before, known.copy = known.copy.tree, known.copy.apply_reply(reply)
        if known.copy.tree is not None:
            known.versions.update(known.copy.tree)
            known.answered_at = self.env.wall_clock()
            self._pass_on_silences(name, before, known.copy.tree)
        if known.copy.tree is not before:
            self._release_held_requests()

    def _pass_on_silences(self, name: str, before: TreeView | None, tree: TreeView) -> None:
        """Tell the root of another host's silences, which it may have missed while it was away."""
        if name != self._own_host and tree.silence_versions not in {(), before and before.silence_versions}:
            request = SilenceRequest(request_id=_build_request_id(0, self._own_host), silences=tree.silence_versions)
            self.send(self.parent, request)

    def _stop_waiting_for_host(self, name: str) -> None:
        for number, pending in self._pending_requests.items():
            self._pending_requests[number] = replace(
                pending, host_answers=inquiry.stop_waiting_for_host(pending.host_answers, name)
            )
        self._reply_to_finished_requests()

    def _reply_to_finished_requests(self) -> None:
        now = self.env.clock()
        for number in [
            number for number, pending in self._pending_requests.items() if pending.host_answers.is_finished(now)
        ]:
            pending = self._pending_requests.pop(number)
            if isinstance(pending.request, FindActorOnOtherHosts):
                self.send(pending.reply_to, self._merge_actor_locations(pending.request, pending.host_answers.answers))
            elif isinstance(pending.request, OffersRequest):
                self.send(pending.reply_to, self._merge_offer_replies(pending.request, pending.host_answers.answers))
            elif isinstance(pending.request, LoadsRequest):
                self.send(pending.reply_to, self._merge_loads(pending.request, pending.host_answers))
            else:
                self.send(pending.reply_to, self._build_hosts_reply(pending.request, pending.host_answers.answers))
        self.call_at(
            self._reply_to_finished_requests,
            min((pending.host_answers.deadline for pending in self._pending_requests.values()), default=None),
        )

    def _merge_actor_locations(
        self, request: FindActorOnOtherHosts, answers: Mapping[str, FindActorReply]
    ) -> FindActorReply:
        statuses = {name: answer.standing for name, answer in answers.items()}
        hosts = [self._host_membership.hosts[name] for name in self._list_hosts_to_search_for_actor(request)]
        if request.host:
            name, status = (
                request.host,
                finding.check_actor_availability_on_other_host(hosts[0], statuses.get(request.host)),
            )
        else:
            name, status = finding.find_host_with_available_actor(request.name, hosts, statuses)
        if (found := answers.get(name)) is not None:
            return replace(found, request_id=request.request_id)
        return FindActorReply(request_id=request.request_id, name=request.name, standing=status)

    def _merge_offer_replies(self, request: OffersRequest, answers: Mapping[str, OffersReply]) -> OffersReply:
        count, found, pools = len(request.questions), [], list[PoolAnswer]()
        for host in self._list_hosts_to_ask_for_offers():
            if (answer := answers.get(host.name)) is not None:
                found.append((f"on {host.name}, ", answer.objections))
                pools += (ANSWER_OF_EARLIER_VERSION,) if answer.pools is None else answer.pools
            else:
                pools.append(NO_ANSWER)
                silence = (
                    host.reason
                    if host.state is HostConnectionState.AWAITED
                    else _explain_missing_answer(host, HOST_REPLY_TIMEOUT_S)
                )
                found.append((f"host {host.name}: ", (silence,) * count))
        counted = tuple(each for name in sorted(answers) for each in answers[name].label_counts_with_source(name))
        objections = merge_not_offered_reasons(count, found)
        return OffersReply(request_id=request.request_id, objections=objections, counted=counted, pools=tuple(pools))

    def _merge_loads(self, request: LoadsRequest, finished_inquiry: MultiHostRequest) -> LoadsReply:
        hosts = dict.fromkeys((self._own_host, *self._host_membership.hosts))
        replies: dict[str, LoadsReply] = {
            name: finished_inquiry.answers[name] for name in hosts if name in finished_inquiry.answers
        }
        return LoadsReply(
            request_id=request.request_id,
            loads=merge_loads(request.addresses, {name: reply.loads for name, reply in replies.items()}),
            is_complete=not finished_inquiry.hosts_yet_to_answer
            and all(reply.is_complete for reply in replies.values()),
            queues=replies[self._own_host].queues if self._own_host in replies else (),
            services=tuple({**each, "host": name} for name, reply in replies.items() for each in reply.services),
        )

    def _build_hosts_reply(self, request: HostsRequest, answers: Mapping[str, Any]) -> HostsReply:
        # Trees may be large, and only a status request needs them.
        asks = dict(request.asks)
        is_status = any(isinstance(ask, StatusRequest) for ask in asks.values())
        hosts, differences, versions = [], [], dict(request.known_versions or ())
        for host in self._host_membership.hosts.values():
            view, known = self._build_host_view(host), self._trees_by_host[host.name]
            if is_status and request.known_versions is None:
                view = replace(view, tree=known.copy.tree, tree_at=known.answered_at)
            elif is_status and known.copy.tree is not None:
                view = replace(view, tree_at=known.answered_at)
                differences.append(
                    (host.name, known.versions.build_difference(versions.get(host.name, NO_TREE_VERSION)))
                )
            if host.name not in answers and not view.reason:
                view = replace(view, reason=_explain_missing_answer(host, request.patience_s))
            hosts.append(replace(view, is_current=host.name in answers))
        # A command may still follow a host that was removed after its start.
        hosts += [
            HostView(
                name=name,
                address="",
                state=HostConnectionState.LOST.value,
                since=self.env.wall_clock(),
                reason="it is not listed",
            )
            for name in sorted(asks.keys() - {ALL_HOSTS_WILDCARD, *self._host_membership.hosts})
        ]
        others = tuple(
            (name, answer)
            for name, answer in answers.items()
            if not isinstance(answer, StatusReply | StatusDifferenceReply)
        )
        return HostsReply(
            request_id=request.request_id,
            own=self._own_host,
            hosts=tuple(hosts),
            answers=others,
            differences=tuple(differences),
        )

    def _build_host_view(self, host: KnownHost) -> HostView:
        return HostView(
            name=host.name,
            address=host.admin_address,
            state=host.state.value,
            since=self.to_wall_clock_time(host.since),
            reason=host.reason,
        )


def _explain_missing_answer(host: KnownHost, timeout_s: float) -> str:
    is_starting = host.state is HostConnectionState.JOINED and host.root_address is None
    return "its root actor is starting" if is_starting else f"does not answer within {timeout_s:g} s"


def _choose_timeout(request: _RequestForSeveralHosts) -> float:
    if isinstance(request, HostsRequest):
        return request.patience_s
    return LOADS_REQUEST_TIMEOUT_S if isinstance(request, LoadsRequest) else HOST_REPLY_TIMEOUT_S


def _format_address(address: ActorAddress) -> str:
    """Format a Thespian actor address as `host:port`, as in the configuration."""
    host, port = address.addressDetails.sockname[:2]
    return f"{host}:{port}"


def _build_request_id(number: int, host: str) -> str:
    """Return the id of a request to one host, made of the request number and the host's name.

    The number 0 is used for the periodic status poll, whose answer is cached instead of being passed to a requester.
    """
    return f"{number} {host}"
