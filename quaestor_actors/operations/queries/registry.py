"""Fetches the service registry of a running cluster, as its balancers know it."""

from __future__ import annotations

from quaestor_actors.actors.messages.operator import RegistryReply, RegistryRequest
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.views.registry import RegistryContents, sort_entries, to_registry_entry

REPLY_TIMEOUT_S = 30.0
"""A reply with tens of thousands of locations takes seconds."""


def fetch_registry(cluster: RunningCluster) -> RegistryContents:
    # A root that works answers this at once, so the command need not wait that long for one that hangs.
    cluster.fetch_tree()
    reply = cluster.ask(RegistryRequest(request_id=""), RegistryReply, timeout_s=REPLY_TIMEOUT_S)
    return RegistryContents(
        source=f"cluster {cluster.name}",
        entries=sort_entries(to_registry_entry(view) for view in reply.registrations),
        has_leases=False,
    )
