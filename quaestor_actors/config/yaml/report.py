"""Collects the errors and warnings about one configuration file, each with its line and column."""

from __future__ import annotations

import re
import unicodedata
from dataclasses import field, replace
from typing import TYPE_CHECKING, Final

from quaestor_actors.errors import ConfigError, ConfigFault, ConfigFaultKind
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import follow_links

if TYPE_CHECKING:
    from collections.abc import Mapping

    import yaml


MAX_REPORTED_ERRORS: Final = 100
"""Loading ends there. More errors usually have one cause, and finding and reading them takes too long."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlaceInFile:
    """A position in a configuration file, with the dotted path of the key at that position.

    Line and column start at 1, and 0 means the whole file.
    """

    line: int = 0
    column: int = 0
    key_path: str = ""
    file: str = ""
    """Empty for the main file of the report."""

    def describe_from(self, other: PlaceInFile) -> str:
        """Return this position as `line 7`, with its file name added if `other` is in another file."""
        return f"line {self.line}" if self.file == other.file else f"line {self.line} of {self.file}"

    def with_key_path(self, path: str) -> PlaceInFile:
        return replace(self, key_path=path)


SPECIAL_SPACE_PATTERN: Final = "[\u00a0\u00ad\u1680\u2000-\u200b\u200e\u200f\u202f\u205f\u2060\u3000\ufeff]"
"""Invisible characters and special spaces, which come with text from web pages and documents."""


def escape_unprintable(text: str) -> str:
    """Escape the unprintable characters in a text, so that it cannot forge lines or control a terminal.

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
    position = node.start_mark
    return PlaceInFile(line=position.line + 1, column=position.column + 1, key_path=path, file=position.name)


@dataclass(slots=True, kw_only=True)
class ConfigReport:
    """The errors and warnings about a configuration file and the files that it names. One run reports them all."""

    file: str
    is_tolerant: bool = False
    """Whether a missing prerequisite is only a warning, so that the rest of the cluster may run."""
    assumed_links: Mapping[str, str] = field(default_factory=dict)
    """As in `ConfigFiles`."""
    may_lack_agents: bool = False
    """Whether a file or a pattern of `include` has yielded no content, as before its disk is mounted.

    An error that a further agent would resolve may then be temporary.
    """
    errors: list[ConfigFault] = field(default_factory=list)
    warnings: list[tuple[str, int, int, str]] = field(default_factory=list)
    misspelt_paths: set[str] = field(default_factory=set)
    """Keys that the user probably meant. The misspelling is reported as an unknown key, so they are not missed."""

    def follow_links(self, text: str) -> str:
        """Return a path or a message with the names that its files have until the assumed links are moved."""
        return follow_links(text, self.assumed_links)

    def add_error(
        self,
        place: PlaceInFile,
        message: str,
        *,
        may_be_temporary: bool = False,
        is_lack: bool = False,
        kind: ConfigFaultKind = ConfigFaultKind.OTHER,
    ) -> None:
        """Add an error, which makes the file unusable.

        Args:
            may_be_temporary: the machine lacks something that may appear soon, and nothing can run without it.
            is_lack: the machine lacks something that only one part needs; see `add_lack`.
            kind: by which a command recognises the error.

        Raises:
            ConfigError: there are too many errors; it has those so far.
        """
        error = ConfigFault(
            file=place.file or self.file,
            line=place.line,
            column=place.column,
            path=place.key_path,
            message=escape_unprintable(message),
            may_pass=may_be_temporary and self.is_tolerant,
            is_lack=is_lack,
            kind=kind,
        )
        # Every agent reports an error in its defaults.
        if place.key_path.lower().startswith("agentdefaults") and error in self.errors:
            return
        # One dead mount may be a missing prerequisite of every agent, and the configuration is still usable.
        if len(self.errors) >= MAX_REPORTED_ERRORS and not is_lack:
            more = ConfigFault(
                file=self.file, line=0, column=0, path="", message=f"more than {MAX_REPORTED_ERRORS} errors"
            )
            raise ConfigError((more, *self.list_sorted_errors()))
        self.errors.append(error)

    def for_file(self, file: str) -> ConfigReport:
        """Return a report for another file that shares this report's lists of errors and warnings."""
        return replace(self, file=file, misspelt_paths=set())

    def add_lack(self, place: PlaceInFile, message: str) -> None:
        """Report something that one part needs, such as a file, and that this machine lacks but may get soon."""
        if self.is_tolerant:
            self.warn(place, f"{escape_unprintable(message)}; everything that needs it waits, and the rest runs")
        else:
            self.add_error(place, message, is_lack=True)

    def list_sorted_errors(self) -> tuple[ConfigFault, ...]:
        """Return the errors in file order, without duplicates."""
        follow = self.follow_links
        return tuple(replace(each, file=follow(each.file), message=follow(each.message)) for each in self.sort_errors())

    def sort_errors(self) -> list[ConfigFault]:
        """Return the same errors with their paths as the specification has them, which lead through the links."""
        return sorted(set(self.errors), key=lambda error: (error.file != self.file, error))

    def warn(self, place: PlaceInFile, message: str) -> None:
        text = self.follow_links(f"{self.format_place(place)}: {message}")
        self.warnings.append((place.file or self.file, place.line, place.column, text))

    def format_place(self, place: PlaceInFile) -> str:
        """Format a place as the prefix of a message: `file:line:column: path`."""
        file = place.file or self.file
        return f"{file}:{place.line}:{place.column}: {place.key_path}".removesuffix(": ") if place.line else file

    def list_warnings(self) -> tuple[str, ...]:
        """Return the warnings in file order, without duplicates."""
        return tuple(text for *_, text in sorted(set(self.warnings), key=lambda each: (each[0] != self.file, each)))
