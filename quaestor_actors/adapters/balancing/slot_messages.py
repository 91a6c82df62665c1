"""Translates between the messages of `TakeSlots` and a pool. Only this knows the several meanings of a field."""

from __future__ import annotations

import math
import random
from collections.abc import Sequence
from urllib.parse import unquote

from quaestor_actors.core.balancing.call_result import CallResult, End
from quaestor_actors.core.balancing.calls import Call, Caller, Client
from quaestor_actors.core.balancing.effects import AskForPing, EndPassingOn, Grant, NameHeir, Overrun, Refuse
from quaestor_actors.core.balancing.pool import Pool
from quaestor_actors.core.balancing.traffic import name_client
from quaestor_actors.core.balancing.turn import Turn
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest, SlotResponse
from quaestor_actors.util.printable import make_printable

MAX_DIGEST_BYTES = 32

_REPEATED = "repeated"
"""In the place of a result: only a try has ended, and the call goes on."""
_BY_BOTH: dict[tuple[int, str], End] = {
    (SlotRequest.ANSWERED, CallResult.CANCELLED): End.UNREAD,
    (SlotRequest.ANSWERED, CallResult.EXPIRED_RUNNING): End.LATE,
    (SlotRequest.ABANDONED, CallResult.FAILED): End.LOST,
    (SlotRequest.ABANDONED, _REPEATED): End.LOST,
    (SlotRequest.UNUSED, CallResult.FAILED): End.UNREACHED,
    (SlotRequest.UNUSED, CallResult.CANCELLED): End.WITHDRAWN,
    (SlotRequest.UNUSED, _REPEATED): End.WITHDRAWN,
}
"""Otherwise the result decides, and without one the wire's end."""
_BY_RESULT = {each.value: End[each.name] for each in CallResult}
_BY_WIRE_END = {SlotRequest.ANSWERED: End.ANSWERED, SlotRequest.FAILED: End.FAILED, SlotRequest.REFUSED: End.REFUSED}


def parse_client(first: SlotRequest, peer: str) -> Client:
    caller = Caller(name_stream(first, peer))
    return Client(caller=caller, network=name_client(peer, "queue"), sends_receipts=first.sends_receipts)


def name_stream(first: SlotRequest, peer: str) -> str:
    """`peer` is gRPC's, such as `ipv4:10.0.0.7:41234`."""
    where = "via" if first.is_relayed else "at"
    return f"{make_printable(first.client_name) or 'a client'} {where} {unquote(peer).partition(':')[2]}"


def is_ping(request: SlotRequest) -> bool:
    return not request.call and decode_end(request) is None


def tell_pool(pool: Pool, client: Client, request: SlotRequest, now: float) -> None:
    """Pass on a request that is about a call."""
    if not request.call:
        if (end := decode_end(request)) is not None:
            pool.count(_parse_call(pool, client, request, now), end, address=make_printable(request.runs_at), now=now)
    elif request.end:
        _tell_end(pool, client, request, now)
    elif request.runs_at:
        running_s = min(request.running_ms, request.worked_ms, request.waited_ms) / 1000
        call = _parse_call(pool, client, request, now)
        call.worked_s -= running_s
        pool.claim(call, make_printable(request.runs_at), running_s=running_s, now=now)
        if request.is_left:
            pool.abandon(client.calls[request.call], is_unanswered=bool(request.left_ms))
    else:
        pool.enter(_parse_call(pool, client, request, now), now=now)


def decode_end(request: SlotRequest) -> End | None:
    """Return None if the request says no more than that nobody waits for the call."""
    end, result = request.end, request.result
    if request.is_rejected and end == SlotRequest.ANSWERED:
        return End.REJECTED
    if request.is_rejected and result == CallResult.REFUSED:
        return End.INVALID
    return _BY_BOTH.get((end, result)) or _BY_RESULT.get(result) or _BY_WIRE_END.get(end)


def _tell_end(pool: Pool, client: Client, request: SlotRequest, now: float) -> None:
    if (call := client.calls.get(request.call)) is not None:
        end = decode_end(request) or call.name_end(may_be_sent=request.end != SlotRequest.UNUSED, now=now)
        call.left_s, call.earlier_tries = request.left_ms / 1000 or math.inf, max(call.earlier_tries, request.tries)
        if call.slot is not None and request.is_unavailable:
            pool.doubt(call.slot.address, now=now)
        if call.slot is not None and call.slot.death is None:
            call.slot.is_cut = request.is_cut or end is End.LOST
        pool.end(call, end, is_repeated=request.result == _REPEATED, now=now)
    if request.avoid:
        pool.avoid(client, request.avoid, now=now)
    if request.next_call and (call := client.calls.get(request.next_call)) is not None:
        pool.pass_on(call, make_printable(request.runs_at), now=now)


def _parse_call(pool: Pool, client: Client, request: SlotRequest, now: float) -> Call:
    began_at = now - request.waited_ms / 1000
    since = request.place if request.HasField("place") and math.isfinite(request.place) else began_at
    return Call(
        client=client,
        caller=pool.callers.find(make_printable(request.caller)) if request.caller else client.caller,
        number=request.call,
        id=make_printable(request.request_id) or f"{random.getrandbits(64):016x}",
        method=make_printable(request.method),
        size=request.size if request.HasField("size") else None,
        input=request.input[:MAX_DIGEST_BYTES],
        began_at=began_at,
        deadline=began_at + (request.timeout_ms / 1000 or math.inf),
        patience_s=request.patience_ms / 1000 or math.inf,
        max_wait_s=request.max_wait_ms / 1000 or math.inf,
        is_stored=request.is_stored,
        place=Turn(is_background=request.is_background, since=since, number=request.call),
        avoided=set(request.avoid),
        earlier_tries=request.tries,
        worked_s=min(request.worked_ms, request.waited_ms) / 1000,
    )


def encode_pong(*, is_cut_off: bool, obstacle: str, order: Sequence[str]) -> bytes:
    pong = SlotResponse(takes_receipts=True, is_cut_off=is_cut_off, obstacle=obstacle, queue_balancers=order)
    return pong.SerializeToString()


def encode_effect(
    effect: Grant | NameHeir | EndPassingOn | Refuse | Overrun | AskForPing, *, names_heirs: bool = False
) -> tuple[Client, SlotResponse]:
    match effect:
        case Grant(slot, may_pass_on, unproven_s):
            pass_on_ms = round(slot.call.client.distance.usual_grant_s * 1000) if may_pass_on else 0
            return slot.call.client, SlotResponse(
                call=slot.call.number,
                address=slot.address,
                use_by_ms=math.ceil((slot.lapses_at - slot.call.began_at) * 1000),
                wants_receipt=slot.wants_receipt,
                may_cancel=slot.may_cancel,
                pass_on_ms=0 if names_heirs else pass_on_ms,
                pass_to_heir_ms=pass_on_ms if names_heirs else 0,
                unproven_ms=None if unproven_s is None else round(unproven_s * 1000),
            )
        case NameHeir(call):
            return call.client, SlotResponse(heir=call.number)
        case EndPassingOn(client):
            return client, SlotResponse(ends_passing_on=True)
        case Refuse(call, reason, is_bad_input):
            return call.client, SlotResponse(call=call.number, refusal=reason, is_bad_input=is_bad_input)
        case Overrun(call, reason):
            return call.client, SlotResponse(call=call.number, overrun=reason)
        case AskForPing(client):
            return client, SlotResponse(wants_ping=True)
