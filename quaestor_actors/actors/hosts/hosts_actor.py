"""The actor that tracks the other hosts of a cluster, forwards requests to them and merges the answers.

Thespian notifies this actor when a host joins or leaves. All hosts are equal, and no host supervises the actors of
another. An unresponsive host delays only the requests that are sent to it, and only by a second.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping
from dataclasses import field, replace
from pathlib import Path
from typing import Any

from thespian.actors import ActorAddress, ActorSystemConventionUpdate

from quaestor_actors.actors.base import Mailbox, ProcessActor, TreeActor
from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.actors.hosts import record_replies
from quaestor_actors.actors.messages.calls import CallsReply, EndedCallsRequest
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
from quaestor_actors.actors.messages.maintenance import SilenceRequest
from quaestor_actors.actors.messages.observer import ObservationReply, UsageReply
from quaestor_actors.actors.messages.offers import OffersReply, OffersRequest, merge_not_offered_reasons
from quaestor_actors.actors.messages.operator import CommandReply, ReloadReply, ScaleReply, SignalReply, XdsClientsReply
from quaestor_actors.actors.messages.records import EventsReply, EventsRequest, OutputReply, OutputRequest
from quaestor_actors.actors.messages.status import NO_TREE_VERSION, StatusDifferenceReply, StatusReply, StatusRequest
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.messages.user_actor import FindActorOnOtherHosts, FindActorOnThisHost, FindActorReply
from quaestor_actors.actors.messages.view import HostView, TreeView
from quaestor_actors.actors.shifted_times import shift_times
from quaestor_actors.actors.tree_versions import TreeCopy, VersionedTree
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.event import EventKind
from quaestor_actors.core.hosts import clocks, finding, inquiry, membership
from quaestor_actors.core.hosts.inquiry import Inquiry
from quaestor_actors.core.hosts.membership import HostMembership, KnownHost
from quaestor_actors.core.member.log_search import MAX_CONCURRENT_SEARCHES
from quaestor_actors.core.pool_question import ANSWER_OF_EARLIER_VERSION, NO_ANSWER, PoolAnswer
from quaestor_actors.core.spec import HostSpec
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import QuaestorError
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass

POLL_INTERVAL_S = 5.0
"""Each host is asked what has changed. Its tree is kept, so that commands can still show a status when it is lost."""

EVENT_LOG_FILE_NAME = "hosts.events"

_Request = HostsRequest | FindActorOnOtherHosts | OffersRequest | LoadsRequest

LOADS_TIMEOUT_S = 0.4
"""The balancers of all hosts must answer within this time. The requester of the loads waits a little longer."""

GREETING_TIMEOUT_S = 2.0
"""A host must connect within this time after the actor's start, or it counts as down."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Pending:
    request: _Request
    reply_to: ActorAddress
    inquiry: Inquiry


@dataclass(slots=True, kw_only=True)
class _HostTree:
    """The last known tree of one host."""

    copy: TreeCopy = field(default_factory=TreeCopy)
    versions: VersionedTree = field(default_factory=VersionedTree)
    """The same tree by this host's clock, numbered for this host's commands and actors."""
    clock_lead_s: float = 0.0
    answered_at: float | None = None
    """The time of the host's last answer, in seconds since the epoch."""

    def publish(self) -> None:
        if self.copy.tree is not None:
            self.versions.update(shift_times(self.copy.tree, -self.clock_lead_s))


class HostsActor(ProcessActor):
    """The decisions are in `core.hosts.membership` and `core.hosts.inquiry`."""

    _events: EventRecorder
    _searches: _Searches
    _own_host: str
    _runtime_directory: Path
    _log_directory: Path

    def __init__(self) -> None:
        super().__init__()
        self._membership = HostMembership()
        self._trees: dict[str, _HostTree] = {}
        self._pending: dict[str, _Pending] = {}
        """The requests that wait for answers of hosts, by request number."""
        self._last_number = 0
        self._held: list[tuple[HostsRequest, ActorAddress, float]] = []
        """The requests that wait for a change, each with the address for its reply, and its deadline."""

    def receive(self, message: Any, sender: ActorAddress) -> None:  # noqa: C901, PLR0912 - a table
        match message:
            case StartHosts():
                self._start(message, sender)
            case ConfigureHosts():
                self._set_hosts(message.hosts)
            case ActorSystemConventionUpdate():
                self._on_host_changed(message)
            case ForwardedRequest(request=HostsRequest() as request):
                self._forward(request, message.reply_to)
            case ForwardedRequest(request=EventsRequest() | OutputRequest() as request):
                self._send_records(request, message.reply_to)
            case ForwardedRequest(request=EndedCallsRequest() as request):
                self._searches.start(request, message.reply_to)
            case ForwardedRequest(request=FindActorOnOtherHosts() as request):
                self._find_actor(request, message.reply_to)
            case ForwardedRequest(request=OffersRequest() as request):
                self._send_to_hosts(request, {host.name: request for host in self._hosts_up()}, message.reply_to)
            case ForwardedRequest(request=LoadsRequest() as request):
                self._ask_for_loads(request, message.reply_to)
            case HostsReply():
                self._on_clock_read(message)
            case StatusReply() | StatusDifferenceReply():
                self._store_tree(message)
                self._on_answer(message)
            case (
                CommandReply()
                | ScaleReply()
                | ReloadReply()
                | LoadsReply()
                | ConfigurationReply()
                | OffersReply()
                | EventsReply()
                | OutputReply()
                | CallsReply()
                | FindActorReply()
                | XdsClientsReply()
                | ObservationReply()
                | UsageReply()
                | SignalReply()
                | MaintenanceReply()
            ):
                self._on_answer(message)
            case StopActor():
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _send_records(self, request: EventsRequest | OutputRequest, reply_to: ActorAddress) -> None:
        if isinstance(request, OutputRequest) and request.is_selection:
            self._searches.start(request, reply_to)
            return
        try:
            reply = bounded.read_with_timeout(
                self._log_directory, record_replies.answer_request, self._log_directory, request
            )
        except UnresponsiveError as error:
            # The host that asks then reports that this one has not answered.
            self.log.warning("no records are sent: %s", error)
            return
        if isinstance(reply, OutputReply):
            reply = record_replies.mask_output(reply, kept_secrets.read_secret_values(self._runtime_directory))
        self.send(reply_to, reply)

    def _start(self, message: StartHosts, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._own_host = message.own_host
        self._runtime_directory, self._log_directory = message.directory, message.log_directory
        self._events = EventRecorder(self, message.log_directory / EVENT_LOG_FILE_NAME)
        self._searches = _Searches(self, message.directory, message.log_directory)
        self.report_ready()
        self._set_hosts(message.hosts)
        self.call_in(self._poll_hosts, POLL_INTERVAL_S)

    def _set_hosts(self, hosts: tuple[HostSpec, ...]) -> None:
        administrators, before = {host.name: f"{host.address}:{host.admin_port}" for host in hosts}, self._membership
        listed = membership.create_membership(administrators, own=self._own_host, now=self.env.clock())
        self._membership = membership.keep_known_states(listed, before)
        if self._membership == before:
            return
        self._trees = {name: self._trees.get(name) or _HostTree() for name in administrators}
        for name in before.hosts.keys() - administrators.keys():
            self._drop_host(name)
        # A new host may have greeted already. Only a new subscriber is told of those that are there.
        if before.hosts:
            self.notifyOnSystemRegistrationChanges(False)  # noqa: FBT003 - Thespian's signature
        self.notifyOnSystemRegistrationChanges(True)  # noqa: FBT003 - likewise

    # Hosts that join and leave

    def _on_host_changed(self, message: ActorSystemConventionUpdate) -> None:
        administrator, now = _format_address(message.remoteAdminAddress), self.env.clock()
        capabilities = message.remoteCapabilities or {}
        before = self._membership.find_by_address(administrator)
        record = membership.record_online if message.remoteAdded else membership.record_loss
        self._membership, changed = record(self._membership, administrator, capabilities, now)
        if before is None:
            self.log.info("%s is no host of the configuration", administrator)
        elif changed is not None:
            self._report_change(before, changed)
        if before is not None and message.remoteAdded:
            self._read_clock(before.name)
            self._request_status(before.name)
        elif before is not None:
            self._drop_host(before.name)

    def _report_change(self, before: KnownHost, after: KnownHost) -> None:
        reason = after.reason or f"its actors are at {after.admin_address}"
        self.log.info("host %s: %s: %s", after.name, after.state.value, reason)
        self._events.record(EventKind.HOST, after.name, after.state.value, reason, before=before.state.value)
        self.send(self.parent, HostsChanged(hosts=(replace(self._describe(after), reason=reason),)))
        self._release_held()

    # Requests to hosts

    def _poll_hosts(self) -> None:
        self.call_in(self._poll_hosts, POLL_INTERVAL_S)
        for name in self._membership.list_roots():
            self._read_clock(name)
            self._request_status(name)

    def _read_clock(self, name: str) -> None:
        """Ask about a host that is not listed, and so is lost since now. 0.5.0 tells its time in no other way."""
        if (root := self._membership.list_roots().get(name)) is not None:
            self.send(root, HostsRequest(request_id=f"{self.env.clock()} {name}", asks=(("", None),)))

    def _on_clock_read(self, reply: HostsReply) -> None:
        asked, _, name = reply.request_id.partition(" ")
        reading = next((each.since for each in reply.hosts if not each.name), None)
        if (known := self._trees.get(name)) is None or reading is None:
            return
        asked_at, now = self.to_wall_clock_time(float(asked)), self.env.wall_clock()
        lead_s = clocks.estimate_lead(known.clock_lead_s, reading, asked_at=asked_at, answered_at=now)
        if lead_s != known.clock_lead_s:
            known.clock_lead_s = lead_s
            known.publish()
            self._release_held()

    @property
    def _roots(self) -> dict[str, object]:
        return {self._own_host: self.parent} | self._membership.list_roots()

    def _request_status(self, name: str, *, wait_s: float = 0.0) -> None:
        if (root := self._roots.get(name)) is not None:
            self._send_to_root(root, name, StatusRequest(request_id="", wait_s=wait_s), number=0)

    def _send_to_root(self, root: object, name: str, ask: Any, *, number: int) -> None:
        if isinstance(ask, StatusRequest):
            # A request with a number needs the answers of all hosts, so none may wait.
            wait_s = 0.0 if number else ask.wait_s
            ask = replace(ask, known_version=self._trees[name].copy.version, wait_s=wait_s)
        self.send(root, replace(ask, request_id=_build_id(number, name)))

    def _forward(self, request: HostsRequest, reply_to: ActorAddress) -> None:
        asks = dict(request.asks)
        if (everywhere := asks.pop(ALL_HOSTS_WILDCARD, None)) is not None:
            asks = dict.fromkeys(self._membership.hosts, everywhere) | asks
        if isinstance(everywhere, StatusRequest) and everywhere.wait_s and self._has_latest_trees(request):
            self._held.append((request, reply_to, self.env.clock() + everywhere.wait_s))
            self.call_at(self._release_held, min(deadline for _, _, deadline in self._held))
            for name in asks:
                self._request_status(name, wait_s=everywhere.wait_s)
        else:
            self._send_to_hosts(request, asks, reply_to)

    def _ask_for_loads(self, request: LoadsRequest, reply_to: ActorAddress) -> None:
        if request.needs_only_ejected:
            elsewhere = replace(request, addresses=(ALL_EJECTED_ADDRESSES,))
        else:
            elsewhere = replace(request, needs_services=False)
        asks = dict.fromkeys(self._membership.hosts, elsewhere) | {self._own_host: request}
        self._send_to_hosts(request, asks, reply_to)

    def _has_latest_trees(self, request: HostsRequest) -> bool:
        known = dict(request.known_versions or ())
        trees = self._trees.items()
        return all(known.get(name) == each.versions.version for name, each in trees if each.copy.tree is not None)

    def _release_held(self) -> None:
        """Ask all hosts for each held request, so that no answer is older than the change."""
        held, self._held = self._held, []
        for request, reply_to, _ in held:
            asks = dict.fromkeys(self._membership.hosts, StatusRequest(request_id=""))
            self._send_to_hosts(request, asks, reply_to)

    def _find_actor(self, request: FindActorOnOtherHosts, reply_to: ActorAddress) -> None:
        question = FindActorOnThisHost(request_id="", name=request.name)
        self._send_to_hosts(request, dict.fromkeys(self._hosts_to_search(request), question), reply_to)

    def _hosts_to_search(self, request: FindActorOnOtherHosts) -> list[str]:
        others = [name for name in self._membership.hosts if name != self._own_host]
        return [name for name in others if request.host in {"", name}]

    def _hosts_up(self) -> list[KnownHost]:
        """Return the other hosts that are up, or may still greet."""
        now, found = self.env.clock(), []
        for host in self._membership.hosts.values():
            # Without a root and with a reason, it has no version of the messages in common with this host.
            is_there = host.state is HostConnectionState.JOINED and (host.root_address is not None or not host.reason)
            may_greet = host.state is HostConnectionState.AWAITED and now < host.since + GREETING_TIMEOUT_S
            if may_greet or is_there:
                found.append(host)
        return found

    def _send_to_hosts(self, request: _Request, asks: dict[str, Any], reply_to: ActorAddress) -> None:
        self._last_number += 1
        roots = self._roots
        reached = [name for name in asks if name in roots]
        begun = inquiry.begin(reached, now=self.env.clock(), timeout_s=_choose_timeout(request))
        self._pending[str(self._last_number)] = _Pending(request=request, reply_to=reply_to, inquiry=begun)
        for name in reached:
            self._send_to_root(roots[name], name, asks[name], number=self._last_number)
        self._reply_if_done()

    def _on_answer(self, answer: Any) -> None:
        number, _, name = answer.request_id.partition(" ")
        if (pending := self._pending.get(number)) is not None and name in self._trees:
            answer = shift_times(answer, -self._trees[name].clock_lead_s)
            self._pending[number] = replace(pending, inquiry=inquiry.add_answer(pending.inquiry, name, answer))
            self._reply_if_done()

    def _store_tree(self, reply: StatusReply | StatusDifferenceReply) -> None:
        _, _, name = reply.request_id.partition(" ")
        if (known := self._trees.get(name)) is None:
            return
        before, known.copy = known.copy.tree, known.copy.apply_reply(reply)
        if known.copy.tree is not None:
            known.answered_at = self.env.wall_clock()
            self._pass_on_silences(name, before, known.copy.tree)
        if known.copy.tree is not before:
            known.publish()
            self._release_held()

    def _pass_on_silences(self, name: str, before: TreeView | None, tree: TreeView) -> None:
        """Tell the root of another host's silences, which it may have missed while it was away."""
        if name != self._own_host and tree.silence_versions not in {(), before and before.silence_versions}:
            request = SilenceRequest(request_id=_build_id(0, self._own_host), silences=tree.silence_versions)
            self.send(self.parent, request)

    def _drop_host(self, name: str) -> None:
        for number, pending in self._pending.items():
            self._pending[number] = replace(pending, inquiry=inquiry.drop_host(pending.inquiry, name))
        self._reply_if_done()

    def _reply_if_done(self) -> None:
        now = self.env.clock()
        for number in [number for number, pending in self._pending.items() if pending.inquiry.is_finished(now)]:
            pending = self._pending.pop(number)
            if isinstance(pending.request, FindActorOnOtherHosts):
                self.send(pending.reply_to, self._merge_findings(pending.request, pending.inquiry.answers))
            elif isinstance(pending.request, OffersRequest):
                self.send(pending.reply_to, self._merge_offers(pending.request, pending.inquiry.answers))
            elif isinstance(pending.request, LoadsRequest):
                self.send(pending.reply_to, self._merge_loads(pending.request, pending.inquiry))
            else:
                self.send(pending.reply_to, self._merge_answers(pending.request, pending.inquiry.answers))
        self.call_at(
            self._reply_if_done,
            min((pending.inquiry.deadline for pending in self._pending.values()), default=None),
        )

    def _merge_findings(self, request: FindActorOnOtherHosts, answers: Mapping[str, FindActorReply]) -> FindActorReply:
        statuses = {name: answer.standing for name, answer in answers.items()}
        hosts = [self._membership.hosts[name] for name in self._hosts_to_search(request)]
        if request.host:
            name = request.host
            status = finding.check_there(hosts[0], statuses.get(name))
        else:
            name, status = finding.find_host(request.name, hosts, statuses)
        if (found := answers.get(name)) is not None:
            return replace(found, request_id=request.request_id)
        return FindActorReply(request_id=request.request_id, name=request.name, standing=status)

    def _merge_offers(self, request: OffersRequest, answers: Mapping[str, OffersReply]) -> OffersReply:
        count, found, pools = len(request.questions), [], list[PoolAnswer]()
        for host in self._hosts_up():
            if (answer := answers.get(host.name)) is not None:
                found.append((f"on {host.name}, ", answer.objections))
                pools += (ANSWER_OF_EARLIER_VERSION,) if answer.pools is None else answer.pools
            else:
                pools.append(NO_ANSWER)
                is_awaited = host.state is HostConnectionState.AWAITED
                silence = host.reason if is_awaited else _explain_silence(host, HOST_REPLY_TIMEOUT_S)
                found.append((f"host {host.name}: ", (silence,) * count))
        counted = tuple(each for name in sorted(answers) for each in answers[name].label_counts_with_source(name))
        objections = merge_not_offered_reasons(count, found)
        told = [each.standings for each in answers.values()]
        return OffersReply(
            request_id=request.request_id,
            objections=objections,
            counted=counted,
            pools=tuple(pools),
            standings=None if None in told else tuple(each for some in told for each in some or ()),
            is_complete=all(each.name in answers for each in self._hosts_up()),
        )

    def _merge_loads(self, request: LoadsRequest, asked: Inquiry) -> LoadsReply:
        hosts = dict.fromkeys((self._own_host, *self._membership.hosts))
        replies: dict[str, LoadsReply] = {name: asked.answers[name] for name in hosts if name in asked.answers}
        return LoadsReply(
            request_id=request.request_id,
            loads=merge_loads(request.addresses, {name: reply.loads for name, reply in replies.items()}),
            is_complete=not asked.awaited and all(reply.is_complete for reply in replies.values()),
            queues=replies[self._own_host].queues if self._own_host in replies else (),
            services=tuple({**each, "host": name} for name, reply in replies.items() for each in reply.services),
        )

    def _merge_answers(self, request: HostsRequest, answers: Mapping[str, Any]) -> HostsReply:
        # Trees may be large, and only a status request needs them.
        asks = dict(request.asks)
        is_status = any(isinstance(ask, StatusRequest) for ask in asks.values())
        hosts, differences, versions = [], [], dict(request.known_versions or ())
        for host in self._membership.hosts.values():
            view, known = self._describe(host), self._trees[host.name]
            if is_status and request.known_versions is None:
                view = replace(view, tree=known.copy.tree and known.versions.tree, tree_at=known.answered_at)
            elif is_status and known.copy.tree is not None:
                view = replace(view, tree_at=known.answered_at)
                differences.append(
                    (host.name, known.versions.build_difference(versions.get(host.name, NO_TREE_VERSION)))
                )
            if host.name not in answers and not view.reason:
                view = replace(view, reason=_explain_silence(host, request.patience_s))
            hosts.append(replace(view, is_current=host.name in answers))
        # A command may still follow a host that was removed after its start. `_read_clock` relies on this, too.
        hosts += [
            HostView(
                name=name,
                address="",
                state=HostConnectionState.LOST.value,
                since=self.env.wall_clock(),
                reason="it is not listed",
            )
            for name in sorted(asks.keys() - {ALL_HOSTS_WILDCARD, *self._membership.hosts})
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

    def _describe(self, host: KnownHost) -> HostView:
        return HostView(
            name=host.name,
            address=host.admin_address,
            state=host.state.value,
            since=self.to_wall_clock_time(host.since),
            reason=host.reason,
            clock_lead_s=self._trees[host.name].clock_lead_s,
        )


class _Searches:
    """Searches the members' output and the log of calls for other hosts, on threads, so the actor never waits."""

    def __init__(self, actor: TreeActor, runtime_directory: Path, log_directory: Path) -> None:
        self._actor, self._runtime_directory, self._log_directory = actor, runtime_directory, log_directory
        self._running_count = 0
        self._replies = Mailbox(actor, self._send_reply)

    def start(self, request: OutputRequest | EndedCallsRequest, reply_to: ActorAddress) -> None:
        if self._running_count >= MAX_CONCURRENT_SEARCHES:
            busy = f"{MAX_CONCURRENT_SEARCHES} searches are running there; try again when one has ended"
            self._actor.send(reply_to, _build_refusal(request, busy))
            return
        secrets = kept_secrets.read_secret_values(self._runtime_directory)
        try:
            threading.Thread(
                target=lambda: self._replies.post((reply_to, self._answer(request, secrets))), daemon=True
            ).start()
        except RuntimeError as error:
            self._actor.send(reply_to, _build_refusal(request, str(error)))
        else:
            self._running_count += 1

    def _answer(self, request: OutputRequest | EndedCallsRequest, secrets: frozenset[str]) -> OutputReply | CallsReply:
        try:
            if isinstance(request, EndedCallsRequest):
                return record_replies.search_call_log(self._log_directory, request)
            return record_replies.search_output(self._log_directory, request, secrets)
        except (QuaestorError, OSError) as error:
            return _build_refusal(request, str(error))
        except Exception as error:
            self._actor.log.exception("a search has failed")
            return _build_refusal(request, f"this is a bug in quaestor: {type(error).__name__}")

    def _send_reply(self, addressed: tuple[ActorAddress, OutputReply | CallsReply]) -> None:
        self._running_count -= 1
        self._actor.send(*addressed)


def _build_refusal(request: OutputRequest | EndedCallsRequest, reason: str) -> OutputReply | CallsReply:
    if isinstance(request, EndedCallsRequest):
        return CallsReply(request_id=request.request_id, refusal=reason)
    return OutputReply(request_id=request.request_id, outputs=(), unknown=(), refusal=reason)


def _explain_silence(host: KnownHost, timeout_s: float) -> str:
    is_starting = host.state is HostConnectionState.JOINED and host.root_address is None
    return "its root actor is starting" if is_starting else f"does not answer within {timeout_s:g} s"


def _choose_timeout(request: _Request) -> float:
    if isinstance(request, HostsRequest):
        return request.patience_s
    return LOADS_TIMEOUT_S if isinstance(request, LoadsRequest) else HOST_REPLY_TIMEOUT_S


def _format_address(address: ActorAddress) -> str:
    """Format a Thespian actor address as `host:port`, as in the configuration."""
    host, port = address.addressDetails.sockname[:2]
    return f"{host}:{port}"


def _build_id(number: int, host: str) -> str:
    """The number 0 is for the periodic poll, whose answer is kept instead of being passed to a requester."""
    return f"{number} {host}"
