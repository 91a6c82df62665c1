"""Builds the host's status from the children's reports, and reports each step to the launcher. It decides nothing."""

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
from quaestor_actors.core.event import EventKind
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import ActorState, MemberState
from quaestor_actors.core.tree import silence
from quaestor_actors.core.tree.child_actors import ChildActor
from quaestor_actors.core.tree.silence import Reporters, Responsiveness
from quaestor_actors.core.wire_message import NEWEST_PROTOCOL_VERSION
from quaestor_actors.daemon.root.child_plans import CARRIER, PROBER, find_supervisor_name, parse_supervisor_name
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.views import ActorAndAgentViews
from quaestor_actors.util.data_classes import dataclass

_OUTAGE_STATES = frozenset({MemberState.STARTING, MemberState.SERVING, MemberState.BACKING_OFF, MemberState.FAILED})
"""In these, etcd's member shows the keeper's reason. A server without a majority still passes its health check."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _MemberLists:
    """Parts of a `TreeView` that hold for one specification and one version of the members."""

    spec: ClusterSpec
    version: int
    wanted: Mapping[str, bool]
    """The configured members, each with whether it always runs on this host."""
    members: tuple[MemberView, ...]
    to_add: tuple[str, ...]
    to_remove: tuple[str, ...]
    floating: tuple[str, ...]


class Status:
    def __init__(self, root: RootContext) -> None:
        self._root = root
        self._version, self._started_at = get_package_version(), root.env.wall_clock()
        self.configuration = root.start.configuration
        self.reloads = 0
        self._etcd_outage = ""
        """Why this host's etcd does not serve, according to its keeper."""
        self._balancer_address: str | None = None
        self._registry: RegistryView | None = None
        self._silences: tuple[SilenceView, ...] = ()
        self._ended_silences: tuple[SilenceView, ...] = ()

        self._supervisors = self._prober = Responsiveness()
        self._incarnations: dict[str, int] = {}
        """The sender of each supervisor's last report."""
        self._checked_children: ChunkedMap[ChildActor] = ChunkedMap()
        self._unchecked_reporters: set[str] = set()

        self._views = ActorAndAgentViews(root, root.events)
        self._lists: _MemberLists | None = None
        self._children: tuple[ActorView, ...] = ()
        self._actors: tuple[ActorView, ...] = ()
        """The root, and then `_children`."""

    def on_agent(self, message: AgentChanged) -> None:
        root, agent, gone = self._root, parse_supervisor_name(message.agent), message.removed_members
        self._incarnations[message.agent] = message.incarnation
        self._unchecked_reporters.add(message.agent)
        if message.has_all_members:
            # The last supervisor may have ended before it reported the members that it removed.
            there = {member.member for member in message.members}
            gone = tuple(name for name in root.members.of_agent(agent) if name not in there)
        root.members.update(agent, message.members, gone)
        if message.members or gone:
            root.launcher.report(TreeChanged(members=tuple(map(self._qualify_health, message.members)), gone=gone))

    def forget(self, supervisor: str) -> None:
        if self._incarnations.pop(supervisor, None) is None:
            return
        agent = parse_supervisor_name(supervisor)
        if gone := tuple(self._root.members.of_agent(agent)):
            self._root.members.update(agent, (), gone)
            self._root.launcher.report(TreeChanged(gone=gone))

    def on_balancer(self, message: BalancerChanged) -> None:
        self._balancer_address = message.address
        self._root.events.record_locations(message.locations)
        self._root.launcher.report(TreeChanged(locations=message.locations))

    def on_registry(self, registry: RegistryView) -> None:
        before, self._registry = self._registry, registry
        if before is None or _summarize(before) != _summarize(registry):
            self._root.events.record_registry(before, registry)
            self._root.launcher.report(TreeChanged(registry=registry))

    def on_listening(self, message: ListenStatusReported) -> None:
        if message.error:
            self._root.events.record(EventKind.ACTOR, message.name, "waiting", message.error)
        self._root.launcher.report(TreeChanged(said=(message.error or f"{message.name} on {message.address}",)))

    def set_configuration(self, configuration: ConfigurationView) -> None:
        self._root.events.record_configuration(self.configuration, configuration)
        self.configuration = configuration
        self._root.launcher.report(TreeChanged(configuration=configuration))

    def set_silences(self, versions: tuple[SilenceView, ...], *, at: float) -> None:
        self._silences = tuple(each for each in versions if each.until > at)
        self._ended_silences = tuple(each for each in versions if each.until <= at)

    def set_etcd_outage(self, reason: str) -> None:
        self._etcd_outage = reason
        if (member := self._root.members.get(ETCD_MEMBER_NAME)) is not None:
            self._report_members([member])

    def _report_members(self, members: Iterable[MemberView]) -> None:
        self._root.launcher.report(TreeChanged(members=tuple(map(self._qualify, members))))

    def report_actors_and_agents(self) -> None:
        root = self._root
        change = self._views.update(root.children.state.children, root.cluster.agents, root.plans.spec.startup_retries)
        if change != TreeChanged():
            root.launcher.report(change)

    # A member's state is unknown while its supervisor, or the prober that checks it, does not answer.

    @property
    def awaits_answer(self) -> bool:
        """Whether a ping of the carrier or the prober will soon show if their reports still hold."""
        return self._supervisors.awaits_answer or self._prober.awaits_answer

    def detect_silence(self) -> None:
        root, children = self._root, self._root.children.state.children
        changed = (*children.list_changed_names(self._checked_children), *self._unchecked_reporters)
        self._checked_children, self._unchecked_reporters = children, set()
        before, prober_before = self._supervisors, self._prober
        self._supervisors = self._check(CARRIER, before, Reporters(children, self._incarnations, changed))
        probers = {PROBER: children[PROBER].incarnation} if PROBER in children else {}
        self._prober = self._check(PROBER, prober_before, Reporters(children, probers, probers))
        times = (self._supervisors.next_check_at, self._prober.next_check_at)
        root.call_at(root.note_change, min((at for at in times if at is not None), default=None))

        names = before.silent_since.keys() ^ self._supervisors.silent_since.keys()
        if prober_before.silent_since.keys() != self._prober.silent_since.keys():
            names |= {find_supervisor_name(each.member) for each in root.members.values() if self._is_probed(each)}
        if names:
            agents = map(parse_supervisor_name, sorted(names))
            self._report_members(each for agent in agents for each in root.members.of_agent(agent).values())

    def _check(self, name: str, before: Responsiveness, reporters: Reporters) -> Responsiveness:
        children, now = self._root.children, self._root.env.clock()
        if (carrier := children.get(name)) is None:
            return Responsiveness()
        activity = children.read_activity(name) if silence.needs_activity(before, carrier, now) else None
        return silence.check(before, carrier, reporters, activity, now)

    def _is_probed(self, member: MemberView) -> bool:
        spec = self._root.plans.agents.get(find_supervisor_name(member.member))
        needs_prober = spec is not None and spec.probe.kind.is_run_by_prober
        return needs_prober and member.state in {MemberState.SERVING, MemberState.DEGRADED}

    def _qualify(self, member: MemberView) -> MemberView:
        """Return a reported member with what the root knows better."""
        if (since := self._supervisors.silent_since.get(find_supervisor_name(member.member))) is not None:
            return view.mark_member_unknown(member, "its supervisor", since=self._root.to_wall_clock_time(since))
        return self._qualify_health(member)

    def _qualify_health(self, member: MemberView) -> MemberView:
        if (since := self._prober.silent_since.get(PROBER)) is not None and self._is_probed(member):
            return view.mark_member_unknown(member, "the prober", since=self._root.to_wall_clock_time(since))
        if self._etcd_outage and member.member == ETCD_MEMBER_NAME and member.state in _OUTAGE_STATES:
            return replace(member, reason=self._etcd_outage)
        return member

    # The whole tree

    def build_tree(self) -> TreeView:
        """Return a view whose unchanged lists and entries are the same objects as in the last one."""
        # The wall clock may have been set since the last change.
        self.report_actors_and_agents()
        root, lists = self._root, self._list_members()
        spec, balancer = root.plans.spec, root.plans.spec.balancer
        knows_better = self._supervisors.silent_since or self._prober.silent_since or self._etcd_outage
        return TreeView(
            cluster=root.identity.cluster,
            actors=self._list_actors(),
            agents=self._views.agents.list_views(),
            members=tuple(map(self._qualify, lists.members)) if knows_better else lists.members,
            balancer_address=None if balancer is None else self._balancer_address,
            registry=self._registry,
            reloads=self.reloads,
            configuration=spec.digest,
            release=spec.release,
            scaled=tuple(agent for agent, _ in spec.scaled),
            version=self._version,
            drain=root.plans.drain,
            silences=self._silences,
            ended_silences=self._ended_silences,
            protocol=NEWEST_PROTOCOL_VERSION,
            coordination=None if root.floating is None else root.floating.view,
            change=self.configuration,
            xds_address=join_address(balancer.host_name, balancer.xds.port) if balancer and balancer.xds else None,
            api_url=None if spec.api is None else spec.api.own_url,
            page_url=None if spec.api is None else spec.api.public_url,
            strategy=spec.strategy.value,
            to_add=lists.to_add,
            to_remove=lists.to_remove,
            floating=lists.floating,
        )

    def _list_actors(self) -> tuple[ActorView, ...]:
        own = ActorView(
            name=self._root.identity.name,
            parent=None,
            state=(ActorState.STOPPING if self._root.children.state.is_stopping else ActorState.RUNNING).value,
            reason="",
            since=self._started_at,
            pid=os.getpid(),
            restarts=self._root.identity.incarnation - 1,
        )
        children = self._views.actors.list_views()
        if self._actors[:1] != (own,) or children is not self._children:
            self._children, self._actors = children, (own, *children)
        return self._actors

    def _list_members(self) -> _MemberLists:
        plans, members, known = self._root.plans, self._root.members, self._lists
        if known is None or known.spec is not plans.spec:
            wanted = _list_wanted(plans.changes.desired)
        elif known.version == members.version:
            return known
        else:
            wanted = known.wanted
        names = set(members)
        self._lists = _MemberLists(
            spec=plans.spec,
            version=members.version,
            wanted=wanted,
            members=tuple(members.values()),
            to_add=tuple(name for name, is_local in wanted.items() if is_local and name not in names),
            to_remove=tuple(name for name in members if name not in wanted),
            floating=tuple(slot.member_name for each in plans.placeable_agents for slot in each.slots),
        )
        return self._lists


def _list_wanted(spec: ClusterSpec) -> Mapping[str, bool]:
    # The configuration does not say which floating members run here, so all their numbers count.
    return {
        str(MemberName.build(agent.agent_type, number)): agent.floating is None and not agent.is_builtin_balancer
        for agent in spec.agents
        for number in range(1, agent.process_count + 1)
    }


def _summarize(registry: RegistryView) -> tuple[str, bool, str]:
    """Leave out the counters. They change all the time, so they alone are no step."""
    return registry.state, registry.size_bytes is None, registry.space_warning
