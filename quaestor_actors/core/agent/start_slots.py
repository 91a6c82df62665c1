"""Decides which agents may start members now, so that hundreds of agents do not start theirs at the same moment.

Members that start share the CPUs. With too many of them, each takes long, and so does the supervisor. A member holds
its start slot only for some seconds: after that it is slow for another reason, and must not hold up the others.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from types import MappingProxyType

from quaestor_actors.core.agent.member_map import is_starting, is_waiting_to_start
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.state import strip_successor_suffix
from quaestor_actors.core.states import AgentPhase
from quaestor_actors.util.data_classes import dataclass

MAX_START_SLOT_HOLD_S = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class StartSlots:
    """The state of the limit on concurrent member starts, which all agents in one process share.

    Times are of the caller's monotonic clock.
    """

    capacity: int
    """The number of members that may start at the same time."""
    start_times: Mapping[str, tuple[float, ...]] = field(default_factory=lambda: MappingProxyType({}))
    """The start times of the members that do not serve yet, by agent."""
    waiting_agents: tuple[str, ...] = ()
    """The agents with members that wait for a start slot, in the order of their arrival."""


def count_free_slots(slots: StartSlots, now: float) -> int:
    """Return how many members may start now."""
    return max(0, slots.capacity - len(_list_start_times_holding_slots(slots, now)))


def list_start_times(group: AgentState) -> tuple[float, ...]:
    """Return the start times of an agent's processes that do not serve yet."""
    return tuple(member.since for member in group.select_processes(is_starting))


def is_waiting_for_slot(group: AgentState) -> bool:
    """Return whether a member of an agent would start if it had a start slot."""
    return group.phase is AgentPhase.RUNNING and any(
        strip_successor_suffix(member.member_id) not in group.held_members
        for member in group.select_processes(is_waiting_to_start)
    )


def record_starting_members(
    slots: StartSlots, agent: str, start_times: tuple[float, ...], *, has_waiting_members: bool
) -> StartSlots:
    """Return the start slots, updated with the starting and waiting members of one agent.

    Args:
        slots: the start slots so far.
        agent: the agent.
        start_times: when its members began that do not serve yet.
        has_waiting_members: whether other members of it wait for a start slot.
    """
    if slots.start_times.get(agent, ()) != start_times:
        others = {name: each for name, each in slots.start_times.items() if name != agent}
        slots = replace(slots, start_times=MappingProxyType({**others, agent: start_times} if start_times else others))
    waiting = slots.waiting_agents
    if has_waiting_members == (agent in waiting):
        return slots
    if has_waiting_members:
        return replace(slots, waiting_agents=(*waiting, agent))
    at = waiting.index(agent)
    return replace(slots, waiting_agents=waiting[:at] + waiting[at + 1 :])


def select_next_agents_for_start_slots(slots: StartSlots, now: float) -> tuple[tuple[str, ...], float]:
    """Return the waiting agents that get the next start slots, and the time at which those are free.

    The caller must call this again whenever `slots` has changed.
    """
    if not slots.waiting_agents:
        return (), now
    if count := count_free_slots(slots, now):
        return slots.waiting_agents[:count], now
    return slots.waiting_agents[:1], min(_list_start_times_holding_slots(slots, now)) + MAX_START_SLOT_HOLD_S


def _list_start_times_holding_slots(slots: StartSlots, now: float) -> list[float]:
    return [
        began
        for start_times in slots.start_times.values()
        for began in start_times
        if began > now - MAX_START_SLOT_HOLD_S
    ]
