"""Lets Thespian's administrator process tell the launcher its pid through shared memory.

This ensures that no administrator keeps running unnoticed. If the launcher is suspended while an administrator starts,
it gives up on that one when it resumes, and starts another, although the first may still come up. So an administrator
writes its pid first, and then checks whether it is still expected. The launcher works in the opposite order: it
withdraws the expectation, and then reads the pid. Thus either the late administrator exits by itself, or the launcher
kills it.

A later launcher has no access to this memory. It finds a leftover administrator through the runtime directory, or
through its `ProcessLock` if the directory was removed.
"""

from __future__ import annotations

import mmap
import os
import struct
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.records.process_locks import ProcessLock, ProcessRole
from quaestor_actors.core.process_id import ProcessId

_START_ATTEMPT_NUMBER_STRUCT = struct.Struct("Q")
_ADMIN_PROCESS_ID_STRUCT = struct.Struct("QQ")
_NO_ADMIN_EXPECTED = 0


class ActorSystemAdminPidRecord:
    """A shared memory page in which the actor system's administrator process registers with the launcher.

    The launcher creates it before it forks administrators, which inherit it.
    """

    def __init__(self, directory: Path) -> None:
        """Create the shared page, with no administrator process expected yet.

        Args:
            directory: the cluster's runtime directory, which identifies the cluster's administrators.
        """
        self._directory = directory
        self._admin_process_lock: ProcessLock | None = None
        self._shared_memory_page = mmap.mmap(-1, mmap.PAGESIZE)
        self._admin_start_attempt_number = _NO_ADMIN_EXPECTED

    def reset_before_admin_start(self) -> None:
        """Reset the record for the administrator process that the launcher is about to start."""
        self._admin_start_attempt_number += 1
        _ADMIN_PROCESS_ID_STRUCT.pack_into(self._shared_memory_page, _START_ATTEMPT_NUMBER_STRUCT.size, 0, 0)
        _START_ATTEMPT_NUMBER_STRUCT.pack_into(self._shared_memory_page, 0, self._admin_start_attempt_number)

    def abandon_admin_start(self) -> ProcessId | None:
        """Stop waiting for an administrator process, and return the one that has registered, if any.

        The caller must end that process.
        """
        _START_ATTEMPT_NUMBER_STRUCT.pack_into(self._shared_memory_page, 0, _NO_ADMIN_EXPECTED)
        return self.registered_admin

    @property
    def registered_admin(self) -> ProcessId | None:
        """The administrator process that has registered since the last `reset_before_admin_start`, or None."""
        pid, ticks = _ADMIN_PROCESS_ID_STRUCT.unpack_from(self._shared_memory_page, _START_ATTEMPT_NUMBER_STRUCT.size)
        return ProcessId(pid=pid, start_ticks=ticks) if pid else None

    def register_as_admin(self) -> bool:
        """Register this process as the administrator, and return whether the launcher still waits for it."""
        _ADMIN_PROCESS_ID_STRUCT.pack_into(
            self._shared_memory_page, _START_ATTEMPT_NUMBER_STRUCT.size, os.getpid(), read_start_ticks(os.getpid()) or 0
        )
        expected: int = _START_ATTEMPT_NUMBER_STRUCT.unpack_from(self._shared_memory_page, 0)[0]
        # The lock exists for as long as this process does.
        self._admin_process_lock = ProcessLock(ProcessRole.ACTOR_SYSTEM, self._directory)
        return expected == self._admin_start_attempt_number
