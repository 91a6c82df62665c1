"""What all parts of the root share."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import ConfigureAgent
from quaestor_actors.actors.messages.launcher import StartRoot
from quaestor_actors.core.agent.state import Dependencies
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.tree.cluster_agents import ClusterAgents
from quaestor_actors.daemon.root.changes import Changes
from quaestor_actors.daemon.root.child_plans import ChildPlans, format_supervisor_name
from quaestor_actors.daemon.root.events import RootEvents
from quaestor_actors.daemon.root.feed import LauncherLink
from quaestor_actors.daemon.root.views import MemberViews

if TYPE_CHECKING:
    from quaestor_actors.daemon.root.floating_agents import FloatingAgents


class RootContext(ProcessActor):
    """The root as its parts see it. `StartRoot` fills it."""

    start: StartRoot
    events: RootEvents
    plans: ChildPlans
    changes: Changes
    children: ChildActors
    launcher: LauncherLink
    cluster: ClusterAgents
    members: MemberViews
    floating: FloatingAgents | None = None
    """None until the cluster has a floating agent, or a coordinator."""
    has_changed = False

    def note_change(self) -> None:
        """Have the next steps taken and the status published, after the current batch of messages."""
        self.has_changed = True

    def apply_grant(self, spec: ClusterSpec) -> ClusterSpec:
        """Return a specification with only those floating members that this host may run."""
        if self.floating is None and ((spec.hosts and spec.stores) or any(agent.floating for agent in spec.agents)):
            from quaestor_actors.daemon.root.floating_agents import FloatingAgents  # noqa: PLC0415 - seldom needed

            self.floating = FloatingAgents(self, self.plans, self.children, self.events, self.members, self.send_plans)
        return spec if self.floating is None else self.floating.apply_grant(spec)

    def send_plans(self, agents: Iterable[str], *, scaled_by: str = "") -> None:
        """Send the plans that have changed. A supervisor that is being created gets its own when it is ready."""
        for agent in agents:
            name = format_supervisor_name(agent)
            if name not in self.plans.agents or (address := self.children.find_address(name)) is None:
                continue
            if (plan := self.plans.take_changed_agent_plan(name)) is not None:
                self.send(address, ConfigureAgent(plan=plan, scaled_by=scaled_by))
                if self.floating:
                    self.floating.send_job_history(agent)

    def get_dependencies(self, agent: str) -> Dependencies:
        return self.cluster.agents[agent].dependencies
