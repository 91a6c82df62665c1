"""Rotates the log file that all actors share, and recreates it when a user has moved or removed it."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from quaestor_actors.adapters.machine.disk_errors import find_write_error
from quaestor_actors.adapters.machine.proc_stat import identify_self
from quaestor_actors.adapters.output.output_file import LOG_IN_MEMORY, MemberLogFile
from quaestor_actors.adapters.output.rotation import LogRotationError
from quaestor_actors.core.process_id import ProcessId

MAX_SYSTEM_LOG_BYTES = 10_000_000
ROTATION_RETRY_S = 30.0
"""Long, because each attempt copies the file. Output that waits in memory is written back without this delay."""


class SystemLog:
    def __init__(self, path: Path, admin: ProcessId, say: Callable[[str], None]) -> None:
        """The process `admin` has the file open."""
        self._path = path
        self._file = MemberLogFile(path, admin)
        self._held = ExitStack()
        # The last lines of actors that have crashed may be in a file without a name.
        with suppress(OSError):
            self._held.callback(os.close, held := os.open(f"/proc/{admin.pid}/fd/1", os.O_PATH))
            self._file.process = identify_self()
            self._file.descriptors = (held,)
        self._say = say
        self._rotate_at = 0.0
        self._has_failed = False

    @property
    def is_idle(self) -> bool:
        """Whether `maintain` has nothing to do until the file at the log's path changes."""
        return self._file.idle_mark is not None and not self._has_failed

    def maintain(self) -> None:
        now = time.monotonic()
        try:
            problem = self._file.check_file()
            if problem is not None and problem.label != LOG_IN_MEMORY:
                self._say(f"{self._path} was removed or renamed, and is written again")
            if now >= self._rotate_at:
                self._rotate_at = now + ROTATION_RETRY_S
                self._file.rotate(max_bytes=MAX_SYSTEM_LOG_BYTES, files=1)
                self._rotate_at, self._has_failed = now, False
        except LogRotationError as error:
            # For a full or broken disk, `RuntimeFiles` reports one error for all files.
            if not self._has_failed and not find_write_error(self._path.parent):
                self._say(str(error))
            self._has_failed = True

    def close(self) -> None:
        """Call this after the actors have ended."""
        self.maintain()
        self._held.close()
