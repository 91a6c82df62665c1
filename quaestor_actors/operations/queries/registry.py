"""The registry of a running cluster, as its balancers know it."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.actors.messages.operator import RegistryReply, RegistryRequest
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.view import RegistryView
from quaestor_actors.operations.queries.hosts import ask_root
from quaestor_actors.operations.views.registry import Contents, in_order, of_view

LONG_ANSWER_S = 30.0
"""A reply with tens of thousands of locations takes seconds."""


def ask_contents(directory: Path) -> Contents:
    """Return the locations that the balancers of a running cluster know.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
    """
    # A root that works answers this at once, so the command need not wait so long for one that hangs.
    ask_registry_state(directory)
    reply = ask_root(
        directory,
        lambda request_id: RegistryRequest(request_id=request_id),
        RegistryReply,
        timeout_s=LONG_ANSWER_S,
    )
    return Contents(
        source=f"cluster {directory.name}",
        entries=in_order(of_view(view) for view in reply.registrations),
        has_leases=False,
    )


def ask_registry_state(directory: Path) -> RegistryView | None:
    """Return the state of a running cluster's registry; None: the registry is being started.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
    """
    return ask_root(directory, lambda request_id: StatusRequest(request_id=request_id), StatusReply).tree.registry
