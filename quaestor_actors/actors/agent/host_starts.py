"""Limits how many members start at once across the agents of one carrier.

It carries out what `core.agent.max_concurrent_starts` decides.
"""

from __future__ import annotations

import os
from typing import cast

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.carrier import Carrier
from quaestor_actors.core.agent import start_slots
from quaestor_actors.core.agent.rules import CONCURRENT_STARTS_PER_CPU
from quaestor_actors.core.agent.start_slots import StartSlots


class HostStartLimiter:
    """Limits how many members start at once across all agents in a carrier.

    `CarriedActor.get_shared_part` returns it.
    """

    def __init__(self, carrier: Carrier) -> None:
        """Create the limiter with all start slots free."""
        self._carrier = carrier
        self._start_slots = StartSlots(capacity=CONCURRENT_STARTS_PER_CPU * (os.cpu_count() or 1))

    @property
    def free_start_slot_count(self) -> int:
        """The number of members that may start now."""
        return start_slots.count_free_slots(self._start_slots, self._carrier.env.clock())

    def record_agent_starts(self, actor: AgentContext, starts: tuple[float, ...], *, waits: bool) -> None:
        """Record which members of an agent are starting, and wake the supervisors that may now start more.

        Args:
            actor: the agent's supervisor.
            starts: the start times of its members that do not serve yet.
            waits: whether other members of the agent wait for a start slot.
        """
        before = self._start_slots
        self._start_slots = start_slots.record_starting_members(
            before, actor.identity.name, starts, has_waiting_members=waits
        )
        if self._start_slots is before:
            return
        names, at = start_slots.select_next_agents_for_start_slots(self._start_slots, self._carrier.env.clock())
        for name in filter(self._carrier.carried_actors.__contains__, names):
            agent = cast("AgentContext", self._carrier.carried_actors[name])
            agent.call_at(agent.on_start_slot_free, at)
