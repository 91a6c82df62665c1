"""Tells what the status of a try shows about its call and its member.

A server may pass on any status from a call of its own, and gRPC's texts change with its versions. So no text alone
shows that a call was not begun: that takes the SDK's trailer, or the state of the connection. A text can take the blame
from a member, and that of a broken connection exempts the call's repeat from the budget, but not from `max_tries`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from enum import Enum, auto
from typing import Any, NamedTuple

import grpc

from quaestor_actors.client.connections import Connection, read_state
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.util.server_errors import REFUSAL_TRAILER, SDK_REFUSALS, SERVER_ERROR_CODES

MAX_METADATA_BYTES = 8_000
"""From about so many on, gRPC's servers refuse a call."""

_LARGE_MESSAGE = re.compile("larger than max|exceeds (the )?maximum")
"""As the libraries of C, Go and Node.js say it, and those of Java and .NET."""
_BROKEN_CONNECTION = re.compile("Socket closed|Connection reset|Broken pipe|Stream removed|Cancelling all calls")
"""The state of a connection may show its end a moment later than its calls do."""
_NOT_CONNECTED = "failed to connect to all addresses"
_BAD_ARGUMENTS = {
    (grpc.StatusCode.INTERNAL, "Exception serializing request!"),
    (grpc.StatusCode.UNKNOWN, "Exception iterating requests!"),
    (grpc.StatusCode.INTERNAL, "Invalid metadata"),
}
"""The statuses with which the client's own gRPC ends a call for what its caller has given it."""


class Cause(Enum):
    ANSWER = auto()
    """The call has succeeded, or the mistake is the caller's."""
    FAILURE = auto()
    LONG_ERROR = auto()
    """The member's error is too long for gRPC, which puts RESOURCE_EXHAUSTED in its place."""
    GIVEN_UP = auto()
    """The call was cancelled, or has reached its deadline."""
    LOST_CONNECTION = auto()
    NO_CONNECTION = auto()
    REFUSAL = auto()


class Status(NamedTuple):
    cause: Cause
    code: grpc.StatusCode | None = None
    details: str = ""


SUCCEEDED = Status(Cause.ANSWER, grpc.StatusCode.OK)
CANCELLED = Status(Cause.GIVEN_UP)
"""Also for a try that the caller's own code has ended."""


def read_status(
    ended: Any, connection: Connection[ServiceLocation, Any], metadata: Iterable[tuple[str, Any]] | None
) -> Status:
    """`ended` is gRPC's error or synchronous call, and `metadata` those that were sent."""
    code, details = ended.code(), ended.details() or ""
    if code in {grpc.StatusCode.CANCELLED, grpc.StatusCode.DEADLINE_EXCEEDED} or (code, details) in _BAD_ARGUMENTS:
        cause = Cause.GIVEN_UP
    elif code not in SERVER_ERROR_CODES:
        cause = Cause.ANSWER
    elif (code, details) in SDK_REFUSALS and REFUSAL_TRAILER in tuple(ended.trailing_metadata() or ()):
        cause = Cause.REFUSAL
    elif code is grpc.StatusCode.UNAVAILABLE:
        cause = _explain_unavailable(details, connection)
    elif code is grpc.StatusCode.RESOURCE_EXHAUSTED and "metadata size exceeds" in details:
        is_own = sum(len(key) + len(value) for key, value in metadata or ()) > MAX_METADATA_BYTES
        cause = Cause.ANSWER if is_own else Cause.LONG_ERROR
    else:
        is_large = code is grpc.StatusCode.RESOURCE_EXHAUSTED and _LARGE_MESSAGE.search(details)
        cause = Cause.ANSWER if is_large else Cause.FAILURE
    return Status(cause, code, details)


def _explain_unavailable(details: str, connection: Connection[ServiceLocation, Any]) -> Cause:
    try:
        state = read_state(connection.channel, connects=False)
    except ValueError:
        state = grpc.ChannelConnectivity.SHUTDOWN
    # After this call has lost the connection, another one may have failed to renew it.
    if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE and details.startswith(_NOT_CONNECTED):
        return Cause.NO_CONNECTION
    is_lost = state is not grpc.ChannelConnectivity.READY or _BROKEN_CONNECTION.search(details)
    return Cause.LOST_CONNECTION if is_lost else Cause.FAILURE
