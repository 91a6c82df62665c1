"""Pure functions that compare canary members with the members on the last good configuration."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NotRequired, TypedDict

from quaestor_actors.actors.messages.view import LoadView, MemberView, TreeView, map_loads_to_members
from quaestor_actors.core.agent.trial import CONFIGURATION_CHANGED_REASON
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.states import (
    MemberState,
)
from quaestor_actors.operations.views.fields import (
    Count,
    Share,
)
from quaestor_actors.operations.views.listing import Column, TableDetailLevel, build_host_column, render_table
from quaestor_actors.operations.views.status import build_error_rate_column, sort_members
from quaestor_actors.operations.views.top import format_decimal

_STARTING_STATES = frozenset({MemberState.STARTING, f"successor {MemberState.STARTING}"})
_FIRST_STATES_ON_NEW_CONFIG = frozenset({MemberState.STARTING, MemberState.SERVING})
"""The states that a member's first event can report after the member got a changed configuration.

The state is `starting` if the member was restarted, and `serving` if a successor has replaced its process.
"""
_OLD_PROCESS_EVENT_STATE_PREFIX = "former "


class CanaryCohort(TypedDict):
    """Either the canary members or the unchanged members of one agent."""

    agent: str
    cluster_host: str | None
    """The host of the members; null: the cluster has only this one."""
    configuration: int
    """The number of the configuration in `quaestor history`."""
    is_canary: bool
    """This is the configuration on trial; otherwise it is the last good one."""
    members: Sequence[str]
    """The members that run with it."""
    serving: Count
    """The number of these members that serve."""
    failures: Count
    """The number of their processes that have ended unexpectedly since the canary began."""
    restarts: Count
    """How often they were restarted since then, apart from the restart that applied the canary."""
    load: float | None
    """Their mean load, as known to the balancer: 0 idle, 1 full; null: it offers none of them."""
    error_rate: NotRequired[Share | None]
    """The mean error rate of those that have had calls lately; null: none has."""


def build_canary_cohorts(
    trees: Mapping[str, TreeView], events: Mapping[str, Sequence[Event]], loads: Mapping[str, Sequence[LoadView]]
) -> list[CanaryCohort]:
    """Return the statistics of the unchanged and the canary members of each agent under a canary.

    The members with the last good configuration come first.

    Args:
        trees: the trees by host; the only host of a cluster on one machine has an empty name.
        events: the events since the canary began, by host, the oldest first.
        loads: the loads that each host's balancer knows, by host.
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
    own = [event for each in members for event in _select_events_with_configuration(each, events)]
    return CanaryCohort(
        agent=agent,
        cluster_host=host or None,
        configuration=tree.change.number if is_canary else tree.change.former or 0,
        is_canary=is_canary,
        members=[each.member for each in members],
        serving=sum(each.state == MemberState.SERVING for each in members),
        failures=sum(event.failed is True for event in own),
        restarts=sum(map(_is_restart, own)),
        load=_compute_mean(list(map_loads_to_members(members, loads).values())),
        error_rate=_compute_mean([each.error_rate for each in members if each.error_rate is not None]),
    )


def _compute_mean(values: Sequence[float]) -> float | None:
    return sum(values) / len(values) if values else None


def _select_events_with_configuration(member: MemberView, events: Sequence[Event]) -> list[Event]:
    """Return the events that a member has had with its current configuration."""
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
    return own


def _is_restart(event: Event) -> bool:
    # The end of a process and the start of the next one may be one event.
    return event.after in _STARTING_STATES and event.reason != CONFIGURATION_CHANGED_REASON and bool(event.restarts)


def format_cohort_table(sides_to_show: Sequence[CanaryCohort], width: int | None) -> list[str]:
    """Format the comparison of canary and unchanged members as a table that fits the terminal."""
    return render_table(_COLUMNS, sides_to_show, width=width, has_colours=False)


_ERRORS_COLUMN: Column[CanaryCohort] = build_error_rate_column(lambda one: one["error_rate"])
_COLUMNS: tuple[Column[CanaryCohort], ...] = (
    Column(
        title="CONFIGURATION",
        text=lambda one: f"{one['configuration']} canary" if one["is_canary"] else str(one["configuration"]),
    ),
    build_host_column(lambda one: one["cluster_host"]),
    Column(
        title="SERVING",
        text=lambda one: f"{one['serving']}/{len(one['members'])}",
        min_detail_level=TableDetailLevel.SMALL,
    ),
    Column(title="FAILURES", text=lambda one: one["failures"]),
    Column(title="RESTARTS", text=lambda one: one["restarts"], min_detail_level=TableDetailLevel.SMALL),
    Column(title="LOAD", text=lambda one: format_decimal(one["load"])),
    replace(_ERRORS_COLUMN, min_detail_level=TableDetailLevel.MINI, row_has_content=None),
    Column(
        title="MEMBERS",
        text=lambda one: format_member_list(one["members"]) if one["members"] else f"none of {one['agent']}",
        has_flexible_width=True,
        min_detail_level=TableDetailLevel.SMALL,
    ),
)
