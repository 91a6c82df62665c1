"""Pure functions that build the table of `quaestor top`: members with CPU usage, memory and load."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from typing import Annotated, TypedDict

from quaestor_actors.actors.messages.view import map_loads_to_members
from quaestor_actors.adapters.members.usage import Usage
from quaestor_actors.core.states import DisplayState, JobDisplayState, MemberState
from quaestor_actors.operations.views.fields import Amount, Count, Field, Percentage, build_document, rounded
from quaestor_actors.operations.views.folding import extract_cause
from quaestor_actors.operations.views.listing import Column, OutputListing, Tier, build_host_column
from quaestor_actors.operations.views.member_documents import HostMemberDocument
from quaestor_actors.operations.views.next_step import has_failed_recently
from quaestor_actors.operations.views.status import (
    ClusterStatus,
    MemberRow,
    build_age_column,
    build_cluster_document,
    build_errors_column,
    build_header,
    build_member_state_column,
    choose_summary_state,
    list_member_rows,
)
from quaestor_actors.operations.views.status_documents import ClusterFields
from quaestor_actors.operations.views.text import MISSING
from quaestor_actors.util.data_classes import dataclass

_STATES_WORST_FIRST = (
    *(MemberState.FAILED, DisplayState.UNKNOWN, MemberState.BACKING_OFF, MemberState.DEGRADED, DisplayState.EJECTED),
    *(MemberState.STARTING, MemberState.PENDING, MemberState.DRAINING, MemberState.STOPPING, MemberState.DRAINED),
    *(MemberState.STOPPED, JobDisplayState.PAUSED, MemberState.SERVING, JobDisplayState.RUNNING, JobDisplayState.IDLE),
    *(DisplayState.RESTING, DisplayState.DONE),
)
_SIZE_UNITS = (("G", 1 << 30), ("M", 1 << 20), ("K", 1 << 10))
_TENTHS_BELOW = 10
_CPU_STEP_PERCENT = 10.0
"""CPU usage is rounded to this for sorting, which keeps idle members from swapping places at each poll."""


class TopSortOrder(StrEnum):
    """The values are shown to the user."""

    WRONG = "what is wrong"
    """Members with a problem first, then busy members, then the rest by name."""
    CPU = "CPU"
    MEMORY = "memory"
    LOAD = "load"
    NAME = "name"


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineLoadAndMemory:
    load_average: float
    """The number of processes that run or wait for a CPU, averaged over the last minute."""
    cpu_count: int
    memory_percent: float | None
    """The share of memory in use, from 0 to 100; None if the kernel does not report it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TopMeasurements:
    usage_by_pid: Mapping[int, Usage]
    """Of the members on this host."""
    machine_usage: MachineLoadAndMemory
    errors: tuple[str, ...] = ()
    """Of measurements that have failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TopRow(MemberRow):
    cpu_percent: float | None
    memory_bytes: int | None
    load: float | None
    has_failed_recently: bool


class _UsageFields(TypedDict):
    cpu_percent: Annotated[Amount | None, rounded(1)]
    """Recent CPU time of the member and its child processes, in percent of one CPU; null: unknown, as for members on
    other hosts.
    """
    memory_bytes: Count | None
    """Resident memory of the member and its child processes; null: unknown, as for members on other hosts."""
    load: Amount | None
    """The load by which the balancer ranks the member, from 0 (idle) to 1 (full); null: clients do not get it, or there
    is no balancer.
    """


class TopMemberDocument(HostMemberDocument, _UsageFields):
    """A process of an agent."""


class MachineDocument(TypedDict):
    """The load and the memory of a machine."""

    load_average: Amount
    """The average number of processes in the last minute that ran or waited for a CPU."""
    processors: Annotated[int, Field("cpu_count", minimum=1)]
    memory_percent: Percentage | None
    """The used part of the machine's memory, in percent; null: unknown."""


class TopDocument(ClusterFields):
    """`quaestor top -o json`."""

    members: Sequence[TopMemberDocument]
    machine: MachineDocument
    """The machine on which the command was run."""


def build_top_listing(
    status: ClusterStatus, measurements: TopMeasurements, order: TopSortOrder = TopSortOrder.WRONG
) -> OutputListing[TopRow]:
    rows = _build_rows(status, measurements)
    return OutputListing(
        columns=_build_columns(status.now),
        rows=sorted(rows, key=_SORT_KEYS[order]),
        document=lambda: _build_document(status, rows, measurements.machine_usage),
        header_lines=(
            *build_header(status, rows),
            _describe_machine(measurements.machine_usage, rows),
            *measurements.errors,
        ),
    )


def _build_rows(status: ClusterStatus, measurements: TopMeasurements) -> list[TopRow]:
    trees = {host.name: host.tree for host in status.all_hosts if host.tree is not None}
    loads = {host: map_loads_to_members(tree.members, status.loads.get(host, ())) for host, tree in trees.items()}

    def add_usage(row: MemberRow) -> TopRow:
        member, is_local = row.member, row.host == status.own_host
        usage = measurements.usage_by_pid.get(member.pid) if is_local and member.pid is not None else None
        return TopRow(
            member=member,
            host=row.host,
            state=row.state,
            since=row.since,
            reason=row.reason if row.host else member.ejection or member.reason,
            cpu_percent=None if usage is None else usage.cpu_percent,
            memory_bytes=None if usage is None else usage.memory_bytes,
            load=loads[row.host].get(member.member),
            has_failed_recently=has_failed_recently(member, status.now),
        )

    return [add_usage(row) for row in list_member_rows(status)]


def _rank_by_problem(row: TopRow) -> tuple[int, bool, float]:
    state = choose_summary_state(row.member) if row.state == row.member.state else row.state
    place = _STATES_WORST_FIRST.index(state) if state in _STATES_WORST_FIRST else 0
    return place, not row.has_failed_recently, -round((row.cpu_percent or 0.0) / _CPU_STEP_PERCENT)


_SORT_KEYS: Mapping[TopSortOrder, Callable[[TopRow], float | tuple[int, bool, float]]] = {
    TopSortOrder.WRONG: _rank_by_problem,
    TopSortOrder.CPU: lambda row: -(row.cpu_percent or 0.0),
    TopSortOrder.MEMORY: lambda row: -(row.memory_bytes or 0),
    TopSortOrder.LOAD: lambda row: -(row.load or 0.0),
    # The rows are in this order before they are sorted.
    TopSortOrder.NAME: lambda _row: 0,
}


def _build_columns(now: float) -> tuple[Column[TopRow], ...]:
    return (
        Column(title="MEMBER", text=lambda row: row.member.member),
        build_host_column(lambda row: row.host),
        build_member_state_column(now),
        build_age_column(now, tier=Tier.CONDENSED),
        Column(title="CPU%", text=lambda row: format_decimal(row.cpu_percent, digits=1)),
        Column(
            title="MEM",
            text=lambda row: _format_size(row.memory_bytes),
            tsv=lambda row: row.memory_bytes,
            tier=Tier.SMALL,
        ),
        Column(title="LOAD", text=lambda row: format_decimal(row.load), tier=Tier.CONDENSED),
        build_errors_column(lambda row: row.member.error_rate),
        Column(title="PID", text=lambda row: row.member.pid, tier=Tier.FULL),
        Column(title="RESTARTS", text=lambda row: row.member.restarts, tier=Tier.FULL),
        Column(
            title="WHY", text=lambda row: row.reason, is_flexible=True, must_show=lambda row: extract_cause(row.reason)
        ),
    )


def format_decimal(value: float | None, *, digits: int = 2) -> str:
    return MISSING if value is None else f"{value:.{digits}f}"


def _format_size(count: int | None) -> str:
    """Return a number of bytes in three or four characters, like top(1): `9.5M`, `120M`."""
    if count is None:
        return MISSING
    for unit, least in _SIZE_UNITS:
        if count >= least:
            return f"{count / least:.{1 if count < _TENTHS_BELOW * least else 0}f}{unit}"
    return str(count)


def _describe_machine(machine: MachineLoadAndMemory, rows: list[TopRow]) -> str:
    memory = "" if machine.memory_percent is None else f", memory {machine.memory_percent:.0f}%"
    cpus = f"{machine.cpu_count} CPU{'s' if machine.cpu_count > 1 else ''}"
    cpu = [row.cpu_percent for row in rows if row.cpu_percent is not None]
    members_cpu = f"CPU {sum(cpu):.1f}%, " if cpu else ""
    members_memory = _format_size(sum(row.memory_bytes for row in rows if row.memory_bytes is not None))
    here = "this host" if any(row.host for row in rows) else "this machine"
    return f"{here}: load {machine.load_average:.2f} on {cpus}{memory}; members: {members_cpu}{members_memory}"


def _build_document(status: ClusterStatus, rows: list[TopRow], machine: MachineLoadAndMemory) -> TopDocument:
    document = build_cluster_document(status, rows)
    members: list[TopMemberDocument] = [
        {**member, **build_document(_UsageFields, row)} for member, row in zip(document["members"], rows, strict=True)
    ]
    return {**document, "members": members, "machine": build_document(MachineDocument, machine)}
