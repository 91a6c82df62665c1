"""Decides when a one-off step, such as a migration, runs, and what follows from its failure.

A one-off step is an agent on which others depend with `completed`. In a change, the root actor tells it when to run,
and if it fails, the change fails. Outside a change, a failed run is repeated while others wait for it, or fail.
Nothing waits long for one whose settings have succeeded before: after a rollback, a migration may refuse the newer data
for good, and after a power cut it may wait for its own lock.

A running step is never replaced by a newer one. A rollback never runs the step, because the older version may not
understand what the newer one has done to the data.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.agent.trial import Trial, TrialStage, find_failure
from quaestor_actors.core.member.state import (
    LIVE_STATES,
    CompletedOnOtherHost,
    FailedRunAwaited,
    Member,
    MemberRules,
    SpawnFailed,
    SpawnProcess,
    StartDeferred,
    StartRequested,
    StopRequested,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.drafts import draft, freeze

if TYPE_CHECKING:
    from quaestor_actors.core.agent.transition import Transition

DEFAULT_ONE_OFF_TIMEOUT_S = MemberRules().max_run_s
PATIENCE_S = 15.0
"""How long others wait for a step that has succeeded before, outside a change."""

_HeldStart = StartDeferred | SpawnFailed | CompletedOnOtherHost


@dataclass(frozen=True, slots=True, kw_only=True)
class StepHold:
    """Keeps a one-off step from running, because the host's release is outdated, or may be."""

    reason: str
    outcome: type[_HeldStart] = SpawnFailed
    """What becomes of a start. A failure blocks nothing if the step has succeeded before."""
    spares_configured: bool = False
    """Only the settings from before the current change are outdated."""
    spares_first_run: bool = False
    """Settings that have never succeeded may run."""

    def check_start(self, start: SpawnProcess, state: AgentState) -> _HeldStart | None:
        """Return what happens instead of a start, if anything."""
        member = state.find_process(start.member_id)
        if member is None or (self.spares_configured and member.fingerprint in state.configured.values()):
            return None
        if self.spares_first_run and identify_run(member, state) not in state.successful_runs:
            return None
        return self.outcome(start.incarnation, self.reason)


def advance(step: Transition) -> None:
    state, trial = step.state, step.state.trial
    if state.phase is AgentPhase.STOPPING:
        return
    _judge_runs(step)
    _judge_trial(step)
    if state.configured and _have_completed(state.configured, step.members):
        state.has_completed = True
    _stop_late_runs(step)
    unswitched = [name for name in trial.new if name not in trial.switched] if trial.is_in_progress else []
    if due := [name for name in unswitched if _can_run(step.members.get(name), trial.new[name])]:
        step.revive()
        step.switch_and_start(due)
    else:
        _undo_failed_change(step)
        _repeat_awaited(step)


def _judge_runs(step: Transition) -> None:
    """Remember the runs that have succeeded, and excuse their later failures and delays, except in a change."""
    state, members = step.state, step.members
    if step.rules.is_rolled_back:
        good = [replace(members[name], fingerprint=each) for name, each in state.configured.items() if name in members]
    else:
        good = [each for each in members.values() if each.completed and each.failed_at is None]
    state.successful_runs |= {identify_run(each, state) for each in good}
    for member in members.values():
        is_late = member.state in LIVE_STATES and (member.is_excused or step.now >= member.since + PATIENCE_S)
        is_excused = (member.failed_at is not None or not member.should_run or is_late) and _is_repeat(member, state)
        if is_excused != member.is_excused:
            step.put(replace(member, is_excused=is_excused))


def _is_repeat(member: Member, state: AgentState) -> bool:
    """Return whether a member has yet to complete a run that has succeeded before, and that no change waits for."""
    is_current = member.fingerprint == state.configured.get(member.member_id)
    is_open = is_current and not member.completed and not _is_awaited(state.trial)
    return is_open and identify_run(member, state) in state.successful_runs


def _judge_trial(step: Transition) -> None:
    trial, members = step.state.trial, step.members
    if trial.last_good is None:
        trial.is_proven = trial.is_proven or _have_completed(trial.new, members)
        return
    for name, since in () if trial.is_proven or trial.stop_reason else trial.switched.items():
        member = members.get(name)
        if member is None or member.completed or member.state in LIVE_STATES:
            continue
        if failure := find_failure(member, since) or ("" if member.should_run else member.reason):
            step.fail_trial(name, failure)
            return
    done = {name for name in trial.switched if name in members and members[name].completed}
    if trial.is_in_progress and done.issuperset(trial.new):
        trial.is_proven, trial.unproven = True, {}


def _stop_late_runs(step: Transition) -> None:
    """The limit holds while a change waits. After an abandoned one it still does, because the next must wait, too."""
    state = step.state
    is_running = any(each.state in LIVE_STATES for each in step.members.values())
    state.has_time_limit = _is_awaited(state.trial) or (state.has_time_limit and is_running)
    late = [name for name, at in _list_run_limits(step).items() if at <= step.now]
    step.dispatch(late, StopRequested(describe_run_timeout(step.rules.max_run_s)))


def find_next_deadline(step: Transition) -> float | None:
    awaited = (each for each in step.members.values() if each.state in LIVE_STATES and not each.is_excused)
    ends = (each.since + PATIENCE_S for each in awaited if _is_repeat(each, step.state))
    return min((*_list_run_limits(step).values(), *(at for at in ends if at > step.now)), default=None)


def _list_run_limits(step: Transition) -> dict[str, float]:
    running = (each for each in step.members.values() if each.should_run and each.state in LIVE_STATES)
    return {each.member_id: each.since + step.rules.max_run_s for each in running if step.state.has_time_limit}


def describe_run_timeout(limit_s: float) -> str:
    return f"took longer than maxRunSeconds ({limit_s:g} s)"


def _can_run(member: Member | None, fingerprint: str) -> bool:
    """A run with other settings has to end first."""
    return (
        member is None or member.state not in LIVE_STATES or (member.should_run and member.fingerprint == fingerprint)
    )


def _undo_failed_change(step: Transition) -> None:
    """Keep a failure with settings that are no longer configured from blocking the step's dependants."""
    for name, fingerprint in step.state.configured.items():
        member = step.members.get(name)
        if member is None or member.state in LIVE_STATES or member.completed or member.fingerprint in {"", fingerprint}:
            continue
        if member.failures or not member.should_run:
            step.revive()
            if step.state.has_completed:
                step.put(_complete_again(member, step.now))
            else:
                step.dispatch([name], StartRequested(step.state.trial.replacement_reason))


def _complete_again(before: Member, now: float) -> Member:
    member = draft(before)
    member.state, member.since, member.deadline = MemberState.STOPPED, now, None
    member.reason = f"completed earlier, but failed in the last change: {member.cause or member.reason}"
    member.should_run, member.completed, member.has_failed_run = False, True, False
    member.failures, member.failed_starts, member.failing_since = 0, 0, None
    if member.failed_at is None:
        member.failed_at = now
    return freeze(member, before)


def _repeat_awaited(step: Transition) -> None:
    needs = step.state.dependencies
    for name, member in step.members.items():
        if name in step.state.configured and (needs.is_suspected or (needs.is_awaited and not member.is_excused)):
            step.dispatch([name], FailedRunAwaited())


def _is_awaited(trial: Trial) -> bool:
    return trial.is_in_progress and not trial.is_proven


def _have_completed(names: Iterable[str], members: Mapping[str, Member]) -> bool:
    return all(name in members and members[name].counts_as_completed for name in names)


def find_finished_stage(trial: Trial) -> TrialStage:
    return trial.stage if trial.is_proven or not trial.change_number else TrialStage.WAIT


def identify_run(member: Member, state: AgentState) -> str:
    """Return one word for a member and the settings of its last process. Files hold it."""
    settings = state.without_secrets.get(member.fingerprint, member.fingerprint)
    return f"{MemberName.parse(member.member_id).number_text}:{settings}"


def strip_secrets(specs: Iterable[AgentSpec]) -> dict[str, str]:
    """Map the fingerprints of a step to those without `envFile`. A new password does not undo a migration."""
    stripped = {}
    for spec in specs:
        without = compute_launch_fingerprints(replace(spec, secrets=()))
        stripped.update({each: without[name] for name, each in compute_launch_fingerprints(spec).items()})
    return stripped
