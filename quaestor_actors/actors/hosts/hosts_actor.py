"""The actor that knows the other hosts of a cluster. It passes requests on to their roots, and collects the answers.

Its actor system notifies it when a host comes or goes. All hosts are equal, and no host supervises actors of another
one. A host that does not answer delays only the requests to it, by a second.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from thespian.actors import ActorAddress, ActorSystemConventionUpdate

from quaestor_actors.actors import event_ring
from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.event_ring import EventRing
from quaestor_actors.actors.hosts import record_replies
from quaestor_actors.actors.messages.configuration import ConfigurationReply, ConfigurationRequest
from quaestor_actors.actors.messages.hosts import (
    EVERY_HOST,
    PATIENCE_S,
    HostsChanged,
    HostsReply,
    HostsRequest,
    PassedOn,
    StartHosts,
)
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest, merge_loads
from quaestor_actors.actors.messages.observer import ObservationReply, ObservationRequest, UsageReply, UsageRequest
from quaestor_actors.actors.messages.offers import OffersReply, OffersRequest, merge_objections
from quaestor_actors.actors.messages.operator import (
    CommandReply,
    ScaleReply,
    XdsClientsReply,
    XdsClientsRequest,
)
from quaestor_actors.actors.messages.records import EventsReply, EventsRequest, OutputReply, OutputRequest
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.supervision import Ready, Stop, Stopped
from quaestor_actors.actors.messages.user_actor import FindElsewhere, FindHere, Located
from quaestor_actors.actors.messages.view import HostView, TreeView
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.hosts import finding, inquiry, membership
from quaestor_actors.core.hosts.inquiry import Inquiry
from quaestor_actors.core.hosts.membership import Host, HostState, Membership
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError

POLL_S = 5.0
"""The time between two status requests to each host. Commands show the last answer when a host is lost."""

RING_NAME = "hosts.events"

_Request = HostsRequest | FindElsewhere | OffersRequest | LoadsRequest

_SINCE_VERSION_2 = {
    ConfigurationRequest: "takes no configuration from other hosts; run `quaestor apply` there",
    XdsClientsRequest: "serves no xDS",
    ObservationRequest: "has no observer",
    UsageRequest: "does not measure members",
}
"""Requests that version 1 of the messages does not have, and what a host of such a version does, for people."""

_OFFERS_VERSION = 3
"""The first version of the messages in which a host answers an `OffersRequest`."""

LOADS_S = 0.4
"""The time in which the balancers of all hosts must answer. Those who ask for loads wait a little longer."""

GREETING_S = 2.0
"""A host that has not greeted so long after this actor's start is down."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _PendingRequest:
    """A request that some hosts have not answered yet."""

    request: _Request
    reply_to: ActorAddress
    inquiry: Inquiry


class HostsActor(ProcessActor):
    """Shell around `core.hosts.membership` and `core.hosts.inquiry`."""

    _ring: EventRing
    _own: str
    _directory: Path
    _logs: Path

    def __init__(self) -> None:
        """Begin without hosts; StartHosts names them."""
        super().__init__()
        self._membership = Membership()
        self._trees: dict[str, tuple[TreeView, float]] = {}
        """The last status of each host, and its time in seconds since the epoch."""
        self._pending: dict[str, _PendingRequest] = {}
        """By number."""
        self._last_number = 0

    def receive(self, message: Any, sender: ActorAddress) -> None:  # noqa: C901 - a table
        """Handle news of the actor system, requests, and answers of other hosts."""
        match message:
            case StartHosts():
                self._start(message, sender)
            case ActorSystemConventionUpdate():
                self._host_changed(message)
            case PassedOn(request=HostsRequest() as request):
                self._ask(request, message.reply_to)
            case PassedOn(request=EventsRequest() | OutputRequest() as request):
                self._send_records(request, message.reply_to)
            case PassedOn(request=FindElsewhere() as request):
                self._find(request, message.reply_to)
            case PassedOn(request=OffersRequest() as request):
                self._inquire(request, {host.name: request for host in self._hosts_with_offers()}, message.reply_to)
            case PassedOn(request=LoadsRequest() as request):
                self._inquire(request, dict.fromkeys(self._membership.hosts, request), message.reply_to)
            case StatusReply() | CommandReply() | ScaleReply() | LoadsReply() | ConfigurationReply() | OffersReply():
                self._take_answer(message)
            case EventsReply() | OutputReply() | Located() | XdsClientsReply() | ObservationReply() | UsageReply():
                self._take_answer(message)
            case Stop():
                self.send(self.parent, Stopped(identity=self.identity))
                self.end()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Ask all hosts for their status, or stop waiting for answers."""
        if key == "poll":
            self._poll()
        elif key == event_ring.WAKE_KEY:
            self._ring.write(())
        else:
            self._send_replies()

    def _send_records(self, request: EventsRequest | OutputRequest, reply_to: ActorAddress) -> None:
        try:
            reply = bounded.read(self._logs, record_replies.answer, self._logs, request)
        except UnresponsiveError as error:
            # The host that asks then reports that this one has not answered.
            self.log.warning("no records are sent: %s", error)
            return
        if isinstance(reply, OutputReply):
            reply = record_replies.mask_output(reply, kept_secrets.values_in(self._directory))
        self.send(reply_to, reply)

    def _start(self, message: StartHosts, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._own = message.own
        self._directory, self._logs = message.directory, message.log_directory
        self._ring = EventRing(self, message.log_directory / RING_NAME)
        administrators = {host.name: f"{host.address}:{host.admin_port}" for host in message.hosts}
        self._membership = membership.create(administrators, own=message.own, now=self.outside.clock())
        self.send(sender, Ready(identity=self.identity, pid=os.getpid()))
        self.notifyOnSystemRegistrationChanges(True)  # noqa: FBT003 - Thespian's signature
        self.wake_at("poll", self.outside.clock() + POLL_S)

    # Hosts come and go

    def _host_changed(self, message: ActorSystemConventionUpdate) -> None:
        administrator, now = _configured_form(message.remoteAdminAddress), self.outside.clock()
        capabilities = message.remoteCapabilities or {}
        before = self._membership.at(administrator)
        if message.remoteAdded:
            self._membership, news = membership.greeted(self._membership, administrator, capabilities, now)
        else:
            self._membership, news = membership.lost(self._membership, administrator, capabilities, now)
        if before is None:
            self.log.warning("%s is no host of the configuration", administrator)
        elif news is not None:
            self._report(before, news)
        if before is not None and message.remoteAdded:
            self._ask_status(before.name)
        elif before is not None:
            self._stop_waiting_for(before.name)

    def _report(self, before: Host, after: Host) -> None:
        reason = after.reason or f"its actors are at {after.administrator}"
        self.log.info("host %s: %s: %s", after.name, after.state.value, reason)
        self._ring.write(
            [
                Event(
                    at=self._ring.now,
                    kind=EventKind.HOST,
                    subject=after.name,
                    before=before.state.value,
                    after=after.state.value,
                    reason=reason,
                )
            ]
        )
        self.send(self.parent, HostsChanged(hosts=(replace(self._view(after), reason=reason),)))

    # Requests to hosts

    def _poll(self) -> None:
        self.wake_at("poll", self.outside.clock() + POLL_S)
        for name in self._membership.reachable():
            self._ask_status(name)

    def _ask_status(self, name: str) -> None:
        if (root := self._membership.reachable().get(name)) is not None:
            self.send(root, StatusRequest(request_id=_id(0, name)))

    def _ask(self, request: HostsRequest, reply_to: ActorAddress) -> None:
        asks = dict(request.asks)
        if (everywhere := asks.pop(EVERY_HOST, None)) is not None:
            asks = dict.fromkeys(self._membership.hosts, everywhere) | asks
        self._inquire(request, asks, reply_to)

    def _find(self, request: FindElsewhere, reply_to: ActorAddress) -> None:
        question = FindHere(request_id="", name=request.name)
        self._inquire(request, dict.fromkeys(self._candidates(request), question), reply_to)

    def _candidates(self, request: FindElsewhere) -> list[str]:
        """Return the other hosts that may have the actor."""
        others = [name for name in self._membership.hosts if name != self._own]
        return [name for name in others if request.host in {"", name}]

    def _hosts_with_offers(self) -> list[Host]:
        """Return the other hosts that have to say what their balancers offer: those that are there, and can do so."""
        now, found = self.outside.clock(), []
        for host in self._membership.hosts.values():
            # Without a root and with a reason, it has no version of the messages in common with this host.
            is_there = host.state is HostState.JOINED and (host.root is not None or not host.reason)
            may_greet = host.state is HostState.AWAITED and now < host.since + GREETING_S
            if may_greet or (is_there and host.newest >= _OFFERS_VERSION):
                found.append(host)
        return found

    def _inquire(self, request: _Request, asks: dict[str, Any], reply_to: ActorAddress) -> None:
        self._last_number += 1
        roots = {self._own: self.parent} | self._membership.reachable()
        reached = [name for name in asks if name in roots and self._understands(name, asks[name])]
        begun = inquiry.begin(reached, now=self.outside.clock(), patience_s=_patience_of(request))
        self._pending[str(self._last_number)] = _PendingRequest(request=request, reply_to=reply_to, inquiry=begun)
        for name in reached:
            self.send(roots[name], replace(asks[name], request_id=_id(self._last_number, name)))
        self._send_replies()

    def _understands(self, name: str, ask: Any) -> bool:
        return type(ask) not in _SINCE_VERSION_2 or self._membership.hosts[name].newest > 1

    def _take_answer(self, answer: Any) -> None:
        number, _, name = answer.request_id.partition(" ")
        if isinstance(answer, StatusReply) and name in self._membership.hosts:
            self._trees[name] = (answer.tree, self.outside.wall_clock())
        if (pending := self._pending.get(number)) is not None:
            self._pending[number] = replace(pending, inquiry=inquiry.answered(pending.inquiry, name, answer))
            self._send_replies()

    def _stop_waiting_for(self, name: str) -> None:
        for number, pending in self._pending.items():
            self._pending[number] = replace(pending, inquiry=inquiry.without(pending.inquiry, name))
        self._send_replies()

    def _send_replies(self) -> None:
        now = self.outside.clock()
        for number in [number for number, pending in self._pending.items() if pending.inquiry.is_over(now)]:
            pending = self._pending.pop(number)
            if isinstance(pending.request, FindElsewhere):
                self.send(pending.reply_to, self._located(pending.request, pending.inquiry.answers))
            elif isinstance(pending.request, OffersRequest):
                self.send(pending.reply_to, self._merge_offers(pending.request, pending.inquiry.answers))
            elif isinstance(pending.request, LoadsRequest):
                self.send(pending.reply_to, self._merge_loads(pending.request, pending.inquiry))
            else:
                self.send(pending.reply_to, self._reply(pending.request, pending.inquiry.answers))
        self.wake_at("questions", min((pending.inquiry.deadline for pending in self._pending.values()), default=None))

    def _located(self, request: FindElsewhere, answers: Mapping[str, Located]) -> Located:
        standings = {name: answer.standing for name, answer in answers.items()}
        hosts = [self._membership.hosts[name] for name in self._candidates(request)]
        if request.host:
            name, standing = request.host, finding.on_one_host(hosts[0], standings.get(request.host))
        else:
            name, standing = finding.on_any_host(request.name, hosts, standings)
        if (found := answers.get(name)) is not None:
            return replace(found, request_id=request.request_id)
        return Located(request_id=request.request_id, name=request.name, standing=standing)

    def _merge_offers(self, request: OffersRequest, answers: Mapping[str, OffersReply]) -> OffersReply:
        count, found = len(request.questions), []
        for host in self._hosts_with_offers():
            if (answer := answers.get(host.name)) is not None:
                found.append((f"on {host.name}, ", answer.objections))
            else:
                silence = (
                    host.reason if host.state is HostState.AWAITED else self._why_no_answer(host, request, PATIENCE_S)
                )
                found.append((f"host {host.name}: ", (silence,) * count))
        counted = tuple(each for name in sorted(answers) for each in answers[name].counted_by(name))
        return OffersReply(request_id=request.request_id, objections=merge_objections(count, found), counted=counted)

    def _merge_loads(self, request: LoadsRequest, asked: Inquiry) -> LoadsReply:
        hosts = dict.fromkeys((self._own, *self._membership.hosts))
        replies: dict[str, LoadsReply] = {name: asked.answers[name] for name in hosts if name in asked.answers}
        return LoadsReply(
            request_id=request.request_id,
            loads=merge_loads(request.addresses, {name: reply.loads for name, reply in replies.items()}),
            is_complete=not asked.awaited and all(reply.is_complete for reply in replies.values()),
        )

    def _reply(self, request: HostsRequest, answers: Mapping[str, Any]) -> HostsReply:
        # Trees may be large, and only a status request needs them.
        asks = dict(request.asks)
        is_status = any(isinstance(ask, StatusRequest) for ask in asks.values())
        hosts = []
        for host in self._membership.hosts.values():
            view = self._view(host)
            tree, at = self._trees.get(host.name, (None, None))
            if is_status:
                view = replace(view, tree=tree, tree_at=at)
            if host.name not in answers and not view.reason:
                ask = asks.get(host.name, asks.get(EVERY_HOST))
                view = replace(view, reason=self._why_no_answer(host, ask, request.patience_s))
            hosts.append(replace(view, is_current=host.name in answers))
        others = tuple((name, answer) for name, answer in answers.items() if not isinstance(answer, StatusReply))
        return HostsReply(request_id=request.request_id, own=self._own, hosts=tuple(hosts), answers=others)

    def _why_no_answer(self, host: Host, ask: Any, patience_s: float) -> str:
        if not self._understands(host.name, ask):
            return f"its version of quaestor {_SINCE_VERSION_2[type(ask)]}"
        is_starting = host.state is HostState.JOINED and host.root is None
        return "its root is being started" if is_starting else f"does not answer within {patience_s:g} s"

    def _view(self, host: Host) -> HostView:
        return HostView(
            name=host.name,
            address=host.administrator,
            state=host.state.value,
            since=self.epoch_of(host.since),
            reason=host.reason,
        )


def _patience_of(request: _Request) -> float:
    if isinstance(request, HostsRequest):
        return request.patience_s
    return LOADS_S if isinstance(request, LoadsRequest) else PATIENCE_S


def _configured_form(address: ActorAddress) -> str:
    """Return an address in the form of the configuration."""
    host, port = address.addressDetails.sockname[:2]
    return f"{host}:{port}"


def _id(number: int, host: str) -> str:
    """Return the id of a request to one host. Number 0 is the regular status request, whose answer is only kept."""
    return f"{number} {host}"
