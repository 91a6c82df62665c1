"""The file with the host's term, and the starts of members that it allows."""

from __future__ import annotations

import json
import math
from pathlib import Path

import pytest

from quaestor_actors.adapters.records import term_file
from quaestor_actors.adapters.records.term_file import TERM_FILE_NAME, LeaseTermFile, SavedLeaseTerm
from quaestor_actors.core.hosts.grants import HostLease
from quaestor_actors.core.spec import Slot

CRON = Slot("Cron", 1)
HELD = SavedLeaseTerm(
    lease_and_expiry=HostLease(lease=5, expires_at=100.0),
    kill_margin_s=1.0,
    agents=frozenset({"Cron", "A B"}),
    fencing_tokens_by_slot={CRON: 7},
)


def test__saved_term__is_loaded(tmp_path: Path) -> None:
    file = LeaseTermFile(tmp_path)
    assert file.load() is None
    for each in (HELD, SavedLeaseTerm(lease_and_expiry=None, kill_margin_s=0.5)):
        file.save(each)
        assert LeaseTermFile(tmp_path).load() == each
    assert (tmp_path / TERM_FILE_NAME).stat().st_mode & 0o777 == 0o600
    file.remove()
    file.remove()
    assert file.load() is None


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", '{"version": 2}'])
def test__damaged_file__counts_as_missing(tmp_path: Path, text: str) -> None:
    (tmp_path / TERM_FILE_NAME).write_text(text)
    assert LeaseTermFile(tmp_path).load() is None


def test__file_of_another_boot__counts_as_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    LeaseTermFile(tmp_path).save(HELD)
    assert json.loads((tmp_path / TERM_FILE_NAME).read_text())["boot"] == term_file.read_boot_id()
    monkeypatch.setattr(term_file, "read_boot_id", lambda: "another")
    assert LeaseTermFile(tmp_path).load() is None


def test__floating_members__stop_the_margin_before_the_end_of_the_term() -> None:
    assert HELD.stop_at == 99.0
    assert SavedLeaseTerm(lease_and_expiry=None, kill_margin_s=1.0).stop_at == -math.inf


def test__start__is_refused_without_the_grant_and_when_the_term_is_over(tmp_path: Path) -> None:
    file = LeaseTermFile(tmp_path)
    assert file.find_objection(CRON, 7, now=0.0) == "this host may not run it now"
    file.save(HELD)
    assert file.find_objection(CRON, 7, now=98.9) is None
    assert file.find_objection(CRON, 6, now=98.9) == "this host may not run it now"
    assert file.find_objection(Slot("Cron", 2), 7, now=98.9) == "this host may not run it now"
    assert file.find_objection(CRON, 7, now=99.0) == (
        "this host may not run it any more: its lease could not be kept alive"
    )
