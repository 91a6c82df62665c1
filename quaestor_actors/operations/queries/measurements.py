"""Measures the resource usage of members."""

from __future__ import annotations

import os

from quaestor_actors.adapters.machine.proc_stat import read_small_file
from quaestor_actors.adapters.members.usage import UsageMeter
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.top import MachineLoadAndMemory, TopMeasurements


class UsageSampler:
    """Samples the resource usage of members, with the CPU time used since the previous sample."""

    def __init__(self) -> None:
        """Create a sampler that has no baseline measurement yet."""
        self._cpu_and_memory_meter = UsageMeter()

    def record_baseline(self, status: ClusterStatus) -> None:
        """Record the CPU time of the members, for the next measurement."""
        self._cpu_and_memory_meter.measure(_list_local_pids(status))

    def measure(self, status: ClusterStatus) -> TopMeasurements:
        """Measure the resource usage of this host's members, and the machine's load."""
        return TopMeasurements(
            usage_by_pid=self._cpu_and_memory_meter.measure(_list_local_pids(status)),
            machine_usage=_measure_machine_load(),
        )


def _list_local_pids(status: ClusterStatus) -> list[int]:
    return [member.pid for member in status.tree.members if member.pid is not None]


def _measure_machine_load() -> MachineLoadAndMemory:
    return MachineLoadAndMemory(
        load_average=os.getloadavg()[0], cpu_count=os.cpu_count() or 1, memory_percent=_read_memory_percent()
    )


def _read_memory_percent() -> float | None:
    lines = (line.split() for line in read_small_file("/proc/meminfo").decode().splitlines())
    known = {words[0]: int(words[1]) for words in lines if len(words) > 1 and words[1].isdigit()}
    total, available = known.get("MemTotal:"), known.get("MemAvailable:")
    return 100 * (1 - available / total) if total and available is not None else None
