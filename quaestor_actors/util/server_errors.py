"""Defines which gRPC status codes count as failures of the server, rather than errors of its caller."""

from __future__ import annotations

import grpc

SERVER_ERROR_CODES = frozenset(
    (
        grpc.StatusCode.UNKNOWN,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.RESOURCE_EXHAUSTED,
        grpc.StatusCode.UNIMPLEMENTED,
        grpc.StatusCode.INTERNAL,
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.DATA_LOSS,
    )
)
"""The status codes that count as server failures: those of OpenTelemetry, and RESOURCE_EXHAUSTED.

A server without memory refuses each call at once, and would look idle. OpenTelemetry's list is at
https://opentelemetry.io/docs/specs/semconv/rpc/grpc/.
"""

SHUTDOWN_REFUSAL = grpc.StatusCode.UNAVAILABLE, "the server is ending"
OVERLOAD_REFUSAL = (
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    "the server has as many requests as its maximum_concurrent_rpcs allows",
)
DEADLINE_REFUSAL = grpc.StatusCode.RESOURCE_EXHAUSTED, "the server is overloaded, and would miss the call's deadline"

SDK_REFUSALS = frozenset((SHUTDOWN_REFUSAL, OVERLOAD_REFUSAL, DEADLINE_REFUSAL))
"""The statuses by which the SDK's servers say that they have not begun a call."""

SLOT_KEY = "quaestor-slot-bin"
"""The metadata by which a channel of 0.5.0 marks a call that has come through a queue. Its value names the service."""

REFUSAL_TRAILER = "quaestor-refused", "1"
"""The trailer that comes with each of `SDK_REFUSALS`, unless a server has only passed it on from a call of its own."""
