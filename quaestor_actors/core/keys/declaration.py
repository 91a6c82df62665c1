"""The classes with which configuration keys are declared."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from enum import Enum, auto
from functools import cache
from typing import Generic, Self, TypeVar, get_args, get_type_hints

ValueT_co = TypeVar("ValueT_co", covariant=True)


class ChangeEffect(Enum):
    """What a change of a key does to running members or user actors."""

    KEEP = auto()
    REPLACE = auto()
    """The members or actors were started with the key's value."""
    REFUSE = auto()


class ValueDisplayStyle(Enum):
    """How a plan shows the value of a key."""

    PLAIN = auto()
    OCTAL = auto()
    COMMAND_LINE = auto()
    """A text in which passwords are masked."""
    SECRET = auto()
    SECRET_BY_NAME = auto()
    """A mapping whose values are masked."""
    ENV_FILE = auto()
    RLIMITS = auto()
    LIMIT_OF_FAILURES = auto()
    ENDPOINTS = auto()
    BY_NAME = auto()
    """A mapping by name, made from pairs or from named specifications."""


class AgentKind(Enum):
    """The kind of an agent: a job if it has a `schedule`, otherwise a service."""

    SERVICE = auto()
    JOB = auto()


@dataclass(eq=False, repr=False, slots=True)
class ConfigKey(Generic[ValueT_co]):
    """The declaration of one configuration key, used as an attribute of a `SectionKeys` class.

    The attribute's annotation has the type of the value.
    """

    default: ValueT_co
    """A required key has a default too. The validation reports its absence, because it knows the place in the file."""
    meaning: str
    """The key's description in Markdown, for the configuration reference and for editors.

    Keys with the same description share a row of the reference.
    """
    _: KW_ONLY
    details: str = ""
    """Further sentences after `meaning`, which editors show and the reference leaves out."""
    name: str = ""
    """As in the files. By default, the attribute's name in camel case."""
    default_text: str = ""
    """The text that the reference shows as the default, where `default` itself would not explain it."""
    fills: Mapping[type, str] = field(default_factory=dict)
    """The name of the specification field that receives the key's value, by specification class.

    Plans show that field under the key's name.
    """
    unit: int = 1
    """The factor that converts the key's value to the specification's unit, such as `BYTES_PER_MEGABYTE`."""
    is_zero_unset: bool = False
    """Whether 0 means "not set", and becomes None in the specification."""
    effect: ChangeEffect = ChangeEffect.KEEP
    display: ValueDisplayStyle = ValueDisplayStyle.PLAIN
    only_for: AgentKind | None = None
    """None if every kind of agent may have the key."""
    section: type[SectionKeys] | None = None
    """Declares the keys of the mapping that is the value, or of each named mapping in it."""
    attribute: str = field(init=False)

    def __set_name__(self, owner: type, attribute: str) -> None:
        first, *others = attribute.split("_")
        self.attribute = attribute
        self.name = self.name or first + "".join(map(str.capitalize, others))

    def __get__(self, instance: object, owner: type) -> ValueT_co:
        # An instance has an attribute of its own for each key that is set, which takes precedence.
        return self.default

    def format_default(self) -> str:
        """Return the key's default as the configuration reference shows it, or "" if there is none."""
        match self.default_text or self.default:
            case bool(truth):
                return str(truth).lower()
            case float(number):
                return f"{number:g}"
            case int() | str() as value:
                return str(value)
            case _:
                return ""


class SectionKeys:
    """The base class for the keys of one section of a configuration file.

    A subclass declares the keys, and an instance holds their values.
    """

    def __init__(self, **values: object) -> None:
        vars(self).update(values)

    @classmethod
    @cache
    def list_keys(cls) -> tuple[ConfigKey[object], ...]:
        return tuple(each for each in vars(cls).values() if isinstance(each, ConfigKey))

    @classmethod
    @cache
    def list_key_names(cls) -> tuple[str, ...]:
        return tuple(key.name for key in cls.list_keys())

    @classmethod
    def resolve_types(cls) -> dict[ConfigKey[object], object]:
        annotations = get_type_hints(cls, include_extras=True)
        return {key: get_args(annotations[key.attribute])[0] for key in cls.list_keys()}

    @classmethod
    @cache
    def find_list_keys(cls) -> frozenset[str]:
        return frozenset(key.name for key in cls.list_keys() if isinstance(key.default, tuple))

    @classmethod
    @cache
    def find_keys_by_field(cls, spec_class: type) -> Mapping[str, ConfigKey[object]]:
        """Return the configuration key that sets each field of a specification class, by field name."""
        return {key.fills[spec_class]: key for key in cls.list_keys() if spec_class in key.fills}

    def find_changed(self) -> frozenset[str]:
        """Return the names of the keys whose values differ from their defaults."""
        return frozenset(key.name for key in self.list_keys() if getattr(self, key.attribute) != key.default)

    def with_values(self, **values: object) -> Self:
        """Return a copy with the values of some attributes replaced, without validating them."""
        return type(self)(**{**vars(self), **values})
