"""The registry's answer to an `OfferQuestion`, in place of the balancers that nobody can ask.

Those are balancers outside the cluster, of lost hosts, and of hosts with an earlier version. They follow the store. So
the new location must be there, and they get a moment to check it.
"""

from __future__ import annotations

from quaestor_actors.core.offer_question import OfferQuestion
from quaestor_actors.core.registry.registrar_state import Registrar

FOLLOW_S = 0.5
"""The time for a balancer to read a new key, and to check health and load. `Registrar.written` covers that time."""


def find_objection(state: Registrar, question: OfferQuestion, now: float) -> str:
    """Return why followers of the store may know the replaced locations, and not the new one; empty: no reason."""
    if state.view is None:
        return "has not read the store yet"
    keys = {
        each.location.address: key
        for key, each in state.stored.items()
        if (each.location.scope, each.location.service_name) == ("", question.service)
    }
    if not any(address in keys for address in question.replaced):
        return ""
    subject = f"{question.service} at {question.address}"
    if question.address not in keys:
        return f"has not stored {subject}" + ("" if state.trouble is None else f": {state.trouble.reason}")
    written = state.written.get(keys[question.address])
    # The watch may bring a key before the answer to its write.
    is_recent = state.is_writing and state.trouble is None if written is None else now < written[1] + FOLLOW_S
    return f"has only just stored {subject}" if is_recent else ""
