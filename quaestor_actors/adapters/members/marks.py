"""Writes and reads the marks of members, by which a supervisor finds them when its state file is lost."""

from __future__ import annotations

import contextlib
import os
import resource
from collections.abc import Iterator
from pathlib import Path

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.core.member.marks import Marked, belongs_to, brand_of, by_supervisors, is_branded
from quaestor_actors.core.process_id import ProcessId

MEMBER_VARIABLE = "QUAESTOR_MEMBER"
"""The variable in a member's environment that holds its mark: the agent's state file, the member, its incarnation and
its port."""

_BRAND = 10
"""RLIMIT_LOCKS, which has had no effect since Linux 2.4.25 (getrlimit(2)), so no program changes it."""
_UNKNOWN = -1


@contextlib.contextmanager
def branded_children(mark: str) -> Iterator[None]:
    """Give the member that this process starts meanwhile its brand from the first moment.

    The member may start children at once, and this process may be killed before it knows the member's pid. So the brand
    names the next free pid, which is most likely the member's.
    """
    own = resource.getrlimit(_BRAND)
    # The last field is the latest pid, see proc_loadavg(5).
    expected = int(proc_stat.read("/proc/loadavg").split()[-1]) + 1
    # A hard limit may forbid it. Then the oldest process with the mark counts as the member.
    with contextlib.suppress(ValueError):
        resource.setrlimit(_BRAND, (brand_of(expected, mark), own[1]))
    try:
        yield
    finally:
        resource.setrlimit(_BRAND, own)


def brand(pid: int, mark: str) -> None:
    """Brand a member that was just started, now that its pid is certain."""
    # It may have ended, or run as another user. Then its mark cannot be read either.
    with contextlib.suppress(PermissionError, ProcessLookupError, ValueError):
        _, highest = resource.prlimit(pid, _BRAND)
        resource.prlimit(pid, _BRAND, (brand_of(pid, mark), highest))


def find_tagged(prefix: str) -> dict[ProcessId, str]:
    """Return every live member whose mark begins with the prefix, with the rest of its mark.

    Processes that members have started are left out, even if they lead a session of their own or have outlived their
    member.
    """
    leaders = (leader(pid, mark) for pid, mark in _bearers(prefix))
    found = by_supervisors(each for each in leaders if each is not None)
    return {each.process: each.mark.removeprefix(prefix) for each in found}


def find_marked(prefix: str) -> dict[ProcessId, str]:
    """Return every live process whose mark begins with the prefix, with the rest of its mark.

    Processes that members have started are among them.
    """
    found = {}
    for pid, mark in _bearers(prefix):
        if (ticks := proc_stat.start_ticks(pid)) is not None:
            found[ProcessId(pid=pid, start_ticks=ticks)] = mark.removeprefix(prefix)
    return found


def find_remains(prefix: str) -> dict[ProcessId, str]:
    """Return every live process with such a mark whose member has ended, or that has left its member's session.

    For most processes the brand is enough, and reading it is a hundred times as fast as reading an environment.
    If the prefix is a whole mark, the brand also shows processes that have overwritten their environment with a title.
    """
    found = {}
    for pid in proc_stat.pids():
        if not _may_remain(pid, brand := _brand(pid)):
            continue
        mark = prefix if belongs_to(brand, prefix) else _mark(pid, prefix)
        if mark is not None and (ticks := proc_stat.start_ticks(pid)) is not None:
            found[ProcessId(pid=pid, start_ticks=ticks)] = mark.removeprefix(prefix)
    return found


def _may_remain(pid: int, brand: int) -> bool:
    if brand == resource.RLIM_INFINITY or is_branded(brand, pid):
        return False
    try:
        session = os.getsid(pid)
    except ProcessLookupError:
        return False
    return not is_branded(brand, session) or proc_stat.start_ticks(session) is None


def is_tagged(process: ProcessId, prefix: str) -> bool:
    """Return whether a process leads a session and has such a mark; a member may have started it."""
    try:
        return _mark(process.pid, prefix) is not None and os.getsid(process.pid) == process.pid
    except ProcessLookupError:
        return False


def _bearers(prefix: str) -> Iterator[tuple[int, str]]:
    for pid in proc_stat.pids():
        if (mark := _mark(pid, prefix)) is not None:
            yield pid, mark


def _mark(pid: int, prefix: str) -> str | None:
    """Return the mark in a process's initial environment if it begins with the prefix.

    This must be fast: hundreds of supervisors look at every process of the machine when they start.
    """
    try:
        variables = b"\0" + proc_stat.read_whole(f"/proc/{pid}/environ")
    except (FileNotFoundError, PermissionError, ProcessLookupError):
        return None
    _, found, rest = variables.partition(os.fsencode(f"\0{MEMBER_VARIABLE}={prefix}"))
    return prefix + os.fsdecode(rest.partition(b"\0")[0]) if found else None


def leader(pid: int, mark: str) -> Marked | None:
    """Return a live process with a mark if it leads a session: a member, or a process that a member has started."""
    try:
        if os.getsid(pid) != pid or (ticks := proc_stat.start_ticks(pid)) is None:
            return None
        command = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    except (FileNotFoundError, PermissionError, ProcessLookupError):
        return None
    return Marked(process=ProcessId(pid=pid, start_ticks=ticks), mark=mark, brand=_brand(pid), command=tuple(command))


def _brand(pid: int) -> int:
    try:
        return resource.prlimit(pid, _BRAND)[0]
    except (PermissionError, ProcessLookupError):
        return _UNKNOWN
