"""Builds the client's requests of `TakeSlots`."""

from __future__ import annotations

import math
import os
import sys
from pathlib import PurePath

from quaestor_actors.client.retries import CallTries
from quaestor_actors.client.ticket import Ticket
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest

_MAX_UINT32 = 2**32 - 1
_CALLERS_FAULTS = End.REJECTED, End.INVALID
_WIRE_ENDS = {
    End.ANSWERED: SlotRequest.ANSWERED,
    End.REJECTED: SlotRequest.ANSWERED,
    End.UNREAD: SlotRequest.ANSWERED,
    End.LATE: SlotRequest.ANSWERED,
    End.FAILED: SlotRequest.FAILED,
    End.REFUSED: SlotRequest.REFUSED,
    End.CANCELLED: SlotRequest.ABANDONED,
    End.EXPIRED_RUNNING: SlotRequest.ABANDONED,
    End.LOST: SlotRequest.ABANDONED,
    End.WITHDRAWN: SlotRequest.UNUSED,
    End.EXPIRED_WAITING: SlotRequest.UNUSED,
    End.UNREACHED: SlotRequest.UNUSED,
    End.INVALID: SlotRequest.UNUSED,
}


def describe_client(scope: str, service: str, *, is_resumed: bool) -> SlotRequest:
    """Return the first request of a stream."""
    program = PurePath("".join(sys.argv[:1])).name.encode(errors="replace").decode()
    name = f"{'python' if program in {'', '-', '-c'} else program} (pid {os.getpid()})"
    return SlotRequest(scope=scope, service_name=service, client_name=name, is_resumed=is_resumed, sends_receipts=True)


def describe_ticket(ticket: Ticket, now: float) -> SlotRequest:
    """Return the request that asks for a slot, or says where the call has one. The latter is also the receipt."""
    tries, request = ticket.tries, _describe_call(ticket.tries, ticket.measure_work_s(now), now)
    timeout_ms = (ticket.deadline - tries.began_at) * 1000
    request.call, request.place = ticket.number, ticket.turn.since
    limit_ms = max(0, math.ceil(timeout_ms)) if timeout_ms < _MAX_UINT32 else 0
    request.timeout_ms, request.max_wait_ms = (limit_ms, 0) if tries.limits_work else (0, limit_ms)
    request.is_background, request.patience_ms = ticket.turn.is_background, _to_ms(tries.patience_s)
    request.input, request.left_ms, request.is_left = tries.input, _to_ms(tries.left_s), ticket.is_left
    request.avoid.extend(each.address for each in ticket.avoided)
    if ticket.member is not None:
        request.runs_at, request.running_ms = ticket.member.location.address, _to_ms(now - (ticket.used_at or now))
    return request


def describe_end(ticket: Ticket, end: End, *, is_repeated: bool) -> SlotRequest:
    request = SlotRequest(call=ticket.number, end=_WIRE_ENDS[end], result="repeated" if is_repeated else end.result)
    request.is_rejected, request.left_ms = end in _CALLERS_FAULTS, _to_ms(ticket.tries.left_s)
    request.is_cut, request.is_unavailable, request.tries = ticket.is_cut, ticket.is_unavailable, ticket.tries.sent
    if end is End.UNREACHED and ticket.member is not None:
        request.avoid.append(ticket.member.location.address)
    return request


def describe_result(tries: CallTries, end: End, now: float) -> SlotRequest:
    """Return the request that has a call counted of which the balancer has no ticket."""
    request = _describe_call(tries, tries.worked_s, now)
    request.result, request.runs_at, request.is_rejected = end.result, tries.last_address, end in _CALLERS_FAULTS
    return request


def _describe_call(tries: CallTries, worked_s: float, now: float) -> SlotRequest:
    return SlotRequest(
        request_id=tries.request_id,
        caller=tries.caller,
        method=tries.method,
        size=tries.size,
        tries=tries.sent,
        is_stored=tries.is_stored,
        waited_ms=_to_ms(now - tries.began_at),
        worked_ms=_to_ms(worked_s),
    )


def _to_ms(seconds: float) -> int:
    return max(0, min(int(seconds * 1000), _MAX_UINT32))
