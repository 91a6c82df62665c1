"""Measures the resource usage of members, for `quaestor top`."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence

from quaestor_actors.adapters.machine.proc_stat import read_small_file
from quaestor_actors.adapters.members.usage import UsageMeter
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.loads import add_member_loads
from quaestor_actors.operations.queries.selection import narrow_status
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.top import MachineLoadAndMemory, TopMeasurements, TopRow, build_top_listing

SAMPLE_PERIOD_S = 0.5


def fetch_top_listing(cluster: RunningCluster, selectors: Sequence[str]) -> OutputListing[TopRow]:
    status, sampler = narrow_status(cluster.fetch_status(), selectors), UsageSampler()
    sampler.record_baseline(status)
    ends_at = time.monotonic() + SAMPLE_PERIOD_S
    with_loads = add_member_loads(cluster, status)
    time.sleep(max(0.0, ends_at - time.monotonic()))
    return build_top_listing(with_loads, sampler.measure(status))


class UsageSampler:
    """Samples the resource usage of members, with the CPU time used since the previous sample."""

    def __init__(self) -> None:
        self._meter = UsageMeter()

    def record_baseline(self, status: ClusterStatus) -> None:
        self._meter.measure(_list_local_pids(status))

    def measure(self, status: ClusterStatus) -> TopMeasurements:
        usage = self._meter.measure(_list_local_pids(status))
        return TopMeasurements(usage_by_pid=usage, machine_usage=_measure_machine())


def _list_local_pids(status: ClusterStatus) -> list[int]:
    return [member.pid for member in status.tree.members if member.pid is not None]


def _measure_machine() -> MachineLoadAndMemory:
    return MachineLoadAndMemory(
        load_average=os.getloadavg()[0], cpu_count=os.cpu_count() or 1, memory_percent=_read_memory_percent()
    )


def _read_memory_percent() -> float | None:
    lines = (line.split() for line in read_small_file("/proc/meminfo").decode().splitlines())
    known = {words[0]: int(words[1]) for words in lines if len(words) > 1 and words[1].isdigit()}
    total, available = known.get("MemTotal:"), known.get("MemAvailable:")
    return 100 * (1 - available / total) if total and available is not None else None
