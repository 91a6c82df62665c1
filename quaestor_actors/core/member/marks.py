"""Tells the processes of members from the processes that members have started.

Each member has a mark in its environment. Everything that it starts inherits the mark: Jupyter's kernels, Airflow's
tasks, programs under `setsid`. Such a process may have a session of its own, and may outlive the member. So each member
also has a brand, a number that names the member's own process. Its children inherit the brand, too, but in them it
names another process.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterable
from dataclasses import dataclass

from quaestor_actors.core.process_id import ProcessId

_PID_BITS = 22
"""No kernel gives greater pids; see proc_sys_kernel(5), pid_max."""


def brand_of(pid: int, mark: str) -> int:
    """Return the brand of a member's process."""
    return zlib.crc32(mark.encode(errors="replace")) << _PID_BITS | pid


def is_branded(brand: int, pid: int) -> bool:
    """Return whether a brand names this process."""
    return brand & ((1 << _PID_BITS) - 1) == pid


def belongs_to(brand: int, mark: str) -> bool:
    """Return whether a brand is that of the process with this mark, or was inherited from it."""
    return brand >> _PID_BITS == brand_of(0, mark) >> _PID_BITS


@dataclass(frozen=True, slots=True, kw_only=True)
class Marked:
    """A live process that leads a session and has a member's mark."""

    process: ProcessId
    mark: str
    """It ends with the member's name, incarnation and port."""
    brand: int
    """Any number if the process has no brand: an older version may have started the member."""
    command: tuple[bytes, ...]

    @property
    def is_member(self) -> bool:
        """Whether the brand names this process."""
        return self.brand == brand_of(self.process.pid, self.mark)

    @property
    def is_branded(self) -> bool:
        """Whether it has a brand that belongs to its mark, its own or an inherited one."""
        return belongs_to(self.brand, self.mark)


def by_supervisors(marked: Iterable[Marked]) -> list[Marked]:
    """Return the processes that a supervisor has started, the oldest first.

    If no process with a mark is branded, the oldest one counts as the member. There is one exception: a later process
    of that member runs another program. Then the member has ended, and this process is one that it left behind.
    """
    by_age = sorted(marked, key=lambda each: (each.process.start_ticks, each.process.pid))
    branded = {each.mark for each in by_age if each.is_branded}
    oldest: dict[str, Marked] = {}
    for each in by_age:
        oldest.setdefault(each.mark, each)
    started = [each for each in by_age if each.is_member or (each.mark not in branded and oldest[each.mark] is each)]
    latest = {_member(each): each for each in started}
    return [each for each in started if each.is_member or _program(each) == _program(latest[_member(each)])]


def agent_and_member(mark: str) -> tuple[str, str]:
    """Return the two names in a mark, which may contain spaces; empty names if the mark is not one of ours."""
    # The agent's notes, the member, its incarnation and its port.
    parts = re.fullmatch(r"([^/]+)\.json (\1/[0-9]+) [0-9]+ [0-9]+", mark, re.DOTALL)
    return (parts[1], parts[2]) if parts else ("", "")


def _member(each: Marked) -> str:
    return each.mark.rsplit(" ", 2)[0]


def _program(each: Marked) -> list[bytes]:
    """Return the command without the port, which may change with each start."""
    port = each.mark.rpartition(" ")[2].encode()
    return [argument.replace(port, b"{Port}") for argument in each.command]
