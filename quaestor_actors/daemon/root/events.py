"""Records the root's events about actors, the registry, locations, reloads and the cluster.

The agents' supervisors record the events of agents and members, in event logs of their own.
"""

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
from quaestor_actors.core.changes.plan import ChangePlan, summarize_actions
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.states import ActorState, ClusterPhase, LocationEventState

EVENT_LOG_FILE_NAME = "cluster.events"

_LOCATION_STATE_BEFORE_BY_NEW_STATE: dict[str, str] = {
    LocationEventState.WITHHELD: LocationEventState.OFFERED.value,
    LocationEventState.EJECTED: LocationEventState.OFFERED.value,
    LocationEventState.RESTORED: LocationEventState.EJECTED.value,
}
_RECOVERED_ACTOR_STATES = frozenset({ActorState.STARTING.value, ActorState.RUNNING.value})
_ENDED_ACTOR_STATES = frozenset(
    {ActorState.CRASHED.value, ActorState.BACKING_OFF.value, ActorState.FAILED.value, ActorState.DONE.value}
)


class RootEventRecorder:
    """Writes the root actor's events to the cluster's event log file."""

    def __init__(self, owner: TreeActor, *, cluster: str, log_directory: Path) -> None:
        """Create the recorder without writing to the event log yet."""
        self._cluster = cluster
        self._event_recorder = EventRecorder(owner, log_directory / EVENT_LOG_FILE_NAME)
        self._record = self._event_recorder.record
        self._phase: str | None = None

    def record_start(self, incarnation: int) -> None:
        """Record that the cluster has started, or that its actor tree was restarted."""
        reason = "launched" if incarnation == 1 else f"every actor was started again (tree number {incarnation})"
        self.record_cluster_phase(ClusterPhase.RUNNING.value, reason)

    def record_cluster_phase(self, phase: str, reason: str) -> None:
        """Record that the cluster is running, stopping or stopped, unless that phase is already recorded."""
        if phase == self._phase:
            return
        before, self._phase = self._phase, phase
        self._record(EventKind.CLUSTER, self._cluster, before=before, after=phase, reason=reason)

    def record_actor_changes(self, before: Mapping[str, ActorView], after: Mapping[str, ActorView]) -> None:
        """Record the actors that have failed or were replaced.

        The normal start and stop of actors with the cluster is not recorded.
        """
        self._event_recorder.write(derive_actor_events(before, after, at=self._event_recorder.now))

    def record_registry_state(self, before: RegistryView | None, after: RegistryView) -> None:
        """Record a change in the state of the registry's connection to etcd."""
        if after.store == "memory":
            return
        was = None if before is None else before.state
        if was != after.state:
            reason = f"{after.store}: {after.reason}" if after.reason else after.store
            self._record(EventKind.REGISTRY, "registry", before=was, after=after.state, reason=reason)

    def record_listen_error(self, actor: str, error: str) -> None:
        """Record why an actor cannot listen on its port."""
        self._record(EventKind.ACTOR, actor, after="waiting", reason=error)

    def record_coordination_change(self, before: CoordinationView | None, after: CoordinationView) -> None:
        """Record a change of the coordinator, and the loss or recovery of the connection to the shared etcd."""
        was = "" if before is None else before.coordinator
        if was != after.coordinator:
            who = after.coordinator or "nobody"
            reason = (
                "the store does not answer" if after.trouble and not after.coordinator else "according to the store"
            )
            self._record(EventKind.HOST, "coordinator", before=was or None, after=who, reason=reason)
        had, has = before is not None and bool(before.trouble), bool(after.trouble)
        if had != has:
            states = ("out of touch", "in touch") if had else ("in touch", "out of touch")
            reason = f"floating members here end with the lease: {after.trouble}" if has else "the store answers"
            self._record(EventKind.HOST, after.host, before=states[0], after=states[1], reason=reason)

    def record_drain(self, host: str, *, is_drained: bool, reason: str) -> None:
        """Record that an operator has drained this host, or has undone that."""
        after = "drained" if is_drained else "undrained"
        self._record(EventKind.HOST, host, after=after, reason=reason)

    def record_silences(self, silences: Iterable[SilenceView]) -> None:
        """Record who has set or ended silences, beside the notifier's events about messages."""
        for each in silences:
            if each.until:
                lasts = format_duration(round(each.until - self._event_recorder.now))
                comment = f": {each.comment}" if each.comment else ""
                after, reason = "silenced", f"{each.target} for {lasts}, by {each.by}{comment}"
            else:
                after, reason = "silence ended", f"{each.target}, by {each.by}"
            self._record(EventKind.ACTOR, "notifier", after=after, reason=reason)

    def record_location_changes(self, changed: Iterable[LocationUpdateView]) -> None:
        """Record which locations the balancer has begun or ceased to offer, and which it has ejected or restored."""
        self._event_recorder.write(
            self._build_event(
                EventKind.LOCATION,
                f"{each.service} at {each.address}",
                before=_LOCATION_STATE_BEFORE_BY_NEW_STATE.get(each.state),
                after=each.state,
                reason=each.detail,
            )
            for each in changed
        )

    def record_reload(self, plan: ChangePlan) -> None:
        """Record what a new configuration changes, or why it is refused."""
        if plan.refusal is not None:
            changes = [("refused", plan.refusal)]
        else:
            changes = [("changed", str(action)) for action in summarize_actions(plan.actions)]
        self._event_recorder.write(
            self._build_event(EventKind.CONFIGURATION, self._cluster, after=after, reason=reason)
            for after, reason in changes
        )

    def record_configuration_result(self, before: ConfigurationView | None, after: ConfigurationView) -> None:
        """Record the outcome of the latest configuration, if it has changed."""
        known = None if before is None or before.number != after.number else before
        if known is None or known.result != after.result:
            was = None if known is None else known.result
            reason = after.reason or f"configuration {after.number}: {after.how} by {after.by}"
            subject = f"configuration {after.number}"
            self._record(EventKind.CONFIGURATION, subject, before=was, after=after.result, reason=reason)

    def record_scaling(self, agent: str, plan: ChangePlan, *, by: str) -> None:
        """Record that an operator has scaled an agent."""
        self._event_recorder.write(
            self._build_event(EventKind.CONFIGURATION, agent, after=f"scaled by {by or 'hand'}", reason=str(action))
            for action in summarize_actions(plan.actions)
        )

    def _build_event(
        self, kind: EventKind, subject: str, *, before: str | None = None, after: str, reason: str
    ) -> Event:
        return Event(at=self._event_recorder.now, kind=kind, subject=subject, before=before, after=after, reason=reason)


def derive_actor_events(
    before: Mapping[str, ActorView], after: Mapping[str, ActorView], *, at: float
) -> Iterator[Event]:
    """Yield an event for each actor that has ended by itself, is being replaced, or runs again."""
    for name, actor in after.items():
        previous = before.get(name)
        if previous is not None and (previous.state, previous.restarts) == (actor.state, actor.restarts):
            continue
        if actor.state in _ENDED_ACTOR_STATES or (actor.restarts and actor.state in _RECOVERED_ACTOR_STATES):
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
