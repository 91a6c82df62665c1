"""Decides when a one-off step, such as a migration, runs, and what follows from its failure.

A one-off step is an agent on which others depend with `completed`. In a change, the root actor tells it when to run,
and if it fails, the change fails. Outside a change, a failed run is repeated while others wait for it, or fail.
Nothing waits for one whose settings have succeeded before: after a rollback, a migration may refuse the newer data for
good.

A running step is never replaced by a newer one. A rollback never runs the step, because the older version may not
understand what the newer one has done to the data.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from types import MappingProxyType

from quaestor_actors.core.agent import trial
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.agent.trial import Trial, TrialStage
from quaestor_actors.core.member.state import (
    LIVE_STATES,
    CompletedOnOtherHost,
    MemberRules,
    SpawnFailed,
    SpawnProcess,
    StartDeferred,
    SupervisedMember,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass

DEFAULT_ONE_OFF_TIMEOUT_S = MemberRules().max_run_s

_HeldStart = StartDeferred | SpawnFailed | CompletedOnOtherHost


@dataclass(frozen=True, slots=True, kw_only=True)
class StepHold:
    """Keeps a one-off step from running, because the host's release is outdated, or may be."""

    reason: str
    outcome: type[_HeldStart] = SpawnFailed
    """What becomes of a start. A failure blocks nothing if the step has succeeded before."""
    spares_configured: bool = False
    """Whether only the settings from before the current change are outdated."""
    spares_first_run: bool = False
    """Whether settings that have never succeeded may run."""

    def check_start(self, start: SpawnProcess, group: AgentState) -> _HeldStart | None:
        """Return what happens instead of a start, if anything."""
        member = group.find_process(start.member_id)
        if member is None or (self.spares_configured and member.fingerprint in group.configured_fingerprints.values()):
            return None
        if self.spares_first_run and identify_run(member, group) not in group.successful_runs:
            return None
        return self.outcome(incarnation=start.incarnation, reason=self.reason)


def list_members_due_to_run(change: Trial, members: Mapping[str, SupervisedMember]) -> list[str]:
    """Return the members of a one-off step that must be started now for the current configuration change.

    A member that still runs with other settings is left out until that run has ended.
    """
    if not change.is_in_progress:
        return []
    return [
        name
        for name, goal in change.new_fingerprints.items()
        if name not in change.switch_time_by_member and _can_begin_run(members.get(name), goal)
    ]


def _can_begin_run(member: SupervisedMember | None, goal: str) -> bool:
    return member is None or member.state not in LIVE_STATES or (member.should_run and member.fingerprint == goal)


def is_run_time_limited(change: Trial, members: Mapping[str, SupervisedMember], *, had_time_limit: bool) -> bool:
    """Return whether the time limit `maxRunSeconds` currently applies to a running one-off step.

    It applies while a configuration change waits for the step. If that change is abandoned, it still applies until the
    run ends, because the next change must wait for that run.
    """
    is_awaited = change.is_in_progress and not change.is_proven
    return is_awaited or (had_time_limit and any(each.state in LIVE_STATES for each in members.values()))


def list_run_deadlines(members: Mapping[str, SupervisedMember], limit_s: float) -> dict[str, float]:
    """Return the time at which each running member of a one-off step exceeds its time limit."""
    return {
        name: each.since + limit_s for name, each in members.items() if each.should_run and each.state in LIVE_STATES
    }


def describe_run_timeout(limit_s: float) -> str:
    """Return the reason that is shown when a run is stopped for exceeding `maxRunSeconds`."""
    return f"took longer than maxRunSeconds ({limit_s:g} s)"


def apply_step_result_to_trial(change: Trial, members: Mapping[str, SupervisedMember]) -> Trial:
    """Return the change's trial as passed if the one-off step has completed, or as failed if it has failed."""
    if change.last_good_fingerprints is None:
        return (
            change
            if change.is_proven
            else replace(change, is_proven=have_all_members_completed(change.new_fingerprints, members))
        )
    for name, since in () if change.is_proven or change.change_stop_reason else change.switch_time_by_member.items():
        member = members.get(name)
        if member is None or member.completed or member.state in LIVE_STATES:
            continue
        if failure := trial.find_process_failure(member, since) or ("" if member.should_run else member.reason):
            return trial.fail_trial(change, name, failure)
    if (
        change.is_in_progress
        and change.new_fingerprints.keys() <= change.switch_time_by_member.keys()
        and all(name in members and members[name].completed for name in change.new_fingerprints)
    ):
        return replace(change, is_proven=True, switch_time_by_unproven_member=MappingProxyType({}))
    return change


def have_all_members_completed(names: Mapping[str, str], members: Mapping[str, SupervisedMember]) -> bool:
    """Return whether all of the named members have exited successfully, now or with the same settings before."""
    return all(name in members and members[name].counts_as_completed for name in names)


def strip_secrets(specs: Iterable[AgentSpec]) -> dict[str, str]:
    """Map the fingerprints of a step to those without `envFile`. A new password does not undo a migration."""
    return {
        fingerprint: stripped
        for spec in specs
        for fingerprint, stripped in zip(
            *(compute_launch_fingerprints(each).values() for each in (spec, replace(spec, secrets=()))), strict=True
        )
    }


def identify_run(member: SupervisedMember, group: AgentState) -> str:
    """Return one word for a member and the settings of its last process. Files hold it."""
    settings = group.fingerprints_without_secrets.get(member.fingerprint, member.fingerprint)
    return f"{MemberName.parse(member.member_id).number_text}:{settings}"


def list_successful_runs(group: AgentState, rules: MemberRules) -> set[str]:
    """Return the runs of the members whose last process has succeeded, or the configured ones after a rollback."""
    if rules.is_rolled_back:
        known = ((group.members.get(name), each) for name, each in group.configured_fingerprints.items())
        return {identify_run(replace(member, fingerprint=each), group) for member, each in known if member is not None}
    return {identify_run(each, group) for each in group.members.values() if each.completed and each.failed_at is None}


def is_failure_excused(member: SupervisedMember, group: AgentState) -> bool:
    """Return whether a member has failed outside a change, with configured settings that have succeeded before."""
    change, name = group.trial, member.member_id
    return (
        member.failed_at is not None
        and not member.completed
        and not (change.is_in_progress and not change.is_proven)
        and member.fingerprint == group.configured_fingerprints.get(name)
        and identify_run(member, group) in group.successful_runs
    )


def find_last_completed_change_stage(change: Trial) -> TrialStage:
    """Return how far a one-off step has got in a configuration change.

    That is the change's current stage if the step has completed or there is no change, and `WAIT` otherwise.
    """
    return change.stage if change.is_proven or not change.change_number else TrialStage.WAIT


def has_failed_with_outdated_settings(member: SupervisedMember, fingerprint: str) -> bool:
    """Return whether a member's last run failed with launch settings other than the configured ones."""
    has_failed = (
        member.state not in LIVE_STATES
        and not member.completed
        and (member.consecutive_failures or not member.should_run)
    )
    return bool(has_failed) and member.fingerprint not in {"", fingerprint}


def restore_completed_state(member: SupervisedMember, now: float) -> SupervisedMember:
    """Return a one-off step's member marked as completed again, after it failed with another configuration.

    The step had completed before that change, and the agents that depend on it must not be blocked by the failure.
    """
    reason = f"completed earlier, but failed in the last change: {member.cause or member.reason}"
    done = replace(member, state=MemberState.STOPPED, reason=reason, since=now, state_deadline=None, should_run=False)
    done = replace(done, completed=True, failed_at=now if member.failed_at is None else member.failed_at)
    return replace(done, consecutive_failures=0, failing_since=None, failed_starts=0, has_failed_without_restart=False)
