"""How commands and the API wait for the next status of the hosts, and for a change."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.retries import poll_until
from quaestor_actors.operations.waiting.goals import GoalProgress
from quaestor_actors.operations.waiting.outcome import ChangeEvaluation, RequestedChange, judge_change

FIRST_PAUSE_S = 0.01
"""The seconds before the second look at the status. Many changes are complete after some milliseconds."""
MAX_WAIT_S = 0.5
"""The seconds after which an unchanged status comes again, so that a waiter can show its progress."""


class Look(NamedTuple):
    """The hosts at one moment, or else why the cluster does not answer."""

    hosts: Mapping[str, HostView]
    outage: NotRunningError | None = None


def watch_hosts(find: Callable[[], RunningCluster], deadline: float, *, only_here: bool = False) -> Iterator[Look]:
    """Yield the current status, and each next one until a monotonic time. Whoever waits for a status gets it here.

    The cluster holds each request until something changes. An outage does not end this, because the members keep
    running while their cluster's actors are replaced.

    Args:
        find: returns the cluster, which may start or stop meanwhile.
        deadline: `math.inf` for none.
        only_here: leave out the other hosts, and give this one the name `LOCAL_HOST_PLACEHOLDER`.
    """
    asked_at, max_wait_s = time.perf_counter(), 0.0
    for _ in poll_until(deadline, pause_s=FIRST_PAUSE_S):
        try:
            cluster = find()
            wait_s = max(0.0, min(max_wait_s, deadline - time.monotonic()))
            if wait_s:
                look = _get_shared_looks(cluster.directory, only_here=only_here).fetch(cluster, asked_at, wait_s)
            else:
                # The cluster may be holding the shared request.
                look = Look(cluster.fetch_hosts(only_here=only_here))
        except NotRunningError as error:
            look = Look({}, error)
        yield look
        asked_at, max_wait_s = time.perf_counter(), MAX_WAIT_S


class _SharedLooks:
    """Lets all threads that wait at the same time, such as those of the API's clients, share each request."""

    def __init__(self, *, only_here: bool) -> None:
        self._only_here = only_here
        self._lock = threading.RLock()
        self._last, self._begun_at = Look({}), 0.0

    def fetch(self, cluster: RunningCluster, not_before: float, wait_s: float) -> Look:
        with self._lock:
            if self._begun_at <= not_before:
                begun_at = time.perf_counter()
                try:
                    self._last = Look(cluster.fetch_hosts(only_here=self._only_here, wait_s=wait_s))
                except NotRunningError as error:
                    self._last = Look({}, error)
                self._begun_at = begun_at
            return self._last


@cache
def _get_shared_looks(_directory: Path, *, only_here: bool) -> _SharedLooks:
    return _SharedLooks(only_here=only_here)


def follow_change(
    find: Callable[[], RunningCluster], change: RequestedChange, deadline: float
) -> Iterator[tuple[ChangeEvaluation, Look]]:
    """Yield how far a change is, until it is complete or has failed. If the last one is open, the time is over."""
    for look in watch_hosts(find, deadline, only_here=not change.names_hosts):
        outcome = judge_change(change, look.hosts)
        for remark in outcome.remarks:
            emit_remark(remark)
        yield outcome, look
        if outcome.progress is not GoalProgress.OPEN:
            return
