"""Pure functions that compare canary members with the members on the last good configuration."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NotRequired, TypedDict

from quaestor_actors.actors.messages.view import LoadView, MemberView, TreeView, map_loads_to_members
from quaestor_actors.core.agent.trial import CONFIGURATION_CHANGED_REASON
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.states import MemberState
from quaestor_actors.operations.views.fields import Count, Share
from quaestor_actors.operations.views.listing import Column, Tier, build_host_column, render_table
from quaestor_actors.operations.views.status import build_errors_column, sort_members
from quaestor_actors.operations.views.top import format_decimal

_STARTING_STATES = frozenset({MemberState.STARTING, f"successor {MemberState.STARTING}"})
_FIRST_STATES = frozenset({MemberState.STARTING, MemberState.SERVING})
"""On a changed configuration: `starting` after a restart, and `serving` if a successor has replaced the process."""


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
    """Return the unchanged members of each agent under a canary, and then its canaries.

    All arguments are by host. The events are those since the canary began, the oldest first.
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
    tree: TreeView, agent: str, host: str, events: Sequence[Event], loads: Sequence[LoadView], *, is_canary: bool
) -> CanaryCohort:
    assert tree.change is not None  # noqa: S101 - a canary runs
    members = [each for each in sort_members(tree) if each.agent == agent and each.is_changed == is_canary]
    own = [event for each in members for event in _select_events(each, events)]
    return CanaryCohort(
        agent=agent,
        cluster_host=host or None,
        configuration=tree.change.number if is_canary else tree.change.former or 0,
        is_canary=is_canary,
        members=[each.member for each in members],
        serving=sum(each.state == MemberState.SERVING for each in members),
        failures=sum(event.failed is True for event in own),
        restarts=sum(map(_is_restart, own)),
        load=_mean(list(map_loads_to_members(members, loads).values())),
        error_rate=_mean([each.error_rate for each in members if each.error_rate is not None]),
    )


def _mean(values: Sequence[float]) -> float | None:
    return sum(values) / len(values) if values else None


def _select_events(member: MemberView, events: Sequence[Event]) -> list[Event]:
    """Return the events that a member has had with its current configuration."""
    # The exit of a process that a successor has replaced is no event of the member itself.
    own = [event for event in events if event.subject == member.member and not event.after.startswith("former ")]
    if member.is_changed:
        taken_on = (
            at
            for at, event in enumerate(own)
            if event.reason == CONFIGURATION_CHANGED_REASON and event.after in _FIRST_STATES
        )
        own = own[next(taken_on, -1) + 1 :]
    return own


def _is_restart(event: Event) -> bool:
    # The end of a process and the start of the next one may be one event.
    return event.after in _STARTING_STATES and event.reason != CONFIGURATION_CHANGED_REASON and bool(event.restarts)


def format_cohort_table(cohorts: Sequence[CanaryCohort], width: int | None) -> list[str]:
    return render_table(_COLUMNS, cohorts, width=width, has_colours=False)


_ERRORS_COLUMN: Column[CanaryCohort] = build_errors_column(lambda one: one["error_rate"])
_COLUMNS: tuple[Column[CanaryCohort], ...] = (
    Column(
        title="CONFIGURATION",
        text=lambda one: f"{one['configuration']} canary" if one["is_canary"] else str(one["configuration"]),
    ),
    build_host_column(lambda one: one["cluster_host"]),
    Column(title="SERVING", text=lambda one: f"{one['serving']}/{len(one['members'])}", tier=Tier.SMALL),
    Column(title="FAILURES", text=lambda one: one["failures"]),
    Column(title="RESTARTS", text=lambda one: one["restarts"], tier=Tier.SMALL),
    Column(title="LOAD", text=lambda one: format_decimal(one["load"])),
    replace(_ERRORS_COLUMN, tier=Tier.MINI, has_content=None),
    Column(
        title="MEMBERS",
        text=lambda one: format_member_list(one["members"]) if one["members"] else f"none of {one['agent']}",
        is_flexible=True,
        tier=Tier.SMALL,
    ),
)
