"""The base of all messages between hosts, which may run different versions.

A message, and each part of it, travels as its class and its fields by name. A receiver of another version ignores
fields that it does not know, and uses the defaults of missing ones. docs/design.md has the rules that follow from
this.
"""

from __future__ import annotations

from dataclasses import MISSING, dataclass, fields, is_dataclass
from typing import Any, TypeGuard

CAPABILITY = "Quaestor Protocol"
"""The capability of an actor system that has the oldest and the newest message version that it understands."""

OLDEST, NEWEST = 1, 3
"""The message versions that this code understands. Every change but a new field with a default increases NEWEST."""

SPOKEN = (OLDEST, NEWEST)


@dataclass(frozen=True, slots=True, kw_only=True)
class Crossing:
    """The base of messages between hosts, and of their parts."""

    def __reduce__(self) -> tuple[Any, tuple[type[Crossing], dict[str, Any]]]:
        """Return the fields by name. Without this, pickle stores only their values for a dataclass with slots."""
        return restored, (type(self), {field.name: getattr(self, field.name) for field in fields(self)})


def restored(kind: type[Crossing], received: dict[str, Any]) -> Crossing:
    """Return an object from another host. Every message version refers to this function by name.

    Args:
        kind: its class.
        received: its fields by name, as the other host has sent them.

    Raises:
        TypeError: a required field is missing.
    """
    known = {field.name for field in fields(kind)}
    return kind(**{name: value for name, value in received.items() if name in known})


def fill_defaults(part: object) -> None:
    """Give a received object that is no `Crossing`, and its parts, the defaults of the fields that the sender lacks.

    Such an object travels as its values alone, so the last fields stay unset if an earlier version has sent it.
    """
    if isinstance(part, tuple):
        for each in part:
            fill_defaults(each)
    elif is_dataclass(part):
        for field in fields(part):
            if hasattr(part, field.name):
                fill_defaults(getattr(part, field.name))
            else:
                default = field.default if field.default_factory is MISSING else field.default_factory()
                object.__setattr__(part, field.name, default)


def trouble_with(versions: object) -> str:
    """Return why this host cannot exchange messages with another one, for people; empty if it can.

    Args:
        versions: the value of the other host's capability. A host without it understands only version 1.
    """
    oldest, newest = versions if _is_range(versions) else (1, 1)
    if oldest <= NEWEST and newest >= OLDEST:
        return ""
    return f"speaks {_versions(oldest, newest)} of the messages between hosts, this one {_numbers(OLDEST, NEWEST)}"


def newest_of(versions: object) -> int:
    """Return the newest message version that a host understands, by its capability."""
    return versions[1] if _is_range(versions) else OLDEST


def _is_range(value: object) -> TypeGuard[tuple[int, int]]:
    return isinstance(value, tuple) and len(value) == 2 and all(isinstance(number, int) for number in value)  # noqa: PLR2004 - from and to


def _versions(oldest: int, newest: int) -> str:
    return f"version {newest}" if oldest == newest else f"versions {_numbers(oldest, newest)}"


def _numbers(oldest: int, newest: int) -> str:
    return str(newest) if oldest == newest else f"{oldest} to {newest}"
