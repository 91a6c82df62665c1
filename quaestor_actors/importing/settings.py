"""Holds another tool's settings as a tree, and tracks which of them were translated.

Each unused setting gets a warning, so none is dropped silently.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from decimal import Decimal
from fnmatch import fnmatchcase
from typing import Final, TypeVar

from quaestor_actors.importing.agents import ConfigValue, ImportedAgent, ImportResult
from quaestor_actors.importing.references import UntranslatableError, has_placeholders, resolve_placeholders
from quaestor_actors.importing.source import SourceLine

T = TypeVar("T")

Reasons = Mapping[str, str]
"""The warning that the user gets for each setting that cannot be imported.

A key may list several names, separated by spaces, and a name may contain the wildcard `*`. Of several
names that fit a setting, the one that spells out most of it counts.
"""

OUTPUT_REASON: Final = "all output goes to quaestor's own file; `quaestor logs` shows it"
_UNSUPPORTED: Final = "quaestor has nothing like it"
_PLAIN_EXPONENTS: Final = range(-6, 21)
"""The powers of ten of the numbers that JavaScript prints without an exponent."""


@dataclass(frozen=True, slots=True)
class UnknownValue:
    """Only executing the imported file could tell this value."""

    reason: str = "only running the JavaScript could tell its value; write it by hand"


@dataclass(frozen=True, slots=True)
class SettingNode:
    """A value in the tree of a tool's settings, with the line of its key."""

    value: str | float | bool | UnknownValue | list[SettingNode] | dict[str, SettingNode] | None
    origin: SourceLine


@dataclass(frozen=True, slots=True)
class _ErrorCatcher:
    """Reports the errors that are raised while one setting is translated.

    An `UntranslatableError` becomes a warning, and the import continues. A `ValueError` becomes a `ConfigError`,
    which ends the import.
    """

    owner: ImportedAgent | ImportResult
    setting: str
    origin: SourceLine

    def __enter__(self) -> None:
        return

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        if isinstance(error, ValueError):
            raise self.origin.build_error(f"{self.setting}: {error}") from None
        if isinstance(error, UntranslatableError):
            self.owner.add_warning(self.origin, self.setting, str(error))
        return isinstance(error, UntranslatableError)


class SourceSettings:
    """One section of another tool's settings. Each `take_...` marks a setting as used."""

    def __init__(
        self,
        node: SettingNode,
        owner: ImportedAgent | ImportResult,
        *,
        expand: Callable[[str, SourceLine], str] | None = None,
        path: str = "",
    ) -> None:
        """Begin with all settings unused.

        Args:
            node: the mapping.
            owner: collects the warnings.
            expand: replaces the tool's own placeholders in a text.
            path: the names of the mappings around this one, each with a dot.

        Raises:
            ConfigError: the node is no mapping.
        """
        if not isinstance(node.value, dict | None):
            raise node.origin.build_error(f"{path.rstrip('.') or 'here'}: expected a mapping of settings")
        self.node = node
        self.owner = owner
        self._nodes = node.value or {}
        self._unused = dict(self._nodes)
        self._expand = expand
        self._path = path
        self._subsections: list[SourceSettings] = []

    def __contains__(self, name: str) -> bool:
        return name in self._nodes

    def __iter__(self) -> Iterator[str]:
        return iter(self._nodes)

    def find_origin(self, name: str) -> SourceLine | None:
        return self._nodes[name].origin if name in self._nodes else None

    def locate(self, name: str) -> SourceLine:
        """Return the line of a setting, or that of its section if the setting is missing."""
        return self.find_origin(name) or self.node.origin

    def add_warning(self, name: str, reason: str) -> None:
        """Mark a setting as used, and record a warning about it if it is set in the source."""
        self._unused.pop(name, None)
        if origin := self.find_origin(name):
            self.owner.add_warning(origin, self._path + name, reason)

    def take_node(self, name: str) -> SettingNode | None:
        """Return None if the setting is missing, empty or unknown. An unknown value also gets a warning."""
        self._unused.pop(name, None)
        node = self._nodes.get(name)
        if node is not None and isinstance(node.value, UnknownValue):
            self.add_warning(name, node.value.reason)
            return None
        return None if node is None or node.value is None else node

    def mark_used(self, *names: str) -> None:
        """For settings that other code has translated, or that ask for what quaestor does anyway. `*` is a wildcard."""
        self._unused = {
            key: node for key, node in self._unused.items() if not any(fnmatchcase(key, one) for one in names)
        }

    def take_section(self, name: str) -> SourceSettings:
        node = self.take_node(name) or SettingNode(None, self.locate(name))
        section = SourceSettings(node, self.owner, expand=self._expand, path=f"{self._path}{name}.")
        self._subsections.append(section)
        return section

    def take_list(self, name: str) -> list[SettingNode]:
        """A single value counts as a list of one."""
        node = self.take_node(name)
        return [] if node is None else node.value if isinstance(node.value, list) else [node]

    def take_values(self, name: str, parse: Callable[[str], T]) -> list[T]:
        """Parse the items of a list, with their variables replaced by their current values."""
        values = []
        for item in self.take_list(name):
            with self.catch_errors(name, item.origin):
                values.append(parse(resolve_placeholders(self.expand(item))))
        return values

    def catch_errors(self, name: str, origin: SourceLine) -> _ErrorCatcher:
        return _ErrorCatcher(self.owner, self._path + name, origin)

    def expand(self, node: SettingNode) -> str:
        """Return a node's text, with the other tool's placeholders expanded. Call it within `catch_errors`."""
        text = format_node(node)
        return self._expand(text, node.origin) if self._expand else text

    def take_parsed(self, name: str, parse: Callable[[str], T]) -> T | None:
        """Return None if the setting is missing or untranslatable. An untranslatable one also gets a warning."""
        if node := self.take_node(name):
            with self.catch_errors(name, node.origin):
                return parse(self.expand(node))
        return None

    def take_text(self, name: str) -> str | None:
        """The text may contain placeholders for variables."""
        return self.take_parsed(name, str)

    def take_value(self, name: str, parse: Callable[[str], T], default: T) -> T:
        """Parse a setting, with its variables replaced by their current values.

        It is for values that must be known during the import, such as numbers.
        """

        def parse_now(text: str) -> T | None:
            now = resolve_placeholders(text).strip()
            if has_placeholders(text):
                self.add_warning(name, "comes from a variable; the import took its current value")
            return parse(now) if now else None

        value = self.take_parsed(name, parse_now)
        return default if value is None else value

    def translate(
        self, name: str, key: str, parse: Callable[[str], ConfigValue], default: ConfigValue | None = None
    ) -> None:
        """Parse a setting, and store the result under a key of the agent."""
        assert isinstance(self.owner, ImportedAgent)  # noqa: S101 - for the type checker
        value = self.take_value(name, parse, default)
        if value is not None:
            self.owner.set_key(key, value, self.find_origin(name))

    def warn_of_unused(self, reasons: Reasons, otherwise: str = _UNSUPPORTED) -> None:
        for name in list(self._unused):
            path = self._path + name
            fitting = [
                (len(re.sub(r"\*|\[.*?\]", "", pattern)), why)
                for patterns, why in reasons.items()
                for pattern in patterns.split()
                if fnmatchcase(path, pattern)
            ]
            self.add_warning(name, max(fitting)[1] if fitting else otherwise)
        for section in self._subsections:
            section.warn_of_unused(reasons, otherwise)


def format_node(node: SettingNode) -> str:
    """Format a scalar setting as text, the way JavaScript would print it.

    Raises:
        UntranslatableError: the value is unknown.
        ValueError: it is a list or a mapping.
    """
    match node.value:
        case UnknownValue(reason):
            raise UntranslatableError(reason)
        case list() | dict():
            raise ValueError("expected a single value, not a list or a mapping")
        case bool():
            return str(node.value).lower()
        case float() | int():
            number = Decimal(str(node.value)).normalize()
            return format(number, "f" if number.adjusted() in _PLAIN_EXPONENTS else "e")
        case _:
            return node.value or ""
