"""The restart policies of processes and the limits at which a supervisor gives up, as in OTP.

Source: https://www.erlang.org/doc/apps/stdlib/supervisor (child specification, supervision flags).
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable
from enum import StrEnum

from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.data_classes import dataclass


class RestartType(StrEnum):
    """The policy that says after which kinds of exit a process is restarted."""

    PERMANENT = "permanent"
    """The process is restarted after every end."""
    TRANSIENT = "transient"
    """The process is restarted after a nonzero exit code, or a signal that the supervisor did not send."""
    TEMPORARY = "temporary"
    """The process is never restarted."""


class Strategy(StrEnum):
    """The restart strategy, which says which sibling processes restart together with one that ended."""

    ONE_FOR_ONE = "one_for_one"
    """No other process restarts."""
    ONE_FOR_ALL = "one_for_all"
    """All other processes restart."""
    REST_FOR_ONE = "rest_for_one"
    """The processes that come after the ended one in the configuration restart, too."""

    def list_companions(self, name: str, siblings: Iterable[str]) -> list[str]:
        """Return those that restart together with `name`, given all siblings in the configuration's order."""
        if self is Strategy.ONE_FOR_ONE:
            return []
        order = list(siblings)
        at = order.index(name)
        return order[at + 1 :] if self is Strategy.REST_FOR_ONE else order[:at] + order[at + 1 :]


class AutoShutdown(StrEnum):
    """When a supervisor shuts down cleanly because its `significant` children have finished."""

    NEVER = "never"
    ANY_SIGNIFICANT = "any_significant"
    ALL_SIGNIFICANT = "all_significant"


@dataclass(frozen=True, slots=True, kw_only=True)
class Intensity:
    """The restart limit: a supervisor gives up after more than `limit` restarts within `period_s`."""

    limit: int
    period_s: float

    def recent(self, restarts: tuple[float, ...], now: float) -> tuple[float, ...]:
        """Return those of the restart times `restarts` that lie in the last `period_s` seconds before `now`."""
        return tuple(at for at in restarts if at > now - self.period_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class Backoff:
    """The settings of the exponential backoff between restarts.

    There is no delay before the first restart. Then it is `initial_s`, and grows by `factor` up to `cap_s`.
    """

    initial_s: float = 0.5
    factor: float = 2.0
    cap_s: float = 30.0
    jitter: float = 0.1
    """The fraction by which a delay varies at random, so processes that failed together do not restart together."""
    stable_s: float = 30.0
    """The seconds of serving after which earlier failures no longer count."""

    def delay_s(self, failures: int, draw: float = 0.5) -> float:
        """Return the delay after at least one failure in a row. `draw` is from 0 to 1; one half means no jitter."""
        if failures <= 1:
            return 0.0
        delay_s = grow_delay(self.initial_s, max_s=self.cap_s, steps=failures - 2, factor=self.factor)
        return delay_s * compute_jitter_factor(self.jitter, draw)


def compute_jitter_factor(fraction: float, draw: float) -> float:
    """Return a factor from 1 - fraction to 1 + fraction, given a random number from 0 to 1."""
    return 1.0 + fraction * (2.0 * draw - 1.0)


def derive_random_for_name(draw: float, name: str) -> float:
    """Derive a random number from 0 to 1 for `name` from a random number that several names share."""
    return (draw + zlib.crc32(name.encode()) / 2**32) % 1.0


MAX_LOOP_GAP_S = 10.0
"""The longest time between two restarts of an etcd lease's holder that counts as a crash loop.

It is longer than any restart delay. A process that has run for this long, or for the lease's time to live, counts as
having worked.
"""
MIN_LOOP_RESTARTS = 5


@dataclass(frozen=True, slots=True)
class Takeovers:
    """Counts quick restarts of a process that inherits its predecessor's etcd lease, to detect crash loops.

    Each new process renews the lease before it knows which of the lease's keys are outdated. If every process crashed
    at that point, those keys would stay in etcd for ever.
    """

    count: int = 0
    first_at: float = 0.0
    last_at: float = 0.0

    @property
    def duration_s(self) -> float:
        return self.last_at - self.first_at

    def add(self, now: float, ttl_s: float) -> Takeovers:
        """Count a takeover. Counting starts again if the previous one was too long ago, or before a reboot."""
        if self.count and 0 <= now - self.last_at <= min(ttl_s, MAX_LOOP_GAP_S):
            return Takeovers(self.count + 1, self.first_at, now)
        return Takeovers(1, now, now)

    def is_crash_loop(self, ttl_s: float) -> bool:
        """Return whether crashing processes have kept renewing one etcd lease for longer than `ttl_s`."""
        return self.count >= MIN_LOOP_RESTARTS and self.duration_s > ttl_s
