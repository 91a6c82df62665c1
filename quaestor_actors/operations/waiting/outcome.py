"""Pure functions that decide whether a requested change has succeeded, has failed or is in progress.

The commands and the API judge every change with `judge_change`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from quaestor_actors.core.states import ActorState, AgentPhase, ConfigurationOutcome, HostConnectionState, MemberState
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, explain_unreachable_host
from quaestor_actors.operations.views.changes import describe_unrecorded
from quaestor_actors.operations.waiting.goals import (
    GoalCheckResult,
    GoalProgress,
    MemberGoal,
    WantedState,
    check_goals,
    format_unreached,
)
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import ConfigurationView, HostView, TreeView
    from quaestor_actors.core.changes.verdict import Canary

FAILED_OUTCOMES = frozenset(
    {ConfigurationOutcome.ROLLED_BACK, ConfigurationOutcome.PAUSED, ConfigurationOutcome.ABORTED}
)


@dataclass(frozen=True, slots=True, kw_only=True)
class AwaitedConfiguration:
    """The configuration that a command waits to see in force, and the conditions for success."""

    number: int
    """In the host's history."""
    must_pass_trial: bool = True
    """False for a configuration that gets no trial, and for a return to the last good one."""
    needs_untouched: bool = True
    """Whether members that the change does not touch must be serving, too."""
    canary: Canary | None = None
    """None means all members."""
    was_on_trial: bool = False
    """It was on trial before the user asked for a canary, so more members may run it than the canary allows."""
    has_passed: bool = False
    """Whether the command has seen it succeed before. It then repeats no remarks, and does not wait for a lost host."""
    added_agents: frozenset[str] = frozenset()
    """Their members are unknown until they start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestedChange:
    """A change that a cluster has accepted, with the goals for which a command waits."""

    display_name: str
    """Such as `restart Worker`."""
    goals: tuple[MemberGoal, ...] = ()
    reconfigured_host: str = LOCAL_HOST_PLACEHOLDER
    configuration: AwaitedConfiguration | None = None
    """None if the change only acts on members."""
    error: str = ""
    """About a part of the change that is already known to fail."""

    @property
    def names_hosts(self) -> bool:
        return bool(self.reconfigured_host) or any(goal.host for goal in self.goals)


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeEvaluation:
    change: RequestedChange
    progress: GoalProgress
    results: Sequence[GoalCheckResult]
    error: str = ""
    configuration: ConfigurationView | None = None
    """The last configuration change that the host reports, or None if the command only acts on members."""
    remarks: Sequence[str] = ()
    """About a configuration that has passed its trial, such as what the calls have shown."""


def judge_change(change: RequestedChange, hosts: Mapping[str, HostView]) -> ChangeEvaluation:
    """`hosts` are those that the change is about. There are none if the cluster does not answer at the moment."""
    host = hosts.get(change.reconfigured_host)
    tree = host.tree if host is not None and host.is_current else None
    if change.configuration is not None and host is not None and tree is not None:
        return _judge_configuration(change, change.configuration, host, tree)
    if change.configuration and change.configuration.has_passed and host and host.state == HostConnectionState.LOST:
        remark = f"not checked again: {explain_unreachable_host(host)}"
        return ChangeEvaluation(change=change, progress=GoalProgress.REACHED, results=(), remarks=(remark,))
    states = check_goals(hosts.values(), change.goals)
    outcome = ChangeEvaluation(change=change, progress=GoalProgress.OPEN, results=states)
    if not hosts or change.configuration is not None or _has_any(states, GoalProgress.OPEN):
        return outcome
    if _has_any(states, GoalProgress.FAILED):
        return _fail(outcome, format_unreached(states, ""))
    return _fail(outcome, f" {change.error}") if change.error else replace(outcome, progress=GoalProgress.REACHED)


def _judge_configuration(
    change: RequestedChange, wanted: AwaitedConfiguration, host: HostView, tree: TreeView
) -> ChangeEvaluation:
    """Check in order: the trial has succeeded, the commit has dealt with the actors, and the goals are reached."""
    view = tree.change
    error = "" if view is None else _find_error(wanted, view, tree)
    is_open = bool(error) or (view is not None and wanted.must_pass_trial and view.result == ConfigurationOutcome.TRIAL)
    is_canary = wanted.canary is not None and view is not None and bool(view.canary)
    is_decided = not is_open and not is_canary
    goals = _list_goals(change, wanted, tree, is_canary=is_canary)
    if is_decided and (removed := set(tree.to_remove)):
        # An abort removes the members that the trial has added.
        goals = tuple(replace(goal, outcome=WantedState.GONE) if goal.member in removed else goal for goal in goals)
    # Without a history there is no verdict, so only a new process shows that a member has changed.
    states = check_goals([host], [replace(goal, is_trial_over=is_decided and view is not None) for goal in goals])
    if is_open and view is not None and view.former is not None:
        states = _reopen_unchanged(states, tree)
    outcome = ChangeEvaluation(change=change, progress=GoalProgress.OPEN, results=states, configuration=view)
    if error:
        return _fail(outcome, f" {error}")
    if is_open:
        return outcome
    if is_decided:
        states = [*states, *_check_others(wanted, host, tree, goals)]
        outcome = replace(outcome, results=states)
        if _has_moving_actors(tree):
            return outcome
    if failed := [each for each in states if each.progress is GoalProgress.FAILED]:
        return _fail(outcome, format_unreached(failed, " not all members serve with the configuration:"))
    is_reported = is_canary or not _awaits_new_agent(wanted, tree)
    is_done = is_reported and not _has_any(states, GoalProgress.OPEN)
    if is_done and (unrecorded := describe_unrecorded(view)):
        return _fail(outcome, f" the members have the change, but {unrecorded}")
    prefix = f"{change.reconfigured_host}: " if change.reconfigured_host else ""
    tried = (agent.trial_remarks for agent in tree.agents if wanted.must_pass_trial and not wanted.has_passed)
    remarks = dict.fromkeys(prefix + text for number, texts in tried if number == wanted.number for text in texts)
    return replace(outcome, progress=GoalProgress.REACHED, remarks=list(remarks)) if is_done else outcome


def _find_error(wanted: AwaitedConfiguration, view: ConfigurationView, tree: TreeView) -> str:
    """Return why the configuration is not in force and will not be, or an empty string."""
    if view.number != wanted.number:
        return f"configuration {view.number} has replaced {wanted.number} meanwhile ({view.how} by {view.by})"
    if not wanted.must_pass_trial:
        return ""
    if view.result in FAILED_OUTCOMES:
        return view.differs or view.reason
    if wanted.canary is None and view.canary:
        others = f"`{format_advised_command('promote')}` gives it to the others"
        return f"configuration {view.number} is a canary, so only some members have it; {others}"
    return explain_late_canary(tree, wanted.canary) if wanted.canary is not None and wanted.was_on_trial else ""


def explain_late_canary(tree: TreeView, canary: Canary) -> str:
    """Return an error message if more members already run the configuration than the canary allows, or else ""."""
    view = tree.change
    if view is None or view.former is None or view.result in FAILED_OUTCOMES:
        return ""
    if view.result == ConfigurationOutcome.GOOD:
        who, back = "all members have", format_advised_command("rollback")
    else:
        counts = Counter(each.agent for each in tree.members)
        late = next(
            (each for each in tree.agents if each.changed > canary.count_canaries_among(counts[each.agent])), None
        )
        if late is None:
            return ""
        who, back = f"{late.changed} members of {late.agent} have", format_advised_command("abort")
    return (
        f"a canary of {canary} comes too late: {who} configuration {view.number} already ({view.how}); "
        f"run `{back}` first; with `applyChanges: manual`, saved files wait for `apply`"
    )


def _list_goals(
    change: RequestedChange, wanted: AwaitedConfiguration, tree: TreeView, *, is_canary: bool
) -> tuple[MemberGoal, ...]:
    """Return a change's goals, plus goals for the members of added agents, or else the goals of its canaries."""
    # The agents choose the canaries. Whatever else the plan names waits for `promote`.
    known = () if is_canary else change.goals
    late = (
        MemberGoal(member=each.member, outcome=WantedState.REPLACED, host=change.reconfigured_host)
        for each in tree.members
        if (each.is_changed if is_canary else each.agent in wanted.added_agents)
    )
    return (*known, *late)


def _reopen_unchanged(states: Sequence[GoalCheckResult], tree: TreeView) -> list[GoalCheckResult]:
    """Set the restart goals of members that run the old configuration back to `OPEN`.

    After a failed trial such a member may have a new process, but that does not mean that it got the change.
    """
    unchanged = {each.member for each in tree.members if not each.is_changed and not each.job}
    return [
        replace(each, progress=GoalProgress.OPEN)
        if each.goal.outcome is WantedState.RESTARTED and each.goal.member in unchanged
        else each
        for each in states
    ]


def _check_others(
    wanted: AwaitedConfiguration, host: HostView, tree: TreeView, goals: Sequence[MemberGoal]
) -> list[GoalCheckResult]:
    """Return the members without a goal that do not run as configured yet, so that the command waits for them, too."""
    touched = {name for agent in tree.agents for name in agent.to_replace}
    kept = (
        each.member
        for each in tree.members
        if wanted.needs_untouched
        or each.member in touched
        or (each.state == MemberState.STARTING and not each.failures)
    )
    outcomes = dict.fromkeys((*kept, *tree.to_add), WantedState.REPLACED) | dict.fromkeys(
        tree.to_remove, WantedState.GONE
    )
    named, incarnations = {goal.member for goal in goals}, {each.member: each.incarnation for each in tree.members}
    others = [
        MemberGoal(
            member=name,
            outcome=outcome,
            host=host.name,
            incarnation=incarnations.get(name, 0),
            is_trial_over=True,
        )
        for name, outcome in outcomes.items()
        if name not in named
    ]
    return [each for each in check_goals([host], others) if each.progress is not GoalProgress.REACHED]


def _has_moving_actors(tree: TreeView) -> bool:
    return any(each.state in {ActorState.STARTING, ActorState.STOPPING} for each in tree.actors)


def _awaits_new_agent(wanted: AwaitedConfiguration, tree: TreeView) -> bool:
    unreported = wanted.added_agents - {each.agent for each in tree.members}
    return any(each.phase == AgentPhase.WAITING and each.agent in unreported for each in tree.agents)


def describe_timeout(outcome: ChangeEvaluation, waited_s: float) -> str:
    step = "" if outcome.configuration is None else outcome.configuration.step
    headline = (
        f"after {waited_s:g} s {outcome.change.display_name} is not done, "
        f"and continues{f' with {step}' if step else ''}:"
    )
    return format_unreached(outcome.results, headline).removesuffix(":")


def _has_any(states: Sequence[GoalCheckResult], progress: GoalProgress) -> bool:
    return any(each.progress is progress for each in states)


def _fail(outcome: ChangeEvaluation, rest: str) -> ChangeEvaluation:
    return replace(outcome, progress=GoalProgress.FAILED, error=f"{outcome.change.display_name} has failed:{rest}")
