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
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import (
    AgentChanged,
    AgentPlan,
    CommandMembers,
    ConfigureAgent,
    MemberCommand,
    OpenAgent,
    RegistryAvailable,
)
from quaestor_actors.actors.messages.balancer import BalancerChanged, ListLoads, ListXdsClients
from quaestor_actors.actors.messages.configuration import (
    ConfigurationAnswered,
    ConfigurationReply,
    ConfigurationRequest,
    ConfigurationWanted,
)
from quaestor_actors.actors.messages.coordinator import CoordinationReported
from quaestor_actors.actors.messages.hosts import ForwardedRequest, HostsChanged, HostsReply, HostsRequest
from quaestor_actors.actors.messages.keeper import EtcdWaitReported, RestartEtcd
from quaestor_actors.actors.messages.launcher import (
    AgentScaled,
    ChangeJudged,
    ClusterEnding,
    Ping,
    Pong,
    ReloadRequested,
    ReloadSpec,
    ShowConfiguration,
    SpecReloaded,
    StartRoot,
    TreeChanged,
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
from quaestor_actors.actors.messages.prober import ProberAvailable
from quaestor_actors.actors.messages.records import EventsRequest, OutputRequest
from quaestor_actors.actors.messages.registry import (
    STATIC_OWNER,
    AnnounceRegistrations,
    FollowRegistry,
    ListRegistrations,
    RegistryReported,
)
from quaestor_actors.actors.messages.status import FollowTree, StatusReply, StatusRequest
from quaestor_actors.actors.messages.supervision import (
    ActorReady,
    ActorStopped,
    CarriedAddress,
    PortReported,
    SetLogLevel,
    StopActor,
)
from quaestor_actors.actors.messages.view import ConfigurationView, RegistryView, TreeView
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.counter_file import remove_counter_files
from quaestor_actors.adapters.records.term_file import TermFile
from quaestor_actors.core.agent.state import ReplaceAll
from quaestor_actors.core.changes import plan, scaling
from quaestor_actors.core.changes.planning import plan_change
from quaestor_actors.core.changes.verdict import ConfigurationChange, edit_previous_spec
from quaestor_actors.core.diagnosis.certificates import list_certificates
from quaestor_actors.core.etcd.agent import ETCD_MEMBER, find_managed_etcd
from quaestor_actors.core.etcd.space import derive_space_rules
from quaestor_actors.core.hosts import selector
from quaestor_actors.core.hosts.membership import ROOT_CAPABILITY
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import LOAD_BALANCER, ClusterSpec, Condition
from quaestor_actors.core.states import (
    AgentPhase,
    ClusterPhase,
    MemberState,
)
from quaestor_actors.core.tree import cluster_agents, silence
from quaestor_actors.core.tree.cluster_agents import AgentReport, ClusterAgents
from quaestor_actors.core.wire_message import fill_missing_fields
from quaestor_actors.daemon.root import offer_inquiries
from quaestor_actors.daemon.root import view as root_view
from quaestor_actors.daemon.root.changes import ChangeRunner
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
    format_supervisor_name,
)
from quaestor_actors.daemon.root.events import RootEventRecorder
from quaestor_actors.daemon.root.floating_agents import FloatingAgents
from quaestor_actors.daemon.root.offer_inquiries import OfferInquiries
from quaestor_actors.daemon.root.pending_commands import PendingCommands
from quaestor_actors.daemon.root.running_members import describe_members
from quaestor_actors.daemon.root.updates import UpdateSender
from quaestor_actors.daemon.root.user_actors import UserActorManager
from quaestor_actors.daemon.root.view import RootView

LAUNCHER = "launcher"


def _build_reload_request(request: ReloadRequest) -> ReloadRequested:
    """Build the launcher's message from a request, which lacks some fields if an earlier version sent it."""
    fill_missing_fields(request)
    return ReloadRequested(step=request.step, by=request.by, entry=request.entry, canary=request.canary)


class RootSupervisor(ProcessActor):
    """Supervises the registry, the balancers, the agents' supervisors and the other actors of the tree."""

    _plans: ChildPlans
    _children: ChildActors
    _cluster: ClusterAgents
    _events: RootEventRecorder
    _launcher: UpdateSender
    _directory: Path
    """The cluster's runtime directory."""
    _floating_agents: FloatingAgents
    _view: RootView
    _user_actors: UserActorManager
    _offer_inquiries: OfferInquiries

    def __init__(self) -> None:
        """Create the root without children; StartRoot brings the specification."""
        super().__init__()
        self._registry_epoch = 0
        self._reloads_received = 0
        """The number of `ReloadSpec` messages received."""
        self._known_to_registry: set[str] = set()
        """The agents that may have sent registrations to the registry."""
        self._pending_commands = PendingCommands()
        self._followers: dict[str, UpdateSender] = {}
        """The children that follow the tree, by name."""
        self._status_requests: list[tuple[str, ActorAddress]] = []
        """The status requests that wait until the supervisors' carrier has answered, or is late."""
        self._has_changed = False
        """Whether something has changed that the launcher, the coordinator or the registry may have to know."""

    def receive(self, message: Any, sender: ActorAddress) -> None:  # noqa: C901, PLR0912 - a table
        """Handle messages of the launcher, of operators and of children."""
        match message:
            case StartRoot():
                self._start_root(message, sender)
            case Ping():
                self.send(sender, Pong())
            case StatusRequest():
                self._queue_status_request(message, sender)
            case FollowTree():
                self._add_follower(message.name, sender)
            case PlanRequest():
                fill_missing_fields(message.spec)
                self.send(sender, PlanReply(request_id=message.request_id, plan=self._plan_change(message.spec)))
            case CommandRequest():
                self.send(sender, self._dispatch_command(message))
            case ReloadRequest():
                self._launcher.send(_build_reload_request(message))
                self.send(sender, ReloadReply(request_id=message.request_id))
            case ConfigurationRequest():
                self._change_configuration(message, sender)
            case ConfigurationAnswered():
                self.send(message.reply_to, message.reply)
            case EndRequest():
                self.send(sender, self._stop_cluster(message))
            case ScaleRequest():
                self.send(sender, self._scale_agent(message))
            case ReloadSpec():
                self._reload(message)
            case ShowConfiguration():
                self._publish_configuration(message.view)
            case AgentChanged():
                self._on_agent_changed(message)
            case BalancerChanged():
                self._on_balancer_changed(message)
            case RegistryReported():
                self._on_registry_reported(message.view)
            case PortReported():
                self._on_port_reported(message)
            case RegistryRequest() | LoadsRequest() | XdsClientsRequest():
                self._forward_request(message, sender)
            case HostsRequest() | EventsRequest() | OutputRequest():
                self._forward_to_hosts_actor(message, sender)
            case ObservationRequest() | UsageRequest():
                self._forward_to_observer(message, sender)
            case HostsChanged():
                self._notify_followers(TreeChanged(hosts=message.hosts))
            case StopActor():
                self._stop_children("as commanded", force=message.force)
            case _ if not self._delegate_message(message, sender):
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Check the deadlines of the children, or send updates that the launcher was too busy for."""
        if key == LAUNCHER:
            self._launcher.wake()
        elif key == root_view.WAKE_KEY:
            self._mark_changed()
        elif key == offer_inquiries.WAKE_KEY:
            self._offer_inquiries.wake()
        elif key == event_ring.WAKE_KEY:
            self._events.retry_pending_writes()
        elif (follower := self._followers.get(key)) is not None:
            follower.wake()
        else:
            self._children.wake()

    def on_log_level(self, message: SetLogLevel) -> None:
        """Pass the log level on to all children."""
        self._children.broadcast(message)

    def _delegate_message(self, message: Any, sender: ActorAddress) -> bool:
        """Pass a message to the part of the root that handles it; return whether there is one."""
        if isinstance(message, CoordinationReported):
            # A change may be waiting for floating members to be placed.
            self._mark_changed()
        return (
            self._children.handle(message, sender)
            or self._offer_inquiries.handle(message, sender)
            or self._floating_agents.handle(message)
            or self._user_actors.handle(message, sender)
            or self._handle_keeper_message(message)
        )

    @property
    def _spec(self) -> ClusterSpec:
        return self._plans.spec

    @property
    def _changes(self) -> ChangeRunner:
        return self._plans.changes

    def _start_root(self, message: StartRoot, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._launcher = UpdateSender(self, sender, key=LAUNCHER)
        self._directory = message.state_directory.parent
        self._events = RootEventRecorder(self, cluster=message.spec.name, log_directory=message.log_directory)
        if message.identity.incarnation == 1:
            remove_counter_files(message.state_directory)
        restarted = f"every actor was started again (tree number {message.identity.incarnation})"
        self._events.record_cluster_phase(
            ClusterPhase.RUNNING.value, "launched" if message.identity.incarnation == 1 else restarted
        )
        self._plans = ChildPlans(message, lambda name: self._cluster.agents[name].may_start)
        self._cluster = cluster_agents.create_cluster_agents(self._spec)
        self._floating_agents = FloatingAgents(self, self._plans, TermFile(message.state_directory), self._events)
        self._children = ChildActors(
            self,
            self._plans.build_all_plans(),
            previous=self._plans.plan_removed_agents(),
            on_ready=self._on_child_ready,
            on_change=self._mark_changed,
            on_stopped=self._on_all_stopped,
        )
        self._view = RootView(self, self._plans, self._children, self._events)
        self._view.configuration = message.configuration
        self._mark_changed()
        self._user_actors = UserActorManager(self, self._plans, self._children)
        self._offer_inquiries = OfferInquiries(self, self._plans, self._children, self._view.members)
        self._floating_agents.set_children(self._children)
        self._children.start()
        if message.spec.has_other_hosts:
            self.updateCapability(ROOT_CAPABILITY, self.myAddress)
        self.send(sender, ActorReady(identity=self.identity, pid=os.getpid()))

    # Dependencies between agents

    def _apply_cluster_event(self, event: cluster_agents.Event) -> None:
        self._cluster, effects = cluster_agents.decide(self._cluster, event, self.env.clock())
        for effect in effects:
            match effect:
                case cluster_agents.AllowAgentStart():
                    self._send_to_agent(effect.agent, OpenAgent())
                case cluster_agents.RestartAgent():
                    self.log.warning("%s: %s", effect.agent, effect.reason)
                    if not self._user_actors.restart_actor(effect.agent, effect.reason):
                        self._send_to_agent(effect.agent, ReplaceAll(reason=effect.reason))
                case cluster_agents.StopWholeCluster():
                    self.log.warning("the cluster stops: %s", effect.reason)
                    self._launcher.send(ClusterEnding(reason=effect.reason, has_failed=effect.is_failure))
                    self._stop_children(effect.reason, force=False, failed=effect.is_failure)
                case _:
                    assert_never(effect)

    def _stop_cluster(self, request: EndRequest) -> EndReply:
        """Stop everything as an operator asks for it. A second request alone changes nothing."""
        if self._children.state.is_stopping and not request.with_members and not request.force:
            return EndReply(request_id=request.request_id)
        how = "killing members at once" if request.force else "stopping"
        reason = f"asked by `quaestor down`: {how}{', with all members' if request.with_members else ''}"
        self._launcher.send(
            ClusterEnding(reason=reason, has_failed=False, with_members=request.with_members, force=request.force)
        )
        if request.with_members:
            wanted, change = self._changes.desired_spec, self._changes.change
            self._apply_spec(
                plan.with_all_members_killed(wanted), edit_previous_spec(change, plan.with_all_members_killed)
            )
        self._stop_children(reason, force=request.force)
        return EndReply(request_id=request.request_id)

    def _stop_children(self, reason: str, *, force: bool, failed: bool = False) -> None:
        self._events.record_cluster_phase(ClusterPhase.STOPPING.value, reason)
        for follower in self._followers.values():
            follower.send(ClusterEnding(reason=reason, has_failed=failed))
        self._floating_agents.leave_cluster()
        self._children.stop(force=force, with_leftovers=self._plans.find_supervisors_with_leftovers())

    def _send_to_agent(self, agent_type: str, message: Any) -> None:
        # A supervisor that is being created gets the same information in its first message.
        if (address := self._children.find_address(format_supervisor_name(agent_type))) is not None:
            self.send(address, message)

    def _on_agent_changed(self, message: AgentChanged) -> None:
        child = self._children.state.children.get(message.agent)
        if child is None or child.incarnation != message.incarnation:
            return
        self._children.record_sign_of_life(child.carrier)
        self._pending_commands.acknowledge(message.agent, message.last_command)
        self._floating_agents.on_agent_report(message)
        self._notify_followers(self._view.apply_agent_report(message))
        self._apply_cluster_event(
            cluster_agents.AgentReported(agent=message.agent.removeprefix("agent/"), report=message.report)
        )
        self._mark_changed()

    def _advance_change(self) -> None:
        """Begin the next steps of a change, and tell the launcher how it has ended, as soon as it has."""
        if self._children.state.is_stopping:
            return
        if self._changes.forget_finished_runs(self._cluster, self._view.members):
            self._apply_spec(self._changes.desired_spec, self._changes.change)
        unplaced = () if self._changes.progress is None else self._floating_agents.find_unplaced_agents()
        names, verdict = self._changes.advance(self._cluster, self._plans.agents.values(), unplaced)
        for name in names | self._update_hold_reasons():
            if format_supervisor_name(name) in self._plans.agents:
                self._send_plan(self._plans.build_agent_plan(format_supervisor_name(name)))
        if verdict is not None:
            self._launcher.send(ChangeJudged(verdict=verdict))
        current_view, progress = self._view.configuration, self._changes.progress
        if (
            current_view is not None
            and progress is not None
            and progress.change.number == current_view.number
            and progress.step_description != current_view.step
        ):
            self._publish_configuration(current_view)

    def _update_hold_reasons(self) -> set[str]:
        supervisors = chain(self._children.state.children, self._plans.agents)
        return self._changes.update_hold_reasons(self._cluster, (name.removeprefix("agent/") for name in supervisors))

    def _on_balancer_changed(self, message: BalancerChanged) -> None:
        self._view.balancer_address = message.address
        self._events.record_location_changes(message.locations)
        self._notify_followers(TreeChanged(locations=message.locations))
        reached = frozenset({Condition.STARTED, Condition.SERVING})
        report = AgentReport(phase=AgentPhase.RUNNING, met_conditions=reached)
        self._apply_cluster_event(cluster_agents.AgentReported(agent=LOAD_BALANCER, report=report))

    def _on_registry_reported(self, found: RegistryView) -> None:
        before, self._view.registry = self._view.registry, found
        # The numbers change all the time.
        if before is None or _summarize_registry(before) != _summarize_registry(found):
            self._events.record_registry_state(before, found)
            self._notify_followers(TreeChanged(registry=found))

    def _on_port_reported(self, message: PortReported) -> None:
        if message.error:
            self._events.record_listen_error(message.name, message.error)
        self._notify_followers(TreeChanged(announcements=(message.error or f"{message.name} on {message.address}",)))

    def _forward_request(
        self, request: RegistryRequest | LoadsRequest | XdsClientsRequest, sender: ActorAddress
    ) -> None:
        if isinstance(request, LoadsRequest):
            self._request_loads(request, sender)
        elif isinstance(request, XdsClientsRequest):
            self._request_xds_clients(request, sender)
        elif (registry := self._children.find_address(REGISTRY)) is not None:
            self.send(registry, ListRegistrations(request_id=request.request_id, reply_to=sender))

    def _list_balancers(self) -> list[ActorAddress]:
        """Return the addresses of the balancer frontends that run."""
        return [address for name in self._plans.balancers if (address := self._children.find_address(name)) is not None]

    def _request_xds_clients(self, request: XdsClientsRequest, sender: ActorAddress) -> None:
        request_id = request.request_id
        if running := self._list_balancers():
            first, *others = running
            ask = ListXdsClients(
                request_id=request_id, reply_to=sender, about=request.about, remaining_frontends=tuple(others)
            )
            self.send(first, ask)
        else:
            self.send(sender, XdsClientsReply(request_id=request_id, clients=()))

    def _request_loads(self, request: LoadsRequest, sender: ActorAddress) -> None:
        # A balancer may know thousands of locations on other machines: ask only for those of this host.
        own = (join_address(each.host, each.port) for each in self._view.members.values() if each.port)
        request_id, addresses = request.request_id, request.addresses or tuple(own)
        # With a shared store, the clients of this host's members may report to the balancer of any host.
        hosts = (
            self._children.find_address(HOSTS) if self._spec.stores and addresses and not request.addresses else None
        )
        if hosts is not None:
            self.send(hosts, ForwardedRequest(request=replace(request, addresses=addresses), reply_to=sender))
        elif running := self._list_balancers():
            # All frontends know the same.
            self.send(running[0], ListLoads(request_id=request_id, reply_to=sender, addresses=frozenset(addresses)))
        else:
            self.send(sender, LoadsReply(request_id=request_id, loads=(), is_complete=not self._plans.balancers))

    def _forward_to_hosts_actor(
        self, request: HostsRequest | EventsRequest | OutputRequest, sender: ActorAddress
    ) -> None:
        if (hosts := self._children.find_address(HOSTS)) is not None:
            self.send(hosts, ForwardedRequest(request=request, reply_to=sender))
        elif isinstance(request, HostsRequest):
            self.send(sender, HostsReply(request_id=request.request_id))

    def _forward_to_observer(self, request: ObservationRequest | UsageRequest, sender: ActorAddress) -> None:
        if (api := self._children.find_address(API)) is not None:
            self.send(api, ForwardedRequest(request=request, reply_to=sender))
        elif isinstance(request, UsageRequest):
            refusal = f"{self._spec.host} keeps no last hour, because its API does not run"
            self.send(sender, UsageReply(request_id=request.request_id, refusal=refusal))
        else:
            self.send(sender, ObservationReply(request_id=request.request_id))

    # Changes while running

    def _change_configuration(self, request: ConfigurationRequest, sender: ActorAddress) -> None:
        if runtime_directory.find_launcher_pid(self._directory) is not None:
            self._launcher.send(ConfigurationWanted(request=request, reply_to=sender))
            return
        refusal = "its launcher was killed, and reads nothing; start the cluster there again"
        self.send(sender, ConfigurationReply(request_id=request.request_id, refusal=refusal))

    def _plan_change(self, spec: ClusterSpec) -> plan.ChangePlan:
        done = {name for name, agent in self._cluster.agents.items() if agent.report.phase is AgentPhase.DONE}
        members = describe_members(self._view.members.values(), done, spec, self.env.ports)
        return plan_change(self._changes.desired_spec, self._changes.change, spec, members).plan

    def _reload(self, message: ReloadSpec) -> None:
        self._reloads_received += 1
        if not message.is_same_spec:
            self._view.reloads += 1
            found = message.plan or plan.build_plan(self._spec, message.spec)
            self._events.record_reload(found)
            self._launcher.send(SpecReloaded(plan=found))
            if found.refusal is not None:
                return
        self._apply_spec(message.spec, message.change)

    def _scale_agent(self, request: ScaleRequest) -> ScaleReply:
        agent, count = request.agent, request.count
        before, after = self._changes.desired_spec, scaling.scale_agent(self._changes.desired_spec, agent, count)
        if isinstance(after, scaling.Unscalable):
            if after.is_unknown and agent in self._changes.last_good_agents:
                after = scaling.Unscalable(reason=f"the configuration on trial removes {agent}; abort it first")
            return ScaleReply(request_id=request.request_id, plan=plan.ChangePlan(), refused=after)
        if reason := self._changes.explain_no_scaling(agent, count):
            refused = scaling.Unscalable(reason=f"until the change is in force, {reason}")
            return ScaleReply(request_id=request.request_id, plan=plan.ChangePlan(), refused=refused)
        # During a change both configurations have the number, so added members start with the last good one.
        change = edit_previous_spec(
            self._changes.change, lambda previous: scaling.scale_if_possible(previous, agent, count)
        )
        old, new = (None if each is None else each.previous_spec for each in (self._changes.change, change))
        found = (
            plan.build_plan(before, after) if old is None or new is None or old == new else plan.build_plan(old, new)
        )
        if found.actions:
            self._events.record_scaling(agent, found, by=request.by)
            self._launcher.send(
                AgentScaled(
                    before=before,
                    after=after,
                    plan=found,
                    agent=agent,
                    count=count,
                    reloads_received=self._reloads_received,
                    by=request.by,
                )
            )
            self._apply_spec(after, change, by=request.by)
        return ScaleReply(request_id=request.request_id, plan=found)

    def _apply_spec(self, wanted: ClusterSpec, change: ConfigurationChange | None, *, by: str = "") -> None:
        before = self._spec
        kept, balancers = set(self._plans.agents), set(self._plans.balancers)
        actors_before = self._plans.user_actors
        tls_before = self._plans.collect_service_tls()
        plans_before = {name: self._plans.build_agent_plan(name) for name in kept}
        self._changes.set_desired_spec(wanted, change, self._cluster)
        spec = self._changes.running_spec
        self._plans.spec = self._floating_agents.apply_grant(spec)
        self._apply_cluster_event(cluster_agents.ClusterReconfigured(spec=spec))
        self._update_hold_reasons()
        self._mark_changed()
        self._view.remove_agents(kept - set(self._plans.agents))
        self._pending_commands.retain_supervisors(set(self._plans.agents))
        self._children.reconfigure(self._plans.build_all_plans())
        self._configure_agents(plans_before, by=by)
        self._user_actors.replace_changed_actors(actors_before)
        if before.balancer is not None and spec.balancer not in {None, before.balancer}:
            for name in balancers & set(self._plans.balancers):
                self._children.replace(name, "its configuration changed")
        self._reconfigure_registry(before, spec, has_new_tls=tls_before != self._plans.collect_service_tls())
        has_new_certificates = list_certificates(before) != list_certificates(spec)
        if None not in {before.metrics, spec.metrics} and (before.metrics != spec.metrics or has_new_certificates):
            self._children.replace(METRICS, "its configuration changed")
        if before.api is not None and spec.api not in {None, before.api}:
            self._children.replace(API, "its configuration changed")
        if before.notify and spec.notify and (before.notify != spec.notify or has_new_certificates):
            self._children.replace(NOTIFIER, "its configuration changed")
        etcd_before, etcd = find_managed_etcd(before), find_managed_etcd(spec)
        if None not in {etcd_before, etcd} and (etcd_before, before.stores) != (etcd, spec.stores):
            self._children.replace(KEEPER, "its configuration changed")
        self._floating_agents.on_spec_changed(before)
        if before.log_level != spec.log_level:
            self.send(self.myAddress, SetLogLevel(level=spec.log_level))

    def _configure_agents(self, before: Mapping[str, AgentPlan], *, by: str = "") -> None:
        """Send each agent its plan if that has changed."""
        for name in before.keys() & self._plans.agents.keys():
            after = self._plans.build_agent_plan(name)
            if after != before[name]:
                self._send_plan(after, by=by)

    def _send_plan(self, agent_plan: AgentPlan, *, by: str = "") -> None:
        self._send_to_agent(agent_plan.spec.agent_type, ConfigureAgent(plan=agent_plan, by=by))
        self._floating_agents.send_job_record(agent_plan.spec.agent_type)

    def _reconfigure_registry(self, before: ClusterSpec, spec: ClusterSpec, *, has_new_tls: bool) -> None:
        has_new_services = before.static_agents != spec.static_agents
        registry = self._children.find_address(REGISTRY)
        has_new_rules = derive_space_rules(before) != derive_space_rules(spec)
        if before.stores != spec.stores or (spec.stores and (has_new_services or has_new_tls or has_new_rules)):
            self._children.replace(REGISTRY, "its configuration changed")
        elif registry is not None and has_new_services:
            static = self._plans.list_static_registrations()
            self.send(registry, AnnounceRegistrations(owner=STATIC_OWNER, epoch=0, registrations=static))

    def _handle_keeper_message(self, message: Any) -> bool:
        """Handle a message of etcd's keeper, and return whether it is one."""
        if isinstance(message, EtcdWaitReported):
            self._notify_followers(self._view.set_etcd_wait_reason(message.reason))
        elif isinstance(message, RestartEtcd):
            # An etcd that does not run does the same at its next start, and one that an operator has stopped stays so.
            member = self._view.members.get(ETCD_MEMBER)
            if member is not None and member.pid is not None and member.state != MemberState.STOPPING:
                by = f"the keeper, as {message.reason}"
                self._dispatch_command(
                    CommandRequest(request_id="", command=MemberCommand.RESTART, selectors=(ETCD_MEMBER,), by=by)
                )
        return isinstance(message, EtcdWaitReported | RestartEtcd)

    def _dispatch_command(self, request: CommandRequest) -> CommandReply:
        chosen = selector.select_members(request.selectors, self._view.members)
        for name, agent in self._plans.agents.items():
            members = tuple(m for m in chosen.members if MemberName.parse(m).agent == agent.agent_type)
            if (
                not members
                or chosen.unknown_selectors
                or (request.command is MemberCommand.RUN_NOW and agent.job is None)
            ):
                continue
            record = dict(request.records).get(agent.agent_type, "")
            command = CommandMembers(command=request.command, members=members, by=request.by, record=record)
            command = self._pending_commands.add(name, command, self._view.members)
            # If the agent's supervisor ends before it has carried out the command, its successor gets it.
            if (address := self._children.find_address(name)) is not None:
                self.send(address, command)
        return CommandReply(request_id=request.request_id, members=chosen.members, unknown=chosen.unknown_selectors)

    # Children that have just started

    def _on_child_ready(self, name: str, address: ActorAddress | CarriedAddress) -> None:
        if name == COORDINATOR:
            self._floating_agents.on_coordinator_ready(address, self._view.members)
            return
        self._connect_prober(name, address)
        self._send_missed_changes(name, address)
        if (registry := self._children.find_address(REGISTRY)) is not None:
            self._connect_registry(registry, name, address)

    def _connect_prober(self, name: str, address: ActorAddress | CarriedAddress) -> None:
        """Connect the prober with an agent that has just started, or a new prober with all of them."""
        if name == PROBER:
            agents = [found for agent in self._plans.agents if (found := self._children.find_address(agent))]
        else:
            agents = [address] if name in self._plans.agents else []
        if (prober := self._children.find_address(PROBER)) is not None:
            message = ProberAvailable(prober=prober, incarnation=self._children.state.children[PROBER].incarnation)
            for agent_address in agents:
                self.send(agent_address, message)

    def _connect_registry(
        self, registry: ActorAddress | CarriedAddress, name: str, address: ActorAddress | CarriedAddress
    ) -> None:
        """Connect the registry with an agent or balancer that has just started, or a new registry with all of them."""
        if name == REGISTRY:
            agents = [found for agent in self._plans.agents if (found := self._children.find_address(agent))]
            followers = [
                found for balancer in self._plans.balancers if (found := self._children.find_address(balancer))
            ]
        else:
            agents = [address] if name in self._plans.agents else []
            followers = [address] if name in self._plans.balancers else []
        self._known_to_registry.update(self._plans.agents if name == REGISTRY else {name} & self._plans.agents.keys())
        for agent_address in agents:
            self._registry_epoch += 1
            self.send(agent_address, RegistryAvailable(registry=registry, epoch=self._registry_epoch))
        for follower in followers:
            self.send(registry, FollowRegistry(follower=follower))

    def _send_missed_changes(self, name: str, address: ActorAddress | CarriedAddress) -> None:
        """Send an agent the changes that came while its supervisor was being created."""
        agent = self._plans.agents.get(name)
        if agent is None:
            return
        if (current := self._plans.build_agent_plan(name)) != self._plans.initial_plans[name]:
            self.send(address, ConfigureAgent(plan=current))
        if self._cluster.agents[agent.agent_type].may_start:
            self.send(address, OpenAgent())
        self._floating_agents.send_job_record(agent.agent_type)
        for command in self._pending_commands.list_commands_to_resend(name, self._view.members):
            self.send(address, command)

    # Updates for the launcher and for operators

    def _mark_changed(self) -> None:
        self._has_changed = True

    def on_messages_handled(self) -> None:
        """Publish the changes of all messages that came together: hundreds of agents report at the same time."""
        while self._has_changed:
            self._has_changed = False
            self._publish_changes()
        if self._status_requests and not self._view.awaits_answer:
            requests, self._status_requests, tree = self._status_requests, [], self._build_tree_view()
            for request_id, sender in requests:
                self.send(sender, StatusReply(request_id=request_id, tree=tree))

    def _queue_status_request(self, request: StatusRequest, sender: ActorAddress) -> None:
        """Make sure that the supervisors and the prober still work before their reports are passed on."""
        self._status_requests.append((request.request_id, sender))
        for name in (AGENTS, PROBER):
            child = self._children.state.children.get(name)
            if child is not None and silence.is_ping_due(child, self.env.clock()):
                self._children.check_liveness(name)

    def on_crash(self, _reason: str) -> None:
        """Publish the last changes: they may be the cause."""
        self.on_messages_handled()

    def _publish_changes(self) -> None:
        # The next incarnation of a child asks again.
        self._followers = {name: each for name, each in self._followers.items() if self._children.find_address(name)}
        self._deregister_previous_agents()
        self._advance_change()
        for report in self._user_actors.build_agent_reports(self._cluster):
            self._apply_cluster_event(report)
        self._notify_followers(self._view.remove_members_without_agent())
        self._notify_followers(self._view.detect_silent_actors())
        self._floating_agents.notify_coordinator(self._view.members)
        self._notify_followers(self._view.collect_changes(self._cluster))

    def _add_follower(self, name: str, address: ActorAddress) -> None:
        self._followers[name] = UpdateSender(self, address, key=name)
        self.send(address, StatusReply(request_id="", tree=self._build_tree_view()))

    def _publish_configuration(self, found: ConfigurationView) -> None:
        progress = self._changes.progress
        found = replace(
            found, step="" if progress is None or progress.change.number != found.number else progress.step_description
        )
        self._events.record_configuration_result(self._view.configuration, found)
        self._view.configuration = found
        self._notify_followers(TreeChanged(configuration=found))

    def _notify_followers(self, change: TreeChanged | None) -> None:
        if change is not None:
            for updates in (self._launcher, *self._followers.values()):
                updates.notify(change)

    def _build_tree_view(self) -> TreeView:
        return self._view.build_tree_view(self._cluster, self._floating_agents.view)

    def _deregister_previous_agents(self) -> None:
        """Deregister agents that are gone: their last supervisor may have ended without doing so."""
        registry = self._children.find_address(REGISTRY)
        for name in self._known_to_registry - self._children.state.children.keys():
            self._known_to_registry.discard(name)
            if registry is not None:
                self._registry_epoch += 1
                owner = name.removeprefix("agent/")
                self.send(registry, AnnounceRegistrations(owner=owner, epoch=self._registry_epoch, registrations=()))

    def _on_all_stopped(self) -> None:
        self._events.record_cluster_phase("stopped", "every actor has stopped")
        self._launcher.send(ActorStopped(identity=self.identity))
        self.end()


def _summarize_registry(registry: RegistryView) -> tuple[str, bool, str]:
    """Return the part of a registry's view whose changes the launcher and the notifier need."""
    return registry.state, registry.size_bytes is None, registry.space_warning
