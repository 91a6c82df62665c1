"""Keeps the views of the members, the agents and the root's children, and builds only the changed ones again."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, ValuesView
from dataclasses import replace
from typing import Generic, TypeVar

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages import view
from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.view import ActorView, AgentView, MemberView
from quaestor_actors.core.chunked_map import ChunkedMap
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.spec import NEVER
from quaestor_actors.core.tree.child_actors import ChildActor
from quaestor_actors.core.tree.cluster_agents import TrackedAgent
from quaestor_actors.daemon.root.events import RootEvents, derive_actor_events

StateT = TypeVar("StateT")
ViewT = TypeVar("ViewT")

_MAX_CLOCK_DRIFT_S = 0.5
"""The seconds by which the wall clock may move against the monotonic one before the views get new times."""


class MemberViews(Mapping[str, MemberView]):
    """Each member as its supervisor last reported it, even if that no longer answers."""

    def __init__(self) -> None:
        self._views: dict[str, MemberView] = {}
        self._views_by_agent: dict[str, dict[str, MemberView]] = {}
        self.version = 0

    def __getitem__(self, name: str) -> MemberView:
        return self._views[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._views)

    def __len__(self) -> int:
        return len(self._views)

    def values(self) -> ValuesView[MemberView]:
        return self._views.values()

    def of_agent(self, agent: str) -> Mapping[str, MemberView]:
        return self._views_by_agent.get(agent, {})

    def update(self, agent: str, changed: Iterable[MemberView], gone: Iterable[str]) -> None:
        own = self._views_by_agent.setdefault(agent, {})
        for member in changed:
            own[member.member] = self._views[member.member] = member
            self.version += 1
        for name in gone:
            if own.pop(name, None) is not None:
                del self._views[name]
                self.version += 1
        if not own:
            del self._views_by_agent[agent]


class _ViewCache(Generic[StateT, ViewT]):
    """The view of each entry of a `ChunkedMap`. A view stays the same object for as long as it is equal."""

    def __init__(self, build: Callable[[str, StateT], ViewT | None]) -> None:
        self._build = build
        self._states: ChunkedMap[StateT] = ChunkedMap()
        self._views: dict[str, ViewT] = {}
        self._all_views: tuple[ViewT, ...] | None = None

    def update(self, states: ChunkedMap[StateT], *, rebuild_all: bool) -> list[tuple[str, ViewT | None, ViewT | None]]:
        """Bring the views up to date, and return each changed one by name, before and after. None is no view."""
        names = states.list_changed_names(self._states)
        changes = []
        for name in (*states, *names) if rebuild_all else names:
            new = self._build(name, states[name]) if name in states else None
            if new != self._views.get(name):
                changes.append((name, self._views.get(name), new))
                if new is None:
                    del self._views[name]
                else:
                    self._views[name] = new
        if changes or not states.has_same_order(self._states):
            self._all_views = None
        self._states = states
        return changes

    def list_views(self) -> tuple[ViewT, ...]:
        """Return all views, in the order of the states."""
        if self._all_views is None:
            self._all_views = tuple(self._views[name] for name in self._states if name in self._views)
        return self._all_views


class ActorAndAgentViews:
    def __init__(self, root: TreeActor, events: RootEvents) -> None:
        self._root, self._events = root, events
        self._wall_clock_offset_s = root.to_wall_clock_time(0.0)
        self._startup_retries = 1
        self.actors = _ViewCache(self._build_actor_view)
        self.agents = _ViewCache(self._build_agent_view)
        self._published_actors: dict[str, ActorView] = {}

    def update(
        self, children: ChunkedMap[ChildActor], agents: ChunkedMap[TrackedAgent], startup_retries: int
    ) -> TreeChanged:
        """Bring the views up to date, record the events of actors, and return the changes."""
        offset_s = self._root.to_wall_clock_time(0.0)
        if has_clock_moved := abs(offset_s - self._wall_clock_offset_s) > _MAX_CLOCK_DRIFT_S:
            self._wall_clock_offset_s = offset_s
        has_new_retries, self._startup_retries = startup_retries != self._startup_retries, startup_retries
        actor_changes = self.actors.update(children, rebuild_all=has_clock_moved)
        agent_changes = self.agents.update(agents, rebuild_all=has_clock_moved or has_new_retries)
        # The carrier's event covers all actors that it carried.
        after = {name: new for name, _, new in actor_changes if new and not children[name].has_lost_carrier}
        before = {name: self._published_actors[name] for name in after if name in self._published_actors}
        self._events.write(derive_actor_events(before, after, at=self._events.now))
        self._published_actors.update(after)
        removed_actors = tuple(name for name, _, new in actor_changes if new is None)
        for name in removed_actors:
            self._published_actors.pop(name, None)
        return TreeChanged(
            actors=tuple(actor for name, actor in after.items() if _has_actor_changed(actor, before.get(name))),
            agents=tuple(_drop_times(new) for _, old, new in agent_changes if new and _has_agent_changed(new, old)),
            removed_agents=tuple(name for name, _, new in agent_changes if new is None),
            removed_actors=removed_actors,
        )

    def _build_actor_view(self, _name: str, child: ChildActor) -> ActorView:
        since = child.since + self._wall_clock_offset_s
        return view.build_actor_view(child, parent=self._root.identity.name, since=since)

    def _build_agent_view(self, name: str, agent: TrackedAgent) -> AgentView | None:
        if (spec := agent.spec) is None or spec.is_builtin_balancer:
            return None
        report, intensity = agent.report, spec.restart.intensity
        return AgentView(
            agent=name,
            phase=report.phase.value,
            reason=report.reason,
            waits_for=agent.waits_for,
            dependencies_away=agent.dependencies.away,
            startup_retries=None if self._startup_retries == NEVER else max(1, self._startup_retries),
            restart_limit=None if intensity is None else intensity.limit,
            restart_period_s=None if intensity is None else intensity.period_s,
            recent_restarts=agent.restart_times,
            to_replace=report.to_replace,
            aborted=report.rollout_abort_reason,
            rolling_restarts=report.rolling_restart_count,
            affected=report.affected,
            changed=report.changed,
            is_one_off=report.is_one_off,
            strategy=spec.restart.strategy.value,
            restart=spec.restart.type.value,
            services=spec.service_names,
            is_probed_by_grpc=spec.probe.kind is ProbeKind.GRPC,
            trial_remarks=report.trial_remarks,
            depends_on=tuple(other for other, _ in spec.depends_on),
            settles_at=None if report.settles_at is None else report.settles_at + self._wall_clock_offset_s,
        )


def _drop_times(agent: AgentView) -> AgentView:
    """Return the view without its times and remarks. They alone are no change, and appear only in the whole tree."""
    return replace(agent, recent_restarts=(), settles_at=None, trial_remarks=(0, ()))


def _has_agent_changed(new: AgentView, old: AgentView | None) -> bool:
    return old is None or _drop_times(new) != _drop_times(old)


def _has_actor_changed(new: ActorView, old: ActorView | None) -> bool:
    return old is None or replace(new, since=old.since, reason=old.reason, crashed_at=old.crashed_at) != old
