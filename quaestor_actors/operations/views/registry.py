"""Pure functions that format registry entries, their owners and the changes between two polls."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from typing import Annotated, TypedDict

from quaestor_actors.actors.messages.view import RegistrationView
from quaestor_actors.core.location import Location
from quaestor_actors.core.registry.store_keys import LeaseOwner, build_location_key, parse_location_key
from quaestor_actors.core.store import NO_LEASE, KeyValue
from quaestor_actors.operations.views.fields import Field, Port, SchemaVersionField, build_document
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Colour, Column, OutputListing, Tier
from quaestor_actors.operations.views.text import escape_unprintable, format_state
from quaestor_actors.util.data_classes import dataclass

UNKNOWN_OWNER = "unknown"
"""The owner name for a registry entry that has no lease, or whose lease has no owner record."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RemainingLease:
    lease: int | None
    """None if the server has not reported the ID."""
    left_s: float
    ttl_s: float | None


class HealthState(StrEnum):
    SERVING = "serving"
    NOT_SERVING = "not_serving"
    NO_ANSWER = "no_answer"
    UNKNOWN = "unknown"
    """The server answers, but does not report the service's health."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationHealth:
    state: HealthState
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryEntry:
    location: Location
    owner: str
    """The cluster that has registered it. It has no pid, so that a restart does not look like a new owner."""
    owner_record: LeaseOwner | None = None
    """None if only the owner's name is known."""
    lease: RemainingLease | None = None
    """The entry's lease; None if it has none, or if the lease was not queried."""

    @property
    def key(self) -> str:
        return build_location_key(self.location)


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryContents:
    source: str
    """`etcd at HOST:PORT` or `cluster NAME`."""
    entries: tuple[RegistryEntry, ...]
    """The entries, sorted by service, host and port."""
    unparsable_etcd_keys: tuple[str, ...] = ()
    """The etcd keys under the locations' prefix that cannot be parsed as a location."""
    has_leases: bool
    """Whether the source reports leases. If not, an entry that shows no lease may still have one."""


class RegistryChangeKind(StrEnum):
    ADDED = "added"
    REMOVED = "removed"
    CHANGED = "changed"
    """The entry has a new owner."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryEntryChange:
    kind: RegistryChangeKind
    entry: RegistryEntry
    """The entry after the change, or the entry that was removed."""


def sort_entries(entries: Iterable[RegistryEntry]) -> tuple[RegistryEntry, ...]:
    return tuple(sorted(entries, key=_rank))


def _rank(entry: RegistryEntry) -> tuple[str, str, int, str, bool]:
    location = entry.location
    return location.service_name, location.host_name, location.port, location.scope, location.use_tls


def find_lease_owner(lease: int, owners: Mapping[int, LeaseOwner]) -> tuple[str, LeaseOwner | None]:
    """Return the display name of a lease's owner, and the owner's record if there is one."""
    record = owners.get(lease) if lease != NO_LEASE else None
    return (UNKNOWN_OWNER if record is None else f"{record.cluster} on {record.host}"), record


def parse_stored_entry(
    key_value: KeyValue, owners: Mapping[int, LeaseOwner], lease: RemainingLease | None = None
) -> RegistryEntry | None:
    """Return None if the key is not a location. `owners` is by lease, and `lease` is the key's, if it was asked for."""
    location = parse_location_key(key_value.key)
    if location is None:
        return None
    owner, record = find_lease_owner(key_value.lease, owners)
    return RegistryEntry(location=location, owner=owner, owner_record=record, lease=lease)


def to_registry_entry(view: RegistrationView) -> RegistryEntry:
    location = Location(
        scope=view.scope, service_name=view.service, host_name=view.host, port=view.port, use_tls=view.use_tls
    )
    left_s = view.lease_left_s
    lease = None if left_s is None else RemainingLease(lease=None, left_s=left_s, ttl_s=None)
    return RegistryEntry(location=location, owner=view.owner, lease=lease)


def diff_entries(before: Mapping[str, RegistryEntry], after: Mapping[str, RegistryEntry]) -> list[RegistryEntryChange]:
    """Return the changes between two snapshots of the registry, with the removals first."""
    gone = sort_entries(entry for key, entry in before.items() if key not in after)
    there = sort_entries(after.values())
    removed = [RegistryEntryChange(kind=RegistryChangeKind.REMOVED, entry=entry) for entry in gone]
    others = (diff_entry(before.get(entry.key), entry) for entry in there)
    return [*removed, *(change for change in others if change is not None)]


def diff_entry(before: RegistryEntry | None, after: RegistryEntry) -> RegistryEntryChange | None:
    """Return how an entry was added or changed its owner, or None if there is no visible change."""
    if before is None:
        return RegistryEntryChange(kind=RegistryChangeKind.ADDED, entry=after)
    if before.owner != after.owner:
        return RegistryEntryChange(kind=RegistryChangeKind.CHANGED, entry=after)
    return None


class OwnerDocument(TypedDict):
    """The process that holds a lease."""

    cluster: str
    host: str
    pid: int


class EntryFields(TypedDict):
    """A registered location, and its owner."""

    key: str
    """The key of the registration in etcd, whether the registry is in etcd or not."""
    scope: Annotated[str, Field("location.scope")]
    """The scope of the registration; empty: it has none."""
    service: Annotated[str, Field("location.service_name")]
    host: Annotated[str, Field("location.host_name")]
    port: Annotated[Port, Field("location.port")]
    use_tls: Annotated[bool, Field("location.use_tls")]
    owner: str
    """The owner of the registration, as readable text; `unknown` if it has no record."""
    owner_record: OwnerDocument | None
    """The owner's record of itself; null: there is none."""


class LeaseDocument(TypedDict):
    """A lease of etcd."""

    id: Annotated[str | None, Field("lease", convert="{:016x}".format)]
    """The lease's number, in the form of etcdctl."""
    left_s: float
    ttl_s: float | None
    """The lifetime of the lease, in seconds."""


class EntryDocument(EntryFields):
    """A registered location."""

    lease: LeaseDocument | None
    """The lease; null: there is none, or it is unknown (see has_leases)."""
    health: Annotated[str | None, Field(convert=str, examples=HealthState)]
    """The service's answer by gRPC's health protocol.

    `unknown`: the server answers, but does not report its health; null: there was no time to ask.
    """
    health_reason: str | None
    """The reason, as readable text; empty if it serves."""


class RegistryListDocument(SchemaVersionField):
    """`quaestor registry list -o json`."""

    source: str
    """The source of the list: `etcd at HOST:PORT`, or `cluster NAME`."""
    has_leases: bool
    """If true, an entry without `lease` has no lease. If false, leases are unknown."""
    registrations: Sequence[EntryDocument]
    strangers: Sequence[str]
    """Keys below the registry's prefix that do not belong to a location."""


class _ChangeFields(SchemaVersionField):
    time: Annotated[str, Field(format="date-time")]
    change: Annotated[str, Field(enum=RegistryChangeKind)]


class RegistryChangeDocument(_ChangeFields, EntryFields):
    """A line of `quaestor registry watch -o json`."""


# As a list.


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryRow:
    entry: RegistryEntry
    has_leases: bool
    """As in `RegistryContents`."""
    health: LocationHealth | None
    """None if it was not checked."""


def build_registry_listing(
    contents: RegistryContents, healths: Mapping[Location, LocationHealth], *, extra_remarks: tuple[str, ...] = ()
) -> OutputListing[RegistryRow]:
    """`healths` has the services that were checked in time."""
    remarks = [] if contents.entries else [f"{escape_unprintable(contents.source)}: nothing is registered"]
    if contents.unparsable_etcd_keys:
        remarks.append(describe_other_keys(contents.unparsable_etcd_keys))
    if left := sum(entry.location not in healths for entry in contents.entries):
        remarks.append(
            f"the health of {left} of {len(contents.entries)} services is unknown: there was no time for more requests"
        )
    rows = [
        RegistryRow(entry=entry, has_leases=contents.has_leases, health=healths.get(entry.location))
        for entry in contents.entries
    ]
    document: RegistryListDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "source": contents.source,
        "has_leases": contents.has_leases,
        "registrations": [_describe_row(row) for row in rows],
        "strangers": list(contents.unparsable_etcd_keys),
    }
    return OutputListing(columns=_COLUMNS, rows=rows, document=document, remarks=(*remarks, *extra_remarks))


def _describe_row(row: RegistryRow) -> EntryDocument:
    state, reason = (None, None) if row.health is None else (row.health.state, row.health.reason)
    return build_document(EntryDocument, row.entry, health=state, health_reason=reason)


_HEALTH_COLOURS = {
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
        has_content=lambda one: one.entry.location.use_tls,
    ),
    Column(
        title="SCOPE",
        text=lambda one: one.entry.location.scope or None,
        tsv=lambda one: one.entry.location.scope,
        tier=Tier.CONDENSED,
        has_content=lambda one: bool(one.entry.location.scope),
    ),
    Column(title="OWNER", text=lambda one: _format_owner(one.entry), is_flexible=True),
    Column(
        title="LEASE",
        text=lambda one: _format_lease(one.entry.lease, is_known=one.has_leases),
        tier=Tier.CONDENSED,
        has_content=lambda one: one.has_leases or one.entry.lease is not None,
    ),
    Column(title="KEY", text=lambda one: one.entry.key, tier=Tier.WIDE),
    Column(
        title="HEALTH",
        text=lambda one: None if one.health is None else format_state(one.health.state),
        tsv=lambda one: None if one.health is None else one.health.state.value,
        colour=lambda one: None if one.health is None else _HEALTH_COLOURS[one.health.state],
        has_content=lambda one: one.health is not None,
    ),
)


def describe_other_keys(foreign_keys: tuple[str, ...]) -> str:
    number = "1 key is not a location" if len(foreign_keys) == 1 else f"{len(foreign_keys)} keys are not locations"
    return f"{number}, e.g. {escape_unprintable(foreign_keys[0])}"


def _format_owner(entry: RegistryEntry) -> str:
    return entry.owner if entry.owner_record is None else f"{entry.owner}, pid {entry.owner_record.pid}"


def _format_lease(lease: RemainingLease | None, *, is_known: bool) -> str:
    if lease is None:
        return "none" if is_known else "-"
    left = f"{round(lease.left_s, 1):g}s left"
    return left if lease.ttl_s is None else f"{left} of {lease.ttl_s:g}s"


# As single lines.

_SIGNS = {RegistryChangeKind.ADDED: "+", RegistryChangeKind.REMOVED: "-", RegistryChangeKind.CHANGED: "~"}


def format_change(change: RegistryEntryChange, at: datetime) -> str:
    sign, owner = _SIGNS[change.kind], escape_unprintable(change.entry.owner)
    return f"{at:%H:%M:%S} {sign} {format_location(change.entry.location)} by {owner}"


def encode_change(change: RegistryEntryChange, at: datetime) -> str:
    time = at.isoformat(timespec="milliseconds")
    return json.dumps(build_document(RegistryChangeDocument, change.entry, time=time, change=change.kind.value))


def format_location(location: Location) -> str:
    """Format a location for display: `Worker at 10.0.0.7:5161 (TLS, scope blue)`."""
    details = [*(["TLS"] * location.use_tls), *([f"scope {location.scope}"] * bool(location.scope))]
    text = f"{location.service_name} at {location.address}" + (f" ({', '.join(details)})" if details else "")
    return escape_unprintable(text)
