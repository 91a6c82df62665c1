"""Judges which of the hosts that keep an etcd together are missing, and what this means for the others."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import StrEnum

MISSES = 2
"""A host is lost when it has not answered so often. On a busy machine, one answer may come too late."""


class HostState(StrEnum):
    """The state of a host, as another one sees it."""

    SERVES = "serves"
    WAITS = "waits"
    """It answers, and its etcd does not: there is no majority, or etcd does not run."""
    LOST = "lost"


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchedHost:
    """What is known about a host."""

    state: HostState | None = None
    """None: it was not asked often enough."""
    since: float | None = None
    """When the state began, in seconds since the epoch; None: before the first look."""
    misses: int = 0


def looked(known: WatchedHost, answer: HostState, now: float) -> WatchedHost:
    """Return what is known after one more look."""
    misses = known.misses + 1 if answer is HostState.LOST else 0
    if answer is known.state or 0 < misses < MISSES:
        return replace(known, misses=misses)
    return WatchedHost(state=answer, since=None if known.state is None else now, misses=misses)
