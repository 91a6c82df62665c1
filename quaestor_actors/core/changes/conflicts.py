"""Finds old members that must stop before a trial, because new members need their ports or data."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from posixpath import basename

from quaestor_actors.core.gateway import COMMAND, may_hand_over
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Conflict:
    member: str
    agent: str
    """The agent before whose trial the member stops."""
    reason: str


def find_conflicts(
    before: Mapping[str, AgentSpec], after: Mapping[str, AgentSpec], stopped: Container[str] = ()
) -> list[Conflict]:
    """Return the members of the old agents that must stop before the new agents start.

    `stopped` has the members that an operator has stopped, which hold no value.
    """
    added = [agent for name, agent in after.items() if name not in before]
    removed = [agent for name, agent in before.items() if name not in after]
    by_data = [
        Conflict(member=member, agent=new.agent_type, reason=f"{new.agent_type} may use its data")
        for new, old in find_renamed(added, removed)
        for member in old.members
    ]
    holders = (old for old in before.values() if old.agent_type in after or not _hands_port_over(old, added))
    by_port = _find_port_conflicts(map_fixed_ports(holders), map_fixed_ports(after.values()))
    by_value = (
        Conflict(member=holder, agent=name, reason=f"{taker} gets its value")
        for name, new in after.items()
        if name in before and new.member_values
        for holder, taker in find_moved_values(before[name], new).items()
        if holder not in stopped
    )
    by_agent = (each for each in _find_taken_values(before, after) if each.member not in stopped)
    return list({each.member: each for each in (*by_agent, *by_value, *by_data, *by_port)}.values())


def _hands_port_over(old: AgentSpec, added: Iterable[AgentSpec]) -> bool:
    """A gateway gets another name with the first route of its port. Both gateways listen there until the verdict."""
    return old.arguments.startswith(COMMAND) and any(
        new.ports == old.ports
        and new.arguments.startswith(COMMAND)
        and may_hand_over(old.agent_type, new.agent_type, old.ports[0])
        for new in added
    )


def find_moved_values(old: AgentSpec, new: AgentSpec) -> dict[str, str]:
    """Return the members whose item of `memberValues` goes to another member of their agent, each with that member."""
    values = new.member_values[: new.process_count]
    if not new.runs_each_member_once or len(set(values)) < len(values):
        # Members may share values.
        return {}
    numbers = {value: number for number, value in enumerate(values, 1)}
    return {
        str(MemberName.build(old.agent_type, number)): str(MemberName.build(new.agent_type, numbers[value]))
        for number, value in enumerate(old.member_values[: old.process_count], 1)
        if numbers.get(value, number) != number
    }


def _find_taken_values(before: Mapping[str, AgentSpec], after: Mapping[str, AgentSpec]) -> Iterator[Conflict]:
    """Yield a conflict for each member with an item of `memberValues` that its agent loses, and another one gains."""
    old, new = (
        {
            (name, agent.find_member_value(number)): member
            for name, agent in each.items()
            if agent.member_values
            for member, number in agent.members.items()
        }
        for each in (before, after)
    )
    takers = {value: (name, member) for (name, value), member in new.items() if (name, value) not in old}
    for name, agent in before.items():
        for member, number in agent.members.items() if agent.member_values else ():
            value = agent.find_member_value(number)
            if value in takers and (name, value) not in new:
                yield Conflict(member=member, agent=takers[value][0], reason=f"{takers[value][1]} gets its value")


def find_renamed(added: Iterable[AgentSpec], removed: Iterable[AgentSpec]) -> list[tuple[AgentSpec, AgentSpec]]:
    """Return the pairs of an added and a removed agent that may be one renamed agent that must not run twice.

    That is the case if both must never run twice or float, or if one of them does and both have the same program. The
    two agents of such a pair must never run at the same time.
    """
    new_ones, old_ones = ([agent for agent in each if agent.job is None] for each in (added, removed))
    old_singles = [agent for agent in old_ones if _is_exclusive(agent)]
    return [
        (new, old)
        for new in new_ones
        for old in (old_ones if _is_exclusive(new) else old_singles)
        if (_is_single(old) and _is_single(new)) or has_same_program(old, new)
    ]


def _is_exclusive(agent: AgentSpec) -> bool:
    return _is_single(agent) or agent.runs_each_member_once


def _is_single(agent: AgentSpec) -> bool:
    return agent.never_run_twice or agent.floating is not None or agent.agent_type == KEY_VALUE_STORE


def has_same_program(old: AgentSpec, new: AgentSpec) -> bool:
    """In whatever release."""
    return basename(old.executable or "") == basename(new.executable or "")


def map_fixed_ports(agents: Iterable[AgentSpec]) -> dict[str, int]:
    return {name: agent.ports[number - 1] for agent in agents if agent.ports for name, number in agent.members.items()}


def _find_port_conflicts(before: Mapping[str, int], after: Mapping[str, int]) -> Iterator[Conflict]:
    """Yield a conflict for each old member whose port a new member needs.

    It is no conflict if a port moves between two remaining members of the same agent, unless such moves form a cycle.
    """
    holders = {port: name for name, port in before.items() if after.get(name) != port}
    needs = {name: holders[port] for name, port in after.items() if port in holders and before.get(name) != port}
    seen: set[str] = set()
    for first in needs:
        taker, path = first, set[str]()
        while taker in needs and taker not in seen:
            seen.add(taker)
            path.add(taker)
            holder, agent = needs[taker], MemberName.parse(taker).agent
            if MemberName.parse(holder).agent != agent or holder not in after or holder in path:
                yield Conflict(member=holder, agent=agent, reason=f"{taker} needs port {after[taker]}")
                break
            taker = holder
