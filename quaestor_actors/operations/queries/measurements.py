"""What members take of the machine."""

from __future__ import annotations

import os

from quaestor_actors.adapters.machine.proc_stat import read
from quaestor_actors.adapters.members.session_usage import UsageMeter
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.top import MachineLoad, Measured


class Measurements:
    """Measures again and again; processor time is what was used since the last time."""

    def __init__(self) -> None:
        """Measure nothing yet."""
        self._meter = UsageMeter()

    def begin(self, shown: ClusterStatus) -> None:
        """Note the processor time of the members, for the next measurement."""
        self._meter.measure(_pids_here(shown))

    def measure(self, shown: ClusterStatus) -> Measured:
        """Measure the members of this host."""
        return Measured(usages=self._meter.measure(_pids_here(shown)), machine=_machine())


def _pids_here(shown: ClusterStatus) -> list[int]:
    return [member.pid for member in shown.tree.members if member.pid is not None]


def _machine() -> MachineLoad:
    return MachineLoad(
        load_average=os.getloadavg()[0], processors=os.cpu_count() or 1, memory_percent=_memory_percent()
    )


def _memory_percent() -> float | None:
    lines = (line.split() for line in read("/proc/meminfo").decode().splitlines())
    known = {words[0]: int(words[1]) for words in lines if len(words) > 1 and words[1].isdigit()}
    total, available = known.get("MemTotal:"), known.get("MemAvailable:")
    return 100 * (1 - available / total) if total and available is not None else None
