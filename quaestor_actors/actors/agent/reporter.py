"""Reports an agent's state to the root actor, first with all members and then with the changed ones."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.deferred_starts import MemberStarter
from quaestor_actors.actors.agent.gate import AgentStartGate
from quaestor_actors.actors.agent.member_orphans import OrphanCleaner
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.view import JobView, MemberView, build_member_view
from quaestor_actors.core.agent.member_map import list_member_changes
from quaestor_actors.core.agent.offers import list_not_offered_reasons
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.notifications import choose_displayed_reason
from quaestor_actors.core.member.state import SupervisedMember
from quaestor_actors.core.probe import ProbeKind

if TYPE_CHECKING:
    from quaestor_actors.actors.agent.job_runs import JobRunManager


class AgentReporter:
    """Sends the root actor the changes in one agent's state since the last report."""

    def __init__(
        self, agent: AgentContext, gate: AgentStartGate, starter: MemberStarter, orphans: OrphanCleaner
    ) -> None:
        self._agent, self._gate, self._starter, self._orphans = agent, gate, starter, orphans
        self.last_command_number = 0
        """The sequence number of the last operator command that the supervisor received."""
        self._last_summary: AgentChanged | None = None
        """The last report without its members and times, or None before the first."""
        self._last_job: JobView | None = None
        self._last_members: Mapping[str, SupervisedMember] = {}
        self._last_successors: Mapping[str, SupervisedMember] = {}
        self._last_blocking_reason = ""
        self._last_not_offered_reasons: Mapping[str, str] = {}

    def report_changes(self, group: AgentState, runs: JobRunManager | None) -> None:
        """Send the root whatever has changed in the agent since the last report."""
        summary, objections = (
            self._summarize_agent(group, runs),
            list_not_offered_reasons(group.pending_balancer_offers),
        )
        job = None if runs is None else runs.view
        is_same = summary == self._last_summary and job == self._last_job
        # A service may have become a job, or a job a service.
        is_complete = self._last_summary is None or (self._last_job is None) != (job is None)
        is_job_changed = job is not None and not is_same
        affects_all = is_complete or is_job_changed or self._should_resend_all_member_views(summary, objections)
        changed, gone = list_member_changes(self._last_members, group.members)
        if affects_all or self._last_successors or group.successors:
            changed = [
                member
                for name, member in group.members.items()
                if affects_all
                or self._last_members.get(name) is not member
                or self._last_successors.get(name) is not group.successors.get(name)
            ]
        removed = () if is_complete else tuple(member.member_id for member in gone)
        if is_same and not (changed or removed):
            return
        self._last_summary, self._last_job = summary, job
        self._last_members, self._last_successors = group.members, group.successors
        self._last_blocking_reason, self._last_not_offered_reasons = self._gate.blocking_reason, objections
        zero = self._agent.to_wall_clock_time(0.0)
        update = replace(
            summary,
            members=tuple(self._build_member_view(member, group, runs, zero) for member in changed),
            removed_members=removed,
            has_all_members=is_complete,
            restarts=tuple(zero + at for at in group.restart_times),
        )
        self._agent.send(self._agent.parent, update)

    def _summarize_agent(self, group: AgentState, runs: JobRunManager | None) -> AgentChanged:
        report = self._gate.build_report(group)
        if self._agent.plan.spec.never_run_twice and self._orphans.has_ending_orphans:
            # An agent that takes over its data waits for these processes, too.
            report = replace(report, has_processes=True)
        if undecided := self._starter.sockets.list_undecided(group):
            report = replace(report, to_replace=tuple(dict.fromkeys((*report.to_replace, *undecided))))
        step = self._starter.floating_step
        return AgentChanged(
            agent=self._agent.identity.name,
            incarnation=self._agent.identity.incarnation,
            report=report,
            grant_number=self._agent.plan.grant_number,
            last_command_number=self.last_command_number,
            job_history_for_etcd=None if runs is None else runs.history_for_etcd,
            one_off_step_run_request=None if step is None else step.state.pending_run_request,
            one_off_step_result=None if step is None else step.state.last_local_run_result,
        )

    def _should_resend_all_member_views(self, summary: AgentChanged, objections: Mapping[str, str]) -> bool:
        """Return whether the status of all members must be sent to the root again, even of unchanged ones.

        A member's status also shows facts about its agent, such as the trial or why starts are blocked. So it is
        outdated when one of these changes.
        """
        report, last = summary.report, (self._last_summary or summary).report
        is_other_trial = last.change != report.change and bool(
            last.members_affected_by_change or report.members_affected_by_change
        )
        return (
            is_other_trial
            or last.is_one_off != report.is_one_off
            or self._gate.blocking_reason != self._last_blocking_reason
            or objections != self._last_not_offered_reasons
        )

    def _build_member_view(
        self, member: SupervisedMember, group: AgentState, runs: JobRunManager | None, epoch_of_zero: float
    ) -> MemberView:
        spec = self._agent.specs.select_running_member_spec(member, group)
        if spec.probe.kind is ProbeKind.NOTIFY:
            member = replace(member, reason=choose_displayed_reason(member))
        view = build_member_view(
            self._gate.add_blocking_reason_to_member(member, group.configured_fingerprints),
            host=spec.host_name,
            epoch_of_zero=epoch_of_zero,
            successor=group.successors.get(member.member_id),
            is_changed=group.trial.is_process_running_new_spec(member),
            is_step=self._agent.plan.member_rules.is_one_off,
        )
        if objection := self._last_not_offered_reasons.get(member.member_id):
            view = replace(view, reason=f"{view.reason}; its new process is not offered yet: {objection}")
        return view if runs is None else runs.add_job_status_to_member_view(view)
