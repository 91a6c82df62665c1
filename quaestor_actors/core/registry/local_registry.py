"""The service registrations of this machine, each with the agent that owns it.

An owner (an agent) first announces all its registrations, then sends changes. It may repeat both after a restart,
because a repetition changes nothing. After its own restart, the registry awaits the announcement of every owner,
however long that takes. Until then, a location that it lacks may still serve.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import field, replace

from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.sharded_map import copy_with, list_changed_keys
from quaestor_actors.util.data_classes import dataclass

FIRST_SNAPSHOT_TIMEOUT_S = 3.0
"""The seconds to wait for all agents, and for etcd's first answer, before subscribers get what is known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnedRegistration:
    """A service registration together with the name of the agent that owns it."""

    registration: Registration
    owner: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalRegistry:
    """The service registrations of this machine, and the agents that have yet to announce theirs."""

    entries: Mapping[Location, OwnedRegistration] = field(default_factory=dict)
    locations_by_owner: Mapping[str, Mapping[Location, None]] = field(default_factory=dict)
    """The locations of each owner that has any."""
    awaited_owners: Mapping[str, None] = field(default_factory=dict)

    @property
    def has_all_registrations(self) -> bool:
        """Whether all awaited owners have announced their registrations."""
        return not self.awaited_owners


def replace_registrations(registry: LocalRegistry, owner: str, registrations: Iterable[Registration]) -> LocalRegistry:
    """Replace all registrations of an owner."""
    added = {each.location: each for each in registrations}
    removed = [location for location in registry.locations_by_owner.get(owner, ()) if location not in added]
    registry = replace(registry, awaited_owners=copy_with(registry.awaited_owners, {}, (owner,)))
    return _change_entries(registry, owner, added, removed)


def replace_registrations_unless_taken(
    registry: LocalRegistry, owner: str, registrations: Iterable[Registration]
) -> LocalRegistry:
    """Replace all registrations of one agent, but skip the locations that another agent has registered."""
    entries = registry.entries
    free = [each for each in registrations if each.location not in entries or entries[each.location].owner == owner]
    return replace_registrations(registry, owner, free)


def register(registry: LocalRegistry, owner: str, registrations: Iterable[Registration]) -> LocalRegistry:
    """Add registrations. At a known location, only a later incarnation replaces the registration.

    A registration of another owner, such as an agent that was renamed, is always replaced.
    """
    added: dict[Location, Registration] = {}
    for registration in sorted(registrations, key=lambda each: each.incarnation):
        known = registry.entries.get(registration.location)
        if known is not None and known.owner != owner:
            known = None
        if known is None or known.registration.incarnation < registration.incarnation:
            added[registration.location] = registration
    return _change_entries(registry, owner, added, ())


def deregister(registry: LocalRegistry, owner: str, registrations: Iterable[Registration]) -> LocalRegistry:
    """Remove registrations of an owner, except those that a later incarnation has replaced."""
    removed = []
    for registration in registrations:
        known = registry.entries.get(registration.location)
        if known is not None and known.owner == owner and known.registration.incarnation <= registration.incarnation:
            removed.append(registration.location)
    return _change_entries(registry, owner, {}, removed)


def compare_registries(
    before: LocalRegistry, after: LocalRegistry
) -> tuple[tuple[Registration, ...], tuple[Location, ...]]:
    """Return the registrations that are new or different in a later registry, and the locations that it lacks."""
    added, removed = [], []
    for location in list_changed_keys(before.entries, after.entries):
        old, new = before.entries.get(location), after.entries.get(location)
        if new is None:
            removed.append(location)
        elif old is None or old.registration != new.registration:
            added.append(new.registration)
    return tuple(added), tuple(removed)


def _change_entries(
    registry: LocalRegistry, owner: str, added: Mapping[Location, Registration], removed: Collection[Location]
) -> LocalRegistry:
    """Give an owner registrations, also at the locations of other owners, and remove some of its own."""
    owners = _change_locations(registry.locations_by_owner, owner, added, removed)
    for location in added:
        if (known := registry.entries.get(location)) is not None and known.owner != owner:
            owners = _change_locations(owners, known.owner, (), (location,))
    entries = {location: OwnedRegistration(registration=each, owner=owner) for location, each in added.items()}
    return replace(registry, entries=copy_with(registry.entries, entries, removed), locations_by_owner=owners)


def _change_locations(
    owners: Mapping[str, Mapping[Location, None]], owner: str, added: Iterable[Location], removed: Collection[Location]
) -> Mapping[str, Mapping[Location, None]]:
    locations = copy_with(owners.get(owner, {}), dict.fromkeys(added), removed)
    return copy_with(owners, {owner: locations} if locations else {}, (owner,))
