"""The settings of a source as a tree. What no translation takes from it is listed, so nothing is dropped silently."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Final, TypeVar

from quaestor_actors.importing.agents import Agent, Import, Value
from quaestor_actors.importing.references import NoCounterpartError, has_marks, settled
from quaestor_actors.importing.source import Origin

T = TypeVar("T")

Reasons = Mapping[str, str]
"""From names of settings, with `*` and separated by spaces, to the reason why they have no counterpart."""

LOGS: Final = "all output goes to quaestor's own file; `quaestor logs` shows it"
NOTHING_LIKE_IT: Final = "quaestor has nothing like it"


@dataclass(frozen=True, slots=True)
class Unknown:
    """A value that only a run of the source could tell."""

    reason: str = "only running the JavaScript could tell its value; write it by hand"


@dataclass(frozen=True, slots=True)
class Node:
    """A value, and the line of its key."""

    value: str | float | bool | Unknown | list[Node] | dict[str, Node] | None
    origin: Origin


@dataclass(frozen=True, slots=True)
class _Reading:
    """Lists a setting if the block finds no counterpart for it, and refuses it if the block raises `ValueError`."""

    owner: Agent | Import
    setting: str
    origin: Origin

    def __enter__(self) -> None:
        return

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        if isinstance(error, ValueError):
            raise self.origin.error(f"{self.setting}: {error}") from None
        if isinstance(error, NoCounterpartError):
            self.owner.note(self.origin, self.setting, str(error))
        return isinstance(error, NoCounterpartError)


class Settings:
    """One mapping of settings, from which a translation takes those that it knows."""

    def __init__(
        self, node: Node, owner: Agent | Import, *, expand: Callable[[str, Origin], str] | None = None, path: str = ""
    ) -> None:
        """Begin with all settings.

        Args:
            node: the mapping.
            owner: takes the notes.
            expand: replaces the tool's own placeholders in a text.
            path: the names of the mappings around this one, each with a dot.

        Raises:
            ConfigError: the node is no mapping.
        """
        if not isinstance(node.value, dict | None):
            raise node.origin.error(f"{path.rstrip('.') or 'here'}: expected a mapping of settings")
        self.node = node
        self.owner = owner
        self._all = node.value or {}
        self._left = dict(self._all)
        self._expand = expand
        self._path = path
        self._parts: list[Settings] = []

    def __contains__(self, name: str) -> bool:
        return name in self._all

    def __iter__(self) -> Iterator[str]:
        return iter(self._all)

    def origin(self, name: str) -> Origin | None:
        """Return the line of a setting; None: the source does not have it."""
        return self._all[name].origin if name in self._all else None

    def place(self, name: str) -> Origin:
        """Return the line of a setting, or that of the mapping if it does not have it."""
        return self.origin(name) or self.node.origin

    def note(self, name: str, reason: str) -> None:
        """List a setting if the source has it."""
        self._left.pop(name, None)
        if origin := self.origin(name):
            self.owner.note(origin, self._path + name, reason)

    def take(self, name: str) -> Node | None:
        """Return a setting; None: it is missing or empty, or it is unknown and now listed."""
        self._left.pop(name, None)
        node = self._all.get(name)
        if node is not None and isinstance(node.value, Unknown):
            self.note(name, node.value.reason)
            return None
        return None if node is None or node.value is None else node

    def accept(self, *names: str) -> None:
        """Take settings that were translated elsewhere, or hold here anyway. The names may have `*`."""
        self._left = {key: node for key, node in self._left.items() if not any(fnmatchcase(key, one) for one in names)}

    def part(self, name: str) -> Settings:
        """Return the settings below a name."""
        node = self.take(name) or Node(None, self.place(name))
        part = Settings(node, self.owner, expand=self._expand, path=f"{self._path}{name}.")
        self._parts.append(part)
        return part

    def items(self, name: str) -> list[Node]:
        """Return the items of a list. One value counts as a list of one."""
        node = self.take(name)
        return [] if node is None else node.value if isinstance(node.value, list) else [node]

    def reading(self, name: str, origin: Origin) -> _Reading:
        """Return the context in which a setting is translated."""
        return _Reading(self.owner, self._path + name, origin)

    def text_of(self, node: Node) -> str:
        """Return a single value as text, with the tool's placeholders replaced. Call it within `reading`."""
        text = as_text(node)
        return self._expand(text, node.origin) if self._expand else text

    def parsed(self, name: str, parse: Callable[[str], T]) -> T | None:
        """Return what a function makes of the text of a setting; None: it is missing, or now listed."""
        if node := self.take(name):
            with self.reading(name, node.origin):
                return parse(self.text_of(node))
        return None

    def text(self, name: str) -> str | None:
        """Return the text of a setting, which may have marks for variables."""
        return self.parsed(name, str)

    def value(self, name: str, parse: Callable[[str], T], default: T) -> T:
        """Return the value of a setting that must be known now, such as a number."""

        def parse_now(text: str) -> T | None:
            now = settled(text).strip()
            if has_marks(text):
                self.note(name, "comes from a variable; the import took its current value")
            return parse(now) if now else None

        value = self.parsed(name, parse_now)
        return default if value is None else value

    def move(self, name: str, key: str, parse: Callable[[str], Value], default: Value | None = None) -> None:
        """Translate a setting into a key of the agent that owns these settings."""
        assert isinstance(self.owner, Agent)  # noqa: S101 - for the type checker
        value = self.value(name, parse, default)
        if value is not None:
            self.owner.set(key, value, self.origin(name))

    def finish(self, reasons: Reasons, otherwise: str = NOTHING_LIKE_IT) -> None:
        """List all settings that were not taken."""
        for name in list(self._left):
            path = self._path + name
            found = (why for names, why in reasons.items() if any(fnmatchcase(path, one) for one in names.split()))
            self.note(name, next(found, otherwise))
        for part in self._parts:
            part.finish(reasons, otherwise)


def as_text(node: Node) -> str:
    """Return a single value as text, as JavaScript writes it.

    Raises:
        NoCounterpartError: the value is unknown.
        ValueError: it is a list or a mapping.
    """
    match node.value:
        case Unknown(reason):
            raise NoCounterpartError(reason)
        case list() | dict():
            raise ValueError("expected a single value, not a list or a mapping")
        case bool():
            return str(node.value).lower()
        case float() | int():
            return re.sub(r"\.0$", "", str(node.value))
        case _:
            return node.value or ""
