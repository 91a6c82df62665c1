"""A fake wall clock for the chaos test cluster that can be shifted. The machine's clock is unchanged."""

from __future__ import annotations

import mmap
import struct
import time
from pathlib import Path

_OFFSET = struct.Struct("d")


class AdjustableClock:
    """A file that holds the clock's offset, which the cluster's processes map."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.write_bytes(_OFFSET.pack(0.0))

    def set_offset(self, seconds: float) -> None:
        with self.path.open("r+b") as file:
            file.write(_OFFSET.pack(seconds))


def install_wall_clock(path: str) -> None:
    """Patch `time.time` to add the offset stored in a file, for this process and its forks.

    Call it before any other import: many modules keep a reference to `time.time`.
    """
    with Path(path).open("rb") as file:
        ahead = mmap.mmap(file.fileno(), _OFFSET.size, access=mmap.ACCESS_READ)
    machine_time = time.time

    def read_shifted_time() -> float:
        return machine_time() + float(_OFFSET.unpack_from(ahead)[0])

    vars(time)["time"] = read_shifted_time
