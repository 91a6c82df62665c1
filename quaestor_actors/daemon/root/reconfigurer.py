"""Plans configuration changes and scaling for a running cluster, and carries them out step by step."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.environment import PortOperations
from quaestor_actors.actors.messages.launcher import AgentScaled, ReloadSpec, SpecReloaded, TrialVerdictReached
from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest, ScaleReply, ScaleRequest
from quaestor_actors.actors.messages.view import ConfigurationView
from quaestor_actors.core.changes.plan import ChangePlan, build_plan
from quaestor_actors.core.changes.planning import plan_change
from quaestor_actors.core.changes.scaling import Unscalable
from quaestor_actors.core.states import AgentPhase
from quaestor_actors.core.wire_message import fill_missing_fields
from quaestor_actors.daemon.root.agent_order import AgentStartOrder
from quaestor_actors.daemon.root.child_plans import ChildActorPlanner, format_supervisor_name
from quaestor_actors.daemon.root.events import RootEventRecorder
from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager
from quaestor_actors.daemon.root.running_members import describe_members
from quaestor_actors.daemon.root.spec_applier import SpecApplier
from quaestor_actors.daemon.root.updates import TreeSubscribers
from quaestor_actors.daemon.root.view import RootView


class Reconfigurer:
    """Handles the root actor's requests to plan a configuration change, reload the configuration, or scale an agent.

    It works out the new configuration, reports the change to the launcher, has the `SpecApplier` apply it, and

    starts each further step of the change when it is due.
    """

    def __init__(
        self,
        plans: ChildActorPlanner,
        children: ChildActors,
        view: RootView,
        followers: TreeSubscribers,
        events: RootEventRecorder,
        order: AgentStartOrder,
        floating_agents: FloatingAgentManager,
        applier: SpecApplier,
    ) -> None:
        self._plans = plans
        self._changes = plans.changes
        self._children = children
        self._view = view
        self._tree_subscribers = followers
        self._events = events
        self._agent_start_order = order
        self._floating_agents = floating_agents
        self._applier = applier
        self._reloads_received = 0
        """The number of `ReloadSpec` messages, each with a configuration, that the launcher has sent the root."""

    def plan(self, request: PlanRequest, ports: PortOperations) -> PlanReply:
        """Return the plan of what the configuration in the request would start, stop, replace or change."""
        fill_missing_fields(request.spec)
        done = {
            name
            for name, agent in self._agent_start_order.state.agents.items()
            if agent.report.phase is AgentPhase.DONE
        }
        members = describe_members(self._view.members.values(), done, request.spec, ports)
        planned = plan_change(self._changes.desired_spec, self._changes.change, request.spec, members)
        return PlanReply(request_id=request.request_id, plan=planned.plan)

    def reload(self, message: ReloadSpec) -> None:
        """Apply a configuration that the launcher has sent, unless the plan for it contains a refusal."""
        self._reloads_received += 1
        if not message.is_same_spec:
            self._view.reload_count += 1
            found = message.plan or build_plan(self._plans.spec, message.spec)
            self._events.record_reload(found)
            self._tree_subscribers.launcher.send(SpecReloaded(plan=found))
            if found.refusal is not None:
                return
        self._applier.apply(message.spec, message.change)

    def scale(self, request: ScaleRequest) -> ScaleReply:
        """Change the number of an agent's members, if that is possible."""
        scaled = self._changes.plan_scaling(request.agent, request.count)
        if isinstance(scaled, Unscalable):
            return ScaleReply(request_id=request.request_id, plan=ChangePlan(), refused=scaled)
        if scaled.plan.actions:
            self._events.record_scaling(request.agent, scaled.plan, by=request.by)
            message = AgentScaled(
                previous_spec=self._changes.desired_spec,
                after=scaled.desired_spec,
                plan=scaled.plan,
                agent=request.agent,
                count=request.count,
                reloads_received=self._reloads_received,
                scaled_by=request.by,
            )
            self._tree_subscribers.launcher.send(message)
            self._applier.apply(scaled.desired_spec, scaled.change, by=request.by)
        return ScaleReply(request_id=request.request_id, plan=scaled.plan)

    def advance_change(self) -> None:
        """Start the configuration change's next steps, and tell the launcher once its trial has a verdict."""
        if self._children.state.is_stopping:
            return
        if self._changes.forget_finished_runs(self._agent_start_order.state, self._view.members):
            self._applier.apply(self._changes.desired_spec, self._changes.change)
        unplaced = () if self._changes.progress is None else self._floating_agents.find_unplaced_agents()
        names, verdict = self._changes.advance(self._agent_start_order.state, self._plans.agents.values(), unplaced)
        for supervisor in map(format_supervisor_name, names | self._applier.update_hold_reasons()):
            if supervisor in self._plans.agents:
                self._applier.send_agent_plan(self._plans.build_agent_plan(supervisor))
        if verdict is not None:
            self._tree_subscribers.launcher.send(TrialVerdictReached(verdict=verdict))
        current = self._view.configuration
        if current is not None and self._changes.describe_step(current.number) not in {None, current.step}:
            self.publish_configuration(current)

    def publish_configuration(self, configuration: ConfigurationView) -> None:
        """Tell the subscribers the status of the latest configuration, and which step its change is in."""
        step = self._changes.describe_step(configuration.number) or ""
        self._tree_subscribers.notify(self._view.set_configuration(replace(configuration, step=step)))
