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
from quaestor_actors.actors.messages.configuration import ConfigurationAnswered, ConfigurationRequest
from quaestor_actors.actors.messages.coordinator import CoordinationReported
from quaestor_actors.actors.messages.hosts import HostsChanged, HostsRequest
from quaestor_actors.actors.messages.keeper import EtcdWaitReported, RestartEtcd
from quaestor_actors.actors.messages.launcher import Ping, Pong, ReloadSpec, ShowConfiguration, StartRoot
from quaestor_actors.actors.messages.loads import LoadsRequest
from quaestor_actors.actors.messages.observer import ObservationRequest, UsageRequest
from quaestor_actors.actors.messages.offers import OffersReply, OffersRequest, OffersWanted
from quaestor_actors.actors.messages.operator import (
    CommandRequest,
    EndRequest,
    PlanRequest,
    RegistryRequest,
    ReloadRequest,
    ScaleRequest,
    XdsClientsRequest,
)
from quaestor_actors.actors.messages.records import EventsRequest, OutputRequest
from quaestor_actors.actors.messages.registry import RegistryReported
from quaestor_actors.actors.messages.status import FollowTree, StatusRequest
from quaestor_actors.actors.messages.supervision import ActorReady, PortReported, SetLogLevel, StopActor
from quaestor_actors.actors.messages.user_actor import FindActor, FindActorOnThisHost
from quaestor_actors.adapters.records.counter_file import remove_counter_files
from quaestor_actors.adapters.records.term_file import TermFile
from quaestor_actors.core.hosts.grants import Grant, JobRecordsStored, StepsAnswered
from quaestor_actors.core.hosts.membership import ROOT_CAPABILITY
from quaestor_actors.daemon.root import offer_inquiries
from quaestor_actors.daemon.root import view as root_view
from quaestor_actors.daemon.root.agent_order import AgentOrder
from quaestor_actors.daemon.root.child_plans import ChildPlans
from quaestor_actors.daemon.root.child_reports import ChildReports
from quaestor_actors.daemon.root.cluster_stop import ClusterStop
from quaestor_actors.daemon.root.events import RootEventRecorder
from quaestor_actors.daemon.root.floating_agents import FloatingAgents
from quaestor_actors.daemon.root.introductions import ChildIntroductions
from quaestor_actors.daemon.root.offer_inquiries import OfferInquiries
from quaestor_actors.daemon.root.operator_requests import OperatorRequests
from quaestor_actors.daemon.root.pending_commands import PendingCommands
from quaestor_actors.daemon.root.publisher import TreePublisher
from quaestor_actors.daemon.root.reconfigurer import Reconfigurer
from quaestor_actors.daemon.root.spec_applier import SpecApplier
from quaestor_actors.daemon.root.updates import TreeFollowers
from quaestor_actors.daemon.root.user_actors import UserActorManager
from quaestor_actors.daemon.root.view import RootView


class RootSupervisor(ProcessActor):
    """Supervises the registry, the balancers, the agents' supervisors and the other actors of the tree."""

    def __init__(self) -> None:
        """Create the root actor without its components, which are built when `StartRoot` arrives."""
        super().__init__()
        self._has_parts = False
        self._has_changed = False
        """Whether there are changes that the launcher, the coordinator or the registry may have to be told."""

    def receive(self, message: object, sender: ActorAddress) -> None:  # noqa: C901, PLR0912, PLR0915 - a table
        """Dispatch a message to the component of the root that handles it."""
        match message:
            # From the launcher
            case StartRoot():
                self._start(message, sender)
            case Ping():
                self.send(sender, Pong())
            case ReloadSpec():
                self._reconfigurer.reload(message)
            case ShowConfiguration():
                self._reconfigurer.publish_configuration(message.view)
            case ConfigurationAnswered():
                self.send(message.reply_to, message.reply)
            case StopActor():
                self._stop.stop_children("as commanded", force=message.force)
            # From operators
            case StatusRequest():
                self._publisher.queue_status_request(message, sender)
            case PlanRequest():
                self.send(sender, self._reconfigurer.plan(message, self.env.ports))
            case ScaleRequest():
                self.send(sender, self._reconfigurer.scale(message))
            case EndRequest():
                self.send(sender, self._stop.stop_on_request(message))
            case CommandRequest():
                self.send(sender, self._operators.command_members(message))
            case ReloadRequest() | ConfigurationRequest():
                self._operators.forward_to_launcher(message, sender)
            case RegistryRequest():
                self._operators.forward_to_registry(message, sender)
            case LoadsRequest() | XdsClientsRequest():
                self._operators.forward_to_balancers(message, sender)
            case HostsRequest() | EventsRequest() | OutputRequest():
                self._operators.forward_to_hosts_actor(message, sender)
            case ObservationRequest() | UsageRequest():
                self._operators.forward_to_observer(message, sender)
            # From children, and from other hosts
            case AgentChanged():
                self._reports.on_agent_changed(message)
            case BalancerChanged() | RegistryReported() | PortReported() | HostsChanged() | EtcdWaitReported():
                self._reports.on_actor_report(message)
            case RestartEtcd():
                self._operators.restart_etcd(message.reason)
            case FollowTree():
                self._publisher.add_follower(message.name, sender)
            case Grant() | JobRecordsStored() | StepsAnswered():
                self._floating_agents.handle(message)
            case CoordinationReported():
                # A change may be waiting for floating members to be placed.
                self._mark_changed()
                self._floating_agents.handle(message)
            case OffersWanted() | OffersRequest() | OffersReply():
                self._offer_inquiries.handle(message, sender)
            case FindActor() | FindActorOnThisHost():
                self._user_actors.handle(message, sender)
            case _ if not self._children.handle(message, sender):
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Dispatch an expired timer to the component of the root that set it."""
        match key:
            case root_view.WAKE_KEY:
                self._mark_changed()
            case offer_inquiries.WAKE_KEY:
                self._offer_inquiries.wake()
            case event_ring.WAKE_KEY:
                self._events.retry_pending_writes()
            case _ if not self._followers.wake(key):
                self._children.wake()

    def on_messages_handled(self) -> None:
        """Publish the changes from a whole batch of messages at once.

        Hundreds of agents may report at the same time.
        """
        if not self._has_parts:
            return
        while self._has_changed:
            self._has_changed = False
            self._followers.remove_ended_children()
            self._introductions.deregister_removed_agents()
            self._reconfigurer.advance_change()
            self._order.track_user_actors()
            self._publisher.publish_changes()
        self._publisher.answer_status_requests()

    def on_crash(self, _reason: str) -> None:
        """Publish the last changes before the root exits, because they may explain the crash."""
        self.on_messages_handled()

    def on_log_level(self, message: SetLogLevel) -> None:
        """Pass the log level on to all children."""
        self._children.broadcast(message)

    def _mark_changed(self) -> None:
        self._has_changed = True

    def _start(self, start: StartRoot, launcher: ActorAddress) -> None:
        self.begin(start.identity, launcher)
        self._events = RootEventRecorder(self, cluster=start.spec.name, log_directory=start.log_directory)
        if start.identity.incarnation == 1:
            remove_counter_files(start.state_directory)
        self._events.record_start(start.identity.incarnation)
        plans = self._create_parts(start)
        self._children.start(plans.build_all_plans(), previous=plans.plan_removed_agents())
        if start.spec.has_other_hosts:
            self.updateCapability(ROOT_CAPABILITY, self.myAddress)
        self.send(launcher, ActorReady(identity=self.identity, pid=os.getpid()))

    def _create_parts(self, start: StartRoot) -> ChildPlans:
        """Create the root's components, and return the planner of its child actors."""
        events, commands = self._events, PendingCommands()
        plans = ChildPlans(start, may_agent_start=lambda agent: self._order.may_start(agent))
        self._children = children = ChildActors(
            self,
            on_ready=lambda name, address: self._introductions.on_child_ready(name, address),
            on_change=self._mark_changed,
            on_stopped=lambda: self._stop.on_all_stopped(),
        )
        self._followers = followers = TreeFollowers(self, children)
        view = RootView(self, plans, children, events, start.configuration)
        self._floating_agents = floating = FloatingAgents(
            self, plans, children, TermFile(start.state_directory), events
        )
        self._user_actors = user_actors = UserActorManager(self, plans, children)
        self._offer_inquiries = OfferInquiries(self, plans, children, view.members)
        self._stop = ClusterStop(
            self,
            plans,
            children,
            followers,
            events,
            floating,
            end_all_members=lambda: applier.end_members_with_cluster(),
        )
        self._order = order = AgentOrder(self, plans.changes.running_spec, children, user_actors, self._stop)
        applier: SpecApplier = SpecApplier(self, plans, children, view, order, floating, user_actors, commands)
        self._reconfigurer = Reconfigurer(plans, children, view, followers, events, order, floating, applier)
        self._reports = ChildReports(children, view, followers, order, floating, commands, on_change=self._mark_changed)
        self._introductions: ChildIntroductions = ChildIntroductions(
            self, plans, children, view.members, order, floating, commands
        )
        self._operators = OperatorRequests(
            self, plans, children, view.members, followers.launcher, commands, start.state_directory.parent
        )
        self._publisher = TreePublisher(self, children, view, followers, order, floating)
        self._has_parts = True
        return plans
