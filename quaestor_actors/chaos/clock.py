"""A wall clock for the test cluster that can be set. The clock of the machine stays as it is."""

from __future__ import annotations

import mmap
import struct
import time
from pathlib import Path

_OFFSET_FORMAT = struct.Struct("d")


class AdjustableClock:
    """The cluster's wall clock. Its processes map a file that holds its offset from the machine's clock."""

    def __init__(self, path: Path) -> None:
        """Begin with the time of the machine."""
        self.path = path
        path.write_bytes(_OFFSET_FORMAT.pack(0.0))

    def set_ahead(self, seconds: float) -> None:
        """Set the clock ahead, or behind with a negative number."""
        with self.path.open("r+b") as file:
            file.write(_OFFSET_FORMAT.pack(seconds))


def install_wall_clock(path: str) -> None:
    """Use the wall clock of this file in this process, and in all that it forks.

    Call it before any other import: many modules keep a reference to `time.time`.
    """
    with Path(path).open("rb") as file:
        ahead = mmap.mmap(file.fileno(), _OFFSET_FORMAT.size, access=mmap.ACCESS_READ)
    machine_time = time.time

    def read_shifted_time() -> float:
        return machine_time() + float(_OFFSET_FORMAT.unpack_from(ahead)[0])

    vars(time)["time"] = read_shifted_time
