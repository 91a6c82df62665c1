"""Whatever happens: each lasting failure reaches each receiver once, and so does its end.

The model has members, and the receivers' beliefs, which follow from the messages alone. Between them are the notifier's
decisions, from the members' views to the outbox, and its file.
"""

from __future__ import annotations

import re
import shutil
import tempfile
from dataclasses import dataclass, field, replace
from pathlib import Path

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

from quaestor_actors.actors.alerts.alert_conditions import LatestClusterViews, find_host_alert_conditions
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.records import alert_file
from quaestor_actors.core.alerts import delivery
from quaestor_actors.core.alerts.delivery import Outbox, PendingNotification
from quaestor_actors.core.alerts.incidents import AlertCondition, ConditionsObserved, IncidentState, decide_alerts
from quaestor_actors.core.alerts.message import build_message
from quaestor_actors.core.alerts.silences import SilenceView
from quaestor_actors.core.spec import IncidentKind, ReceiverSpec

NAMES = ("A/1", "A/2", "B/1")
MEMBERS = st.sets(st.sampled_from(NAMES), min_size=1).map(sorted)
FAILED_STATES = st.sampled_from(["degraded", "failed"])
RECEIVERS = (
    ReceiverSpec(name="all", program=("page",)),
    ReceiverSpec(name="of A", program=("page",), agents=("A",), unhealthy_s=20.0),
    ReceiverSpec(name="given up", program=("page",), incidents=(IncidentKind.GIVEN_UP,)),
)
RECOVERY_S = 30.0


@dataclass(eq=False)
class Failure:
    """The time from a member's first trouble until it is well again."""

    member: str
    began_at: float
    ended_at: float | None = None


@dataclass
class Member:
    view: MemberView
    period_s: float = 0.0
    """The seconds between its crashes, or 0 if it does not crash."""
    failure: Failure | None = None


@dataclass
class Receiver:
    spec: ReceiverSpec
    state: IncidentState = field(default_factory=IncidentState)
    outbox: Outbox = field(default_factory=Outbox)
    is_refusing: bool = False
    heard: dict[Failure, set[str]] = field(default_factory=dict)
    """The kinds of the messages about each failure."""
    open: dict[str, set[Failure]] = field(default_factory=dict)
    """The failures of each incident that it takes for open."""


class Hearing(RuleBasedStateMachine):
    """Members that fail and recover, operators who silence them, and receivers."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 1000.0
        self.directory = Path(tempfile.mkdtemp())
        well = MemberView(
            member="", state="serving", reason="", since=0.0, pid=1, host="h", port=1, restarts=0, incarnation=1
        )
        self.members = {name: Member(replace(well, member=name)) for name in NAMES}
        self.failures: list[Failure] = []
        self.receivers = [Receiver(spec) for spec in RECEIVERS]
        self.views = LatestClusterViews()
        self.silences: dict[str, SilenceView] = {}
        self.restarted_at = 0.0

    def teardown(self) -> None:
        try:
            for agent in self.silences:
                self.silence(agent, 0.0)
            self.settle()
            self.restart_notifier()
            self.wait(40.0)
            self.repair(list(NAMES))
            self.settle()
        finally:
            shutil.rmtree(self.directory)

    @initialize(names=st.sampled_from([NAMES, NAMES[:2], ()]), state=FAILED_STATES, is_refusing=st.booleans())
    def begin_with_an_incident(self, names: tuple[str, ...], state: str, *, is_refusing: bool) -> None:
        """Few of the random sequences would get as far as a group."""
        self.refuse(0, is_refusing=is_refusing)
        self.fail(list(names), state)
        self.wait(100.0)

    @rule(name=st.sampled_from(NAMES), state=FAILED_STATES)
    def fail_during_a_silence(self, name: str, state: str) -> None:
        self.silence(name[0], 150.0)
        self.recover_and_fail_again(name, state)
        self.wait(100.0)

    @rule(name=st.sampled_from(NAMES))
    def fail_and_recover_while_a_receiver_refuses(self, name: str) -> None:
        self.refuse(0, is_refusing=True)
        self.fail([name], "failed")
        self.wait(70.0)
        self.repair([name], 40.0)
        self.refuse(0, is_refusing=False)

    @rule(name=st.sampled_from(NAMES), state=FAILED_STATES)
    def recover_and_fail_again(self, name: str, state: str) -> None:
        self.repair([name], 40.0)
        self.fail([name], state)

    @rule(names=MEMBERS, state=FAILED_STATES)
    def fail(self, names: list[str], state: str) -> None:
        for member in (self.members[name] for name in names):
            if state == "failed" or (member.view.state == "serving" and not member.period_s):
                self._begin_failure(member)
                member.view, member.period_s = replace(member.view, state=state, since=self.now), 0.0
        self._look()

    @rule(names=MEMBERS, period_s=st.sampled_from([33.0, 600.0]))
    def keep_crashing(self, names: list[str], period_s: float) -> None:
        """It serves again at once, so that the notifier sees no other state."""
        for member in (self.members[name] for name in names):
            if member.failure is None:
                self._begin_failure(member)
                member.view, member.period_s = replace(member.view, since=self.now, crashed_at=self.now), period_s
        self._look()

    @rule(names=MEMBERS, seconds=st.sampled_from([0.0, 5.0, 40.0]))
    def repair(self, names: list[str], seconds: float = 0.0) -> None:
        for member in (self.members[name] for name in names):
            member.view, member.period_s = replace(member.view, state="serving", since=self.now, crashed_at=None), 0.0
        self.wait(seconds)

    @rule(agent=st.sampled_from(["A", "B", ""]), seconds=st.sampled_from([0.0, 50.0, 400.0, 1e6]))
    def silence(self, agent: str, seconds: float) -> None:
        self.silences[agent] = SilenceView(agent=agent, host="", until=self.now + seconds, by="jo")

    @rule(number=st.integers(0, len(RECEIVERS) - 1), is_refusing=st.booleans())
    def refuse(self, number: int, *, is_refusing: bool) -> None:
        self.receivers[number].is_refusing = is_refusing

    @rule()
    def restart_notifier(self) -> None:
        saved = alert_file.SavedAlerts(
            receivers={
                each.spec.name: alert_file.SavedReceiver(
                    incidents=each.state.incidents, notifications=each.outbox.notifications
                )
                for each in self.receivers
            },
            crashes=self.views.crashes,
        )
        alert_file.save_alerts(self.directory, saved)
        saved = alert_file.load_alerts(self.directory)
        self.views, self.restarted_at = LatestClusterViews(crashes=dict(saved.crashes)), self.now
        for each in self.receivers:
            each.state = IncidentState(incidents=saved.receivers[each.spec.name].incidents, loaded_at=self.now)
            each.outbox = replace(each.outbox, notifications=saved.receivers[each.spec.name].notifications)
        self.wait(5.0)

    @rule(seconds=st.sampled_from([5.0, 40.0, 100.0]))
    def wait(self, seconds: float) -> None:
        end, step_s = self.now + seconds, 5.0
        self._look()
        while self.now < end:
            crashes = (each.view.since + each.period_s for each in self.members.values() if each.period_s)
            self.now, step_s = min(end, self.now + step_s, *crashes), min(2 * step_s, 150.0)
            self._look()

    @rule()
    def settle(self) -> None:
        """Leave the notifier time for everything that it owes."""
        for receiver in self.receivers:
            receiver.is_refusing = False
        owed = [member for name, member in self.members.items() if not self._is_silenced(name)]
        self.wait(2 * max(each.period_s for each in self.members.values()) + 400.0)
        for receiver in self.receivers:
            assert not receiver.outbox.notifications
            for failures in receiver.open.values():
                assert any(each.ended_at is None for each in failures), "an end is not reported"
            for member in owed:
                kind = "given_up" if member.view.state == "failed" else "unhealthy"
                if member.failure is not None and self._is_wanted(receiver, member.view.member, kind):
                    assert receiver.heard.get(member.failure, set()) & {kind, "given_up"}, "a failure is not reported"

    def _begin_failure(self, member: Member) -> None:
        if member.failure is None:
            member.failure = Failure(member.view.member, self.now)
            self.failures.append(member.failure)

    def _is_silenced(self, name: str) -> bool:
        return any(each.until > self.now for agent, each in self.silences.items() if name.startswith(agent))

    def _is_wanted(self, receiver: Receiver, name: str, kind: str) -> bool:
        return kind in receiver.spec.incidents and name.startswith(receiver.spec.agents or "")

    def _look(self) -> None:
        has_reports = self.now > self.restarted_at
        for member in self.members.values():
            if member.period_s and self.now >= member.view.since + member.period_s:
                member.view = replace(member.view, since=self.now, crashed_at=self.now)
            is_well = member.view.state == "serving" and self.now >= member.view.since + RECOVERY_S
            if (
                member.failure is not None
                and self.now >= self.restarted_at + RECOVERY_S
                and is_well
                and not member.period_s
            ):
                member.failure.ended_at, member.failure = self.now, None
        self.views.members = {name: each.view for name, each in self.members.items() if has_reports}
        self.views.update_crashes(at=self.now)
        found = list(find_host_alert_conditions(self.views, host="", at=self.now))
        seen = ConditionsObserved(
            conditions=tuple(each for each in found if isinstance(each, AlertCondition)),
            uncertain_subjects=frozenset(each for each in found if isinstance(each, str)),
            silences=tuple(self.silences.values()),
            observed_at=self.now,
        )
        for receiver in self.receivers:
            receiver.state, alerts = decide_alerts(receiver.state, seen, self.now, receiver.spec)
            for alert in alerts:
                assert not any(self._is_silenced(each.subject) for each in alert.conditions), "it is silenced"
                # The output, which the notifier adds, tells the receiver which failures there were at that time.
                numbers = [self._find_latest_failure(each.subject) for each in alert.conditions]
                message = build_message(alert, cluster="c", host="h", output=list(map(str, numbers)), at=self.now)
                receiver.outbox = delivery.enqueue(receiver.outbox, message, at=self.now)
            self._deliver(receiver)

    def _find_latest_failure(self, name: str) -> int:
        failure = self.members[name].failure
        assert failure is not None, "nothing is wrong"
        return self.failures.index(failure)

    def _deliver(self, receiver: Receiver) -> None:
        while (notification := delivery.find_due(receiver.outbox, self.now)) is not None:
            outbox = delivery.mark_in_flight(receiver.outbox, notification)
            if receiver.is_refusing:
                receiver.outbox, _ = delivery.record_failure(
                    outbox, delivery.DeliveryOutcome(problem="down"), self.now, at=self.now
                )
            else:
                receiver.outbox = delivery.record_delivery(outbox)
                self._hear(receiver, notification)

    def _hear(self, receiver: Receiver, notification: PendingNotification) -> None:
        message, at = notification.message, notification.created_at
        if message.action == "resolve":
            assert message.id in receiver.open, "nobody knows of it"
            ends = [each.ended_at for each in receiver.open.pop(message.id)]
            assert all(end is not None and end <= at for end in ends), "it is not over"
            return
        failures = {self.failures[int(number)] for number in message.output.split()}
        assert {each.member for each in failures} == set(re.findall(r"\w/\d", message.summary))
        assert failures <= receiver.open.setdefault(message.id, failures), "it hides behind an open incident"
        for each in failures:
            heard = receiver.heard.setdefault(each, set())
            assert self._is_wanted(receiver, each.member, message.kind), "the receiver does not want it"
            assert not heard & {message.kind, "given_up"}, "that is no news"
            assert message.kind == "given_up" or at >= each.began_at + receiver.spec.unhealthy_s, "it has not lasted"
            assert sum(each in others for others in receiver.open.values()) == 1, "it belongs to two incidents"
            heard.add(message.kind)


TestHearing = Hearing.TestCase
TestHearing.settings = settings(stateful_step_count=12)
