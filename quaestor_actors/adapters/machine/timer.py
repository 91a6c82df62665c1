"""A timer as a readable descriptor: timerfd_create(2). Python's own module has it only from 3.13 on."""

from __future__ import annotations

import contextlib
import ctypes
import os
import time

_NANOSECONDS_PER_S = 1_000_000_000


class _Timespec(ctypes.Structure):
    _fields_ = (("seconds", ctypes.c_long), ("nanoseconds", ctypes.c_long))


class _Itimerspec(ctypes.Structure):
    _fields_ = (("interval", _Timespec), ("value", _Timespec))


class Timer:
    """A timer whose descriptor `fd` becomes readable at the time that was set last."""

    def __init__(self, *, clock: int = time.CLOCK_MONOTONIC) -> None:
        """`clock` is one of clock_gettime(2)."""
        self._clock = clock
        self._libc = ctypes.CDLL(None, use_errno=True)
        self.fd = self._libc.timerfd_create(clock, os.O_NONBLOCK | os.O_CLOEXEC)
        if self.fd < 0:
            raise _build_os_error("timerfd_create")

    def set(self, at: float | None) -> None:
        """Fire at a time of the clock, which may be in the past. None disarms the timer."""
        # The time is relative to now: libfaketime, which tests wrong wall clocks, shifts the absolute times of all
        # clocks.
        whole = 0 if at is None else max(1, int((at - time.clock_gettime(self._clock)) * _NANOSECONDS_PER_S))
        seconds, nanoseconds = divmod(whole, _NANOSECONDS_PER_S)
        due = _Itimerspec(_Timespec(0, 0), _Timespec(seconds, nanoseconds))
        if self._libc.timerfd_settime(self.fd, 0, ctypes.byref(due), None) != 0:
            raise _build_os_error("timerfd_settime")

    def clear(self) -> None:
        """Acknowledge that the timer has fired, so that its descriptor is no longer readable.

        It becomes readable again at the next time that is set.
        """
        with contextlib.suppress(BlockingIOError):
            os.read(self.fd, 8)


def _build_os_error(call: str) -> OSError:
    number = ctypes.get_errno()
    return OSError(number, f"{call}: {os.strerror(number)}")
