"""Decides which incidents are reported to a receiver: a pure state machine for each receiver.

It compares what is wrong now with what the receiver knows. So a lost observation changes nothing, and neither does a
restart: the next observation leads to the same messages.

- Subjects that go wrong together are one incident, with one message. Each leaves it when it has recovered, so its next
  failure is a new incident. The incident is over when the last one has left.
- Something that fails again and again, and recovers briefly in between, stays in its incident.
- A second message about an open incident tells that a subject has become worse, or is a repeat on request.
- A silence only delays: a failure that is still there afterwards is reported then.
- A host that stands by for another keeps the same incidents without sending anything. So it opens none again when the
  other one goes, and can send the repeats and the end.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import field, replace
from enum import StrEnum
from itertools import count
from typing import Annotated, NamedTuple

from quaestor_actors.core.alerts.links import format_view_address
from quaestor_actors.core.alerts.silences import SilenceView
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.spec import IncidentKind, ReceiverSpec
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import Key

GROUPING_WINDOW_S = 5.0
"""How long to wait for further failures that belong in the same message."""
MIN_ALERT_INTERVAL_S = 60.0
"""Between two alerts about new incidents of one kind. Incidents that begin in between share the next alert."""
RESTART_GRACE_S = 30.0
"""So long after a restart, only `observed_subjects` leave their incidents. Others may not have been reported yet."""
CRASH_LOOP_STAGE = "crash loop"
"""The stage of a member or an actor that keeps crashing. It lasts while that serves between its crashes."""
SERVICE_PREFIX = "service "
"""Begins the subject of a service, which may have the name of an agent."""


class AlertBatch(NamedTuple):
    """What the conditions of one message have in common.

    Other hosts follow the floating members only. They must form the same incidents, so those mix with no others.
    """

    kind: IncidentKind
    is_floating: bool
    reporter: str
    """The host that sends the message, or "" for this one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertCondition:
    """A current problem that may cause an alert, such as an unhealthy member or a lost host."""

    subject: str
    """Such as `Worker/2` or `host a3`. It stays the same while the condition lasts."""
    kind: IncidentKind
    since: float
    """In seconds since the epoch."""
    reason: str
    agent: str = ""
    """The agent or actor, or "" if the condition concerns the cluster."""
    host: str = ""
    """Empty on a single machine, and if the condition concerns the cluster."""
    has_grace_period: bool = False
    """It may go away by itself, so it must last for the receiver's `unhealthySeconds`."""
    is_wait: bool = False
    """Whether nothing has failed, as at an ordinary start. Such times do not add up."""
    member: str = ""
    """The member whose output may explain the condition."""
    stage: str = ""
    """Each new stage that the problem reaches causes another alert."""
    number: int | None = None
    """The number of the configuration, or of the job's run, that has failed."""
    is_per_host: bool = False
    """Whether each host has its own subject of this name, so that the incident's name must tell them apart."""
    is_floating: bool = False
    """Whether it is about a floating agent, which all hosts follow."""
    reporters: tuple[str, ...] = ()
    """The live hosts for which this one stands by. The first reports the condition; without any, this host does."""
    reporter_heard_at: float = 0.0
    """When the first of `reporters` last answered, in seconds since the epoch."""

    @property
    def batch(self) -> AlertBatch:
        return AlertBatch(self.kind, self.is_floating, self.reporters[0] if self.reporters else "")

    @property
    def escalation_stage(self) -> str:
        """The kind and the stage, of which a receiver hears once for each subject."""
        return f"{self.kind} {self.stage}"

    def format_view(self, own_host: str) -> str:
        """Return the address of the page's view that shows the condition, which the host `own_host` has observed."""
        return format_view_address(
            self.kind,
            host=self.host or own_host,
            agent="" if self.subject.startswith(SERVICE_PREFIX) else self.agent,
            member=self.member,
            number=self.number,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class ConditionsObserved:
    """All current conditions."""

    conditions: tuple[AlertCondition, ...]
    uncertain_subjects: frozenset[str] = frozenset()
    """Their incidents do not change. All other subjects without a condition are healthy."""
    observed_subjects: frozenset[str] = frozenset()
    """The subjects whose state is known, also just after a restart."""
    silences: tuple[SilenceView, ...] = ()
    own_host: str = ""
    """Empty on a single machine."""
    live_hosts: frozenset[str] = frozenset()
    """The other hosts that are up."""
    observed_at: float
    """In seconds since the epoch."""
    is_cluster_stopping: bool = False
    """Alerts are then sent without waiting to be grouped."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Incident:
    """A failure that was reported to the receiver, and is not resolved."""

    name: str
    """What identifies the incident among the open ones: its first subject, with a number if that name was taken."""
    subjects: tuple[str, ...]
    """The names of the members, hosts or other things that the incident began with."""
    kind: IncidentKind
    since: float
    """In seconds since the epoch."""
    reported_stages: Annotated[Mapping[str, frozenset[str]], Key("open")]
    """The subjects that have not recovered, each with the escalation stages that the receiver has heard of."""
    view: str = ""
    """The address of the page's view that shows the incident, or "" for the overview."""
    reporters: tuple[str, ...] = ()
    """The hosts for which this one stood by at the last alert. It sends the end only if none of them is up."""
    alerted_at: float = 0.0
    """The time of the last alert, in seconds since the epoch, so that a restart does not put off the repeat."""


class AlertAction(StrEnum):
    """The values are PagerDuty's terms, which other services use, too."""

    TRIGGER = "trigger"
    RESOLVE = "resolve"


@dataclass(frozen=True, slots=True, kw_only=True)
class SendAlert:
    action: AlertAction
    incident: Incident
    conditions: tuple[AlertCondition, ...] = ()
    """The conditions that are new to the receiver, those that last in a repeat, or none if the incident is resolved."""
    is_repeat: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingAlert:
    """An alert condition that has not been reported to the receiver yet."""

    condition: AlertCondition
    due_at: float
    """The monotonic time from which the condition may be reported."""
    updated_at: float
    """The monotonic time of the last observation."""
    is_active: bool = True
    """Whether the condition is a reason to send a message; if not, it may have passed."""
    is_silenced: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class IncidentState:
    """The incidents that were reported to a receiver, and the conditions that may be reported soon."""

    incidents: tuple[Incident, ...] = ()
    pending: Mapping[tuple[str, str], PendingAlert] = field(default_factory=dict)
    """The conditions that are not reported yet, by subject and escalation stage."""
    last_sent_at: Mapping[AlertBatch, float] = field(default_factory=dict)
    """When a condition of each batch was last reported, in monotonic seconds."""
    loaded_at: float = -math.inf
    """The monotonic time at which this state was loaded from its file after a restart."""


def decide_alerts(
    state: IncidentState, observation: ConditionsObserved, now: float, receiver: ReceiverSpec
) -> tuple[IncidentState, tuple[SendAlert, ...]]:
    """Return the new state, and the alerts in the order in which they must be sent. `now` is monotonic."""
    is_early = now < state.loaded_at + RESTART_GRACE_S
    incidents, resolutions = _release_recovered(state.incidents, observation, is_early=is_early)
    pending = _update_pending(state.pending, incidents, observation, now, receiver)
    due_conditions = _select_due(pending.values(), state.last_sent_at, observation, now)
    triggers = _build_triggers(due_conditions, incidents, observation)
    after = {each.name: each for each in (*incidents, *(alert.incident for alert in triggers))}
    repeats = [] if is_early else list(_build_repeats(after.values(), observation, receiver))
    after |= {alert.incident.name: alert.incident for alert in repeats}
    reported = _index_stages(after.values())
    own_alerts = (
        *(each for each in resolutions if observation.live_hosts.isdisjoint(each.incident.reporters)),
        *(each for each in (*triggers, *repeats) if not each.conditions[0].reporters),
    )
    return replace(
        state,
        incidents=tuple(after.values()),
        pending={
            (subject, stage): each
            for (subject, stage), each in pending.items()
            if stage not in reported.get(subject, ())
        },
        last_sent_at={**state.last_sent_at, **dict.fromkeys((condition.batch for condition in due_conditions), now)},
    ), own_alerts


def rename_subjects(state: IncidentState, new_names: Mapping[str, str]) -> IncidentState:
    """Return the state with new names for subjects that have not recovered. Their incidents keep their ids."""
    renamed = (
        replace(each, reported_stages={new_names.get(old, old): told for old, told in each.reported_stages.items()})
        for each in state.incidents
    )
    return replace(state, incidents=tuple(renamed))


def _concerns(receiver: ReceiverSpec, condition: AlertCondition) -> bool:
    return condition.kind in receiver.incidents and (not receiver.agents or condition.agent in receiver.agents)


def _index_stages(incidents: Iterable[Incident]) -> dict[str, frozenset[str]]:
    return {subject: stages for each in incidents for subject, stages in each.reported_stages.items()}


def add_implied_stages(stages: Collection[str]) -> frozenset[str]:
    """Return the escalation stages that count as reported once these are.

    A receiver that knows that a member is given up, unhealthy or crashing needs no word that it is one of the last two.
    """
    is_of_member = any(each.startswith((IncidentKind.GIVEN_UP, IncidentKind.UNHEALTHY)) for each in stages)
    implied = (f"{IncidentKind.UNHEALTHY} {stage}" for stage in ("", CRASH_LOOP_STAGE) if is_of_member)
    return frozenset({*stages, *implied})


def _release_recovered(
    incidents: Iterable[Incident], observation: ConditionsObserved, *, is_early: bool
) -> tuple[list[Incident], list[SendAlert]]:
    """Return the incidents that stay open, without the subjects that have recovered, and the alerts about the others.

    A subject that serves between its crashes has recovered from everything else, so its next outage counts.
    """
    loops = {each.subject: each for each in observation.conditions if each.stage == CRASH_LOOP_STAGE}
    lasting = {each.subject for each in observation.conditions if each.stage != CRASH_LOOP_STAGE}
    lasting |= observation.uncertain_subjects
    kept, resolutions = [], []
    for incident in incidents:
        left = {}
        for subject, stages in incident.reported_stages.items():
            if subject in lasting or (is_early and subject not in observation.observed_subjects):
                left[subject] = stages
            elif subject in loops:
                left[subject] = frozenset({loops[subject].escalation_stage})
        if left:
            kept.append(replace(incident, reported_stages=left))
        else:
            # One that has left earlier may be failing again.
            well = tuple(each for each in incident.subjects if each not in lasting and each not in loops)
            resolutions.append(SendAlert(action=AlertAction.RESOLVE, incident=replace(incident, subjects=well)))
    return kept, resolutions


def _update_pending(
    before: Mapping[tuple[str, str], PendingAlert],
    incidents: Iterable[Incident],
    observation: ConditionsObserved,
    now: float,
    receiver: ReceiverSpec,
) -> dict[tuple[str, str], PendingAlert]:
    """Return the conditions of which the receiver has not heard yet, each with the time from which it may."""
    reported = _index_stages(incidents)
    before = {key: _advance(pending, now) for key, pending in before.items()}
    found = {
        (subject, stage): kept
        for (subject, stage), pending in before.items()
        if subject not in reported and (kept := _keep_unobserved(pending, observation)) is not None
    }
    for condition in observation.conditions:
        key = (condition.subject, condition.escalation_stage)
        if not _concerns(receiver, condition) or key[1] in reported.get(condition.subject, ()):
            continue
        due_at = now - max(0.0, observation.observed_at - condition.since)
        due_at += receiver.unhealthy_s if condition.has_grace_period else 0.0
        if not condition.reporters:
            # Another host may have seen it earlier than this one, but this one waits for further failures from now.
            due_at = max(now, due_at)
        if key in before:
            # Between two failures it may have recovered for a moment.
            due_at = min(due_at, before[key].due_at)
        found[key] = PendingAlert(condition=condition, due_at=due_at, updated_at=now)
    for key, each in found.items():
        # If the cluster stops, nobody is left to report it when the silence ends.
        is_last_chance = observation.is_cluster_stopping and each.is_active
        found[key] = replace(each, is_silenced=not is_last_chance and _is_silenced(each.condition, observation))
    return found


def _advance(pending: PendingAlert, now: float) -> PendingAlert:
    """Return a pending alert at a later time.

    The time between two outages does not count, except for a member that stays on its host and keeps failing. A
    floating one has a short outage with each move.
    """
    condition = pending.condition
    is_paused = not pending.is_active and (condition.kind is not IncidentKind.UNHEALTHY or condition.is_floating)
    return replace(pending, due_at=pending.due_at + (now - pending.updated_at if is_paused else 0.0), updated_at=now)


def _keep_unobserved(pending: PendingAlert, observation: ConditionsObserved) -> PendingAlert | None:
    """Return what remains of a pending alert if its condition is no longer observed."""
    condition = pending.condition
    if condition.kind is IncidentKind.JOB_FAILED:
        # A later run does not undo a failed one.
        return None if pending.is_silenced or condition.reporters else pending
    # It may fail again at once. What was given up is started by somebody, and an incident covers short failures.
    is_unsure = condition.has_grace_period and condition.subject in observation.uncertain_subjects
    return replace(pending, is_active=False) if is_unsure and not condition.is_wait else None


def _is_silenced(condition: AlertCondition, observation: ConditionsObserved) -> bool:
    return any(
        each.until > observation.observed_at and each.covers(condition.agent, condition.host)
        for each in observation.silences
    )


def _select_due(
    pending_alerts: Iterable[PendingAlert],
    last_sent_at: Mapping[AlertBatch, float],
    observation: ConditionsObserved,
    now: float,
) -> tuple[AlertCondition, ...]:
    """Return the conditions to report now.

    A due condition that has passed is still reported along with active ones of its kind, because some of the members
    that crash together may serve for a moment.
    """
    due: dict[AlertBatch, list[PendingAlert]] = {}
    for pending in pending_alerts:
        if pending.due_at <= now and not pending.is_silenced:
            due.setdefault(pending.condition.batch, []).append(pending)
    selected: list[AlertCondition] = []
    for batch, group in due.items():
        # Another host has sent the alert only if it has lived until then.
        heard_at = max(pending.condition.reporter_heard_at for pending in group)
        lived_until = now - max(0.0, observation.observed_at - heard_at) if batch.reporter else now
        is_time = lived_until >= _find_send_time(batch, group, last_sent_at)
        is_last = observation.is_cluster_stopping and not batch.reporter
        if is_last or (is_time and any(pending.is_active for pending in group)):
            selected += (pending.condition for pending in group)
    return tuple(selected)


def _find_send_time(
    batch: AlertBatch, group: Iterable[PendingAlert], last_sent_at: Mapping[AlertBatch, float]
) -> float:
    return max(
        min(pending.due_at for pending in group) + GROUPING_WINDOW_S,
        last_sent_at.get(batch, -math.inf) + MIN_ALERT_INTERVAL_S,
    )


def _select_worst(conditions: Iterable[AlertCondition]) -> list[AlertCondition]:
    """Return the worst of each subject, in an order that all hosts share. `W/10` comes after `W/2`."""
    worst = {each.subject: each for each in sorted(conditions, key=_rank)}
    return sorted(worst.values(), key=lambda each: (each.agent, len(each.subject), each.subject))


def _rank(condition: AlertCondition) -> tuple[bool, bool]:
    return condition.kind is not IncidentKind.UNHEALTHY, condition.stage != CRASH_LOOP_STAGE


def _build_triggers(
    due_conditions: Iterable[AlertCondition], incidents: Collection[Incident], observation: ConditionsObserved
) -> list[SendAlert]:
    """Return an alert for each incident that has become worse, and one per batch of new conditions."""
    by_name = {each.name: each for each in incidents}
    name_by_subject = {subject: each.name for each in incidents for subject in each.reported_stages}
    groups: dict[tuple[str | None, AlertBatch], list[AlertCondition]] = {}
    for condition in _select_worst(due_conditions):
        groups.setdefault((name_by_subject.get(condition.subject), condition.batch), []).append(condition)
    alerts = []
    for (name, _), conditions in groups.items():
        incident = _open_incident(conditions, by_name, observation.own_host) if name is None else by_name[name]
        stages = {
            each.subject: add_implied_stages([each.escalation_stage]).union(
                incident.reported_stages.get(each.subject, ())
            )
            for each in conditions
        }
        incident = by_name[incident.name] = replace(
            incident,
            reported_stages={**incident.reported_stages, **stages},
            view=conditions[0].format_view(observation.own_host),
            alerted_at=observation.observed_at,
            reporters=conditions[0].reporters,
        )
        alerts.append(SendAlert(action=AlertAction.TRIGGER, incident=incident, conditions=tuple(conditions)))
    return alerts


def _build_repeats(
    incidents: Iterable[Incident], observation: ConditionsObserved, receiver: ReceiverSpec
) -> Iterator[SendAlert]:
    """Yield the repeats that are due. Each states what is observed now, so one waits while its subjects may recover."""
    for incident in incidents:
        # The clock may have been set back.
        if receiver.repeat_s is None or abs(observation.observed_at - incident.alerted_at) < receiver.repeat_s:
            continue
        lasting = (each for each in observation.conditions if each.subject in incident.reported_stages)
        conditions = _select_worst(
            each for each in lasting if _concerns(receiver, each) and not _is_silenced(each, observation)
        )
        if not conditions:
            continue
        conditions.sort(key=_rank, reverse=True)
        first, repeated = conditions[0], replace(incident, alerted_at=observation.observed_at)
        if not first.reporters:
            # Whoever tells a receiver of an incident owes it the end.
            repeated = replace(repeated, reporters=(), view=first.format_view(observation.own_host))
        elif first.reporter_heard_at < incident.alerted_at + receiver.repeat_s:
            # The other host may have died before its repeat.
            continue
        yield SendAlert(action=AlertAction.TRIGGER, incident=repeated, conditions=tuple(conditions), is_repeat=True)


def _open_incident(conditions: list[AlertCondition], taken_names: Collection[str], own_host: str) -> Incident:
    """Return a new incident. An open one may still be named after its first subject, which has left that."""
    first = conditions[0]
    base = append_host_to_member_name(first.subject, own_host if first.is_per_host else "")
    names = (base if number == 1 else f"{base} ({number})" for number in count(1))
    return Incident(
        name=next(name for name in names if name not in taken_names),
        subjects=tuple(each.subject for each in conditions),
        kind=first.kind,
        since=min(each.since for each in conditions),
        reported_stages={},
    )
