"""The outcome of a change that a cluster has accepted: pure functions over the views of its hosts.

The commands and the API judge every change with `judge_change`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from quaestor_actors.core.states import (
    ActorState,
    AgentPhase,
    ConfigurationOutcome,
    MemberState,
)
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import THIS_HOST
from quaestor_actors.operations.waiting.goals import (
    Goal,
    GoalProgress,
    GoalState,
    WantedState,
    check_goals,
    format_unreached_goals,
)

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import ConfigurationView, HostView, TreeView
    from quaestor_actors.core.changes.verdict import Canary

FAILED_RESULTS = frozenset(
    {ConfigurationOutcome.ROLLED_BACK, ConfigurationOutcome.PAUSED, ConfigurationOutcome.ABORTED}
)


@dataclass(frozen=True, slots=True, kw_only=True)
class WantedConfiguration:
    """The configuration that a change wants to bring into force."""

    number: int
    """The number of the last entry in the host's history; 0 for a 0.1.0 launcher, which keeps no history."""
    needs_verdict: bool = True
    """Whether a trial must pass. Not if the entry has none, or was reverted to the last good configuration."""
    needs_all_members: bool = True
    """Whether members that the change does not touch must be serving, too."""
    canary: Canary | None = None
    """The number or share of each agent's members that get the configuration; None: all."""
    is_trial_running: bool = False
    """Whether the trial had already begun when the canary was requested."""
    new_agents: frozenset[str] = frozenset()
    """The names of new agents. Their members are not known before they start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestedChange:
    """A change that a cluster has accepted, with the goals for which a command waits."""

    title: str
    """The name of the change for people, such as `restart Worker`."""
    goals: tuple[Goal, ...] = ()
    host: str = THIS_HOST
    """The host whose configuration changes, if one does."""
    configuration: WantedConfiguration | None = None
    """The configuration that the change brings; None if it affects only members."""
    error: str = ""
    """The description of the part of the change that will not succeed; empty if there is none."""

    @property
    def names_hosts(self) -> bool:
        """Whether the change affects hosts by name, and not only this host."""
        return bool(self.host) or any(goal.host for goal in self.goals)


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeOutcome:
    """The outcome of a change so far."""

    change: RequestedChange
    progress: GoalProgress
    states: Sequence[GoalState]
    error: str = ""
    """The reason why the change has failed, for people."""
    configuration: ConfigurationView | None = None
    """The last configuration of the host; None if the change brings none."""


def judge_change(change: RequestedChange, hosts: Mapping[str, HostView]) -> ChangeOutcome:
    """Return the outcome of a change so far.

    Args:
        change: the change.
        hosts: those that it is about, with their current trees; none: the cluster does not answer at the moment.
    """
    host = hosts.get(change.host)
    tree = host.tree if host is not None and host.is_current else None
    if change.configuration is not None and host is not None and tree is not None:
        return _judge_configuration(change, change.configuration, host, tree)
    states = check_goals(hosts.values(), change.goals)
    outcome = ChangeOutcome(change=change, progress=GoalProgress.OPEN, states=states)
    if not hosts or change.configuration is not None or _has_progress(states, GoalProgress.OPEN):
        return outcome
    if _has_progress(states, GoalProgress.FAILED):
        return _mark_failed(outcome, format_unreached_goals(states, ""))
    return (
        _mark_failed(outcome, f" {change.error}") if change.error else replace(outcome, progress=GoalProgress.REACHED)
    )


def _judge_configuration(
    change: RequestedChange, wanted: WantedConfiguration, host: HostView, tree: TreeView
) -> ChangeOutcome:
    """Return the outcome of a configuration: first its verdict counts, then the commit, and then the members."""
    view = tree.change
    error = "" if view is None else _find_error(wanted, view, tree)
    is_open = bool(error) or (view is not None and wanted.needs_verdict and view.result == ConfigurationOutcome.TRIAL)
    is_canary = wanted.canary is not None and view is not None and bool(view.canary)
    is_decided = not is_open and not is_canary
    goals = _list_goals(change, wanted, tree, is_canary=is_canary)
    if is_decided and (removed := set(tree.to_remove)):
        # An abort removes the members that the trial has added.
        goals = tuple(replace(goal, outcome=WantedState.GONE) if goal.member in removed else goal for goal in goals)
    # Without a history there is no verdict, so only a new process shows that a member has changed.
    states = check_goals([host], [replace(goal, has_verdict=is_decided and view is not None) for goal in goals])
    if is_open and view is not None and view.former is not None:
        states = _reopen_reverted(states, tree)
    outcome = ChangeOutcome(change=change, progress=GoalProgress.OPEN, states=states, configuration=view)
    if error:
        return _mark_failed(outcome, f" {error}")
    if is_open:
        return outcome
    if is_decided:
        states = [*states, *_check_members_without_goal(wanted, host, tree, goals)]
        outcome = replace(outcome, states=states)
        if _is_committing(tree):
            return outcome
    if failed := [each for each in states if each.progress is GoalProgress.FAILED]:
        return _mark_failed(outcome, format_unreached_goals(failed, " not all members serve with the configuration:"))
    is_reported = is_canary or not _has_silent_agent(wanted, tree)
    is_done = is_reported and not _has_progress(states, GoalProgress.OPEN)
    return replace(outcome, progress=GoalProgress.REACHED) if is_done else outcome


def _find_error(wanted: WantedConfiguration, view: ConfigurationView, tree: TreeView) -> str:
    """Return why a configuration will not be in force as it was asked for; empty: it is, or may still be."""
    if view.number != wanted.number:
        return f"configuration {view.number} has replaced {wanted.number} meanwhile ({view.how} by {view.by})"
    if not wanted.needs_verdict:
        return ""
    if view.result in FAILED_RESULTS:
        return view.differs or view.reason
    if wanted.canary is None and view.canary:
        others = f"`{format_advised_command('promote')}` gives it to the others"
        return f"configuration {view.number} is a canary, so only some members have it; {others}"
    return explain_late_canary(tree, wanted.canary) if wanted.canary is not None and wanted.is_trial_running else ""


def explain_late_canary(tree: TreeView, canary: Canary) -> str:
    """Return why a canary comes too late for the last configuration of a host, with the remedy; empty: it does not."""
    view = tree.change
    if view is None or view.former is None or view.result in FAILED_RESULTS:
        return ""
    if view.result == ConfigurationOutcome.GOOD:
        who, back = "all members have", format_advised_command("rollback")
    else:
        counts = Counter(each.agent for each in tree.members)
        late = next((each for each in tree.agents if each.changed > canary.count_among(counts[each.agent])), None)
        if late is None:
            return ""
        who, back = f"{late.changed} members of {late.agent} have", format_advised_command("abort")
    return (
        f"a canary of {canary} comes too late: {who} configuration {view.number} already ({view.how}); "
        f"run `{back}` first; with `applyChanges: manual`, saved files wait for `apply`"
    )


def _list_goals(
    change: RequestedChange, wanted: WantedConfiguration, tree: TreeView, *, is_canary: bool
) -> tuple[Goal, ...]:
    """Return the goals of a change, with those of members that were not known when it began."""
    # The agents choose the canaries. Whatever else the plan names waits for `promote`.
    known = () if is_canary else change.goals
    late = (
        Goal(member=each.member, outcome=WantedState.REPLACED, host=change.host)
        for each in tree.members
        if (each.is_changed if is_canary else each.agent in wanted.new_agents)
    )
    return (*known, *late)


def _reopen_reverted(states: Sequence[GoalState], tree: TreeView) -> list[GoalState]:
    """Reopen the goals of members that failed the trial: they got a new process, but did not change."""
    unchanged = {each.member for each in tree.members if not each.is_changed and not each.job}
    return [
        replace(each, progress=GoalProgress.OPEN)
        if each.goal.outcome is WantedState.RESTARTED and each.goal.member in unchanged
        else each
        for each in states
    ]


def _check_members_without_goal(
    wanted: WantedConfiguration, host: HostView, tree: TreeView, goals: Sequence[Goal]
) -> list[GoalState]:
    """Return the members without a goal that do not run as configured."""
    touched = {name for agent in tree.agents for name in agent.to_replace}
    kept = (
        each.member
        for each in tree.members
        if wanted.needs_all_members
        or each.member in touched
        or (each.state == MemberState.STARTING and not each.failures)
    )
    outcomes = dict.fromkeys((*kept, *tree.to_add), WantedState.REPLACED) | dict.fromkeys(
        tree.to_remove, WantedState.GONE
    )
    named, incarnations = {goal.member for goal in goals}, {each.member: each.incarnation for each in tree.members}
    others = [
        Goal(member=name, outcome=outcome, host=host.name, incarnation=incarnations.get(name, 0), has_verdict=True)
        for name, outcome in outcomes.items()
        if name not in named
    ]
    return [each for each in check_goals([host], others) if each.progress is not GoalProgress.REACHED]


def _is_committing(tree: TreeView) -> bool:
    """Return whether the host still removes or replaces an actor, such as the balancer or a supervisor."""
    return any(each.state in {ActorState.STARTING, ActorState.STOPPING} for each in tree.actors)


def _has_silent_agent(wanted: WantedConfiguration, tree: TreeView) -> bool:
    """Return whether a new agent has not reported its members yet."""
    reported = {each.agent for each in tree.members}
    return any(each.phase == AgentPhase.WAITING and each.agent in wanted.new_agents - reported for each in tree.agents)


def describe_timeout(outcome: ChangeOutcome, waited_s: float) -> str:
    """Describe what a change still waits for after `waited_s` seconds."""
    step = "" if outcome.configuration is None else outcome.configuration.step
    headline = (
        f"after {waited_s:g} s {outcome.change.title} is not done, and continues{f' with {step}' if step else ''}:"
    )
    return format_unreached_goals(outcome.states, headline).removesuffix(":")


def _has_progress(states: Sequence[GoalState], progress: GoalProgress) -> bool:
    return any(each.progress is progress for each in states)


def _mark_failed(outcome: ChangeOutcome, rest: str) -> ChangeOutcome:
    return replace(outcome, progress=GoalProgress.FAILED, error=f"{outcome.change.title} has failed:{rest}")
