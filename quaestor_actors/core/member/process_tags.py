"""Distinguishes the main process of a member from the processes that it has started.

Each member has an environment tag, but everything that it starts inherits that tag: Jupyter's kernels, Airflow's tasks,
programs under `setsid`. Such a process may have a session of its own, and may outlive the member. So each member also
has an rlimit tag, a number that encodes the pid of its main process. Children inherit that number too, but it does not
match their own pids. It also names the member, so it finds children that have cleared or overwritten their environment.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterable

from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.data_classes import dataclass

_PID_BITS = 22
"""See pid_max in proc_sys_kernel(5)."""
_INCARNATION_BITS = 8
_MEMBER_SHIFT = _PID_BITS + _INCARNATION_BITS
_LAYOUT_BIT = 1 << 32
"""The bit above a member's checksum. It is not set in the tags of 0.2.0, which have a checksum of the whole tag."""
_AGENT_AND_MEMBER = re.compile(r"([^/]+)\.json (\1/[0-9]+) [0-9]+ [0-9]+", re.DOTALL)
"""An environment tag has the agent's state file, the member, its incarnation and its port."""
_INCARNATION_AND_PORT = re.compile(r" ([0-9]{1,18}) [0-9]+\Z")


def compute_rlimit_tag(pid: int, environment_tag: str) -> int:
    member_tag, incarnation = _split(environment_tag)
    return hash_member(member_tag) << _MEMBER_SHIFT | shorten_incarnation(incarnation) << _PID_BITS | pid


def shorten_incarnation(incarnation: int) -> int:
    """Return the bits of an incarnation for which an rlimit tag has room."""
    return incarnation % (1 << _INCARNATION_BITS)


def _split(environment_tag: str) -> tuple[str, int]:
    """Return the part of a tag that all processes of its member share, and the incarnation."""
    found = _INCARNATION_AND_PORT.search(environment_tag)
    return (environment_tag[: found.start()], int(found[1])) if found else (environment_tag, 0)


def _checksum(text: str) -> int:
    return zlib.crc32(text.encode(errors="replace"))


def hash_member(member_tag: str) -> int:
    """Return the part of an rlimit tag that names the member, from an environment tag without incarnation and port."""
    return _LAYOUT_BIT | _checksum(member_tag)


def is_rlimit_tag(limit: int) -> bool:
    """Return whether the value of the resource limit is a tag that names a member. Those of 0.2.0 do not."""
    return limit >> _MEMBER_SHIFT >= _LAYOUT_BIT


def strip_pid(rlimit_tag: int) -> int:
    """Return what one incarnation's tags share. A child of the first moments may inherit a wrong guess of the pid."""
    return rlimit_tag >> _PID_BITS


def encodes_pid(rlimit_tag: int, pid: int) -> bool:
    return rlimit_tag & ((1 << _PID_BITS) - 1) == pid


def matches_environment_tag(rlimit_tag: int, environment_tag: str) -> bool:
    """It does for the main process, and for all that have inherited its rlimit tag."""
    return strip_pid(rlimit_tag) in {strip_pid(compute_rlimit_tag(0, environment_tag)), _checksum(environment_tag)}


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberProcess:
    """A live process of a member: its main process, or one that this has started."""

    process: ProcessId
    rlimit_tag: int
    name: str
    parent: int
    group: int
    session: int
    input_pipe: int = 0
    """The inode of the pipe that is its standard input, or 0."""
    output_pipe: int = 0

    def belongs_to(self, member_tag: str, incarnation: int | None = None) -> bool:
        """`member_tag` is an environment tag without the incarnation and the port. None means any incarnation."""
        is_same = incarnation is None or self.incarnation == shorten_incarnation(incarnation)
        return is_same and self.rlimit_tag >> _MEMBER_SHIFT == hash_member(member_tag)

    @property
    def incarnation(self) -> int:
        """The incarnation, as `shorten_incarnation` returns it."""
        return shorten_incarnation(strip_pid(self.rlimit_tag))


def group_by_member(processes: Iterable[MemberProcess]) -> dict[int, list[MemberProcess]]:
    found: dict[int, list[MemberProcess]] = {}
    for each in processes:
        found.setdefault(each.rlimit_tag >> _MEMBER_SHIFT, []).append(each)
    return found


@dataclass(frozen=True, slots=True, kw_only=True)
class TaggedProcess:
    """A live session leader whose environment marks it as a member, or as a descendant of one."""

    process: ProcessId
    environment_tag: str
    rlimit_tag: int
    """Any number if the process has no such tag, as when an older version has started the member."""
    command: tuple[bytes, ...]

    @property
    def is_main(self) -> bool:
        return self.has_rlimit_tag and encodes_pid(self.rlimit_tag, self.process.pid)

    @property
    def has_rlimit_tag(self) -> bool:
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
    guessed = {each for tag, each in oldest.items() if tag not in rlimit_tagged}
    started = [(_split(each.environment_tag)[0], each) for each in by_age if each.is_main or each in guessed]
    latest = dict(started)
    return [each for member, each in started if each.is_main or _without_port(each) == _without_port(latest[member])]


def parse_agent_and_member(environment_tag: str) -> tuple[str, str]:
    """Both are empty if no supervisor has written the tag. They may contain spaces."""
    parts = _AGENT_AND_MEMBER.fullmatch(environment_tag)
    return (parts[1], parts[2]) if parts else ("", "")


def _without_port(each: TaggedProcess) -> list[bytes]:
    """Return a command line without what may change with each start."""
    port = each.environment_tag.rpartition(" ")[2].encode()
    return [argument.replace(port, b"{Port}") for argument in each.command]
