"""Makes calls for a pool, as its adapter would."""

from itertools import count

from quaestor_actors.core.balancing.calls import Call, Client
from quaestor_actors.core.balancing.turn import Turn

_NUMBERS = count(1)


def make_call(*, began_at=0.0, client=None, caller=None, number=None, is_background=False, **fields):
    """Without a client, the call has one of its own."""
    client, number = client or Client(), number or next(_NUMBERS)
    place = Turn(is_background=is_background, since=began_at, number=number)
    return Call(client=client, caller=caller or client.caller, number=number, began_at=began_at, place=place, **fields)


def find_address(call):
    """Return where a call has got its slot, or None while it waits."""
    return call.slot and call.slot.address
