"""Holds the state of each member as its supervisor last reported it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, ValuesView

from quaestor_actors.actors.messages.view import MemberView


class MemberViews(Mapping[str, MemberView]):
    """The reported members by name, which can also be looked up by agent."""

    def __init__(self) -> None:
        """Begin without members."""
        self._views: dict[str, MemberView] = {}
        self._views_by_agent: dict[str, dict[str, MemberView]] = {}
        self.version = 0
        """A number that grows with each change."""

    def __getitem__(self, name: str) -> MemberView:
        """Return the member with this name."""
        return self._views[name]

    def __iter__(self) -> Iterator[str]:
        """Iterate over the members' names."""
        return iter(self._views)

    def __len__(self) -> int:
        """Return the number of members."""
        return len(self._views)

    def values(self) -> ValuesView[MemberView]:
        """Return all members."""
        return self._views.values()

    def get_agent_members(self, agent: str) -> Mapping[str, MemberView]:
        """Return the members of an agent by name."""
        return self._views_by_agent.get(agent, {})

    def update_agent(self, agent: str, changed: Iterable[MemberView], gone: Iterable[str]) -> None:
        """Store an agent's changed members, and then remove those that are gone."""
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
