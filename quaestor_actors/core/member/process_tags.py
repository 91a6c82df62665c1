"""Distinguishes the main process of a member from the processes that it has started.

Each member has an environment tag, but everything that it starts inherits that tag: Jupyter's kernels, Airflow's tasks,
programs under `setsid`. Such a process may have a session of its own, and may outlive the member. So each member also
has an rlimit tag, a number that encodes the pid of its main process. Children inherit that number too, but it does not
match their own pids.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterable
from dataclasses import dataclass

from quaestor_actors.core.process_id import ProcessId

_PID_BITS = 22
"""The number of bits that any pid fits in; see proc_sys_kernel(5), pid_max."""


def compute_rlimit_tag(pid: int, environment_tag: str) -> int:
    """Return the number that identifies a member's main process, from its pid and its environment tag.

    This number is the member's rlimit tag.
    """
    return zlib.crc32(environment_tag.encode(errors="replace")) << _PID_BITS | pid


def is_pid_encoded_in_rlimit_tag(rlimit_tag: int, pid: int) -> bool:
    """Return whether an rlimit tag, which identifies a member's main process, encodes this pid."""
    return rlimit_tag & ((1 << _PID_BITS) - 1) == pid


def matches_environment_tag(rlimit_tag: int, environment_tag: str) -> bool:
    """Return whether a process's rlimit tag was computed from a given environment tag.

    That holds for the member with this environment tag, and for processes that have inherited its rlimit tag.
    """
    return rlimit_tag >> _PID_BITS == compute_rlimit_tag(0, environment_tag) >> _PID_BITS


@dataclass(frozen=True, slots=True, kw_only=True)
class TaggedProcess:
    """A live session leader whose environment marks it as a member, or as a descendant of one."""

    process: ProcessId
    environment_tag: str
    """The text in the process's environment that identifies its member.

    It ends with the member's name, incarnation and port.
    """
    rlimit_tag: int
    """The number in the process's resource limits that identifies its member's main process.

    It may be any number if the process has no such tag, as when an older version has started the member.
    """
    command: tuple[bytes, ...]

    @property
    def is_members_main_process(self) -> bool:
        """Whether this is a member's main process, and not a descendant that has inherited its tags."""
        return self.rlimit_tag == compute_rlimit_tag(self.process.pid, self.environment_tag)

    @property
    def has_rlimit_tag(self) -> bool:
        """Whether the process's rlimit tag, its own or an inherited one, matches its environment tag."""
        return matches_environment_tag(self.rlimit_tag, self.environment_tag)


def select_member_processes(processes: Iterable[TaggedProcess]) -> list[TaggedProcess]:
    """Return the processes that a supervisor has started (not their children), the oldest first.

    They are recognised by their rlimit tags. If none of the processes with the same environment tag has an rlimit tag,
    the oldest of them counts as the member. The exception is when a later incarnation of that member runs a different
    command: then the oldest process is only a child that an ended incarnation has left behind.
    """
    by_age = sorted(processes, key=lambda each: (each.process.start_ticks, each.process.pid))
    rlimit_tagged = {each.environment_tag for each in by_age if each.has_rlimit_tag}
    oldest: dict[str, TaggedProcess] = {}
    for each in by_age:
        oldest.setdefault(each.environment_tag, each)
    started = [
        each
        for each in by_age
        if each.is_members_main_process
        or (each.environment_tag not in rlimit_tagged and oldest[each.environment_tag] is each)
    ]
    latest = {_strip_incarnation_and_port_from_tag(each): each for each in started}
    return [
        each
        for each in started
        if each.is_members_main_process
        or _normalize_command(each) == _normalize_command(latest[_strip_incarnation_and_port_from_tag(each)])
    ]


def parse_agent_and_member(environment_tag: str) -> tuple[str, str]:
    """Return the agent name and the member name in a process's environment tag.

    Both are "" if the tag does not have the form that a supervisor writes. The names may contain spaces.
    """
    # The agent's state file, the member, its incarnation and its port.
    parts = re.fullmatch(r"([^/]+)\.json (\1/[0-9]+) [0-9]+ [0-9]+", environment_tag, re.DOTALL)
    return (parts[1], parts[2]) if parts else ("", "")


def _strip_incarnation_and_port_from_tag(each: TaggedProcess) -> str:
    return each.environment_tag.rsplit(" ", 2)[0]


def _normalize_command(each: TaggedProcess) -> list[bytes]:
    """Return a process's command line with its port replaced by `{Port}`.

    The port may change with each start.
    """
    port = each.environment_tag.rpartition(" ")[2].encode()
    return [argument.replace(port, b"{Port}") for argument in each.command]
