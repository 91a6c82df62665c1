"""Reports an agent's state to the root actor, first with all members and then with the changed ones."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from quaestor_actors.actors.agent.deferred_starts import DeferredStarts
from quaestor_actors.actors.agent.gate import AgentGate
from quaestor_actors.actors.agent.member_orphans import MemberOrphans
from quaestor_actors.actors.agent.specifications import AgentSpecifications
from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.view import JobView, MemberView, build_member_view
from quaestor_actors.core.agent.offers import list_visible_objections
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.hosts.grants import JobRecord, StepRequest, StepResult
from quaestor_actors.core.member.state import SupervisedMember
from quaestor_actors.core.tree.cluster_agents import AgentReport

if TYPE_CHECKING:
    from quaestor_actors.actors.agent.job_runs import JobRuns


@dataclass(frozen=True, slots=True, kw_only=True)
class _ReportedAgent:
    """The agent-level part of a supervisor's report to the root, without the members."""

    report: AgentReport
    grant: int
    command: int
    job: JobView | None
    record: JobRecord | None
    step_request: StepRequest | None
    step_result: StepResult | None


class AgentReporter:
    """Sends the root actor the changes in one agent's state since the last report."""

    def __init__(
        self,
        owner: TreeActor,
        specs: AgentSpecifications,
        gate: AgentGate,
        starts: DeferredStarts,
        orphans: MemberOrphans,
    ) -> None:
        self._owner = owner
        self._specs = specs
        self._gate = gate
        self._starts = starts
        self._orphans = orphans
        self.command_number = 0
        """The sequence number of the last operator command that the supervisor received."""
        self._last_agent: _ReportedAgent | None = None
        """The agent summary that was last sent to the root, or None before the first report."""
        self._last_members: Mapping[str, SupervisedMember] = {}
        self._last_successors: Mapping[str, SupervisedMember] = {}
        self._last_blocking_reason = ""
        self._last_objections: Mapping[str, str] = {}

    def report_changes(self, group: AgentState, job: JobRuns | None) -> None:
        """Send the root whatever has changed in the agent since the last report."""
        agent, objections = self._summarize_agent(group, job), list_visible_objections(group.offers)
        # A service may have become a job, or a job a service.
        is_complete = self._last_agent is None or (self._last_agent.job is None) != (job is None)
        affects_all = is_complete or self._affects_all_views(agent, objections)
        changed = [
            member
            for name, member in group.members.items()
            if affects_all
            or self._last_members.get(name) is not member
            or self._last_successors.get(name) is not group.successors.get(name)
        ]
        removed = () if is_complete else tuple(name for name in self._last_members if name not in group.members)
        if not (changed or removed) and agent == self._last_agent:
            return
        self._last_agent, self._last_members, self._last_successors = agent, dict(group.members), group.successors
        self._last_blocking_reason, self._last_objections = self._gate.blocking_reason, objections
        zero = self._owner.to_epoch(0.0)
        update = AgentChanged(
            agent=self._owner.identity.name,
            incarnation=self._owner.identity.incarnation,
            report=agent.report,
            members=tuple(self._build_view(member, group, job, zero) for member in changed),
            removed_members=removed,
            is_complete=is_complete,
            grant=agent.grant,
            last_command=agent.command,
            restarts=tuple(zero + at for at in group.restart_times),
            record=agent.record,
            step_request=agent.step_request,
            step_result=agent.step_result,
        )
        self._owner.send(self._owner.parent, update)

    def _summarize_agent(self, group: AgentState, job: JobRuns | None) -> _ReportedAgent:
        report = self._gate.build_report(group)
        if self._specs.plan.spec.never_run_twice and self._orphans.signalled_pids:
            # An agent that takes over its data waits for these processes, too.
            report = replace(report, has_processes=True)
        return _ReportedAgent(
            report=report,
            grant=self._specs.plan.grant,
            command=self.command_number,
            job=None if job is None else job.view,
            record=None if job is None else job.desired_record,
            step_request=self._starts.step.request,
            step_result=self._starts.step.result,
        )

    def _affects_all_views(self, agent: _ReportedAgent, objections: Mapping[str, str]) -> bool:
        """Return whether an agent-level change requires the views of all members to be sent again.

        That is a change that a member's view shows, but that is not in the member's state.
        """
        report, last = agent.report, (self._last_agent or agent).report
        is_other_trial = last.change != report.change and bool(last.affected or report.affected)
        return (
            is_other_trial
            or self._gate.blocking_reason != self._last_blocking_reason
            or objections != self._last_objections
            or (agent.job is not None and agent != self._last_agent)
        )

    def _build_view(
        self, member: SupervisedMember, group: AgentState, job: JobRuns | None, epoch_of_zero: float
    ) -> MemberView:
        view = build_member_view(
            self._gate.with_blocking_reason(member, group.configured_fingerprints),
            host=self._specs.select_reach_spec(member, group).host_name,
            epoch_of_zero=epoch_of_zero,
            successor=group.successors.get(member.member_id),
            is_changed=group.trial.is_applied_to_member(member),
        )
        if objection := self._last_objections.get(member.member_id):
            view = replace(view, reason=f"{view.reason}; its new process is not offered yet: {objection}")
        return view if job is None else job.with_job_status(view)
