"""Writes and reads the tags by which a supervisor finds its members when its state file is lost."""

from __future__ import annotations

import contextlib
import os
import re
import resource
from collections.abc import Iterator
from pathlib import Path

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.core.member.process_tags import (
    TaggedProcess,
    compute_rlimit_tag,
    select_member_processes,
)
from quaestor_actors.core.process_id import ProcessId

MEMBER_TAG_VARIABLE = "QUAESTOR_MEMBER"
"""The name of the variable that holds a member's environment tag.

The tag names the agent's state file, the member, its incarnation and its port.
"""

_RLIMIT_USED_FOR_TAG = 10
"""The resource limit (RLIMIT_LOCKS) whose value is used as a tag that identifies a member.

It has had no effect since Linux 2.4.25 (getrlimit(2)), so no program changes it.
"""
NO_MEMBER_TAG = 0
"""The rlimit tag of a process that certainly belongs to no member."""
_NO_RLIMIT_TAG = -1
"""The rlimit tag of a process that has no such limit, or whose limits cannot be read."""
_RLIMIT_TAG_PATTERN = re.compile(rb"^Max file locks +([0-9]+) ", re.MULTILINE)


def set_rlimit_tag_for_child(tag: str, main_pid: int | None = None) -> contextlib.AbstractContextManager[None]:
    """Set a member's rlimit tag on this process during the block, so that the member inherits it.

    Tagging the member after its start could be too late: it may start children at once, and this process may be killed
    before it learns the member's pid. The tag depends on that pid, so it is computed for the next free pid, which the
    member most likely gets. A process that belongs to a running member gets that member's `main_pid` instead.
    """
    # The last field is the latest pid, see proc_loadavg(5).
    expected = main_pid or int(proc_stat.read_small_file("/proc/loadavg").split()[-1]) + 1
    return pass_on_rlimit_tag(compute_rlimit_tag(expected, tag))


@contextlib.contextmanager
def pass_on_rlimit_tag(rlimit_tag: int) -> Iterator[None]:
    """Let the processes that are started during the block inherit an rlimit tag."""
    own = resource.getrlimit(_RLIMIT_USED_FOR_TAG)
    # A hard limit may forbid it. Then the oldest process with the environment tag counts as the member.
    with contextlib.suppress(ValueError):
        resource.setrlimit(_RLIMIT_USED_FOR_TAG, (rlimit_tag, own[1]))
    try:
        yield
    finally:
        resource.setrlimit(_RLIMIT_USED_FOR_TAG, own)


def set_rlimit_tag(pid: int, tag: str) -> None:
    """Tag a newly started member through an unused rlimit, with a value derived from its actual pid."""
    # It may have ended, or run as another user. Then its environment tag cannot be read either.
    with contextlib.suppress(PermissionError, ProcessLookupError, ValueError):
        _, highest = resource.prlimit(pid, _RLIMIT_USED_FOR_TAG)
        resource.prlimit(pid, _RLIMIT_USED_FOR_TAG, (compute_rlimit_tag(pid, tag), highest))


def find_tagged_members(prefix: str) -> dict[ProcessId, str]:
    """Return the live members whose environment tag begins with a prefix, each with the tag's rest.

    Processes that members have started are left out, even if they lead a session of their own or have outlived their
    member.
    """
    leaders = (read_session_leader(pid, tag) for pid, tag in _iter_tagged_pids(prefix))
    found = select_member_processes(each for each in leaders if each is not None)
    return {each.process: each.environment_tag.removeprefix(prefix) for each in found}


def find_tagged_processes(prefix: str) -> dict[ProcessId, str]:
    """Return the live processes whose environment tag begins with a prefix, each with the tag's rest.

    Processes that members have started are among them.
    """
    found = {}
    for pid, tag in _iter_tagged_pids(prefix):
        if (ticks := proc_stat.read_start_ticks(pid)) is not None:
            found[ProcessId(pid=pid, start_ticks=ticks)] = tag.removeprefix(prefix)
    return found


def is_tagged_session_leader(process: ProcessId, prefix: str) -> bool:
    """Return whether a process is a session leader whose environment tag begins with the prefix.

    Such a process is either a member, or was started by a member and has inherited its tag.
    """
    try:
        return read_environment_tag(process.pid, prefix) is not None and os.getsid(process.pid) == process.pid
    except ProcessLookupError:
        return False


def _iter_tagged_pids(prefix: str) -> Iterator[tuple[int, str]]:
    for pid in proc_stat.list_pids():
        if (tag := read_environment_tag(pid, prefix)) is not None:
            yield pid, tag


def read_environment_tag(pid: int, prefix: str) -> str | None:
    """Return the tag in a process's initial environment if it begins with the prefix.

    This must be fast: hundreds of supervisors check every process of the machine when they start.
    """
    try:
        variables = b"\0" + proc_stat.read_whole_file(f"/proc/{pid}/environ")
    except (FileNotFoundError, PermissionError, ProcessLookupError):
        return None
    _, found, rest = variables.partition(os.fsencode(f"\0{MEMBER_TAG_VARIABLE}={prefix}"))
    return prefix + os.fsdecode(rest.partition(b"\0")[0]) if found else None


def read_session_leader(pid: int, tag: str) -> TaggedProcess | None:
    """Return the tags and the command line of a process, or None unless it is a live session leader.

    A session leader is a member, or a process that a member has started.
    """
    try:
        if os.getsid(pid) != pid or (ticks := proc_stat.read_start_ticks(pid)) is None:
            return None
        command = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    except (FileNotFoundError, PermissionError, ProcessLookupError):
        return None
    return TaggedProcess(
        process=ProcessId(pid=pid, start_ticks=ticks),
        environment_tag=tag,
        rlimit_tag=read_rlimit_tag(pid),
        command=tuple(command),
    )


def read_rlimit_tag(pid: int) -> int:
    """Return the value of a process's limit that serves as a tag, or -1."""
    try:
        limit = resource.prlimit(pid, _RLIMIT_USED_FOR_TAG)[0]
    except ProcessLookupError:
        return _NO_RLIMIT_TAG
    except PermissionError:
        # It has another group, as ssh-agent does, or this is root in a container.
        return _read_rlimit_tag_from_file(pid)
    return _NO_RLIMIT_TAG if limit == resource.RLIM_INFINITY else limit


def _read_rlimit_tag_from_file(pid: int) -> int:
    """Return the rlimit tag of a process that this user may end. Those of other processes do not matter."""
    try:
        os.kill(pid, 0)
        found = _RLIMIT_TAG_PATTERN.search(proc_stat.read_whole_file(f"/proc/{pid}/limits"))
    except (FileNotFoundError, PermissionError, ProcessLookupError):
        return _NO_RLIMIT_TAG
    return int(found[1]) if found else _NO_RLIMIT_TAG
