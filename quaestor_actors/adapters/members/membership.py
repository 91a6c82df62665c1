"""Tells which processes a member has. Stops, usage, recycling, notifications and the search for orphans all ask here.

A process belongs to the member whose rlimit tag it has inherited, in whatever group or session. One that has lost the
tag, as after `su`, belongs where its parent or the leader of its session does, or else where its environment tag says.
Services that a member starts for the whole machine belong to no member.

Any user can copy a tag. That only gets the copy stopped with the member. For anything else, `is_kin` must hold, too.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable
from contextlib import suppress

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.members.environment_tags import NO_MEMBER_TAG, read_environment_tag, read_rlimit_tag
from quaestor_actors.core.member.process_tags import (
    MemberProcess,
    compute_rlimit_tag,
    encodes_pid,
    is_rlimit_tag,
    strip_pid,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.process_stat import ProcessStat, read_stat

_SHARED_SERVICE_MODULES = frozenset(
    {b"quaestor_actors.peers", b"quaestor_actors.adapters.warden", b"quaestor_actors.adapters.members.notify_standby"}
)
"""The programs that a member may start for the whole machine, and that must outlive it.

They inherit its rlimit tag, so they are recognised by their command.
"""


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
