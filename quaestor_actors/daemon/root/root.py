"""The root actor, which supervises everything that a cluster runs on one host, and answers operators.

The launcher creates it, and replaces it if it ends or hangs. The members keep running meanwhile.

1. `_start` has `children` create the actors that `plans` derives from the configuration. From then on `children`
   restarts each that ends, as `core/tree/child_actors.py` decides.
2. `_introduce` gives each new incarnation the addresses of the others, and what it has missed. So one actor can be
   restarted alone.
3. `receive` hands each message to the part that owns its subject. The parts share a `RootContext`.
4. The root restarts no member: the agent's supervisor does. Its report arrives in `_on_agent_changed`, and goes into
   the status and to `agent_order`, which starts the agents that have waited for this one.
5. `on_messages_handled` takes the next steps and publishes the status, once for a whole batch of messages.
6. `agent_order.stop_cluster` stops the children in their order, and `_on_all_stopped` ends the root.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from itertools import count

from thespian.actors import ActorAddress

from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import AgentChanged, ConfigureAgent, RegistryAvailable
from quaestor_actors.actors.messages.balancer import BalancerChanged
from quaestor_actors.actors.messages.calls import EndedCallsRequest, LiveCallsRequest
from quaestor_actors.actors.messages.configuration import ConfigurationRequest, DeployClaim, RecordDeployRequest
from quaestor_actors.actors.messages.hosts import (
    ConfigureHosts,
    ForwardedReply,
    ForwardedRequest,
    HostsChanged,
    HostsRequest,
    LauncherRequest,
    MaintenanceReply,
)
from quaestor_actors.actors.messages.launcher import (
    ApplyClusterSpec,
    ApplySpecDifference,
    ClusterEnding,
    MessageAssembler,
    MessagePart,
    Ping,
    Pong,
    StartRoot,
    TreeChanged,
    UpdateConfigurationView,
)
from quaestor_actors.actors.messages.loads import LoadsRequest
from quaestor_actors.actors.messages.maintenance import DrainRequest, RunningCallsRequest, SilenceRequest
from quaestor_actors.actors.messages.observer import ObservationRequest, UsageRequest
from quaestor_actors.actors.messages.offers import (
    AskBalancers,
    AskPools,
    CheckAgentOffersRequest,
    OffersReply,
    OffersRequest,
)
from quaestor_actors.actors.messages.operator import (
    CommandRequest,
    EndReply,
    EndRequest,
    MemberSettingsRequest,
    PlanRequest,
    RegistryRequest,
    ReloadRequest,
    ScaleRequest,
    SignalReply,
    SignalRequest,
    XdsClientsRequest,
)
from quaestor_actors.actors.messages.optional_actors import (
    CoordinationReported,
    EtcdUnavailabilityReported,
    RestartEtcd,
)
from quaestor_actors.actors.messages.prober import ProberAvailable
from quaestor_actors.actors.messages.records import EventsRequest, OutputRequest
from quaestor_actors.actors.messages.registry import AnnounceRegistrations, RegistryStatusReported, SubscribeToRegistry
from quaestor_actors.actors.messages.status import StatusRequest
from quaestor_actors.actors.messages.supervision import ActorStopped, ListenStatusReported, SetLogLevel, StopActor
from quaestor_actors.actors.messages.user_actor import FindActor, FindActorOnThisHost
from quaestor_actors.adapters.records.counter_file import remove_counter_files
from quaestor_actors.core.hosts.capabilities import ROOT_ADDRESS_CAPABILITY
from quaestor_actors.core.hosts.grants import FloatingMemberGrant, JobHistoriesReadFromEtcd, OneOffRunAnswersReceived
from quaestor_actors.core.states import ClusterPhase
from quaestor_actors.core.tree.cluster_agents import AgentReported, create_cluster_agents
from quaestor_actors.daemon.root import agent_order, requests
from quaestor_actors.daemon.root.child_plans import (
    API,
    COORDINATOR,
    HOSTS,
    NOTIFIER,
    PROBER,
    REGISTRY,
    ChildPlans,
    parse_supervisor_name,
)
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.events import RootEvents
from quaestor_actors.daemon.root.feed import Feed, LauncherLink
from quaestor_actors.daemon.root.host_drain import HostDrain
from quaestor_actors.daemon.root.inquiries import OfferInquiries, SignalInquiries
from quaestor_actors.daemon.root.member_commands import MemberCommands
from quaestor_actors.daemon.root.reconfigurer import Reconfigurer
from quaestor_actors.daemon.root.releases import Releases
from quaestor_actors.daemon.root.silences import Silences
from quaestor_actors.daemon.root.status import Status
from quaestor_actors.daemon.root.views import MemberViews


class RootSupervisor(RootContext):
    def __init__(self) -> None:
        super().__init__()
        self._has_started = False
        self._assembler = MessageAssembler()
        self._connections = count(1)
        """Numbers the introductions to the registry, so that it can ignore the messages of a replaced supervisor."""
        self._removed_agents: list[str] = []
        """Those of which the registry has not been told yet. A starting one may await them."""

    def _start(self, start: StartRoot, launcher: ActorAddress) -> None:
        self.begin(start.identity, launcher)
        self.start, self.members, self.launcher = start, MemberViews(), LauncherLink(self)
        self.events = RootEvents(self, cluster=start.spec.name, log_directory=start.log_directory)
        if start.identity.incarnation == 1:
            remove_counter_files(start.state_directory)
        self.events.record_start(start.identity.incarnation)
        self.plans = ChildPlans(start, get_dependencies=self.get_dependencies)
        self.changes = self.plans.changes
        self.children = ChildActors(
            self,
            on_ready=self._introduce,
            on_change=self.note_change,
            on_removed=self._forget,
            on_all_stopped=self._on_all_stopped,
            awaits_callers=self._awaits_callers,
        )
        self.plans.set_spec(self.apply_grant(self.plans.spec))
        self.cluster = create_cluster_agents(self.changes.running_spec)

        self._status = Status(self)
        self._feed = Feed(self, self.children, self._status.build_tree)
        self._commands = MemberCommands(self)
        self._offers, self._signals = OfferInquiries(self), SignalInquiries(self)
        self._releases = Releases(self)
        self._reconfigurer = Reconfigurer(self, self._status, self._releases, self._commands)
        self._drain = HostDrain(self)
        self._silences = Silences(self, self._status)
        self._has_started = True

        plans, _ = self.plans.take_changed_children()
        self.children.start(plans, removed=self.plans.plan_removed_supervisors())
        if start.spec.has_other_hosts:
            self.updateCapability(ROOT_ADDRESS_CAPABILITY, self.myAddress)
        self.report_ready()

    def receive(self, message: object, sender: ActorAddress) -> None:  # noqa: C901, PLR0912, PLR0915 - a table
        match message:
            # From the launcher
            case MessagePart():
                if (whole := self._assembler.add_part(message)) is not None:
                    self.receive(whole, sender)
            case StartRoot():
                self._start(message, sender)
            case Ping():
                self.send(sender, Pong())
            case ApplyClusterSpec():
                self._reconfigurer.reload(message)
            case ApplySpecDifference():
                self._reconfigurer.reload_difference(message)
            case UpdateConfigurationView():
                self._reconfigurer.publish(message.view)
            case ForwardedReply():
                self.send(message.reply_to, message.reply)
            case StopActor():
                agent_order.stop_cluster(self, "as commanded", force=message.force)

            # From operators
            case StatusRequest():
                self._feed.add(message, sender)
            case PlanRequest():
                self.send(sender, self._reconfigurer.plan(message))
            case EndRequest():
                self._stop_on_request(message)
                self.send(sender, EndReply(request_id=message.request_id))
            case CommandRequest():
                self.send(sender, self._commands.handle(message))
            case SignalRequest():
                self._signals.ask(message, sender)
            case MemberSettingsRequest():
                self.send(sender, requests.find_member_settings(self, message))
            case ReloadRequest() | ConfigurationRequest() | ScaleRequest() | LauncherRequest():
                requests.forward_to_launcher(self, message, sender)
            case RecordDeployRequest() if self.floating:
                self.floating.set_release(replace(self.plans.release, deploy=message.deploy))
                self.send(sender, MaintenanceReply(request_id=message.request_id))
            case DeployClaim():
                self._releases.on_claim(message)
                self.send(sender, MaintenanceReply(request_id=message.request_id))
            case DrainRequest():
                self.note_change()
                self.send(sender, self._drain.handle(message))
            case RunningCallsRequest():
                self._drain.count_running_calls(message, sender)
            case SilenceRequest():
                self.send(sender, self._silences.handle(message))
            case RegistryRequest():
                self.children.send(REGISTRY, ForwardedRequest(request=message, reply_to=sender))
            case LoadsRequest():
                requests.ask_for_loads(self, message, sender)
            case XdsClientsRequest():
                requests.ask_for_xds_clients(self, message, sender)
            case LiveCallsRequest():
                requests.ask_for_live_calls(self, message, sender)
            case HostsRequest() | EventsRequest() | OutputRequest() | EndedCallsRequest():
                requests.forward_to_hosts(self, message, sender)
            case ObservationRequest() | UsageRequest():
                requests.forward_to_observer(self, message, sender)

            # From children
            case AgentChanged():
                self._on_agent_changed(message)
            case BalancerChanged():
                self._status.on_balancer(message)
                agent_order.on_balancer_serving(self)
            case RegistryStatusReported():
                self._status.on_registry(message.view)
                agent_order.on_registry(self, message.view)
            case ListenStatusReported():
                self._status.on_listening(message)
            case SignalReply():
                self._signals.add_answer(message)
            case CheckAgentOffersRequest():
                self._offers.ask_for_agent(message)
            case AskPools():
                self._offers.announce_demand(message)
            case OffersReply():
                self._offers.add_answer(message)
            case FindActor():
                requests.find_actor(self, message, sender)

            # Only with etcd, or with other hosts
            case HostsChanged():
                self.launcher.report(TreeChanged(hosts=message.hosts))
                self.children.send(NOTIFIER, message)
            case EtcdUnavailabilityReported():
                self._status.set_etcd_outage(message.reason)
            case RestartEtcd():
                self._commands.restart_etcd(message.reason)
            case FloatingMemberGrant() if self.floating:
                self.floating.on_grant(message)
            case JobHistoriesReadFromEtcd() if self.floating:
                self.floating.on_job_histories(message.records)
            case OneOffRunAnswersReceived() if self.floating:
                self.floating.on_step_answers(message.answers)
            case CoordinationReported() if self.floating:
                # A change may be waiting for floating members to be placed.
                self.note_change()
                self.floating.on_coordination(message.view)
                self._releases.on_coordination(message.view)
            case AskBalancers():
                self._offers.ask_for_balancer(message, sender)
            case OffersRequest():
                self._offers.ask_for_host(message, sender)
            case FindActorOnThisHost():
                self.send(sender, requests.find_local_actor(self, message.name, message.request_id))

            # A child is ready, has answered a ping, or has crashed, stopped or ended
            case _:
                if not self.children.receive(message, sender):
                    self.log.warning("unexpected message %s", type(message).__name__)

    def _on_agent_changed(self, message: AgentChanged) -> None:
        supervisor = self.children.get(message.agent)
        if supervisor is None or supervisor.incarnation != message.incarnation:
            return
        self.children.record_sign_of_life(supervisor.carrier)
        self._commands.confirm(message.agent, message.last_command_number)
        if self.floating:
            self.floating.on_agent(message)
        self._status.on_agent(message)
        agent = parse_supervisor_name(message.agent)
        agent_order.decide(self, AgentReported(agent=agent, report=message.report, restart_times=message.restarts))
        self.note_change()

    def on_messages_handled(self) -> None:
        """Act on all changes together, because hundreds of agents may report at the same time."""
        if not self._has_started:
            return
        while self.has_changed:
            self.has_changed = False
            self._reconfigurer.advance()
            self._commands.advance()
            agent_order.follow_user_actors(self)
            self._status.detect_silence()
            if self.floating:
                self.floating.notify_coordinator()
            self._status.report_actors_and_agents()
        if not self._status.awaits_answer:
            self._feed.answer()

    def on_crash(self, _reason: str) -> None:
        """Publish the last changes, which may explain the crash."""
        self.on_messages_handled()

    def on_log_level(self, message: SetLogLevel) -> None:
        self.children.broadcast(message)

    # Children come and go

    def _introduce(self, name: str, address: ActorAddress) -> None:
        """Connect a child that is ready. Of two that need each other, the later one brings about the introduction."""
        if name in self.plans.agents:
            self._introduce_prober([name])
            self._update_supervisor(name, address)
            self._introduce_registry(supervisors=[name])
        elif name in self.plans.balancers:
            self._introduce_registry(balancers=[name])
        elif name == PROBER:
            self._introduce_prober(self.plans.agents)
        elif name == REGISTRY:
            self._deregister_removed_agents()
            self._introduce_registry(self.plans.agents, self.plans.balancers)
        elif name in {HOSTS, API}:
            # The list may have changed while the actor was being created.
            self.send(address, ConfigureHosts(hosts=self.plans.spec.hosts))
        elif name == COORDINATOR and self.floating:
            self.floating.on_coordinator_ready(address)

    def _introduce_prober(self, supervisors: Iterable[str]) -> None:
        if (prober := self.children.find_address(PROBER)) is None:
            return
        message = ProberAvailable(prober=prober, incarnation=self.children.state.children[PROBER].incarnation)
        for supervisor in supervisors:
            self.children.send(supervisor, message)

    def _introduce_registry(self, supervisors: Iterable[str] = (), balancers: Iterable[str] = ()) -> None:
        if (registry := self.children.find_address(REGISTRY)) is None:
            return
        for address in self.children.list_addresses(supervisors):
            self.send(address, RegistryAvailable(registry=registry, connection=next(self._connections)))
        for address in self.children.list_addresses(balancers):
            self.send(registry, SubscribeToRegistry(follower=address))

    def _update_supervisor(self, name: str, address: ActorAddress) -> None:
        """Send what has changed while it was being created, and the commands that its predecessor has left undone."""
        agent = parse_supervisor_name(name)
        if (plan := self.plans.take_changed_agent_plan(name)) is not None:
            self.send(address, ConfigureAgent(plan=plan))
        self.send(address, self.get_dependencies(agent))
        if self.floating:
            self.floating.send_job_history(agent)
        self._commands.resend(name)

    def _awaits_callers(self, name: str) -> bool:
        """A cluster that stops has its own limit."""
        members = self.members.of_agent(parse_supervisor_name(name)).values()
        return not self.children.state.is_stopping and any(each.is_awaited for each in members)

    def _forget(self, name: str) -> None:
        if (agent := parse_supervisor_name(name)) != name:
            self._removed_agents.append(agent)
            self._deregister_removed_agents()
        self._status.forget(name)
        if self.floating:
            self.floating.forget(agent)
        self.plans.sent.pop(name, None)

    def _deregister_removed_agents(self) -> None:
        """Do what their supervisors may have left undone at their end."""
        while self._removed_agents and (registry := self.children.find_address(REGISTRY)) is not None:
            agent, number = self._removed_agents.pop(), next(self._connections)
            self.send(registry, AnnounceRegistrations(owner=agent, connection=number, registrations=()))

    # The stop

    def _stop_on_request(self, request: EndRequest) -> None:
        force, stops_all = request.force, request.stops_all_members
        if self.children.state.is_stopping and not (force or stops_all):
            return
        how = "killing members at once" if force else "stopping"
        reason = f"asked by `quaestor down`: {how}{', with all members' if stops_all else ''}"
        self.launcher.send(ClusterEnding(reason=reason, has_failed=False, stops_all_members=stops_all, force=force))
        if stops_all:
            self._reconfigurer.include_all_members_in_stop()
        agent_order.stop_cluster(self, reason, force=force)

    def _on_all_stopped(self) -> None:
        self.events.record_phase(ClusterPhase.STOPPED, "every actor has stopped")
        self.launcher.send(ActorStopped(identity=self.identity))
        self.end()
