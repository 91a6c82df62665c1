"""Describes this host's members as the input for planning a configuration change.

The root actor and the launcher both compute the plan, and must agree.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.members.launching import look_up_account
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.changes.interim import index_agents_by_type_name
from quaestor_actors.core.changes.planning import RunningMember
from quaestor_actors.core.member.state import HEALTHY_STATES
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.states import MemberState
from quaestor_actors.errors import SpawnError

if TYPE_CHECKING:
    from quaestor_actors.actors.environment import PortOperations


def describe_members(
    members: Iterable[MemberView], completed_agents: Container[str], new_spec: ClusterSpec, ports: PortOperations
) -> dict[str, RunningMember]:
    """Return, by member name, what planning a change needs to know of each member, such as its state and port.

    Args:
        members: the members as their supervisors have reported them.
        completed_agents: the agents that have done their work.
        new_spec: the configuration to plan for.
        ports: answers whether a port can be shared.
    """
    agents, found = index_agents_by_type_name(new_spec.agents), {}
    for each in members:
        name = each.agent
        has_ended_itself = each.completed or each.failed_at == each.since
        is_stopped = (
            each.state == MemberState.STOPPED
            and each.job is None
            and (name in completed_agents or not has_ended_itself)
        )
        found[each.member] = RunningMember(
            is_stopped=is_stopped,
            has_completed=each.completed,
            is_changed=each.is_changed,
            port=None if each.pid is None else each.port,
            can_share_port=name in agents and _can_share_port(each, agents[name], ports),
        )
    return found


def _can_share_port(member: MemberView, agent: AgentSpec, ports: PortOperations) -> bool:
    if member.state not in HEALTHY_STATES or member.port is None or member.port not in agent.ports:
        return False
    try:
        account = look_up_account(build_launch_spec(agent, 1))
    except SpawnError:
        # The start of the successor reports this error, and stops nothing.
        return True
    return ports.can_be_shared(agent.host_name, member.port, uid=None if account is None else account.uid)
