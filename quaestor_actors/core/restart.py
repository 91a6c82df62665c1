"""When a process is restarted, and when its supervisor gives up, in the words of OTP's supervisor.

Source: https://www.erlang.org/doc/apps/stdlib/supervisor (child specification, supervision flags).
"""

from __future__ import annotations

import zlib
from dataclasses import dataclass
from enum import StrEnum


class RestartType(StrEnum):
    """Which ends of a process lead to a restart."""

    PERMANENT = "permanent"
    """Every end."""
    TRANSIENT = "transient"
    """An abnormal end: an exit code other than 0, or a signal that the supervisor did not send."""
    TEMPORARY = "temporary"
    """None."""


class Strategy(StrEnum):
    """Which other processes restart together with one that ended."""

    ONE_FOR_ONE = "one_for_one"
    """None."""
    ONE_FOR_ALL = "one_for_all"
    """All the others."""
    REST_FOR_ONE = "rest_for_one"
    """Those after it, in the order of the specification."""


class AutoShutdown(StrEnum):
    """When a supervisor stops in order because significant children have done their work."""

    NEVER = "never"
    ANY_SIGNIFICANT = "any_significant"
    ALL_SIGNIFICANT = "all_significant"


@dataclass(frozen=True, slots=True, kw_only=True)
class Intensity:
    """More than `limit` restarts within `period_s` make a supervisor give up."""

    limit: int
    period_s: float

    def recent(self, restarts: tuple[float, ...], now: float) -> tuple[float, ...]:
        """Return the restarts that still count."""
        return tuple(at for at in restarts if at > now - self.period_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class Backoff:
    """Pauses between restarts: none before the first, then `initial_s`, growing by `factor` up to `cap_s`."""

    initial_s: float = 0.5
    factor: float = 2.0
    cap_s: float = 30.0
    jitter: float = 0.1
    """The part by which chance changes a pause. So processes that failed together do not restart together."""
    stable_s: float = 30.0
    """After this time of serving, earlier failures no longer count."""

    def delay_s(self, failures: int, draw: float = 0.5) -> float:
        """Return the pause before the restart after so many failures in a row.

        Args:
            failures: at least 1, with the latest one.
            draw: a random number from 0 to 1; one half means no jitter.
        """
        if failures <= 1:
            return 0.0
        # Beyond this exponent every sensible cap is reached; 2.0 ** 2000 would overflow.
        exponent = min(failures - 2, 64)
        return min(self.cap_s, self.initial_s * self.factor**exponent) * vary(self.jitter, draw)


def vary(part: float, draw: float) -> float:
    """Return a factor from 1 - part to 1 + part, by a random number from 0 to 1."""
    return 1.0 + part * (2.0 * draw - 1.0)


def own_draw(draw: float, name: str) -> float:
    """Return a random number from 0 to 1 for one name, derived from a number that several of them share."""
    return (draw + zlib.crc32(name.encode()) / 2**32) % 1.0


TAKEOVER_GAP_S = 10.0
"""Longer than each pause before a restart. A process that has lived for so long, or as long as a lease, has worked."""
CRASH_LOOP_TAKEOVERS = 5


@dataclass(frozen=True, slots=True)
class Takeovers:
    """A series of processes, each of which went on with a lease soon after the one before. Times are seconds.

    Each renews the lease before it knows which keys are outdated. If all crash, those keys would stay for ever.
    """

    count: int = 0
    first_at: float = 0.0
    last_at: float = 0.0

    @property
    def duration_s(self) -> float:
        """How long the series has lasted."""
        return self.last_at - self.first_at

    def add(self, now: float, ttl_s: float) -> Takeovers:
        """Return the series with one more process. After a longer gap, or a reboot, a new series begins."""
        if self.count and 0 <= now - self.last_at <= min(ttl_s, TAKEOVER_GAP_S):
            return Takeovers(self.count + 1, self.first_at, now)
        return Takeovers(1, now, now)

    def is_crash_loop(self, ttl_s: float) -> bool:
        """Return whether so many have kept the lease alive for longer than it would have lasted without them."""
        return self.count >= CRASH_LOOP_TAKEOVERS and self.duration_s > ttl_s
