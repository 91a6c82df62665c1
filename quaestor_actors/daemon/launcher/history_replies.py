"""Sends this host's configuration history to the commands and APIs of other hosts."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from quaestor_actors.actors.messages.history import HistoryReply, HistoryRequest
from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.adapters.records.history import serialize_entry
from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.daemon.launcher.event_source import EventSource

MAX_REPLY_CHARACTERS = 3_000_000
"""The size above which a reply might not fit into one frame."""


class HistoryServer(EventSource):
    """Answers `HistoryRequest`."""

    def __init__(self, read_history: Callable[[], ConfigurationHistory]) -> None:
        """Take the function that returns the history."""
        self._read_history = read_history

    def handle_request(self, request: LauncherRequest, reply: Callable[[MaintenanceReply], None], /) -> None:
        """Reply with the history, or refuse if it is too large."""
        if isinstance(request, HistoryRequest):
            reply(build_history_reply(request, self._read_history()))


def build_history_reply(request: HistoryRequest, history: ConfigurationHistory) -> HistoryReply:
    """Return a history with the files of the requested entry and of the one that it is compared with."""
    wanted = None if request.number is None else history.find_entry(request.number)
    compared = () if wanted is None else (wanted.number, wanted.former)
    shortened = (replace(each, actions=(), steps=()) if request.is_brief else each for each in history.entries)
    entries = tuple(serialize_entry(each if each.number in compared else _empty_files(each)) for each in shortened)
    if sum(map(len, entries)) > MAX_REPLY_CHARACTERS:
        refusal = "its history is too large for a message; run `quaestor history` on that host"
        return HistoryReply(request_id=request.request_id, refusal=refusal)
    return HistoryReply(request_id=request.request_id, entries=entries, unreadable_files=history.unreadable_files)


def _empty_files(entry: HistoryEntry) -> HistoryEntry:
    configuration = entry.configuration
    return replace(entry, configuration=replace(configuration, files=dict.fromkeys(configuration.files, b"")))
