"""Fetches the configuration history of another host."""

from __future__ import annotations

from quaestor_actors.actors.messages.maintenance import HistoryRequest
from quaestor_actors.adapters.records.history import parse_entry
from quaestor_actors.core.changes.history import ConfigurationHistory
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.hosts import ROOT_REPLY_TIMEOUT_S, RunningCluster


def fetch_history(
    cluster: RunningCluster,
    host: str,
    number: int | None = None,
    *,
    is_brief: bool = False,
    timeout_s: float = ROOT_REPLY_TIMEOUT_S,
) -> ConfigurationHistory:
    """Return a host's history. Only the entry `number`, and the last good one before it, have their files' content.

    Raises:
        ConflictError: the host does not answer, or refuses.
    """
    request = HistoryRequest(request_id="", number=number, is_brief=is_brief)
    hosts, answers = cluster.ask_hosts({host: request}, timeout_s=timeout_s)
    reply = answers.get(host)
    if reply is None or reply.refusal:
        raise ConflictError(f"host {host} sends no history: {hosts[host].reason if reply is None else reply.refusal}")
    entries = tuple(map(parse_entry, reply.entries))
    return ConfigurationHistory(entries=entries, unreadable_files=reply.unreadable_files)
