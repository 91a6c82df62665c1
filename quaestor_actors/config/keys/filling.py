"""Builds specification objects by copying each configuration key's value to its declared field."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import ParamSpec, TypeVar

from quaestor_actors.core.keys.declaration import ConfigKey, SectionKeys

FieldsP = ParamSpec("FieldsP")
SpecT = TypeVar("SpecT")


def build_spec(
    spec_class: Callable[FieldsP, SpecT], keys: SectionKeys, /, *args: FieldsP.args, **computed: FieldsP.kwargs
) -> SpecT:
    """Build a specification from the values of configuration keys and from the `computed` fields.

    Each field that is not computed gets the value of its key, if it has one.

    A key whose value has keys of its own is not copied.
    """
    copied = {
        name: _to_field_value(key, getattr(keys, key.attribute))
        for name, key in keys.find_keys_by_field(spec_class).items()
        if key.section is None
    }
    build: Callable[..., SpecT] = spec_class
    return build(*args, **{**copied, **computed})


def _to_field_value(key: ConfigKey[object], value: object) -> object:
    if isinstance(value, Mapping):
        return tuple(value.items())
    if key.is_zero_unset and value == 0:
        return None
    return value * key.unit if key.unit != 1 and isinstance(value, int | float) else value
