"""The members with their processor time, memory and load, those with a problem first: pure functions."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Any

from quaestor_actors.actors.messages.view import MemberView, loads_of_members
from quaestor_actors.adapters.members.session_usage import Usage
from quaestor_actors.operations.views.folding import cause
from quaestor_actors.operations.views.listing import Column, ShownList, Tier, document_of
from quaestor_actors.operations.views.status import (
    ClusterStatus,
    counted_state,
    errors_column,
    has_failed_lately,
    member_since_column,
    member_state_column,
    members_in_order,
    members_of_hosts,
    status_listing,
)
from quaestor_actors.operations.views.text import NOTHING, number

_WORST_FIRST = (
    *("failed", "unknown", "backing_off", "degraded", "ejected", "starting", "pending", "draining", "stopping"),
    *("drained", "stopped", "paused", "serving", "running", "idle", "done"),
)
_UNITS = (("G", 1 << 30), ("M", 1 << 20), ("K", 1 << 10))
_FEW = 10
"""Sizes below this many of a unit have a decimal."""
_CPU_STEP = 10.0
"""Smaller differences in CPU% change at each look, and would make the idle members swap their places."""


class SortBy(StrEnum):
    """The order of the members; the values are shown to the user."""

    WRONG = "what is wrong"
    """Members with a problem first, then busy ones, then the others by name."""
    CPU = "CPU"
    MEMORY = "memory"
    LOAD = "load"
    NAME = "name"


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineLoad:
    """The load of this machine."""

    load_average: float
    """Of the last minute: how many processes run or wait for a processor."""
    processors: int
    memory_percent: float | None
    """Used share, 0..100; None: the kernel does not report it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Measured:
    """Measurements beside the status."""

    usages: Mapping[int, Usage]
    """Of the members on this host, by pid."""
    machine: MachineLoad
    trouble: tuple[str, ...] = ()
    """Failed measurements, for people."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TopRow:
    """One member with its measurements."""

    member: MemberView
    host: str
    """Empty if the cluster has a single host."""
    state: str
    since: float
    reason: str
    cpu_percent: float | None
    memory_bytes: int | None
    load: float | None
    has_failed_lately: bool


def top_listing(status: ClusterStatus, measured: Measured, order: SortBy = SortBy.WRONG) -> ShownList[TopRow]:
    """Return the summary of the status, the load of this machine, and the members in an order."""
    summary = status_listing(status)
    rows = _rows(status, measured)
    return ShownList(
        columns=_columns(status.now),
        rows=sorted(rows, key=_KEYS[order]),
        document=lambda: _document(document_of(summary), rows, measured),
        head=(*summary.head, _machine_line(measured.machine, rows), *measured.trouble),
    )


def _rows(status: ClusterStatus, measured: Measured) -> list[TopRow]:
    trees = {host.name: host.tree for host in status.hosts if host.tree is not None} or {"": status.tree}
    loads = {host: loads_of_members(tree.members, status.loads.get(host, ())) for host, tree in trees.items()}
    if status.hosts:
        return [
            TopRow(
                member=one.member,
                host=one.host.name,
                state=one.state,
                since=one.since,
                reason=one.reason,
                **_usage(one.member, measured.usages if one.host.name == status.own_host else {}),
                load=loads[one.host.name].get(one.member.member),
                has_failed_lately=has_failed_lately(one.member, status.now),
            )
            for one in members_of_hosts(status.hosts)
        ]
    return [
        TopRow(
            member=member,
            host="",
            state=member.state,
            since=member.since,
            reason=member.ejection or member.reason,
            **_usage(member, measured.usages),
            load=loads[""].get(member.member),
            has_failed_lately=has_failed_lately(member, status.now),
        )
        for member in members_in_order(status.tree)
    ]


def _usage(member: MemberView, usages: Mapping[int, Usage]) -> dict[str, Any]:
    usage = None if member.pid is None else usages.get(member.pid)
    return {
        "cpu_percent": None if usage is None else usage.cpu_percent,
        "memory_bytes": None if usage is None else usage.memory_bytes,
    }


def _worst_first(row: TopRow) -> tuple[int, bool, float]:
    state = counted_state(row.member) if row.state == row.member.state else row.state
    place = _WORST_FIRST.index(state) if state in _WORST_FIRST else 0
    return place, not row.has_failed_lately, -round((row.cpu_percent or 0.0) / _CPU_STEP)


_KEYS: Mapping[SortBy, Callable[[TopRow], Any]] = {
    SortBy.WRONG: _worst_first,
    SortBy.CPU: lambda row: -(row.cpu_percent or 0.0),
    SortBy.MEMORY: lambda row: -(row.memory_bytes or 0),
    SortBy.LOAD: lambda row: -(row.load or 0.0),
    # The rows are in this order before they are sorted.
    SortBy.NAME: lambda _row: 0,
}


def _columns(now: float) -> tuple[Column[TopRow], ...]:
    return (
        Column(title="MEMBER", text=lambda row: row.member.member),
        Column(title="HOST", text=lambda row: row.host or NOTHING, is_telling=lambda row: bool(row.host)),
        member_state_column(lambda row: (row.member, row.state), now),
        member_since_column(lambda row: (row.member, row.since), now, tier=Tier.CONDENSED),
        Column(title="CPU%", text=lambda row: decimal(row.cpu_percent, digits=1)),
        Column(
            title="MEM",
            text=lambda row: _size(row.memory_bytes),
            exact=lambda row: number(row.memory_bytes),
            tier=Tier.SMALL,
        ),
        Column(title="LOAD", text=lambda row: decimal(row.load), tier=Tier.CONDENSED),
        errors_column(lambda row: row.member.error_rate),
        Column(title="PID", text=lambda row: number(row.member.pid), tier=Tier.FULL),
        Column(title="RESTARTS", text=lambda row: str(row.member.restarts), tier=Tier.FULL),
        Column(title="WHY", text=lambda row: row.reason, takes_rest=True, beginning=lambda row: cause(row.reason)),
    )


def decimal(value: float | None, *, digits: int = 2) -> str:
    """Return a measurement that may be missing."""
    return NOTHING if value is None else f"{value:.{digits}f}"


def _size(count: int | None) -> str:
    """Return a number of bytes in three or four letters, like top(1): `9.5M`, `120M`."""
    if count is None:
        return NOTHING
    for unit, least in _UNITS:
        if count >= least:
            return f"{count / least:.{1 if count < _FEW * least else 0}f}{unit}"
    return str(count)


def _machine_line(machine: MachineLoad, rows: list[TopRow]) -> str:
    memory = "" if machine.memory_percent is None else f", memory {machine.memory_percent:.0f}%"
    processors = f"{machine.processors} CPU{'s' if machine.processors > 1 else ''}"
    cpu = [row.cpu_percent for row in rows if row.cpu_percent is not None]
    members_cpu = f"CPU {sum(cpu):.1f}%, " if cpu else ""
    members_memory = _size(sum(row.memory_bytes for row in rows if row.memory_bytes is not None))
    here = "this host" if any(row.host for row in rows) else "this machine"
    return f"{here}: load {machine.load_average:.2f} on {processors}{memory}; members: {members_cpu}{members_memory}"


def _document(status: Mapping[str, Any], rows: list[TopRow], measured: Measured) -> dict[str, Any]:
    # The document of the status has the same members in the same order.
    members = [
        {**member, "cpu_percent": _rounded(row.cpu_percent), "memory_bytes": row.memory_bytes, "load": row.load}
        for member, row in zip(status["members"], rows, strict=True)
    ]
    return {**status, "members": members, "machine": asdict(measured.machine)}


def _rounded(value: float | None) -> float | None:
    return None if value is None else round(value, 1)
