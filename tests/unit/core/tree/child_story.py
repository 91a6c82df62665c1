"""Feeds events to the machine of a supervisor's actors, and keeps its state and its last effects."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Self

from quaestor_actors.core.restart import Intensity
from quaestor_actors.core.tree import child_actors
from quaestor_actors.core.tree.child_actors import ChildEnded, ChildReady, ChildSpec


class ChildStory:
    """A supervisor that has not created its actors yet."""

    def __init__(self, specs: Iterable[ChildSpec], intensity: Intensity | None = None) -> None:
        self.state = child_actors.create_supervisor_state(specs, intensity)
        self.now = 100.0
        self.effects: tuple[child_actors.Effect, ...] = ()

    def tell(self, event: child_actors.Event, *, after_s: float = 0.0) -> Self:
        self.now += after_s
        self.state, self.effects = child_actors.decide(self.state, event, self.now)
        return self

    def ready(self, *names: str) -> Self:
        for name in names:
            self.tell(ChildReady(name=name, incarnation=self.state.children[name].incarnation, pid=7))
        return self

    def ended(self, name: str, *, after_s: float = 0.0) -> Self:
        return self.tell(ChildEnded(name=name, incarnation=self.state.children[name].incarnation), after_s=after_s)
