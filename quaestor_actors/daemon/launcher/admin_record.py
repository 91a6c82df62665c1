"""Which administrator a launcher has started: in memory that both processes share, so that none can get lost.

A launcher that stands still while an administrator starts gives this one up when it goes on, and starts another. The
first administrator may go on only then. So it signs in before it looks whether the launcher still expects it, and the
launcher stops expecting it before it looks which one has signed in. Then either the administrator ends itself, or the
launcher ends it.

A successor of the launcher does not have this memory. It finds an administrator by the runtime folder, or by its mark
if the folder was removed.
"""

from __future__ import annotations

import mmap
import os
import struct
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import start_ticks
from quaestor_actors.adapters.records.cluster_marks import ProcessMark, Role
from quaestor_actors.core.process_id import ProcessId

_EXPECTED = struct.Struct("Q")
_SIGNED_IN = struct.Struct("QQ")
_NONE = 0


class AdminRecord:
    """A page of memory. The launcher makes it before it starts administrators, which inherit it by being forked."""

    def __init__(self, directory: Path) -> None:
        """Expect no administrator.

        Args:
            directory: the cluster's runtime folder, with which administrators are marked.
        """
        self._directory = directory
        self._mark: ProcessMark | None = None
        self._page = mmap.mmap(-1, mmap.PAGESIZE)
        self._number = _NONE

    def expect(self) -> None:
        """Expect the administrator that is started next."""
        self._number += 1
        _SIGNED_IN.pack_into(self._page, _EXPECTED.size, 0, 0)
        _EXPECTED.pack_into(self._page, 0, self._number)

    def dismiss(self) -> ProcessId | None:
        """Stop expecting an administrator; return the one that has signed in, for the caller to end."""
        _EXPECTED.pack_into(self._page, 0, _NONE)
        return self.process

    @property
    def process(self) -> ProcessId | None:
        """The administrator that has signed in since the last `expect`."""
        pid, ticks = _SIGNED_IN.unpack_from(self._page, _EXPECTED.size)
        return ProcessId(pid=pid, start_ticks=ticks) if pid else None

    def sign_in(self) -> bool:
        """Enter this process as the administrator; return whether the launcher still expects it."""
        _SIGNED_IN.pack_into(self._page, _EXPECTED.size, os.getpid(), start_ticks(os.getpid()) or 0)
        expected: int = _EXPECTED.unpack_from(self._page, 0)[0]
        # The mark exists for as long as this process does.
        self._mark = ProcessMark(Role.ACTOR_SYSTEM, self._directory)
        return expected == self._number
