"""The order of the members in `quaestor top`, and their figures."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.listings import LOADS, MEASURED, NOW, ON_HOSTS, TROUBLED, load_view, member

from quaestor_actors.adapters.members.usage import Usage
from quaestor_actors.core.states import MemberState
from quaestor_actors.operations.views.listing import OutputFormat, render_listing
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.top import MachineLoadAndMemory, TopMeasurements, TopSortOrder, build_top_listing

MEGABYTE = 1 << 20


def shown(*members: object) -> ClusterStatus:
    return replace(TROUBLED, tree=replace(TROUBLED.tree, members=members))


def in_order(order: TopSortOrder) -> list[str]:
    """Return four serving members; the last one uses most processor time, and so on."""
    four = shown(*(member(number) for number in (1, 2, 3, 4)))
    usages = {
        4121: Usage(cpu_percent=1.0, memory_bytes=4 * MEGABYTE),
        4122: Usage(cpu_percent=2.0, memory_bytes=9 * MEGABYTE),
        4123: Usage(cpu_percent=None, memory_bytes=MEGABYTE),
        4124: Usage(cpu_percent=30.0, memory_bytes=2 * MEGABYTE),
    }
    four = replace(four, loads={"": (load_view(5163, 0.5), load_view(5162, 0.25))})
    measured = replace(MEASURED, usage_by_pid=usages)
    return [row.member.member for row in build_top_listing(four, measured, order).rows]


def test__orders() -> None:
    # The other three are idle, and keep their places.
    assert in_order(TopSortOrder.WRONG) == ["Worker/4", "Worker/1", "Worker/2", "Worker/3"]
    assert in_order(TopSortOrder.CPU) == ["Worker/4", "Worker/2", "Worker/1", "Worker/3"]
    assert in_order(TopSortOrder.MEMORY) == ["Worker/2", "Worker/1", "Worker/4", "Worker/3"]
    assert in_order(TopSortOrder.LOAD) == ["Worker/3", "Worker/2", "Worker/1", "Worker/4"]
    assert in_order(TopSortOrder.NAME) == ["Worker/1", "Worker/2", "Worker/3", "Worker/4"]


def test__members_with_a_problem__come_before_busy_ones() -> None:
    states = ("serving", "stopped", "drained", "starting", "backing_off", "failed")
    found = shown(*(member(number, state) for number, state in enumerate(states, start=1)))
    usages = {4121: Usage(cpu_percent=100.0, memory_bytes=0)}
    rows = build_top_listing(found, replace(MEASURED, usage_by_pid=usages)).rows
    assert [row.state for row in rows] == list(reversed(states))


@pytest.mark.parametrize("state", list(MemberState))
def test__every_state__has_its_place(state: MemberState) -> None:
    rows = build_top_listing(shown(member(1), member(2, state.value), member(3, "failed")), MEASURED).rows
    assert rows[0].state == "failed"
    assert rows[-1].state == "serving"


def test__usage__only_for_members_of_this_host() -> None:
    # Every host has a member with this pid and this address.
    measured = TopMeasurements(
        usage_by_pid={4130: Usage(cpu_percent=5.0, memory_bytes=MEGABYTE)},
        machine_usage=MachineLoadAndMemory(load_average=0.0, cpu_count=1, memory_percent=None),
    )
    here = replace(ON_HOSTS.hosts[0], name="a2", state="here")
    there = replace(ON_HOSTS.hosts[0], name="a1")
    rows = build_top_listing(
        replace(ON_HOSTS, hosts=(there, here), loads={"a1": (load_view(5170, 0.5),)}), measured
    ).rows
    of_both = {row.host: (row.cpu_percent, row.memory_bytes, row.load) for row in rows if row.state == "serving"}
    assert of_both == {"a1": (None, None, 0.5), "a2": (5.0, MEGABYTE, None)}


def test__server_with_several_services__has_the_load_of_the_busiest() -> None:
    (row,) = [
        row
        for row in build_top_listing(replace(TROUBLED, loads={"": LOADS}), MEASURED).rows
        if row.member.member == "Worker/1"
    ]
    assert row.load == 0.75


@pytest.mark.parametrize(
    ("count", "text"), [(0, "0"), (1023, "1023"), (1024, "1.0K"), (40_960_000, "39M"), (3_000_000_000, "2.8G")]
)
def test__memory__is_short(count: int, text: str) -> None:
    measured = replace(MEASURED, usage_by_pid={4121: Usage(cpu_percent=0.0, memory_bytes=count)})
    last = render_listing(build_top_listing(shown(member(1, since=NOW)), measured), OutputFormat.WIDE).splitlines()[-1]
    assert last.split()[5] == text
