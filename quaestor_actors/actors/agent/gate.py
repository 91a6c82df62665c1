"""Delays the start of an agent's members until its dependencies and prerequisites are met.

A prerequisite is something that the host must have, such as the agent's program or directory. A missing one does not
count as a failed start: it may appear at any time, so it is polled for.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.adapters.members import start_prerequisites
from quaestor_actors.core.agent.rolling import list_outdated_members
from quaestor_actors.core.agent.state import AgentState, Event, MemberStartsAllowed, MemberStartsBlocked
from quaestor_actors.core.member.state import SupervisedMember
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.core.tree.cluster_agents import AgentReport, build_agent_report

POLL_INTERVAL_S = 2.0


class AgentStartGate:
    """Holds back an agent's members until their dependencies and prerequisites are met.

    Its methods return events for the agent's state machine.
    """

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._are_dependencies_met = False
        self.blocking_reason = ""
        """The reason why the agent's members may not start, or empty if nothing blocks them.

        It names a missing prerequisite, or says why the root holds the agent.
        """
        self._is_host_prerequisite_missing = False

    @property
    def is_open(self) -> bool:
        """Whether the agent's members may start."""
        return self._are_dependencies_met and not self.blocking_reason

    def open(self) -> tuple[Event, ...]:
        """Record for good that the agent's dependencies are met, and return the resulting events."""
        self._are_dependencies_met = True
        return () if self.blocking_reason else (MemberStartsAllowed(),)

    def check_prerequisites(self) -> tuple[Event, ...]:
        """Check that the host has the agent's prerequisites, and return the resulting events.

        Call this before members may start. While something is missing, the gate repeats it by itself.
        """
        plan = self._agent.plan
        if not self.blocking_reason or start_prerequisites.locate_executable(plan.spec) is plan.spec:
            return self.update_blocking_reason()
        # The program has appeared in another of its possible places.
        self._agent.specs.apply_plan(plan)
        return (*self.update_blocking_reason(), self._agent.specs.build_reconfigured_event())

    def _poll(self) -> None:
        self._agent.apply_events(*self.check_prerequisites())

    def update_blocking_reason(self) -> tuple[Event, ...]:
        """Recompute why the agent's members may not start, and return an event if the answer has changed.

        Unlike `check_prerequisites`, this does not search for the agent's program again.

        During a trial, members may start if the host has all prerequisites of either the new or the last good
        configuration. If only the new one cannot run, its trial fails, and members keep the last good one. If only the
        last good one cannot run, the new one fixes that. Members never start while the root gives a
        `reason_to_delay_starts`.
        """
        plan = self._agent.plan
        spec, previous = plan.spec, plan.previous_spec
        check, describe = self._agent.env.create_adapter, start_prerequisites.describe_missing_prerequisite
        missing = "" if previous is not None and not check(describe, previous) else check(describe, spec)
        before, self.blocking_reason = self.blocking_reason, missing or plan.reason_to_delay_starts
        self._is_host_prerequisite_missing = bool(missing)
        self._agent.call_at(self._poll, self._agent.env.clock() + POLL_INTERVAL_S if self.blocking_reason else None)
        if self.blocking_reason == before:
            return ()
        if self.blocking_reason:
            self._agent.log.warning("no member of %s can start: %s", spec.agent_type, self.blocking_reason)
            return (MemberStartsBlocked(reason=self.blocking_reason),)
        self._agent.log.info("%s has everything that it needs", spec.agent_type)
        return (MemberStartsAllowed(),) if self._are_dependencies_met else ()

    def build_report(self, group: AgentState) -> AgentReport:
        """Build the report on the agent's state for the root actor.

        An agent that waits only for a prerequisite, such as its program, is reported as running, because some of its
        members may be serving and other agents may depend on them.
        """
        is_one_off = self._agent.plan.member_rules.is_one_off
        awaits_only_prerequisites = (
            self._are_dependencies_met and self.blocking_reason and group.phase is AgentPhase.WAITING
        )
        report = build_agent_report(
            replace(group, phase=AgentPhase.RUNNING) if awaits_only_prerequisites else group, is_one_off=is_one_off
        )
        if not self._is_host_prerequisite_missing:
            return report
        if group.trial.last_good_fingerprints and not report.has_processes and not is_one_off:
            # It cannot start with either configuration. A disk that is not mounted must not prevent other changes.
            report = replace(report, finished=group.trial.stage)
        return replace(report, missing_prerequisite=self.blocking_reason)

    def add_blocking_reason_to_member(
        self, member: SupervisedMember, configured: Mapping[str, str]
    ) -> SupervisedMember:
        """Return a copy of a blocked member whose reason says what blocks it, or else the member unchanged."""
        if (
            self.blocking_reason
            and member.should_run
            and member.state in {MemberState.PENDING, MemberState.BACKING_OFF}
        ):
            end = "fixed" if self._is_host_prerequisite_missing else "over"
            return replace(member, reason=f"{self.blocking_reason}; it starts when that is {end}")
        if self.blocking_reason and list_outdated_members({member.member_id: member}, configured):
            return replace(member, reason=f"{member.reason}; not replaced yet, because {self.blocking_reason}")
        return member
