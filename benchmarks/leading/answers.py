"""What a member answers when it is asked whether it leads, in memory that it shares with the benchmark.

A process that is killed or paused can say nothing more. Its last answer before that is in this memory, to the half
millisecond. This module needs the standard library alone: members of QCluster run it in an environment of their own.
"""

from __future__ import annotations

import mmap
import os
import time
from collections.abc import Callable

LOOK_S = 0.0005
"""The pause between two questions."""

_DOUBLES = 8_192
_BYTES = 8 * _DOUBLES
_BEGUN, _ASKED_AT, _ASKED, _IS_READY, _LEADS, _ROWS, _FIRST_ROW = 0, 1, 2, 3, 4, 5, 8
"""Places in the memory. Each row of true answers has two: the times of the first and of the last one."""


def clock() -> float:
    """Return the seconds since the machine was booted: the same clock in all processes."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Answers:
    """The answers of one process."""

    def __init__(self, descriptor: int) -> None:
        """Map the memory, which `new_memory` has made."""
        self._memory = mmap.mmap(descriptor, _BYTES)
        self._values = memoryview(self._memory).cast("d")

    # For the benchmark

    @property
    def begun(self) -> float:
        """When the process began to join; 0: it has not."""
        return self._values[_BEGUN]

    @property
    def asked_at(self) -> float:
        """When it was asked last; 0: it was not."""
        return self._values[_ASKED_AT]

    @property
    def asked(self) -> int:
        """How often it was asked."""
        return int(self._values[_ASKED])

    @property
    def is_ready(self) -> bool:
        """Whether it has led, or known a leader."""
        return self._values[_IS_READY] > 0

    @property
    def leads(self) -> bool:
        """Whether its last answer was true."""
        return self._values[_LEADS] > 0

    def rows(self) -> list[tuple[float, float]]:
        """Return the times of the first and the last of the true answers between two false ones."""
        places = range(_FIRST_ROW, _FIRST_ROW + 2 * int(self._values[_ROWS]), 2)
        return [(self._values[place], self._values[place + 1]) for place in places]

    def close(self) -> None:
        """Give the memory back."""
        self._values.release()
        self._memory.close()

    # For the member

    def begin(self) -> None:
        """Note that the process begins to join now."""
        self._values[_BEGUN] = clock()

    def keep(self, is_leader: Callable[[], bool], knows_leader: Callable[[], bool], pause_s: float) -> None:
        """Ask all the time, and write the answers down, until the process is ended."""
        values, place, led = self._values, _FIRST_ROW - 2, False
        while True:
            # The answer is about this moment, whenever it arrives.
            now = clock()
            leads = is_leader()
            if leads and not led:
                place += 2
                values[place] = values[place + 1] = now
                values[_ROWS] += 1
            elif leads:
                values[place + 1] = now
            led = values[_LEADS] = leads
            values[_ASKED_AT] = now
            values[_ASKED] += 1
            if not values[_IS_READY] and (leads or knows_leader()):
                values[_IS_READY] = 1
            time.sleep(pause_s)


def new_memory() -> int:
    """Return the descriptor of new memory, which a child can inherit."""
    # Some builds of Python lack `memfd_create`.
    descriptor = os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR, 0o600)  # noqa: S108 - the file has no name
    os.truncate(descriptor, _BYTES)
    return descriptor
