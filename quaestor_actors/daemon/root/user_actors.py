"""The user actors of a root: it answers where they are, reports their state, and replaces those that have changed."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import Children
from quaestor_actors.actors.messages.hosts import PassedOn
from quaestor_actors.actors.messages.user_actor import FindActor, FindElsewhere, FindHere, Located
from quaestor_actors.core.agent.state import Phase
from quaestor_actors.core.hosts.finding import ActorStanding, Trouble, standing_of
from quaestor_actors.core.hosts.selector import on_host, split
from quaestor_actors.core.spec import ActorSpec
from quaestor_actors.core.tree.child_actors import ActorState
from quaestor_actors.core.tree.cluster_agents import AgentReport, AgentReported, ClusterAgents
from quaestor_actors.core.tree.user_actor_hosts import actors_here
from quaestor_actors.daemon.root.child_plans import HOSTS, ChildPlans, user_actor_name

_PHASES = {ActorState.FAILED: Phase.GAVE_UP, ActorState.DONE: Phase.DONE}


class UserActors:
    """The user actors of one root."""

    def __init__(self, owner: TreeActor, plans: ChildPlans, children: Children) -> None:
        """Keep references to parts of the root, which changes them."""
        self._owner = owner
        self._plans = plans
        self._children = children

    def handle(self, message: Any, sender: ActorAddress) -> bool:
        """Handle a question where an actor is; return whether it was one."""
        match message:
            case FindActor():
                self._find(message, sender)
            case FindHere():
                self._owner.send(sender, self._here(message.name, message.request_id))
            case _:
                return False
        return True

    def reports(self, cluster: ClusterAgents) -> list[AgentReported]:
        """Return the changes of user actors as reports of agents, which is how `core.tree.cluster_agents` treats them.

        Args:
            cluster: the last known state.
        """
        changes = []
        for name_in_tree, spec in self._plans.user_actors.items():
            name = spec.name
            child = self._children.state.children.get(name_in_tree)
            known = cluster.agents.get(name)
            if child is None or known is None:
                continue
            phase = _PHASES.get(child.state, Phase.RUNNING)
            if phase is not known.report.phase:
                report = AgentReport(phase=phase, reason=child.reason)
                changes.append(AgentReported(agent=name, report=report))
        return changes

    def start_afresh(self, name: str, reason: str) -> bool:
        """Replace a user actor; return whether there is one of this name."""
        if name not in actors_here(self._plans.spec):
            return False
        self._children.replace(user_actor_name(name), reason)
        return True

    def replace_changed(self, before: Mapping[str, ActorSpec]) -> None:
        """Replace the actors whose class or settings have changed.

        Args:
            before: the former specifications, by their names in the tree.
        """
        for name, spec in self._plans.user_actors.items():
            if name in before and spec.made_of != before[name].made_of:
                self._children.replace(name, "its configuration changed")

    def _find(self, request: FindActor, sender: ActorAddress) -> None:
        spec = self._plans.spec
        hosts = [host.name for host in spec.hosts]
        name, host = split(request.name, hosts)
        if host is not None and host not in hosts:
            known = f"there are {', '.join(hosts)}" if hosts else "the cluster is on one machine"
            standing = ActorStanding(trouble=Trouble.UNKNOWN, reason=f"there is no host {host}; {known}")
            self._owner.send(sender, Located(request_id=request.request_id, name=request.name, standing=standing))
            return
        here = self._here(name, request.request_id)
        is_elsewhere = host not in {None, spec.host} or (host is None and here.standing.trouble is Trouble.UNKNOWN)
        others = self._children.address(HOSTS)
        if not is_elsewhere or not spec.has_other_hosts:
            self._owner.send(sender, here)
        elif others is not None:
            question = FindElsewhere(request_id=request.request_id, name=name, host=host or "")
            self._owner.send(others, PassedOn(request=question, reply_to=sender))
        else:
            reason = "the actor for the other hosts is being replaced"
            standing = ActorStanding(trouble=Trouble.AWAY, reason=reason)
            self._owner.send(sender, Located(request_id=request.request_id, name=request.name, standing=standing))

    def _here(self, name: str, request_id: str) -> Located:
        full_name = on_host(name, self._plans.spec.host)
        in_tree = user_actor_name(name)
        child = self._children.state.children.get(in_tree)
        standing = standing_of(full_name, child, actors_here(self._plans.spec))
        return Located(
            request_id=request_id,
            name=full_name,
            standing=standing,
            address=self._children.address(in_tree),
            incarnation=0 if child is None else child.incarnation,
        )
