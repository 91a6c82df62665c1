"""Orders the restart of several agents by their `dependsOn`.

An agent stops before those that it needs, and starts when they serve or have failed. In a rolling restart nothing
stops early, so an agent begins when those that it needs have finished.

Nothing of this is saved. A new root lifts the holds, so no member stays down.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from enum import IntEnum
from graphlib import TopologicalSorter

from quaestor_actors.util.data_classes import dataclass


class RestartProgress(IntEnum):
    """How far an agent has got with its restart."""

    BEGUN = 0
    ENDED = 1
    """The old processes have ended."""
    OVER = 2
    """Each new process has served, completed or failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OrderedRestart:
    """One agent's part in the restart of several."""

    needs: frozenset[str]
    """The other agents of the restart on which it depends, directly or not, and that are not back yet."""
    is_rolling: bool
    is_sent: bool = False
    """Whether its supervisor has got the command."""


RestartOrder = Mapping[str, OrderedRestart]


def plan_restart(graph: Mapping[str, list[str]], names: Collection[str], *, is_rolling: bool) -> RestartOrder:
    """Return the parts of those named agents that need each other. `graph` has all that they depend on."""
    needs: dict[str, frozenset[str]] = {}
    for name in TopologicalSorter(graph).static_order():
        needs[name] = frozenset(each for each in graph[name] if each in names).union(
            *map(needs.__getitem__, graph[name])
        )
    needed = {each for name in names for each in needs[name]}
    return {
        name: OrderedRestart(needs=needs[name], is_rolling=is_rolling)
        for name in names
        if needs[name] or name in needed
    }


def advance_restart(order: RestartOrder, measure: Callable[[str], RestartProgress]) -> tuple[RestartOrder, list[str]]:
    """Return the parts that are not over, and the agents that get their command now."""
    progress = {name: measure(name) if each.is_sent else RestartProgress.BEGUN for name, each in order.items()}
    left = {name for name in order if progress[name] is not RestartProgress.OVER}
    in_use = {
        other
        for name, each in order.items()
        if not each.is_rolling and progress[name] is RestartProgress.BEGUN
        for other in each.needs
    }
    after = {name: replace(each, needs=each.needs & left) for name, each in order.items() if name in left}
    due = [
        name
        for name, each in after.items()
        if not (each.is_sent or (each.needs if each.is_rolling else name in in_use))
    ]
    return after | {name: replace(after[name], is_sent=True) for name in due}, due


def list_holds(order: RestartOrder) -> dict[str, str]:
    """Return the agents that have stopped, or are about to, and must not start yet, each with the reason."""
    return {
        name: f"waits for the restart of {min(each.needs)}"
        for name, each in order.items()
        if each.needs and each.is_sent and not each.is_rolling
    }
