"""Pure functions that compare canary members with the members on the last good configuration."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import LoadView, MemberView, TreeView, map_loads_to_members
from quaestor_actors.core.agent.rolling import CONFIGURATION_CHANGED_REASON
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.states import (
    MemberState,
)
from quaestor_actors.operations.views.listing import Column, TableDetailLevel, render_table
from quaestor_actors.operations.views.status import build_error_rate_column, sort_members
from quaestor_actors.operations.views.text import MISSING_VALUE_TEXT
from quaestor_actors.operations.views.top import format_decimal
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.operations.views.documents.status import CanaryCohortDocument

_STARTING_STATES = frozenset({MemberState.STARTING, f"successor {MemberState.STARTING}"})
_FIRST_STATES_ON_NEW_CONFIG = frozenset({MemberState.STARTING, MemberState.SERVING})
"""The states that a member's first event can report after the member got a changed configuration.

The state is `starting` if the member was restarted, and `serving` if a successor has replaced its process.
"""
_OLD_PROCESS_EVENT_STATE_PREFIX = "former "


@dataclass(frozen=True, slots=True, kw_only=True)
class CanaryCohort:
    """The statistics of either the canary members or the unchanged members of one agent."""

    agent: str
    host: str
    """The name of the host; empty if the cluster has a single host."""
    configuration_number: int
    """The number of the configuration that these members have."""
    is_canary: bool
    members: tuple[str, ...]
    serving_count: int
    failures: int
    """The number of unexpected exits since the canary began."""
    restarts: int
    """The number of restarts since the canary began, excluding the restart that applied the canary."""
    load: float | None
    """The mean load of the members that the balancer offers; None if it offers none."""
    error_rate: float | None
    """The mean error rate of the members that had calls recently; None if none had any."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _FailureCounts:
    failure_count: int = 0
    restarts: int = 0


def build_canary_cohorts(
    trees: Mapping[str, TreeView], events: Mapping[str, Sequence[Event]], loads: Mapping[str, Sequence[LoadView]]
) -> list[CanaryCohort]:
    """Return the statistics of the unchanged and the canary members of each agent under a canary.

    The members with the last good configuration come first.

    Args:
        trees: by host; the only host of a cluster on one machine has an empty name.
        events: since the canary began, by host, the oldest first.
        loads: known to the balancer of each host, by host.
    """
    return [
        _build_cohort(tree, agent.agent, host, events.get(host, ()), loads.get(host, ()), is_canary=is_canary)
        for host, tree in trees.items()
        if tree.change is not None and tree.change.canary
        for agent in tree.agents
        if agent.affected and not agent.is_one_off
        for is_canary in (False, True)
    ]


def _build_cohort(
    tree: TreeView,
    agent: str,
    host: str,
    events: Sequence[Event],
    loads: Sequence[LoadView],
    *,
    is_canary: bool,
) -> CanaryCohort:
    assert tree.change is not None  # noqa: S101 - a canary runs
    members = [each for each in sort_members(tree) if each.agent == agent and each.is_changed == is_canary]
    counts = [_count_failures_and_restarts(each, events) for each in members]
    return CanaryCohort(
        agent=agent,
        host=host,
        configuration_number=tree.change.number if is_canary else tree.change.former or 0,
        is_canary=is_canary,
        members=tuple(each.member for each in members),
        serving_count=sum(each.state == MemberState.SERVING for each in members),
        failures=sum(each.failure_count for each in counts),
        restarts=sum(each.restarts for each in counts),
        load=_compute_mean(list(map_loads_to_members(members, loads).values())),
        error_rate=_compute_mean([each.error_rate for each in members if each.error_rate is not None]),
    )


def _compute_mean(values: Sequence[float]) -> float | None:
    return sum(values) / len(values) if values else None


def _count_failures_and_restarts(member: MemberView, events: Sequence[Event]) -> _FailureCounts:
    """Count the failures and restarts that a member has had with its current configuration."""
    # The exit of a process that a successor has replaced is no event of the member itself.
    own = [
        event
        for event in events
        if event.subject == member.member and not event.after.startswith(_OLD_PROCESS_EVENT_STATE_PREFIX)
    ]
    if member.is_changed:
        taken_on = (
            at
            for at, event in enumerate(own)
            if event.reason == CONFIGURATION_CHANGED_REASON and event.after in _FIRST_STATES_ON_NEW_CONFIG
        )
        own = own[next(taken_on, -1) + 1 :]
    # The end of a process and the start of the next one may be one event.
    return _FailureCounts(
        failure_count=sum(event.failed is True for event in own),
        restarts=sum(
            event.after in _STARTING_STATES and event.reason != CONFIGURATION_CHANGED_REASON and bool(event.restarts)
            for event in own
        ),
    )


def format_cohort_table(sides_to_show: Sequence[CanaryCohort], width: int | None) -> list[str]:
    """Format the comparison of canary and unchanged members as a table that fits the terminal."""
    return render_table(_COLUMNS, sides_to_show, width=width, has_colours=False)


def build_cohort_documents(sides_to_show: Iterable[CanaryCohort]) -> list[CanaryCohortDocument]:
    """Return the comparison of canary and unchanged members as JSON data."""
    return [
        {
            "agent": each.agent,
            "cluster_host": each.host or None,
            "configuration": each.configuration_number,
            "is_canary": each.is_canary,
            "members": list(each.members),
            "serving": each.serving_count,
            "failures": each.failures,
            "restarts": each.restarts,
            "load": each.load,
            "error_rate": each.error_rate,
        }
        for each in sides_to_show
    ]


_COLUMNS: tuple[Column[CanaryCohort], ...] = (
    Column(
        title="CONFIGURATION",
        text=lambda one: f"{one.configuration_number} canary" if one.is_canary else str(one.configuration_number),
    ),
    Column(title="HOST", text=lambda one: one.host or MISSING_VALUE_TEXT, row_has_content=lambda one: bool(one.host)),
    Column(
        title="SERVING",
        text=lambda one: f"{one.serving_count}/{len(one.members)}",
        min_detail_level=TableDetailLevel.SMALL,
    ),
    Column(title="FAILURES", text=lambda one: str(one.failures)),
    Column(title="RESTARTS", text=lambda one: str(one.restarts), min_detail_level=TableDetailLevel.SMALL),
    Column(title="LOAD", text=lambda one: format_decimal(one.load)),
    replace(
        build_error_rate_column(lambda one: one.error_rate),
        min_detail_level=TableDetailLevel.MINI,
        row_has_content=None,
    ),
    Column(
        title="MEMBERS",
        text=lambda one: format_member_list(one.members) if one.members else f"none of {one.agent}",
        has_flexible_width=True,
        min_detail_level=TableDetailLevel.SMALL,
    ),
)
