"""Fetches the service registry of a running cluster, as its balancers know it."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.actors.messages.operator import RegistryReply, RegistryRequest
from quaestor_actors.actors.messages.view import RegistryView
from quaestor_actors.operations.queries.hosts import ask_root, fetch_local_tree
from quaestor_actors.operations.views.registry import RegistryContents, sort_entries, to_registry_entry

REGISTRY_LISTING_TIMEOUT_S = 30.0
"""The seconds to wait for the registry's contents.

A reply with tens of thousands of locations takes seconds.
"""


def fetch_registry_contents(directory: Path) -> RegistryContents:
    """Return the locations that the balancers of a running cluster know.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
    """
    # A root that works answers this at once, so the command need not wait that long for one that hangs.
    fetch_registry_state(directory)
    reply = ask_root(
        directory,
        lambda request_id: RegistryRequest(request_id=request_id),
        RegistryReply,
        timeout_s=REGISTRY_LISTING_TIMEOUT_S,
    )
    return RegistryContents(
        source=f"cluster {directory.name}",
        entries=sort_entries(to_registry_entry(view) for view in reply.registrations),
        has_leases=False,
    )


def fetch_registry_state(directory: Path) -> RegistryView | None:
    """Return the state of a running cluster's registry, or None while the registry is starting.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
    """
    return fetch_local_tree(directory).registry
