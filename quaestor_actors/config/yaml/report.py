"""Collects the faults and warnings about one configuration file, each with its place."""

from __future__ import annotations

import re
import unicodedata
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from quaestor_actors.errors import ConfigError, ConfigFault

if TYPE_CHECKING:
    import yaml


MAX_FAULTS: Final = 100
"""More faults usually have one common cause, and finding and reading all of them takes too long."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Place:
    """A place in a file, with the path of its key. Line and column are 1-based; 0 means the whole file."""

    line: int = 0
    column: int = 0
    path: str = ""
    file: str = ""
    """Empty: the file of the report."""

    def line_from(self, other: Place) -> str:
        """Return the line for a message about another place: `line 7`, and its file if that differs."""
        return f"line {self.line}" if self.file == other.file else f"line {self.line} of {self.file}"

    def named(self, path: str) -> Place:
        """Return the same place with another path."""
        return replace(self, path=path)


ODD_SPACE: Final = "[\u00a0\u00ad\u1680\u2000-\u200b\u200e\u200f\u202f\u205f\u2060\u3000\ufeff]"
"""A pattern of invisible characters and special spaces, which come with text from web pages and documents."""


def one_line(text: str) -> str:
    """Return text with its unprintable characters escaped, so that no file can forge lines or control a terminal.

    Special spaces are replaced by their names, because they are invisible.
    """
    return text if text.isprintable() else "".join(map(_printable, text))


def _printable(char: str) -> str:
    if char.isprintable():
        return char
    if re.fullmatch(ODD_SPACE, char):
        return f"<{unicodedata.name(char).lower()}>"
    return char.encode("unicode_escape").decode()


def place_of(node: yaml.Node, path: str) -> Place:
    """Return the place where a YAML node starts."""
    mark = node.start_mark
    return Place(line=mark.line + 1, column=mark.column + 1, path=path, file=mark.name)


@dataclass(slots=True, kw_only=True)
class Report:
    """All faults and warnings about one file and the files that it names. One run reports all faults."""

    file: str
    is_tolerant: bool = False
    """Run the parts that can run. Something that this machine lacks for one part is then only a warning."""
    faults: list[ConfigFault] = field(default_factory=list)
    warnings: list[tuple[str, int, int, str]] = field(default_factory=list)
    misspelt: set[str] = field(default_factory=set)
    """Paths that are probably misspelt in the file. They are reported as unknown keys, and not as missing."""

    def fault(self, place: Place, message: str, *, may_pass: bool = False, is_lack: bool = False) -> None:
        """Add a fault, which makes the file unusable.

        Args:
            place: the place of the fault.
            message: the cause and the remedy.
            may_pass: the machine lacks something that may appear soon, and nothing can run without it.
            is_lack: the machine lacks something that only one part needs; see `lack`.

        Raises:
            ConfigError: there are too many faults; it has those so far.
        """
        fault = ConfigFault(
            file=place.file or self.file,
            line=place.line,
            column=place.column,
            path=place.path,
            message=one_line(message),
            may_pass=may_pass and self.is_tolerant,
            is_lack=is_lack,
        )
        # Every agent reports a fault in its defaults.
        if place.path.lower().startswith("agentdefaults") and fault in self.faults:
            return
        # One dead mount may be a lack of each agent, and the configuration is still usable.
        if len(self.faults) >= MAX_FAULTS and not is_lack:
            more = ConfigFault(file=self.file, line=0, column=0, path="", message=f"more than {MAX_FAULTS} errors")
            raise ConfigError((more, *self.sorted_faults()))
        self.faults.append(fault)

    def about(self, file: str) -> Report:
        """Return a report about another file, whose faults and warnings are added to this one."""
        return replace(self, file=file, misspelt=set())

    def lack(self, place: Place, message: str) -> None:
        """Add something that this machine lacks and that may appear soon, such as a file.

        Raises:
            ConfigError: as `fault` does.
        """
        if self.is_tolerant:
            self.warn(place, f"{one_line(message)}; everything that needs it waits, and the rest runs")
        else:
            self.fault(place, message, is_lack=True)

    def sorted_faults(self) -> tuple[ConfigFault, ...]:
        """Return the faults in file order, without duplicates."""
        return tuple(sorted(set(self.faults), key=lambda fault: (fault.file != self.file, fault)))

    def warn(self, place: Place, message: str) -> None:
        """Add a warning about something that is valid, but probably not intended."""
        self.warnings.append((place.file or self.file, place.line, place.column, f"{self.where(place)}: {message}"))

    def where(self, place: Place) -> str:
        """Return a place as the beginning of a message."""
        file = place.file or self.file
        return f"{file}:{place.line}:{place.column}: {place.path}".removesuffix(": ") if place.line else file

    def warning_lines(self) -> tuple[str, ...]:
        """Return the warnings in file order, without duplicates."""
        return tuple(text for *_, text in sorted(set(self.warnings), key=lambda each: (each[0] != self.file, each)))
