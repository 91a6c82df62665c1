"""Describes this host's members for the plan of a change. The root and the launcher both compute it, and must agree."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.members.launching import look_up_account
from quaestor_actors.adapters.members.sockets import read_settings_text
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.changes.interim import index_agents
from quaestor_actors.core.changes.planning import RunningMember
from quaestor_actors.core.member.socket_files import SocketFile, find_named_socket
from quaestor_actors.core.member.state import HEALTHY_STATES
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.states import MemberState
from quaestor_actors.errors import SpawnError

if TYPE_CHECKING:
    from quaestor_actors.actors.environment import PortOperations, ProcessOperations


def describe_members(
    members: Mapping[str, MemberView],
    is_completed: Callable[[str], bool],
    new_spec: ClusterSpec,
    ports: PortOperations,
    processes: ProcessOperations,
) -> Mapping[str, RunningMember]:
    """Return a mapping that examines a member only when it is first looked up. `is_completed` takes an agent."""
    agents = index_agents(agent for agent in new_spec.agents if agent.ports)

    @cache
    def read_settings() -> Mapping[str, str]:
        return {agent.agent_type: read_settings_text(agent) for agent in new_spec.agents}

    @cache
    def find_socket_files() -> Mapping[int, list[SocketFile]]:
        return processes.find_socket_files({each.pid: each.port for each in members.values() if each.pid is not None})

    @cache
    def describe(name: str) -> RunningMember:
        member = members[name]
        has_ended_itself = member.completed or member.failed_at == member.since
        is_stopped = (
            member.state == MemberState.STOPPED
            and member.job is None
            and not member.is_spare
            and (is_completed(member.agent) or not has_ended_itself)
        )
        files = () if member.pid is None else tuple(find_socket_files().get(member.pid, ()))
        texts = read_settings() if files else {}
        return RunningMember(
            is_stopped=is_stopped,
            is_resting=member.is_resting,
            has_completed=member.counts_as_completed,
            is_changed=member.is_changed,
            port=None if member.pid is None else member.port,
            can_share_port=member.agent in agents and _can_share_port(member, agents[member.agent], ports),
            socket_files=files,
            wanted_sockets={agent: path for agent, text in texts.items() if (path := find_named_socket(files, text))},
        )

    return _DescribedMembers(members, describe)


class _DescribedMembers(Mapping[str, RunningMember]):
    def __init__(self, names: Collection[str], describe: Callable[[str], RunningMember]) -> None:
        self._names, self._describe = names, describe

    def __getitem__(self, name: str) -> RunningMember:
        return self._describe(name)

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)


def _can_share_port(member: MemberView, agent: AgentSpec, ports: PortOperations) -> bool:
    if member.state not in HEALTHY_STATES or member.port is None or member.port not in agent.ports:
        return False
    try:
        account = look_up_account(build_launch_spec(agent, 1))
    except SpawnError:
        # The start of the successor reports this error, and stops nothing.
        return True
    return ports.can_be_shared(agent.host_name, member.port, uid=None if account is None else account.uid)
