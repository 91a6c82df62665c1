"""Converts a member's memory and CPU limits to the name and the files of its cgroup (v2).

The name of a group contains its limits. So a launcher can put them back in force without any state file, also for a
member that was started with an earlier configuration.
"""

from __future__ import annotations

import re
import zlib
from enum import StrEnum
from typing import Final

from quaestor_actors.core.spec import BYTES_PER_MEGABYTE
from quaestor_actors.util.data_classes import dataclass

LAUNCHER_CGROUP_NAME: Final = "quaestor-launcher"
"""For the launcher, its actors, and members without limits. The cgroups of the other members are its siblings.

The kernel gives controllers only to the children of a group that has no processes itself ("No Internal Process
Constraint" in its cgroup-v2 document).
"""

_CPU_PERIOD_US: Final = 100_000
"""The kernel's default. In each period a cgroup gets its quota of CPU time, and then waits."""
_MAX_LABEL_LENGTH: Final = 100
_NAME: Final = re.compile(r"member-.*-(?P<cluster>[0-9a-f]{8})-[0-9a-f]{8}-m(?P<memory>[0-9]+)-c(?P<quota>[0-9]+)")


class CgroupController(StrEnum):
    MEMORY = "memory"
    CPU = "cpu"

    @property
    def config_key(self) -> str:
        return "memoryLimitMegabytes" if self is CgroupController.MEMORY else "cpuLimit"


@dataclass(frozen=True, slots=True, kw_only=True)
class CgroupLimits:
    """For one member with all its children. 0 means no limit."""

    memory_bytes: int = 0
    cpu_quota_us: int = 0

    @classmethod
    def from_spec_values(cls, memory_bytes: int | None, cpus: float | None) -> CgroupLimits:
        return cls(memory_bytes=memory_bytes or 0, cpu_quota_us=round((cpus or 0) * _CPU_PERIOD_US))

    @property
    def controllers(self) -> tuple[CgroupController, ...]:
        values = {CgroupController.MEMORY: self.memory_bytes, CgroupController.CPU: self.cpu_quota_us}
        return tuple(controller for controller, value in values.items() if value)

    def build_control_files(self, controller: CgroupController) -> dict[str, str]:
        if controller is CgroupController.CPU:
            return {"cpu.max": f"{self.cpu_quota_us} {_CPU_PERIOD_US}"}
        return {
            "memory.max": str(self.memory_bytes),
            # By default the kernel kills only the largest process, and the member keeps running without it.
            "memory.oom.group": "1",
            # Swap does not count in memory.max. With it a member that leaks would crawl on, and fill the swap.
            "memory.swap.max": "0",
        }


def build_cgroup_name(limits: CgroupLimits, *, cluster: str, member: str, environment_tag: str) -> str:
    """Other clusters may have their groups in the same place, and a successor has its own. `member` is for people."""
    label = re.sub(r"[^A-Za-z0-9_]", "-", member)[-_MAX_LABEL_LENGTH:]
    digests = f"{_digest(cluster)}-{_digest(environment_tag)}"
    return f"member-{label}-{digests}-m{limits.memory_bytes}-c{limits.cpu_quota_us}"


def parse_cgroup_name(name: str, *, cluster: str) -> CgroupLimits | None:
    """Return None unless the group is of a member of this cluster."""
    found = _NAME.fullmatch(name)
    if found is None or found["cluster"] != _digest(cluster):
        return None
    return CgroupLimits(memory_bytes=int(found["memory"]), cpu_quota_us=int(found["quota"]))


def _digest(text: str) -> str:
    return f"{zlib.crc32(text.encode(errors='replace')):08x}"


def explain_oom_kill(limits: CgroupLimits, events: str) -> str | None:
    """`events` is the group's `memory.events`. `oom_kill` also counts kills by a full machine, and `oom` does not."""
    counts = dict(line.partition(" ")[::2] for line in events.splitlines())
    if "0" in {counts.get("oom", "0"), counts.get("oom_kill", "0")}:
        return None
    megabytes = limits.memory_bytes / BYTES_PER_MEGABYTE
    return f"killed for memory at {megabytes:.0f} MB: it has reached its {CgroupController.MEMORY.config_key}"
