"""A clock that a test moves, and its timers.

clock = FakeClock()
timer = clock.timer()
timer.set(clock.now() + 5.0)
clock.advance(4.9)
assert not timer.is_due
clock.advance(0.1)
assert timer.is_due
"""

from __future__ import annotations

from collections.abc import Callable

FIRST_FAKE_TIMER_FD = 1_000_000
"""The first descriptor number of fake timers. No open file has such a number."""


class FakeTimer:
    """A fake of `adapters.machine.timer.Timer` that follows a `FakeClock`.

    `fd` is only a number, not an open file.
    """

    def __init__(self, clock: FakeClock, fd: int) -> None:
        """Create a timer of a clock. Tests use `FakeClock.timer` instead."""
        self.fd = fd
        self.at: float | None = None
        """The time at which the timer is due, or None if it is not set."""
        self._clock = clock

    def set(self, at: float | None) -> None:
        """Set the time at which the timer is due, which may be in the past. None disarms the timer."""
        self.at = at

    def clear(self) -> None:
        """Reset the timer if it is due."""
        if self.is_due:
            self.at = None

    @property
    def is_due(self) -> bool:
        """Whether the timer has expired. A real timer's descriptor would then be readable."""
        return self.at is not None and self.at <= self._clock.now()


class FakeClock:
    """A clock that a test moves forward.

    Pass `clock.now` instead of `time.monotonic`, and `clock.wall_clock` instead of `time.time`.
    """

    def __init__(self, start: float = 1000.0, *, epoch: float = 1_700_000_000.0) -> None:
        """Set the initial monotonic and wall-clock times, which stand still until a test moves them.

        Args:
            start: The first value of `now`, like the uptime of a machine.
            epoch: The first value of `wall_clock`.
        """
        self._now = start
        self._wall_offset = epoch - start
        self._timers: list[FakeTimer] = []

    def now(self) -> float:
        """Return the monotonic time in seconds."""
        return self._now

    def wall_clock(self) -> float:
        """Return seconds since the epoch."""
        return self._now + self._wall_offset

    def timer(self) -> FakeTimer:
        """Return a new timer that is not set."""
        self._timers.append(FakeTimer(self, FIRST_FAKE_TIMER_FD + len(self._timers)))
        return self._timers[-1]

    @property
    def next_due(self) -> float | None:
        """The time at which the next timer is due, perhaps in the past, or None if no timer is set."""
        return min((timer.at for timer in self._timers if timer.at is not None), default=None)

    def advance(self, seconds: float, *, at_due: Callable[[], None] | None = None) -> None:
        """Move the time forward, stopping at each timer's due time to call `at_due`.

        Args:
            seconds: How far; not negative.
            at_due: Called at each stop, while `now` is exactly the time of the timer. It may set further timers.

        Raises:
            ValueError: `seconds` is negative: this time never goes back.
        """
        if seconds < 0:
            raise ValueError(f"time does not go back: {seconds} s")
        end = self._now + seconds
        while at_due is not None and (stop := self._next_stop(end)) is not None:
            self._now = stop
            at_due()
        # A callback may have moved the time itself, even beyond the end.
        self._now = max(self._now, end)

    def jump(self, seconds: float) -> None:
        """Move the time forward without stopping at timers, as when a machine wakes from sleep.

        Raises:
            ValueError: `seconds` is negative.
        """
        self.advance(seconds)

    def turn_wall_clock(self, seconds: float) -> None:
        """Shift the wall clock by `seconds`, as NTP or an administrator would. The monotonic time stays."""
        self._wall_offset += seconds

    def _next_stop(self, end: float) -> float | None:
        times = (timer.at for timer in self._timers if timer.at is not None)
        return min((at for at in times if self._now < at <= end), default=None)
