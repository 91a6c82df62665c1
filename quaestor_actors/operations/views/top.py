"""Pure functions that build the table of `quaestor top`: members with CPU usage, memory and load."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import StrEnum
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import MemberView, map_loads_to_members
from quaestor_actors.adapters.members.usage import Usage
from quaestor_actors.core.states import DisplayState, JobDisplayState, MemberState
from quaestor_actors.operations.views.folding import extract_cause
from quaestor_actors.operations.views.listing import Column, OutputListing, TableDetailLevel
from quaestor_actors.operations.views.status import (
    ClusterStatus,
    build_cluster_document,
    build_error_rate_column,
    build_member_state_column,
    build_state_duration_column,
    build_status_listing,
    choose_summary_state,
    has_failed_recently,
    list_members_of_all_hosts,
    sort_members,
)
from quaestor_actors.operations.views.text import MISSING_VALUE_TEXT, format_optional_number
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.operations.views.documents.status import TopCommandDocument, TopMemberDocument

_STATES_WORST_FIRST = (
    *(MemberState.FAILED, DisplayState.UNKNOWN, MemberState.BACKING_OFF, MemberState.DEGRADED, DisplayState.EJECTED),
    *(MemberState.STARTING, MemberState.PENDING, MemberState.DRAINING, MemberState.STOPPING, MemberState.DRAINED),
    *(MemberState.STOPPED, JobDisplayState.PAUSED, MemberState.SERVING, JobDisplayState.RUNNING, JobDisplayState.IDLE),
    DisplayState.DONE,
)
_SIZE_UNITS = (("G", 1 << 30), ("M", 1 << 20), ("K", 1 << 10))
_SHOW_DECIMAL_PLACE_BELOW = 10
"""The limit below which a memory size is shown with one decimal place, as in `9.5M`."""
_CPU_SORT_GRANULARITY_PERCENT = 10.0
"""The granularity to which CPU usage is rounded for sorting.

It keeps idle members from swapping places at each poll.
"""


class TopSortOrder(StrEnum):
    """The sort orders of `quaestor top`. The values are shown to the user."""

    WRONG = "what is wrong"
    """The order that puts members with a problem first, then busy members, then the rest by name."""
    CPU = "CPU"
    MEMORY = "memory"
    LOAD = "load"
    NAME = "name"


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineLoadAndMemory:
    """The load average, CPU count and memory usage of this machine."""

    load_average: float
    """The number of processes that run or wait for a CPU, averaged over the last minute."""
    cpu_count: int
    memory_percent: float | None
    """The share of memory in use, from 0 to 100; None if the kernel does not report it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TopMeasurements:
    """The CPU and memory measurements that `quaestor top` adds to the status."""

    usage_by_pid: Mapping[int, Usage]
    """The CPU and memory use of the members on this host, by pid."""
    machine_usage: MachineLoadAndMemory
    errors: tuple[str, ...] = ()
    """The error messages of measurements that failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TopRow:
    """One row of `quaestor top`: a member with its resource usage."""

    member: MemberView
    host: str
    """The name of the member's host; empty if the cluster has a single host."""
    state: str
    since: float
    reason: str
    cpu_percent: float | None
    memory_bytes: int | None
    load: float | None
    has_failed_recently: bool


def build_top_listing(
    status: ClusterStatus, measurements: TopMeasurements, order: TopSortOrder = TopSortOrder.WRONG
) -> OutputListing[TopRow]:
    """Build the output of `quaestor top`: status summary, machine load and the sorted members."""
    summary = build_status_listing(status)
    rows = _build_rows(status, measurements)
    return OutputListing(
        columns=_build_columns(status.now),
        rows=sorted(rows, key=_SORT_KEYS[order]),
        document=lambda: _build_document(status, rows, measurements.machine_usage),
        header_lines=(
            *summary.header_lines,
            _format_machine_load_line(measurements.machine_usage, rows),
            *measurements.errors,
        ),
    )


def _build_rows(status: ClusterStatus, measurements: TopMeasurements) -> list[TopRow]:
    trees = {host.name: host.tree for host in status.hosts if host.tree is not None} or {"": status.tree}
    loads = {host: map_loads_to_members(tree.members, status.loads.get(host, ())) for host, tree in trees.items()}

    def build_row(member: MemberView, host: str, state: str, since: float, reason: str) -> TopRow:
        is_local = not status.hosts or host == status.own_host
        usage = measurements.usage_by_pid.get(member.pid) if is_local and member.pid is not None else None
        return TopRow(
            member=member,
            host=host,
            state=state,
            since=since,
            reason=reason,
            cpu_percent=None if usage is None else usage.cpu_percent,
            memory_bytes=None if usage is None else usage.memory_bytes,
            load=loads[host].get(member.member),
            has_failed_recently=has_failed_recently(member, status.now),
        )

    if status.hosts:
        members = list_members_of_all_hosts(status.hosts)
        return [build_row(one.member, one.host.name, one.state, one.since, one.reason) for one in members]
    return [build_row(one, "", one.state, one.since, one.ejection or one.reason) for one in sort_members(status.tree)]


def _build_problems_first_sort_key(row: TopRow) -> tuple[int, bool, float]:
    state = choose_summary_state(row.member) if row.state == row.member.state else row.state
    place = _STATES_WORST_FIRST.index(state) if state in _STATES_WORST_FIRST else 0
    return place, not row.has_failed_recently, -round((row.cpu_percent or 0.0) / _CPU_SORT_GRANULARITY_PERCENT)


_SORT_KEYS: Mapping[TopSortOrder, Callable[[TopRow], float | tuple[int, bool, float]]] = {
    TopSortOrder.WRONG: _build_problems_first_sort_key,
    TopSortOrder.CPU: lambda row: -(row.cpu_percent or 0.0),
    TopSortOrder.MEMORY: lambda row: -(row.memory_bytes or 0),
    TopSortOrder.LOAD: lambda row: -(row.load or 0.0),
    # The rows are in this order before they are sorted.
    TopSortOrder.NAME: lambda _row: 0,
}


def _build_columns(now: float) -> tuple[Column[TopRow], ...]:
    return (
        Column(title="MEMBER", text=lambda row: row.member.member),
        Column(
            title="HOST",
            text=lambda row: row.host or MISSING_VALUE_TEXT,
            row_has_content=lambda row: bool(row.host),
        ),
        build_member_state_column(lambda row: (row.member, row.state), now),
        build_state_duration_column(lambda row: (row.member, row.since), now, tier=TableDetailLevel.CONDENSED),
        Column(title="CPU%", text=lambda row: format_decimal(row.cpu_percent, digits=1)),
        Column(
            title="MEM",
            text=lambda row: _format_size(row.memory_bytes),
            format_tsv_cell=lambda row: format_optional_number(row.memory_bytes),
            min_detail_level=TableDetailLevel.SMALL,
        ),
        Column(title="LOAD", text=lambda row: format_decimal(row.load), min_detail_level=TableDetailLevel.CONDENSED),
        build_error_rate_column(lambda row: row.member.error_rate),
        Column(
            title="PID", text=lambda row: format_optional_number(row.member.pid), min_detail_level=TableDetailLevel.FULL
        ),
        Column(title="RESTARTS", text=lambda row: str(row.member.restarts), min_detail_level=TableDetailLevel.FULL),
        Column(
            title="WHY",
            text=lambda row: row.reason,
            has_flexible_width=True,
            get_must_show_text=lambda row: extract_cause(row.reason),
        ),
    )


def format_decimal(value: float | None, *, digits: int = 2) -> str:
    """Format a measurement, or return the placeholder if it is None."""
    return MISSING_VALUE_TEXT if value is None else f"{value:.{digits}f}"


def _format_size(count: int | None) -> str:
    """Return a number of bytes in three or four characters, like top(1): `9.5M`, `120M`."""
    if count is None:
        return MISSING_VALUE_TEXT
    for unit, least in _SIZE_UNITS:
        if count >= least:
            return f"{count / least:.{1 if count < _SHOW_DECIMAL_PLACE_BELOW * least else 0}f}{unit}"
    return str(count)


def _format_machine_load_line(machine: MachineLoadAndMemory, rows: list[TopRow]) -> str:
    memory = "" if machine.memory_percent is None else f", memory {machine.memory_percent:.0f}%"
    cpus = f"{machine.cpu_count} CPU{'s' if machine.cpu_count > 1 else ''}"
    cpu = [row.cpu_percent for row in rows if row.cpu_percent is not None]
    members_cpu = f"CPU {sum(cpu):.1f}%, " if cpu else ""
    members_memory = _format_size(sum(row.memory_bytes for row in rows if row.memory_bytes is not None))
    here = "this host" if any(row.host for row in rows) else "this machine"
    return f"{here}: load {machine.load_average:.2f} on {cpus}{memory}; members: {members_cpu}{members_memory}"


def _build_document(status: ClusterStatus, rows: list[TopRow], machine: MachineLoadAndMemory) -> TopCommandDocument:
    # The document of the status has the same members in the same order.
    document = build_cluster_document(status)
    members: list[TopMemberDocument] = [
        {
            **member,
            "cpu_percent": _round_to_one_decimal(row.cpu_percent),
            "memory_bytes": row.memory_bytes,
            "load": row.load,
        }
        for member, row in zip(document["members"], rows, strict=True)
    ]
    return {
        **document,
        "members": members,
        "machine": {
            "load_average": machine.load_average,
            "processors": machine.cpu_count,
            "memory_percent": machine.memory_percent,
        },
    }


def _round_to_one_decimal(value: float | None) -> float | None:
    return None if value is None else round(value, 1)
