"""Counts the result of a call in a `ServiceLoad`, as its client sees it."""

from __future__ import annotations

from time import monotonic

import grpc

from quaestor_actors.util.server_errors import SERVER_ERRORS
from quaestor_actors.worker.load import ServiceLoad

EARLY_S = 0.02
EARLY_PART = 0.05
"""A client's deadline passes before the server's, because gRPC rounds a timeout up and the request takes time. A call
that its client leaves so shortly before the deadline, in seconds or as a part of the timeout, has timed out."""

NO_DEADLINE_S = 1e9
"""A synchronous server gives a call without a deadline more time than this."""


class CallResult:
    """The result of one call, which counts once. Thread-safe."""

    def __init__(self, load: ServiceLoad, remaining_s: float | None) -> None:
        """Begin a call that has this time left."""
        self._uncounted = [load]
        self._remaining_s = None if remaining_s is None or remaining_s > NO_DEADLINE_S else remaining_s
        self._began_at = monotonic()

    @property
    def has_deadline(self) -> bool:
        """Whether the call can time out."""
        return self._remaining_s is not None

    def count_status(self, code: grpc.StatusCode | None) -> None:
        """Count the status with which the method has ended; None: OK. After the deadline, the client has none."""
        is_late = self._remaining_s is not None and monotonic() >= self._began_at + self._remaining_s
        if (load := self._take()) is None:
            return
        if is_late or code in SERVER_ERRORS:
            load.add_failure()
        else:
            load.add_answer()

    def count_departure(self) -> None:
        """Count that the client has left before the method's end: a failure at the deadline, and else nothing."""
        load, remaining_s = self._take(), self._remaining_s
        if load is None or remaining_s is None:
            return
        if monotonic() >= self._began_at + remaining_s - max(EARLY_S, EARLY_PART * remaining_s):
            load.add_failure()

    def _take(self) -> ServiceLoad | None:
        try:
            return self._uncounted.pop()
        except IndexError:
            return None
