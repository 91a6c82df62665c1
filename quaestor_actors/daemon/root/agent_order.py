"""Starts and restarts agents in the order of their dependencies.

This part of the root carries out what `core.tree.cluster_agents` decides.
"""

from __future__ import annotations

from typing import assert_never

from quaestor_actors.core.agent.state import AgentRestartRequested
from quaestor_actors.core.member.state import RetryRequested
from quaestor_actors.core.tree import cluster_agents
from quaestor_actors.daemon.root import user_actors
from quaestor_actors.daemon.root.child_plans import format_supervisor_name
from quaestor_actors.daemon.root.cluster_stop import stop_because_agents_ended
from quaestor_actors.daemon.root.context import RootContext


def retry_awaited_steps(root: RootContext) -> None:
    """Have the one-off steps that others wait for try at once, if they have failed."""
    for name in root.agent_states.dependents.keys() & root.agent_states.agents:
        if root.get_dependencies(name).is_awaited:
            retry = RetryRequested(reason="tried again, because the configuration was applied")
            root.children.send(format_supervisor_name(name), retry)


def apply_event(root: RootContext, event: cluster_agents.Event) -> None:
    """Apply an agent's report or a new specification, and start, restart or stop agents as a result."""
    root.agent_states, effects = cluster_agents.decide(root.agent_states, event, root.env.clock())
    for effect in effects:
        match effect:
            case cluster_agents.SendDependencies():
                # A supervisor that is being created gets them when it has started.
                root.children.send(format_supervisor_name(effect.agent), root.get_dependencies(effect.agent))
            case cluster_agents.RestartAgent():
                root.log.warning("%s: %s", effect.agent, effect.reason)
                if not user_actors.restart_actor(root, effect.agent, effect.reason):
                    restart = AgentRestartRequested(reason=effect.reason)
                    root.children.send(format_supervisor_name(effect.agent), restart)
            case cluster_agents.StopWholeCluster():
                stop_because_agents_ended(root, effect.reason, has_failed=effect.is_failure)
            case _:
                assert_never(effect)


def apply_user_actor_states(root: RootContext) -> None:
    """Feed the states of the user actors into the start order, as they send no reports of their own."""
    for report in user_actors.build_agent_reports(root):
        apply_event(root, report)
