"""Lets Thespian's admin tell the launcher its pid through shared memory, so that none keeps running unnoticed.

If the launcher is suspended while an admin starts, it gives up on that one when it resumes, and starts another,
although the first may still come up. So an admin writes its pid first, and then checks whether it is still expected.
The launcher works in the opposite order: it withdraws the expectation, and then reads the pid. Thus either the late
admin exits by itself, or the launcher kills it.

A later launcher has no access to this memory. It finds a leftover admin through the runtime directory, or through its
`ProcessLock` if the directory was removed.
"""

from __future__ import annotations

import mmap
import struct
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import identify_self
from quaestor_actors.adapters.records.process_locks import ProcessLock, ProcessRole
from quaestor_actors.core.process_id import ProcessId

_ATTEMPT = struct.Struct("Q")
_PROCESS = struct.Struct("QQ")
_NONE_EXPECTED = 0


class AdminRecord:
    """The launcher creates it before it forks any admin."""

    def __init__(self, runtime: Path) -> None:
        self._runtime = runtime
        self._page = mmap.mmap(-1, mmap.PAGESIZE)
        self._attempt = _NONE_EXPECTED
        self._lock: ProcessLock | None = None

    def expect(self) -> None:
        """Call this before each start of an admin."""
        self._attempt += 1
        _PROCESS.pack_into(self._page, _ATTEMPT.size, 0, 0)
        _ATTEMPT.pack_into(self._page, 0, self._attempt)

    def abandon(self) -> ProcessId | None:
        """Expect no admin any more. If one has registered, the caller must end it."""
        _ATTEMPT.pack_into(self._page, 0, _NONE_EXPECTED)
        return self.admin

    @property
    def admin(self) -> ProcessId | None:
        pid, ticks = _PROCESS.unpack_from(self._page, _ATTEMPT.size)
        return ProcessId(pid=pid, start_ticks=ticks) if pid else None

    def register(self) -> bool:
        """Register this process as the admin, and return whether the launcher still waits for it."""
        own = identify_self()
        _PROCESS.pack_into(self._page, _ATTEMPT.size, own.pid, own.start_ticks)
        expected: int = _ATTEMPT.unpack_from(self._page, 0)[0]
        # The lock exists for as long as this process does.
        self._lock = ProcessLock(ProcessRole.ACTOR_SYSTEM, self._runtime)
        return expected == self._attempt
