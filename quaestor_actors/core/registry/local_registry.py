"""The service registrations of this machine, each with the agent that owns it.

An owner (an agent) first announces all its registrations, then sends changes. It may repeat both after a restart,
because a repetition changes nothing. After its own restart, the registry sends its subscribers nothing until all
awaited owners have announced their registrations. Until then subscribers keep their last view.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from types import MappingProxyType

from quaestor_actors.core.location import Location, Registration
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnedRegistration:
    """A service registration together with the name of the agent that owns it."""

    registration: Registration
    owner: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalRegistry:
    """The service registrations of this machine, and the agents that have yet to announce theirs."""

    entries: Mapping[Location, OwnedRegistration] = field(default_factory=lambda: MappingProxyType({}))
    awaited_owners: frozenset[str] = frozenset()

    @property
    def has_all_registrations(self) -> bool:
        """Whether all awaited owners have announced their registrations."""
        return not self.awaited_owners


def replace_registrations(registry: LocalRegistry, owner: str, registrations: Iterable[Registration]) -> LocalRegistry:
    """Replace all registrations of an owner."""
    entries = {location: entry for location, entry in registry.entries.items() if entry.owner != owner}
    for registration in registrations:
        entries[registration.location] = OwnedRegistration(registration=registration, owner=owner)
    return replace(registry, entries=MappingProxyType(entries), awaited_owners=registry.awaited_owners - {owner})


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
    entries = dict(registry.entries)
    for registration in registrations:
        known = entries.get(registration.location)
        if known is not None and known.owner != owner:
            known = None
        if known is None or known.registration.incarnation < registration.incarnation:
            entries[registration.location] = OwnedRegistration(registration=registration, owner=owner)
    return replace(registry, entries=MappingProxyType(entries))


def deregister(registry: LocalRegistry, owner: str, registrations: Iterable[Registration]) -> LocalRegistry:
    """Remove registrations of an owner, except those that a later incarnation has replaced."""
    entries = dict(registry.entries)
    for registration in registrations:
        known = entries.get(registration.location)
        if known is not None and known.owner == owner and known.registration.incarnation <= registration.incarnation:
            del entries[registration.location]
    return replace(registry, entries=MappingProxyType(entries))


def stop_awaiting_agent_registrations(registry: LocalRegistry) -> LocalRegistry:
    """Return the registry marked as complete, although some agents have not sent their registrations yet."""
    return replace(registry, awaited_owners=frozenset())
