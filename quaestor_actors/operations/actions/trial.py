"""Decisions on a configuration that is on trial: all members get it, or the last good one comes back."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from pathlib import Path

from quaestor_actors.actors.messages.launcher import Step
from quaestor_actors.actors.messages.operator import ReloadReply, ReloadRequest
from quaestor_actors.actors.messages.view import ConfigurationView, MemberView, TreeView
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.core.changes.history import Result
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.queries.hosts import ask_root, fetch_here_in
from quaestor_actors.operations.views.changes import ON_TRIAL
from quaestor_actors.operations.views.status import members_in_order
from quaestor_actors.operations.views.text import words
from quaestor_actors.operations.waiting.goals import Goal, WantedState, goals_for
from quaestor_actors.operations.waiting.outcome import Change, WantedConfiguration
from quaestor_actors.operations.waiting.polling import POLL_S
from quaestor_actors.transport.running_clusters import launch_command

TAKEN_S = 35.0
"""The launcher reads its files and notifies the root within this time, or it has failed."""
_TAKEN_BACK = frozenset({Result.ABORTED, Result.ROLLED_BACK})


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """A decision, and what it changes."""

    step: Step
    change: ConfigurationView
    """The configuration that it is about."""
    concerned: tuple[str, ...]
    """The members that get another configuration."""
    goals: tuple[Goal, ...]
    """One for each of them that gets another process. A member that was stopped by hand stays stopped."""
    added: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    """Members that have waited for the decision to start, or to stop. They have goals, too."""


def to_promote(directory: Path) -> Decision:
    """Return the decision that all members take on the configuration that the canaries have.

    Raises:
        ConflictError: there is no canary.
    """
    before = fetch_here_in(directory).tree
    change = before.change
    if change is None or not _can_promote(change):
        start = quaestor("apply", "--canary", "1")
        raise ConflictError(f"no canary runs in the cluster {directory.name!r}; `{start}` starts one")
    others = [each for each in _affected(before) if not each.is_changed and each.member not in before.to_remove]
    removed = tuple(each.member for each in members_in_order(before) if each.member in before.to_remove)
    decision = _decision(Step.PROMOTE, before, change, others)
    goals = (
        *decision.goals,
        *goals_for(before, before.to_add, WantedState.REPLACED),
        *goals_for(before, removed, WantedState.GONE),
    )
    return replace(decision, goals=goals, added=before.to_add, removed=removed)


def _can_promote(change: ConfigurationView) -> bool:
    return bool(change.canary) and change.result in ON_TRIAL


def to_abort(directory: Path) -> Decision:
    """Return the decision that the last good configuration comes back.

    Raises:
        ConflictError: no configuration is on trial, or paused after a failure.
    """
    before = fetch_here_in(directory).tree
    change = before.change
    if change is None or change.former is None or change.result not in {*ON_TRIAL, "paused"}:
        back = f"`{quaestor('rollback')}` restores a previous one"
        raise ConflictError(f"no configuration is on trial in the cluster {directory.name!r}; {back}")
    return _decision(Step.ABORT, before, change, [each for each in _affected(before) if each.is_changed])


def _affected(tree: TreeView) -> list[MemberView]:
    agents = {agent.agent for agent in tree.agents if agent.affected}
    return [each for each in members_in_order(tree) if each.member.rpartition("/")[0] in agents]


def _decision(step: Step, before: TreeView, change: ConfigurationView, concerned: Iterable[MemberView]) -> Decision:
    members = tuple(concerned)
    restarted = [each.member for each in members if each.state != "stopped" or each.completed]
    return Decision(
        step=step,
        change=change,
        concerned=tuple(each.member for each in members),
        goals=goals_for(before, restarted, WantedState.RESTARTED),
    )


def decide(directory: Path, decision: Decision, *, by: str, confirm: Callable[[], None] | None = None) -> Change:
    """Send a decision to the launcher, wait until it has taken it, and return the change for which to wait.

    Args:
        directory: the cluster's runtime directory.
        decision: the decision.
        by: the name of the user.
        confirm: asks whether to go on, and raises an exception if not; None: do not ask.

    Raises:
        ConflictError: the configuration that it is about is no longer undecided.
        OperationError: there is no launcher, or it has not taken the decision.
    """
    if runtime_directory.launcher_of(directory) is None:
        raise OperationError(
            f"the launcher of {directory.name!r} was killed, and changes nothing; start it again with: "
            f"{launch_command(directory)}"
        )
    if confirm is not None:
        confirm()
    step, number = decision.step, decision.change.number
    # A launcher of 0.2.0 does not look at the number.
    if not _is_open(decision, now := fetch_here_in(directory).tree.change):
        raise _refuse(decision, now)
    ask_root(
        directory, lambda request_id: ReloadRequest(request_id=request_id, step=step, by=by, entry=number), ReloadReply
    )
    now = wait_for_launcher(directory, lambda tree: not _is_open(decision, tree.change)).change
    is_promotion = step is Step.PROMOTE
    if now is None or now.number != number or not (is_promotion or now.result in _TAKEN_BACK):
        raise _refuse(decision, now)
    wanted = WantedConfiguration(number=number, needs_verdict=is_promotion, needs_all_members=is_promotion)
    return Change(title=step.value, goals=decision.goals, configuration=wanted)


def _is_open(decision: Decision, now: ConfigurationView | None) -> bool:
    """Return whether the configuration that a decision is about still waits for it."""
    if now is None or now.number != decision.change.number:
        return False
    return _can_promote(now) if decision.step is Step.PROMOTE else now.result in {*ON_TRIAL, Result.PAUSED}


def _refuse(decision: Decision, now: ConfigurationView | None) -> ConflictError:
    current = "" if now is None else f": configuration {now.number} is {words(now.result)} ({now.how} by {now.by})"
    return ConflictError(f"configuration {decision.change.number} no longer waits for {decision.step.value}{current}")


def wait_for_launcher(directory: Path, has_obeyed: Callable[[TreeView], bool]) -> TreeView:
    """Wait until the launcher has done what it was asked for, and return the tree that shows it.

    Raises:
        OperationError: it has not.
    """
    deadline = time.monotonic() + TAKEN_S
    while time.monotonic() < deadline:
        # The root may be replaced meanwhile; its successor answers.
        with contextlib.suppress(NotRunningError):
            if has_obeyed(tree := fetch_here_in(directory).tree):
                return tree
        time.sleep(POLL_S)
    raise OperationError(
        f"the launcher of {directory.name!r} has not taken the new configuration: its own output says why"
    )
