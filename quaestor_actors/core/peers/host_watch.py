"""Judges which of the hosts that keep an etcd together are missing, and what this means for the others."""

from __future__ import annotations

from dataclasses import dataclass, replace

from quaestor_actors.cluster.snapshot_states import EtcdHostState

MISSES_UNTIL_LOST = 2
"""The number of missed answers after which a host is lost. On a busy machine, one may come too late."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchedHost:
    """What is known about a host."""

    state: EtcdHostState | None = None
    """The state of the host; None: it has not been checked often enough."""
    since: float | None = None
    """The time at which the state began, in seconds since the epoch; None: before the first check."""
    misses: int = 0


def record_host_check(known: WatchedHost, answer: EtcdHostState, now: float) -> WatchedHost:
    """Return what is known about a host after one more check."""
    misses = known.misses + 1 if answer is EtcdHostState.LOST else 0
    if answer is known.state or 0 < misses < MISSES_UNTIL_LOST:
        return replace(known, misses=misses)
    return WatchedHost(state=answer, since=None if known.state is None else now, misses=misses)
