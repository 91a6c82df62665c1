"""Decides which agents may start members now, so that hundreds of agents do not start theirs at the same moment.

Members that start share the CPUs. With too many of them, each takes long, and so does the supervisor. A member holds
its start slot only for some seconds: after that it is slow for another reason, and must not hold up the others.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from quaestor_actors.core.agent.member_map import is_starting, is_waiting_to_start
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.state import to_member_id
from quaestor_actors.core.states import AgentPhase
from quaestor_actors.util.drafts import draft, draftable, freeze

MAX_START_SLOT_HOLD_S = 5.0


@draftable
class StartSlots:
    capacity: int
    start_times: Mapping[str, tuple[float, ...]] = field(default_factory=dict)
    """Of the members that do not serve yet, by agent."""
    waiting: tuple[str, ...] = ()
    """Agents, in the order of their arrival."""


def list_start_times(state: AgentState) -> tuple[float, ...]:
    return tuple(member.since for member in state.select_processes(is_starting))


def is_waiting_for_slot(state: AgentState) -> bool:
    names = (to_member_id(member.member_id) for member in state.select_processes(is_waiting_to_start))
    return state.phase is AgentPhase.RUNNING and any(name not in state.held for name in names)


def record(before: StartSlots, agent: str, start_times: tuple[float, ...], *, waits: bool) -> StartSlots:
    slots = draft(before)
    if slots.start_times.get(agent, ()) != start_times:
        others = {name: each for name, each in slots.start_times.items() if name != agent}
        slots.start_times = {**others, agent: start_times} if start_times else others
    if waits and agent not in slots.waiting:
        slots.waiting += (agent,)
    elif not waits and agent in slots.waiting:
        at = slots.waiting.index(agent)
        slots.waiting = slots.waiting[:at] + slots.waiting[at + 1 :]
    return freeze(slots, before)


def count_free(slots: StartSlots, now: float) -> int:
    return max(0, slots.capacity - len(_list_held(slots, now)))


def choose_next(slots: StartSlots, now: float) -> tuple[tuple[str, ...], float]:
    """Return the agents that get the next slots, and when. Ask again whenever `slots` has changed."""
    if not slots.waiting:
        return (), now
    if count := count_free(slots, now):
        return slots.waiting[:count], now
    return slots.waiting[:1], min(_list_held(slots, now)) + MAX_START_SLOT_HOLD_S


def _list_held(slots: StartSlots, now: float) -> list[float]:
    return [began for times in slots.start_times.values() for began in times if began > now - MAX_START_SLOT_HOLD_S]
