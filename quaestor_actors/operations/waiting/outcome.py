"""The outcome of a change that a cluster has got: pure functions over the views of its hosts.

The commands and the API judge every change with `outcome_of`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from quaestor_actors.core.changes.history import Result
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.queries.hosts import THIS_HOST
from quaestor_actors.operations.waiting.goals import Goal, GoalProgress, GoalState, WantedState, check, report

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import ConfigurationView, HostView, TreeView
    from quaestor_actors.core.changes.verdict import Canary

FAILED = frozenset({Result.ROLLED_BACK, Result.PAUSED, Result.ABORTED})


@dataclass(frozen=True, slots=True, kw_only=True)
class WantedConfiguration:
    """The configuration that a change is about."""

    number: int
    """That of the last entry in the history of its host; 0: the launcher is of 0.1.0, and keeps none."""
    needs_verdict: bool = True
    """False: the entry has no trial, or it was taken back and the change is about the last good one."""
    needs_all_members: bool = True
    """Members that the change does not touch must serve, too."""
    canary: Canary | None = None
    """How many members of each agent get it; None: all."""
    limits_trial: bool = False
    """Its trial began before the canary was asked for."""
    starts: frozenset[str] = frozenset()
    """New agents. Their members are not known before they start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """A change that a cluster has got."""

    title: str
    """For people: `restart Worker`."""
    goals: tuple[Goal, ...] = ()
    host: str = THIS_HOST
    """The host whose configuration changes, if one does."""
    configuration: WantedConfiguration | None = None
    """None: it is about members only."""
    fault: str = ""
    """The part that will not come true, for people."""

    @property
    def names_hosts(self) -> bool:
        """Whether it is about hosts that have names, and not about this one alone."""
        return bool(self.host) or any(goal.host for goal in self.goals)


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The outcome of a change so far."""

    change: Change
    progress: GoalProgress
    states: Sequence[GoalState]
    fault: str = ""
    """Why it has failed, for people."""
    configuration: ConfigurationView | None = None
    """The last one of its host; None: the change brings none."""


def outcome_of(change: Change, hosts: Mapping[str, HostView]) -> Outcome:
    """Return what has become of a change.

    Args:
        change: the change.
        hosts: those that it is about, with their current trees; none: the cluster does not answer at the moment.
    """
    host = hosts.get(change.host)
    tree = host.tree if host is not None and host.is_current else None
    if change.configuration is not None and host is not None and tree is not None:
        return _judge_configuration(change, change.configuration, host, tree)
    states = check(hosts.values(), change.goals)
    outcome = Outcome(change=change, progress=GoalProgress.OPEN, states=states)
    if not hosts or change.configuration is not None or _has(states, GoalProgress.OPEN):
        return outcome
    if _has(states, GoalProgress.FAILED):
        return _fail(outcome, report(states, ""))
    return _fail(outcome, f" {change.fault}") if change.fault else replace(outcome, progress=GoalProgress.REACHED)


def _judge_configuration(change: Change, wanted: WantedConfiguration, host: HostView, tree: TreeView) -> Outcome:
    """Return the outcome of a configuration: first its verdict counts, then the commit, and then the members."""
    view = tree.change
    error = "" if view is None else _find_error(wanted, view, tree)
    is_open = bool(error) or (view is not None and wanted.needs_verdict and view.result == Result.TRIAL)
    is_canary = wanted.canary is not None and view is not None and bool(view.canary)
    is_decided = not is_open and not is_canary
    goals = _list_goals(change, wanted, tree, is_canary=is_canary)
    if is_decided and (removed := set(tree.to_remove)):
        # An abort removes the members that the trial has added.
        goals = tuple(replace(goal, outcome=WantedState.GONE) if goal.member in removed else goal for goal in goals)
    # Without a history there is no verdict, so only a new process shows that a member has changed.
    states = check([host], [replace(goal, is_settled=is_decided and view is not None) for goal in goals])
    if is_open and view is not None and view.former is not None:
        states = _reopen_reverted(states, tree)
    outcome = Outcome(change=change, progress=GoalProgress.OPEN, states=states, configuration=view)
    if error:
        return _fail(outcome, f" {error}")
    if is_open:
        return outcome
    if is_decided:
        states = [*states, *_check_others(wanted, host, tree, goals)]
        outcome = replace(outcome, states=states)
        if _is_committing(tree):
            return outcome
    if failed := [each for each in states if each.progress is GoalProgress.FAILED]:
        return _fail(outcome, report(failed, " not all members serve with the configuration:"))
    is_reported = is_canary or not _has_silent_agent(wanted, tree)
    is_done = is_reported and not _has(states, GoalProgress.OPEN)
    return replace(outcome, progress=GoalProgress.REACHED) if is_done else outcome


def _find_error(wanted: WantedConfiguration, view: ConfigurationView, tree: TreeView) -> str:
    """Return why a configuration will not be in force as it was asked for; empty: it is, or may still be."""
    if view.number != wanted.number:
        return f"configuration {view.number} has replaced {wanted.number} meanwhile ({view.how} by {view.by})"
    if not wanted.needs_verdict:
        return ""
    if view.result in FAILED:
        return view.differs or view.reason
    if wanted.canary is None and view.canary:
        others = f"`{quaestor('promote')}` gives it to the others"
        return f"configuration {view.number} is a canary, so only some members have it; {others}"
    return explain_late_canary(tree, wanted.canary) if wanted.canary is not None and wanted.limits_trial else ""


def explain_late_canary(tree: TreeView, canary: Canary) -> str:
    """Return why a canary comes too late for the last configuration of a host, with the remedy; empty: it does not."""
    view = tree.change
    if view is None or view.former is None or view.result in FAILED:
        return ""
    if view.result == Result.GOOD:
        who, back = "all members have", quaestor("rollback")
    else:
        counts = Counter(each.member.rpartition("/")[0] for each in tree.members)
        late = next((each for each in tree.agents if each.changed > canary.count_among(counts[each.agent])), None)
        if late is None:
            return ""
        who, back = f"{late.changed} members of {late.agent} have", quaestor("abort")
    return (
        f"a canary of {canary} comes too late: {who} configuration {view.number} already ({view.how}); "
        f"run `{back}` first; with `applyChanges: manual`, saved files wait for `apply`"
    )


def _list_goals(change: Change, wanted: WantedConfiguration, tree: TreeView, *, is_canary: bool) -> tuple[Goal, ...]:
    """Return the goals of a change, with those of members that were not known when it began."""
    # The agents choose the canaries. Whatever else the plan names waits for `promote`.
    known = () if is_canary else change.goals
    late = (
        Goal(member=each.member, outcome=WantedState.REPLACED, host=change.host)
        for each in tree.members
        if (each.is_changed if is_canary else each.member.rpartition("/")[0] in wanted.starts)
    )
    return (*known, *late)


def _reopen_reverted(states: Sequence[GoalState], tree: TreeView) -> list[GoalState]:
    """Return the states during a trial. A member that has failed it gets a new process, too, but has not changed."""
    unchanged = {each.member for each in tree.members if not each.is_changed and not each.job}
    return [
        replace(each, progress=GoalProgress.OPEN)
        if each.goal.outcome is WantedState.RESTARTED and each.goal.member in unchanged
        else each
        for each in states
    ]


def _check_others(
    wanted: WantedConfiguration, host: HostView, tree: TreeView, goals: Sequence[Goal]
) -> list[GoalState]:
    """Return the members without a goal that do not run as configured."""
    touched = {name for agent in tree.agents for name in agent.to_replace}
    kept = (
        each.member
        for each in tree.members
        if wanted.needs_all_members or each.member in touched or (each.state == "starting" and not each.failures)
    )
    outcomes = dict.fromkeys((*kept, *tree.to_add), WantedState.REPLACED) | dict.fromkeys(
        tree.to_remove, WantedState.GONE
    )
    named, incarnations = {goal.member for goal in goals}, {each.member: each.incarnation for each in tree.members}
    others = [
        Goal(member=name, outcome=outcome, host=host.name, incarnation=incarnations.get(name, 0), is_settled=True)
        for name, outcome in outcomes.items()
        if name not in named
    ]
    return [each for each in check([host], others) if each.progress is not GoalProgress.REACHED]


def _is_committing(tree: TreeView) -> bool:
    """Return whether the host still removes or replaces an actor, such as the balancer or a supervisor."""
    return any(each.state in {"starting", "stopping"} for each in tree.actors)


def _has_silent_agent(wanted: WantedConfiguration, tree: TreeView) -> bool:
    """Return whether a new agent has not reported its members yet."""
    reported = {each.member.rpartition("/")[0] for each in tree.members}
    return any(each.phase == "waiting" and each.agent in wanted.starts - reported for each in tree.agents)


def report_delay(outcome: Outcome, waited_s: float) -> str:
    """Return what a change still waits for after so many seconds."""
    step = "" if outcome.configuration is None else outcome.configuration.step
    headline = (
        f"after {waited_s:g} s {outcome.change.title} is not done, and continues{f' with {step}' if step else ''}:"
    )
    return report(outcome.states, headline).removesuffix(":")


def _has(states: Sequence[GoalState], progress: GoalProgress) -> bool:
    return any(each.progress is progress for each in states)


def _fail(outcome: Outcome, rest: str) -> Outcome:
    return replace(outcome, progress=GoalProgress.FAILED, fault=f"{outcome.change.title} has failed:{rest}")
