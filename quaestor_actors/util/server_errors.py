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

REFUSAL_KEY = "quaestor-refused"
"""The trailer that comes with each of `SDK_REFUSALS`. It repeats the call's `user-agent`.

A channel names the member's address in that header. So it knows a refusal that a server has only passed on.
"""
