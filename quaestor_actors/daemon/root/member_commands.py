"""Sends operators' commands for members to the supervisors, restarts in the order of `core.tree.restart_order`."""

from __future__ import annotations

from collections.abc import Mapping

from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import MemberCommand, MemberCommandMessage
from quaestor_actors.core.changes.interim import index_agents_by_type_name
from quaestor_actors.core.changes.order import build_dependency_graph
from quaestor_actors.core.states import MemberState
from quaestor_actors.core.tree import restart_order
from quaestor_actors.core.tree.restart_order import RestartOrder, RestartProgress
from quaestor_actors.daemon.root.agent_order import AgentStartOrder
from quaestor_actors.daemon.root.child_plans import ChildActorPlanner, format_supervisor_name
from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager
from quaestor_actors.daemon.root.member_views import MemberViews
from quaestor_actors.daemon.root.pending_commands import PendingCommands


class MemberCommandSender:
    """Sends each command at once, except the restart of an agent whose turn has not come."""

    def __init__(
        self,
        plans: ChildActorPlanner,
        children: ChildActors,
        members: MemberViews,
        agents: AgentStartOrder,
        floating: FloatingAgentManager,
        pending: PendingCommands,
    ) -> None:
        self._plans = plans
        self._children = children
        self._members = members
        self._agents = agents
        self._floating = floating
        self._pending = pending
        self._order: RestartOrder = {}
        self._restarts: dict[str, MemberCommandMessage] = {}
        """The command of each agent in `_order`."""

    def send(self, kind: MemberCommand, commands: Mapping[str, MemberCommandMessage]) -> None:
        """Send one command's message to each agent. It ends that agent's part in an earlier restart."""
        for agent in commands.keys() & self._order.keys():
            if not self._order[agent].is_sent:
                self._send_now(agent, self._restarts[agent])
        new: RestartOrder = {}
        if len(commands) > 1 and kind in {MemberCommand.RESTART, MemberCommand.RESTART_ROLLING}:
            graph = build_dependency_graph(index_agents_by_type_name(self._plans.spec.agents), commands)
            new = restart_order.plan_restart(graph, commands, is_rolling=kind is MemberCommand.RESTART_ROLLING)
        self._order = {**{agent: each for agent, each in self._order.items() if agent not in commands}, **new}
        self._restarts |= {agent: commands[agent] for agent in new}
        self.advance()
        for agent, command in commands.items():
            if agent not in new:
                self._send_now(agent, command)

    def advance(self) -> None:
        """Send the restarts whose turn has come, and hold back or release the starts of agents."""
        self._order, due = restart_order.advance_restart(self._order, self._measure)
        self._restarts = {agent: self._restarts[agent] for agent in self._order}
        before, self._plans.restart_holds = self._plans.restart_holds, restart_order.list_holds(self._order)
        self._floating.send_agent_plans(
            sorted({agent for agent, _ in before.items() ^ self._plans.restart_holds.items()})
        )
        for agent in due:
            self._send_now(agent, self._restarts[agent])

    def _send_now(self, agent: str, command: MemberCommandMessage) -> None:
        # If the agent's supervisor ends before it has carried out the command, its successor gets it.
        name = format_supervisor_name(agent)
        self._children.send(name, self._pending.add(name, command, self._members))

    def _measure(self, agent: str) -> RestartProgress:
        if (name := format_supervisor_name(agent)) not in self._plans.agents:
            return RestartProgress.OVER
        command, known = self._restarts[agent], self._members.get_agent_members(agent)
        if self._pending.is_waiting_for(name):
            return RestartProgress.BEGUN
        report = self._agents.cluster_agents_state.agents[agent].report
        if command.command is MemberCommand.RESTART_ROLLING and report.to_replace:
            return RestartProgress.BEGUN
        # The restart has cleared their earlier failures.
        members = [known[each] for each in command.members if each in known and not known[each].failures]
        if any(each.state in {MemberState.DRAINING, MemberState.STOPPING} for each in members):
            return RestartProgress.BEGUN
        is_starting = any(
            each.state in {MemberState.PENDING, MemberState.STARTING} or each.is_running_step for each in members
        )
        return RestartProgress.ENDED if is_starting else RestartProgress.OVER
