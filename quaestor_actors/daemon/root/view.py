"""Builds the status of the supervision tree from actors' reports, and finds what changed since it was sent."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages import view
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.balancer import BalancerChanged
from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.supervision import ListenStatusReported
from quaestor_actors.actors.messages.view import (
    ActorView,
    AgentView,
    ConfigurationView,
    CoordinationView,
    MemberView,
    RegistryView,
    SilenceView,
    TreeView,
)
from quaestor_actors.adapters.machine.package_version import get_package_version
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME
from quaestor_actors.core.hosts.floating import list_placeable_agents
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.core.states import ActorState, MemberState
from quaestor_actors.core.tree import cluster_agents, silence
from quaestor_actors.core.tree.child_actors import ChildActor
from quaestor_actors.core.tree.cluster_agents import ClusterAgents, TrackedAgent
from quaestor_actors.core.wire_message import NEWEST_PROTOCOL_VERSION
from quaestor_actors.daemon.root.child_plans import (
    PROBER_ACTOR_NAME,
    SUPERVISOR_CARRIER_ACTOR_NAME,
    ChildActorPlanner,
    format_supervisor_name,
    parse_supervisor_name,
)
from quaestor_actors.daemon.root.events import RootEventRecorder

SILENCE_CHECK_WAKE_KEY = "silence"
_STATES_SHOWING_ETCD_OUTAGE = frozenset(
    {MemberState.STARTING, MemberState.SERVING, MemberState.BACKING_OFF, MemberState.FAILED}
)
"""The states in which the status of etcd's process shows the keeper's explanation of an outage as its reason.

They include `serving`, because an etcd server without a majority still passes its health check.
"""


class TreeViewBuilder:
    """Stores the latest reports of the root's child actors, and builds status views from them.

    It records the events that the reports imply, and decides nothing.
    """

    def __init__(
        self,
        root: TreeActor,
        plans: ChildActorPlanner,
        children: ChildActors,
        events: RootEventRecorder,
        configuration: ConfigurationView | None,
    ) -> None:
        """Create a builder that has no reports from child actors yet, only the latest configuration's status."""
        self._root_actor = root
        self._child_actor_planner = plans
        self._child_actors = children
        self._event_recorder = events
        self.members: dict[str, MemberView] = {}
        """The state of each member as its supervisor last reported it, by member name.

        For status output use `build_tree_view` or `detect_silent_actors`, which allow for unresponsive supervisors.
        """
        self._incarnations_by_supervisor: dict[str, int] = {}
        """The incarnation of each supervisor at the time of its last report."""
        self._supervisor_liveness = self._prober_liveness = silence.SupervisorResponsivenessState()
        self._etcd_unavailable_reason = ""
        """Why this host's etcd does not serve, according to its keeper."""
        self._balancer_address: str | None = None
        self._last_registry_report: RegistryView | None = None
        self._silences: tuple[SilenceView, ...] = ()
        self._ended_silences: tuple[SilenceView, ...] = ()
        self.configuration = configuration
        self.configuration_reload_count = 0
        """The number of configurations that the root has received since its start."""
        self._restart_times_by_supervisor: dict[str, tuple[float, ...]] = {}
        self._last_published_actor_views: dict[str, ActorView] = {}
        self._last_published_agent_views: dict[str, AgentView] = {}
        self._child_actors_at_last_publish: Mapping[str, ChildActor] = {}
        """The child actors as they were when the last views were built, for detecting changes."""
        self._agents_at_last_publish: dict[str, tuple[TrackedAgent, AgentSpec]] = {}
        self._package_version = get_package_version()
        self._started_at = root.env.wall_clock()

    def apply_agent_report(self, message: AgentChanged) -> TreeChanged | None:
        """Apply a report of an agent's current supervisor; return the changes of its members."""
        self._restart_times_by_supervisor[message.agent] = message.restarts
        self._incarnations_by_supervisor[message.agent] = message.incarnation
        gone = self._list_members_removed_by_report(message)
        self.members.update({member.member: member for member in message.members})
        for name in gone:
            self.members.pop(name, None)
        return (
            TreeChanged(members=tuple(map(self._with_health_check_status, message.members)), gone=gone)
            if message.members or gone
            else None
        )

    def _list_members_removed_by_report(self, message: AgentChanged) -> tuple[str, ...]:
        if not message.has_all_members:
            return message.removed_members
        # The last supervisor may have ended before it reported the members that it removed.
        there = {member.member for member in message.members}
        known = (name for name in self.members if _get_supervisor_name(name) == message.agent)
        return tuple(name for name in known if name not in there)

    def set_silences(self, versions: tuple[SilenceView, ...], *, at: float) -> TreeChanged | None:
        """Store the latest versions of the silences; return a change if others are in force than before."""
        before, self._silences = self._silences, tuple(each for each in versions if each.until > at)
        self._ended_silences = tuple(each for each in versions if each.until <= at)
        return None if before == self._silences else TreeChanged(silences=self._silences)

    def apply_balancer_report(self, message: BalancerChanged) -> TreeChanged:
        """Apply a report of a balancer; return the changes of its locations."""
        self._balancer_address = message.address
        self._event_recorder.record_location_changes(message.locations)
        return TreeChanged(locations=message.locations)

    def apply_registry_report(self, registry: RegistryView) -> TreeChanged | None:
        """Store the registry's status report, and return a tree change for it unless only its counters changed.

        The counters change all the time, so they alone are not published.
        """
        before, self._last_registry_report = self._last_registry_report, registry
        if before is not None and _summarize_registry(before) == _summarize_registry(registry):
            return None
        self._event_recorder.record_registry_state(before, registry)
        return TreeChanged(registry=registry)

    def apply_port_report(self, message: ListenStatusReported) -> TreeChanged:
        """Return a tree change with a message on the address that an actor listens on, or why it cannot."""
        if message.error:
            self._event_recorder.record_listen_error(message.name, message.error)
        return TreeChanged(said=(message.error or f"{message.name} on {message.address}",))

    def set_configuration(self, configuration: ConfigurationView) -> TreeChanged:
        """Store the status of the latest configuration, and return the `TreeChanged` message that announces it."""
        self._event_recorder.record_configuration_result(self.configuration, configuration)
        self.configuration = configuration
        return TreeChanged(configuration=configuration)

    def detect_silent_actors(self) -> TreeChanged | None:
        """Check whether the supervisors and the prober respond, and return the resulting changes of members.

        A member's state is unknown while its supervisor, or the prober that checks its health, does not respond.

        The next check is scheduled with the root's timer `SILENCE_CHECK_WAKE_KEY`.
        """
        children = self._child_actors.state.children
        if not children.keys() >= self._incarnations_by_supervisor.keys():
            self._incarnations_by_supervisor = {
                name: each for name, each in self._incarnations_by_supervisor.items() if name in children
            }
        before, prober_before = self._supervisor_liveness, self._prober_liveness
        self._supervisor_liveness = self._find_silent_supervisors(
            SUPERVISOR_CARRIER_ACTOR_NAME, before, self._incarnations_by_supervisor
        )
        probers = {PROBER_ACTOR_NAME: children[PROBER_ACTOR_NAME].incarnation} if PROBER_ACTOR_NAME in children else {}
        self._prober_liveness = self._find_silent_supervisors(PROBER_ACTOR_NAME, prober_before, probers)
        times = (
            each.next_check_at
            for each in (self._supervisor_liveness, self._prober_liveness)
            if each.next_check_at is not None
        )
        self._root_actor.wake_at(SILENCE_CHECK_WAKE_KEY, min(times, default=None))
        names = (
            before.unresponsive_since_by_supervisor.keys()
            ^ self._supervisor_liveness.unresponsive_since_by_supervisor.keys()
        )
        if (
            prober_before.unresponsive_since_by_supervisor.keys()
            != self._prober_liveness.unresponsive_since_by_supervisor.keys()
        ):
            names |= {
                _get_supervisor_name(name)
                for name, each in self.members.items()
                if self._is_health_checked_by_prober(each)
            }
        if not names:
            return None
        members = (each for name, each in self.members.items() if _get_supervisor_name(name) in names)
        return TreeChanged(members=tuple(map(self._with_unknown_state_if_silent, members)))

    def _find_silent_supervisors(
        self, name: str, before: silence.SupervisorResponsivenessState, reporters: Mapping[str, int]
    ) -> silence.SupervisorResponsivenessState:
        children, now = self._child_actors.state.children, self._root_actor.env.clock()
        if (carrier := children.get(name)) is None:
            return silence.SupervisorResponsivenessState()
        activity = (
            self._child_actors.read_child_cpu_activity(name)
            if silence.needs_carrier_cpu_sample(before, carrier, now)
            else None
        )
        supervisors = ((children[each], incarnation) for each, incarnation in reporters.items())
        return silence.find_unresponsive_supervisors(before, carrier, supervisors, activity, now)

    @property
    def is_liveness_ping_pending(self) -> bool:
        """Whether a ping to the process that runs the supervisors, or to the prober, is still unanswered."""
        return self._supervisor_liveness.is_carrier_ping_pending or self._prober_liveness.is_carrier_ping_pending

    def _is_health_checked_by_prober(self, member: MemberView) -> bool:
        spec = self._child_actor_planner.agents.get(_get_supervisor_name(member.member))
        is_probed = spec is not None and spec.probe.kind.is_run_by_prober
        return is_probed and member.state in {MemberState.SERVING, MemberState.DEGRADED}

    def _with_unknown_state_if_silent(self, member: MemberView) -> MemberView:
        if (
            since := self._supervisor_liveness.unresponsive_since_by_supervisor.get(_get_supervisor_name(member.member))
        ) is not None:
            return view.mark_member_unknown(member, "its supervisor", since=self._root_actor.to_wall_clock_time(since))
        return self._with_health_check_status(member)

    def _with_health_check_status(self, member: MemberView) -> MemberView:
        if (
            since := self._prober_liveness.unresponsive_since_by_supervisor.get(PROBER_ACTOR_NAME)
        ) is not None and self._is_health_checked_by_prober(member):
            return view.mark_member_unknown(member, "the prober", since=self._root_actor.to_wall_clock_time(since))
        if (
            self._etcd_unavailable_reason
            and member.member == ETCD_MEMBER_NAME
            and member.state in _STATES_SHOWING_ETCD_OUTAGE
        ):
            return replace(member, reason=self._etcd_unavailable_reason)
        return member

    def set_etcd_unavailable_reason(self, reason: str) -> TreeChanged | None:
        """Store why this host's etcd does not serve, and return the etcd member's update as a tree change."""
        self._etcd_unavailable_reason = reason
        member = self.members.get(ETCD_MEMBER_NAME)
        return None if member is None else TreeChanged(members=(self._with_unknown_state_if_silent(member),))

    def remove_agents(self, names: set[str]) -> None:
        """Remove agents that are no longer configured."""
        for name in names:
            self._last_published_agent_views.pop(parse_supervisor_name(name), None)
            self._restart_times_by_supervisor.pop(name, None)

    def remove_members_without_agent(self) -> TreeChanged | None:
        """Forget the members whose supervisor was removed, and return the change that announces it, or None."""
        agents = self._child_actors.state.children
        if agents.keys() >= self._child_actors_at_last_publish.keys():
            return None
        gone = tuple(name for name in self.members if _get_supervisor_name(name) not in agents)
        for name in gone:
            del self.members[name]
        return TreeChanged(gone=gone) if gone else None

    def collect_actor_and_agent_changes(self, agents: ClusterAgents) -> TreeChanged | None:
        """Return the changes of actors and agents since the last call, and record the events of actors.

        Args:
            agents: the current state of the agents.
        """
        actors = self._collect_changed_actors()
        # The carrier's event covers all actors that it carried.
        children = self._child_actors.state.children
        actors = {name: actor for name, actor in actors.items() if not children[name].was_ended_by_carrier_exit}
        before = {
            name: self._last_published_actor_views[name] for name in actors if name in self._last_published_actor_views
        }
        changed_actors = tuple(new for name, new in actors.items() if _has_actor_changed(new, before.get(name)))
        self._event_recorder.record_actor_changes(before, actors)
        self._last_published_actor_views.update(actors)
        changed_agents = self._collect_changed_agents(agents)
        if not changed_actors and not changed_agents:
            return None
        return TreeChanged(actors=changed_actors, agents=changed_agents)

    def _collect_changed_actors(self) -> dict[str, ActorView]:
        """Return the views of the child actors that may have changed, and forget the actors that were removed.

        This runs after every message from a child actor. To be fast, it skips each actor whose record is the same

        object as in the last call.
        """
        children, seen = self._child_actors.state.children, self._child_actors_at_last_publish
        changed = [child for name, child in children.items() if seen.get(name) is not child]
        self._child_actors_at_last_publish = children
        if any(name not in children for name in seen):
            self._last_published_actor_views = {
                name: actor_view for name, actor_view in self._last_published_actor_views.items() if name in children
            }
        return {child.spec.name: self._build_child_view(child) for child in changed}

    def _collect_changed_agents(self, agents: ClusterAgents) -> tuple[AgentView, ...]:
        kept, before = self._child_actor_planner.agents, self._agents_at_last_publish
        self._agents_at_last_publish = {
            name: (agent, kept[format_supervisor_name(name)])
            for name, agent in agents.agents.items()
            if format_supervisor_name(name) in kept
        }
        changed = []
        for name, (agent, spec) in self._agents_at_last_publish.items():
            known = before.get(name)
            # An agent that may not start yet is always checked, because what it waits for depends on other agents.
            if agent.may_start and known is not None and known[0] is agent and known[1] is spec:
                continue
            # New times alone are not a change. They appear only when someone requests the whole tree.
            new = replace(self._build_agent_view(agents, name, spec), recent_restarts=(), settles_at=None)
            if self._last_published_agent_views.get(name) != new:
                changed.append(new)
                self._last_published_agent_views[name] = new
        for name in before.keys() - self._agents_at_last_publish.keys():
            self._last_published_agent_views.pop(name, None)
        return tuple(changed)

    def build_tree_view(self, agents: ClusterAgents, coordination: CoordinationView | None) -> TreeView:
        """Return the view of the whole tree.

        Args:
            agents: the current state of the agents.
            coordination: the last report of the coordinator.
        """
        root = ActorView(
            name=self._root_actor.identity.name,
            parent=None,
            state=(ActorState.STOPPING if self._child_actors.state.is_stopping else ActorState.RUNNING).value,
            reason="",
            since=self._started_at,
            pid=os.getpid(),
            restarts=self._root_actor.identity.incarnation - 1,
        )
        # The configuration does not say which floating members run here, so all their numbers count.
        wanted = {
            str(MemberName.build(agent.agent_type, number)): agent
            for agent in self._child_actor_planner.changes.desired_spec.agents
            for number in range(1, agent.process_count + 1)
        }
        expected = (name for name, agent in wanted.items() if agent.floating is None and not agent.is_builtin_balancer)
        api = self._child_actor_planner.spec.api
        return TreeView(
            cluster=self._root_actor.identity.cluster,
            actors=(root, *self._build_actor_views()),
            agents=tuple(self._build_agent_views(agents)),
            members=tuple(
                map(self._with_unknown_state_if_silent, self.members.values())
                if self._supervisor_liveness.unresponsive_since_by_supervisor
                or self._prober_liveness.unresponsive_since_by_supervisor
                or self._etcd_unavailable_reason
                else self.members.values()
            ),
            balancer_address=self._balancer_address if self._child_actor_planner.spec.balancer is not None else None,
            registry=self._last_registry_report,
            reloads=self.configuration_reload_count,
            configuration=self._child_actor_planner.spec.digest,
            scaled=tuple(agent for agent, _ in self._child_actor_planner.spec.scaled),
            version=self._package_version,
            drain=self._child_actor_planner.drain,
            silences=self._silences,
            ended_silences=self._ended_silences,
            protocol=NEWEST_PROTOCOL_VERSION,
            coordination=coordination,
            change=self.configuration,
            xds_address=self._format_xds_address(),
            api_url=None if api is None else api.own_url,
            page_url=None if api is None else api.public_url,
            strategy=self._child_actor_planner.spec.strategy.value,
            to_add=tuple(name for name in expected if name not in self.members),
            to_remove=tuple(name for name in self.members if name not in wanted),
            floating=tuple(
                slot.member_name
                for each in list_placeable_agents(self._child_actor_planner.spec)
                for slot in each.slots
            ),
        )

    def _format_xds_address(self) -> str | None:
        balancer = self._child_actor_planner.spec.balancer
        return None if balancer is None or balancer.xds is None else join_address(balancer.host_name, balancer.xds.port)

    def _build_agent_views(self, agents: ClusterAgents) -> list[AgentView]:
        kept = self._child_actor_planner.agents
        names = [name for name in agents.agents if format_supervisor_name(name) in kept]
        return [self._build_agent_view(agents, name, kept[format_supervisor_name(name)]) for name in names]

    def _build_agent_view(self, agents: ClusterAgents, name: str, spec: AgentSpec) -> AgentView:
        agent, intensity = agents.agents[name], spec.restart.intensity
        return AgentView(
            agent=name,
            phase=agent.report.phase.value,
            reason=agent.report.reason,
            waits_for=tuple(cluster_agents.list_unmet_dependencies(agents, name)) if not agent.may_start else (),
            startup_retries=max(1, self._child_actor_planner.spec.startup_retries),
            restart_limit=None if intensity is None else intensity.limit,
            restart_period_s=None if intensity is None else intensity.period_s,
            recent_restarts=self._restart_times_by_supervisor.get(format_supervisor_name(name), ()),
            to_replace=agent.report.to_replace,
            aborted=agent.report.rollout_abort_reason,
            rolling_restarts=agent.report.rolling_restart_count,
            affected=agent.report.members_affected_by_change,
            changed=agent.report.changed,
            is_one_off=agent.report.is_one_off,
            strategy=spec.restart.strategy.value,
            restart=spec.restart.type.value,
            depends_on=tuple(other for other, _ in spec.depends_on),
            settles_at=None
            if agent.report.settles_at is None
            else self._root_actor.to_wall_clock_time(agent.report.settles_at),
        )

    def _build_actor_views(self) -> list[ActorView]:
        return [self._build_child_view(child) for child in self._child_actors.state.children.values()]

    def _build_child_view(self, child: ChildActor) -> ActorView:
        return view.build_actor_view(
            child, parent=self._root_actor.identity.name, since=self._root_actor.to_wall_clock_time(child.since)
        )


def _get_supervisor_name(member: str) -> str:
    return format_supervisor_name(MemberName.parse(member).agent)


def _summarize_registry(registry: RegistryView) -> tuple[str, bool, str]:
    """Return the fields of the registry's status whose changes are published to the launcher and the notifier."""
    return registry.state, registry.size_bytes is None, registry.space_warning


def _has_actor_changed(new: ActorView, old: ActorView | None) -> bool:
    return old is None or replace(new, since=old.since, reason=old.reason, crashed_at=old.crashed_at) != old
