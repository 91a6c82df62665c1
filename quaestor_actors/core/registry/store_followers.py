"""Estimates whether balancers that cannot be asked directly already know a new location.

This is the registry's answer to an `SuccessorOfferQuery` on their behalf.

They are the balancers outside the cluster, of lost hosts, and of hosts with an earlier version. They watch the store.
So the new location must be there, and they get a moment to check it.
"""

from __future__ import annotations

from quaestor_actors.core.offer_question import SuccessorOfferQuery
from quaestor_actors.core.registry.registrar_state import RegistrarState

BALANCER_PROPAGATION_DELAY_S = 0.5
"""The seconds that a balancer needs to read a new location from etcd and check its health and load.

`recent_writes` keeps its entries for at least this long.
"""


def explain_unpropagated_location(state: RegistrarState, question: SuccessorOfferQuery, now: float) -> str:
    """Return why balancers that watch etcd may know the replaced locations but not yet the new one.

    The text is empty if there is no such reason.
    """
    if state.view is None:
        return "has not read the store yet"
    keys = {
        each.location.address: key
        for key, each in state.stored_locations.items()
        if (each.location.scope, each.location.service_name) == ("", question.service)
    }
    if not any(address in keys for address in question.replaced):
        return ""
    subject = f"{question.service} at {question.address}"
    if question.address not in keys:
        return f"has not stored {subject}" + ("" if state.last_error is None else f": {state.last_error.reason}")
    written = state.recent_writes.get(keys[question.address])
    # The watch may bring a key before the answer to its write.
    is_recent = (
        state.is_writing and state.last_error is None
        if written is None
        else now < written[1] + BALANCER_PROPAGATION_DELAY_S
    )
    return f"has only just stored {subject}" if is_recent else ""
