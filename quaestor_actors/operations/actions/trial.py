"""Promotes a configuration on trial to all members, or aborts it and restores the last good one."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import replace

from quaestor_actors.actors.messages.launcher import ConfigurationAction
from quaestor_actors.actors.messages.operator import ReloadReply, ReloadRequest
from quaestor_actors.actors.messages.view import ConfigurationView, MemberView, TreeView, collect_current_trees
from quaestor_actors.core.states import (
    CONFIG_OUTCOMES_DURING_TRIAL,
    ConfigurationOutcome,
    MemberState,
)
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster
from quaestor_actors.operations.views.status import sort_members
from quaestor_actors.operations.views.text import format_state
from quaestor_actors.operations.waiting.goals import MemberGoal, WantedState, build_goals
from quaestor_actors.operations.waiting.outcome import AwaitedConfiguration, RequestedChange
from quaestor_actors.operations.waiting.polling import watch_hosts
from quaestor_actors.util.data_classes import dataclass

LAUNCHER_RELOAD_TIMEOUT_S = 35.0
"""The seconds that a command waits for the launcher to reread the configuration and pass it to the root."""
_ABORTED_OR_ROLLED_BACK_OUTCOMES = frozenset({ConfigurationOutcome.ABORTED, ConfigurationOutcome.ROLLED_BACK})


@dataclass(frozen=True, slots=True, kw_only=True)
class PromoteOrAbortDecision:
    """A decision to promote or abort a configuration on trial, and what it changes."""

    action: ConfigurationAction
    change: ConfigurationView
    """The status of the configuration on trial that is to be promoted or aborted."""
    affected_members: tuple[str, ...]
    """The members that get another configuration."""
    member_states_to_wait_for: tuple[MemberGoal, ...]
    """The states that members must reach before the promotion or abort is complete.

    A member that an operator has stopped has no entry, because it stays stopped.
    """
    added_members: tuple[str, ...] = ()
    removed_members: tuple[str, ...] = ()
    """The members that the new configuration no longer has, which keep running until it is promoted.

    Likewise, `added_members` are started only by the promotion. The command waits for both.
    """
    host: str = LOCAL_HOST_PLACEHOLDER


def prepare_promotion(cluster: RunningCluster, *, on_any_host: bool = False) -> PromoteOrAbortDecision:
    """Return the decision to give all members the configuration that the canaries have.

    Raises:
        ConflictError: there is no canary.
    """
    host, before, change = _find_canary(cluster)
    if host and not on_any_host:
        everywhere = format_advised_command("promote", "--hosts", "all")
        raise ConflictError(f"the canary runs on {host}; run this there, or `{everywhere}` here")
    others = [
        each for each in _list_affected_members(before) if not each.is_changed and each.member not in before.to_remove
    ]
    removed_members = tuple(each.member for each in sort_members(before) if each.member in before.to_remove)
    decision = _build_decision(ConfigurationAction.PROMOTE, before, change, others)
    goals = (
        *decision.member_states_to_wait_for,
        *build_goals(before, before.to_add, WantedState.REPLACED),
        *build_goals(before, removed_members, WantedState.GONE),
    )
    goals = tuple(replace(each, host=host) for each in goals)
    return replace(
        decision,
        member_states_to_wait_for=goals,
        added_members=before.to_add,
        removed_members=removed_members,
        host=host,
    )


def _find_canary(cluster: RunningCluster) -> tuple[str, TreeView, ConfigurationView]:
    """Return the host of a canary, which is this one if possible, with its tree and its change."""
    for only_here in (True, False):
        for host, tree in collect_current_trees(cluster.fetch_hosts(only_here=only_here).values()).items():
            if tree.change is not None and _can_promote(tree.change):
                return LOCAL_HOST_PLACEHOLDER if only_here else host, tree, tree.change
    start = format_advised_command("apply", "--canary", "1")
    raise ConflictError(f"no canary runs in the cluster {cluster.name!r}; `{start}` starts one")


def _can_promote(change: ConfigurationView) -> bool:
    return bool(change.canary) and change.result in CONFIG_OUTCOMES_DURING_TRIAL


def prepare_abort(cluster: RunningCluster) -> PromoteOrAbortDecision:
    """Return the decision to restore the last good configuration.

    Raises:
        ConflictError: no configuration is on trial, or paused after a failure.
    """
    before = cluster.fetch_tree()
    change = before.change
    if (
        change is None
        or change.former is None
        or change.result not in {*CONFIG_OUTCOMES_DURING_TRIAL, ConfigurationOutcome.PAUSED}
    ):
        back = f"`{format_advised_command('rollback')}` restores a previous one"
        raise ConflictError(f"no configuration is on trial in the cluster {cluster.name!r}; {back}")
    return _build_decision(
        ConfigurationAction.ABORT, before, change, [each for each in _list_affected_members(before) if each.is_changed]
    )


def _list_affected_members(tree: TreeView) -> list[MemberView]:
    agents = {agent.agent for agent in tree.agents if agent.affected}
    return [each for each in sort_members(tree) if each.agent in agents]


def _build_decision(
    step: ConfigurationAction, before: TreeView, change: ConfigurationView, affected_members: Iterable[MemberView]
) -> PromoteOrAbortDecision:
    members = tuple(affected_members)
    restarted = [each.member for each in members if each.state != MemberState.STOPPED or each.completed]
    return PromoteOrAbortDecision(
        action=step,
        change=change,
        affected_members=tuple(each.member for each in members),
        member_states_to_wait_for=build_goals(before, restarted, WantedState.RESTARTED),
    )


def submit_decision(
    cluster: RunningCluster, decision: PromoteOrAbortDecision, *, by: str, confirm: Callable[[], None] | None = None
) -> RequestedChange:
    """Send a promote or abort decision to the launcher, and return the change to wait for once it is accepted.

    Args:
        cluster: the running cluster.
        decision: the decision.
        by: the name of the user.
        confirm: asks whether to continue, and raises an exception if not. With None, nothing is asked.

    Raises:
        ConflictError: the configuration that it is about is no longer undecided.
        OperationError: there is no launcher, or it has not accepted the decision.
    """
    cluster.require_launcher()
    if confirm is not None:
        confirm()
    step, number = decision.action, decision.change.number
    # The trial may have ended while the user was asked.
    tree = cluster.fetch_hosts(only_here=not decision.host)[decision.host].tree
    if not _is_trial_still_undecided(decision, now := tree.change if tree else None):
        raise _build_conflict_error(decision, now)
    request = ReloadRequest(request_id="", step=step, by=by, entry=number)
    if decision.host:
        cluster.ask_hosts({decision.host: request})
    else:
        cluster.ask(request, ReloadReply)
    now = _wait_until_decided(cluster, decision)
    is_promotion = step is ConfigurationAction.PROMOTE
    if now is None or now.number != number or not (is_promotion or now.result in _ABORTED_OR_ROLLED_BACK_OUTCOMES):
        raise _build_conflict_error(decision, now)
    wanted = AwaitedConfiguration(
        number=number, must_pass_trial=is_promotion, must_untouched_members_serve=is_promotion
    )
    return RequestedChange(
        display_name=step.value,
        reconfigured_host=decision.host,
        goals=decision.member_states_to_wait_for,
        configuration=wanted,
    )


def _is_trial_still_undecided(decision: PromoteOrAbortDecision, now: ConfigurationView | None) -> bool:
    """Return whether the configuration that `decision` is about still awaits that promotion or abort."""
    if now is None or now.number != decision.change.number:
        return False
    return (
        _can_promote(now)
        if decision.action is ConfigurationAction.PROMOTE
        else now.result in {*CONFIG_OUTCOMES_DURING_TRIAL, ConfigurationOutcome.PAUSED}
    )


def _build_conflict_error(decision: PromoteOrAbortDecision, now: ConfigurationView | None) -> ConflictError:
    current = (
        "" if now is None else f": configuration {now.number} is {format_state(now.result)} ({now.how} by {now.by})"
    )
    return ConflictError(f"configuration {decision.change.number} no longer waits for {decision.action.value}{current}")


def _wait_until_decided(cluster: RunningCluster, decision: PromoteOrAbortDecision) -> ConfigurationView | None:
    """Wait until the launcher has acted on a decision, and return the change that the tree then shows.

    Raises:
        OperationError: the launcher has not done it in time.
    """
    for look in watch_hosts(lambda: cluster, time.monotonic() + LAUNCHER_RELOAD_TIMEOUT_S, only_here=not decision.host):
        if (
            look.hosts
            and (tree := look.hosts[decision.host].tree)
            and not _is_trial_still_undecided(decision, tree.change)
        ):
            return tree.change
    raise OperationError(
        f"the launcher of {cluster.name!r} has not taken the new configuration: its own output says why"
    )
