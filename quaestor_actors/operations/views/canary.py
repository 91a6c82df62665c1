"""The last good configuration and the one of the canaries side by side: pure functions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from quaestor_actors.actors.messages.view import LoadView, MemberView, TreeView, loads_of_members
from quaestor_actors.core.agent.rolling import CHANGED
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.selector import named
from quaestor_actors.operations.views.listing import Column, Tier, table_lines
from quaestor_actors.operations.views.status import errors_column, members_in_order
from quaestor_actors.operations.views.text import NOTHING
from quaestor_actors.operations.views.top import decimal

_STARTS = frozenset({"starting", "successor starting"})
_BEGINNINGS = frozenset({"starting", "serving"})
"""The state in which a member takes on a configuration: with a new start, or with a successor that serves already."""
_FORMER = "former "


@dataclass(frozen=True, slots=True, kw_only=True)
class Side:
    """The members of an agent that have the same configuration, while a canary runs."""

    agent: str
    host: str
    """Empty if the cluster has a single host."""
    number: int
    """Of the configuration."""
    is_canary: bool
    members: tuple[str, ...]
    serving: int
    failures: int
    """Unexpected ends since the canary began."""
    restarts: int
    """New processes of these members since then, but not the first one with the configuration of the canary."""
    load: float | None
    """The mean of those members that the balancer offers; None: it offers none."""
    error_rate: float | None
    """The mean of those members that have had calls lately; None: none has."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Count:
    failures: int = 0
    restarts: int = 0


def sides(
    trees: Mapping[str, TreeView], events: Mapping[str, Sequence[Event]], loads: Mapping[str, Sequence[LoadView]]
) -> list[Side]:
    """Return both sides of each agent that the canary changes, the last good configuration first.

    Args:
        trees: by host; the only host of a cluster on one machine has an empty name.
        events: since the canary began, by host, the oldest first.
        loads: known to the balancer of each host, by host.
    """
    return [
        _side(tree, agent.agent, host, events.get(host, ()), loads.get(host, ()), is_canary=is_canary)
        for host, tree in trees.items()
        if tree.change is not None and tree.change.canary
        for agent in tree.agents
        if agent.affected and not agent.is_one_off
        for is_canary in (False, True)
    ]


def _side(
    tree: TreeView,
    agent: str,
    host: str,
    events: Sequence[Event],
    loads: Sequence[LoadView],
    *,
    is_canary: bool,
) -> Side:
    assert tree.change is not None  # noqa: S101 - a canary runs
    members = [each for each in members_in_order(tree) if _agent_of(each) == agent and each.is_changed == is_canary]
    counts = [_count(each, events) for each in members]
    return Side(
        agent=agent,
        host=host,
        number=tree.change.number if is_canary else tree.change.former or 0,
        is_canary=is_canary,
        members=tuple(each.member for each in members),
        serving=sum(each.state == "serving" for each in members),
        failures=sum(each.failures for each in counts),
        restarts=sum(each.restarts for each in counts),
        load=_mean(list(loads_of_members(members, loads).values())),
        error_rate=_mean([each.error_rate for each in members if each.error_rate is not None]),
    )


def _mean(values: Sequence[float]) -> float | None:
    return sum(values) / len(values) if values else None


def _agent_of(member: MemberView) -> str:
    return member.member.rpartition("/")[0]


def _count(member: MemberView, events: Sequence[Event]) -> _Count:
    """Return what has happened to a member with its present configuration."""
    # The end of a process that another one has followed is no event of the member itself.
    own = [event for event in events if event.subject == member.member and not event.after.startswith(_FORMER)]
    if member.is_changed:
        taken_on = (at for at, event in enumerate(own) if event.reason == CHANGED and event.after in _BEGINNINGS)
        own = own[next(taken_on, -1) + 1 :]
    # The end of a process and the start of the next one may be one event.
    return _Count(
        failures=sum(event.failed is True for event in own),
        restarts=sum(event.after in _STARTS and event.reason != CHANGED and bool(event.restarts) for event in own),
    )


def side_lines(found: Sequence[Side], width: int | None) -> list[str]:
    """Return both sides as a table that fits a terminal."""
    return table_lines(_COLUMNS, found, width=width, has_colours=False)


def side_documents(found: Iterable[Side]) -> list[dict[str, Any]]:
    """Return both sides as plain data."""
    return [
        {
            "agent": each.agent,
            "cluster_host": each.host or None,
            "configuration": each.number,
            "is_canary": each.is_canary,
            "members": list(each.members),
            "serving": each.serving,
            "failures": each.failures,
            "restarts": each.restarts,
            "load": each.load,
            "error_rate": each.error_rate,
        }
        for each in found
    ]


_COLUMNS: tuple[Column[Side], ...] = (
    Column(title="CONFIGURATION", text=lambda one: f"{one.number} canary" if one.is_canary else str(one.number)),
    Column(title="HOST", text=lambda one: one.host or NOTHING, is_telling=lambda one: bool(one.host)),
    Column(title="SERVING", text=lambda one: f"{one.serving}/{len(one.members)}", tier=Tier.SMALL),
    Column(title="FAILURES", text=lambda one: str(one.failures)),
    Column(title="RESTARTS", text=lambda one: str(one.restarts), tier=Tier.SMALL),
    Column(title="LOAD", text=lambda one: decimal(one.load)),
    replace(errors_column(lambda one: one.error_rate), tier=Tier.MINI, is_telling=None),
    Column(
        title="MEMBERS",
        text=lambda one: named(one.members) if one.members else f"none of {one.agent}",
        takes_rest=True,
        tier=Tier.SMALL,
    ),
)
