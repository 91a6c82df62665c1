"""Reads the INI files of supervisord with the parser that supervisord itself uses."""

from __future__ import annotations

import configparser
import re
from collections.abc import Iterator

from quaestor_actors.importing.settings import SettingNode
from quaestor_actors.importing.source import SourceFile, SourceLine


class _Parser(configparser.RawConfigParser):
    """It records line numbers by putting one before each option's name."""

    def __init__(self) -> None:
        # With this default section, [DEFAULT] is a section like any other.
        super().__init__(inline_comment_prefixes=(";", "#"), strict=False, default_section="\0")
        self.section_lines: dict[str, int] = {}
        self._line_number = 0

    def iter_lines(self, text: str) -> Iterator[str]:
        for self._line_number, line in enumerate(text.split("\n"), 1):
            if header := self.SECTCRE.match(re.sub(r"\s[;#].*", "", line).strip()):
                self.section_lines.setdefault(header["header"], self._line_number)
            yield line

    def optionxform(self, optionstr: str) -> str:
        return f"{self._line_number} {optionstr.lower()}"


def read_ini(source: SourceFile) -> dict[str, SettingNode]:
    """Return a node for each section, or raise `ConfigError`."""
    source.keep_comments(found.span() for found in re.finditer(r"(?<!\S)[;#].*", source.text))
    parser = _Parser()
    try:
        parser.read_file(parser.iter_lines(source.text))
    except configparser.MissingSectionHeaderError as error:
        raise SourceLine(source.file, error.lineno).build_error(
            "expected a section such as [program:web] first"
        ) from None
    except configparser.ParsingError as error:
        message = "expected name=value; indent a line that continues a value, and begin a comment with ;"
        raise SourceLine(source.file, error.errors[0][0]).build_error(message) from None
    sections = {}
    for section in parser.sections():
        options = [(*name.split(" ", 1), value) for name, value in parser.items(section)]
        settings = {name: SettingNode(value, SourceLine(source.file, int(line))) for line, name, value in options}
        sections[section] = SettingNode(settings, SourceLine(source.file, parser.section_lines.get(section, 0)))
    return sections
