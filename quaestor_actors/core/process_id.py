"""Identifies a process unambiguously, even after its pid has been reused."""

from __future__ import annotations

from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessId:
    pid: int
    start_ticks: int
    """Start time in clock ticks since boot (field 22 of /proc/PID/stat, see proc(5))."""
