"""Validates the values of a mapping against the declarations of its keys."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, TypeVar

from pydantic import BaseModel, ConfigDict, Field

from quaestor_actors.config.keys.value_rules import add_validators
from quaestor_actors.core.keys.declaration import SectionKeys

if TYPE_CHECKING:
    from collections.abc import Mapping

KeysT = TypeVar("KeysT", bound=SectionKeys)


@cache
def _build_pydantic_model(kind: type[SectionKeys]) -> type[BaseModel]:
    """Build the pydantic model that validates one section of the configuration.

    The model has no defaults, because the declarations of the keys supply them.
    """
    value_types = kind.resolve_value_types()
    namespace = {
        "__module__": __name__,
        "__annotations__": {key.attribute: add_validators(value_type) for key, value_type in value_types.items()},
        "model_config": ConfigDict(extra="forbid", strict=True),
        **{key.attribute: Field(default=None, alias=key.name) for key in value_types},
    }
    return type(kind.__name__, (BaseModel,), namespace)


def validate_keys(kind: type[KeysT], values: Mapping[str, object]) -> KeysT:
    """Validate a configuration section with pydantic, and return it as an instance of the class `kind`.

    `values` has the keys in their YAML spelling, such as `processCount`.

    Raises:
        pydantic.ValidationError: values break the rules of their types.
    """
    section_class: type = kind
    model = _build_pydantic_model(section_class).model_validate(values)
    return kind(**{attribute: getattr(model, attribute) for attribute in model.model_fields_set})
