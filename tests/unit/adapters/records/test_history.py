"""The files of a cluster's history."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quaestor_actors.adapters.records.history import MAX_HISTORY_ENTRIES, ConfigurationHistoryStore
from quaestor_actors.core.changes.history import HistoryEntry
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.states import ConfigurationOutcome

FILE = "/srv/shop/quaestor.cluster.config.yml"


def configuration(content: bytes = b"agents: []\n") -> Configuration:
    return Configuration(files={FILE: content}, folder="/srv/shop", links={"/srv/shop": "/srv/41"}, digest="abc")


def add(history: ConfigurationHistoryStore, content: bytes = b"agents: []\n") -> HistoryEntry:
    return history.add_entry(configuration(content), by="anna", how="apply", actions=("replace  Worker/1: arguments",))


def test__entry__is_read_by_another_process_as_it_was_written(tmp_path: Path) -> None:
    history = ConfigurationHistoryStore(tmp_path / "history")
    assert ConfigurationHistoryStore(tmp_path / "history").read().entries == ()
    entry = add(history, b"a: \xff\xed\xa0\x80\0 \xc3\xa9 \xf0\x9f\x98\x80\r\n")
    judged = history.record_result(entry, ConfigurationOutcome.ROLLED_BACK, "Worker/1: exited with code 3")
    assert judged.judged_at is not None
    assert ConfigurationHistoryStore(tmp_path / "history").read().entries == (judged,)
    assert (tmp_path / "history").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "history" / "1.json").stat().st_mode & 0o777 == 0o600


def test__result__decides_which_entry_is_in_force(tmp_path: Path) -> None:
    history = ConfigurationHistoryStore(tmp_path)
    assert history.read().entry_in_force is None
    good = history.record_result(add(history), ConfigurationOutcome.GOOD)
    trial = add(history)
    assert (trial.former, history.read().entry_in_force) == (good.number, trial)
    history.record_result(trial, ConfigurationOutcome.ROLLED_BACK)
    assert history.read().entry_in_force == good
    paused = history.record_result(add(history), ConfigurationOutcome.PAUSED)
    assert (history.read().entry_in_force, history.read().last_good_entry) == (paused, good)
    history.record_result(paused, ConfigurationOutcome.ABORTED)
    assert history.read().entry_in_force == good


def test__trial__ends_with_the_next_entry(tmp_path: Path) -> None:
    history = ConfigurationHistoryStore(tmp_path)
    add(history)
    following = add(history)
    assert [each.result for each in history.read().entries] == [
        ConfigurationOutcome.REPLACED,
        ConfigurationOutcome.TRIAL,
    ]
    assert history.read().entries[0].judged_at == following.at


@pytest.mark.parametrize(
    "content",
    [b"", b"{", b"[]", b"{}", b"\xff", b'{"version": 2}', b'{"version": 1}'],
)
def test__damaged_file__is_named_and_keeps_its_number(tmp_path: Path, content: bytes) -> None:
    history = ConfigurationHistoryStore(tmp_path)
    good = history.record_result(add(history), ConfigurationOutcome.GOOD)
    (tmp_path / "2.json").write_bytes(content)
    past = ConfigurationHistoryStore(tmp_path).read()
    assert past.entries == (good,)
    assert [each.split(":")[0] for each in past.unreadable_files] == [str(tmp_path / "2.json")]
    assert add(ConfigurationHistoryStore(tmp_path)).number == 3


def test__field_of_a_later_version__is_ignored(tmp_path: Path) -> None:
    entry = add(ConfigurationHistoryStore(tmp_path))
    file = tmp_path / "1.json"
    file.write_text(json.dumps({**json.loads(file.read_bytes()), "weather": "fine"}))
    assert ConfigurationHistoryStore(tmp_path).read().entries == (entry,)


def test__entry_of_the_first_version__stays_readable(tmp_path: Path) -> None:
    configuration = {
        "files": {FILE: "a: \udcff"},
        "folder": "/srv/shop",
        "links": {"/srv/shop": "/srv/41"},
        "digest": "d",
    }
    entry = {"number": 3, "at": 1.5, "by": "anna", "how": "apply", "configuration": configuration, "actions": ["a"]}
    document = {"version": 1, **entry, "former": 2, "result": "rolled_back", "reason": "r", "judged_at": 2.5}
    (tmp_path / "3.json").write_text(json.dumps(document))
    past = ConfigurationHistoryStore(tmp_path).read()
    assert past.unreadable_files == ()
    assert (past.entries[0].configuration.files, past.entries[0].reason) == ({FILE: b"a: \xff"}, "r")


def test__folder_that_cannot_be_written__stops_nothing_and_is_written_later(tmp_path: Path) -> None:
    folder = tmp_path / "history"
    folder.write_text("")
    history = ConfigurationHistoryStore(folder)
    good = history.record_result(add(history), ConfigurationOutcome.GOOD)
    assert "it is a file" in history.write_error
    assert (history.read().entries, ConfigurationHistoryStore(folder).read().entries) == ((good,), ())
    folder.unlink()
    trial = add(history)
    assert (trial.number, trial.former, history.write_error) == (2, 1, "")
    assert ConfigurationHistoryStore(folder).read().entries == (good, trial)


def test__old_entries__are_removed_but_not_the_one_to_go_back_to(tmp_path: Path) -> None:
    history = ConfigurationHistoryStore(tmp_path)
    good = history.record_result(add(history), ConfigurationOutcome.GOOD)
    (tmp_path / ".7.json.4121").write_text("the rest of a killed writer")
    document = json.loads((tmp_path / "1.json").read_bytes())
    for number in range(2, MAX_HISTORY_ENTRIES + 3):
        (tmp_path / f"{number}.json").write_text(json.dumps({**document, "number": number, "result": "rolled_back"}))
    latest = add(history)
    kept = [each.number for each in ConfigurationHistoryStore(tmp_path).read().entries]
    assert kept == [good.number, *range(latest.number - MAX_HISTORY_ENTRIES + 1, latest.number + 1)]
    assert [each.suffix for each in tmp_path.iterdir() if not each.match(".spare-?")] == [".json"] * len(kept)
