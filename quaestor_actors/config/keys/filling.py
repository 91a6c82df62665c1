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
    """Create an instance of `spec_class`, such as `AgentSpec`, from parsed configuration values.

    Each field takes its value from `computed` if it is given there, or else from the configuration key that is declared
    for the field. Keys that hold a nested section are not copied.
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
