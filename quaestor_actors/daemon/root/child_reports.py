"""Passes each report from a child actor to the components of the root that need it."""

from __future__ import annotations

from collections.abc import Callable
from typing import assert_never

from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.balancer import BalancerChanged
from quaestor_actors.actors.messages.hosts import HostsChanged
from quaestor_actors.actors.messages.keeper import EtcdUnavailabilityReported
from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.registry import RegistryStatusReported
from quaestor_actors.actors.messages.supervision import ListenStatusReported
from quaestor_actors.core.spec import LOAD_BALANCER, Condition
from quaestor_actors.core.states import AgentPhase, StoreConnectionState
from quaestor_actors.core.tree.cluster_agents import AgentReport, AgentReported, StoreReported
from quaestor_actors.daemon.root.agent_order import AgentStartOrder
from quaestor_actors.daemon.root.child_plans import NOTIFIER_ACTOR_NAME, parse_supervisor_name
from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager
from quaestor_actors.daemon.root.launcher_link import LauncherLink
from quaestor_actors.daemon.root.pending_commands import PendingCommands
from quaestor_actors.daemon.root.view import TreeViewBuilder


class ChildReportDispatcher:
    """Applies the child actors' reports to the root's state."""

    def __init__(
        self,
        children: ChildActors,
        view: TreeViewBuilder,
        launcher: LauncherLink,
        order: AgentStartOrder,
        floating_agents: FloatingAgentManager,
        commands: PendingCommands,
        *,
        on_change: Callable[[], None],
    ) -> None:
        self._child_actors = children
        self._root_status_view = view
        self._launcher = launcher
        self._agent_start_order = order
        self._floating_agents = floating_agents
        self._pending_commands = commands
        self._on_agent_report_applied = on_change

    def on_agent_changed(self, message: AgentChanged) -> None:
        """Apply the report of an agent's supervisor, unless that supervisor has been replaced since."""
        child = self._child_actors.state.children.get(message.agent)
        if child is None or child.incarnation != message.incarnation:
            return
        self._child_actors.record_sign_of_life(child.carrier_name)
        self._pending_commands.acknowledge(message.agent, message.last_command_number)
        self._floating_agents.on_agent_report(message)
        self._root_status_view.apply_agent_report(message)
        self._agent_start_order.apply_event(
            AgentReported(
                agent=parse_supervisor_name(message.agent), report=message.report, member_restart_times=message.restarts
            )
        )
        self._on_agent_report_applied()

    def on_actor_report(
        self,
        message: BalancerChanged
        | RegistryStatusReported
        | ListenStatusReported
        | HostsChanged
        | EtcdUnavailabilityReported,
    ) -> None:
        """Apply a report from a child actor other than an agent's supervisor, such as a balancer."""
        match message:
            case BalancerChanged():
                self._root_status_view.apply_balancer_report(message)
                reached = frozenset({Condition.STARTED, Condition.SERVING})
                report = AgentReport(phase=AgentPhase.RUNNING, met_conditions=reached)
                self._agent_start_order.apply_event(AgentReported(agent=LOAD_BALANCER, report=report))
            case RegistryStatusReported():
                self._root_status_view.apply_registry_report(message.view)
                is_away = message.view.state in {StoreConnectionState.FALLBACK, StoreConnectionState.DEGRADED}
                self._agent_start_order.apply_event(StoreReported(is_away=is_away))
            case ListenStatusReported():
                self._root_status_view.apply_port_report(message)
            case HostsChanged():
                self._launcher.report(TreeChanged(hosts=message.hosts))
                self._child_actors.send(NOTIFIER_ACTOR_NAME, message)
            case EtcdUnavailabilityReported():
                self._root_status_view.set_etcd_unavailable_reason(message.reason)
            case _:
                assert_never(message)
