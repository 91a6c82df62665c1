"""Tells the registry which members of an agent serve: all of them at an introduction, and then every change."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.registry import Announce, Deregister, Register
from quaestor_actors.actors.messages.supervision import CarriedAddress
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import beside

MemberRegistrations = Mapping[str, tuple[Registration, ...]]
"""The registrations of each member that has any."""


class AgentRegistrations:
    """The registrations of one agent.

    It remembers what it has registered. So it deregisters exactly that, even if the specification has changed since.
    """

    def __init__(self, owner: TreeActor, agent: str) -> None:
        """Begin without a registry; until there is one, nothing is sent."""
        self._owner = owner
        self._agent = agent
        self._registry: ActorAddress | CarriedAddress | None = None
        self._introduction = 0
        self._registered: dict[str, tuple[Registration, ...]] = {}

    def introduce(
        self, registry: ActorAddress | CarriedAddress, introduction: int, registrations: MemberRegistrations
    ) -> None:
        """Send all registrations to a new registry."""
        self._registry, self._introduction = registry, introduction
        self._announce(self._keep_incarnations(registrations))

    def update(self, registrations: MemberRegistrations) -> None:
        """Send all registrations again if any of them has changed."""
        if (current := self._keep_incarnations(registrations)) != self._registered:
            self._announce(current)

    def _keep_incarnations(self, by_member: MemberRegistrations) -> MemberRegistrations:
        """Return the registrations with the incarnations under which their locations are known.

        A successor on a shared port has a later one. For that, balancers would drop the location, and check it anew.
        """
        known = {each.location: each.incarnation for of_member in self._registered.values() for each in of_member}
        return {
            name: tuple(replace(each, incarnation=known.get(each.location, each.incarnation)) for each in of_member)
            for name, of_member in by_member.items()
        }

    def _announce(self, by_member: MemberRegistrations) -> None:
        if self._registry is None:
            return
        self._registered = dict(by_member)
        registrations = tuple(each for of_member in by_member.values() for each in of_member)
        message = Announce(owner=self._agent, introduction=self._introduction, registrations=registrations)
        self._owner.send(self._registry, message)

    def switch(self, name: str) -> None:
        """Let the process beside a member take the member's name. The registry knows only locations."""
        if second := self._registered.pop(beside(name), ()):
            self._registered.update({name: second, beside(name): self._registered.get(name, ())})
        # Otherwise both have the same port, and clients go on to use that location.

    def set(self, member_id: str, registrations: tuple[Registration, ...]) -> None:
        """Register a member under these locations alone; without any, deregister it."""
        if self._registry is None:
            return
        known, current = self._registered.pop(member_id, ()), {each.location for each in registrations}
        if gone := tuple(each for each in known if each.location not in current):
            deregister = Deregister(owner=self._agent, introduction=self._introduction, registrations=gone)
            self._owner.send(self._registry, deregister)
        if known and {each.location for each in known} == current:
            # Its successor has taken over the port.
            self._registered[member_id] = known
        elif registrations:
            self._registered[member_id] = registrations
            register = Register(owner=self._agent, introduction=self._introduction, registrations=registrations)
            self._owner.send(self._registry, register)
