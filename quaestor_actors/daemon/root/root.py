"""The root actor, which supervises everything that a cluster runs on one host, and answers operators.

It dispatches each message to a part, which owns its state.
"""

from __future__ import annotations

from functools import partial

from thespian.actors import ActorAddress

from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.balancer import BalancerChanged
from quaestor_actors.actors.messages.configuration import ConfigurationRequest, RecordDeployRequest
from quaestor_actors.actors.messages.coordinator import CoordinationReported
from quaestor_actors.actors.messages.host_drain import DrainRequest, RunningCallsRequest
from quaestor_actors.actors.messages.hosts import (
    ForwardedReply,
    ForwardedRequest,
    HostsChanged,
    HostsRequest,
    LauncherRequest,
    MaintenanceReply,
)
from quaestor_actors.actors.messages.keeper import EtcdUnavailabilityReported, RestartEtcd
from quaestor_actors.actors.messages.launcher import (
    ApplyClusterSpec,
    Ping,
    Pong,
    StartRoot,
    TreeChanged,
    UpdateConfigurationView,
)
from quaestor_actors.actors.messages.loads import LoadsRequest
from quaestor_actors.actors.messages.member_settings import MemberSettingsRequest
from quaestor_actors.actors.messages.observer import ObservationRequest, UsageRequest
from quaestor_actors.actors.messages.offers import CheckAgentOffersRequest, OffersReply, OffersRequest
from quaestor_actors.actors.messages.operator import (
    CommandRequest,
    EndRequest,
    PlanRequest,
    RegistryRequest,
    ReloadRequest,
    ScaleRequest,
    XdsClientsRequest,
)
from quaestor_actors.actors.messages.parts import MessageAssembler, MessagePart
from quaestor_actors.actors.messages.records import EventsRequest, OutputRequest
from quaestor_actors.actors.messages.registry import RegistryStatusReported
from quaestor_actors.actors.messages.signals import SignalReply, SignalRequest
from quaestor_actors.actors.messages.silences import SilenceRequest
from quaestor_actors.actors.messages.spec_difference import ApplySpecDifference
from quaestor_actors.actors.messages.status import StatusRequest
from quaestor_actors.actors.messages.supervision import ListenStatusReported, SetLogLevel, StopActor
from quaestor_actors.actors.messages.user_actor import FindActor, FindActorOnThisHost
from quaestor_actors.adapters.records.counter_file import remove_counter_files
from quaestor_actors.core.hosts.capabilities import ROOT_ADDRESS_CAPABILITY
from quaestor_actors.core.hosts.grants import FloatingMemberGrant, JobHistoriesReadFromEtcd, OneOffRunAnswersReceived
from quaestor_actors.core.spec import LOAD_BALANCER, Condition
from quaestor_actors.core.states import AgentPhase, StoreConnectionState
from quaestor_actors.core.tree.cluster_agents import AgentReport, AgentReported, StoreReported, create_cluster_agents
from quaestor_actors.daemon.root import agent_order, cluster_stop, operator_requests, user_actors
from quaestor_actors.daemon.root.child_plans import (
    NOTIFIER_ACTOR_NAME,
    REGISTRY_ACTOR_NAME,
    ChildActorPlanner,
    parse_supervisor_name,
)
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.events import RootEventRecorder
from quaestor_actors.daemon.root.feed import StatusFeed
from quaestor_actors.daemon.root.host_drain import HostDrainKeeper
from quaestor_actors.daemon.root.inquiries import ChildInquiries
from quaestor_actors.daemon.root.introductions import ChildActorConnector
from quaestor_actors.daemon.root.launcher_link import LauncherLink
from quaestor_actors.daemon.root.member_commands import MemberCommandSender
from quaestor_actors.daemon.root.member_settings import answer_member_settings_request
from quaestor_actors.daemon.root.member_views import MemberViews
from quaestor_actors.daemon.root.offer_inquiries import OfferRequestAggregator
from quaestor_actors.daemon.root.pending_commands import PendingCommands
from quaestor_actors.daemon.root.reconfigurer import Reconfigurer
from quaestor_actors.daemon.root.releases import ReleaseFollower
from quaestor_actors.daemon.root.signal_requests import forward_signal
from quaestor_actors.daemon.root.silences import SilenceKeeper
from quaestor_actors.daemon.root.view import TreeViewBuilder


class RootSupervisor(RootContext):
    """Supervises the registry, the balancers, the agents' supervisors and the other actors of the tree."""

    def __init__(self) -> None:
        super().__init__()
        self._is_initialized = False
        self._assembler = MessageAssembler()

    def _start(self, start: StartRoot, launcher: ActorAddress) -> None:
        self.begin(start.identity, launcher)
        self.start, self.members, self.pending_commands = start, MemberViews(), PendingCommands()
        self.events = RootEventRecorder(self, cluster=start.spec.name, log_directory=start.log_directory)
        if start.identity.incarnation == 1:
            remove_counter_files(start.state_directory)
        self.events.record_start(start.identity.incarnation)
        self.plans = ChildActorPlanner(start, get_dependencies=self.get_dependencies)
        self.changes = self.plans.changes
        self._connector = ChildActorConnector(self)
        self.children = ChildActors(
            self,
            on_ready=self._connector.on_child_ready,
            on_change=self.note_change,
            on_removed=self._forget_child,
            on_stopped=partial(cluster_stop.on_all_stopped, self),
        )
        self.plans.spec = self.apply_grant(self.plans.spec)
        self.launcher = LauncherLink(self)
        self._view = TreeViewBuilder(self)
        self.agent_states = create_cluster_agents(self.changes.running_spec)
        self._commands = MemberCommandSender(self)
        self._offers = OfferRequestAggregator(self)
        self._signals: ChildInquiries[SignalReply] = ChildInquiries(self)
        self._releases = ReleaseFollower(self)
        self.on_spec_changed = self._releases.on_spec_changed
        self._reconfigurer = Reconfigurer(self, self._view, self._releases)
        self._feed = StatusFeed(self, self._view)
        self._drain = HostDrainKeeper(self)
        self._silences = SilenceKeeper(self, self._view)
        self._is_initialized = True
        self.children.start(self.plans.take_changed_plans()[0], previous=self.plans.plan_removed_agent_supervisors())
        if start.spec.has_other_hosts:
            self.updateCapability(ROOT_ADDRESS_CAPABILITY, self.myAddress)
        self.report_ready()

    def receive(self, message: object, sender: ActorAddress) -> None:  # noqa: C901, PLR0912, PLR0915 - a table
        """Dispatch a message to the part of the root that handles it."""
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
                self._reconfigurer.reload_from_difference(message)
            case UpdateConfigurationView():
                self._reconfigurer.publish_configuration(message.view)
            case ForwardedReply():
                self.send(message.reply_to, message.reply)
            case StopActor():
                cluster_stop.stop_children(self, "as commanded", force=message.force)
            # From operators
            case StatusRequest():
                self._feed.add(message, sender)
            case PlanRequest():
                self.send(sender, self._reconfigurer.plan(message))
            case ScaleRequest():
                self.send(sender, self._reconfigurer.scale(message))
            case EndRequest():
                self.send(sender, operator_requests.stop_on_request(self, message))
            case CommandRequest():
                self.send(sender, self._commands.handle_request(message))
            case SignalRequest():
                forward_signal(self, self._signals, message, sender)
            case SignalReply():
                self._signals.add_answer(message.request_id, message)
            case MemberSettingsRequest():
                self.send(sender, answer_member_settings_request(message, self.plans, self.members))
            case ReloadRequest() | ConfigurationRequest() | LauncherRequest():
                operator_requests.forward_to_launcher(self, message, sender)
            case RecordDeployRequest() if self.floating:
                self.floating.record_deploy(message.deploy)
                self.send(sender, MaintenanceReply(request_id=message.request_id))
            case DrainRequest():
                self.note_change()
                self.send(sender, self._drain.handle_request(message))
            case SilenceRequest():
                self.send(sender, self._silences.handle_request(message))
            case RunningCallsRequest():
                self._drain.count_running_calls(message, sender)
            case RegistryRequest():
                self.children.send(REGISTRY_ACTOR_NAME, ForwardedRequest(request=message, reply_to=sender))
            case LoadsRequest():
                operator_requests.request_loads(self, message, sender)
            case XdsClientsRequest():
                operator_requests.request_xds_clients(self, message, sender)
            case HostsRequest() | EventsRequest() | OutputRequest():
                operator_requests.forward_to_hosts_actor(self, message, sender)
            case ObservationRequest() | UsageRequest():
                operator_requests.forward_to_observer(self, message, sender)
            # From children, and from other hosts
            case AgentChanged():
                self._apply_agent_report(message)
            case BalancerChanged():
                self._view.apply_balancer_report(message)
                reached = frozenset({Condition.STARTED, Condition.SERVING})
                report = AgentReport(phase=AgentPhase.RUNNING, met_conditions=reached)
                agent_order.apply_event(self, AgentReported(agent=LOAD_BALANCER, report=report))
            case RegistryStatusReported():
                self._view.apply_registry_report(message.view)
                is_away = message.view.state in {StoreConnectionState.FALLBACK, StoreConnectionState.DEGRADED}
                agent_order.apply_event(self, StoreReported(is_away=is_away))
            case ListenStatusReported():
                self._view.apply_port_report(message)
            case HostsChanged():
                self.launcher.report(TreeChanged(hosts=message.hosts))
                self.children.send(NOTIFIER_ACTOR_NAME, message)
            case EtcdUnavailabilityReported():
                self._view.set_etcd_unavailable_reason(message.reason)
            case RestartEtcd():
                self._commands.restart_etcd(message.reason)
            case FloatingMemberGrant() | JobHistoriesReadFromEtcd() | OneOffRunAnswersReceived() if self.floating:
                self.floating.handle_coordinator_message(message)
            case CoordinationReported() if self.floating:
                # A change may be waiting for floating members to be placed.
                self.note_change()
                self.floating.handle_coordinator_message(message)
                self._releases.on_report(message.view)
            case CheckAgentOffersRequest() | OffersRequest() | OffersReply():
                self._offers.handle_offer_request_or_reply(message, sender)
            case FindActor():
                user_actors.find_actor(self, message, sender)
            case FindActorOnThisHost():
                self.send(sender, user_actors.locate_on_this_host(self, message.name, message.request_id))
            case _ if not self.children.handle_lifecycle_message(message, sender):
                self.log.warning("unexpected message %s", type(message).__name__)

    def _apply_agent_report(self, message: AgentChanged) -> None:
        """Apply the report of an agent's supervisor, unless that supervisor has been replaced since."""
        child = self.children.state.children.get(message.agent)
        if child is None or child.incarnation != message.incarnation:
            return
        self.children.record_sign_of_life(child.carrier_name)
        self.pending_commands.acknowledge(message.agent, message.last_command_number)
        if self.floating is not None:
            self.floating.on_agent_report(message)
        self._view.apply_agent_report(message)
        agent = parse_supervisor_name(message.agent)
        agent_order.apply_event(
            self, AgentReported(agent=agent, report=message.report, member_restart_times=message.restarts)
        )
        self.note_change()

    def on_messages_handled(self) -> None:
        """Publish the changes from a whole batch of messages at once.

        Hundreds of agents may report at the same time.
        """
        if not self._is_initialized:
            return
        while self.has_unpublished_changes:
            self.has_unpublished_changes = False
            self._reconfigurer.advance_change()
            self._commands.advance()
            agent_order.apply_user_actor_states(self)
            self._view.detect_silent_actors()
            if self.floating is not None:
                self.floating.notify_coordinator()
            self._view.report_actors_and_agents()
        if not self._view.is_liveness_ping_pending:
            self._feed.answer()

    def on_crash(self, _reason: str) -> None:
        """Publish the last changes before the root exits, because they may explain the crash."""
        self.on_messages_handled()

    def on_log_level(self, message: SetLogLevel) -> None:
        """Pass the log level on to all children."""
        self.children.broadcast(message)

    def _forget_child(self, name: str) -> None:
        self._connector.deregister_removed_agent(name)
        self._view.remove_supervisor(name)
        if self.floating is not None:
            self.floating.forget_supervisor(name)
        self.plans.sent_agent_plans.pop(name, None)
