"""What all parts of the root share."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import ConfigureAgent
from quaestor_actors.actors.messages.launcher import (
    StartRoot,
)
from quaestor_actors.core.agent.state import Dependencies
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.tree.cluster_agents import ClusterAgents
from quaestor_actors.daemon.root.changes import ConfigurationChangeRunner
from quaestor_actors.daemon.root.child_plans import (
    ChildActorPlanner,
    format_supervisor_name,
)
from quaestor_actors.daemon.root.events import RootEventRecorder
from quaestor_actors.daemon.root.launcher_link import LauncherLink
from quaestor_actors.daemon.root.member_views import MemberViews
from quaestor_actors.daemon.root.pending_commands import PendingCommands

if TYPE_CHECKING:
    from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager


class RootContext(ProcessActor):
    """The root as its parts see it. `StartRoot` fills it."""

    start: StartRoot
    events: RootEventRecorder
    plans: ChildActorPlanner
    changes: ConfigurationChangeRunner
    children: ChildActors
    launcher: LauncherLink
    pending_commands: PendingCommands
    agent_states: ClusterAgents
    members: MemberViews
    """Each member as its supervisor last reported it, even if that supervisor no longer responds."""
    floating: FloatingAgentManager | None = None
    """The part for floating agents, or None until the cluster has one, or a coordinator."""
    on_spec_changed: Callable[[], None]
    """What to call when the plans have a new specification, before the supervisors get it."""
    has_unpublished_changes = False
    """Whether the tree has changed since it was last published to the launcher, coordinator and registry."""

    def note_change(self) -> None:
        """Have the tree published after the current batch of messages."""
        self.has_unpublished_changes = True

    def apply_grant(self, spec: ClusterSpec) -> ClusterSpec:
        """Return a specification with only the floating members that are assigned to this host."""
        if self.floating is None and ((spec.hosts and spec.stores) or any(agent.floating for agent in spec.agents)):
            from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager  # noqa: PLC0415 - seldom needed

            self.floating = FloatingAgentManager(
                self, self.plans, self.children, self.events, self.members, self.send_agent_plans
            )
        return spec if self.floating is None else self.floating.apply_grant(spec)

    def send_agent_plans(self, agents: Iterable[str], *, scaled_by: str = "") -> None:
        """Send the supervisors of these agents their plans, where those have changed.

        A supervisor that is being created gets its plan when it has started.
        """
        for agent in agents:
            name = format_supervisor_name(agent)
            if name not in self.plans.agents or (address := self.children.find_address(name)) is None:
                continue
            if (plan := self.plans.take_changed_agent_plan(name)) is not None:
                self.send(address, ConfigureAgent(plan=plan, scaled_by=scaled_by))
                if self.floating is not None:
                    self.floating.send_job_history(agent)

    def get_dependencies(self, agent: str) -> Dependencies:
        """Return what an agent's supervisor must know about the other agents."""
        return self.agent_states.agents[agent].dependencies
