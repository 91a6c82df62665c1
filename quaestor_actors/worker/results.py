"""Counts each call in a `ServiceLoad` as answered or failed, from the client's point of view."""

from __future__ import annotations

from time import monotonic

import grpc

from quaestor_actors.util.server_errors import SERVER_ERROR_CODES
from quaestor_actors.worker.load import ServiceLoad

MIN_DEADLINE_TOLERANCE_S = 0.02
DEADLINE_TOLERANCE_FRACTION = 0.05
"""How long before a call's deadline a disconnect still counts as a timeout, as a fraction of the timeout.

This tolerance is at least `MIN_DEADLINE_TOLERANCE_S`. It is needed because the client's deadline passes before the
server's: gRPC rounds a timeout up, and the request takes time to arrive.
"""

NO_DEADLINE_THRESHOLD_S = 1e9
"""The remaining seconds above which a call on a synchronous server counts as having no deadline."""


class CallOutcomeRecorder:
    """Counts one call as answered or failed in a `ServiceLoad`, at most once. Thread-safe."""

    def __init__(self, load: ServiceLoad, remaining_s: float | None) -> None:
        """Start timing a call that has `remaining_s` seconds until its deadline."""
        self._service_load_until_counted = [load]
        self._call_timeout_s = None if remaining_s is None or remaining_s > NO_DEADLINE_THRESHOLD_S else remaining_s
        self._began_at = monotonic()
        self.has_deadline = self._call_timeout_s is not None

    def count_status(self, code: grpc.StatusCode | None) -> None:
        """Count the call as answered or failed according to its final status, where None means OK.

        After the deadline, any status counts as a failure.
        """
        is_late = self._call_timeout_s is not None and monotonic() >= self._began_at + self._call_timeout_s
        if (load := self._take_load_unless_already_counted()) is None:
            return
        if is_late or code in SERVER_ERROR_CODES:
            load.add_failure()
        else:
            load.add_answer()

    def count_client_disconnect(self) -> None:
        """Count the call as failed if its client has disconnected at the deadline.

        If the client has left earlier, the call is not counted at all.
        """
        load, remaining_s = self._take_load_unless_already_counted(), self._call_timeout_s
        if load is None or remaining_s is None:
            return
        if monotonic() >= self._began_at + remaining_s - max(
            MIN_DEADLINE_TOLERANCE_S, DEADLINE_TOLERANCE_FRACTION * remaining_s
        ):
            load.add_failure()

    def _take_load_unless_already_counted(self) -> ServiceLoad | None:
        try:
            return self._service_load_until_counted.pop()
        except IndexError:
            return None
