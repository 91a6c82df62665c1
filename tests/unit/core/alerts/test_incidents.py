"""Which incidents a receiver hears of."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.core.alerts.incidents import (
    GROUPING_WINDOW_S,
    MIN_ALERT_INTERVAL_S,
    RESTART_GRACE_S,
    AlertAction,
    AlertCondition,
    ConditionsObserved,
    IncidentState,
    SendAlert,
    decide_alerts,
)
from quaestor_actors.core.alerts.message import build_message
from quaestor_actors.core.spec import IncidentKind, ReceiverSpec

EPOCH = 1_700_000_000.0
"""The time at which the monotonic clock is 0."""
GIVEN_UP, UNHEALTHY = IncidentKind.GIVEN_UP, IncidentKind.UNHEALTHY


class Story:
    """A receiver, and what it has heard."""

    def __init__(self, receiver: ReceiverSpec | None = None, state: IncidentState | None = None) -> None:
        self.receiver = receiver or ReceiverSpec(name="r", program=("page",))
        self.state = state or IncidentState()
        self.now = 0.0

    def see(self, *troubles: AlertCondition, unsure: Iterable[str] = (), is_last: bool = False) -> list[str]:
        """Return the messages about an observation, as `ACTION SUBJECTS`."""
        seen = ConditionsObserved(
            conditions=troubles,
            uncertain_subjects=frozenset(unsure),
            observed_at=EPOCH + self.now,
            is_cluster_stopping=is_last,
        )
        self.state, told = decide_alerts(self.state, seen, self.now, self.receiver)
        return [f"{tell.action} {' '.join(subjects_of(tell))}" for tell in told]

    def wait(self, seconds: float) -> None:
        """Let time pass."""
        self.now += seconds


def subjects_of(tell: SendAlert) -> list[str]:
    """Return what a message is about."""
    return [each.subject for each in tell.conditions] or list(tell.incident.subjects)


def trouble(subject: str, kind: IncidentKind = GIVEN_UP, *, since: float = 0.0, stage: str = "") -> AlertCondition:
    """Return a trouble that began at this time of the story."""
    return AlertCondition(
        subject=subject,
        kind=kind,
        since=EPOCH + since,
        reason="KeyError",
        agent=subject.partition("/")[0],
        has_grace_period=kind is UNHEALTHY,
        stage=stage,
    )


def test__members_given_up_together__are_one_message_and_one_when_all_are_well() -> None:
    story = Story()
    assert story.see(trouble("W/1")) == []
    story.wait(GROUPING_WINDOW_S)
    assert story.see(trouble("W/1"), trouble("W/2")) == ["trigger W/1 W/2"]
    story.wait(1)
    assert story.see(trouble("W/2")) == []
    assert story.see() == ["resolve W/1 W/2"]
    assert story.see() == []


def test__member_that_has_recovered__is_told_again_under_another_name_while_others_stay_broken() -> None:
    story = Story()
    story.see(trouble("W/1"), trouble("W/2"))
    story.wait(GROUPING_WINDOW_S)
    assert story.see(trouble("W/1"), trouble("W/2")) == ["trigger W/1 W/2"]
    assert story.see(trouble("W/2")) == []
    story.see(trouble("W/1"), trouble("W/2"))
    story.wait(MIN_ALERT_INTERVAL_S)
    assert story.see(trouble("W/1"), trouble("W/2")) == ["trigger W/1"]
    assert [each.name for each in story.state.incidents] == ["W/1", "W/1 (2)"]
    assert story.see(trouble("W/1")) == ["resolve W/2"]
    assert story.see() == ["resolve W/1"]


def test__others_given_up_soon_after__share_the_next_message() -> None:
    story = Story()
    story.see(trouble("W/0"))
    story.wait(GROUPING_WINDOW_S)
    story.see(trouble("W/0"))
    heard = []
    for number in range(1, 100):
        story.wait(MIN_ALERT_INTERVAL_S / 100)
        heard += story.see(*(trouble(f"W/{each}") for each in range(number + 1)))
    assert heard == []
    story.wait(MIN_ALERT_INTERVAL_S)
    (message,) = story.see(*(trouble(f"W/{each}") for each in range(100)))
    assert message.split()[1:] == [f"W/{each}" for each in range(1, 100)]


def test__member_that_recovers_in_time__alerts_nobody() -> None:
    story = Story()
    assert story.see(trouble("W/1", UNHEALTHY)) == []
    story.wait(59)
    assert story.see(trouble("W/1", UNHEALTHY)) == []
    story.wait(30)
    assert story.see() == []


def test__member_that_serves_when_its_time_has_come__is_not_told() -> None:
    story = Story()
    assert story.see(trouble("W/1", UNHEALTHY)) == []
    story.wait(60 + GROUPING_WINDOW_S)
    assert story.see(unsure=["W/1"]) == []
    assert story.see() == []


def test__member_that_crashes_again_and_again__is_one_incident() -> None:
    story = Story()
    heard = []
    for _ in range(100):
        heard += story.see(trouble("W/1", UNHEALTHY))
        story.wait(2)
        # It serves, but not for long enough.
        heard += story.see(unsure=["W/1"])
        story.wait(5)
    assert heard == ["trigger W/1"]


def test__etcd_that_answers_in_between__is_told_when_its_outages_add_up() -> None:
    story, heard = Story(), []
    for _ in range(7):
        assert heard == []
        away = replace(trouble("etcd", IncidentKind.ETCD_AWAY, since=story.now), has_grace_period=True)
        for second in range(30):
            heard += story.see(away) if second < 10 else story.see(unsure=["etcd"])
            story.wait(1)
    assert heard == ["trigger etcd"]


def test__failed_run__is_told_although_the_next_one_succeeds_at_once() -> None:
    story = Story()
    assert story.see(trouble("J/1", IncidentKind.JOB_FAILED)) == []
    story.wait(2)
    assert story.see() == []
    story.wait(GROUPING_WINDOW_S)
    assert [story.see(), story.see(), story.see()] == [["trigger J/1"], ["resolve J/1"], []]


def test__unhealthy_member_that_is_given_up__is_told_once_more() -> None:
    story = Story()
    story.see(trouble("W/1", UNHEALTHY))
    story.wait(60 + GROUPING_WINDOW_S)
    assert story.see(trouble("W/1", UNHEALTHY)) == ["trigger W/1"]
    story.wait(MIN_ALERT_INTERVAL_S)
    assert story.see(trouble("W/1")) == []
    story.wait(GROUPING_WINDOW_S)
    assert story.see(trouble("W/1")) == ["trigger W/1"]
    # An operator has started it, and it fails again.
    story.wait(MIN_ALERT_INTERVAL_S)
    assert story.see(trouble("W/1", UNHEALTHY)) == []
    story.wait(2 * MIN_ALERT_INTERVAL_S)
    assert story.see(trouble("W/1", UNHEALTHY)) == []
    assert story.see() == ["resolve W/1"]


def test__another_failed_configuration__is_told_once_more() -> None:
    story = Story()
    first, second = (trouble("configuration", IncidentKind.DEPLOY_FAILED, stage=stage) for stage in "78")
    story.see(first)
    story.wait(GROUPING_WINDOW_S)
    assert story.see(first) == ["trigger configuration"]
    story.wait(MIN_ALERT_INTERVAL_S)
    assert story.see(unsure=["configuration"]) == []
    story.see(second)
    story.wait(GROUPING_WINDOW_S)
    assert story.see(second) == ["trigger configuration"]


def test__receiver__hears_only_of_what_concerns_it() -> None:
    story = Story(ReceiverSpec(name="r", program=("page",), incidents=(GIVEN_UP,), agents=("W",), unhealthy_s=0))
    story.see(trouble("W/1", UNHEALTHY), trouble("X/1"))
    story.wait(GROUPING_WINDOW_S)
    assert story.see(trouble("W/1", UNHEALTHY), trouble("X/1"), trouble("W/2")) == []
    story.wait(GROUPING_WINDOW_S)
    assert story.see(trouble("W/1", UNHEALTHY), trouble("X/1"), trouble("W/2")) == ["trigger W/2"]
    # It is not well, although this receiver does not want to hear of unhealthy members.
    assert story.see(trouble("W/2", UNHEALTHY)) == []


def test__cluster_that_ends__waits_for_nothing() -> None:
    story = Story()
    assert story.see(trouble("the cluster"), is_last=True) == ["trigger the cluster"]


def test__restart__ends_no_incident_before_all_have_reported() -> None:
    story = Story()
    story.see(trouble("W/1"))
    story.wait(GROUPING_WINDOW_S)
    story.see(trouble("W/1"))
    successor = Story(state=IncidentState(incidents=story.state.incidents, loaded_at=0.0))
    assert successor.see() == []
    successor.wait(RESTART_GRACE_S - 1)
    assert successor.see(trouble("W/1")) == []
    successor.wait(1)
    assert successor.see() == ["resolve W/1"]


def test__restart__lets_a_subject_that_has_reported_recover_at_once() -> None:
    story = Story()
    story.see(trouble("J/1"), is_last=True)
    state = IncidentState(incidents=story.state.incidents, loaded_at=0.0)
    seen = ConditionsObserved(conditions=(), observed_subjects=frozenset({"J/1"}), observed_at=EPOCH)
    assert decide_alerts(state, seen, 0.0, story.receiver)[0].incidents == ()


def test__actions__are_those_of_pagerduty() -> None:
    assert [each.value for each in AlertAction] == ["trigger", "resolve"]


def test__repeat__states_what_is_wrong_now__also_if_the_clock_was_set_back() -> None:
    story = Story(ReceiverSpec(name="r", repeat_s=100.0))
    for _ in range(2):
        story.see(trouble("W/1"), trouble("W/2"), trouble("W/3"))
        story.wait(100)
    assert story.see(unsure=["W/1", "W/2"]) == []
    for at in (EPOCH - 3600, EPOCH + 200):
        seen = ConditionsObserved(conditions=(trouble("W/1", UNHEALTHY), trouble("W/2")), observed_at=at)
        _, (repeat,) = decide_alerts(story.state, seen, story.now, story.receiver)
    message = build_message(repeat, cluster="shop", host="a1", at=EPOCH + 7200)
    assert message.summary == "shop: still open after 2 h 0 min: W/2 was given up; W/1 is unhealthy"
    assert (message.id, message.action, message.kind) == ("shop W/1", "trigger", "given_up")
