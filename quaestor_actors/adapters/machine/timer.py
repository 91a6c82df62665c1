"""A timer as a readable descriptor: timerfd_create(2)."""

from __future__ import annotations

import contextlib
import os
import time

_NANOSECONDS_PER_S = 1_000_000_000
_MAX_NANOSECONDS = 2**63 - 1
"""Python refuses a longer time. These are 292 years."""


class Timer:
    """A timer whose descriptor `fd` becomes readable at the time that was set last."""

    def __init__(self, *, clock: int = time.CLOCK_MONOTONIC) -> None:
        """`clock` is one of clock_gettime(2)."""
        self._clock = clock
        self.fd = os.timerfd_create(clock, flags=os.TFD_NONBLOCK | os.TFD_CLOEXEC)

    def set(self, at: float | None) -> None:
        """Fire at a time of the clock, which may be in the past. None disarms the timer."""
        # The time is relative to now: libfaketime, which tests wrong wall clocks, shifts the absolute times of all
        # clocks.
        whole = 0 if at is None else max(1, int((at - time.clock_gettime(self._clock)) * _NANOSECONDS_PER_S))
        os.timerfd_settime_ns(self.fd, initial=min(whole, _MAX_NANOSECONDS))

    def clear(self) -> None:
        """Acknowledge that the timer has fired, so that its descriptor is no longer readable.

        It becomes readable again at the next time that is set.
        """
        with contextlib.suppress(BlockingIOError):
            os.read(self.fd, 8)
