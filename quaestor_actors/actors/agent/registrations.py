"""Registers an agent's serving members with the registry, first all of them and then each change."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from thespian.actors import ActorAddress

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.messages.registry import AnnounceRegistrations, DeregisterLocations, RegisterLocations
from quaestor_actors.actors.messages.supervision import CarriedActorAddress
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import RegisterMember, to_successor_id
from quaestor_actors.core.states import MemberState

MemberRegistrations = Mapping[str, tuple[Registration, ...]]
"""The service registrations of an agent's members, by member id."""


class AgentRegistrations:
    """Registers and deregisters the locations of one agent's members with the registry.

    It remembers what it has registered. So it deregisters exactly that, even if the specification has changed since.
    """

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._owner = agent.plan.spec.agent_type
        self._registry: ActorAddress | CarriedActorAddress | None = None
        self._connection = 0
        self._registered: dict[str, tuple[Registration, ...]] = {}
        self._uses_previous_spec = False
        """Whether members were still registered with their pre-trial settings when this was last checked."""

    def attach_registry(self, registry: ActorAddress | CarriedActorAddress, epoch: int, group: AgentState) -> None:
        """Start using a new registry actor, and send it all registrations."""
        self._registry, self._connection = registry, epoch
        self._send_all_registrations(self._collect_registrations(group))

    def sync_registrations(self, group: AgentState) -> None:
        """Send all registrations again if any of them has changed."""
        if (current := self._collect_registrations(group)) != self._registered:
            self._send_all_registrations(current)

    def refresh_outdated_registrations(self, group: AgentState) -> None:
        """Update the members' registrations once a trial has switched them from the old settings to the new."""
        if self._uses_previous_spec and not group.trial.keeps_old_health_check:
            self.sync_registrations(group)
        self._uses_previous_spec = group.trial.keeps_old_health_check

    def _collect_registrations(self, group: AgentState) -> MemberRegistrations:
        serving = [member for member in group.all_processes if member.state is MemberState.SERVING]
        found = {member.member_id: self._agent.specs.list_registrations(member, group) for member in serving}
        # A successor that shares its member's port has the same location, but a higher incarnation. If the registry got
        # that number, the balancers would drop the location and check its health from scratch.
        known = {each.location: each.incarnation for others in self._registered.values() for each in others}
        return {
            name: tuple(replace(each, incarnation=known.get(each.location, each.incarnation)) for each in registrations)
            for name, registrations in found.items()
            if registrations
        }

    def _send_all_registrations(self, by_member: MemberRegistrations) -> None:
        if self._registry is None:
            return
        self._registered = dict(by_member)
        registrations = tuple(each for member_registrations in by_member.values() for each in member_registrations)
        message = AnnounceRegistrations(
            owner=self._owner, registry_connection_number=self._connection, registrations=registrations
        )
        self._agent.send(self._registry, message)

    def switch_to_successor(self, name: str) -> None:
        """Record that the registrations of a member's successor now belong to the member itself.

        The registry is not told, because it knows only locations, and not the members that they belong to.
        """
        if second := self._registered.pop(to_successor_id(name), ()):
            self._registered.update({name: second, to_successor_id(name): self._registered.get(name, ())})
        # Otherwise both have the same port, and clients continue to use that location.

    def register(self, effect: RegisterMember, group: AgentState) -> None:
        """Register a member's locations, so that clients can discover it."""
        member = group.find_process(effect.member_id)
        if member is not None and member.incarnation == effect.incarnation:
            self._set_registrations(effect.member_id, self._agent.specs.list_registrations(member, group))
        else:
            # A later decision has replaced this incarnation already.
            self.deregister(effect.member_id)

    def deregister(self, member_id: str) -> None:
        """Remove a member from discovery."""
        self._set_registrations(member_id, ())

    def _set_registrations(self, member_id: str, registrations: tuple[Registration, ...]) -> None:
        """Replace a member's registrations, or deregister the member if there are none."""
        if self._registry is None:
            return
        known, current = self._registered.pop(member_id, ()), {each.location for each in registrations}
        if gone := tuple(each for each in known if each.location not in current):
            deregister = DeregisterLocations(
                owner=self._owner, registry_connection_number=self._connection, registrations=gone
            )
            self._agent.send(self._registry, deregister)
        if known and {each.location for each in known} == current:
            # Its successor now has the port.
            self._registered[member_id] = known
        elif registrations:
            self._registered[member_id] = registrations
            register = RegisterLocations(
                owner=self._owner, registry_connection_number=self._connection, registrations=registrations
            )
            self._agent.send(self._registry, register)
