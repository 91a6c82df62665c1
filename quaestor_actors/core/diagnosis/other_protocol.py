"""Says in plain words that a gRPC client has met a server of another protocol."""

from __future__ import annotations

HTTP1_ANSWER_TEXT = "the server answers in HTTP/1, not in gRPC"
UNKNOWN_ANSWER_TEXT = "the server does not answer in HTTP/2, which gRPC needs"


def describe_other_protocol(grpc_error: str) -> str:
    """Return what gRPC's error message shows about the server's protocol, or "" if it is about something else."""
    if "Trying to connect an http1.x server" in grpc_error:
        return HTTP1_ANSWER_TEXT
    return UNKNOWN_ANSWER_TEXT if "Failed parsing HTTP/2" in grpc_error else ""
