"""The form in which a key is declared."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from enum import Enum, auto
from functools import cache
from typing import Generic, Self, TypeVar, get_args, get_type_hints

ValueT_co = TypeVar("ValueT_co", covariant=True)


class ChangeEffect(Enum):
    """What a new value of a key does to the members or user actors that run."""

    KEEP = auto()
    """They keep running."""
    REPLACE = auto()
    """They are replaced, because they were started with the value."""
    REFUSE = auto()
    """The running cluster refuses the change."""


class PlanDisplay(Enum):
    """How a plan shows the value of a key."""

    PLAIN = auto()
    OCTAL = auto()
    COMMAND_LINE = auto()
    """As a text in which passwords are masked."""
    SECRET = auto()
    SECRET_BY_NAME = auto()
    """As a mapping whose values are masked."""
    ENV_FILE = auto()
    RLIMITS = auto()
    ENDPOINTS = auto()
    BY_NAME = auto()
    """As a mapping, made from pairs or from specifications that have a name."""


class AgentKind(Enum):
    """The kinds of agents, which `schedule` tells apart."""

    SERVICE = auto()
    JOB = auto()


@dataclass(eq=False, repr=False, slots=True)
class ConfigKey(Generic[ValueT_co]):
    """The declaration of a key, as an attribute of a `SectionKeys` class. Its annotation has the type of the value."""

    default: ValueT_co
    """The value if the key is missing. Checks report a missing required key, because they know its place."""
    meaning: str
    """The description for the reference and for editors, in Markdown. Keys with the same one share a row."""
    _: KW_ONLY
    name: str = ""
    """The spelling in the files; by default the attribute's name in camel case."""
    default_text: str = ""
    """The default in the words of the reference, where `default` does not tell what happens."""
    fills: Mapping[type, str] = field(default_factory=dict)
    """The field that holds the value, for each class of specification that has one. Plans name it after the key."""
    unit: int = 1
    """The factor from the key's unit to that of the field, such as `BYTES_PER_MEGABYTE`."""
    is_zero_unset: bool = False
    """Whether the field has None for the value 0."""
    effect: ChangeEffect = ChangeEffect.KEEP
    display: PlanDisplay = PlanDisplay.PLAIN
    only_for: AgentKind | None = None
    """The only kind of agent that may have the key; None: every kind."""
    section: type[SectionKeys] | None = None
    """The keys of the mapping that is the value, or of each named mapping in it; None: the value has no keys."""
    attribute: str = field(init=False)
    """The name of the attribute that has the value."""

    def __set_name__(self, owner: type, attribute: str) -> None:
        first, *others = attribute.split("_")
        self.attribute = attribute
        self.name = self.name or first + "".join(map(str.capitalize, others))

    def __get__(self, instance: object, owner: type) -> ValueT_co:
        # An instance has an attribute of its own for each key that is set, which takes precedence.
        return self.default

    def format_default(self) -> str:
        """Return the default as the reference shows it; empty: there is none."""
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
    """The keys of one mapping in a configuration file. A subclass declares them, and an instance has their values."""

    def __init__(self, **values: object) -> None:
        vars(self).update(values)

    @classmethod
    @cache
    def list_keys(cls) -> tuple[ConfigKey[object], ...]:
        """Return the declarations, in their order."""
        return tuple(each for each in vars(cls).values() if isinstance(each, ConfigKey))

    @classmethod
    @cache
    def list_key_names(cls) -> tuple[str, ...]:
        """Return the keys in the spelling of the files."""
        return tuple(key.name for key in cls.list_keys())

    @classmethod
    def resolve_value_types(cls) -> dict[ConfigKey[object], object]:
        """Return the type of each key's value."""
        annotations = get_type_hints(cls, include_extras=True)
        return {key: get_args(annotations[key.attribute])[0] for key in cls.list_keys()}

    @classmethod
    @cache
    def find_list_valued_keys(cls) -> frozenset[str]:
        """Return the keys that take a list, in the spelling of the files."""
        return frozenset(key.name for key in cls.list_keys() if isinstance(key.default, tuple))

    @classmethod
    @cache
    def find_keys_by_field(cls, spec_class: type) -> Mapping[str, ConfigKey[object]]:
        """Return the key of each field that these keys fill in a class of specification."""
        return {key.fills[spec_class]: key for key in cls.list_keys() if spec_class in key.fills}

    def find_non_default_keys(self) -> frozenset[str]:
        """Return the keys whose values differ from their defaults, in the spelling of the files."""
        return frozenset(key.name for key in self.list_keys() if getattr(self, key.attribute) != key.default)

    def with_values(self, **values: object) -> Self:
        """Return a copy with other values, by the names of their attributes. They are not validated."""
        return type(self)(**{**vars(self), **values})
