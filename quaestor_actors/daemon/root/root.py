"""The root actor, which supervises everything that a cluster runs on one host, and answers operators.

It only dispatches. Each message goes to a component, which owns its state.
"""

# ruff: noqa: PLW0108 - each lambda refers to a part that is created later

from __future__ import annotations

import os

from thespian.actors import ActorAddress

from quaestor_actors.actors import event_ring
from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.balancer import BalancerChanged
from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.actors.messages.coordinator import CoordinationReported
from quaestor_actors.actors.messages.host_drain import DrainRequest, RunningCallsRequest
from quaestor_actors.actors.messages.hosts import ForwardedReply, HostsChanged, HostsRequest, LauncherRequest
from quaestor_actors.actors.messages.keeper import EtcdUnavailabilityReported, RestartEtcd
from quaestor_actors.actors.messages.launcher import ApplyClusterSpec, Ping, Pong, StartRoot, UpdateConfigurationView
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
from quaestor_actors.actors.messages.supervision import ActorReady, ListenStatusReported, SetLogLevel, StopActor
from quaestor_actors.actors.messages.user_actor import FindActor, FindActorOnThisHost
from quaestor_actors.adapters.records.counter_file import remove_counter_files
from quaestor_actors.adapters.records.term_file import LeaseTermFile
from quaestor_actors.core.hosts.grants import FloatingMemberGrant, JobHistoriesReadFromEtcd, OneOffRunAnswersReceived
from quaestor_actors.core.hosts.membership import ROOT_ADDRESS_CAPABILITY
from quaestor_actors.daemon.root import host_drain, launcher_link, offer_inquiries, signal_requests, silences
from quaestor_actors.daemon.root import view as root_view
from quaestor_actors.daemon.root.agent_order import AgentStartOrder
from quaestor_actors.daemon.root.child_plans import ChildActorPlanner
from quaestor_actors.daemon.root.child_reports import ChildReportDispatcher
from quaestor_actors.daemon.root.cluster_stop import ClusterStopper
from quaestor_actors.daemon.root.events import RootEventRecorder
from quaestor_actors.daemon.root.feed import FEED_WAKE_KEY, StatusFeed
from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager
from quaestor_actors.daemon.root.introductions import ChildActorConnector
from quaestor_actors.daemon.root.launcher_link import LauncherLink
from quaestor_actors.daemon.root.member_commands import MemberCommandSender
from quaestor_actors.daemon.root.offer_inquiries import OfferRequestAggregator
from quaestor_actors.daemon.root.operator_requests import OperatorRequestRouter
from quaestor_actors.daemon.root.pending_commands import PendingCommands
from quaestor_actors.daemon.root.reconfigurer import Reconfigurer
from quaestor_actors.daemon.root.spec_applier import ClusterSpecApplier
from quaestor_actors.daemon.root.user_actors import UserActorManager
from quaestor_actors.daemon.root.view import TreeViewBuilder


class RootSupervisor(ProcessActor):
    """Supervises the registry, the balancers, the agents' supervisors and the other actors of the tree."""

    def __init__(self) -> None:
        """Create the root actor without its components, which are built when `StartRoot` arrives."""
        super().__init__()
        self._is_initialized = False
        self._launcher_message_assembler = MessageAssembler()
        self._has_unpublished_changes = False
        """Whether the tree has changed since it was last published to the launcher, coordinator and registry."""

    def receive(self, message: object, sender: ActorAddress) -> None:  # noqa: C901, PLR0912, PLR0915 - a table
        """Dispatch a message to the component of the root that handles it."""
        match message:
            # From the launcher
            case MessagePart():
                if (whole := self._launcher_message_assembler.add_part(message)) is not None:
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
                self._stop.stop_children("as commanded", force=message.force)
            # From operators
            case StatusRequest():
                self._feed.add(message, sender)
            case PlanRequest():
                self.send(sender, self._reconfigurer.plan(message, self.env))
            case ScaleRequest():
                self.send(sender, self._reconfigurer.scale(message))
            case EndRequest():
                self.send(sender, self._stop.stop_on_request(message))
            case CommandRequest():
                self.send(sender, self._operator_request_router.send_command_to_members(message))
            case SignalRequest() | SignalReply():
                self._signal_router.handle_request_or_reply(message, sender)
            case MemberSettingsRequest():
                self.send(sender, self._operator_request_router.look_up_member_settings(message))
            case ReloadRequest() | ConfigurationRequest() | LauncherRequest():
                self._operator_request_router.forward_to_launcher(message, sender)
            case DrainRequest():
                self._set_has_unpublished_changes()
                self.send(sender, self._host_drain.handle_request(message))
            case SilenceRequest():
                self.send(sender, self._silence_keeper.handle_request(message))
            case RunningCallsRequest():
                self._host_drain.count_running_calls(message, sender)
            case RegistryRequest():
                self._operator_request_router.forward_to_registry(message, sender)
            case LoadsRequest() | XdsClientsRequest():
                self._operator_request_router.forward_to_balancers(message, sender)
            case HostsRequest() | EventsRequest() | OutputRequest():
                self._operator_request_router.forward_to_hosts_actor(message, sender)
            case ObservationRequest() | UsageRequest():
                self._operator_request_router.forward_to_observer(message, sender)
            # From children, and from other hosts
            case AgentChanged():
                self._child_report_dispatcher.on_agent_changed(message)
            case (
                BalancerChanged()
                | RegistryStatusReported()
                | ListenStatusReported()
                | HostsChanged()
                | EtcdUnavailabilityReported()
            ):
                self._child_report_dispatcher.on_actor_report(message)
            case RestartEtcd():
                self._operator_request_router.restart_etcd(message.reason)
            case FloatingMemberGrant() | JobHistoriesReadFromEtcd() | OneOffRunAnswersReceived():
                self._floating_agent_manager.handle_coordinator_message(message)
            case CoordinationReported():
                # A change may be waiting for floating members to be placed.
                self._set_has_unpublished_changes()
                self._floating_agent_manager.handle_coordinator_message(message)
            case CheckAgentOffersRequest() | OffersRequest() | OffersReply():
                self._offered_locations_aggregator.handle_offer_request_or_reply(message, sender)
            case FindActor() | FindActorOnThisHost():
                self._user_actors.handle_find_actor_request(message, sender)
            case _ if not self._child_actors.handle_lifecycle_message(message, sender):
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Dispatch an expired timer to the component of the root that set it."""
        match key:
            case root_view.SILENCE_CHECK_WAKE_KEY:
                self._set_has_unpublished_changes()
            case offer_inquiries.OFFER_REQUEST_TIMEOUT_WAKE_KEY:
                self._offered_locations_aggregator.reply_to_finished_requests()
            case signal_requests.SIGNAL_TIMEOUT_WAKE_KEY:
                self._signal_router.reply_to_finished_requests()
            case host_drain.DRAIN_FILES_WAKE_KEY:
                self._host_drain.sync_files()
            case silences.SILENCES_WAKE_KEY:
                self._silence_keeper.update()
            case event_ring.EVENT_WRITE_RETRY_WAKE_KEY:
                self._event_recorder.retry_pending_writes()
            case launcher_link.DELIVERY_CHECK_WAKE_KEY:
                self._launcher.send_changes()
            case _ if key != FEED_WAKE_KEY:
                self._child_actors.check_deadlines()

    def on_messages_handled(self) -> None:
        """Publish the changes from a whole batch of messages at once.

        Hundreds of agents may report at the same time.
        """
        if not self._is_initialized:
            return
        while self._has_unpublished_changes:
            self._has_unpublished_changes = False
            self._reconfigurer.advance_change()
            self._command_sender.advance()
            self._agent_start_order.apply_user_actor_states()
            self._tree_view_builder.detect_silent_actors()
            self._floating_agent_manager.notify_coordinator(self._tree_view_builder.members)
            self._tree_view_builder.report_actors_and_agents(self._agent_start_order.cluster_agents_state)
        if not self._tree_view_builder.is_liveness_ping_pending:
            self._feed.answer()

    def on_crash(self, _reason: str) -> None:
        """Publish the last changes before the root exits, because they may explain the crash."""
        self.on_messages_handled()

    def on_log_level(self, message: SetLogLevel) -> None:
        """Pass the log level on to all children."""
        self._child_actors.broadcast(message)

    def _set_has_unpublished_changes(self) -> None:
        self._has_unpublished_changes = True

    def _forget_child(self, name: str) -> None:
        self._child_actor_connector.deregister_removed_agent(name)
        self._tree_view_builder.remove_supervisor(name)
        self._floating_agent_manager.forget_supervisor(name)
        self._child_actor_planner.sent_agent_plans.pop(name, None)

    def _start(self, start: StartRoot, launcher: ActorAddress) -> None:
        self.begin(start.identity, launcher)
        self._event_recorder = RootEventRecorder(self, cluster=start.spec.name, log_directory=start.log_directory)
        if start.identity.incarnation == 1:
            remove_counter_files(start.state_directory)
        self._event_recorder.record_start(start.identity.incarnation)
        plans = self._create_components(start)
        self._child_actors.start(plans.take_changed_plans()[0], previous=plans.plan_removed_agent_supervisors())
        if start.spec.has_other_hosts:
            self.updateCapability(ROOT_ADDRESS_CAPABILITY, self.myAddress)
        self.send(launcher, ActorReady(identity=self.identity, pid=os.getpid()))

    def _create_components(self, start: StartRoot) -> ChildActorPlanner:
        """Create the objects to which the root dispatches messages, and return the `ChildActorPlanner`."""
        events, commands = self._event_recorder, PendingCommands()
        self._child_actor_planner = plans = ChildActorPlanner(
            start, get_dependencies=lambda agent: self._agent_start_order.get_dependencies(agent)
        )
        self._child_actors = children = ChildActors(
            self,
            on_ready=lambda name, address: self._child_actor_connector.on_child_ready(name, address),
            on_change=self._set_has_unpublished_changes,
            on_removed=self._forget_child,
            on_stopped=lambda: self._stop.on_all_stopped(),
        )
        self._launcher = launcher = LauncherLink(self)
        self._tree_view_builder = view = TreeViewBuilder(self, plans, children, events, launcher, start.configuration)
        self._floating_agent_manager = floating = FloatingAgentManager(
            self, plans, children, LeaseTermFile(start.state_directory), events
        )
        self._user_actors = user_actors = UserActorManager(self, plans, children)
        self._offered_locations_aggregator = OfferRequestAggregator(self, plans, children, view.members)
        self._signal_router = signal_requests.SignalRouter(self, children)
        self._stop = ClusterStopper(
            self,
            plans,
            children,
            launcher,
            view.members,
            events,
            floating,
            end_all_members=lambda: applier.set_all_members_to_stop_on_shutdown(),
        )
        self._agent_start_order = order = AgentStartOrder(
            self, plans.changes.running_spec, children, user_actors, self._stop
        )
        applier: ClusterSpecApplier = ClusterSpecApplier(
            self, plans, children, view, order, floating, user_actors, commands
        )
        self._reconfigurer = Reconfigurer(plans, children, view, launcher, events, order, floating, applier)
        self._child_report_dispatcher = ChildReportDispatcher(
            children, view, launcher, order, floating, commands, on_change=self._set_has_unpublished_changes
        )
        self._child_actor_connector: ChildActorConnector = ChildActorConnector(
            self, plans, children, view.members, order, floating, commands
        )
        self._command_sender = MemberCommandSender(plans, children, view.members, order, floating, commands)
        self._operator_request_router = OperatorRequestRouter(
            self, plans, children, view.members, launcher, self._command_sender, start.state_directory.parent
        )
        self._feed = StatusFeed(self, children, lambda: view.build_tree_view(order.cluster_agents_state, floating.view))
        self._host_drain = host_drain.HostDrainKeeper(self, start, plans, children, view.members, floating, events)
        self._silence_keeper = silences.SilenceKeeper(self, start.log_directory, view, events)
        self._is_initialized = True
        return plans
