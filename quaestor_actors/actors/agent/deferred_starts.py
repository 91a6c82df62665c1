"""Starts an agent's members, and delays starts that must wait for a port, orphans or another host."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.member_orphans import ORPHAN_SIGKILL_DELAY_S, OrphanCleaner
from quaestor_actors.actors.agent.member_processes import MemberExit, MemberProcesses
from quaestor_actors.actors.agent.member_sockets import MemberSockets
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.replacement import predict_immediate_restarts
from quaestor_actors.core.agent.state import AgentState, MemberEventReported
from quaestor_actors.core.member.state import (
    MemberEvent,
    PortHeldByMember,
    SpawnFailed,
    SpawnProcess,
    StartDeferred,
    strip_successor_suffix,
)
from quaestor_actors.core.spec import AgentSpec

if TYPE_CHECKING:
    from quaestor_actors.actors.agent.floating_step import FloatingStep

PORT_POLL_INTERVAL_S = 0.05
"""The seconds between two checks of whether the port that a waiting member needs has become free.

Polling is needed because nothing reports a freed port, and the child processes of an ended member may hold its port a
moment longer than the member did.
"""

ResultsBySpawnEffect = Mapping[SpawnProcess, MemberEventReported]
"""The results of the starts that were done early to save time, by the `SpawnProcess` effect of each."""


class MemberStarter:
    """Starts the members of one agent, and defers the starts that have to wait.

    A start may wait for a port or a value, for the end of orphans, or for another host.
    """

    def __init__(self, agent: AgentContext, processes: MemberProcesses, orphans: OrphanCleaner) -> None:
        self._agent, self._processes, self._orphans = agent, processes, orphans
        self.sockets = MemberSockets(agent.env.processes)
        self._deferred_spawns: dict[SpawnProcess, StartDeferred | PortHeldByMember] = {}
        self._floating_step: FloatingStep | None = None

    @property
    def floating_step(self) -> FloatingStep | None:
        """The part for a floating one-off step, or None if the agent has never been one."""
        plan = self._agent.plan
        if self._floating_step is None and (plan.spec.step_digest or plan.one_off_step_permission.token is not None):
            from quaestor_actors.actors.agent.floating_step import FloatingStep  # noqa: PLC0415 - seldom needed

            self._floating_step = FloatingStep(self._agent)
        return self._floating_step

    def start(self, effect: SpawnProcess, group: AgentState) -> MemberEventReported:
        """Start a member's process, unless it has to wait or is not needed."""
        spec = self._agent.specs.select_start_spec(effect.member_id, group)
        fact: MemberEvent | None = (
            self._defer_start_for_orphans(effect, spec)
            or self._defer_start_for_value(effect, spec, group)
            or self.sockets.check_start(effect, spec, group)
        )
        if fact is None and self._agent.plan.spec.step_digest and self.floating_step is not None:
            fact, spec = self.floating_step.decide_start(effect, spec)
        if fact is None and self._agent.plan.step_hold is not None:
            fact = self._agent.plan.step_hold.check_start(effect, group)
        fact = fact or self._processes.spawn(effect, spec)
        if isinstance(fact, StartDeferred | PortHeldByMember):
            self._deferred_spawns[effect] = fact
        return MemberEventReported(member_id=effect.member_id, fact=fact)

    def start_replacements(self, exits: Iterable[MemberExit], group: AgentState, now: float) -> ResultsBySpawnEffect:
        """Restart members that have just exited, without waiting for the state machine, and return the results.

        This predicts which immediate restarts the state machine will ask for, and performs only those.
        """
        facts = {each.member_id: each.fact for each in exits}
        starts = predict_immediate_restarts(group, facts, now, self._agent.plan.member_rules)
        return {effect: self.start(effect, group) for effect in starts}

    def _defer_start_for_orphans(self, effect: SpawnProcess, spec: AgentSpec) -> StartDeferred | None:
        """Defer a member's start until its orphans have ended, if it must never run twice."""
        name = effect.member_id
        if not spec.runs_each_member_once or name != strip_successor_suffix(name):
            return None
        if (orphan := self._orphans.end_orphans_for_start(name, spec.stop)) is None:
            return None
        waits = f"waits for the end of pid {orphan.pid}, a leftover of its previous process"
        time_s = max(ORPHAN_SIGKILL_DELAY_S, self._agent.plan.member_rules.shutdown_deadline_s)
        return StartDeferred(incarnation=effect.incarnation, reason=waits, extra_time_s=time_s)

    def _defer_start_for_value(self, effect: SpawnProcess, spec: AgentSpec, group: AgentState) -> StartDeferred | None:
        """Defer a member's start while a process of another configuration has its item of `memberValues`."""
        if not (spec.member_values and spec.runs_each_member_once):
            return None
        if (holder := self._agent.specs.find_holder_of_value(effect.member_id, spec, group)) is None:
            return None
        rules, goal = self._agent.plan.member_rules, group.configured_fingerprints.get(holder.member_id)
        return StartDeferred(
            incarnation=effect.incarnation,
            reason=f"waits for {holder.member_id}, which still uses the same item of `memberValues`",
            extra_time_s=rules.drain_s + rules.shutdown_deadline_s,
            outdated_holder="" if goal in {None, holder.fingerprint} else holder.member_id,
        )

    def retry_deferred_starts(self, group: AgentState) -> list[MemberEventReported]:
        """Retry the member starts that had to wait, and return the results that differ from the last attempt.

        Call this after the agent's state machine has run.
        """
        waiting, self._deferred_spawns, facts = self._deferred_spawns, {}, []
        for effect, before in waiting.items():
            if not self._is_start_still_wanted(effect, group):
                failed = SpawnFailed(incarnation=effect.incarnation, reason=f"not started while it {before.reason}")
                facts.append(MemberEventReported(member_id=effect.member_id, fact=failed))
            elif isinstance(before, PortHeldByMember) and self._is_port_taken(effect, group, before.port):
                self._deferred_spawns[effect] = before
            elif (found := self.start(effect, group)).fact != before:
                facts.append(found)
        if not facts:
            if self.floating_step is not None:
                self.floating_step.drop_unneeded_claim(group)
            if any(isinstance(each, PortHeldByMember) or each.needs_polling for each in self._deferred_spawns.values()):
                self._agent.call_in(self._poll_ports, PORT_POLL_INTERVAL_S)
        return facts

    def _poll_ports(self) -> None:
        # Each round of events ends with a retry of the deferred starts.
        self._agent.apply_events()

    def _is_port_taken(self, effect: SpawnProcess, group: AgentState, port: int) -> bool:
        host = self._agent.specs.select_start_spec(effect.member_id, group).host_name
        return self._agent.env.ports.is_taken(host, port)

    def _is_start_still_wanted(self, effect: SpawnProcess, group: AgentState) -> bool:
        """Return whether a member still waits for this deferred start, and its launch settings are unchanged."""
        member = group.find_process(effect.member_id)
        if member is None or not member.is_start_deferred or member.incarnation != effect.incarnation:
            return False
        spec = self._agent.specs.select_start_spec(effect.member_id, group)
        return member.fingerprint == compute_launch_fingerprints(spec).get(strip_successor_suffix(effect.member_id))
