"""Puts a configuration in force by creating, configuring, replacing and removing the root's child actors."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import chain

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import AgentPlan, ConfigureAgent
from quaestor_actors.actors.messages.registry import STATIC_REGISTRATIONS_OWNER, AnnounceRegistrations
from quaestor_actors.actors.messages.supervision import SetLogLevel
from quaestor_actors.core.changes.plan import with_all_members_killed
from quaestor_actors.core.changes.verdict import ConfigurationChange, edit_previous_spec
from quaestor_actors.core.diagnosis.certificates import list_certificates
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.tree import actor_settings
from quaestor_actors.core.tree.cluster_agents import ClusterReconfigured
from quaestor_actors.daemon.root.agent_order import AgentStartOrder
from quaestor_actors.daemon.root.child_plans import (
    API_ACTOR_NAME,
    KEEPER_ACTOR_NAME,
    METRICS_ACTOR_NAME,
    NOTIFIER_ACTOR_NAME,
    REGISTRY_ACTOR_NAME,
    ChildActorPlanner,
    format_supervisor_name,
    parse_supervisor_name,
)
from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager
from quaestor_actors.daemon.root.pending_commands import PendingCommands
from quaestor_actors.daemon.root.user_actors import UserActorManager
from quaestor_actors.daemon.root.view import RootView

_REPLACEMENT_REASON = "its configuration changed"


class SpecApplier:
    """Creates, reconfigures, replaces and removes the root's child actors to match a new configuration."""

    def __init__(
        self,
        owner: ProcessActor,
        plans: ChildActorPlanner,
        children: ChildActors,
        view: RootView,
        order: AgentStartOrder,
        floating_agents: FloatingAgentManager,
        user_actors: UserActorManager,
        commands: PendingCommands,
    ) -> None:
        self._owner = owner
        self._plans = plans
        self._changes = plans.changes
        self._children = children
        self._view = view
        self._order = order
        self._floating_agents = floating_agents
        self._user_actors = user_actors
        self._commands = commands

    def apply(self, desired_spec: ClusterSpec, change: ConfigurationChange | None, *, by: str = "") -> None:
        """Start changing the running agents and actors so that they match the configuration `desired_spec`.

        If the change comes from scaling an agent, `by` names the operator who asked for it.
        """
        before, balancers_before, actors_before = self._plans.spec, self._plans.balancers, self._plans.user_actors
        plans_before = {name: self._plans.build_agent_plan(name) for name in self._plans.agents}
        self._changes.set_desired_spec(desired_spec, change, self._order.state)
        spec = self._changes.running_spec
        self._plans.spec = self._floating_agents.apply_grant(spec)
        self._order.apply_event(ClusterReconfigured(spec=spec))
        self.update_hold_reasons()
        self._view.remove_agents(plans_before.keys() - self._plans.agents.keys())
        self._commands.retain_supervisors(set(self._plans.agents))
        self._children.reconfigure(self._plans.build_all_plans())
        self._send_changed_agent_plans(plans_before, by=by)
        self._user_actors.replace_changed_actors(actors_before)
        self._replace_outdated_actors(before, spec, balancers_before)
        self._floating_agents.on_spec_changed(before)
        if before.log_level != spec.log_level:
            self._owner.send(self._owner.myAddress, SetLogLevel(level=spec.log_level))

    def make_members_end_with_cluster(self) -> None:
        """Override the configuration so that every member is stopped when the cluster shuts down."""
        change = edit_previous_spec(self._changes.change, with_all_members_killed)
        self.apply(with_all_members_killed(self._changes.desired_spec), change)

    def update_hold_reasons(self) -> set[str]:
        """Recompute why a change keeps agents waiting, and return the agents that began or ceased to wait."""
        supervisors = chain(self._children.state.children, self._plans.agents)
        return self._changes.update_hold_reasons(self._order.state, map(parse_supervisor_name, supervisors))

    def send_agent_plan(self, plan: AgentPlan, *, by: str = "") -> None:
        """Send an agent's plan to its supervisor.

        A supervisor that is being created gets the plan when it has started.
        """
        self._children.send(format_supervisor_name(plan.spec.agent_type), ConfigureAgent(plan=plan, scaled_by=by))
        self._floating_agents.send_job_history(plan.spec.agent_type)

    def _send_changed_agent_plans(self, before: Mapping[str, AgentPlan], *, by: str) -> None:
        for name in before.keys() & self._plans.agents.keys():
            if (after := self._plans.build_agent_plan(name)) != before[name]:
                self.send_agent_plan(after, by=by)

    def _replace_outdated_actors(self, before: ClusterSpec, spec: ClusterSpec, balancers_before: list[str]) -> None:
        if actor_settings.is_balancer_outdated(before, spec):
            for name in set(balancers_before) & set(self._plans.balancers):
                self._children.replace_child(name, _REPLACEMENT_REASON)
        if actor_settings.is_registry_outdated(before, spec):
            self._children.replace_child(REGISTRY_ACTOR_NAME, _REPLACEMENT_REASON)
        elif before.static_agents != spec.static_agents:
            static = actor_settings.list_static_registrations(spec)
            self._children.send(
                REGISTRY_ACTOR_NAME,
                AnnounceRegistrations(owner=STATIC_REGISTRATIONS_OWNER, epoch=0, registrations=static),
            )
        has_new_certificates = list_certificates(before) != list_certificates(spec)
        if actor_settings.is_metrics_actor_outdated(before, spec, has_new_certificates=has_new_certificates):
            self._children.replace_child(METRICS_ACTOR_NAME, _REPLACEMENT_REASON)
        if actor_settings.is_api_outdated(before, spec):
            self._children.replace_child(API_ACTOR_NAME, _REPLACEMENT_REASON)
        if actor_settings.is_notifier_outdated(before, spec, has_new_certificates=has_new_certificates):
            self._children.replace_child(NOTIFIER_ACTOR_NAME, _REPLACEMENT_REASON)
        if actor_settings.is_keeper_outdated(before, spec):
            self._children.replace_child(KEEPER_ACTOR_NAME, _REPLACEMENT_REASON)
