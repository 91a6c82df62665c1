"""How the last configuration of a host has turned out, for people: pure functions.

A configuration that is in force on all members needs no words.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import asdict
from math import ceil
from typing import Any

from quaestor_actors.actors.messages.view import AgentView, ConfigurationView
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.views.text import age, moment

ON_TRIAL = frozenset({"on_trial", "canary"})
"""Results of a configuration that only some members may have."""


def change_lines(
    change: ConfigurationView | None,
    agents: Sequence[AgentView],
    now: float,
    refused: Sequence[str] = (),
    *,
    is_elsewhere: bool = False,
) -> list[str]:
    """Return a line on how the last configuration has turned out, and what to do; none if it is in force.

    Args:
        change: the last configuration; None: the cluster has no files.
        agents: of the host.
        now: seconds since the epoch.
        refused: what is wrong with its files, if they have faults.
        is_elsewhere: it is another host, where the commands must be run.
    """
    there = "there " if is_elsewhere else ""
    trial = []
    if change is not None and change.result in ON_TRIAL and change.former is not None:
        trial = [_trial(change, agents, now, there)]
    if change is not None and change.result == "paused":
        back = f"{there}`{quaestor('abort')}` brings back {change.former}"
        return [f"{change.differs}; correct the files, or {back}", *refusal_lines(refused)]
    if refused or change is None or not change.differs:
        return [*trial, *refusal_lines(refused)]
    return [*trial, f"{change.differs}; {there}`{quaestor('apply')}` tries the files as they are"]


def refusal_lines(refused: Sequence[str]) -> list[str]:
    """Return a line on the first fault of the changed files; none if they have none."""
    if not refused:
        return []
    first, *others = refused
    more = f"; `{quaestor('check')}` names {len(others)} more" if others else ""
    return [f"the changed configuration cannot be used, and the previous one stays in force: {first}{more}"]


def _trial(change: ConfigurationView, agents: Sequence[AgentView], now: float, there: str) -> str:
    """Return how far a trial is."""
    what = "is a canary" if change.canary else "is on trial"
    facts = "; ".join(filter(None, (change.step, how_far(agents), settling(agents, now))))
    begun = f"configuration {change.number} {what} for {age(now - change.at)}{f': {facts}' if facts else ''}"
    if not change.canary:
        return begun
    back = f"`{quaestor('abort')}` brings back {change.former}"
    return f"{begun}; {there}`{quaestor('promote')}` gives it to all, {back}"


def how_far(agents: Iterable[AgentView]) -> str:
    """Return how many members of these agents have the configuration on trial: `1 of 4 members has it`.

    Empty if it changes none of them.
    """
    affected, changed = trial_counts(agents)
    return f"{changed} of {affected} members {'has' if changed == 1 else 'have'} it" if affected else ""


def trial_counts(agents: Iterable[AgentView]) -> tuple[int, int]:
    """Return how many members of these agents the configuration on trial changes, and how many of them have it."""
    affected = changed = 0
    for agent in agents:
        affected, changed = affected + agent.affected, changed + agent.changed
    return affected, changed


def first_settling(agents: Iterable[AgentView]) -> float | None:
    """Return when the first successor will have proven itself; None: it has, or does not serve yet."""
    return min((agent.settles_at for agent in agents if agent.settles_at is not None), default=None)


def settling(agents: Iterable[AgentView], now: float) -> str:
    """Return for how long the first successor has still to prove itself; empty if it has, or does not serve yet."""
    settles_at = first_settling(agents)
    return "" if settles_at is None else f"the first successor must serve for {max(1, ceil(settles_at - now))}s more"


def change_document(change: ConfigurationView | None) -> dict[str, Any] | None:
    """Return the last configuration as plain data."""
    return None if change is None else {**asdict(change), "at": moment(change.at)}
