"""Puts a configuration in force by creating, configuring, replacing and removing the root's child actors."""

from __future__ import annotations

from itertools import chain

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
from quaestor_actors.daemon.root import agent_order
from quaestor_actors.daemon.root.child_plans import (
    API_ACTOR_NAME,
    HOSTS_ACTOR_NAME,
    KEEPER_ACTOR_NAME,
    METRICS_ACTOR_NAME,
    NOTIFIER_ACTOR_NAME,
    REGISTRY_ACTOR_NAME,
    format_supervisor_name,
    parse_supervisor_name,
)
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.user_actors import replace_changed_actors


def apply_spec(
    root: RootContext, desired_spec: ClusterSpec, change: ConfigurationChange | None, *, by: str = ""
) -> None:
    """Start changing the running agents and actors so that they match the configuration `desired_spec`.

    If the change comes from scaling an agent, `by` names the operator who asked for it.
    """
    before, balancers_before, actors_before = root.plans.spec, root.plans.balancers, root.plans.user_actors
    root.changes.set_desired_spec(desired_spec, change, root.agent_states)
    spec = root.changes.running_spec
    root.plans.spec = root.apply_grant(spec)
    agent_order.apply_event(root, ClusterReconfigured(spec=spec))
    with_new_waits = update_agent_wait_reasons(root)
    root.pending_commands.drop_commands_of_removed_supervisors(root.plans.agents)
    root.children.reconfigure(*root.plans.take_changed_plans())
    root.on_spec_changed()
    affected = root.plans.take_agents_affected_by_spec()
    root.send_agent_plans(sorted(affected | with_new_waits), scaled_by=by)
    replace_changed_actors(root, actors_before)
    _replace_outdated_actors(root, before, spec, balancers_before)
    if root.floating is not None:
        root.floating.on_spec_changed(before)
    if before.hosts != spec.hosts:
        for name in (HOSTS_ACTOR_NAME, API_ACTOR_NAME):
            root.children.send(name, ConfigureHosts(hosts=spec.hosts))
    _restart_etcd_that_waits_for_other_hosts(root, before, spec)
    if before.log_level != spec.log_level:
        root.send(root.myAddress, SetLogLevel(level=spec.log_level))


def set_all_members_to_stop_on_shutdown(root: RootContext) -> None:
    """Override the configuration so that every member is stopped when the cluster shuts down."""
    change = apply_edit_to_last_good_spec(root.changes.change, with_members_killed_at_shutdown)
    apply_spec(root, with_members_killed_at_shutdown(root.changes.desired_spec), change)


def update_agent_wait_reasons(root: RootContext) -> set[str]:
    """Recompute why a change keeps agents waiting, and return the agents that began or ceased to wait."""
    supervisors = chain(root.children.state.children, root.plans.agents)
    return root.changes.update_start_delay_reasons(
        root.agent_states, map(parse_supervisor_name, supervisors), root.members
    )


def _restart_etcd_that_waits_for_other_hosts(root: RootContext, before: ClusterSpec, spec: ClusterSpec) -> None:
    """Give a new list of hosts to an etcd that has not served yet. One that serves does not need it."""
    old, new = find_managed_etcd(before), find_managed_etcd(spec)
    member = root.members.get(ETCD_MEMBER_NAME)
    if old is None or new is None or member is None or member.state != MemberState.STARTING:
        return
    if old.arguments != new.arguments and compute_launch_fingerprints(old) == compute_launch_fingerprints(new):
        command = MemberCommandMessage(
            command=MemberCommand.RESTART, members=(ETCD_MEMBER_NAME,), requested_by="the new list of hosts"
        )
        root.children.send(format_supervisor_name(new.agent_type), command)


def _replace_outdated_actors(
    root: RootContext, before: ClusterSpec, spec: ClusterSpec, balancers_before: list[str]
) -> None:
    has_new_certificates = list_certificates(before) != list_certificates(spec)
    has_new_links = list_page_addresses(before, "") != list_page_addresses(spec, "")
    balancers = set(balancers_before) & set(root.plans.balancers)
    is_outdated = {
        **dict.fromkeys(balancers, actor_settings.is_balancer_outdated(before, spec)),
        REGISTRY_ACTOR_NAME: actor_settings.is_registry_outdated(before, spec),
        METRICS_ACTOR_NAME: actor_settings.is_metrics_actor_outdated(
            before, spec, has_new_certificates=has_new_certificates
        ),
        API_ACTOR_NAME: actor_settings.is_api_outdated(before, spec),
        NOTIFIER_ACTOR_NAME: actor_settings.is_notifier_outdated(
            before, spec, has_new_certificates=has_new_certificates, has_new_links=has_new_links
        ),
        KEEPER_ACTOR_NAME: actor_settings.is_keeper_outdated(before, spec),
    }
    for name in filter(is_outdated.get, is_outdated):
        root.children.replace_child(name, "its configuration changed")
    if not is_outdated[REGISTRY_ACTOR_NAME] and before.static_agents != spec.static_agents:
        static = actor_settings.list_static_registrations(spec)
        root.children.send(
            REGISTRY_ACTOR_NAME,
            AnnounceRegistrations(owner=STATIC_REGISTRATIONS_OWNER, registry_connection_number=0, registrations=static),
        )
