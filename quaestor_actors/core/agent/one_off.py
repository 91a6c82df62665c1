"""A one-off step in a change: an agent on which others depend with `completed`, such as a migration.

It runs when the root says so, and its failure fails the change. A run is never replaced, and going back never runs it:
the previous release may not know what the next one has done to the data.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType

from quaestor_actors.core.agent import trial
from quaestor_actors.core.agent.trial import Trial, TrialStage
from quaestor_actors.core.member.state import LIVE_STATES, MemberRules, SupervisedMember
from quaestor_actors.core.states import MemberState

DEFAULT_MAX_RUN_S = MemberRules().max_run_s


def find_due_runs(change: Trial, members: Mapping[str, SupervisedMember]) -> list[str]:
    """Return the members whose run for a change begins now. A run of another specification ends first."""
    if not change.is_open:
        return []
    return [
        name
        for name, goal in change.goal_fingerprints.items()
        if name not in change.switched_at and _can_begin_run(members.get(name), goal)
    ]


def _can_begin_run(member: SupervisedMember | None, goal: str) -> bool:
    return member is None or member.state not in LIVE_STATES or (member.wanted and member.fingerprint == goal)


def has_time_limit(change: Trial, members: Mapping[str, SupervisedMember], *, had_time_limit: bool) -> bool:
    """Return whether runs have a time limit. They keep it when their change is given up, as the next one waits."""
    is_awaited = change.is_open and not change.is_proven
    return is_awaited or (had_time_limit and any(each.state in LIVE_STATES for each in members.values()))


def list_run_deadlines(members: Mapping[str, SupervisedMember], limit_s: float) -> dict[str, float]:
    """Return the time at which each run exceeds its time limit."""
    return {name: each.since + limit_s for name, each in members.items() if each.wanted and each.state in LIVE_STATES}


def describe_overdue(limit_s: float) -> str:
    """Return why a run is stopped at its time limit."""
    return f"took longer than maxRunSeconds ({limit_s:g} s)"


def judge_runs(change: Trial, members: Mapping[str, SupervisedMember]) -> Trial:
    """Return the trial after a check of its runs."""
    if change.previous_fingerprints is None:
        return (
            change if change.is_proven else replace(change, is_proven=have_completed(change.goal_fingerprints, members))
        )
    for name, since in () if change.is_proven or change.stop_reason else change.switched_at.items():
        member = members.get(name)
        if member is None or member.completed or member.state in LIVE_STATES:
            continue
        if failure := trial.find_failure(member, since) or ("" if member.wanted else member.reason):
            return trial.fail_trial(change, name, failure)
    if (
        change.is_open
        and change.goal_fingerprints.keys() <= change.switched_at.keys()
        and have_completed(change.goal_fingerprints, members)
    ):
        return replace(change, is_proven=True, unproven_since=MappingProxyType({}))
    return change


def have_completed(names: Mapping[str, str], members: Mapping[str, SupervisedMember]) -> bool:
    """Return whether all of these members have ended normally."""
    return all(name in members and members[name].completed for name in names)


def find_finished_stage(change: Trial) -> TrialStage:
    """Return the last stage that the agent has finished."""
    return change.stage if change.is_proven or not change.change_number else TrialStage.WAIT


def has_failed_with_other_spec(member: SupervisedMember, fingerprint: str) -> bool:
    """Return whether the last run of a member has failed, and had another fingerprint."""
    has_failed = member.state not in LIVE_STATES and not member.completed and (member.failures or not member.wanted)
    return bool(has_failed) and member.fingerprint not in {"", fingerprint}


def restore_completed_state(member: SupervisedMember, now: float) -> SupervisedMember:
    """Return a member whose run failed in a change as completed again, because others still depend on that."""
    reason = f"had completed before a change in which it failed: {member.cause or member.reason}"
    done = replace(member, state=MemberState.STOPPED, reason=reason, since=now, deadline=None, wanted=False)
    return replace(done, completed=True, failures=0, failing_since=None, failed_starts=0)
