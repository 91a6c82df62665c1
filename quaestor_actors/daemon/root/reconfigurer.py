"""Plans configuration changes and scaling for a running cluster, and carries them out step by step."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.environment import ActorEnvironment
from quaestor_actors.actors.messages.launcher import (
    AgentScaled,
    ApplyClusterSpec,
    ConfigurationTrialEnded,
    SpecReloaded,
)
from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest, ScaleReply, ScaleRequest
from quaestor_actors.actors.messages.spec_difference import ApplySpecDifference
from quaestor_actors.actors.messages.view import ConfigurationView
from quaestor_actors.core.changes.plan import ChangePlan, build_plan
from quaestor_actors.core.changes.planning import plan_change
from quaestor_actors.core.changes.scaling import Unscalable
from quaestor_actors.core.states import AgentPhase
from quaestor_actors.core.wire_message import fill_missing_fields
from quaestor_actors.daemon.root.agent_order import AgentStartOrder
from quaestor_actors.daemon.root.child_plans import ChildActorPlanner
from quaestor_actors.daemon.root.events import RootEventRecorder
from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager
from quaestor_actors.daemon.root.launcher_link import LauncherLink
from quaestor_actors.daemon.root.running_members import describe_members
from quaestor_actors.daemon.root.spec_applier import ClusterSpecApplier
from quaestor_actors.daemon.root.view import TreeViewBuilder


class Reconfigurer:
    """Handles the root actor's requests to plan a configuration change, reload the configuration, or scale an agent.

    It works out the new configuration, reports the change to the launcher, has the `ClusterSpecApplier` apply it, and
    starts each further step of the change when it is due.
    """

    def __init__(
        self,
        plans: ChildActorPlanner,
        children: ChildActors,
        view: TreeViewBuilder,
        launcher: LauncherLink,
        events: RootEventRecorder,
        order: AgentStartOrder,
        floating_agents: FloatingAgentManager,
        applier: ClusterSpecApplier,
    ) -> None:
        self._child_actor_planner = plans
        self._config_change_tracker = plans.changes
        self._child_actors = children
        self._tree_view_builder = view
        self._launcher = launcher
        self._event_recorder = events
        self._agent_start_order = order
        self._floating_agent_manager = floating_agents
        self._cluster_spec_applier = applier
        self._last_received_agents = plans.changes.desired_spec.agents
        self._reload_message_count = 0
        """The number of `ApplyClusterSpec` messages, each with a configuration, that the launcher has sent the root."""

    def plan(self, request: PlanRequest, env: ActorEnvironment) -> PlanReply:
        """Return the plan of what the configuration in the request would start, stop, replace or change."""
        fill_missing_fields(request.spec)
        agents = self._agent_start_order.cluster_agents_state.agents

        def is_completed(name: str) -> bool:
            return name in agents and agents[name].report.phase is AgentPhase.DONE

        members = describe_members(
            self._tree_view_builder.members, is_completed, request.spec, env.ports, env.processes
        )
        planned = plan_change(
            self._config_change_tracker.desired_spec, self._config_change_tracker.change, request.spec, members
        )
        return PlanReply(request_id=request.request_id, plan=planned.plan)

    def reload(self, message: ApplyClusterSpec) -> None:
        """Apply a configuration that the launcher has sent, unless the plan for it contains a refusal."""
        self._reload_message_count += 1
        self._last_received_agents = message.spec.agents
        if not message.is_spec_already_running:
            self._tree_view_builder.configuration_reload_count += 1
            found = message.plan or build_plan(self._child_actor_planner.spec, message.spec)
            self._event_recorder.record_reload(found)
            self._launcher.send(SpecReloaded(plan=found))
            if found.refusal is not None:
                return
            if not found.actions:
                self._agent_start_order.retry_awaited_steps()
        self._cluster_spec_applier.apply(message.spec, message.change)

    def reload_from_difference(self, message: ApplySpecDifference) -> None:
        """Apply a configuration of which the launcher has sent only what differs from its last one."""
        if message.number != self._reload_message_count + 1:
            # The next root gets the whole configuration.
            raise RuntimeError(f"got configuration message {message.number} after {self._reload_message_count}")
        self.reload(message.restore(self._last_received_agents))

    def scale(self, request: ScaleRequest) -> ScaleReply:
        """Change the number of an agent's members, if that is possible."""
        scaled = self._config_change_tracker.plan_scaling(request.agent, request.count)
        if isinstance(scaled, Unscalable):
            return ScaleReply(request_id=request.request_id, plan=ChangePlan(), refused=scaled)
        if scaled.plan.actions:
            self._event_recorder.record_scaling(request.agent, scaled.plan, by=request.by)
            message = AgentScaled(
                plan=scaled.plan,
                agent=request.agent,
                count=request.count,
                received_config_count=self._reload_message_count,
                scaled_by=request.by,
            )
            self._launcher.send(message)
            self._cluster_spec_applier.apply(scaled.desired_spec, scaled.change, by=request.by)
        return ScaleReply(request_id=request.request_id, plan=scaled.plan)

    def advance_change(self) -> None:
        """Start the configuration change's next steps, and tell the launcher once its trial has a verdict."""
        if self._child_actors.state.is_stopping:
            return
        if self._config_change_tracker.forget_finished_runs(
            self._agent_start_order.cluster_agents_state, self._tree_view_builder.members
        ):
            self._cluster_spec_applier.apply(
                self._config_change_tracker.desired_spec, self._config_change_tracker.change
            )
        unplaced = (
            ()
            if self._config_change_tracker.change_progress is None
            else self._floating_agent_manager.find_unplaced_agents()
        )
        names, verdict = self._config_change_tracker.advance(self._agent_start_order.cluster_agents_state, unplaced)
        self._floating_agent_manager.send_agent_plans(
            sorted(names | self._cluster_spec_applier.update_agent_wait_reasons())
        )
        if verdict is not None:
            self._launcher.send(ConfigurationTrialEnded(verdict=verdict))
        current = self._tree_view_builder.configuration
        if current is not None and self._config_change_tracker.describe_step(current.number) not in {
            None,
            current.step,
        }:
            self.publish_configuration(current)

    def publish_configuration(self, configuration: ConfigurationView) -> None:
        """Show the status of the latest configuration, and which step its change is in."""
        step = self._config_change_tracker.describe_step(configuration.number) or ""
        self._tree_view_builder.set_configuration(replace(configuration, step=step))
