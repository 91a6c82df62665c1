"""Whatever happens to members: nothing stays silent, nobody is woken for nothing, and each incident ends once."""

from __future__ import annotations

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule

from quaestor_actors.core.alerts.incidents import (
    GROUPING_WINDOW_S,
    MIN_ALERT_INTERVAL_S,
    RESTART_GRACE_S,
    AlertAction,
    AlertCondition,
    ConditionsObserved,
    Incident,
    IncidentState,
    decide_alerts,
)
from quaestor_actors.core.spec import IncidentKind, ReceiverSpec

SUBJECTS = st.sampled_from(["W/1", "W/2", "W/3"])
UNHEALTHY_S = 20.0
RECEIVER = ReceiverSpec(name="r", program=("page",), unhealthy_s=UNHEALTHY_S)


class Hearing(RuleBasedStateMachine):
    """A receiver, and members that fail, recover and are given up."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        self.state = IncidentState()
        self.troubles: dict[str, AlertCondition] = {}
        self.unsure: set[str] = set()
        self.open: dict[str, Incident] = {}
        """The beliefs of the receiver, by subject."""
        self.failed: set[str] = set()
        """Members that have ever failed since they were last told to be well."""
        self.told_at: dict[IncidentKind, float] = {}

    @rule(subject=SUBJECTS)
    def fail(self, subject: str) -> None:
        self._set(subject, IncidentKind.UNHEALTHY)

    @rule(subject=SUBJECTS)
    def give_up(self, subject: str) -> None:
        self._set(subject, IncidentKind.GIVEN_UP)

    def _set(self, subject: str, kind: IncidentKind) -> None:
        before = self.troubles.get(subject)
        since = self.now if before is None else before.since
        self.unsure.discard(subject)
        self.failed.add(subject)
        is_delayed = kind is IncidentKind.UNHEALTHY
        self.troubles[subject] = AlertCondition(
            subject=subject, kind=kind, since=since, reason="", agent="W", has_grace_period=is_delayed
        )
        self._look()

    @rule(subject=SUBJECTS)
    def serve_for_a_moment(self, subject: str) -> None:
        if self.troubles.pop(subject, None) is not None:
            self.unsure.add(subject)
        self._look()

    @rule(subject=SUBJECTS)
    def be_well(self, subject: str) -> None:
        self.troubles.pop(subject, None)
        self.unsure.discard(subject)
        self._look()

    @rule(seconds=st.sampled_from([1.0, 5.0, 30.0, 100.0]))
    def wait(self, seconds: float) -> None:
        self.now += seconds
        self._look()

    @rule()
    def restart(self) -> None:
        self.state = IncidentState(incidents=self.state.incidents, loaded_from_file_at=self.now)

    @rule()
    def wait_for_long(self) -> None:
        for _ in range(5):
            self.now += max(UNHEALTHY_S + GROUPING_WINDOW_S, MIN_ALERT_INTERVAL_S, RESTART_GRACE_S)
            self._look()
        assert self.open.keys() >= self.troubles.keys(), "something stays silent"
        for subject, trouble in self.troubles.items():
            assert any(each.startswith(trouble.kind) for each in self.open[subject].reported_escalation_stages)
        lasting = self.troubles.keys() | self.unsure
        assert all(lasting & set(each.subjects) for each in self.open.values()), "something does not end"

    def _look(self) -> None:
        seen = ConditionsObserved(
            conditions=tuple(self.troubles.values()),
            subjects_with_unknown_health=frozenset(self.unsure),
            observed_at=self.now,
        )
        self.state, told = decide_alerts(self.state, seen, self.now, RECEIVER)
        for tell in told:
            subjects = set(tell.incident.subjects)
            if tell.action is AlertAction.RESOLVE:
                assert not subjects & (self.troubles.keys() | self.unsure), "it is not over"
                assert subjects <= self.open.keys(), "nobody knows of it"
                for subject in subjects:
                    del self.open[subject]
                self.failed -= subjects
                continue
            assert {each.subject for each in tell.conditions} <= self.failed, "nothing was wrong"
            kind = tell.conditions[0].kind
            last = self.told_at.get(kind, -MIN_ALERT_INTERVAL_S)
            is_calm = self.now == last or self.now >= last + MIN_ALERT_INTERVAL_S
            assert is_calm or self.state.loaded_from_file_at >= last, "too many messages"
            self.told_at[kind] = self.now
            for subject in subjects:
                known = self.open.get(subject)
                assert known is None or known.subjects == tell.incident.subjects, "it belongs to two incidents"
                assert known is None or known.reported_escalation_stages < tell.incident.reported_escalation_stages, (
                    "that is no news"
                )
                self.open[subject] = tell.incident
        assert {subject for each in self.state.incidents for subject in each.subjects} == self.open.keys()


TestHearing = Hearing.TestCase
