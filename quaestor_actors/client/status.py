"""Tells what the status of a try shows about its call and its member.

A server may pass on any status from a call of its own, and gRPC's texts change with its versions. So no text alone
shows that a call was not begun: that takes the SDK's trailer, or the state of the connection. A text can take the blame
from a member, and that of a broken connection exempts a repeat from the budget, but not from `max_tries`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import grpc

from quaestor_actors.client.connections import Connection, read_state
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.util.server_errors import REFUSAL_KEY, SDK_REFUSALS, SERVER_ERROR_CODES

MAX_METADATA_BYTES = 8_000
"""From about so many on, gRPC's servers refuse a call."""

_LARGE_MESSAGE = re.compile("larger than max|exceeds (the )?maximum")
"""As the libraries of C, Go and Node.js say it, and those of Java and .NET."""
_BROKEN_CONNECTION = re.compile("Socket closed|Connection reset|Broken pipe|Stream removed|Cancelling all calls")
"""The state of a connection may show its end a moment later than its calls do."""
_NOT_CONNECTED = "failed to connect to all addresses"
_OWN_CANCELLATION = re.compile("Locally cancelled|Channel closed|Cancelled upon garbage collection")
_AGENT_OPTION = "grpc.secondary_user_agent"
_BAD_METADATA = grpc.StatusCode.INTERNAL, "Invalid metadata"
_BAD_ARGUMENTS = {
    (grpc.StatusCode.INTERNAL, "Exception serializing request!"),
    (grpc.StatusCode.UNKNOWN, "Exception iterating requests!"),
    _BAD_METADATA,
}
"""The statuses with which the client's own gRPC ends a call for what its caller has given it."""


class Status(NamedTuple):
    end: End
    code: grpc.StatusCode | None = None
    details: str = ""
    is_too_large: bool = False
    """A message, the metadata or the member's error is too large for gRPC, and would be at any member."""


SUCCEEDED = Status(End.ANSWERED, grpc.StatusCode.OK)
CANCELLED = Status(End.CANCELLED)
"""Also for a try that the caller's own code has ended."""
UNSENDABLE = Status(End.WITHDRAWN)
"""For a try whose arguments gRPC has refused."""


def name_member(location: ServiceLocation, options: Sequence[tuple[str, Any]]) -> Sequence[tuple[str, Any]]:
    """Return the options for a channel whose `user-agent` has its member's address, which a refusal must repeat."""
    own = dict(reversed(options)).get(_AGENT_OPTION, "")
    return (_AGENT_OPTION, f"{own} {_name(location)}".lstrip()), *options


def read_status(
    ended: Any,
    connection: Connection[ServiceLocation, Any],
    metadata: Iterable[tuple[str, Any]] | None,
    *,
    is_followed: bool = False,
    streams_responses: bool = False,
) -> Status:
    """`ended` is gRPC's error or synchronous call, and `metadata` those that were sent.

    A call that `is_followed` to its end has no deadline, so a status that speaks of one is the member's answer.
    """
    code, details = ended.code(), ended.details() or ""
    is_cancelled = code is grpc.StatusCode.CANCELLED and (not is_followed or _OWN_CANCELLATION.match(details))
    if code is grpc.StatusCode.DEADLINE_EXCEEDED and not is_followed:
        end = End.EXPIRED_RUNNING
    elif is_followed and (code, details) == _BAD_METADATA:
        end = End.WITHDRAWN
    elif is_cancelled or (code, details) in _BAD_ARGUMENTS:
        end = End.CANCELLED
    elif code not in SERVER_ERROR_CODES:
        end = End.ANSWERED if code is grpc.StatusCode.OK else End.REJECTED
    elif (code, details) in SDK_REFUSALS and _is_own_refusal(ended, connection.location):
        end = End.REFUSED
    elif code is grpc.StatusCode.UNAVAILABLE:
        end = _explain_unavailable(details, connection)
    elif code is grpc.StatusCode.RESOURCE_EXHAUSTED and "metadata size exceeds" in details:
        is_own = sum(len(key) + len(value) for key, value in metadata or ()) > MAX_METADATA_BYTES
        return Status(End.REJECTED if is_own else End.FAILED, code, details, is_too_large=True)
    elif code is grpc.StatusCode.RESOURCE_EXHAUSTED and _LARGE_MESSAGE.search(details):
        # The client's gRPC cancels a stream for a large response, while the member may go on.
        is_cut = streams_responses and not details.startswith("SERVER")
        return Status(End.CANCELLED if is_cut else End.REJECTED, code, details, is_too_large=True)
    else:
        end = End.FAILED
    return Status(end, code, details)


def _name(location: ServiceLocation) -> str:
    return f"quaestor/{location.address}"


def _is_own_refusal(ended: Any, location: ServiceLocation) -> bool:
    trailers = ended.trailing_metadata() or ()
    return any(key == REFUSAL_KEY and _name(location) in value.split() for key, value in trailers)


def _explain_unavailable(details: str, connection: Connection[ServiceLocation, Any]) -> End:
    try:
        state = read_state(connection.channel, connects=False)
    except ValueError:
        state = grpc.ChannelConnectivity.SHUTDOWN
    # After this call has lost the connection, another one may have failed to renew it.
    if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE and details.startswith(_NOT_CONNECTED):
        return End.UNREACHED
    is_lost = state is not grpc.ChannelConnectivity.READY or _BROKEN_CONNECTION.search(details)
    return End.LOST if is_lost else End.FAILED
