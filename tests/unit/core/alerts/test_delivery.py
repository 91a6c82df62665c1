"""When a message is sent, and when again."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from quaestor_actors.adapters.records import alert_file
from quaestor_actors.adapters.records.alert_file import SavedAlerts
from quaestor_actors.core.alerts import delivery
from quaestor_actors.core.alerts.crashes import CrashSeries
from quaestor_actors.core.alerts.delivery import (
    FIRST_RETRY_DELAY_S,
    MAX_MESSAGE_AGE_S,
    MAX_RETRY_DELAY_S,
    DeliveryOutcome,
    Outbox,
    Refusal,
)
from quaestor_actors.core.alerts.incidents import AlertAction, Incident, SendAlert
from quaestor_actors.core.alerts.message import AlertMessage, build_message, build_test_message, build_test_resolution
from quaestor_actors.core.spec import IncidentKind, MailSpec, ReceiverSpec
from quaestor_actors.errors import OperationError

DOWN = DeliveryOutcome(problem="no connection")
LONG = replace(
    build_test_message(cluster="shop", host="a1", at=0.0), summary="s" * 200, reason="r" * 780, output="o" * 1000
)
REPEAT = replace(LONG, duration="1 h")
NO, MAYBE, YES = Refusal


def outbox(*clusters: str) -> Outbox:
    """Return an outbox with a message about each of these clusters."""
    found = Outbox()
    for cluster in clusters:
        found = delivery.enqueue(found, build_test_message(cluster=cluster, host="a1", at=0.0), at=0.0)
    return found


def attempt(found: Outbox, now: float) -> tuple[Outbox, int]:
    """Begin to send the next message; return its number."""
    letter = delivery.find_due(found, now)
    assert letter is not None
    return delivery.mark_in_flight(found, letter), letter.sequence_number


def test__mail_that_others_have__goes_only_to_the_deferred__and_holds_up_the_next_for_a_quarter_hour() -> None:
    receiver = ReceiverSpec(name="r", mail=MailSpec(host="h", port=25, sender="a@b", to=("c@d", "e@f")))
    found, _ = attempt(outbox("shop", "shop"), now := 0.0)
    found, is_kept = delivery.record_failure(found, replace(DOWN, deferred_recipients=("e@f",)), now, at=now)
    while is_kept and now < MAX_MESSAGE_AGE_S:
        assert delivery.select_recipients(receiver, found.notifications[0]).mail.to == ("e@f",)
        found, _ = attempt(found, now := delivery.find_due_time(found))
        found, is_kept = delivery.record_failure(found, DOWN, now, at=now)
    assert round(now / 60) == 15
    assert delivery.select_recipients(receiver, delivery.find_due(found, now)) == receiver


def test__messages_about_one_incident__arrive_in_order_and_hold_up_no_other() -> None:
    found, number = attempt(outbox("shop", "shop", "bank"), 0.0)
    assert number == 1
    assert delivery.find_due(found, 0.0) is None, "one at a time"
    found, is_kept = delivery.record_failure(found, DOWN, 0.0, at=0.0)
    assert is_kept
    found, number = attempt(found, 0.0)
    assert number == 3
    found = delivery.record_delivery(found)
    assert delivery.find_due(found, 0.0) is None
    found, number = attempt(found, FIRST_RETRY_DELAY_S)
    assert number == 1
    assert attempt(delivery.record_delivery(found), FIRST_RETRY_DELAY_S)[1] == 2


def test__pauses__grow_to_a_limit_and_respect_the_receiver() -> None:
    found, now, pauses = outbox("shop"), 0.0, []
    for _ in range(10):
        found, _ = attempt(found, now)
        found, _ = delivery.record_failure(found, DOWN, now, at=now)
        due_at = delivery.find_due_time(found)
        assert due_at is not None
        pauses.append(due_at - now)
        now = due_at
    assert pauses[:4] == [5, 10, 20, 40]
    assert pauses[-1] == MAX_RETRY_DELAY_S
    found, _ = attempt(found, now)
    assert (
        delivery.find_due_time(delivery.record_failure(found, replace(DOWN, wait_s=900), now, at=now)[0]) == now + 900
    )


def test__message_that_nobody_takes__is_dropped_after_a_day_only_if_a_later_one_tells_the_end() -> None:
    found, _ = attempt(outbox("shop"), 0.0)
    assert delivery.record_failure(found, DOWN, 0.0, at=MAX_MESSAGE_AGE_S)[1]
    found = delivery.enqueue(found, build_test_resolution(found.notifications[0].message), at=0.0)
    assert delivery.record_failure(found, DOWN, 0.0, at=MAX_MESSAGE_AGE_S - 1)[1]
    found, is_kept = delivery.record_failure(found, DOWN, 0.0, at=MAX_MESSAGE_AGE_S)
    assert not is_kept
    found, number = attempt(found, 0.0)
    assert (number, delivery.record_failure(found, DOWN, 0.0, at=MAX_MESSAGE_AGE_S)[1]) == (2, True)


def fail(*refusals: Refusal, is_last_chance: bool = False) -> tuple[float, AlertMessage]:
    """Return when a long message is tried after these failures, and in which form."""
    found, now = delivery.enqueue(outbox(), LONG, at=0.0), 0.0
    for refusal in refusals:
        found, outcome = attempt(found, now)[0], replace(DOWN, refusal=refusal)
        found, _ = delivery.record_failure(found, outcome, now, at=now, is_last_chance=is_last_chance)
        now = delivery.find_due_time(found)
    return now, found.notifications[0].shorter_message or LONG


def test__refused_message__is_shorter_at_once__and_has_no_empty_field() -> None:
    for count, limit in enumerate((2000, 1000, 500), start=1):
        now, message = fail(*[YES] * count)
        assert (now, message.id, all((message.output, message.reason))) == (0.0, LONG.id, True)
        assert len(message.text) <= limit
    assert fail(YES, NO) == (5.0, fail(YES)[1]), "a limit of the rate must not lead back to the refused form"


def test__outage__does_not_cost_the_full_message() -> None:
    for refusals in ([NO] * 9, [YES] * 4, [MAYBE] * 2, [MAYBE] * 6, [MAYBE, MAYBE, MAYBE, NO]):
        assert fail(*refusals)[1] == LONG


def test__unclear_failure__shortens_from_the_third_try__or_if_the_cluster_ends() -> None:
    assert fail(MAYBE, MAYBE, MAYBE) == (15.0, fail(YES)[1])
    assert fail(MAYBE, is_last_chance=True) == fail(YES)


@pytest.mark.parametrize(("refusal", "age_s"), [(YES, 900.0), (MAYBE, MAX_MESSAGE_AGE_S)])
def test__message_that_is_refused_in_every_form__gives_way_to_a_later_one(refusal: Refusal, age_s: float) -> None:
    def is_kept(*messages: AlertMessage, at: float) -> bool:
        found = outbox()
        for message in messages:
            found = delivery.enqueue(found, replace(message, summary="s", reason="", output=""), at=0.0)
        return delivery.record_failure(attempt(found, 0.0)[0], replace(DOWN, refusal=refusal), 0.0, at=at)[1]

    assert is_kept(LONG, at=age_s)
    assert is_kept(LONG, REPEAT, at=age_s - 1)
    assert not is_kept(LONG, REPEAT, at=age_s)


def test__repeat_that_fails__gives_way_to_the_next_message__which_keeps_its_delay() -> None:
    found, _ = attempt(delivery.enqueue(outbox(), REPEAT, at=0.0), 0.0)
    assert not delivery.record_failure(delivery.enqueue(found, REPEAT, at=0.0), DOWN, 0.0, at=0.0)[1]
    found, _ = delivery.record_failure(found, replace(DOWN, wait_s=900), 0.0, at=0.0)
    (end,) = delivery.enqueue(found, build_test_resolution(LONG), at=0.0).notifications
    assert (end.message.action, end.due_at) == ("resolve", 900)


FILE_OF_0_2_0 = """{"version": 1, "receivers": {"ops": {
"incidents": [{"subjects": ["W/1", "W/2"], "kind": "given_up", "since": 1.5, "stages": ["given_up ", "unhealthy "]}],
"letters": [{"number": 4, "message": {"id": "shop W/1", "action": "trigger", "kind": "given_up", "cluster": "shop",
"host": "a1", "summary": "shop: W/1 and W/2 were given up", "reason": "exited with code 3", "output": "",
"since": "1970-01-01T00:00:01Z", "duration": "", "command": "quaestor explain W/1 --cluster shop"},
"at": 7.0, "tries": 2, "problem": "HTTP 503"}]}}, "hosts": ["a2"]}"""


def test__file_of_0_2_0__opens_whole_and_its_incident_ends_under_the_same_id(tmp_path: Path) -> None:
    (tmp_path / alert_file.ALERT_FILE_NAME).write_text(FILE_OF_0_2_0)
    saved = alert_file.load_alerts(tmp_path)
    (incident,), (unsent,) = saved.receivers["ops"].incidents, saved.receivers["ops"].notifications
    stages = frozenset({"given_up ", "unhealthy ", "unhealthy crash loop"})
    assert incident.reported_stages == dict.fromkeys(("W/1", "W/2"), stages)
    assert (saved.hosts, unsent.sequence_number, unsent.tries, unsent.message.link) == ({"a2"}, 4, 2, "")
    end = build_message(SendAlert(action=AlertAction.RESOLVE, incident=incident), cluster="shop", host="a1", at=9.0)
    assert (end.id, end.since) == (unsent.message.id, unsent.message.since)


def test__file__keeps_what_was_decided_and_says_if_it_is_damaged(tmp_path: Path) -> None:
    assert alert_file.load_alerts(tmp_path) == SavedAlerts()
    incident = Incident(
        name="W/1 (2)",
        subjects=("W/1", "W/2"),
        kind=IncidentKind.GIVEN_UP,
        since=1.0,
        reported_stages={"W/2": frozenset({"given_up "})},
        view="member=W/1",
        reporters=("a1",),
    )
    remembered = SavedAlerts(
        receivers={"ops": alert_file.SavedReceiver(incidents=(incident,), notifications=outbox("shop").notifications)},
        hosts=frozenset({"a2"}),
        crashes={"W/1": CrashSeries(since=1.0, last_at=52.0, counted_at=50.0, intervals_s=(49.0,))},
    )
    alert_file.save_alerts(tmp_path, remembered)
    assert alert_file.load_alerts(tmp_path) == remembered
    for content in ("", "[]", '{"version": 1}', '{"version": 1, "hosts": [], "receivers": {"ops": {}}}'):
        (tmp_path / alert_file.ALERT_FILE_NAME).write_text(content)
        with pytest.raises(OperationError, match="is damaged"):
            alert_file.load_alerts(tmp_path)
    (tmp_path / alert_file.ALERT_FILE_NAME).write_text('{"version": 2}')
    assert alert_file.load_alerts(tmp_path) == SavedAlerts()
