"""The service registrations of this machine, each with the agent that owns it.

An owner (an agent) first announces all its registrations, then sends changes. It may repeat both after a restart,
because a repetition changes nothing. After its own restart, the registry awaits the announcement of every owner,
however long that takes. Until then, a location that it lacks may still serve.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import field

from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.sharded_map import copy_with, list_changed_keys
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.drafts import draft, draftable, freeze

FIRST_SNAPSHOT_TIMEOUT_S = 3.0
"""How long to wait for all agents, and for the store's first answer, before subscribers get what is known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnedRegistration:
    registration: Registration
    owner: str


@draftable
class LocalRegistry:
    entries: Mapping[Location, OwnedRegistration] = field(default_factory=dict)
    locations_by_owner: Mapping[str, Mapping[Location, None]] = field(default_factory=dict)
    """Only of the owners that have any."""
    awaited_owners: Mapping[str, None] = field(default_factory=dict)

    @property
    def has_all_registrations(self) -> bool:
        return not self.awaited_owners


def announce(before: LocalRegistry, owner: str, registrations: Iterable[Registration]) -> LocalRegistry:
    """Replace all registrations of an owner."""
    registry = draft(before)
    added = {each.location: each for each in registrations}
    removed = [location for location in registry.locations_by_owner.get(owner, ()) if location not in added]
    _change(registry, owner, added, removed)
    registry.awaited_owners = copy_with(registry.awaited_owners, {}, (owner,))
    return freeze(registry, before)


def announce_unless_taken(before: LocalRegistry, owner: str, registrations: Iterable[Registration]) -> LocalRegistry:
    """Skip the locations that another owner has registered."""
    entries = before.entries
    free = [each for each in registrations if each.location not in entries or entries[each.location].owner == owner]
    return announce(before, owner, free)


def register(before: LocalRegistry, owner: str, registrations: Iterable[Registration]) -> LocalRegistry:
    """Only a later incarnation replaces a registration, unless that is another owner's, such as a renamed agent's."""
    registry = draft(before)
    added: dict[Location, Registration] = {}
    for registration in sorted(registrations, key=lambda each: each.incarnation):
        known = registry.entries.get(registration.location)
        if known is None or known.owner != owner or known.registration.incarnation < registration.incarnation:
            added[registration.location] = registration
    _change(registry, owner, added, ())
    return freeze(registry, before)


def deregister(before: LocalRegistry, owner: str, registrations: Iterable[Registration]) -> LocalRegistry:
    """Leave those that a later incarnation has replaced."""
    registry = draft(before)
    removed = []
    for registration in registrations:
        known = registry.entries.get(registration.location)
        if known is not None and known.owner == owner and known.registration.incarnation <= registration.incarnation:
            removed.append(registration.location)
    _change(registry, owner, {}, removed)
    return freeze(registry, before)


def compare(before: LocalRegistry, after: LocalRegistry) -> tuple[tuple[Registration, ...], tuple[Location, ...]]:
    """Return the registrations that are new or different, and the locations that are gone."""
    added, removed = [], []
    for location in list_changed_keys(before.entries, after.entries):
        old, new = before.entries.get(location), after.entries.get(location)
        if new is None:
            removed.append(location)
        elif old is None or not new.registration.repeats(old.registration):
            added.append(new.registration)
    return tuple(added), tuple(removed)


def _change(
    registry: LocalRegistry, owner: str, added: Mapping[Location, Registration], removed: Collection[Location]
) -> None:
    """In a draft, give an owner registrations, also at the locations of others, and remove some of its own."""
    _index(registry, owner, added, removed)
    for location in added:
        if (known := registry.entries.get(location)) is not None and known.owner != owner:
            _index(registry, known.owner, (), (location,))
    entries = {location: OwnedRegistration(registration=each, owner=owner) for location, each in added.items()}
    registry.entries = copy_with(registry.entries, entries, removed)


def _index(registry: LocalRegistry, owner: str, added: Iterable[Location], removed: Collection[Location]) -> None:
    owners = registry.locations_by_owner
    locations = copy_with(owners.get(owner, {}), dict.fromkeys(added), removed)
    registry.locations_by_owner = copy_with(owners, {owner: locations} if locations else {}, (owner,))
