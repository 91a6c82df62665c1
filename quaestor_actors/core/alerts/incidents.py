"""Decides which incidents are reported to a receiver: a pure state machine for each receiver.

It compares what is wrong now with what the receiver knows. So a lost observation changes nothing, and neither does a
restart: the next observation leads to the same messages.

- Things that go wrong together are one incident, with one message. It is over when all of them have recovered.
- Something that fails again and again, and recovers briefly in between, stays one incident.
- A second message about an open incident only tells that it has become worse.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from quaestor_actors.core.spec import IncidentKind, ReceiverSpec

GROUPING_WINDOW_S = 5.0
"""The seconds to wait for further failures that belong in the same message."""
MIN_ALERT_INTERVAL_S = 60.0
"""The minimum seconds between two alerts about new incidents of the same kind.

Incidents that begin in between share the next alert.
"""
RESTART_GRACE_S = 30.0
"""The seconds after a restart during which no incident is resolved.

The supervisor of the affected agent may not have reported yet.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertCondition:
    """A current problem that may cause an alert, such as an unhealthy member or a lost host."""

    subject: str
    """The name of what the condition affects, such as `Worker/2` or `host a3`.

    It stays the same while the condition lasts.
    """
    kind: IncidentKind
    since: float
    """When the condition began, in seconds since the epoch."""
    reason: str
    """A readable explanation of the condition."""
    agent: str = ""
    """The name of the affected agent or actor, or "" if the condition concerns the cluster."""
    has_grace_period: bool = False
    """Whether the condition must last for the receiver's `unhealthySeconds` before it causes an alert.

    This is for problems that may go away by themselves.
    """
    member: str = ""
    """The member whose output may explain the condition."""
    stage: str = ""
    """The stage that the problem has reached; each new stage causes another alert."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConditionsObserved:
    """The event that lists all current alert conditions."""

    conditions: tuple[AlertCondition, ...]
    subjects_with_unknown_health: frozenset[str] = frozenset()
    """The names of the members or hosts whose recovery is still uncertain.

    Their incidents do not change. All other subjects without a condition are healthy.
    """
    observed_at: float
    """The time of the observation, in seconds since the epoch."""
    is_cluster_stopping: bool = False
    """Whether the cluster is stopping, so that alerts are sent without waiting to be grouped."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Incident:
    """A failure that was reported to the receiver, and is not resolved."""

    subjects: tuple[str, ...]
    """The names of the members, hosts or other things that the incident affects.

    The first one names the incident.
    """
    kind: IncidentKind
    since: float
    """When the incident began, in seconds since the epoch."""
    reported_escalation_stages: frozenset[str]
    """The stages of the incident's conditions that were already reported to the receiver."""


class AlertAction(StrEnum):
    """Whether an alert message opens or resolves an incident.

    The values are PagerDuty's terms, which other services use, too.
    """

    TRIGGER = "trigger"
    RESOLVE = "resolve"


@dataclass(frozen=True, slots=True, kw_only=True)
class SendAlert:
    """Send the receiver a message."""

    action: AlertAction
    incident: Incident
    conditions: tuple[AlertCondition, ...] = ()
    """The conditions that are new to the receiver, or none if the incident is resolved."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingAlert:
    """An alert condition that has not been reported to the receiver yet."""

    condition: AlertCondition
    due_at: float
    """The monotonic time from which the condition may be reported."""
    is_active: bool = True
    """Whether the condition was in the last observation; if not, it may have passed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IncidentState:
    """The incidents that were reported to a receiver, and the conditions that may be reported soon."""

    incidents: tuple[Incident, ...] = ()
    pending_alerts: Mapping[str, PendingAlert] = field(default_factory=dict)
    """The conditions that are not reported yet, by subject."""
    last_sent_at: Mapping[IncidentKind, float] = field(default_factory=dict)
    """When a condition of each kind was last reported, in monotonic seconds."""
    loaded_from_file_at: float = -math.inf
    """The monotonic time at which this state was loaded from its file after a restart."""


def decide_alerts(
    state: IncidentState, observation: ConditionsObserved, now: float, receiver: ReceiverSpec
) -> tuple[IncidentState, tuple[SendAlert, ...]]:
    """Return the new incident state and the alerts to send, given the current alert conditions.

    The alerts are in the order in which they must be sent.

    Args:
        state: the state before the observation.
        observation: what is wrong now.
        now: monotonic seconds.
        receiver: who gets the messages.
    """
    active = {
        condition.subject: condition for condition in observation.conditions if _concerns_receiver(receiver, condition)
    }
    lasting = {condition.subject for condition in observation.conditions} | observation.subjects_with_unknown_health
    is_early = now < state.loaded_from_file_at + RESTART_GRACE_S
    alerts = [
        SendAlert(action=AlertAction.RESOLVE, incident=incident)
        for incident in state.incidents
        if not is_early and lasting.isdisjoint(incident.subjects)
    ]
    over = {alert.incident for alert in alerts}
    incidents = {subject: each for each in state.incidents if each not in over for subject in each.subjects}
    pending_alerts = {
        subject: pending
        for subject in dict.fromkeys((*active, *(state.pending_alerts.keys() & lasting)))
        if (
            pending := _update_pending_alert(
                state.pending_alerts.get(subject),
                active.get(subject),
                incidents.get(subject),
                observation,
                now,
                receiver,
            )
        )
    }
    due_conditions = _select_due_conditions(
        pending_alerts, state.last_sent_at, now, is_last=observation.is_cluster_stopping
    )
    alerts += (triggers := _build_trigger_alerts(due_conditions, incidents))
    reported_subjects = {condition.subject for condition in due_conditions}
    after = {alert.incident.subjects: alert.incident for alert in triggers}
    kept = {each.subjects: each for each in state.incidents if each not in over}
    return replace(
        state,
        incidents=tuple((kept | after).values()),
        pending_alerts={
            subject: pending for subject, pending in pending_alerts.items() if subject not in reported_subjects
        },
        last_sent_at={**state.last_sent_at, **dict.fromkeys((condition.kind for condition in due_conditions), now)},
    ), tuple(alerts)


def _concerns_receiver(receiver: ReceiverSpec, condition: AlertCondition) -> bool:
    return condition.kind in receiver.incidents and (not receiver.agents or condition.agent in receiver.agents)


def _format_escalation_stage(condition: AlertCondition) -> str:
    return f"{condition.kind} {condition.stage}"


def _list_implied_escalation_stages(conditions: Iterable[AlertCondition]) -> frozenset[str]:
    """Return the incident stages that count as reported once an alert about these conditions is sent.

    "Given up" implies "unhealthy".
    """
    found = {_format_escalation_stage(condition) for condition in conditions}
    return frozenset(found | {each.replace(IncidentKind.GIVEN_UP, IncidentKind.UNHEALTHY) for each in found})


def _update_pending_alert(
    before: PendingAlert | None,
    condition: AlertCondition | None,
    incident: Incident | None,
    observation: ConditionsObserved,
    now: float,
    receiver: ReceiverSpec,
) -> PendingAlert | None:
    """Return the updated pending alert about one subject, or None if there is nothing to report."""
    if condition is None:
        # It may fail again at once. What was given up is started by somebody, or reported in another way.
        return replace(before, is_active=False) if before is not None and before.condition.has_grace_period else None
    if incident is not None and _format_escalation_stage(condition) in incident.reported_escalation_stages:
        return None
    due_at = now
    if condition.has_grace_period:
        due_at = max(now, now - max(0.0, observation.observed_at - condition.since) + receiver.unhealthy_s)
    if before is not None and before.condition.stage == condition.stage:
        # Between two failures it may have recovered for a moment.
        due_at = min(due_at, before.due_at)
    return PendingAlert(condition=condition, due_at=due_at)


def _select_due_conditions(
    pending_alerts: Mapping[str, PendingAlert], last_sent_at: Mapping[IncidentKind, float], now: float, *, is_last: bool
) -> tuple[AlertCondition, ...]:
    """Return the alert conditions to report now.

    A due condition that has passed is still reported along with active ones of its kind, because some of the members
    that crash together may serve for a moment.
    """
    due: dict[IncidentKind, list[PendingAlert]] = {}
    for pending in pending_alerts.values():
        if pending.due_at <= now:
            due.setdefault(pending.condition.kind, []).append(pending)
    return tuple(
        pending.condition
        for kind, group in due.items()
        if is_last
        or (any(pending.is_active for pending in group) and now >= _compute_send_time(kind, group, last_sent_at))
        for pending in group
    )


def _compute_send_time(
    kind: IncidentKind, group: Iterable[PendingAlert], last_sent_at: Mapping[IncidentKind, float]
) -> float:
    """Return the time at which to send the alert for the due conditions of one kind."""
    return max(
        min(pending.due_at for pending in group) + GROUPING_WINDOW_S,
        last_sent_at.get(kind, -math.inf) + MIN_ALERT_INTERVAL_S,
    )


def _build_condition_sort_key(condition: AlertCondition) -> tuple[str, int, str]:
    """Return a sort key by which `W/10` comes after `W/2`."""
    return condition.agent, len(condition.subject), condition.subject


def _build_trigger_alerts(
    due_conditions: Iterable[AlertCondition], incidents: Mapping[str, Incident]
) -> list[SendAlert]:
    """Return an alert for each incident that has become worse, and one per kind of new condition."""
    groups: dict[Incident | IncidentKind, list[AlertCondition]] = {}
    for condition in sorted(due_conditions, key=_build_condition_sort_key):
        groups.setdefault(incidents.get(condition.subject, condition.kind), []).append(condition)
    alerts = []
    for known, conditions in groups.items():
        if isinstance(known, Incident):
            incident = replace(
                known,
                reported_escalation_stages=known.reported_escalation_stages
                | _list_implied_escalation_stages(conditions),
            )
        else:
            incident = Incident(
                subjects=tuple(condition.subject for condition in conditions),
                kind=known,
                since=min(condition.since for condition in conditions),
                reported_escalation_stages=_list_implied_escalation_stages(conditions),
            )
        alerts.append(SendAlert(action=AlertAction.TRIGGER, incident=incident, conditions=tuple(conditions)))
    return alerts
