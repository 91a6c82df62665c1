"""The history that a launcher sends to other hosts."""

from __future__ import annotations

from quaestor_actors.actors.messages.maintenance import HistoryRequest
from quaestor_actors.adapters.records.history import parse_entry
from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.daemon.launcher.hosts.services import MAX_REPLY_CHARACTERS, build_history_reply


def reply(number, *contents):
    entries = tuple(
        HistoryEntry(
            number=place,
            at=0,
            by="ops",
            how="apply",
            former=1 if place > 1 else None,
            configuration=Configuration(files={"/etc/a.yml": content}, folder="/etc", links={}),
        )
        for place, content in enumerate(contents, 1)
    )
    return build_history_reply(HistoryRequest(request_id="", number=number), ConfigurationHistory(entries=entries))


def list_contents(found):
    return [parse_entry(each).configuration.files["/etc/a.yml"] for each in found.entries]


def test__reply__has_the_files_of_the_two_compared_entries_alone():
    assert list_contents(reply(3, b"one", b"two", b"\xff")) == [b"one", b"", b"\xff"]
    assert list_contents(reply(None, b"one", b"two")) == list_contents(reply(9, b"one", b"two")) == [b"", b""]


def test__files_that_fit_into_no_message__are_refused_and_the_list_is_not():
    large = b"x" * MAX_REPLY_CHARACTERS
    assert "too large" in reply(1, large).refusal
    assert list_contents(reply(None, large)) == [b""]
