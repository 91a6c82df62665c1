"""Reports an agent's state to the root actor, first with all members and then with the changed ones."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.gate import Gate
from quaestor_actors.actors.agent.starts import Starts
from quaestor_actors.actors.agent.stops import Orphans
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.view import JobView, MemberView, build_member_view
from quaestor_actors.core.agent.member_map import list_member_changes
from quaestor_actors.core.member.notifications import choose_displayed_reason
from quaestor_actors.core.member.state import Member, to_member_id
from quaestor_actors.core.probe import ProbeKind

if TYPE_CHECKING:
    from quaestor_actors.actors.agent.job_runs import JobRuns


class Reporter:
    def __init__(self, agent: AgentContext, gate: Gate, starts: Starts, orphans: Orphans) -> None:
        self._agent, self._gate, self._starts, self._orphans = agent, gate, starts, orphans
        self.last_command_number = 0
        # What the last report has shown
        self._summary: AgentChanged | None = None
        self._job_view: JobView | None = None
        self._members: Mapping[str, Member] = {}
        self._successors: Mapping[str, Member] = {}
        self._gate_reason = ""
        self._objections: Mapping[str, str] = {}

    def report(self, job: JobRuns | None) -> None:
        state, summary, job_view = self._agent.state, self._summarize(job), None if job is None else job.view
        objections = {to_member_id(name): each.reason for name, each in state.objections.items() if each.reason}
        is_same = summary == self._summary and job_view == self._job_view
        # A service may have become a job, or a job a service.
        is_complete = self._summary is None or (self._job_view is None) != (job is None)
        changed, gone = list_member_changes(self._members, state.members)
        if is_complete or (job is not None and not is_same) or self._affects_all(summary, objections):
            changed = list(state.members.values())
        elif self._successors or state.successors:
            changed = [
                member
                for name, member in state.members.items()
                if self._members.get(name) is not member or self._successors.get(name) is not state.successors.get(name)
            ]
        removed = () if is_complete else tuple(member.member_id for member in gone)
        if is_same and not (changed or removed):
            return
        self._summary, self._job_view = summary, job_view
        self._members, self._successors = state.members, state.successors
        self._gate_reason, self._objections = self._gate.reason, objections
        zero = self._agent.to_wall_clock_time(0.0)
        views = tuple(self._build_view(member, job, zero) for member in changed)
        restarts = tuple(zero + at for at in state.restart_times)
        news = replace(summary, members=views, removed_members=removed, has_all_members=is_complete, restarts=restarts)
        self._agent.send(self._agent.parent, news)

    def _summarize(self, job: JobRuns | None) -> AgentChanged:
        """Return the report without its members and times."""
        report, step = self._gate.build_report(), self._starts.floating_step
        if self._agent.plan.spec.never_run_twice and self._orphans.are_ending:
            # An agent that takes over its data waits for these processes, too.
            report = replace(report, has_processes=True)
        if undecided := self._starts.sockets.list_undecided():
            report = replace(report, to_replace=tuple(dict.fromkeys((*report.to_replace, *undecided))))
        return AgentChanged(
            agent=self._agent.identity.name,
            incarnation=self._agent.identity.incarnation,
            report=report,
            grant_number=self._agent.plan.grant_number,
            last_command_number=self.last_command_number,
            job_history=None if job is None else job.history_for_etcd,
            step_request=None if step is None else step.state.pending_run_request,
            step_result=None if step is None else step.state.last_local_run_result,
        )

    def _affects_all(self, summary: AgentChanged, objections: Mapping[str, str]) -> bool:
        """A member's status also shows some of its agent's, such as the trial, or why starts are held back."""
        new, old = summary.report, (self._summary or summary).report
        if old.change != new.change and (old.affected or new.affected):
            return True
        return (old.is_one_off, self._gate_reason, self._objections) != (new.is_one_off, self._gate.reason, objections)

    def _build_view(self, member: Member, job: JobRuns | None, epoch_of_zero: float) -> MemberView:
        state, spec = self._agent.state, self._agent.find_spec(member)
        if spec.probe.kind is ProbeKind.NOTIFY:
            member = replace(member, reason=choose_displayed_reason(member))
        view = build_member_view(
            self._gate.explain(member),
            host=spec.host_name,
            epoch_of_zero=epoch_of_zero,
            successor=state.successors.get(member.member_id),
            is_changed=state.trial.tries(member),
            is_step=self._agent.rules.is_one_off,
        )
        if objection := self._objections.get(member.member_id):
            view = replace(view, reason=f"{view.reason}; its new process is not offered yet: {objection}")
        return view if job is None else job.add_status(view)
