"""Sends operators' commands to the supervisors, and keeps each until it is confirmed, for a supervisor's successor."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from itertools import count
from typing import NamedTuple

from quaestor_actors.actors.messages.agent import MemberCommand, MemberCommandMessage
from quaestor_actors.actors.messages.operator import CommandReply, CommandRequest
from quaestor_actors.core.changes.interim import index_agents
from quaestor_actors.core.changes.order import build_graph
from quaestor_actors.core.etcd.agent import ETCD_MEMBER_NAME
from quaestor_actors.core.hosts import selector
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.states import MemberState
from quaestor_actors.core.tree import cluster_agents
from quaestor_actors.core.tree.cluster_agents import RestartOrder, RestartProgress
from quaestor_actors.daemon.root import agent_order
from quaestor_actors.daemon.root.child_plans import format_supervisor_name
from quaestor_actors.daemon.root.context import RootContext

_RESTARTS = frozenset({MemberCommand.RESTART, MemberCommand.RESTART_ROLLING})
_NOT_REPEATABLE = _RESTARTS | {MemberCommand.RUN_NOW}


class _Sent(NamedTuple):
    message: MemberCommandMessage
    incarnations: Mapping[str, int]
    """Of its members, when it was sent."""


class MemberCommands:
    """Sends each command at once, except the restart of an agent whose turn has not come."""

    def __init__(self, root: RootContext) -> None:
        self._root = root
        self._order: RestartOrder = {}
        self._restarts: dict[str, MemberCommandMessage] = {}
        """For each agent in `_order`."""
        self._unconfirmed: dict[str, list[_Sent]] = {}
        """By supervisor."""
        self._numbers = count(1)

    def handle(self, request: CommandRequest) -> CommandReply:
        """Send nothing if a selector is unknown."""
        chosen = selector.select_members(request.selectors, self._root.members)
        members_by_agent: dict[str, list[str]] = {}
        for member in () if chosen.unknown_selectors else chosen.members:
            members_by_agent.setdefault(MemberName.parse(member).agent, []).append(member)
        command, records, messages = request.command, dict(request.records), {}
        for agent, members in members_by_agent.items():
            spec = self._root.plans.agents.get(format_supervisor_name(agent))
            if spec is None or (command is MemberCommand.RUN_NOW and spec.job is None):
                continue
            record = records.get(agent, "")
            messages[agent] = MemberCommandMessage(
                command=command, members=tuple(members), requested_by=request.by, backup_job_history=record
            )
        self._send_in_order(command, messages)
        if command in {MemberCommand.START, MemberCommand.RUN_NOW}:
            # A job runs with `run-now`. `start` only resumes its schedule.
            specs, is_run = self._root.plans.agents, command is MemberCommand.RUN_NOW
            started = {each for each in messages if is_run or specs[format_supervisor_name(each)].job is None}
            agent_order.decide(self._root, cluster_agents.StartedByHand(agents=started))
        return CommandReply(request_id=request.request_id, members=chosen.members, unknown=chosen.unknown_selectors)

    def restart_etcd(self, reason: str) -> None:
        # An etcd that does not run does what the keeper wants at its next start, and a stopped one stays so.
        member = self._root.members.get(ETCD_MEMBER_NAME)
        if member is not None and member.pid is not None and member.state != MemberState.STOPPING:
            selectors, by = (ETCD_MEMBER_NAME,), f"the keeper, as {reason}"
            self.handle(CommandRequest(request_id="", command=MemberCommand.RESTART, selectors=selectors, by=by))

    # The order of restarts

    def _send_in_order(self, command: MemberCommand, messages: Mapping[str, MemberCommandMessage]) -> None:
        """Send each agent its message, which ends its part in an earlier restart."""
        for agent in messages.keys() & self._order.keys():
            if not self._order[agent].is_sent:
                self._send(agent, self._restarts[agent])
        new: RestartOrder = {}
        if len(messages) > 1 and command in _RESTARTS:
            graph = build_graph(index_agents(self._root.plans.spec.agents), messages)
            new = cluster_agents.plan_restart(graph, messages, is_rolling=command is MemberCommand.RESTART_ROLLING)
        self._order = {**{agent: each for agent, each in self._order.items() if agent not in messages}, **new}
        self._restarts |= {agent: messages[agent] for agent in new}
        self.advance()
        for agent, message in messages.items():
            if agent not in new:
                self._send(agent, message)

    def advance(self) -> None:
        """Send the restarts whose turn has come, and hold back or release the starts of agents."""
        self._order, due = cluster_agents.advance_restart(self._order, self._measure)
        self._restarts = {agent: self._restarts[agent] for agent in self._order}
        plans = self._root.plans
        before, plans.restart_holds = plans.restart_holds, cluster_agents.list_holds(self._order)
        self._root.send_plans(sorted({agent for agent, _ in before.items() ^ plans.restart_holds.items()}))
        for agent in due:
            self._send(agent, self._restarts[agent])

    def _measure(self, agent: str) -> RestartProgress:
        root, supervisor = self._root, format_supervisor_name(agent)
        if supervisor not in root.plans.agents:
            return RestartProgress.OVER
        message, known = self._restarts[agent], root.members.of_agent(agent)
        is_rolling = message.command is MemberCommand.RESTART_ROLLING
        if supervisor in self._unconfirmed or (is_rolling and root.cluster.agents[agent].report.to_replace):
            return RestartProgress.BEGUN
        # The restart has cleared their earlier failures.
        members = [known[each] for each in message.members if each in known and not known[each].failures]
        if any(each.state in {MemberState.DRAINING, MemberState.STOPPING} for each in members):
            return RestartProgress.BEGUN
        # In a rolling restart the dependants serve meanwhile, so they can wait for any step.
        members = [each for each in members if is_rolling or not each.is_excused]
        if any(each.state in {MemberState.PENDING, MemberState.STARTING} or each.is_running_step for each in members):
            return RestartProgress.ENDED
        return RestartProgress.OVER

    # The delivery

    def _send(self, agent: str, message: MemberCommandMessage) -> None:
        supervisor, members = format_supervisor_name(agent), self._root.members
        message = replace(message, number=next(self._numbers))
        incarnations = {name: members[name].incarnation for name in message.members if name in members}
        self._unconfirmed.setdefault(supervisor, []).append(_Sent(message, incarnations))
        self._root.children.send(supervisor, message)

    def confirm(self, supervisor: str, last_number: int) -> None:
        if left := [sent for sent in self._unconfirmed.pop(supervisor, ()) if sent.message.number > last_number]:
            self._unconfirmed[supervisor] = left

    def resend(self, supervisor: str) -> None:
        """Send a new incarnation the unconfirmed commands, but restart no member twice."""
        for sent in self._unconfirmed.pop(supervisor, ()):
            if left := tuple(name for name in sent.message.members if not self._is_done(sent, name)):
                self._unconfirmed.setdefault(supervisor, []).append(sent)
                self._root.children.send(supervisor, replace(sent.message, members=left))

    def _is_done(self, sent: _Sent, name: str) -> bool:
        if sent.message.command not in _NOT_REPEATABLE or (member := self._root.members.get(name)) is None:
            return False
        return member.incarnation > sent.incarnations.get(name, 0)

    def forget_removed_agents(self) -> None:
        self._unconfirmed = {name: sent for name, sent in self._unconfirmed.items() if name in self._root.plans.agents}
