"""Describes the outcome of a host's last configuration change, for people: pure functions.

A configuration that is in force on all members needs no words.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import ceil
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import AgentView, ConfigurationView
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.states import (
    ConfigurationOutcome,
)
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.views.text import format_timestamp

if TYPE_CHECKING:
    from quaestor_actors.operations.views.documents.status import ConfigurationDocument

TRIAL_RESULTS = frozenset({ConfigurationOutcome.TRIAL, ConfigurationOutcome.CANARY})
"""The results of a configuration that only some members may have so far."""


def format_change_lines(
    change: ConfigurationView | None,
    agents: Sequence[AgentView],
    now: float,
    config_errors: Sequence[str] = (),
    *,
    is_elsewhere: bool = False,
) -> list[str]:
    """Return a line on the outcome of the last configuration, with advice; none if it is in force.

    Args:
        change: the last configuration; None: the cluster has no files.
        agents: of the host.
        now: seconds since the epoch.
        config_errors: what is wrong with its files, if they have errors.
        is_elsewhere: it is another host, where the commands must be run.
    """
    there = "there " if is_elsewhere else ""
    trial = []
    if change is not None and change.result in TRIAL_RESULTS and change.former is not None:
        trial = [_describe_trial(change, agents, now, there)]
    if change is not None and change.result == ConfigurationOutcome.PAUSED:
        back = f"{there}`{format_advised_command('abort')}` brings back {change.former}"
        return [f"{change.differs}; correct the files, or {back}", *format_refusal_lines(config_errors)]
    if config_errors or change is None or not change.differs:
        return [*trial, *format_refusal_lines(config_errors)]
    return [*trial, f"{change.differs}; {there}`{format_advised_command('apply')}` tries the files as they are"]


def format_refusal_lines(config_errors: Sequence[str]) -> list[str]:
    """Return a line on the first error in the changed files; none if they have no errors."""
    if not config_errors:
        return []
    first, *others = config_errors
    more = f"; `{format_advised_command('check')}` names {len(others)} more" if others else ""
    return [f"the changed configuration cannot be used, and the previous one stays in force: {first}{more}"]


def _describe_trial(change: ConfigurationView, agents: Sequence[AgentView], now: float, there: str) -> str:
    """Describe the progress of a trial."""
    what = "is a canary" if change.canary else "is on trial"
    facts = "; ".join(filter(None, (change.step, describe_trial_progress(agents), describe_settle_time(agents, now))))
    begun = (
        f"configuration {change.number} {what} for {format_duration(now - change.at)}{f': {facts}' if facts else ''}"
    )
    if not change.canary:
        return begun
    back = f"`{format_advised_command('abort')}` brings back {change.former}"
    return f"{begun}; {there}`{format_advised_command('promote')}` gives it to all, {back}"


def describe_trial_progress(agents: Iterable[AgentView]) -> str:
    """Return how many members of these agents have the configuration on trial: `1 of 4 members has it`.

    Empty if it changes none of them.
    """
    affected, changed = count_trial_members(agents)
    return f"{changed} of {affected} members {'has' if changed == 1 else 'have'} it" if affected else ""


def count_trial_members(agents: Iterable[AgentView]) -> tuple[int, int]:
    """Return how many members of these agents the configuration on trial changes, and how many of them have it."""
    affected = changed = 0
    for agent in agents:
        affected, changed = affected + agent.affected, changed + agent.changed
    return affected, changed


def find_first_settle_time(agents: Iterable[AgentView]) -> float | None:
    """Return when the first successor will have proven itself; None: it has, or does not serve yet."""
    return min((agent.settles_at for agent in agents if agent.settles_at is not None), default=None)


def describe_settle_time(agents: Iterable[AgentView], now: float) -> str:
    """Say how long the first successor must still serve; empty if it is done, or is not serving yet."""
    settles_at = find_first_settle_time(agents)
    return "" if settles_at is None else f"the first successor must serve for {max(1, ceil(settles_at - now))}s more"


def build_change_document(change: ConfigurationView | None) -> ConfigurationDocument | None:
    """Return the last configuration as plain data."""
    if change is None:
        return None
    return {
        "number": change.number,
        "result": change.result,
        "reason": change.reason,
        "at": format_timestamp(change.at),
        "by": change.by,
        "how": change.how,
        "former": change.former,
        "canary": change.canary,
        "differs": change.differs,
        "step": change.step,
    }
