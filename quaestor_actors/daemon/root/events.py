"""Records the events of actors, the registry, locations and the cluster. Each supervisor records those of its agent."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.actors.messages.view import (
    ActorView,
    ConfigurationView,
    CoordinationView,
    LocationUpdateView,
    RegistryView,
    SilenceView,
)
from quaestor_actors.adapters.records.event_log import ROOT_EVENTS_FILE_NAME
from quaestor_actors.core.changes.plan import ChangePlan, summarize_actions
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.states import ActorState, ClusterPhase, LocationEventState

_LOCATION_STATES_BEFORE: dict[str, str] = {
    LocationEventState.WITHHELD: LocationEventState.OFFERED.value,
    LocationEventState.EJECTED: LocationEventState.OFFERED.value,
    LocationEventState.RESTORED: LocationEventState.EJECTED.value,
}
_RECOVERED_STATES = frozenset({ActorState.STARTING, ActorState.RUNNING})
_ENDED_STATES = frozenset({ActorState.CRASHED, ActorState.BACKING_OFF, ActorState.FAILED, ActorState.DONE})


class RootEvents(EventRecorder):
    def __init__(self, owner: TreeActor, *, cluster: str, log_directory: Path) -> None:
        super().__init__(owner, log_directory / ROOT_EVENTS_FILE_NAME)
        self._cluster = cluster
        self._phase: str | None = None

    def record_start(self, incarnation: int) -> None:
        reason = "launched" if incarnation == 1 else f"every actor was started again (tree number {incarnation})"
        self.record_phase(ClusterPhase.RUNNING, reason)

    def record_phase(self, phase: ClusterPhase, reason: str) -> None:
        if phase.value != self._phase:
            before, self._phase = self._phase, phase.value
            self.record(EventKind.CLUSTER, self._cluster, phase.value, reason, before=before)

    def record_registry(self, before: RegistryView | None, after: RegistryView) -> None:
        was = None if before is None else before.state
        if after.store != "memory" and was != after.state:
            reason = f"{after.store}: {after.reason}" if after.reason else after.store
            self.record(EventKind.REGISTRY, "registry", after.state, reason, before=was)

    def record_coordination(self, before: CoordinationView | None, after: CoordinationView) -> None:
        was = "" if before is None else before.coordinator
        if was != after.coordinator:
            is_unknown = after.trouble and not after.coordinator
            reason = "the store does not answer" if is_unknown else "according to the store"
            self.record(EventKind.HOST, "coordinator", after.coordinator or "nobody", reason, before=was or None)
        had_trouble = before is not None and before.trouble
        if after.trouble and not had_trouble:
            reason = f"floating members here end with the lease: {after.trouble}"
            self.record(EventKind.HOST, after.host, "out of touch", reason, before="in touch")
        elif had_trouble and not after.trouble:
            self.record(EventKind.HOST, after.host, "in touch", "the store answers", before="out of touch")

    def record_drain(self, host: str, *, is_drained: bool, reason: str) -> None:
        self.record(EventKind.HOST, host, "drained" if is_drained else "undrained", reason)

    def record_silences(self, silences: Iterable[SilenceView]) -> None:
        """Record who has set or ended them, beside the notifier's events about messages."""
        for each in silences:
            if each.until:
                lasts = format_duration(round(each.until - self.now))
                comment = f": {each.comment}" if each.comment else ""
                after, reason = "silenced", f"{each.target} for {lasts}, by {each.by}{comment}"
            else:
                after, reason = "silence ended", f"{each.target}, by {each.by}"
            self.record(EventKind.ACTOR, "notifier", after, reason)

    def record_locations(self, changed: Iterable[LocationUpdateView]) -> None:
        self.write(
            Event(
                at=self.now,
                kind=EventKind.LOCATION,
                subject=f"{each.service} at {each.address}",
                before=_LOCATION_STATES_BEFORE.get(each.state),
                after=each.state,
                reason=each.detail,
            )
            for each in changed
        )

    def record_configuration(self, before: ConfigurationView | None, after: ConfigurationView) -> None:
        was = None if before is None or before.number != after.number else before.result
        if was != after.result:
            subject = f"configuration {after.number}"
            reason = after.reason or f"{subject}: {after.how} by {after.by}"
            self.record(EventKind.CONFIGURATION, subject, after.result, reason, before=was)

    def record_reload(self, plan: ChangePlan) -> None:
        if plan.refusal is None:
            self._record_actions(self._cluster, "changed", plan)
        else:
            self.record(EventKind.CONFIGURATION, self._cluster, "refused", plan.refusal)

    def record_scaling(self, agent: str, plan: ChangePlan, *, by: str) -> None:
        self._record_actions(agent, f"scaled by {by}", plan)

    def _record_actions(self, subject: str, after: str, plan: ChangePlan) -> None:
        self.write(
            Event(at=self.now, kind=EventKind.CONFIGURATION, subject=subject, before=None, after=after, reason=reason)
            for reason in map(str, summarize_actions(plan.actions))
        )


def derive_actor_events(
    before: Mapping[str, ActorView], after: Mapping[str, ActorView], *, at: float
) -> Iterator[Event]:
    """Yield those of actors that end by themselves or come back, but not of the start and stop with the cluster."""
    for name, actor in after.items():
        previous = before.get(name)
        if previous is not None and (previous.state, previous.restarts) == (actor.state, actor.restarts):
            continue
        if actor.state in _ENDED_STATES or (actor.restarts and actor.state in _RECOVERED_STATES):
            yield Event(
                at=at,
                kind=EventKind.ACTOR,
                subject=name,
                before=None if previous is None else previous.state,
                after=actor.state,
                reason=actor.reason,
                pid=actor.pid,
                incarnation=actor.restarts + 1,
                restarts=actor.restarts,
            )
