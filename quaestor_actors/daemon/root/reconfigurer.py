"""Puts a configuration in force step by step: creates, configures, replaces and removes the root's children."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain

from quaestor_actors.actors.messages.agent import MemberCommand, MemberCommandMessage
from quaestor_actors.actors.messages.hosts import ConfigureHosts
from quaestor_actors.actors.messages.launcher import (
    ApplyClusterSpec,
    ApplySpecDifference,
    ConfigurationTrialEnded,
    SpecReloaded,
)
from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest
from quaestor_actors.actors.messages.registry import STATIC_REGISTRATIONS_OWNER, AnnounceRegistrations
from quaestor_actors.actors.messages.supervision import SetLogLevel
from quaestor_actors.actors.messages.view import ConfigurationView
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.alerts.links import list_page_addresses
from quaestor_actors.core.changes.plan import build_plan, with_members_ending
from quaestor_actors.core.changes.planning import plan_change
from quaestor_actors.core.changes.verdict import ConfigurationChange, edit_previous
from quaestor_actors.core.diagnosis.certificates import list_certificates
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME, find_managed_etcd
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.core.tree import actor_settings
from quaestor_actors.core.tree.cluster_agents import ClusterReconfigured
from quaestor_actors.core.wire_message import fill_missing_fields
from quaestor_actors.daemon.root import agent_order
from quaestor_actors.daemon.root.child_plans import (
    API,
    HOSTS,
    KEEPER,
    METRICS,
    NOTIFIER,
    REGISTRY,
    format_supervisor_name,
    parse_supervisor_name,
)
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.member_commands import MemberCommands
from quaestor_actors.daemon.root.releases import Releases
from quaestor_actors.daemon.root.running_members import describe_members
from quaestor_actors.daemon.root.status import Status


class Reconfigurer:
    def __init__(self, root: RootContext, status: Status, releases: Releases, commands: MemberCommands) -> None:
        self._root, self._status, self._releases, self._commands = root, status, releases, commands
        self._received = 0
        """How many configurations the launcher has sent."""
        self._received_agents = root.changes.desired.agents

    def reload(self, message: ApplyClusterSpec) -> None:
        root = self._root
        self._received += 1
        self._received_agents = message.spec.agents
        if not message.is_spec_already_running:
            self._status.reloads += 1
            plan = message.plan or build_plan(root.plans.spec, message.spec)
            root.events.record_reload(plan)
            root.launcher.send(SpecReloaded(plan=plan))
            if plan.refusal is not None:
                return
            if not plan.actions:
                agent_order.retry_awaited_steps(root)
                if message.spec.release == root.changes.desired.release:
                    self._releases.confirm()
        elif message.scaled_agent and message.plan is not None:
            root.events.record_scaling(message.scaled_agent, message.plan, by=message.scaled_by)
        self._apply(message.spec, message.change, scaled_by=message.scaled_by)

    def reload_difference(self, message: ApplySpecDifference) -> None:
        if message.number != self._received + 1:
            # The next root gets the whole configuration.
            raise RuntimeError(f"got configuration message {message.number} after {self._received}")
        self.reload(message.restore(self._received_agents))

    def advance(self) -> None:
        """Begin the steps that are due, and tell the launcher when the trial has a verdict."""
        root, changes = self._root, self._root.changes
        if root.children.state.is_stopping:
            return
        if changes.forget_finished_runs(root.cluster, root.members):
            self._apply(changes.desired, changes.change)
        unplaced = () if changes.change is None or root.floating is None else root.floating.find_unplaced()
        agents, verdict = changes.advance(root.cluster, unplaced)
        root.send_plans(sorted(agents | self._update_holds()))
        if verdict is not None:
            root.launcher.send(ConfigurationTrialEnded(verdict=verdict))
        shown = self._status.configuration
        if shown is not None and changes.describe_step(shown.number) not in {None, shown.step}:
            self.publish(shown)

    def publish(self, configuration: ConfigurationView) -> None:
        step = self._root.changes.describe_step(configuration.number) or ""
        self._status.set_configuration(replace(configuration, step=step))

    def plan(self, request: PlanRequest) -> PlanReply:
        fill_missing_fields(request.spec)
        root, agents = self._root, self._root.cluster.agents

        def is_completed(name: str) -> bool:
            return name in agents and agents[name].report.phase is AgentPhase.DONE

        members = describe_members(root.members, is_completed, request.spec, root.env.ports, root.env.processes)
        planned = plan_change(root.changes.desired, root.changes.change, request.spec, members)
        return PlanReply(request_id=request.request_id, plan=planned.plan)

    def include_all_members_in_stop(self) -> None:
        change = edit_previous(self._root.changes.change, with_members_ending)
        self._apply(with_members_ending(self._root.changes.desired), change)

    def _apply(self, desired: ClusterSpec, change: ConfigurationChange | None, *, scaled_by: str = "") -> None:
        root, plans = self._root, self._root.plans
        before, balancers_before, actors_before = plans.spec, plans.balancers, plans.user_actors
        root.changes.set_desired(desired, change, root.cluster)
        spec = root.changes.running_spec
        plans.set_spec(root.apply_grant(spec))
        agent_order.decide(root, ClusterReconfigured(spec=spec))
        with_new_holds = self._update_holds()
        self._commands.forget_removed_agents()
        root.children.reconfigure(*plans.take_changed_children())
        self._releases.on_spec_changed()
        root.send_plans(sorted(plans.take_affected_agents() | with_new_holds), scaled_by=scaled_by)

        for name, actor in plans.user_actors.items():
            if name in actors_before and actor.made_of != actors_before[name].made_of:
                root.children.replace(name, "its configuration changed")
        self._replace_outdated(before, spec, set(balancers_before) & set(plans.balancers))
        if root.floating:
            root.floating.on_spec_changed(before)
        if before.hosts != spec.hosts:
            for name in (HOSTS, API):
                root.children.send(name, ConfigureHosts(hosts=spec.hosts))
        self._restart_waiting_etcd(before, spec)
        if before.log_level != spec.log_level:
            root.send(root.myAddress, SetLogLevel(level=spec.log_level))

    def _update_holds(self) -> set[str]:
        root = self._root
        supervised = map(parse_supervisor_name, chain(root.children.state.children, root.plans.agents))
        return root.changes.update_holds(root.cluster, supervised, root.members)

    def _replace_outdated(self, before: ClusterSpec, spec: ClusterSpec, balancers: set[str]) -> None:
        has_new_certificates = list_certificates(before) != list_certificates(spec)
        has_new_inputs = list_page_addresses(before, "") != list_page_addresses(spec, "") or has_new_certificates
        is_outdated = {
            **dict.fromkeys(balancers, actor_settings.is_balancer_outdated(before, spec)),
            REGISTRY: actor_settings.is_registry_outdated(before, spec),
            METRICS: actor_settings.is_metrics_outdated(before, spec, has_new_certificates=has_new_certificates),
            API: actor_settings.is_api_outdated(before, spec),
            NOTIFIER: actor_settings.is_notifier_outdated(before, spec, has_new_inputs=has_new_inputs),
            KEEPER: actor_settings.is_keeper_outdated(before, spec),
        }
        for name in filter(is_outdated.get, is_outdated):
            self._root.children.replace(name, "its configuration changed")
        if not is_outdated[REGISTRY] and before.static_agents != spec.static_agents:
            owner, static = STATIC_REGISTRATIONS_OWNER, actor_settings.list_static_registrations(spec)
            self._root.children.send(REGISTRY, AnnounceRegistrations(owner=owner, connection=0, registrations=static))

    def _restart_waiting_etcd(self, before: ClusterSpec, spec: ClusterSpec) -> None:
        """Give a new list of hosts to an etcd that has not served yet. One that serves does not need it."""
        old, new = find_managed_etcd(before), find_managed_etcd(spec)
        member = self._root.members.get(ETCD_MEMBER_NAME)
        if old is None or new is None or member is None or member.state != MemberState.STARTING:
            return
        if old.arguments != new.arguments and compute_launch_fingerprints(old) == compute_launch_fingerprints(new):
            by = "the new list of hosts"
            restart = MemberCommandMessage(command=MemberCommand.RESTART, members=(ETCD_MEMBER_NAME,), requested_by=by)
            self._root.children.send(format_supervisor_name(new.agent_type), restart)
