"""Promotes a configuration on trial to all members, or aborts it and restores the last good one."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import replace

from quaestor_actors.actors.messages.operator import ConfigurationAction, ReloadReply, ReloadRequest
from quaestor_actors.actors.messages.view import ConfigurationView, MemberView, TreeView, collect_current_trees
from quaestor_actors.core.states import CONFIG_OUTCOMES_DURING_TRIAL, ConfigurationOutcome, MemberState
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster
from quaestor_actors.operations.views.status import sort_members
from quaestor_actors.operations.views.text import format_state
from quaestor_actors.operations.waiting.goals import MemberGoal, WantedState, build_goals
from quaestor_actors.operations.waiting.outcome import AwaitedConfiguration, RequestedChange
from quaestor_actors.operations.waiting.polling import watch_hosts
from quaestor_actors.util.data_classes import dataclass

RELOAD_TIMEOUT_S = 35.0
"""The seconds that a command waits for the launcher to reread the configuration and pass it to the root."""
_UNDONE = frozenset({ConfigurationOutcome.ABORTED, ConfigurationOutcome.ROLLED_BACK})


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """A decision to promote or abort a configuration on trial, and what it changes."""

    action: ConfigurationAction
    change: ConfigurationView
    affected_members: tuple[str, ...]
    """The members that get another configuration."""
    goals: tuple[MemberGoal, ...]
    """A member that an operator has stopped has none, because it stays stopped."""
    added_members: tuple[str, ...] = ()
    removed_members: tuple[str, ...] = ()
    """The members that the new configuration no longer has, which keep running until it is promoted.

    Likewise, `added_members` are started only by the promotion. The command waits for both.
    """
    host: str = LOCAL_HOST_PLACEHOLDER


def prepare_promotion(cluster: RunningCluster, *, on_any_host: bool = False) -> Decision:
    """Decide to give all members the configuration of the canaries. Without one, raise a `ConflictError`."""
    host, before, change = _find_canary(cluster)
    if host and not on_any_host:
        everywhere = format_advised_command("promote", "--hosts", "all")
        raise ConflictError(f"the canary runs on {host}; run this there, or `{everywhere}` here")
    others = [each for each in _list_affected(before) if not each.is_changed and each.member not in before.to_remove]
    removed_members = tuple(each.member for each in sort_members(before) if each.member in before.to_remove)
    decision = _build_decision(ConfigurationAction.PROMOTE, before, change, others)
    goals = (
        *decision.goals,
        *build_goals(before, before.to_add, WantedState.REPLACED),
        *build_goals(before, removed_members, WantedState.GONE),
    )
    goals = tuple(replace(each, host=host) for each in goals)
    return replace(decision, goals=goals, added_members=before.to_add, removed_members=removed_members, host=host)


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


def prepare_abort(cluster: RunningCluster) -> Decision:
    """Decide to restore the last good configuration. Raise a `ConflictError` unless one is on trial or paused."""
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
        ConfigurationAction.ABORT, before, change, [each for each in _list_affected(before) if each.is_changed]
    )


def _list_affected(tree: TreeView) -> list[MemberView]:
    agents = {agent.agent for agent in tree.agents if agent.affected}
    return [each for each in sort_members(tree) if each.agent in agents]


def _build_decision(
    step: ConfigurationAction, before: TreeView, change: ConfigurationView, affected_members: Iterable[MemberView]
) -> Decision:
    members = tuple(affected_members)
    restarted = [each.member for each in members if each.state != MemberState.STOPPED or each.completed]
    return Decision(
        action=step,
        change=change,
        affected_members=tuple(each.member for each in members),
        goals=build_goals(before, restarted, WantedState.RESTARTED),
    )


def submit_decision(
    cluster: RunningCluster, decision: Decision, *, by: str, confirm: Callable[[], None] | None = None
) -> RequestedChange:
    """Send a decision to the launcher, and return the change to wait for. `confirm` may ask the user, and raise.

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
    if not _is_undecided(decision, now := tree.change if tree else None):
        raise _build_conflict(decision, now)
    request = ReloadRequest(request_id="", step=step, by=by, entry=number)
    if decision.host:
        cluster.ask_hosts({decision.host: request})
    else:
        cluster.ask(request, ReloadReply)
    now = _await_decision(cluster, decision)
    is_promotion = step is ConfigurationAction.PROMOTE
    if now is None or now.number != number or not (is_promotion or now.result in _UNDONE):
        raise _build_conflict(decision, now)
    wanted = AwaitedConfiguration(number=number, must_pass_trial=is_promotion, needs_untouched=is_promotion)
    return RequestedChange(
        display_name=step.value,
        reconfigured_host=decision.host,
        goals=decision.goals,
        configuration=wanted,
    )


def _is_undecided(decision: Decision, now: ConfigurationView | None) -> bool:
    if now is None or now.number != decision.change.number:
        return False
    return (
        _can_promote(now)
        if decision.action is ConfigurationAction.PROMOTE
        else now.result in {*CONFIG_OUTCOMES_DURING_TRIAL, ConfigurationOutcome.PAUSED}
    )


def _build_conflict(decision: Decision, now: ConfigurationView | None) -> ConflictError:
    current = (
        "" if now is None else f": configuration {now.number} is {format_state(now.result)} ({now.how} by {now.by})"
    )
    return ConflictError(f"configuration {decision.change.number} no longer waits for {decision.action.value}{current}")


def _await_decision(cluster: RunningCluster, decision: Decision) -> ConfigurationView | None:
    """Wait until the launcher has acted on a decision, and return the change that the tree then shows."""
    for look in watch_hosts(lambda: cluster, time.monotonic() + RELOAD_TIMEOUT_S, only_here=not decision.host):
        if look.hosts and (tree := look.hosts[decision.host].tree) and not _is_undecided(decision, tree.change):
            return tree.change
    raise OperationError(
        f"the launcher of {cluster.name!r} has not taken the new configuration: its own output says why"
    )
