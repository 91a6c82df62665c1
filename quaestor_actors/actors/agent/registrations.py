"""Registers an agent's serving members with the registry, first all of them and then each change."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.messages.agent import RegistryAvailable
from quaestor_actors.actors.messages.registry import AnnounceRegistrations, DeregisterLocations, RegisterLocations
from quaestor_actors.core.location import Label, Registration
from quaestor_actors.core.member.state import to_successor_id
from quaestor_actors.core.states import MemberState

_Entries = tuple[Registration, ...]
_Message = AnnounceRegistrations | RegisterLocations | DeregisterLocations


class Registrations:
    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._registry: RegistryAvailable | None = None
        self._registered: dict[str, _Entries] = {}
        """Exactly this is deregistered, even if the settings have changed since."""
        self._had_old_check = False

    def attach(self, registry: RegistryAvailable) -> None:
        self._registry = registry
        self._announce(self._collect())

    def register(self, member_id: str, incarnation: int) -> None:
        member = self._agent.state.find_process(member_id)
        if member is not None and member.incarnation == incarnation:
            self._set(member_id, self._agent.specs.list_registrations(member, self._agent.state))
        else:
            # A later decision has replaced this incarnation already.
            self.deregister(member_id)

    def deregister(self, member_id: str) -> None:
        self._set(member_id, ())

    def promote(self, name: str) -> None:
        """The registry is not told, because it knows only locations. On a shared port, not even those differ."""
        if second := self._registered.pop(to_successor_id(name), ()):
            self._registered.update({name: second, to_successor_id(name): self._registered.get(name, ())})

    def sync(self) -> None:
        current = self._collect()
        if current != self._registered or _list_labels(current) != _list_labels(self._registered):
            self._announce(current)

    def refresh(self) -> None:
        """A trial may switch members to the new settings without a new process."""
        has_old_check = self._agent.state.trial.keeps_old_health_check
        if self._had_old_check and not has_old_check:
            self.sync()
        self._had_old_check = has_old_check

    def _collect(self) -> dict[str, _Entries]:
        state = self._agent.state
        serving = [member for member in state.all_processes if member.state is MemberState.SERVING]
        known = {each.location: each for entries in self._registered.values() for each in entries}
        found = {member.member_id: self._agent.specs.list_registrations(member, state) for member in serving}
        return {
            name: tuple(_continue(known.get(each.location, each), each) for each in entries)
            for name, entries in found.items()
            if entries
        }

    def _announce(self, by_member: dict[str, _Entries]) -> None:
        if self._registry is not None:
            self._registered = by_member
            self._send(self._registry, AnnounceRegistrations, tuple(chain.from_iterable(by_member.values())))

    def _set(self, member_id: str, entries: _Entries) -> None:
        if self._registry is None:
            return
        known, current = self._registered.pop(member_id, ()), {each.location for each in entries}
        if gone := tuple(each for each in known if each.location not in current):
            self._send(self._registry, DeregisterLocations, gone)
        if known and {each.location for each in known} == current:
            # Its successor now has the port.
            self._registered[member_id] = known
            if known[0].label != entries[0].label:
                self.sync()
        elif entries:
            self._registered[member_id] = entries
            self._send(self._registry, RegisterLocations, entries)

    def _send(self, to: RegistryAvailable, kind: type[_Message], entries: _Entries) -> None:
        owner = self._agent.plan.spec.agent_type
        self._agent.send(to.registry, kind(owner=owner, connection=to.connection, registrations=entries))


def _continue(known: Registration, current: Registration) -> Registration:
    """Keep the incarnation of a registered location, and the release of a process whose settings are outdated.

    A successor that shares its member's port has a higher incarnation. If the registry got that number, the balancers
    would drop the location and check its health from scratch.
    """
    return replace(current, incarnation=known.incarnation, release=current.release or known.release)


def _list_labels(by_member: dict[str, _Entries]) -> dict[str, Label]:
    return {name: entries[0].label for name, entries in by_member.items() if entries}
