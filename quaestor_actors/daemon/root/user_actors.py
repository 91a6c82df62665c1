"""Manages the user-defined actors of a root: finds them, reports their state, and replaces changed ones."""

from __future__ import annotations

from collections.abc import Mapping

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.hosts import ForwardedRequest
from quaestor_actors.actors.messages.user_actor import (
    FindActor,
    FindActorOnOtherHosts,
    FindActorOnThisHost,
    FindActorReply,
)
from quaestor_actors.core.hosts.finding import ActorAvailability, ActorUnavailableReason, check_actor_availability
from quaestor_actors.core.hosts.selector import append_host_to_member_name, split_selector
from quaestor_actors.core.spec import ActorSpec
from quaestor_actors.core.states import ActorState, AgentPhase
from quaestor_actors.core.tree.cluster_agents import AgentReport, AgentReported, ClusterAgents
from quaestor_actors.core.tree.user_actor_hosts import select_local_actors
from quaestor_actors.daemon.root.child_plans import HOSTS_ACTOR_NAME, ChildActorPlanner, format_user_actor_name

_PHASES_BY_STATE = {ActorState.FAILED: AgentPhase.GAVE_UP, ActorState.DONE: AgentPhase.DONE}


class UserActorManager:
    """Locates, reports and replaces the user actors of one root."""

    def __init__(self, owner: TreeActor, plans: ChildActorPlanner, children: ChildActors) -> None:
        """Store the root actor, its planner and its child actors, which the root keeps up to date."""
        self._root_actor = owner
        self._child_actor_planner = plans
        self._child_actors = children

    def handle_find_actor_request(self, message: FindActor | FindActorOnThisHost, sender: ActorAddress) -> None:
        """Handle a request to find an actor."""
        if isinstance(message, FindActor):
            self._answer_or_forward_actor_lookup(message, sender)
        else:
            self._root_actor.send(sender, self._locate_on_this_host(message.name, message.request_id))

    def build_agent_reports(self, cluster: ClusterAgents) -> list[AgentReported]:
        """Return a report for each user-defined actor whose phase (running, done or given up) has changed.

        The reports are those of agents, because `core.tree.cluster_agents` treats these actors as agents.

        Args:
            cluster: the last known state.
        """
        changes = []
        for name_in_tree, spec in self._child_actor_planner.user_actors.items():
            name = spec.name
            child = self._child_actors.state.children.get(name_in_tree)
            known = cluster.agents.get(name)
            if child is None or known is None:
                continue
            phase = _PHASES_BY_STATE.get(child.state, AgentPhase.RUNNING)
            if phase is not known.report.phase:
                report = AgentReport(phase=phase, reason=child.state_reason)
                changes.append(AgentReported(agent=name, report=report))
        return changes

    def restart_actor(self, name: str, reason: str) -> bool:
        """Restart the user actor of this name, and return whether it exists."""
        if name not in select_local_actors(self._child_actor_planner.spec):
            return False
        self._child_actors.replace_child(format_user_actor_name(name), reason)
        return True

    def replace_changed_actors(self, before: Mapping[str, ActorSpec]) -> None:
        """Replace the actors whose class or settings have changed.

        Args:
            before: the previous specifications, by their names in the tree.
        """
        for name, spec in self._child_actor_planner.user_actors.items():
            if name in before and spec.made_of != before[name].made_of:
                self._child_actors.replace_child(name, "its configuration changed")

    def _answer_or_forward_actor_lookup(self, request: FindActor, sender: ActorAddress) -> None:
        spec = self._child_actor_planner.spec
        hosts = [host.name for host in spec.hosts]
        name, host = split_selector(request.name, hosts)
        if host is not None and host not in hosts:
            known = f"there are {', '.join(hosts)}" if hosts else "the cluster is on one machine"
            status = ActorAvailability(
                trouble=ActorUnavailableReason.UNKNOWN, reason=f"there is no host {host}; {known}"
            )
            self._root_actor.send(
                sender, FindActorReply(request_id=request.request_id, name=request.name, standing=status)
            )
            return
        here = self._locate_on_this_host(name, request.request_id)
        is_elsewhere = host not in {None, spec.host} or (
            host is None and here.standing.trouble is ActorUnavailableReason.UNKNOWN
        )
        others = self._child_actors.find_address(HOSTS_ACTOR_NAME)
        if not is_elsewhere or not spec.has_other_hosts:
            self._root_actor.send(sender, here)
        elif others is not None:
            question = FindActorOnOtherHosts(request_id=request.request_id, name=name, host=host or "")
            self._root_actor.send(others, ForwardedRequest(request=question, reply_to=sender))
        else:
            reason = "the actor for the other hosts is being replaced"
            status = ActorAvailability(trouble=ActorUnavailableReason.AWAY, reason=reason)
            self._root_actor.send(
                sender, FindActorReply(request_id=request.request_id, name=request.name, standing=status)
            )

    def _locate_on_this_host(self, name: str, request_id: str) -> FindActorReply:
        full_name = append_host_to_member_name(name, self._child_actor_planner.spec.host)
        in_tree = format_user_actor_name(name)
        child = self._child_actors.state.children.get(in_tree)
        status = check_actor_availability(full_name, child, select_local_actors(self._child_actor_planner.spec))
        return FindActorReply(
            request_id=request_id,
            name=full_name,
            standing=status,
            address=self._child_actors.find_address(in_tree),
            incarnation=0 if child is None else child.incarnation,
        )
