"""Polls the hosts that a change affects, for those who wait for its outcome."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.actors.messages.status import StatusRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.operations.queries.hosts import THIS_HOST, ask_hosts, ask_status

POLL_S = 0.25
FIRST_POLL_S = 0.01
"""The pause after the first look: many goals are reached at once. Each further one is twice as long, up to `POLL_S`."""


def ask_about(directory: Path, *, has_others: bool) -> dict[str, HostView]:
    """Return the hosts that a change is about, by name and with their present trees.

    Args:
        directory: the cluster's runtime directory.
        has_others: it is about hosts that have names, and not about this one alone.

    Raises:
        NotRunningError: the cluster does not answer at the moment.
    """
    if has_others:
        return ask_status(directory)
    hosts, _ = ask_hosts(directory, {THIS_HOST: StatusRequest(request_id="")})
    return hosts
