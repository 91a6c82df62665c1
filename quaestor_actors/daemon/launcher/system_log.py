"""The log file of a tree's actors: the launcher rotates it, and restores its name when a user moved or removed it."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from quaestor_actors.adapters.machine.disk_faults import fault_of
from quaestor_actors.adapters.output.output_file import IN_MEMORY, OutputFile
from quaestor_actors.adapters.output.rotation import LogRotationError
from quaestor_actors.core.process_id import ProcessId

MAX_BYTES = 10_000_000
"""A longer log is moved to `system.log.1`."""
LOOK_S = 1.0
RETRY_S = 30.0
"""After a rotation has failed, as each one copies the file. Output in memory is not kept waiting so long."""


class SystemLog:
    """The log file of one tree. All of its actors have the file open."""

    def __init__(self, path: Path, admin: ProcessId, say: Callable[[str], None]) -> None:
        """Take the file's path, the process of the administrator, and a function that gets lines for the user."""
        self._path = path
        self._file = OutputFile(path, admin)
        self._say = say
        self._look_at = self._rotate_at = 0.0
        self._has_failed = False

    def keep(self) -> None:
        """Check the file, if it is time to."""
        now = time.monotonic()
        if now < self._look_at:
            return
        self._look_at = now + LOOK_S
        try:
            mishap = self._file.look()
            if mishap is not None and mishap.what != IN_MEMORY:
                self._say(f"{self._path} was removed or renamed, and is written again")
            if now >= self._rotate_at:
                self._rotate_at = now + RETRY_S
                self._file.rotate(max_bytes=MAX_BYTES, files=1)
                self._rotate_at, self._has_failed = now, False
        except LogRotationError as error:
            # For a full or broken disk, `RuntimeFiles` reports one fault for all files.
            if not self._has_failed and not fault_of(self._path.parent):
                self._say(str(error))
            self._has_failed = True

    def close(self) -> None:
        """Move the last output, now that the actors have ended, and close the file."""
        self._look_at = 0.0
        self.keep()
        self._file.close()
