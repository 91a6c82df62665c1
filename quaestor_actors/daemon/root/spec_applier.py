"""Puts a configuration in force by creating, configuring, replacing and removing the root's child actors."""

from __future__ import annotations

from itertools import chain

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import MemberCommand, MemberCommandMessage
from quaestor_actors.actors.messages.hosts import ConfigureHosts
from quaestor_actors.actors.messages.registry import STATIC_REGISTRATIONS_OWNER, AnnounceRegistrations
from quaestor_actors.actors.messages.supervision import SetLogLevel
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.alerts.links import list_page_addresses
from quaestor_actors.core.changes.plan import with_members_killed_at_shutdown
from quaestor_actors.core.changes.verdict import ConfigurationChange, apply_edit_to_last_good_spec
from quaestor_actors.core.diagnosis.certificates import list_certificates
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME, find_managed_etcd
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import MemberState
from quaestor_actors.core.tree import actor_settings
from quaestor_actors.core.tree.cluster_agents import ClusterReconfigured
from quaestor_actors.daemon.root.agent_order import AgentStartOrder
from quaestor_actors.daemon.root.child_plans import (
    API_ACTOR_NAME,
    HOSTS_ACTOR_NAME,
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
from quaestor_actors.daemon.root.view import TreeViewBuilder

_ACTOR_REPLACEMENT_REASON = "its configuration changed"


class ClusterSpecApplier:
    """Creates, reconfigures, replaces and removes the root's child actors to match a new configuration."""

    def __init__(
        self,
        owner: ProcessActor,
        plans: ChildActorPlanner,
        children: ChildActors,
        view: TreeViewBuilder,
        order: AgentStartOrder,
        floating_agents: FloatingAgentManager,
        user_actors: UserActorManager,
        commands: PendingCommands,
    ) -> None:
        self._root_actor = owner
        self._child_actor_planner = plans
        self._config_change_tracker = plans.changes
        self._child_actors = children
        self._tree_view_builder = view
        self._agent_start_order = order
        self._floating_agent_manager = floating_agents
        self._user_actor_manager = user_actors
        self._pending_member_commands = commands

    def apply(self, desired_spec: ClusterSpec, change: ConfigurationChange | None, *, by: str = "") -> None:
        """Start changing the running agents and actors so that they match the configuration `desired_spec`.

        If the change comes from scaling an agent, `by` names the operator who asked for it.
        """
        before, balancers_before, actors_before = (
            self._child_actor_planner.spec,
            self._child_actor_planner.balancers,
            self._child_actor_planner.user_actors,
        )
        self._config_change_tracker.set_desired_spec(desired_spec, change, self._agent_start_order.cluster_agents_state)
        spec = self._config_change_tracker.running_spec
        self._child_actor_planner.spec = self._floating_agent_manager.apply_grant(spec)
        self._agent_start_order.apply_event(ClusterReconfigured(spec=spec))
        with_new_waits = self.update_agent_wait_reasons()
        self._pending_member_commands.drop_commands_of_removed_supervisors(self._child_actor_planner.agents)
        self._child_actors.reconfigure(*self._child_actor_planner.take_changed_plans())
        affected = self._child_actor_planner.take_agents_affected_by_spec()
        self._floating_agent_manager.send_agent_plans(sorted(affected | with_new_waits), scaled_by=by)
        self._user_actor_manager.replace_changed_actors(actors_before)
        self._replace_outdated_actors(before, spec, balancers_before)
        self._floating_agent_manager.on_spec_changed(before)
        if before.hosts != spec.hosts:
            for name in (HOSTS_ACTOR_NAME, API_ACTOR_NAME):
                self._child_actors.send(name, ConfigureHosts(hosts=spec.hosts))
        self._restart_etcd_that_waits_for_other_hosts(before, spec)
        if before.log_level != spec.log_level:
            self._root_actor.send(self._root_actor.myAddress, SetLogLevel(level=spec.log_level))

    def set_all_members_to_stop_on_shutdown(self) -> None:
        """Override the configuration so that every member is stopped when the cluster shuts down."""
        change = apply_edit_to_last_good_spec(self._config_change_tracker.change, with_members_killed_at_shutdown)
        self.apply(with_members_killed_at_shutdown(self._config_change_tracker.desired_spec), change)

    def update_agent_wait_reasons(self) -> set[str]:
        """Recompute why a change keeps agents waiting, and return the agents that began or ceased to wait."""
        supervisors = chain(self._child_actors.state.children, self._child_actor_planner.agents)
        return self._config_change_tracker.update_start_delay_reasons(
            self._agent_start_order.cluster_agents_state,
            map(parse_supervisor_name, supervisors),
            self._tree_view_builder.members,
        )

    def _restart_etcd_that_waits_for_other_hosts(self, before: ClusterSpec, spec: ClusterSpec) -> None:
        """Give a new list of hosts to an etcd that has not served yet. One that serves does not need it."""
        old, new = find_managed_etcd(before), find_managed_etcd(spec)
        member = self._tree_view_builder.members.get(ETCD_MEMBER_NAME)
        if old is None or new is None or member is None or member.state != MemberState.STARTING:
            return
        if old.arguments != new.arguments and compute_launch_fingerprints(old) == compute_launch_fingerprints(new):
            command = MemberCommandMessage(
                command=MemberCommand.RESTART, members=(ETCD_MEMBER_NAME,), requested_by="the new list of hosts"
            )
            self._child_actors.send(format_supervisor_name(new.agent_type), command)

    def _replace_outdated_actors(self, before: ClusterSpec, spec: ClusterSpec, balancers_before: list[str]) -> None:
        if actor_settings.is_balancer_outdated(before, spec):
            for name in set(balancers_before) & set(self._child_actor_planner.balancers):
                self._child_actors.replace_child(name, _ACTOR_REPLACEMENT_REASON)
        if actor_settings.is_registry_outdated(before, spec):
            self._child_actors.replace_child(REGISTRY_ACTOR_NAME, _ACTOR_REPLACEMENT_REASON)
        elif before.static_agents != spec.static_agents:
            static = actor_settings.list_static_registrations(spec)
            self._child_actors.send(
                REGISTRY_ACTOR_NAME,
                AnnounceRegistrations(
                    owner=STATIC_REGISTRATIONS_OWNER, registry_connection_number=0, registrations=static
                ),
            )
        has_new_certificates = list_certificates(before) != list_certificates(spec)
        if actor_settings.is_metrics_actor_outdated(before, spec, has_new_certificates=has_new_certificates):
            self._child_actors.replace_child(METRICS_ACTOR_NAME, _ACTOR_REPLACEMENT_REASON)
        if actor_settings.is_api_outdated(before, spec):
            self._child_actors.replace_child(API_ACTOR_NAME, _ACTOR_REPLACEMENT_REASON)
        has_new_links = list_page_addresses(before, "") != list_page_addresses(spec, "")
        if actor_settings.is_notifier_outdated(
            before, spec, has_new_certificates=has_new_certificates, has_new_links=has_new_links
        ):
            self._child_actors.replace_child(NOTIFIER_ACTOR_NAME, _ACTOR_REPLACEMENT_REASON)
        if actor_settings.is_keeper_outdated(before, spec):
            self._child_actors.replace_child(KEEPER_ACTOR_NAME, _ACTOR_REPLACEMENT_REASON)
