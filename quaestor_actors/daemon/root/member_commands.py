"""Sends operators' commands for members to the supervisors, restarts in the order of `core.tree.restart_order`."""

from __future__ import annotations

from collections.abc import Mapping

from quaestor_actors.actors.messages.agent import MemberCommand, MemberCommandMessage
from quaestor_actors.actors.messages.operator import CommandReply, CommandRequest
from quaestor_actors.core.changes.interim import index_agents_by_type_name
from quaestor_actors.core.changes.order import build_dependency_graph
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME
from quaestor_actors.core.hosts import selector
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.states import MemberState
from quaestor_actors.core.tree import restart_order
from quaestor_actors.core.tree.restart_order import RestartOrder, RestartProgress
from quaestor_actors.daemon.root.child_plans import format_supervisor_name
from quaestor_actors.daemon.root.context import RootContext


class MemberCommandSender:
    """Sends each command at once, except the restart of an agent whose turn has not come."""

    def __init__(self, root: RootContext) -> None:
        self._root = root
        self._order: RestartOrder = {}
        self._restarts: dict[str, MemberCommandMessage] = {}
        """The command of each agent in `_order`."""

    def handle_request(self, request: CommandRequest) -> CommandReply:
        """Send a command to the supervisors of the selected members, unless a selector is unknown."""
        chosen = selector.select_members(request.selectors, self._root.members)
        members_by_agent: dict[str, list[str]] = {}
        for member in chosen.members:
            members_by_agent.setdefault(MemberName.parse(member).agent, []).append(member)
        records, commands = dict(request.records), {}
        for agent_name, members in members_by_agent.items():
            agent = self._root.plans.agents.get(format_supervisor_name(agent_name))
            if (
                agent is None
                or chosen.unknown_selectors
                or (request.command is MemberCommand.RUN_NOW and agent.job is None)
            ):
                continue
            record = records.get(agent_name, "")
            commands[agent_name] = MemberCommandMessage(
                command=request.command, members=tuple(members), requested_by=request.by, backup_job_history=record
            )
        self._send(request.command, commands)
        return CommandReply(request_id=request.request_id, members=chosen.members, unknown=chosen.unknown_selectors)

    def restart_etcd(self, reason: str) -> None:
        """Restart this host's etcd at the keeper's request, as if an operator had commanded it."""
        # An etcd that does not run does the same at its next start, and one that an operator has stopped stays so.
        member = self._root.members.get(ETCD_MEMBER_NAME)
        if member is not None and member.pid is not None and member.state != MemberState.STOPPING:
            by = f"the keeper, as {reason}"
            self.handle_request(
                CommandRequest(request_id="", command=MemberCommand.RESTART, selectors=(ETCD_MEMBER_NAME,), by=by)
            )

    def _send(self, kind: MemberCommand, commands: Mapping[str, MemberCommandMessage]) -> None:
        """Send one command's message to each agent. It ends that agent's part in an earlier restart."""
        for agent in commands.keys() & self._order.keys():
            if not self._order[agent].is_sent:
                self._send_now(agent, self._restarts[agent])
        new: RestartOrder = {}
        if len(commands) > 1 and kind in {MemberCommand.RESTART, MemberCommand.RESTART_ROLLING}:
            graph = build_dependency_graph(index_agents_by_type_name(self._root.plans.spec.agents), commands)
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
        plans = self._root.plans
        before, plans.restart_holds = plans.restart_holds, restart_order.list_holds(self._order)
        self._root.send_agent_plans(sorted({agent for agent, _ in before.items() ^ plans.restart_holds.items()}))
        for agent in due:
            self._send_now(agent, self._restarts[agent])

    def _send_now(self, agent: str, command: MemberCommandMessage) -> None:
        # If the agent's supervisor ends before it has carried out the command, its successor gets it.
        name = format_supervisor_name(agent)
        self._root.children.send(name, self._root.pending_commands.add(name, command, self._root.members))

    def _measure(self, agent: str) -> RestartProgress:
        if (name := format_supervisor_name(agent)) not in self._root.plans.agents:
            return RestartProgress.OVER
        command, known = self._restarts[agent], self._root.members.get_agent_members(agent)
        if self._root.pending_commands.is_waiting_for(name):
            return RestartProgress.BEGUN
        report = self._root.agent_states.agents[agent].report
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
