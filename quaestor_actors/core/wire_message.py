"""Defines the base class of messages between hosts, which may run different versions of quaestor.

A message and each object in it are sent as a class name and named fields. The receiver ignores fields that it does not
know, and uses defaults for missing ones. docs/internals/design.md has the rules for changing a message.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import MISSING, fields, is_dataclass
from itertools import cycle
from operator import attrgetter
from typing import Any, TypeGuard

from quaestor_actors.util.data_classes import dataclass

PROTOCOL_VERSIONS_CAPABILITY = "Quaestor Protocol"
"""The name of the Thespian capability in which a host announces its range of protocol versions."""

OLDEST_PROTOCOL_VERSION, NEWEST_PROTOCOL_VERSION = 3, 4
"""The oldest and the newest version of the protocol between hosts that this code understands.

Increase the newest version for any change to a message, except for adding a field that has a default.
Hosts without a common version stay joined, but send each other no requests. They still share floating members by etcd.
"""

SUPPORTED_PROTOCOL_VERSIONS = (OLDEST_PROTOCOL_VERSION, NEWEST_PROTOCOL_VERSION)


@dataclass(frozen=True, slots=True, kw_only=True)
class WireMessage:
    """The base class of messages between hosts, and of the objects inside them."""

    def __reduce__(self) -> tuple[Any, tuple[type[WireMessage], dict[str, object]]]:
        """Tell pickle to store the fields by name, so that other versions can read the message.

        Without this, pickle stores only their values for a dataclass with slots.
        """
        return rebuild_message, (type(self), {name: getattr(self, name) for name in _list_field_names(type(self))})


def rebuild_message(kind: type[WireMessage], received_fields: dict[str, object]) -> WireMessage:
    """Rebuild a message from another host from its class and fields, ignoring unknown fields.

    Pickled messages of all protocol versions contain this function's name, so it must not be renamed.
    """
    return kind(**{name: received_fields[name] for name in _list_field_names(kind) if name in received_fields})


def _list_field_names(kind: type[WireMessage]) -> Iterable[str]:
    # `dataclasses.fields` takes as long as all the rest of pickling. No message has a class variable.
    return kind.__dataclass_fields__


@dataclass(frozen=True, slots=True)
class MessageTable:
    """Objects of one class that travel as one list for each field, and arrive as a tuple.

    That takes a tenth of the time of separate objects.
    """

    rows: Sequence[WireMessage]

    def __reduce__(self) -> tuple[Any, tuple[type[WireMessage], int, dict[str, list[object]]]]:
        """Tell pickle to store the columns by name. A column of equal values has only one."""
        kind, count = type(self.rows[0]), len(self.rows)
        columns = ((name, list(map(attrgetter(name), self.rows))) for name in _list_field_names(kind))
        shortened = {name: each[:1] if each.count(each[0]) == count else each for name, each in columns}
        return rebuild_table, (kind, count, shortened)


def rebuild_table(kind: type[WireMessage], count: int, columns: dict[str, list[object]]) -> tuple[WireMessage, ...]:
    """Rebuild the objects of a `MessageTable`, by the same rules as `rebuild_message`.

    Raises:
        TypeError: a required field is missing.
    """
    first = rebuild_message(kind, {name: column[0] for name, column in columns.items()})
    rows = tuple(map(object.__new__, [kind] * count))
    for name in _list_field_names(kind):
        # This sets the field of all rows without a call of Python code.
        deque(map(getattr(kind, name).__set__, rows, cycle(columns.get(name, [getattr(first, name)]))), maxlen=0)
    return rows


def fill_missing_fields(part: object) -> None:
    """Set the missing fields of a dataclass received from an older host to their defaults.

    This is needed for dataclasses that are not a `WireMessage`, including nested ones. They are sent as a list of
    values without names, so the fields that were added in later versions stay unset.
    """
    if isinstance(part, tuple):
        for each in part:
            fill_missing_fields(each)
    elif is_dataclass(part):
        for field in fields(part):
            if hasattr(part, field.name):
                fill_missing_fields(getattr(part, field.name))
            else:
                default = field.default if field.default_factory is MISSING else field.default_factory()
                object.__setattr__(part, field.name, default)


def explain_protocol_mismatch(versions: object) -> str:
    """Return why another host's protocol versions are incompatible, or an empty string if they fit.

    Args:
        versions: the value of the other host's capability. A host without it understands only version 1.
    """
    oldest, newest = versions if _is_version_range(versions) else (1, 1)
    if oldest <= NEWEST_PROTOCOL_VERSION and newest >= OLDEST_PROTOCOL_VERSION:
        return ""
    return (
        f"speaks {_describe_versions(oldest, newest)} of the messages between hosts, "
        f"this one {_format_version_range(OLDEST_PROTOCOL_VERSION, NEWEST_PROTOCOL_VERSION)}"
    )


def _is_version_range(value: object) -> TypeGuard[tuple[int, int]]:
    return isinstance(value, tuple) and len(value) == 2 and all(isinstance(number, int) for number in value)  # noqa: PLR2004 - from and to


def _describe_versions(oldest: int, newest: int) -> str:
    return f"version {newest}" if oldest == newest else f"versions {_format_version_range(oldest, newest)}"


def _format_version_range(oldest: int, newest: int) -> str:
    return str(newest) if oldest == newest else f"{oldest} to {newest}"
