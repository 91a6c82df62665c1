"""Restricts the agents' specifications to the floating members that may run on this host.

It also checks whether the agents have applied that grant.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace

from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, Slot


def limit_to_grant(spec: ClusterSpec, slots: Mapping[Slot, int]) -> ClusterSpec:
    """Return the specification with the floating members that may run here, and their fencing tokens."""
    agents = [each if each.floating is None else _limit_agent(each, slots) for each in spec.agents]
    return replace(spec, agents=tuple(agents))


def _limit_agent(agent: AgentSpec, slots: Mapping[Slot, int]) -> AgentSpec:
    if agent.step_digest:
        return agent
    mine = sorted(slot for slot in slots if slot.agent == agent.agent_type and slot.number <= agent.process_count)
    return replace(agent, numbers=tuple(slot.number for slot in mine), tokens=tuple(slots[slot] for slot in mine))


def parse_floating_member_names(members: Iterable[str], agents: AbstractSet[str]) -> frozenset[Slot]:
    """Leave out the members of agents other than `agents`."""
    named = map(MemberName.parse, members)
    return frozenset(Slot(name.agent, name.number) for name in named if name.agent in agents)


def find_applied_grant(grant: int, agents: Iterable[str], applied_grants: Mapping[str, int]) -> int:
    """`grant` is the current one's number. An agent that has applied none is missing in `applied_grants`."""
    return min((applied_grants.get(agent, 0) for agent in agents), default=grant)
