"""Starts, restarts and stops the agents in the order that `core.tree.cluster_agents` decides."""

from __future__ import annotations

from typing import assert_never

from quaestor_actors.actors.messages.launcher import ClusterEnding
from quaestor_actors.actors.messages.view import RegistryView
from quaestor_actors.actors.problems import find_last_failed_member
from quaestor_actors.core.agent.report import AgentReport
from quaestor_actors.core.agent.state import AgentRestartRequested
from quaestor_actors.core.member.state import RetryRequested
from quaestor_actors.core.spec import LOAD_BALANCER, Condition
from quaestor_actors.core.states import ActorState, AgentPhase, ClusterPhase, StoreConnectionState
from quaestor_actors.core.tree import cluster_agents
from quaestor_actors.core.tree.cluster_agents import AgentReported, StoreReported
from quaestor_actors.daemon.root.child_plans import NOTIFIER, format_supervisor_name, format_user_actor_name
from quaestor_actors.daemon.root.context import RootContext

_USER_ACTOR_PHASES = {ActorState.FAILED: AgentPhase.GAVE_UP, ActorState.DONE: AgentPhase.DONE}


def decide(root: RootContext, event: cluster_agents.Event) -> None:
    root.cluster, effects = cluster_agents.decide(root.cluster, event, root.env.clock())
    for effect in effects:
        match effect:
            case cluster_agents.SendDependencies(agent=agent):
                # A supervisor that is being created gets them when it is ready.
                root.children.send(format_supervisor_name(agent), root.get_dependencies(agent))
            case cluster_agents.RestartAgent(agent=agent, reason=reason):
                root.log.warning("%s: %s", agent, reason)
                if (name := format_user_actor_name(agent)) in root.plans.user_actors:
                    root.children.replace(name, reason)
                else:
                    root.children.send(format_supervisor_name(agent), AgentRestartRequested(reason=reason))
            case cluster_agents.StopCluster(reason=reason):
                root.log.warning("the cluster stops: %s", reason)
                root.launcher.send(ClusterEnding(reason=reason, has_failed=effect.is_failure))
                stop_cluster(root, reason, force=False, has_failed=effect.is_failure)
            case _:
                assert_never(effect)


def stop_cluster(root: RootContext, reason: str, *, force: bool, has_failed: bool = False) -> None:
    """Stop all children in their order. The launcher knows of it already."""
    root.events.record_phase(ClusterPhase.STOPPING, reason)
    last = find_last_failed_member(root.members.values())
    ending = ClusterEnding(reason=reason, has_failed=has_failed, last_failed_member=last.member if last else "")
    root.children.send(NOTIFIER, ending)
    if root.floating:
        root.floating.leave()
    root.children.stop(force=force, actors_with_orphans=root.plans.find_supervisors_with_members_to_stop())


def retry_awaited_steps(root: RootContext) -> None:
    """Have the one-off steps that others wait for try at once, if they have failed."""
    for agent in root.cluster.dependents.keys() & root.cluster.agents:
        if root.get_dependencies(agent).is_awaited:
            retry = RetryRequested(reason="tried again, because the configuration was applied")
            root.children.send(format_supervisor_name(agent), retry)


# These count as agents, but have no supervisor that reports them.


def on_balancer_serving(root: RootContext) -> None:
    report = AgentReport(phase=AgentPhase.RUNNING, met_conditions=frozenset({Condition.STARTED, Condition.SERVING}))
    decide(root, AgentReported(agent=LOAD_BALANCER, report=report))


def on_registry(root: RootContext, view: RegistryView) -> None:
    decide(root, StoreReported(is_away=view.state in {StoreConnectionState.FALLBACK, StoreConnectionState.DEGRADED}))


def follow_user_actors(root: RootContext) -> None:
    events = []
    for name, spec in root.plans.user_actors.items():
        child, known = root.children.get(name), root.cluster.agents.get(spec.name)
        if child is None or known is None:
            continue
        if (phase := _USER_ACTOR_PHASES.get(child.state, AgentPhase.RUNNING)) is not known.report.phase:
            events.append(AgentReported(agent=spec.name, report=AgentReport(phase=phase, reason=child.reason)))
    for event in events:
        decide(root, event)
