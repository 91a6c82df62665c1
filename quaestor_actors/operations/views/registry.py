"""The entries of the registry: who has registered them, changes between two looks, and both as lists and text.

Pure functions.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from datetime import datetime
from enum import StrEnum
from typing import Any

from quaestor_actors.actors.messages.view import RegistrationView
from quaestor_actors.core.location import Location
from quaestor_actors.core.registry import location_key
from quaestor_actors.core.registry.owner_record import Owner
from quaestor_actors.core.store import NO_LEASE, KeyValue
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Colour, Column, ShownList, Tier
from quaestor_actors.operations.views.text import NOTHING, printable, words

UNKNOWN = "unknown"
"""The owner of an entry without a lease, or under a lease without a record."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseLeft:
    """The lease of an entry, and the time that is left of it."""

    lease: int | None
    """None: the answer did not name the lease."""
    left_s: float
    ttl_s: float | None
    """The time for which it was granted, if known."""


class HealthState(StrEnum):
    """The health of a registered service."""

    SERVING = "serving"
    NOT_SERVING = "not_serving"
    NO_ANSWER = "no_answer"
    UNKNOWN = "unknown"
    """The server answers, but does not report its health."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Health:
    """The answer of a server about one of its services."""

    state: HealthState
    reason: str = ""
    """Empty if it serves."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryEntry:
    """One registered location."""

    location: Location
    owner: str
    """The cluster that registered it, without the pid, which may change while nothing else does."""
    record: Owner | None = None
    """None: only `owner` is known."""
    lease: LeaseLeft | None = None
    """None: it has no lease, or the lease was not asked for."""

    @property
    def key(self) -> str:
        """The key of the entry in a store."""
        return location_key.key_of(self.location)


@dataclass(frozen=True, slots=True, kw_only=True)
class Contents:
    """Everything that is registered."""

    source: str
    """The server that answered: `etcd at HOST:PORT`, or `cluster NAME`."""
    entries: tuple[RegistryEntry, ...]
    """By service, host and port."""
    strangers: tuple[str, ...] = ()
    """Keys in the folder of the locations that are not the key of a location."""
    has_leases: bool
    """Whether the source knows the leases. If not, an entry without a lease may have one."""


class ChangeKind(StrEnum):
    """The change of an entry."""

    ADDED = "added"
    REMOVED = "removed"
    CHANGED = "changed"
    """It has another owner."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EntryChange:
    """An entry that has changed."""

    kind: ChangeKind
    entry: RegistryEntry
    """The new entry, or the removed one."""


def in_order(entries: Iterable[RegistryEntry]) -> tuple[RegistryEntry, ...]:
    """Return entries by service, host and port."""
    return tuple(sorted(entries, key=_place))


def _place(entry: RegistryEntry) -> tuple[str, str, int, str, bool]:
    location = entry.location
    return location.service_name, location.host_name, location.port, location.scope, location.use_tls


def owner_of(lease: int, owners: Mapping[int, Owner]) -> tuple[str, Owner | None]:
    """Return the owner of a lease in words, and its record if there is one."""
    record = owners.get(lease) if lease != NO_LEASE else None
    return (UNKNOWN if record is None else f"{record.cluster} on {record.host}"), record


def of_stored(stored: KeyValue, owners: Mapping[int, Owner], lease: LeaseLeft | None = None) -> RegistryEntry | None:
    """Return the entry of a key in the store; None if the key is not that of a location.

    Args:
        stored: the key.
        owners: by lease.
        lease: of the key, if it was asked for.
    """
    location = location_key.location_of(stored.key)
    if location is None:
        return None
    owner, record = owner_of(stored.lease, owners)
    return RegistryEntry(location=location, owner=owner, record=record, lease=lease)


def of_view(view: RegistrationView) -> RegistryEntry:
    """Return the entry of a location in the answer of a running cluster."""
    location = Location(
        scope=view.scope, service_name=view.service, host_name=view.host, port=view.port, use_tls=view.use_tls
    )
    left_s = view.lease_left_s
    lease = None if left_s is None else LeaseLeft(lease=None, left_s=left_s, ttl_s=None)
    return RegistryEntry(location=location, owner=view.owner, lease=lease)


def differences(before: Mapping[str, RegistryEntry], after: Mapping[str, RegistryEntry]) -> list[EntryChange]:
    """Return the changes between two looks at the registry, by key: first the removed entries, then the others."""
    gone = in_order(entry for key, entry in before.items() if key not in after)
    there = in_order(after.values())
    removed = [EntryChange(kind=ChangeKind.REMOVED, entry=entry) for entry in gone]
    others = (difference(before.get(entry.key), entry) for entry in there)
    return [*removed, *(change for change in others if change is not None)]


def difference(before: RegistryEntry | None, after: RegistryEntry) -> EntryChange | None:
    """Return the change from an entry, or none, to a later one; None if people would see no difference."""
    if before is None:
        return EntryChange(kind=ChangeKind.ADDED, entry=after)
    if before.owner != after.owner:
        return EntryChange(kind=ChangeKind.CHANGED, entry=after)
    return None


# As a list.


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryRow:
    """A row of the list."""

    entry: RegistryEntry
    has_known_lease: bool
    """Whether an entry without a lease has none; otherwise that is not known."""
    health: Health | None
    """None: the service was not asked."""


def contents_listing(
    contents: Contents, healths: Mapping[Location, Health], *, notes: tuple[str, ...] = ()
) -> ShownList[RegistryRow]:
    """Return the entries as a list.

    Args:
        contents: the entries.
        healths: of the services that were asked in time.
        notes: added to the list's own remarks.
    """
    remarks = [] if contents.entries else [f"{printable(contents.source)}: nothing is registered"]
    if contents.strangers:
        remarks.append(strangers_text(contents.strangers))
    if left := sum(entry.location not in healths for entry in contents.entries):
        remarks.append(
            f"the health of {left} of {len(contents.entries)} services is unknown: there was no time for more requests"
        )
    return ShownList(
        columns=_COLUMNS,
        rows=[
            RegistryRow(entry=entry, has_known_lease=contents.has_leases, health=healths.get(entry.location))
            for entry in contents.entries
        ],
        document=_document(contents, healths),
        notes=(*remarks, *notes),
    )


_COLOURS = {
    HealthState.SERVING: Colour.GREEN,
    HealthState.NOT_SERVING: Colour.RED,
    HealthState.NO_ANSWER: Colour.RED,
    HealthState.UNKNOWN: Colour.YELLOW,
}

_COLUMNS: tuple[Column[RegistryRow], ...] = (
    Column(title="SERVICE", text=lambda one: one.entry.location.service_name),
    Column(title="ADDRESS", text=lambda one: one.entry.location.address),
    Column(
        title="TLS",
        text=lambda one: "yes" if one.entry.location.use_tls else "no",
        tier=Tier.CONDENSED,
        is_telling=lambda one: one.entry.location.use_tls,
    ),
    Column(
        title="SCOPE",
        text=lambda one: one.entry.location.scope or "-",
        exact=lambda one: one.entry.location.scope,
        tier=Tier.CONDENSED,
        is_telling=lambda one: bool(one.entry.location.scope),
    ),
    Column(title="OWNER", text=lambda one: _owner_text(one.entry), takes_rest=True),
    Column(
        title="LEASE",
        text=lambda one: _lease_text(one.entry.lease, is_known=one.has_known_lease),
        tier=Tier.CONDENSED,
        is_telling=lambda one: one.has_known_lease or one.entry.lease is not None,
    ),
    Column(title="KEY", text=lambda one: one.entry.key, tier=Tier.WIDE),
    Column(
        title="HEALTH",
        text=lambda one: NOTHING if one.health is None else words(one.health.state),
        exact=lambda one: NOTHING if one.health is None else one.health.state.value,
        colour=lambda one: None if one.health is None else _COLOURS[one.health.state],
        is_telling=lambda one: one.health is not None,
    ),
)


def strangers_text(strangers: tuple[str, ...]) -> str:
    """Return how many keys are no locations, and one of them as an example."""
    number = "1 key is no location" if len(strangers) == 1 else f"{len(strangers)} keys are no locations"
    return f"{number}, e.g. {printable(strangers[0])}"


def _owner_text(entry: RegistryEntry) -> str:
    return entry.owner if entry.record is None else f"{entry.owner}, pid {entry.record.pid}"


def _lease_text(lease: LeaseLeft | None, *, is_known: bool) -> str:
    if lease is None:
        return "none" if is_known else "-"
    left = f"{round(lease.left_s, 1):g}s left"
    return left if lease.ttl_s is None else f"{left} of {lease.ttl_s:g}s"


def _document(contents: Contents, healths: Mapping[Location, Health]) -> dict[str, Any]:
    return {
        "schemaVersion": SCHEMA_VERSION,
        "source": contents.source,
        "has_leases": contents.has_leases,
        "registrations": [
            {
                **_entry_fields(entry),
                "lease": _lease_fields(entry.lease),
                **_health_fields(healths.get(entry.location)),
            }
            for entry in contents.entries
        ],
        "strangers": list(contents.strangers),
    }


def _entry_fields(entry: RegistryEntry) -> dict[str, Any]:
    location = entry.location
    return {
        "key": entry.key,
        "scope": location.scope,
        "service": location.service_name,
        "host": location.host_name,
        "port": location.port,
        "use_tls": location.use_tls,
        "owner": entry.owner,
        "owner_record": None if entry.record is None else asdict(entry.record),
    }


def _health_fields(health: Health | None) -> dict[str, str | None]:
    if health is None:
        return {"health": None, "health_reason": None}
    return {"health": health.state.value, "health_reason": health.reason}


def _lease_fields(lease: LeaseLeft | None) -> dict[str, Any] | None:
    if lease is None:
        return None
    # etcdctl writes leases in this form, too.
    lease_id = None if lease.lease is None else f"{lease.lease:016x}"
    return {"id": lease_id, "left_s": lease.left_s, "ttl_s": lease.ttl_s}


# As single lines.

_SIGNS = {ChangeKind.ADDED: "+", ChangeKind.REMOVED: "-", ChangeKind.CHANGED: "~"}


def change_text(change: EntryChange, at: datetime) -> str:
    """Return a change as one line."""
    sign, owner = _SIGNS[change.kind], printable(change.entry.owner)
    return f"{at:%H:%M:%S} {sign} {location_text(change.entry.location)} by {owner}"


def change_json(change: EntryChange, at: datetime) -> str:
    """Return a change as one line of JSON."""
    time = at.isoformat(timespec="milliseconds")
    return json.dumps(
        {"schemaVersion": SCHEMA_VERSION, "time": time, "change": change.kind.value, **_entry_fields(change.entry)}
    )


def location_text(location: Location) -> str:
    """Return a location for people: `Worker at 10.0.0.7:5161 (TLS, scope blue)`."""
    marks = [*(["TLS"] * location.use_tls), *([f"scope {location.scope}"] * bool(location.scope))]
    text = f"{location.service_name} at {location.address}" + (f" ({', '.join(marks)})" if marks else "")
    return printable(text)
