"""The root actor: it supervises everything that the cluster runs on this machine, and answers operators."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any, assert_never

from thespian.actors import ActorAddress

from quaestor_actors.actors import event_ring
from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.children import Children
from quaestor_actors.actors.messages.agent import (
    AgentChanged,
    AgentPlan,
    Command,
    CommandMembers,
    ConfigureAgent,
    OpenAgent,
    RegistryAt,
)
from quaestor_actors.actors.messages.balancer import BalancerChanged, ListLoads, ListXdsClients
from quaestor_actors.actors.messages.configuration import (
    ConfigurationAnswered,
    ConfigurationReply,
    ConfigurationRequest,
    ConfigurationWanted,
)
from quaestor_actors.actors.messages.coordinator import CoordinationReported
from quaestor_actors.actors.messages.hosts import HostsChanged, HostsReply, HostsRequest, PassedOn
from quaestor_actors.actors.messages.keeper import EtcdWaits, RestartEtcd
from quaestor_actors.actors.messages.launcher import (
    Changed,
    ChangeJudged,
    ClusterEnding,
    ConfigurationNoted,
    Ping,
    Pong,
    Reload,
    Reloaded,
    ReloadWanted,
    Scaled,
    StartRoot,
)
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.observer import ObservationReply, ObservationRequest, UsageReply, UsageRequest
from quaestor_actors.actors.messages.operator import (
    CommandReply,
    CommandRequest,
    EndReply,
    EndRequest,
    PlanReply,
    PlanRequest,
    RegistryRequest,
    ReloadReply,
    ReloadRequest,
    ScaleReply,
    ScaleRequest,
    XdsClientsReply,
    XdsClientsRequest,
)
from quaestor_actors.actors.messages.prober import ProberAt
from quaestor_actors.actors.messages.records import EventsRequest, OutputRequest
from quaestor_actors.actors.messages.registry import STATIC_OWNER, Announce, Follow, ListRegistrations, RegistryReported
from quaestor_actors.actors.messages.status import FollowTree, StatusReply, StatusRequest
from quaestor_actors.actors.messages.supervision import (
    CarriedAddress,
    PortReported,
    Ready,
    SetLogLevel,
    Stop,
    Stopped,
)
from quaestor_actors.actors.messages.view import ConfigurationView, RegistryView, TreeView
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.tally import forget_tallies
from quaestor_actors.adapters.records.term_file import TermFile
from quaestor_actors.core.agent.state import Phase, ReplaceAll
from quaestor_actors.core.changes import plan, scaling
from quaestor_actors.core.changes.planning import plan_change
from quaestor_actors.core.changes.verdict import Change, edit_former
from quaestor_actors.core.crossing import fill_defaults
from quaestor_actors.core.diagnosis.certificates import certificates_of
from quaestor_actors.core.etcd.agent import ETCD_MEMBER, find_kept_etcd
from quaestor_actors.core.etcd.space import derive_rules
from quaestor_actors.core.hosts import selector
from quaestor_actors.core.hosts.membership import ROOT
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member.state import MemberState
from quaestor_actors.core.spec import LOAD_BALANCER, ClusterSpec, Condition
from quaestor_actors.core.tree import cluster_agents, silence
from quaestor_actors.core.tree.cluster_agents import AgentReport, ClusterAgents
from quaestor_actors.daemon.root import offer_inquiries
from quaestor_actors.daemon.root import view as root_view
from quaestor_actors.daemon.root.changes import RootChanges
from quaestor_actors.daemon.root.child_plans import (
    AGENTS,
    API,
    COORDINATOR,
    HOSTS,
    KEEPER,
    METRICS,
    NOTIFIER,
    PROBER,
    REGISTRY,
    ChildPlans,
    agent_name,
)
from quaestor_actors.daemon.root.events import RootEvents
from quaestor_actors.daemon.root.floating_agents import FloatingAgents
from quaestor_actors.daemon.root.offer_inquiries import OfferInquiries
from quaestor_actors.daemon.root.pending_commands import PendingCommands
from quaestor_actors.daemon.root.running_members import describe_members
from quaestor_actors.daemon.root.updates import Updates
from quaestor_actors.daemon.root.user_actors import UserActors
from quaestor_actors.daemon.root.view import RootView

LAUNCHER = "launcher"


def _wish_of(request: ReloadRequest) -> ReloadWanted:
    """Return what an operator wants. A command of an earlier version sends a request without some of the fields."""
    fill_defaults(request)
    return ReloadWanted(step=request.step, by=request.by, entry=request.entry, canary=request.canary)


class RootSupervisor(ProcessActor):
    """Supervises the registry, the balancers, the agents' supervisors and the other actors of the tree."""

    _plans: ChildPlans
    _children: Children
    _cluster: ClusterAgents
    _events: RootEvents
    _launcher: Updates
    _directory: Path
    """The cluster's runtime directory."""
    _floating: FloatingAgents
    _view: RootView
    _user_actors: UserActors
    _offers: OfferInquiries

    def __init__(self) -> None:
        """Begin empty; StartRoot brings the specification."""
        super().__init__()
        self._introductions = 0
        self._received = 0
        """How many `Reload`s have come."""
        self._known_to_registry: set[str] = set()
        """Agents that may have sent registrations to the registry."""
        self._pending = PendingCommands()
        self._followers: dict[str, Updates] = {}
        """The children that follow the tree, by name."""
        self._status_requests: list[tuple[str, ActorAddress]] = []
        """Those that wait until the supervisors' carrier has answered, or is late."""
        self._has_changed = False
        """Something has changed that the launcher, the coordinator or the registry may have to know."""

    def receive(self, message: Any, sender: ActorAddress) -> None:  # noqa: C901, PLR0912 - a table
        """Handle messages of the launcher, of operators and of children."""
        match message:
            case StartRoot():
                self._begin(message, sender)
            case Ping():
                self.send(sender, Pong())
            case StatusRequest():
                self._take_status_request(message, sender)
            case FollowTree():
                self._add_follower(message.name, sender)
            case PlanRequest():
                fill_defaults(message.spec)
                self.send(sender, PlanReply(request_id=message.request_id, plan=self._plan_change(message.spec)))
            case CommandRequest():
                self.send(sender, self._command(message))
            case ReloadRequest():
                self._launcher.send(_wish_of(message))
                self.send(sender, ReloadReply(request_id=message.request_id))
            case ConfigurationRequest():
                self._change_configuration(message, sender)
            case ConfigurationAnswered():
                self.send(message.reply_to, message.reply)
            case EndRequest():
                self.send(sender, self._end_cluster(message))
            case ScaleRequest():
                self.send(sender, self._scale(message))
            case Reload():
                self._reload(message)
            case ConfigurationNoted():
                self._note_configuration(message.view)
            case AgentChanged():
                self._agent_changed(message)
            case BalancerChanged():
                self._balancer_changed(message)
            case RegistryReported():
                self._registry_reported(message.view)
            case PortReported():
                self._port_reported(message)
            case RegistryRequest() | LoadsRequest() | XdsClientsRequest():
                self._forward(message, sender)
            case HostsRequest() | EventsRequest() | OutputRequest():
                self._ask_hosts(message, sender)
            case ObservationRequest() | UsageRequest():
                self._ask_observer(message, sender)
            case HostsChanged():
                self._notify(Changed(hosts=message.hosts))
            case Stop():
                self._stop_children("as commanded", force=message.force)
            case _ if not self._delegate(message, sender):
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Check the deadlines of the children, or send updates that the launcher was too busy for."""
        if key == LAUNCHER:
            self._launcher.wake()
        elif key == root_view.WAKE_KEY:
            self._note_change()
        elif key == offer_inquiries.WAKE_KEY:
            self._offers.wake()
        elif key == event_ring.WAKE_KEY:
            self._events.retry()
        elif (follower := self._followers.get(key)) is not None:
            follower.wake()
        else:
            self._children.wake()

    def on_log_level(self, message: SetLogLevel) -> None:
        """Pass it on."""
        self._children.broadcast(message)

    def _delegate(self, message: Any, sender: ActorAddress) -> bool:
        """Pass a message to the part of the root that handles it; return whether there is one."""
        if isinstance(message, CoordinationReported):
            # A change may wait for the places.
            self._note_change()
        return (
            self._children.handle(message, sender)
            or self._offers.handle(message, sender)
            or self._floating.handle(message)
            or self._user_actors.handle(message, sender)
            or self._handle_keeper(message)
        )

    @property
    def _spec(self) -> ClusterSpec:
        return self._plans.spec

    @property
    def _changes(self) -> RootChanges:
        return self._plans.changes

    def _begin(self, message: StartRoot, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._launcher = Updates(self, sender, key=LAUNCHER)
        self._directory = message.state_directory.parent
        self._events = RootEvents(self, cluster=message.spec.name, log_directory=message.log_directory)
        if message.identity.incarnation == 1:
            forget_tallies(message.state_directory)
        restarted = f"every actor was started again (tree number {message.identity.incarnation})"
        self._events.cluster("running", "launched" if message.identity.incarnation == 1 else restarted)
        self._plans = ChildPlans(message, lambda name: self._cluster.agents[name].open)
        self._cluster = cluster_agents.create(self._spec)
        self._floating = FloatingAgents(self, self._plans, TermFile(message.state_directory), self._events)
        self._children = Children(
            self,
            self._plans.all(),
            former=self._plans.former(),
            on_ready=self._child_ready,
            on_change=self._note_change,
            on_stopped=self._all_stopped,
        )
        self._view = RootView(self, self._plans, self._children, self._events)
        self._view.configuration = message.configuration
        self._note_change()
        self._user_actors = UserActors(self, self._plans, self._children)
        self._offers = OfferInquiries(self, self._plans, self._children, self._view.members)
        self._floating.set_children(self._children)
        self._children.start()
        if message.spec.has_other_hosts:
            self.updateCapability(ROOT, self.myAddress)
        self.send(sender, Ready(identity=self.identity, pid=os.getpid()))

    # The agents among each other

    def _decide(self, event: cluster_agents.Event) -> None:
        self._cluster, effects = cluster_agents.decide(self._cluster, event, self.outside.clock())
        for effect in effects:
            match effect:
                case cluster_agents.OpenGate():
                    self._send_to_agent(effect.agent, OpenAgent())
                case cluster_agents.StartAgentAfresh():
                    self.log.warning("%s: %s", effect.agent, effect.reason)
                    if not self._user_actors.start_afresh(effect.agent, effect.reason):
                        self._send_to_agent(effect.agent, ReplaceAll(reason=effect.reason))
                case cluster_agents.EndCluster():
                    self.log.warning("the cluster stops: %s", effect.reason)
                    self._launcher.send(ClusterEnding(reason=effect.reason, failed=effect.failed))
                    self._stop_children(effect.reason, force=False, failed=effect.failed)
                case _:
                    assert_never(effect)

    def _end_cluster(self, request: EndRequest) -> EndReply:
        """Stop everything as an operator asks for it. A second request alone changes nothing."""
        if self._children.state.stopping and not request.with_members and not request.force:
            return EndReply(request_id=request.request_id)
        how = "killing members at once" if request.force else "stopping"
        reason = f"asked by `quaestor down`: {how}{', with all members' if request.with_members else ''}"
        self._launcher.send(
            ClusterEnding(reason=reason, failed=False, with_members=request.with_members, force=request.force)
        )
        if request.with_members:
            wanted, change = self._changes.wanted, self._changes.change
            self._change(plan.without_survivors(wanted), edit_former(change, plan.without_survivors))
        self._stop_children(reason, force=request.force)
        return EndReply(request_id=request.request_id)

    def _stop_children(self, reason: str, *, force: bool, failed: bool = False) -> None:
        self._events.cluster("stopping", reason)
        for follower in self._followers.values():
            follower.send(ClusterEnding(reason=reason, failed=failed))
        self._floating.leave()
        self._children.stop(force=force, with_leftovers=self._plans.with_leftovers())

    def _send_to_agent(self, agent_type: str, message: Any) -> None:
        # A supervisor that is being created gets the same information in its first message.
        if (address := self._children.address(agent_name(agent_type))) is not None:
            self.send(address, message)

    def _agent_changed(self, message: AgentChanged) -> None:
        child = self._children.state.children.get(message.agent)
        if child is None or child.incarnation != message.incarnation:
            return
        self._children.heard_from(child.carrier)
        self._pending.acknowledge(message.agent, message.last_command)
        self._floating.agent_reported(message)
        self._notify(self._view.agent_changed(message))
        self._decide(cluster_agents.AgentReported(agent=message.agent.removeprefix("agent/"), report=message.report))
        self._note_change()

    def _advance_change(self) -> None:
        """Begin the next steps of a change, and tell the launcher how it has ended, as soon as it has."""
        if self._children.state.stopping:
            return
        if self._changes.forget_runs(self._cluster, self._view.members):
            self._change(self._changes.wanted, self._changes.change)
        unplaced = () if self._changes.progress is None else self._floating.find_unplaced()
        names, verdict = self._changes.advance(self._cluster, self._plans.agents.values(), unplaced)
        for name in names | self._update_held():
            if agent_name(name) in self._plans.agents:
                self._send_plan(self._plans.agent_plan(agent_name(name)))
        if verdict is not None:
            self._launcher.send(ChangeJudged(verdict=verdict))
        shown, progress = self._view.configuration, self._changes.progress
        if (
            shown is not None
            and progress is not None
            and progress.change.number == shown.number
            and progress.step != shown.step
        ):
            self._note_configuration(shown)

    def _update_held(self) -> set[str]:
        supervisors = chain(self._children.state.children, self._plans.agents)
        return self._changes.update_held(self._cluster, (name.removeprefix("agent/") for name in supervisors))

    def _balancer_changed(self, message: BalancerChanged) -> None:
        self._view.balancer_address = message.address
        self._events.locations(message.locations)
        self._notify(Changed(locations=message.locations))
        reached = frozenset({Condition.STARTED, Condition.SERVING})
        report = AgentReport(phase=Phase.RUNNING, reached=reached)
        self._decide(cluster_agents.AgentReported(agent=LOAD_BALANCER, report=report))

    def _registry_reported(self, found: RegistryView) -> None:
        before, self._view.registry = self._view.registry, found
        # The numbers change all the time.
        if before is None or _summarize(before) != _summarize(found):
            self._events.registry(before, found)
            self._notify(Changed(registry=found))

    def _port_reported(self, message: PortReported) -> None:
        if message.trouble:
            self._events.waits_for_port(message.name, message.trouble)
        self._notify(Changed(said=(message.trouble or f"{message.name} on {message.address}",)))

    def _forward(self, request: RegistryRequest | LoadsRequest | XdsClientsRequest, sender: ActorAddress) -> None:
        if isinstance(request, LoadsRequest):
            self._ask_loads(request, sender)
        elif isinstance(request, XdsClientsRequest):
            self._ask_xds_clients(request, sender)
        elif (registry := self._children.address(REGISTRY)) is not None:
            self.send(registry, ListRegistrations(request_id=request.request_id, reply_to=sender))

    def _list_balancers(self) -> list[ActorAddress]:
        """Return the frontends that run."""
        return [address for name in self._plans.balancers if (address := self._children.address(name)) is not None]

    def _ask_xds_clients(self, request: XdsClientsRequest, sender: ActorAddress) -> None:
        request_id = request.request_id
        if running := self._list_balancers():
            first, *others = running
            ask = ListXdsClients(request_id=request_id, reply_to=sender, about=request.about, others=tuple(others))
            self.send(first, ask)
        else:
            self.send(sender, XdsClientsReply(request_id=request_id, clients=()))

    def _ask_loads(self, request: LoadsRequest, sender: ActorAddress) -> None:
        # A balancer may know thousands of locations on other machines: ask only for those of this host.
        own = (join_address(each.host, each.port) for each in self._view.members.values() if each.port)
        request_id, addresses = request.request_id, request.addresses or tuple(own)
        # With a shared store, the clients of this host's members may report to the balancer of any host.
        hosts = self._children.address(HOSTS) if self._spec.stores and addresses and not request.addresses else None
        if hosts is not None:
            self.send(hosts, PassedOn(request=replace(request, addresses=addresses), reply_to=sender))
        elif running := self._list_balancers():
            # All frontends know the same.
            self.send(running[0], ListLoads(request_id=request_id, reply_to=sender, addresses=frozenset(addresses)))
        else:
            self.send(sender, LoadsReply(request_id=request_id, loads=(), is_complete=not self._plans.balancers))

    def _ask_hosts(self, request: HostsRequest | EventsRequest | OutputRequest, sender: ActorAddress) -> None:
        if (hosts := self._children.address(HOSTS)) is not None:
            self.send(hosts, PassedOn(request=request, reply_to=sender))
        elif isinstance(request, HostsRequest):
            self.send(sender, HostsReply(request_id=request.request_id))

    def _ask_observer(self, request: ObservationRequest | UsageRequest, sender: ActorAddress) -> None:
        if (api := self._children.address(API)) is not None:
            self.send(api, PassedOn(request=request, reply_to=sender))
        elif isinstance(request, UsageRequest):
            refusal = f"{self._spec.host} keeps no last hour, because its API does not run"
            self.send(sender, UsageReply(request_id=request.request_id, refusal=refusal))
        else:
            self.send(sender, ObservationReply(request_id=request.request_id))

    # Changes while running

    def _change_configuration(self, request: ConfigurationRequest, sender: ActorAddress) -> None:
        if runtime_directory.launcher_of(self._directory) is not None:
            self._launcher.send(ConfigurationWanted(request=request, reply_to=sender))
            return
        refusal = "its launcher was killed, and reads nothing; start the cluster there again"
        self.send(sender, ConfigurationReply(request_id=request.request_id, refusal=refusal))

    def _plan_change(self, spec: ClusterSpec) -> plan.Plan:
        done = {name for name, agent in self._cluster.agents.items() if agent.report.phase is Phase.DONE}
        members = describe_members(self._view.members.values(), done, spec, self.outside.ports)
        return plan_change(self._changes.wanted, self._changes.change, spec, members).plan

    def _reload(self, message: Reload) -> None:
        self._received += 1
        if not message.is_same:
            self._view.reloads += 1
            found = message.plan or plan.diff(self._spec, message.spec)
            self._events.reloaded(found)
            self._launcher.send(Reloaded(plan=found))
            if found.refusal is not None:
                return
        self._change(message.spec, message.change)

    def _scale(self, request: ScaleRequest) -> ScaleReply:
        agent, count = request.agent, request.count
        before, after = self._changes.wanted, scaling.scaled(self._changes.wanted, agent, count)
        if isinstance(after, scaling.Unscalable):
            if after.is_unknown and agent in self._changes.good:
                after = scaling.Unscalable(reason=f"the configuration on trial removes {agent}; abort it first")
            return ScaleReply(request_id=request.request_id, plan=plan.Plan(), refused=after)
        if reason := self._changes.explain_no_scaling(agent, count):
            refused = scaling.Unscalable(reason=f"until the change is in force, {reason}")
            return ScaleReply(request_id=request.request_id, plan=plan.Plan(), refused=refused)
        # During a change both configurations have the number, so added members start with the last good one.
        change = edit_former(self._changes.change, lambda former: scaling.scale_if_possible(former, agent, count))
        old, new = (None if each is None else each.former for each in (self._changes.change, change))
        found = plan.diff(before, after) if old is None or new is None or old == new else plan.diff(old, new)
        if found.actions:
            self._events.scaled(agent, found, by=request.by)
            self._launcher.send(
                Scaled(
                    before=before,
                    after=after,
                    plan=found,
                    agent=agent,
                    count=count,
                    received=self._received,
                    by=request.by,
                )
            )
            self._change(after, change, by=request.by)
        return ScaleReply(request_id=request.request_id, plan=found)

    def _change(self, wanted: ClusterSpec, change: Change | None, *, by: str = "") -> None:
        before = self._spec
        kept, balancers = set(self._plans.agents), set(self._plans.balancers)
        actors_before = self._plans.user_actors
        tls_before = self._plans.tls_of_services()
        plans_before = {name: self._plans.agent_plan(name) for name in kept}
        self._changes.take(wanted, change, self._cluster)
        spec = self._changes.running
        self._plans.spec = self._floating.applied(spec)
        self._decide(cluster_agents.ClusterReconfigured(spec=spec))
        self._update_held()
        self._note_change()
        self._view.remove_agents(kept - set(self._plans.agents))
        self._pending.keep_only(set(self._plans.agents))
        self._children.reconfigure(self._plans.all())
        self._configure_agents(plans_before, by=by)
        self._user_actors.replace_changed(actors_before)
        if before.balancer is not None and spec.balancer not in {None, before.balancer}:
            for name in balancers & set(self._plans.balancers):
                self._children.replace(name, "its configuration changed")
        self._change_registry(before, spec, has_new_tls=tls_before != self._plans.tls_of_services())
        has_new_certificates = certificates_of(before) != certificates_of(spec)
        if None not in {before.metrics, spec.metrics} and (before.metrics != spec.metrics or has_new_certificates):
            self._children.replace(METRICS, "its configuration changed")
        if before.api is not None and spec.api not in {None, before.api}:
            self._children.replace(API, "its configuration changed")
        if before.notify and spec.notify and (before.notify != spec.notify or has_new_certificates):
            self._children.replace(NOTIFIER, "its configuration changed")
        etcd_before, etcd = find_kept_etcd(before), find_kept_etcd(spec)
        if None not in {etcd_before, etcd} and (etcd_before, before.stores) != (etcd, spec.stores):
            self._children.replace(KEEPER, "its configuration changed")
        self._floating.specification_changed(before)
        if before.log_level != spec.log_level:
            self.send(self.myAddress, SetLogLevel(level=spec.log_level))

    def _configure_agents(self, before: Mapping[str, AgentPlan], *, by: str = "") -> None:
        """Send each agent its plan if that is another one than before."""
        for name in before.keys() & self._plans.agents.keys():
            after = self._plans.agent_plan(name)
            if after != before[name]:
                self._send_plan(after, by=by)

    def _send_plan(self, agent_plan: AgentPlan, *, by: str = "") -> None:
        self._send_to_agent(agent_plan.spec.agent_type, ConfigureAgent(plan=agent_plan, by=by))
        self._floating.send_record(agent_plan.spec.agent_type)

    def _change_registry(self, before: ClusterSpec, spec: ClusterSpec, *, has_new_tls: bool) -> None:
        has_new_services = before.static_agents != spec.static_agents
        registry = self._children.address(REGISTRY)
        has_new_rules = derive_rules(before) != derive_rules(spec)
        if before.stores != spec.stores or (spec.stores and (has_new_services or has_new_tls or has_new_rules)):
            self._children.replace(REGISTRY, "its configuration changed")
        elif registry is not None and has_new_services:
            static = self._plans.static_registrations()
            self.send(registry, Announce(owner=STATIC_OWNER, introduction=0, registrations=static))

    def _handle_keeper(self, message: Any) -> bool:
        """Handle a message of etcd's keeper, and return whether it is one."""
        if isinstance(message, EtcdWaits):
            self._notify(self._view.note_etcd_waits(message.reason))
        elif isinstance(message, RestartEtcd):
            # An etcd that does not run does the same at its next start, and one that an operator has stopped stays so.
            member = self._view.members.get(ETCD_MEMBER)
            if member is not None and member.pid is not None and member.state != MemberState.STOPPING:
                by = f"the keeper, as {message.reason}"
                self._command(CommandRequest(request_id="", command=Command.RESTART, selectors=(ETCD_MEMBER,), by=by))
        return isinstance(message, EtcdWaits | RestartEtcd)

    def _command(self, request: CommandRequest) -> CommandReply:
        chosen = selector.choose(request.selectors, self._view.members)
        for name, agent in self._plans.agents.items():
            members = tuple(m for m in chosen.members if m.rpartition("/")[0] == agent.agent_type)
            if not members or chosen.unknown or (request.command is Command.RUN_NOW and agent.job is None):
                continue
            record = dict(request.records).get(agent.agent_type, "")
            command = CommandMembers(command=request.command, members=members, by=request.by, record=record)
            command = self._pending.add(name, command, self._view.members)
            # If the agent's supervisor ends before it has carried out the command, its successor gets it.
            if (address := self._children.address(name)) is not None:
                self.send(address, command)
        return CommandReply(request_id=request.request_id, members=chosen.members, unknown=chosen.unknown)

    # Children that have just started

    def _child_ready(self, name: str, address: ActorAddress | CarriedAddress) -> None:
        if name == COORDINATOR:
            self._floating.coordinator_ready(address, self._view.members)
            return
        self._introduce_prober(name, address)
        self._send_missed_changes(name, address)
        if (registry := self._children.address(REGISTRY)) is not None:
            self._introduce_registry(registry, name, address)

    def _introduce_prober(self, name: str, address: ActorAddress | CarriedAddress) -> None:
        """Connect the prober with an agent that has just started, or a new prober with all of them."""
        if name == PROBER:
            agents = [found for agent in self._plans.agents if (found := self._children.address(agent))]
        else:
            agents = [address] if name in self._plans.agents else []
        if (prober := self._children.address(PROBER)) is not None:
            message = ProberAt(prober=prober, incarnation=self._children.state.children[PROBER].incarnation)
            for agent_address in agents:
                self.send(agent_address, message)

    def _introduce_registry(
        self, registry: ActorAddress | CarriedAddress, name: str, address: ActorAddress | CarriedAddress
    ) -> None:
        """Connect the registry with an agent or balancer that has just started, or a new registry with all of them."""
        if name == REGISTRY:
            agents = [found for agent in self._plans.agents if (found := self._children.address(agent))]
            followers = [found for balancer in self._plans.balancers if (found := self._children.address(balancer))]
        else:
            agents = [address] if name in self._plans.agents else []
            followers = [address] if name in self._plans.balancers else []
        self._known_to_registry.update(self._plans.agents if name == REGISTRY else {name} & self._plans.agents.keys())
        for agent_address in agents:
            self._introductions += 1
            self.send(agent_address, RegistryAt(registry=registry, introduction=self._introductions))
        for follower in followers:
            self.send(registry, Follow(follower=follower))

    def _send_missed_changes(self, name: str, address: ActorAddress | CarriedAddress) -> None:
        """Send an agent the changes that came while its supervisor was being created."""
        agent = self._plans.agents.get(name)
        if agent is None:
            return
        if (current := self._plans.agent_plan(name)) != self._plans.given[name]:
            self.send(address, ConfigureAgent(plan=current))
        if self._cluster.agents[agent.agent_type].open:
            self.send(address, OpenAgent())
        self._floating.send_record(agent.agent_type)
        for command in self._pending.for_successor(name, self._view.members):
            self.send(address, command)

    # Updates for the launcher and for operators

    def _note_change(self) -> None:
        self._has_changed = True

    def after_messages(self) -> None:
        """Publish the changes of all messages that came together: hundreds of agents report at the same time."""
        while self._has_changed:
            self._has_changed = False
            self._publish_changes()
        if self._status_requests and not self._view.awaits_answer:
            requests, self._status_requests, tree = self._status_requests, [], self._tree()
            for request_id, sender in requests:
                self.send(sender, StatusReply(request_id=request_id, tree=tree))

    def _take_status_request(self, request: StatusRequest, sender: ActorAddress) -> None:
        """Make sure that the supervisors and the prober still work before their reports are passed on."""
        self._status_requests.append((request.request_id, sender))
        for name in (AGENTS, PROBER):
            child = self._children.state.children.get(name)
            if child is not None and silence.is_due(child, self.outside.clock()):
                self._children.ask(name)

    def after_crash(self, _reason: str) -> None:
        """Publish the last changes: they may be the cause."""
        self.after_messages()

    def _publish_changes(self) -> None:
        # The next incarnation of a child asks again.
        self._followers = {name: each for name, each in self._followers.items() if self._children.address(name)}
        self._deregister_former_agents()
        self._advance_change()
        for report in self._user_actors.reports(self._cluster):
            self._decide(report)
        self._notify(self._view.remove_members_without_agent())
        self._notify(self._view.judge_silence())
        self._floating.notify_coordinator(self._view.members)
        self._notify(self._view.changes(self._cluster))

    def _add_follower(self, name: str, address: ActorAddress) -> None:
        self._followers[name] = Updates(self, address, key=name)
        self.send(address, StatusReply(request_id="", tree=self._tree()))

    def _note_configuration(self, found: ConfigurationView) -> None:
        progress = self._changes.progress
        found = replace(found, step="" if progress is None or progress.change.number != found.number else progress.step)
        self._events.configuration(self._view.configuration, found)
        self._view.configuration = found
        self._notify(Changed(configuration=found))

    def _notify(self, change: Changed | None) -> None:
        if change is not None:
            for updates in (self._launcher, *self._followers.values()):
                updates.notify(change)

    def _tree(self) -> TreeView:
        return self._view.tree(self._cluster, self._floating.view)

    def _deregister_former_agents(self) -> None:
        """Deregister agents that are gone: their last supervisor may have ended without doing so."""
        registry = self._children.address(REGISTRY)
        for name in self._known_to_registry - self._children.state.children.keys():
            self._known_to_registry.discard(name)
            if registry is not None:
                self._introductions += 1
                owner = name.removeprefix("agent/")
                self.send(registry, Announce(owner=owner, introduction=self._introductions, registrations=()))

    def _all_stopped(self) -> None:
        self._events.cluster("stopped", "every actor has stopped")
        self._launcher.send(Stopped(identity=self.identity))
        self.end()


def _summarize(registry: RegistryView) -> tuple[str, bool, str]:
    """Return the part of a registry's view whose changes the launcher and the notifier need."""
    return registry.state, registry.size_bytes is None, registry.space_warning
