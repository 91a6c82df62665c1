"""Finds the members of clusters without asking their supervisors.

The environment tags lack programs that write their title over their environment, such as redis and nginx. The state
files lack processes that have just been started, and may be lost. So both count.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from itertools import filterfalse
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.members.membership import find_tagged
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.core.member.state import to_member_id
from quaestor_actors.core.process_id import ProcessId


def find_members_below(
    directory: Path, state_files: str = "*.json", *, skip: Callable[[Path], bool] = lambda _: False
) -> dict[ProcessId, str]:
    """Return the live members whose state files are below a directory, each with the rest of its environment tag.

    `state_files` is their pattern, and `skip` tells which of them need not be read.
    """
    found = find_tagged(f"{directory}/")
    for file in filterfalse(skip, _list_own_files(directory, state_files)):
        for member in AgentStateFile(file).load().all_processes:
            process = None if member.foreign else member.process
            if process is not None and read_start_ticks(process.pid) == process.start_ticks:
                name = to_member_id(member.member_id)
                found.setdefault(process, f"{file.relative_to(directory)} {name} {member.incarnation} {member.port}")
    return found


def list_recorded_members(agents_directory: Path) -> list[str]:
    """Return the names of all members in a cluster's state files, with or without a process."""
    files = _list_own_files(agents_directory, "*.json")
    return [name for file in files for name in AgentStateFile(file).load().members]


def _list_own_files(directory: Path, pattern: str) -> list[Path]:
    """Return the state files that this user has written. Only those may name a process to end."""
    try:
        return [file for file in directory.glob(pattern) if os.geteuid() == file.stat().st_uid]
    except OSError:
        return []
