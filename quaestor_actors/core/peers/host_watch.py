"""Tracks the hosts that run one etcd together, and declares a host lost when it misses several checks."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.cluster.snapshot_states import EtcdHostState
from quaestor_actors.util.data_classes import dataclass

MISSED_CHECKS_UNTIL_HOST_LOST = 2
"""The number of missed answers after which a host is lost. On a busy machine, one may come too late."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchedHost:
    """The state of one host of a shared etcd, as the checks so far have found it."""

    etcd_host_state: EtcdHostState | None = None
    """The state of the host, or None if the host has not been checked often enough."""
    since: float | None = None
    """The Unix time at which the host entered its state, or None before the first check."""
    missed_checks: int = 0


def record_host_check(known: WatchedHost, answer: EtcdHostState, now: float) -> WatchedHost:
    """Return a host's state, updated with the result of one more check."""
    misses = known.missed_checks + 1 if answer is EtcdHostState.LOST else 0
    if answer is known.etcd_host_state or 0 < misses < MISSED_CHECKS_UNTIL_HOST_LOST:
        return replace(known, missed_checks=misses)
    return WatchedHost(
        etcd_host_state=answer, since=None if known.etcd_host_state is None else now, missed_checks=misses
    )
