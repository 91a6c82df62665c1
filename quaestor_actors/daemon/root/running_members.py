"""The members of this host as a plan needs them. The root and the launcher both plan, and must agree."""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.members.launching import account_of
from quaestor_actors.core.agent.launch import launch_spec
from quaestor_actors.core.changes.interim import by_type
from quaestor_actors.core.changes.planning import RunningMember
from quaestor_actors.core.member.state import UP, MemberState
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.errors import SpawnError

if TYPE_CHECKING:
    from quaestor_actors.actors.outside import Ports


def describe_members(
    members: Iterable[MemberView], done: Container[str], new: ClusterSpec, ports: Ports
) -> dict[str, RunningMember]:
    """Return the members by name.

    Args:
        members: as their supervisors have reported them.
        done: the agents that have done their work.
        new: the specification to plan for.
        ports: answers whether a port can be shared.
    """
    agents, found = by_type(new.agents), {}
    for each in members:
        name = each.member.rpartition("/")[0]
        has_ended_itself = each.completed or each.failed_at == each.since
        is_stopped = each.state == MemberState.STOPPED and each.job is None and (name in done or not has_ended_itself)
        found[each.member] = RunningMember(
            is_stopped=is_stopped,
            has_completed=each.completed,
            is_changed=each.is_changed,
            port=None if each.pid is None else each.port,
            shares_port=name in agents and _can_share(each, agents[name], ports),
        )
    return found


def _can_share(member: MemberView, agent: AgentSpec, ports: Ports) -> bool:
    if member.state not in UP or member.port is None or member.port not in agent.ports:
        return False
    try:
        account = account_of(launch_spec(agent, 1))
    except SpawnError:
        # The successor's start reports that, and stops nothing.
        return True
    return ports.can_be_shared(agent.host_name, member.port, uid=None if account is None else account.uid)
