"""The state of the tree as people see it, and which of it the launcher knows already."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import Children
from quaestor_actors.actors.messages import view
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.launcher import Changed
from quaestor_actors.actors.messages.view import (
    ActorView,
    AgentView,
    ConfigurationView,
    CoordinationView,
    MemberView,
    RegistryView,
    TreeView,
)
from quaestor_actors.adapters.machine.package_version import package_version
from quaestor_actors.core.etcd.agent import ETCD_MEMBER
from quaestor_actors.core.hosts.floating import floating_of
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member.state import MemberState
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.core.tree import cluster_agents, silence
from quaestor_actors.core.tree.child_actors import ActorState, Child
from quaestor_actors.core.tree.cluster_agents import Agent, ClusterAgents
from quaestor_actors.daemon.root.child_plans import AGENTS, PROBER, ChildPlans, agent_name
from quaestor_actors.daemon.root.events import RootEvents

WAKE_KEY = "silence"
_AWAITING = frozenset({MemberState.STARTING, MemberState.SERVING, MemberState.BACKING_OFF, MemberState.FAILED})
"""An etcd that has lost its majority passes its health check."""


class RootView:
    """The last reports of the root's children. It decides nothing."""

    def __init__(self, root: TreeActor, plans: ChildPlans, children: Children, events: RootEvents) -> None:
        """Begin empty. All arguments are parts of the root, which changes them."""
        self._root = root
        self._plans = plans
        self._children = children
        self._events = events
        self.members: dict[str, MemberView] = {}
        """As their supervisors have last reported them. People get them from `tree` and `judge_silence`."""
        self._reporters: dict[str, int] = {}
        """The incarnation of each supervisor that has made the last report."""
        self._silence = self._prober_silence = silence.Silence()
        self._etcd_waits = ""
        """Why this host's etcd does not serve, according to its keeper."""
        self.balancer_address: str | None = None
        self.registry: RegistryView | None = None
        self.configuration: ConfigurationView | None = None
        self.reloads = 0
        """How many configurations the root has received since its start."""
        self._recent_restarts: dict[str, tuple[float, ...]] = {}
        self._shown: dict[str, ActorView] = {}
        self._shown_agents: dict[str, AgentView] = {}
        self._seen_children: Mapping[str, Child] = {}
        """The objects from which the last views were made, to find those that have changed."""
        self._seen_agents: dict[str, tuple[Agent, AgentSpec]] = {}
        self._version = package_version()
        self._since = root.outside.wall_clock()

    def agent_changed(self, message: AgentChanged) -> Changed | None:
        """Apply a report of an agent's present supervisor; return the changes of its members."""
        self._recent_restarts[message.agent] = message.restarts
        self._reporters[message.agent] = message.incarnation
        gone = self._gone(message)
        self.members.update({member.member: member for member in message.members})
        for name in gone:
            self.members.pop(name, None)
        return (
            Changed(members=tuple(map(self._as_checked, message.members)), gone=gone)
            if message.members or gone
            else None
        )

    def _gone(self, message: AgentChanged) -> tuple[str, ...]:
        if not message.is_complete:
            return message.gone
        # The last supervisor may have ended before it reported the members that it removed.
        there = {member.member for member in message.members}
        known = (name for name in self.members if _supervisor_of(name) == message.agent)
        return tuple(name for name in known if name not in there)

    def judge_silence(self) -> Changed | None:
        """Return the members that have become unknown, or known again. The root gets `WAKE_KEY` when this is due."""
        children = self._children.state.children
        if not children.keys() >= self._reporters.keys():
            self._reporters = {name: each for name, each in self._reporters.items() if name in children}
        before, prober_before = self._silence, self._prober_silence
        self._silence = self._judge(AGENTS, before, self._reporters)
        probers = {PROBER: children[PROBER].incarnation} if PROBER in children else {}
        self._prober_silence = self._judge(PROBER, prober_before, probers)
        times = (each.judge_at for each in (self._silence, self._prober_silence) if each.judge_at is not None)
        self._root.wake_at(WAKE_KEY, min(times, default=None))
        names = before.silent.keys() ^ self._silence.silent.keys()
        if prober_before.silent.keys() != self._prober_silence.silent.keys():
            names |= {_supervisor_of(name) for name, each in self.members.items() if self._depends_on_prober(each)}
        if not names:
            return None
        members = (each for name, each in self.members.items() if _supervisor_of(name) in names)
        return Changed(members=tuple(map(self._as_shown, members)))

    def _judge(self, name: str, before: silence.Silence, reporters: Mapping[str, int]) -> silence.Silence:
        children, now = self._children.state.children, self._root.outside.clock()
        if (carrier := children.get(name)) is None:
            return silence.Silence()
        activity = self._children.activity(name) if silence.needs_activity(before, carrier, now) else None
        supervisors = ((children[each], incarnation) for each, incarnation in reporters.items())
        return silence.judge(before, carrier, supervisors, activity, now)

    @property
    def awaits_answer(self) -> bool:
        """Whether the supervisors' carrier or the prober has just been asked whether it works."""
        return self._silence.awaits_answer or self._prober_silence.awaits_answer

    def _depends_on_prober(self, member: MemberView) -> bool:
        spec = self._plans.agents.get(_supervisor_of(member.member))
        is_probed = spec is not None and spec.probe.kind is not ProbeKind.NONE
        return is_probed and member.state in {MemberState.SERVING, MemberState.DEGRADED}

    def _as_shown(self, member: MemberView) -> MemberView:
        if (since := self._silence.silent.get(_supervisor_of(member.member))) is not None:
            return view.as_unknown(member, "its supervisor", since=self._root.epoch_of(since))
        return self._as_checked(member)

    def _as_checked(self, member: MemberView) -> MemberView:
        if (since := self._prober_silence.silent.get(PROBER)) is not None and self._depends_on_prober(member):
            return view.as_unknown(member, "the prober", since=self._root.epoch_of(since))
        if self._etcd_waits and member.member == ETCD_MEMBER and member.state in _AWAITING:
            return replace(member, reason=self._etcd_waits)
        return member

    def note_etcd_waits(self, reason: str) -> Changed | None:
        """Take the reason for which this host's etcd does not serve, and return its member with that."""
        self._etcd_waits = reason
        member = self.members.get(ETCD_MEMBER)
        return None if member is None else Changed(members=(self._as_shown(member),))

    def remove_agents(self, names: set[str]) -> None:
        """Remove agents that are no longer configured."""
        for name in names:
            self._shown_agents.pop(name.removeprefix("agent/"), None)
            self._recent_restarts.pop(name, None)

    def remove_members_without_agent(self) -> Changed | None:
        """Remove members whose supervisor is gone for good; return the change, if there were any."""
        agents = self._children.state.children
        if agents.keys() >= self._seen_children.keys():
            return None
        gone = tuple(name for name in self.members if _supervisor_of(name) not in agents)
        for name in gone:
            del self.members[name]
        return Changed(gone=gone) if gone else None

    def changes(self, agents: ClusterAgents) -> Changed | None:
        """Return the changes of actors and agents since the last call, and record the events of actors.

        Args:
            agents: the present state of the agents.
        """
        actors = self._changed_actors()
        # The carrier's event says it for all that it carried.
        children = self._children.state.children
        actors = {name: actor for name, actor in actors.items() if not children[name].has_lost_process}
        before = {name: self._shown[name] for name in actors if name in self._shown}
        changed_actors = tuple(new for name, new in actors.items() if _differs(new, before.get(name)))
        self._events.actors(before, actors)
        self._shown.update(actors)
        changed_agents = self._changed_agents(agents)
        if not changed_actors and not changed_agents:
            return None
        return Changed(actors=changed_actors, agents=changed_agents)

    def _changed_actors(self) -> dict[str, ActorView]:
        """Return the actors whose views may have changed, and remove those that are gone.

        It runs after each message of each actor, so it skips everything that is still the same object.
        """
        children, seen = self._children.state.children, self._seen_children
        changed = [child for name, child in children.items() if seen.get(name) is not child]
        self._seen_children = children
        if any(name not in children for name in seen):
            self._shown = {name: shown for name, shown in self._shown.items() if name in children}
        return {child.spec.name: self._child_view(child) for child in changed}

    def _changed_agents(self, agents: ClusterAgents) -> tuple[AgentView, ...]:
        kept, before = self._plans.agents, self._seen_agents
        self._seen_agents = {
            name: (agent, kept[agent_name(name)]) for name, agent in agents.agents.items() if agent_name(name) in kept
        }
        changed = []
        for name, (agent, spec) in self._seen_agents.items():
            known = before.get(name)
            # A closed agent is checked in any case: what it waits for depends on other agents.
            if agent.open and known is not None and known[0] is agent and known[1] is spec:
                continue
            # New times alone are no change. They are shown to those who ask for the tree.
            new = replace(self._agent_view(agents, name, spec), recent_restarts=(), settles_at=None)
            if self._shown_agents.get(name) != new:
                changed.append(new)
                self._shown_agents[name] = new
        for name in before.keys() - self._seen_agents.keys():
            self._shown_agents.pop(name, None)
        return tuple(changed)

    def tree(self, agents: ClusterAgents, coordination: CoordinationView | None) -> TreeView:
        """Return the view of the whole tree.

        Args:
            agents: the present state of the agents.
            coordination: the last report of the coordinator.
        """
        root = ActorView(
            name=self._root.identity.name,
            parent=None,
            state=(ActorState.STOPPING if self._children.state.stopping else ActorState.RUNNING).value,
            reason="",
            since=self._since,
            pid=os.getpid(),
            restarts=self._root.identity.incarnation - 1,
        )
        # The configuration does not say which floating members run here, so all their numbers count.
        wanted = {
            f"{agent.agent_type}/{number}": agent
            for agent in self._plans.changes.wanted.agents
            for number in range(1, agent.process_count + 1)
        }
        expected = (name for name, agent in wanted.items() if agent.floating is None and not agent.is_builtin_balancer)
        return TreeView(
            cluster=self._root.identity.cluster,
            actors=(root, *self._actor_views()),
            agents=tuple(self._agent_views(agents)),
            members=tuple(
                map(self._as_shown, self.members.values())
                if self._silence.silent or self._prober_silence.silent or self._etcd_waits
                else self.members.values()
            ),
            balancer_address=self.balancer_address if self._plans.spec.balancer is not None else None,
            registry=self.registry,
            reloads=self.reloads,
            configuration=self._plans.spec.digest,
            scaled=tuple(agent for agent, _ in self._plans.spec.scaled),
            version=self._version,
            coordination=coordination,
            change=self.configuration,
            xds_address=self._xds_address(),
            api_url=None if self._plans.spec.api is None else self._plans.spec.api.url,
            to_add=tuple(name for name in expected if name not in self.members),
            to_remove=tuple(name for name in self.members if name not in wanted),
            floating=tuple(
                f"{slot.agent}/{slot.number}" for each in floating_of(self._plans.spec) for slot in each.slots
            ),
        )

    def _xds_address(self) -> str | None:
        balancer = self._plans.spec.balancer
        return None if balancer is None or balancer.xds is None else join_address(balancer.host_name, balancer.xds.port)

    def _agent_views(self, agents: ClusterAgents) -> list[AgentView]:
        kept = self._plans.agents
        names = [name for name in agents.agents if agent_name(name) in kept]
        return [self._agent_view(agents, name, kept[agent_name(name)]) for name in names]

    def _agent_view(self, agents: ClusterAgents, name: str, spec: AgentSpec) -> AgentView:
        agent, intensity = agents.agents[name], spec.restart.intensity
        return AgentView(
            agent=name,
            phase=agent.report.phase.value,
            reason=agent.report.reason,
            waits_for=tuple(cluster_agents.unmet_dependencies(agents, name)) if not agent.open else (),
            startup_retries=max(1, self._plans.spec.startup_retries),
            restart_limit=None if intensity is None else intensity.limit,
            restart_period_s=None if intensity is None else intensity.period_s,
            recent_restarts=self._recent_restarts.get(agent_name(name), ()),
            to_replace=agent.report.to_replace,
            aborted=agent.report.aborted,
            rolling_restarts=agent.report.rolling_restarts,
            affected=agent.report.affected,
            changed=agent.report.changed,
            is_one_off=agent.report.is_one_off,
            settles_at=None if agent.report.settles_at is None else self._root.epoch_of(agent.report.settles_at),
        )

    def _actor_views(self) -> list[ActorView]:
        return [self._child_view(child) for child in self._children.state.children.values()]

    def _child_view(self, child: Child) -> ActorView:
        return view.of_child(child, parent=self._root.identity.name, since=self._root.epoch_of(child.since))


def _supervisor_of(member: str) -> str:
    return agent_name(member.rpartition("/")[0])


def _differs(new: ActorView, old: ActorView | None) -> bool:
    return old is None or replace(new, since=0.0, reason="") != replace(old, since=0.0, reason="")
