"""Plans configuration changes and scaling for a running cluster, and carries them out step by step."""

from __future__ import annotations

from dataclasses import replace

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
from quaestor_actors.daemon.root.agent_order import retry_awaited_steps
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.releases import ReleaseFollower
from quaestor_actors.daemon.root.running_members import describe_members
from quaestor_actors.daemon.root.spec_applier import apply_spec, update_agent_wait_reasons
from quaestor_actors.daemon.root.view import TreeViewBuilder


class Reconfigurer:
    """Handles the root actor's requests to plan a configuration change, reload the configuration, or scale an agent.

    It works out the new configuration, reports the change to the launcher, applies it, and starts
    each further step of the change when it is due.
    """

    def __init__(self, root: RootContext, view: TreeViewBuilder, releases: ReleaseFollower) -> None:
        self._root, self._view, self._releases = root, view, releases
        self._last_received_agents = root.changes.desired_spec.agents
        self._reload_message_count = 0
        """The number of `ApplyClusterSpec` messages, each with a configuration, that the launcher has sent the root."""

    def plan(self, request: PlanRequest) -> PlanReply:
        """Return the plan of what the configuration in the request would start, stop, replace or change."""
        fill_missing_fields(request.spec)
        agents, env = self._root.agent_states.agents, self._root.env

        def is_completed(name: str) -> bool:
            return name in agents and agents[name].report.phase is AgentPhase.DONE

        members = describe_members(self._root.members, is_completed, request.spec, env.ports, env.processes)
        planned = plan_change(self._root.changes.desired_spec, self._root.changes.change, request.spec, members)
        return PlanReply(request_id=request.request_id, plan=planned.plan)

    def reload(self, message: ApplyClusterSpec) -> None:
        """Apply a configuration that the launcher has sent, unless the plan for it contains a refusal."""
        self._reload_message_count += 1
        self._last_received_agents = message.spec.agents
        if not message.is_spec_already_running:
            self._view.configuration_reload_count += 1
            found = message.plan or build_plan(self._root.plans.spec, message.spec)
            self._root.events.record_reload(found)
            self._root.launcher.send(SpecReloaded(plan=found))
            if found.refusal is not None:
                return
            if not found.actions:
                retry_awaited_steps(self._root)
                if message.spec.release == self._root.changes.desired_spec.release:
                    self._releases.confirm()
        apply_spec(self._root, message.spec, message.change)

    def reload_from_difference(self, message: ApplySpecDifference) -> None:
        """Apply a configuration of which the launcher has sent only what differs from its last one."""
        if message.number != self._reload_message_count + 1:
            # The next root gets the whole configuration.
            raise RuntimeError(f"got configuration message {message.number} after {self._reload_message_count}")
        self.reload(message.restore(self._last_received_agents))

    def scale(self, request: ScaleRequest) -> ScaleReply:
        """Change the number of an agent's members, if that is possible."""
        scaled = self._root.changes.plan_scaling(request.agent, request.count)
        if isinstance(scaled, Unscalable):
            return ScaleReply(request_id=request.request_id, plan=ChangePlan(), refused=scaled)
        if scaled.plan.actions:
            self._root.events.record_scaling(request.agent, scaled.plan, by=request.by)
            message = AgentScaled(
                plan=scaled.plan,
                agent=request.agent,
                count=request.count,
                received_config_count=self._reload_message_count,
                scaled_by=request.by,
            )
            self._root.launcher.send(message)
            apply_spec(self._root, scaled.desired_spec, scaled.change, by=request.by)
        return ScaleReply(request_id=request.request_id, plan=scaled.plan)

    def advance_change(self) -> None:
        """Start the configuration change's next steps, and tell the launcher once its trial has a verdict."""
        root, changes = self._root, self._root.changes
        if root.children.state.is_stopping:
            return
        if changes.forget_finished_runs(root.agent_states, root.members):
            apply_spec(root, changes.desired_spec, changes.change)
        unplaced = () if changes.change is None or root.floating is None else root.floating.find_unplaced_agents()
        names, verdict = changes.advance(root.agent_states, unplaced)
        root.send_agent_plans(sorted(names | update_agent_wait_reasons(root)))
        if verdict is not None:
            root.launcher.send(ConfigurationTrialEnded(verdict=verdict))
        current = self._view.configuration
        if current is not None and changes.describe_step(current.number) not in {None, current.step}:
            self.publish_configuration(current)

    def publish_configuration(self, configuration: ConfigurationView) -> None:
        """Show the status of the latest configuration, and which step its change is in."""
        step = self._root.changes.describe_step(configuration.number) or ""
        self._view.set_configuration(replace(configuration, step=step))
