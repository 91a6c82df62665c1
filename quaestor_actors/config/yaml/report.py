"""Collects the errors and warnings about one configuration file, each with its place."""

from __future__ import annotations

import re
import unicodedata
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from quaestor_actors.errors import ConfigError, ConfigFault

if TYPE_CHECKING:
    import yaml


MAX_ERRORS: Final = 100
"""The maximum number of errors. More usually have one cause, and finding and reading them takes too long."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlaceInFile:
    """A place in a file, with the path of its key. Line and column are 1-based; 0 means the whole file."""

    line: int = 0
    column: int = 0
    path: str = ""
    file: str = ""
    """The file; empty for the file of the report."""

    def describe_line_relative_to(self, other: PlaceInFile) -> str:
        """Return the line for a message about another place: `line 7`, and its file if that differs."""
        return f"line {self.line}" if self.file == other.file else f"line {self.line} of {self.file}"

    def with_path(self, path: str) -> PlaceInFile:
        """Return the same place with another path."""
        return replace(self, path=path)


SPECIAL_SPACE_PATTERN: Final = "[\u00a0\u00ad\u1680\u2000-\u200b\u200e\u200f\u202f\u205f\u2060\u3000\ufeff]"
"""A pattern of invisible characters and special spaces, which come with text from web pages and documents."""


def escape_unprintable(text: str) -> str:
    """Return text with its unprintable characters escaped, so that no file can forge lines or control a terminal.

    Special spaces are replaced by their names, because they are invisible.
    """
    return text if text.isprintable() else "".join(map(_escape_character, text))


def _escape_character(char: str) -> str:
    if char.isprintable():
        return char
    if re.fullmatch(SPECIAL_SPACE_PATTERN, char):
        return f"<{unicodedata.name(char).lower()}>"
    return char.encode("unicode_escape").decode()


def locate_node(node: yaml.Node, path: str) -> PlaceInFile:
    """Return the place where a YAML node starts."""
    position = node.start_mark
    return PlaceInFile(line=position.line + 1, column=position.column + 1, path=path, file=position.name)


@dataclass(slots=True, kw_only=True)
class ConfigReport:
    """All errors and warnings about one file and the files that it names. One run reports all errors."""

    file: str
    is_tolerant: bool = False
    """Whether the usable parts may run. A prerequisite that is missing for one part is then only a warning."""
    errors: list[ConfigFault] = field(default_factory=list)
    warnings: list[tuple[str, int, int, str]] = field(default_factory=list)
    misspelt_paths: set[str] = field(default_factory=set)
    """The key paths that are probably misspelt in the file. They are reported as unknown, and not as missing."""

    def add_error(
        self, place: PlaceInFile, message: str, *, may_be_temporary: bool = False, is_missing_prerequisite: bool = False
    ) -> None:
        """Add an error, which makes the file unusable.

        Args:
            place: the place of the error.
            message: the cause and the remedy.
            may_be_temporary: the machine lacks something that may appear soon, and nothing can run without it.
            is_missing_prerequisite: the machine lacks something that only one part needs; see
                `add_missing_prerequisite`.

        Raises:
            ConfigError: there are too many errors; it has those so far.
        """
        error = ConfigFault(
            file=place.file or self.file,
            line=place.line,
            column=place.column,
            path=place.path,
            message=escape_unprintable(message),
            may_pass=may_be_temporary and self.is_tolerant,
            is_lack=is_missing_prerequisite,
        )
        # Every agent reports an error in its defaults.
        if place.path.lower().startswith("agentdefaults") and error in self.errors:
            return
        # One dead mount may be a missing prerequisite of every agent, and the configuration is still usable.
        if len(self.errors) >= MAX_ERRORS and not is_missing_prerequisite:
            more = ConfigFault(file=self.file, line=0, column=0, path="", message=f"more than {MAX_ERRORS} errors")
            raise ConfigError((more, *self.list_sorted_errors()))
        self.errors.append(error)

    def with_file(self, file: str) -> ConfigReport:
        """Return a report about another file, whose errors and warnings are added to this one."""
        return replace(self, file=file, misspelt_paths=set())

    def add_missing_prerequisite(self, place: PlaceInFile, message: str) -> None:
        """Report a prerequisite, such as a file, that is missing on this machine and may appear soon.

        Raises:
            ConfigError: as `add_error` does.
        """
        if self.is_tolerant:
            self.warn(place, f"{escape_unprintable(message)}; everything that needs it waits, and the rest runs")
        else:
            self.add_error(place, message, is_missing_prerequisite=True)

    def list_sorted_errors(self) -> tuple[ConfigFault, ...]:
        """Return the errors in file order, without duplicates."""
        return tuple(sorted(set(self.errors), key=lambda error: (error.file != self.file, error)))

    def warn(self, place: PlaceInFile, message: str) -> None:
        """Add a warning about something that is valid, but probably not intended."""
        self.warnings.append(
            (place.file or self.file, place.line, place.column, f"{self.format_place(place)}: {message}")
        )

    def format_place(self, place: PlaceInFile) -> str:
        """Format a place as the prefix of a message: `file:line:column: path`."""
        file = place.file or self.file
        return f"{file}:{place.line}:{place.column}: {place.path}".removesuffix(": ") if place.line else file

    def list_warning_lines(self) -> tuple[str, ...]:
        """Return the warnings in file order, without duplicates."""
        return tuple(text for *_, text in sorted(set(self.warnings), key=lambda each: (each[0] != self.file, each)))
