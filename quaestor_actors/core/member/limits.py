"""The limits of a member's memory and CPUs, as the name and the files of its control group (cgroup v2).

The name of a group contains its limits. So a launcher can put them back in force without any state file, also for a
member that was started with an earlier configuration.
"""

from __future__ import annotations

import re
import zlib
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from quaestor_actors.core.spec import BYTES_PER_MEGABYTE

LAUNCHER_GROUP: Final = "quaestor-launcher"
"""The group of the launcher, its actors, and members without limits; the groups of other members are beside it.

The kernel gives controllers only to the children of a group that has no processes itself ("No Internal Process
Constraint" in its cgroup-v2 document).
"""

_CPU_PERIOD_US: Final = 100_000
"""The kernel's default period: in each, a group gets its quota of CPU time, and then waits."""
_MAX_LABEL_LENGTH: Final = 100
_GROUP_NAME_PATTERN: Final = re.compile(
    r"member-.*-(?P<cluster>[0-9a-f]{8})-[0-9a-f]{8}-m(?P<memory>[0-9]+)-c(?P<quota>[0-9]+)"
)


class CgroupController(StrEnum):
    """A part of the kernel that enforces one kind of limit."""

    MEMORY = "memory"
    CPU = "cpu"

    @property
    def config_key(self) -> str:
        """The configuration key of the agent setting that needs this controller."""
        return "memoryLimitMegabytes" if self is CgroupController.MEMORY else "cpuLimit"


@dataclass(frozen=True, slots=True, kw_only=True)
class CgroupLimits:
    """The limits of one member with all its children, in the kernel's units; 0: no limit."""

    memory_bytes: int = 0
    quota_us: int = 0

    @classmethod
    def from_spec_values(cls, memory_bytes: int | None, cpus: float | None) -> CgroupLimits:
        """Return the limits for the values of a specification."""
        return cls(memory_bytes=memory_bytes or 0, quota_us=round((cpus or 0) * _CPU_PERIOD_US))

    @property
    def controllers(self) -> tuple[CgroupController, ...]:
        """The controllers that these limits need."""
        values = {CgroupController.MEMORY: self.memory_bytes, CgroupController.CPU: self.quota_us}
        return tuple(controller for controller, value in values.items() if value)

    def build_control_files(self, controller: CgroupController) -> dict[str, str]:
        """Return the files of a group that enforce one of the limits, with their contents."""
        if controller is CgroupController.CPU:
            return {"cpu.max": f"{self.quota_us} {_CPU_PERIOD_US}"}
        return {
            "memory.max": str(self.memory_bytes),
            # By default the kernel kills only the largest process, and the member keeps running without it.
            "memory.oom.group": "1",
            # Swap does not count in memory.max. With it a member that leaks would crawl on, and fill the swap.
            "memory.swap.max": "0",
        }


def build_cgroup_name(limits: CgroupLimits, *, cluster: str, member: str, environment_tag: str) -> str:
    """Return the name of the group for one process of a member.

    Args:
        limits: the limits of the member.
        cluster: tells this cluster from others whose groups are in the same place.
        member: its name, for people who list the groups.
        environment_tag: tells this process from the member's others, such as its successor.
    """
    label = re.sub(r"[^A-Za-z0-9_]", "-", member)[-_MAX_LABEL_LENGTH:]
    digests = f"{_compute_digest(cluster)}-{_compute_digest(environment_tag)}"
    return f"member-{label}-{digests}-m{limits.memory_bytes}-c{limits.quota_us}"


def parse_cgroup_name(name: str, *, cluster: str) -> CgroupLimits | None:
    """Return the limits in the name of a group; None: it is not the group of a member of this cluster."""
    found = _GROUP_NAME_PATTERN.fullmatch(name)
    if found is None or found["cluster"] != _compute_digest(cluster):
        return None
    return CgroupLimits(memory_bytes=int(found["memory"]), quota_us=int(found["quota"]))


def _compute_digest(text: str) -> str:
    return f"{zlib.crc32(text.encode(errors='replace')):08x}"


def explain_oom_kill(limits: CgroupLimits, events: str) -> str | None:
    """Return the reason of a member's end if its own limit has killed it; else None.

    Args:
        limits: of its group.
        events: the group's `memory.events`. `oom_kill` also counts the kills by a full machine, and `oom` does not.
    """
    counts = dict(line.partition(" ")[::2] for line in events.splitlines())
    if "0" in {counts.get("oom", "0"), counts.get("oom_kill", "0")}:
        return None
    megabytes = limits.memory_bytes / BYTES_PER_MEGABYTE
    return f"killed for memory at {megabytes:.0f} MB: it has reached its {CgroupController.MEMORY.config_key}"
