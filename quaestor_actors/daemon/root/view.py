"""Builds the status of the supervision tree from actors' reports, and reports each step to the launcher."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from dataclasses import replace

from quaestor_actors.actors.messages import view
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.balancer import BalancerChanged
from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.supervision import ListenStatusReported
from quaestor_actors.actors.messages.view import (
    ActorView,
    ConfigurationView,
    MemberView,
    RegistryView,
    SilenceView,
    TreeView,
)
from quaestor_actors.adapters.machine.package_version import get_package_version
from quaestor_actors.core.chunked_map import ChunkedMap
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import ActorState, MemberState
from quaestor_actors.core.tree import silence
from quaestor_actors.core.tree.child_actors import ChildActor
from quaestor_actors.core.wire_message import NEWEST_PROTOCOL_VERSION
from quaestor_actors.daemon.root.actor_views import ActorAndAgentViews
from quaestor_actors.daemon.root.child_plans import (
    PROBER_ACTOR_NAME,
    SUPERVISOR_CARRIER_ACTOR_NAME,
    format_supervisor_name,
    parse_supervisor_name,
)
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.util.data_classes import dataclass

_Liveness = silence.SupervisorResponsivenessState
_STATES_SHOWING_ETCD_OUTAGE = frozenset(
    {MemberState.STARTING, MemberState.SERVING, MemberState.BACKING_OFF, MemberState.FAILED}
)
"""The states in which the status of etcd's process shows the keeper's explanation of an outage as its reason.

They include `serving`, because an etcd server without a majority still passes its health check.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class _MemberLists:
    """The lists of members in the view of the whole tree, for one specification and one version of the reports."""

    spec: ClusterSpec
    members_version: int
    wanted: Mapping[str, bool]
    """The configured members, each with whether it always runs on this host."""
    members: tuple[MemberView, ...]
    to_add: tuple[str, ...]
    to_remove: tuple[str, ...]
    floating: tuple[str, ...]


class TreeViewBuilder:
    """Stores the latest reports of the root's child actors, and builds status views from them.

    It records the events that the reports imply, and decides nothing.
    """

    def __init__(self, root: RootContext) -> None:
        self._root = root
        self._incarnations_by_supervisor: dict[str, int] = {}
        """The incarnation of each supervisor at the time of its last report."""
        self._supervisor_liveness = self._prober_liveness = _Liveness()
        self._etcd_unavailable_reason = ""
        """Why this host's etcd does not serve, according to its keeper."""
        self._balancer_address: str | None = None
        self._last_registry_report: RegistryView | None = None
        self._silences: tuple[SilenceView, ...] = ()
        self._ended_silences: tuple[SilenceView, ...] = ()
        self.configuration = root.start.configuration
        self.configuration_reload_count = 0
        """The number of configurations that the root has received since its start."""
        self._views = ActorAndAgentViews(root, root.events)
        self._children_at_last_check: ChunkedMap[ChildActor] = ChunkedMap()
        """The child actors as they were at the last check for silent ones."""
        self._reporters_since_last_check: set[str] = set()
        self._member_lists: _MemberLists | None = None
        self._all_actor_views: tuple[ActorView | None, tuple[ActorView, ...], tuple[ActorView, ...]] = None, (), ()
        """The root's view, the children's views, and both together, as in the last view of the whole tree."""
        self._package_version = get_package_version()
        self._started_at = root.env.wall_clock()

    def apply_agent_report(self, message: AgentChanged) -> None:
        """Apply a report of an agent's current supervisor."""
        self._incarnations_by_supervisor[message.agent] = message.incarnation
        self._reporters_since_last_check.add(message.agent)
        gone = self._list_members_removed_by_report(message)
        self._root.members.update_agent(parse_supervisor_name(message.agent), message.members, gone)
        if message.members or gone:
            members = tuple(map(self._with_health_check_status, message.members))
            self._root.launcher.report(TreeChanged(members=members, gone=gone))

    def _list_members_removed_by_report(self, message: AgentChanged) -> tuple[str, ...]:
        if not message.has_all_members:
            return message.removed_members
        # The last supervisor may have ended before it reported the members that it removed.
        there = {member.member for member in message.members}
        known = self._root.members.get_agent_members(parse_supervisor_name(message.agent))
        return tuple(name for name in known if name not in there)

    def set_silences(self, versions: tuple[SilenceView, ...], *, at: float) -> None:
        """Store the latest versions of the silences."""
        self._silences = tuple(each for each in versions if each.until > at)
        self._ended_silences = tuple(each for each in versions if each.until <= at)

    def apply_balancer_report(self, message: BalancerChanged) -> None:
        """Apply a balancer's report of its locations."""
        self._balancer_address = message.address
        self._root.events.record_location_changes(message.locations)
        self._root.launcher.report(TreeChanged(locations=message.locations))

    def apply_registry_report(self, registry: RegistryView) -> None:
        """Store the registry's status. Its counters change all the time, so they alone are no step."""
        before, self._last_registry_report = self._last_registry_report, registry
        if before is None or _summarize_registry(before) != _summarize_registry(registry):
            self._root.events.record_registry_state(before, registry)
            self._root.launcher.report(TreeChanged(registry=registry))

    def apply_port_report(self, message: ListenStatusReported) -> None:
        """Report the address that an actor listens on, or why it cannot."""
        if message.error:
            self._root.events.record_listen_error(message.name, message.error)
        self._root.launcher.report(TreeChanged(said=(message.error or f"{message.name} on {message.address}",)))

    def set_configuration(self, configuration: ConfigurationView) -> None:
        """Store the status of the latest configuration."""
        self._root.events.record_configuration_result(self.configuration, configuration)
        self.configuration = configuration
        self._root.launcher.report(TreeChanged(configuration=configuration))

    def detect_silent_actors(self) -> None:
        """Check whether the supervisors and the prober respond.

        A member's state is unknown while its supervisor, or the prober that checks its health, does not respond.
        """
        children = self._root.children.state.children
        changed = (*children.list_changed_names(self._children_at_last_check), *self._reporters_since_last_check)
        self._children_at_last_check, self._reporters_since_last_check = children, set()
        before, prober_before = self._supervisor_liveness, self._prober_liveness
        self._supervisor_liveness = self._find_silent_supervisors(
            SUPERVISOR_CARRIER_ACTOR_NAME, before, self._incarnations_by_supervisor, changed
        )
        probers = {PROBER_ACTOR_NAME: children[PROBER_ACTOR_NAME].incarnation} if PROBER_ACTOR_NAME in children else {}
        self._prober_liveness = self._find_silent_supervisors(PROBER_ACTOR_NAME, prober_before, probers, probers)
        times = (self._supervisor_liveness.next_check_at, self._prober_liveness.next_check_at)
        self._root.call_at(self._root.note_change, min((at for at in times if at is not None), default=None))
        names = _list_changed_liveness(before, self._supervisor_liveness)
        if _list_changed_liveness(prober_before, self._prober_liveness):
            checked = filter(self._is_health_checked_by_prober, self._root.members.values())
            names |= {_get_supervisor_name(each.member) for each in checked}
        if names:
            agents = map(parse_supervisor_name, sorted(names))
            self._report_members(
                each for agent in agents for each in self._root.members.get_agent_members(agent).values()
            )

    def _report_members(self, members: Iterable[MemberView]) -> None:
        self._root.launcher.report(TreeChanged(members=tuple(map(self._with_unknown_state_if_silent, members))))

    def _find_silent_supervisors(
        self, name: str, before: _Liveness, reporters: Mapping[str, int], changed: Iterable[str]
    ) -> _Liveness:
        children, now = self._root.children.state.children, self._root.env.clock()
        if (carrier := children.get(name)) is None:
            return _Liveness()
        needs_sample = silence.needs_carrier_cpu_sample(before, carrier, now)
        activity = self._root.children.read_child_cpu_activity(name) if needs_sample else None
        supervisors = silence.ReportingSupervisors(children, reporters, changed)
        return silence.find_unresponsive_supervisors(before, carrier, supervisors, activity, now)

    @property
    def is_liveness_ping_pending(self) -> bool:
        """Whether a ping to the process that runs the supervisors, or to the prober, is still unanswered."""
        return self._supervisor_liveness.is_carrier_ping_pending or self._prober_liveness.is_carrier_ping_pending

    def _is_health_checked_by_prober(self, member: MemberView) -> bool:
        spec = self._root.plans.agents.get(_get_supervisor_name(member.member))
        is_probed = spec is not None and spec.probe.kind.is_run_by_prober
        return is_probed and member.state in {MemberState.SERVING, MemberState.DEGRADED}

    def _with_unknown_state_if_silent(self, member: MemberView) -> MemberView:
        since = self._supervisor_liveness.unresponsive_since_by_supervisor.get(_get_supervisor_name(member.member))
        if since is not None:
            return view.mark_member_unknown(member, "its supervisor", since=self._root.to_wall_clock_time(since))
        return self._with_health_check_status(member)

    def _with_health_check_status(self, member: MemberView) -> MemberView:
        since = self._prober_liveness.unresponsive_since_by_supervisor.get(PROBER_ACTOR_NAME)
        if since is not None and self._is_health_checked_by_prober(member):
            return view.mark_member_unknown(member, "the prober", since=self._root.to_wall_clock_time(since))
        if (
            self._etcd_unavailable_reason
            and member.member == ETCD_MEMBER_NAME
            and member.state in _STATES_SHOWING_ETCD_OUTAGE
        ):
            return replace(member, reason=self._etcd_unavailable_reason)
        return member

    def set_etcd_unavailable_reason(self, reason: str) -> None:
        """Store why this host's etcd does not serve, which its member shows."""
        self._etcd_unavailable_reason = reason
        if (member := self._root.members.get(ETCD_MEMBER_NAME)) is not None:
            self._report_members([member])

    def remove_supervisor(self, name: str) -> None:
        """Forget a removed supervisor and its members."""
        if self._incarnations_by_supervisor.pop(name, None) is None:
            return
        agent = parse_supervisor_name(name)
        gone = tuple(self._root.members.get_agent_members(agent))
        self._root.members.update_agent(agent, (), gone)
        if gone:
            self._root.launcher.report(TreeChanged(gone=gone))

    def report_actors_and_agents(self) -> None:
        """Report the changes of actors and agents since the last call, and record the events of actors."""
        root = self._root
        change = self._views.update(
            root.children.state.children, root.agent_states.agents, root.plans.spec.startup_retries
        )
        if change != TreeChanged():
            root.launcher.report(change)

    def build_tree_view(self) -> TreeView:
        """Return the view of the whole tree. Its unchanged lists and views are the same objects as in the last one."""
        root = ActorView(
            name=self._root.identity.name,
            parent=None,
            state=(ActorState.STOPPING if self._root.children.state.is_stopping else ActorState.RUNNING).value,
            reason="",
            since=self._started_at,
            pid=os.getpid(),
            restarts=self._root.identity.incarnation - 1,
        )
        # The wall clock may have been set since the last change.
        self.report_actors_and_agents()
        views, lists = self._views, self._update_member_lists()
        children = views.actors.list_views()
        if root != self._all_actor_views[0] or children is not self._all_actor_views[1]:
            self._all_actor_views = root, children, (root, *children)
        spec, api = self._root.plans.spec, self._root.plans.spec.api
        return TreeView(
            cluster=self._root.identity.cluster,
            actors=self._all_actor_views[2],
            agents=views.agents.list_views(),
            members=tuple(map(self._with_unknown_state_if_silent, lists.members))
            if self._supervisor_liveness.unresponsive_since_by_supervisor
            or self._prober_liveness.unresponsive_since_by_supervisor
            or self._etcd_unavailable_reason
            else lists.members,
            balancer_address=self._balancer_address if spec.balancer is not None else None,
            registry=self._last_registry_report,
            reloads=self.configuration_reload_count,
            configuration=spec.digest,
            release=spec.release,
            scaled=tuple(agent for agent, _ in spec.scaled),
            version=self._package_version,
            drain=self._root.plans.drain,
            silences=self._silences,
            ended_silences=self._ended_silences,
            protocol=NEWEST_PROTOCOL_VERSION,
            coordination=None if self._root.floating is None else self._root.floating.view,
            change=self.configuration,
            xds_address=self._format_xds_address(),
            api_url=None if api is None else api.own_url,
            page_url=None if api is None else api.public_url,
            strategy=spec.strategy.value,
            to_add=lists.to_add,
            to_remove=lists.to_remove,
            floating=lists.floating,
        )

    def _update_member_lists(self) -> _MemberLists:
        planner, known = self._root.plans, self._member_lists
        if known is not None and known.spec is planner.spec and known.members_version == self._root.members.version:
            return known
        if known is not None and known.spec is planner.spec:
            wanted = known.wanted
        else:
            # The configuration does not say which floating members run here, so all their numbers count.
            wanted = {
                str(MemberName.build(agent.agent_type, number)): agent.floating is None
                and not agent.is_builtin_balancer
                for agent in planner.changes.desired_spec.agents
                for number in range(1, agent.process_count + 1)
            }
        names = set(self._root.members)
        self._member_lists = _MemberLists(
            spec=planner.spec,
            members_version=self._root.members.version,
            wanted=wanted,
            members=tuple(self._root.members.values()),
            to_add=tuple(name for name, is_local in wanted.items() if is_local and name not in names),
            to_remove=tuple(name for name in self._root.members if name not in wanted),
            floating=tuple(slot.member_name for each in planner.placeable_agents for slot in each.slots),
        )
        return self._member_lists

    def _format_xds_address(self) -> str | None:
        balancer = self._root.plans.spec.balancer
        return None if balancer is None or balancer.xds is None else join_address(balancer.host_name, balancer.xds.port)


def _list_changed_liveness(before: _Liveness, after: _Liveness) -> set[str]:
    """Return the actors that have fallen silent, or respond again."""
    return before.unresponsive_since_by_supervisor.keys() ^ after.unresponsive_since_by_supervisor.keys()


def _get_supervisor_name(member: str) -> str:
    return format_supervisor_name(MemberName.parse(member).agent)


def _summarize_registry(registry: RegistryView) -> tuple[str, bool, str]:
    """Return the fields of the registry's status whose changes are reported to the launcher."""
    return registry.state, registry.size_bytes is None, registry.space_warning
