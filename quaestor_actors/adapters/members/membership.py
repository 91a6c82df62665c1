"""Tells which processes a member has, by the tags that it gives them.

Stops, usage, recycling, notifications and the search for orphans ask here, and so does a supervisor that has lost its
state file.

A process belongs to the member whose rlimit tag it has inherited, in whatever group or session. One that has lost the
tag, as after `su`, belongs where its parent or the leader of its session does, or else where its environment tag says.
Services that a member starts for the whole machine belong to no member.

Any user can copy a tag. That only gets the copy stopped with the member. For anything else, `is_kin` must hold, too.
"""

from __future__ import annotations

import os
import re
import resource
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.core.member.process_tags import (
    MemberProcess,
    TaggedProcess,
    compute_rlimit_tag,
    encodes_pid,
    is_rlimit_tag,
    select_member_processes,
    strip_pid,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.process_stat import ProcessStat, read_stat

MEMBER_TAG_VARIABLE = "QUAESTOR_MEMBER"
"""Holds the environment tag, which names the agent's state file, the member, its incarnation and its port."""
_RLIMIT_LOCKS = 10
"""Holds the rlimit tag. It has had no effect since Linux 2.4.25 (getrlimit(2)), so no program changes it."""
NO_MEMBER_TAG = 0
"""The rlimit tag of a process that certainly belongs to no member."""
_NO_RLIMIT_TAG = -1
"""The rlimit tag of a process that has no such limit, or whose limits cannot be read."""
_RLIMIT_TAG_PATTERN = re.compile(rb"^Max file locks +([0-9]+) ", re.MULTILINE)
_SHARED_SERVICE_MODULES = frozenset(
    {b"quaestor_actors.peers", b"quaestor_actors.adapters.warden", b"quaestor_actors.adapters.members.notify_standby"}
)
"""They must outlive the member that starts them. They inherit its rlimit tag, so their command tells them apart."""


def find_processes(mains: Collection[int]) -> dict[int, list[int]]:
    """Return the pids of the processes of each member, zombies too, by the pid of its main process."""
    tags = _scan(mains)
    found: dict[int, list[int]] = {}
    for pid, tag in tags.items():
        found.setdefault(strip_pid(tag), []).append(pid)
    return {main: [pid for pid in found[strip_pid(tags[main])] if is_kin(pid, main)] for main in mains if main in tags}


def is_kin(pid: int, main_pid: int) -> bool:
    """Return whether a process has the user of a main process, or descends from it or from one of its session."""
    with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
        if os.stat(f"/proc/{pid}").st_uid == os.stat(f"/proc/{main_pid}").st_uid:  # noqa: PTH116 - for each process
            return True
    while (stat := read_stat(pid)) is not None:
        if main_pid in {pid, stat.session}:
            return True
        pid = stat.parent
    return False


def list_member_processes() -> list[MemberProcess]:
    """Return the live processes of all members of this machine."""
    return _describe(_scan().items())


def list_orphans() -> list[MemberProcess]:
    """Return the processes that any member has started, and that have outlived it or have left its session."""
    tags = _scan()
    others = {pid: tag for pid, tag in tags.items() if not encodes_pid(tag, pid)}
    return [
        each
        for each in _describe(others.items())
        if each.session not in tags or each.session in others or proc_stat.read_start_ticks(each.session) is None
    ]


def is_shared_service(pid: int) -> bool:
    """Return whether a process is one of quaestor's own that serve many members."""
    with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
        return not _SHARED_SERVICE_MODULES.isdisjoint(proc_stat.read_whole_file(f"/proc/{pid}/cmdline").split(b"\0"))
    return False


def _scan(mains: Collection[int] = ()) -> dict[int, int]:
    """Return the rlimit tag that each process of a member has, or should have, by pid.

    `mains` count as members even without tags, as a foreign process on a member's port does.
    """
    tags: dict[int, int] = {}
    undecided: list[tuple[ProcessStat, int]] = []
    for pid in proc_stat.list_pids():
        # The limit is ten times as quick to read as the state. Threads of the kernel have session 0.
        if is_rlimit_tag(tag := read_rlimit_tag(pid)) and encodes_pid(tag, pid):
            tags[pid] = tag
        elif tag != NO_MEMBER_TAG and (stat := read_stat(pid)) is not None and (stat.session or pid in mains):
            undecided.append((stat, tag))
    services: set[int] = set()
    # Parents and leaders are older, and so come first.
    for stat, own in sorted(undecided, key=lambda each: (each[0].start_ticks, each[0].pid)):
        tag = own if is_rlimit_tag(own) else tags.get(stat.parent) or tags.get(stat.session) or _derive_tag(stat)
        if stat.pid in mains:
            tags[stat.pid] = tag or compute_rlimit_tag(stat.pid, f"foreign {stat.pid}")
        elif tag and (stat.parent in services or (stat.session not in tags and is_shared_service(stat.pid))):
            services.add(stat.pid)
        elif tag:
            tags[stat.pid] = tag
    return tags


def _derive_tag(stat: ProcessStat) -> int:
    """Return the rlimit tag that follows from a process's environment, or 0.

    An environment is slow to read, so that is done only where no leader of a session has spoken for the process.
    """
    if stat.session != stat.pid and proc_stat.read_start_ticks(stat.session) is not None:
        return 0
    return compute_rlimit_tag(0, tag) if (tag := read_environment_tag(stat.pid, "")) else 0


def _describe(tags: Iterable[tuple[int, int]]) -> list[MemberProcess]:
    return [
        MemberProcess(
            process=ProcessId(pid=pid, start_ticks=stat.start_ticks),
            rlimit_tag=tag,
            name=stat.name,
            parent=stat.parent,
            group=stat.group,
            session=stat.session,
            input_pipe=_find_pipe(pid, 0),
            output_pipe=_find_pipe(pid, 1),
        )
        for pid, tag in tags
        if (stat := read_stat(pid)) is not None and stat.is_alive
    ]


def _find_pipe(pid: int, descriptor: int) -> int:
    try:
        kind, _, inode = os.readlink(f"/proc/{pid}/fd/{descriptor}").partition(":[")  # noqa: PTH115 - a text
    except OSError:
        return 0
    return int(inode[:-1]) if kind == "pipe" else 0


# The rlimit tag


def tag_next_child(tag: str, main_pid: int | None) -> AbstractContextManager[None]:
    """Set a member's rlimit tag on this process during the block, so that the member inherits it.

    Tagging the member after its start could be too late: it may start children at once, and this process may be killed
    before it learns the member's pid. The tag depends on that pid, so it is computed for the next free pid, which the
    member most likely gets. A process that belongs to a running member gets that member's `main_pid` instead.
    """
    # The last field is the latest pid, see proc_loadavg(5).
    expected = main_pid or int(proc_stat.read_small_file("/proc/loadavg").split()[-1]) + 1
    return pass_on_rlimit_tag(compute_rlimit_tag(expected, tag))


@contextmanager
def pass_on_rlimit_tag(rlimit_tag: int) -> Iterator[None]:
    own = resource.getrlimit(_RLIMIT_LOCKS)
    # A hard limit may forbid it. Then the oldest process with the environment tag counts as the member.
    with suppress(ValueError):
        resource.setrlimit(_RLIMIT_LOCKS, (rlimit_tag, own[1]))
    try:
        yield
    finally:
        resource.setrlimit(_RLIMIT_LOCKS, own)


def set_rlimit_tag(pid: int, tag: str) -> None:
    """Correct the guess of `tag_next_child`, now that the pid is known."""
    # It may have ended, or run as another user. Then its environment tag cannot be read either.
    with suppress(PermissionError, ProcessLookupError, ValueError):
        _, highest = resource.prlimit(pid, _RLIMIT_LOCKS)
        resource.prlimit(pid, _RLIMIT_LOCKS, (compute_rlimit_tag(pid, tag), highest))


def read_rlimit_tag(pid: int) -> int:
    try:
        limit = resource.prlimit(pid, _RLIMIT_LOCKS)[0]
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
    except FileNotFoundError, PermissionError, ProcessLookupError:
        return _NO_RLIMIT_TAG
    return int(found[1]) if found else _NO_RLIMIT_TAG


# The environment tag


def find_tagged(prefix: str) -> dict[ProcessId, str]:
    """Return the live members whose tag begins with a prefix, each with the tag's rest.

    What they have started is left out, even if it leads a session of its own or has outlived them.
    """
    leaders = (read_session_leader(pid, tag) for pid, tag in _iter_tagged_pids(prefix))
    found = select_member_processes(each for each in leaders if each is not None)
    return {each.process: each.environment_tag.removeprefix(prefix) for each in found}


def find_tagged_processes(prefix: str) -> dict[ProcessId, str]:
    """Like `find_tagged`, but with the processes that members have started."""
    found = {}
    for pid, tag in _iter_tagged_pids(prefix):
        if (ticks := proc_stat.read_start_ticks(pid)) is not None:
            found[ProcessId(pid=pid, start_ticks=ticks)] = tag.removeprefix(prefix)
    return found


def is_tagged(process: ProcessId, prefix: str) -> bool:
    """Return whether a process leads a session, and its tag begins with a prefix. It may have inherited the tag."""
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
    except FileNotFoundError, PermissionError, ProcessLookupError:
        return None
    _, found, rest = variables.partition(os.fsencode(f"\0{MEMBER_TAG_VARIABLE}={prefix}"))
    return prefix + os.fsdecode(rest.partition(b"\0")[0]) if found else None


def read_session_leader(pid: int, tag: str) -> TaggedProcess | None:
    """Return None unless the process lives and leads a session. It is then a member, or was started by one."""
    try:
        if os.getsid(pid) != pid or (ticks := proc_stat.read_start_ticks(pid)) is None:
            return None
        command = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    except FileNotFoundError, PermissionError, ProcessLookupError:
        return None
    return TaggedProcess(
        process=ProcessId(pid=pid, start_ticks=ticks),
        environment_tag=tag,
        rlimit_tag=read_rlimit_tag(pid),
        command=tuple(command),
    )
