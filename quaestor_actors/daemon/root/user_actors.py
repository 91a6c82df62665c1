"""Manages the user-defined actors of a root: finds them, reports their state, and replaces changed ones."""

from __future__ import annotations

from collections.abc import Mapping

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.hosts import ForwardedRequest
from quaestor_actors.actors.messages.user_actor import (
    FindActor,
    FindActorOnOtherHosts,
    FindActorReply,
)
from quaestor_actors.core.hosts.finding import ActorAvailability, ActorUnavailableReason, check_actor_availability
from quaestor_actors.core.hosts.selector import append_host_to_member_name, split_selector
from quaestor_actors.core.spec import ActorSpec
from quaestor_actors.core.states import ActorState, AgentPhase
from quaestor_actors.core.tree.cluster_agents import AgentReport, AgentReported
from quaestor_actors.core.tree.user_actor_hosts import select_local_actors
from quaestor_actors.daemon.root.child_plans import HOSTS_ACTOR_NAME, format_user_actor_name
from quaestor_actors.daemon.root.context import RootContext

_PHASES_BY_STATE = {ActorState.FAILED: AgentPhase.GAVE_UP, ActorState.DONE: AgentPhase.DONE}


def build_agent_reports(root: RootContext) -> list[AgentReported]:
    """Return a report for each user-defined actor whose phase (running, done or given up) has changed.

    The reports are those of agents, because `core.tree.cluster_agents` treats these actors as agents.
    """
    changes = []
    for name_in_tree, spec in root.plans.user_actors.items():
        name = spec.name
        child = root.children.state.children.get(name_in_tree)
        known = root.agent_states.agents.get(name)
        if child is None or known is None:
            continue
        phase = _PHASES_BY_STATE.get(child.state, AgentPhase.RUNNING)
        if phase is not known.report.phase:
            report = AgentReport(phase=phase, reason=child.state_reason)
            changes.append(AgentReported(agent=name, report=report))
    return changes


def restart_actor(root: RootContext, name: str, reason: str) -> bool:
    """Restart the user actor of this name, and return whether it exists."""
    if name not in select_local_actors(root.plans.spec):
        return False
    root.children.replace_child(format_user_actor_name(name), reason)
    return True


def replace_changed_actors(root: RootContext, before: Mapping[str, ActorSpec]) -> None:
    """Replace the actors whose class or settings differ from those in `before`, by their names in the tree."""
    for name, spec in root.plans.user_actors.items():
        if name in before and spec.made_of != before[name].made_of:
            root.children.replace_child(name, "its configuration changed")


def find_actor(root: RootContext, request: FindActor, sender: ActorAddress) -> None:
    """Answer where a user actor is, or have the other hosts asked."""

    def refuse(trouble: ActorUnavailableReason, reason: str) -> None:
        status = ActorAvailability(trouble=trouble, reason=reason)
        root.send(sender, FindActorReply(request_id=request.request_id, name=request.name, standing=status))

    spec = root.plans.spec
    hosts = [host.name for host in spec.hosts]
    name, host = split_selector(request.name, hosts)
    if host is not None and host not in hosts:
        known = f"there are {', '.join(hosts)}" if hosts else "the cluster is on one machine"
        refuse(ActorUnavailableReason.UNKNOWN, f"there is no host {host}; {known}")
        return
    here = locate_on_this_host(root, name, request.request_id)
    is_elsewhere = here.standing.trouble is ActorUnavailableReason.UNKNOWN if host is None else host != spec.host
    if not is_elsewhere or not spec.has_other_hosts:
        root.send(sender, here)
    elif (others := root.children.find_address(HOSTS_ACTOR_NAME)) is not None:
        question = FindActorOnOtherHosts(request_id=request.request_id, name=name, host=host or "")
        root.send(others, ForwardedRequest(request=question, reply_to=sender))
    else:
        refuse(ActorUnavailableReason.AWAY, "the actor for the other hosts is being replaced")


def locate_on_this_host(root: RootContext, name: str, request_id: str) -> FindActorReply:
    """Return the address of a user actor of this host, or why there is none."""
    full_name = append_host_to_member_name(name, root.plans.spec.host)
    in_tree = format_user_actor_name(name)
    child = root.children.state.children.get(in_tree)
    status = check_actor_availability(full_name, child, select_local_actors(root.plans.spec))
    return FindActorReply(
        request_id=request_id,
        name=full_name,
        standing=status,
        address=root.children.find_address(in_tree),
        incarnation=0 if child is None else child.incarnation,
    )
