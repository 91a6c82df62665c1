"""Lets a pure function change a frozen state by plain assignments, on a copy that nobody else sees.

    member = draft(before)
    member.failures += 1
    member.process = None
    return freeze(member, before)

The copy is shallow. So a field gets a new set or mapping, and the one that it holds is never changed in place.
"""

from __future__ import annotations

from dataclasses import field
from functools import cache
from typing import Any, TypeVar, dataclass_transform

from quaestor_actors.util.data_classes import dataclass, list_field_names

_T = TypeVar("_T")


@dataclass_transform(kw_only_default=True, field_specifiers=(field,))
def draftable(kind: type[_T]) -> type[_T]:
    """Declare a frozen dataclass with keyword fields. The type checker allows assignments, but only a draft does."""
    return dataclass(frozen=True, slots=True, kw_only=True)(kind)


def draft(state: _T) -> _T:
    """Return a copy whose fields can be assigned. It equals no frozen state."""
    kind: type = type(state)
    copy: _T = object.__new__(_draft_class(kind))
    for name in list_field_names(kind):
        setattr(copy, name, getattr(state, name))
    return copy


def freeze(changed: _T, before: _T) -> _T:
    """End a draft of `before`. Return `before` itself if no field has changed, so that `is` finds the changes."""
    kind: type = type(before)
    changed.__class__ = kind
    for name in list_field_names(kind):
        if getattr(changed, name) is not getattr(before, name):
            return changed
    return before


@cache
def _draft_class(kind: type[Any]) -> type[Any]:
    mutable = {"__setattr__": object.__setattr__, "__delattr__": object.__delattr__, "__hash__": None}
    return type(f"{kind.__name__}Draft", (kind,), {"__slots__": (), **mutable})
