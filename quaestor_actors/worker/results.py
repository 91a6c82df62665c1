"""Counts each call in a `ServiceLoad` as answered or failed, from the client's point of view."""

from __future__ import annotations

from time import monotonic
from typing import Any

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

_OK_CODES = (None, grpc.StatusCode.OK)


class CallOutcomeRecorder:
    """Counts one call as answered or failed in a `ServiceLoad`, at most once. Thread-safe."""

    def __init__(self, load: ServiceLoad, remaining_s: float | None) -> None:
        """Start timing a call that has `remaining_s` seconds until its deadline."""
        self._service_load_until_counted = [load]
        self._call_timeout_s = None if remaining_s is None or remaining_s > NO_DEADLINE_THRESHOLD_S else remaining_s
        self._began_at = monotonic()
        self.has_deadline = self._call_timeout_s is not None

    def is_late(self) -> bool:
        """Return whether the call's deadline has passed."""
        return self._call_timeout_s is not None and monotonic() >= self._began_at + self._call_timeout_s

    def count_status(self, code: grpc.StatusCode | None) -> None:
        """Count the call as answered or failed according to its final status, where None means OK.

        After the deadline, any status counts as a failure.
        """
        if (load := self._take_load_unless_already_counted()) is None:
            return
        if self.is_late() or code in SERVER_ERROR_CODES:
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


class CountingSerializer:
    """Serializes the responses of one call, and counts the call as failed if that fails.

    gRPC serializes a single response after the method has returned. So only then is such a call counted as answered.
    """

    __slots__ = ("_accepted_types", "_is_stream", "_serializer", "outcome")

    def __init__(self, handler: grpc.RpcMethodHandler[Any, Any], accepted_types: tuple[type, ...]) -> None:
        """Wrap the serializer of a handler. `accepted_types` are the results of it that the server can send."""
        self._serializer = handler.response_serializer
        self._is_stream = handler.response_streaming
        self._accepted_types = accepted_types
        self.outcome: CallOutcomeRecorder | None = None
        """The recorder of the call, from the start of its method."""

    def count_method_end(self, code: grpc.StatusCode | None) -> None:
        """Count the call by the status with which its method has ended, unless serializing has yet to decide."""
        outcome = self.outcome
        if outcome is not None and (self._is_stream or code not in _OK_CODES or outcome.is_late()):
            outcome.count_status(code)

    def serialize(self, response: Any) -> Any:
        """Return what the handler's serializer returns."""
        is_serialized = False
        try:
            data = response if self._serializer is None else self._serializer(response)
            is_serialized = isinstance(data, self._accepted_types)
            return data
        finally:
            if self.outcome is not None and not (is_serialized and self._is_stream):
                self.outcome.count_status(None if is_serialized else grpc.StatusCode.INTERNAL)
