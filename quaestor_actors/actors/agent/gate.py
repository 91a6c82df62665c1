"""Holds back the starts of an agent's members: for its dependencies, its prerequisites, and a start slot of the host.

A prerequisite is something that the host must have, such as the agent's program or directory. A missing one does not
count as a failed start: it may appear at any time, so it is polled for.
"""

from __future__ import annotations

import os
from dataclasses import replace
from typing import cast

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.carrier import Carrier
from quaestor_actors.adapters.members import start_prerequisites
from quaestor_actors.core.agent import start_slots
from quaestor_actors.core.agent.member_map import is_outdated
from quaestor_actors.core.agent.report import AgentReport, build_agent_report
from quaestor_actors.core.agent.rules import CONCURRENT_STARTS_PER_CPU
from quaestor_actors.core.agent.state import Event, MemberStartsAllowed, MemberStartsBlocked
from quaestor_actors.core.member.state import LIVE_STATES, Member
from quaestor_actors.core.states import AgentPhase, MemberState

POLL_INTERVAL_S = 2.0


class Gate:
    """`open`, `check` and `update` return the events by which the state machine learns of a change."""

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self.reason = ""
        """A missing prerequisite, or why the root holds the agent."""
        self._are_dependencies_met = self._lacks_prerequisite = False

    @property
    def is_open(self) -> bool:
        return self._are_dependencies_met and not self.reason

    def open(self) -> tuple[Event, ...]:
        """Note for good that the dependencies are met."""
        self._are_dependencies_met = True
        return () if self.reason else (MemberStartsAllowed(),)

    def check(self) -> tuple[Event, ...]:
        """Call this before members may start. While something is missing, the gate repeats it by itself."""
        plan = self._agent.plan
        if not self.reason or start_prerequisites.locate_executable(plan.spec) is plan.spec:
            return self.update()
        # The program has appeared in another of its possible places.
        self._agent.specs.apply(plan)
        return *self.update(), self._agent.specs.build_event()

    def _poll(self) -> None:
        self._agent.apply_events(*self.check())

    def update(self) -> tuple[Event, ...]:
        """Like `check`, without a new search for the program.

        During a trial, the prerequisites of either configuration do. If only the new one cannot run, its trial fails.
        If only the last good one cannot run, the new one fixes that.
        """
        plan = self._agent.plan
        spec, previous = plan.spec, plan.previous_spec
        check, describe = self._agent.env.create_adapter, start_prerequisites.describe_missing_prerequisite
        missing = "" if previous is not None and not check(describe, previous) else check(describe, spec)
        before, self.reason = self.reason, missing or plan.hold
        self._lacks_prerequisite = bool(missing)
        self._agent.call_at(self._poll, self._agent.env.clock() + POLL_INTERVAL_S if self.reason else None)
        if self.reason == before:
            return ()
        if self.reason:
            self._agent.log.warning("no member of %s can start: %s", spec.agent_type, self.reason)
            return (MemberStartsBlocked(self.reason),)
        self._agent.log.info("%s has everything that it needs", spec.agent_type)
        return (MemberStartsAllowed(),) if self._are_dependencies_met else ()

    def build_report(self) -> AgentReport:
        state, is_one_off = self._agent.state, self._agent.rules.is_one_off
        if self._are_dependencies_met and self.reason and state.phase is AgentPhase.WAITING:
            # Some of its members may be serving, and other agents may depend on them.
            state = replace(state, phase=AgentPhase.RUNNING)
        report = build_agent_report(state, is_one_off=is_one_off)
        if not self._lacks_prerequisite:
            return report
        # It cannot start with either configuration. A disk that is not mounted must not prevent other changes.
        is_stuck = state.trial.last_good and not report.has_processes and not is_one_off
        finished = state.trial.stage if is_stuck else report.finished
        return replace(report, finished=finished, missing_prerequisite=self.reason)

    def explain(self, member: Member) -> Member:
        """Return the member with a reason that says what holds it back, if anything does."""
        if self.reason and member.should_run and member.state in {MemberState.PENDING, MemberState.BACKING_OFF}:
            end = "fixed" if self._lacks_prerequisite else "over"
            return replace(member, reason=f"{self.reason}; it starts when that is {end}")
        if self.reason and member.state in LIVE_STATES and is_outdated(member, self._agent.state.configured):
            return replace(member, reason=f"{member.reason}; not replaced yet, because {self.reason}")
        return member


class StartLimiter:
    """Carries out `core.agent.start_slots` for all agents of a carrier."""

    def __init__(self, carrier: Carrier) -> None:
        self._carrier = carrier
        self._slots = start_slots.StartSlots(capacity=CONCURRENT_STARTS_PER_CPU * (os.cpu_count() or 1))

    def count_free(self) -> int:
        return start_slots.count_free(self._slots, self._carrier.env.clock())

    def record(self, agent: AgentContext, start_times: tuple[float, ...], *, waits: bool) -> None:
        """Also wakes the supervisors that may now start more."""
        before, self._slots = (
            self._slots,
            start_slots.record(self._slots, agent.identity.name, start_times, waits=waits),
        )
        if self._slots is before:
            return
        names, at = start_slots.choose_next(self._slots, self._carrier.env.clock())
        for name in filter(self._carrier.carried_actors.__contains__, names):
            other = cast("AgentContext", self._carrier.carried_actors[name])
            other.call_at(other.on_start_slot_free, at)
