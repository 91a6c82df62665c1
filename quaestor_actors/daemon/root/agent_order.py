"""Starts and restarts agents in the order of their dependencies.

This part of the root carries out what `core.tree.cluster_agents` decides.
"""

from __future__ import annotations

from typing import assert_never

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.core.agent.state import AgentRestartRequested, Dependencies
from quaestor_actors.core.member.state import RetryRequested
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.tree import cluster_agents
from quaestor_actors.daemon.root.child_plans import format_supervisor_name
from quaestor_actors.daemon.root.cluster_stop import ClusterStopper
from quaestor_actors.daemon.root.user_actors import UserActorManager


class AgentStartOrder:
    """Tracks each agent's state, and starts or restarts the agents that depend on it, or stops the cluster."""

    def __init__(
        self,
        owner: TreeActor,
        spec: ClusterSpec,
        children: ChildActors,
        user_actors: UserActorManager,
        stop: ClusterStopper,
    ) -> None:
        self._root_actor = owner
        self._child_actors = children
        self._user_actors = user_actors
        self._cluster_stopper = stop
        self.cluster_agents_state = cluster_agents.create_cluster_agents(spec)

    def get_dependencies(self, agent: str) -> Dependencies:
        """Return what an agent's supervisor must know about the other agents."""
        return self.cluster_agents_state.agents[agent].dependencies

    def retry_awaited_steps(self) -> None:
        """Have the one-off steps that others wait for try at once, if they have failed."""
        for name in self.cluster_agents_state.dependents.keys() & self.cluster_agents_state.agents:
            if self.get_dependencies(name).is_awaited:
                retry = RetryRequested(reason="tried again, because the configuration was applied")
                self._child_actors.send(format_supervisor_name(name), retry)

    def apply_event(self, event: cluster_agents.Event) -> None:
        """Apply an agent's report or a new specification, and start, restart or stop agents as a result."""
        self.cluster_agents_state, effects = cluster_agents.decide(
            self.cluster_agents_state, event, self._root_actor.env.clock()
        )
        for effect in effects:
            match effect:
                case cluster_agents.SendDependencies():
                    # A supervisor that is being created gets them when it has started.
                    self._child_actors.send(format_supervisor_name(effect.agent), self.get_dependencies(effect.agent))
                case cluster_agents.RestartAgent():
                    self._root_actor.log.warning("%s: %s", effect.agent, effect.reason)
                    if not self._user_actors.restart_actor(effect.agent, effect.reason):
                        self._child_actors.send(
                            format_supervisor_name(effect.agent), AgentRestartRequested(reason=effect.reason)
                        )
                case cluster_agents.StopWholeCluster():
                    self._cluster_stopper.stop_because_agents_ended(effect.reason, has_failed=effect.is_failure)
                case _:
                    assert_never(effect)

    def apply_user_actor_states(self) -> None:
        """Feed the states of the user actors into the start order, as they send no reports of their own."""
        for report in self._user_actors.build_agent_reports(self.cluster_agents_state):
            self.apply_event(report)
