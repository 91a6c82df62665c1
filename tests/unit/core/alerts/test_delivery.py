"""When a message is sent, and when again."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.adapters.records import alert_file
from quaestor_actors.adapters.records.alert_file import Remembered
from quaestor_actors.core.alerts import delivery
from quaestor_actors.core.alerts.delivery import FIRST_PAUSE_S, KEPT_S, LONGEST_PAUSE_S, Outbox
from quaestor_actors.core.alerts.incidents import Incident
from quaestor_actors.core.alerts.message import trial
from quaestor_actors.core.spec import IncidentKind
from quaestor_actors.errors import OperationError


def outbox(*clusters: str) -> Outbox:
    """Return an outbox with a message about each of these clusters."""
    found = Outbox()
    for cluster in clusters:
        found = delivery.add(found, trial(cluster=cluster, host="a1", at=0.0), at=0.0)
    return found


def attempt(found: Outbox, now: float) -> tuple[Outbox, int]:
    """Begin to send the next message; return its number."""
    letter = delivery.next_letter(found, now)
    assert letter is not None
    return delivery.sending(found, letter), letter.number


def test__messages_about_one_incident__arrive_in_order_and_hold_up_no_other() -> None:
    found, number = attempt(outbox("shop", "shop", "bank"), 0.0)
    assert number == 1
    assert delivery.next_letter(found, 0.0) is None, "one at a time"
    found, is_kept = delivery.failed(found, "refused", 0.0, at=0.0)
    assert is_kept
    found, number = attempt(found, 0.0)
    assert number == 3
    found = delivery.sent(found)
    assert delivery.next_letter(found, 0.0) is None
    found, number = attempt(found, FIRST_PAUSE_S)
    assert number == 1
    assert attempt(delivery.sent(found), FIRST_PAUSE_S)[1] == 2


def test__pauses__grow_to_a_limit_and_respect_the_receiver() -> None:
    found, now, pauses = outbox("shop"), 0.0, []
    for _ in range(10):
        found, _ = attempt(found, now)
        found, _ = delivery.failed(found, "refused", now, at=now)
        due_at = delivery.next_at(found)
        assert due_at is not None
        pauses.append(due_at - now)
        now = due_at
    assert pauses[:4] == [5, 10, 20, 40]
    assert pauses[-1] == LONGEST_PAUSE_S
    found, _ = attempt(found, now)
    assert delivery.next_at(delivery.failed(found, "refused", now, at=now, wait_s=900)[0]) == now + 900


def test__message_that_nobody_takes__is_dropped_after_a_day() -> None:
    found, _ = attempt(outbox("shop", "shop"), 0.0)
    found, is_kept = delivery.failed(found, "refused", 0.0, at=KEPT_S)
    assert not is_kept
    assert attempt(found, 0.0)[1] == 2


def test__file__keeps_what_was_decided_and_says_if_it_is_damaged(tmp_path: Path) -> None:
    assert alert_file.load(tmp_path) == Remembered()
    incident = Incident(subjects=("W/1",), kind=IncidentKind.GIVEN_UP, since=1.0, stages=frozenset({"given_up "}))
    remembered = Remembered(
        incidents={"ops": (incident,)}, letters={"ops": outbox("shop").letters}, hosts=frozenset({"a2"})
    )
    alert_file.save(tmp_path, remembered)
    assert alert_file.load(tmp_path) == remembered
    for content in ("", "[]", '{"version": 1}', '{"version": 1, "hosts": [], "receivers": {"ops": {}}}'):
        (tmp_path / alert_file.NAME).write_text(content)
        with pytest.raises(OperationError, match="is damaged"):
            alert_file.load(tmp_path)
    (tmp_path / alert_file.NAME).write_text('{"version": 2}')
    assert alert_file.load(tmp_path) == Remembered()
