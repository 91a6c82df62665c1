"""Reads the INI files of supervisord with the parser that supervisord itself uses."""

from __future__ import annotations

import configparser
import re
from collections.abc import Iterator

from quaestor_actors.importing.settings import Node
from quaestor_actors.importing.source import Origin, Source


class _Parser(configparser.RawConfigParser):
    """Puts the number of its line before the name of each option."""

    def __init__(self) -> None:
        # With this default section, [DEFAULT] is a section like any other.
        super().__init__(inline_comment_prefixes=(";", "#"), strict=False, default_section="\0")
        self.headers: dict[str, int] = {}
        self._line = 0

    def lines(self, text: str) -> Iterator[str]:
        for self._line, line in enumerate(text.split("\n"), 1):
            if header := self.SECTCRE.match(re.sub(r"\s[;#].*", "", line).strip()):
                self.headers.setdefault(header["header"], self._line)
            yield line

    def optionxform(self, optionstr: str) -> str:
        return f"{self._line} {optionstr.lower()}"


def read_ini(source: Source) -> dict[str, Node]:
    """Return the sections of a file, each a mapping of texts.

    Raises:
        ConfigError: a line is neither a section nor a setting.
    """
    source.keep_comments(found.span() for found in re.finditer(r"(?<!\S)[;#].*", source.text))
    parser = _Parser()
    try:
        parser.read_file(parser.lines(source.text))
    except configparser.MissingSectionHeaderError as error:
        raise Origin(source.file, error.lineno).error("expected a section such as [program:web] first") from None
    except configparser.ParsingError as error:
        message = "expected name=value; indent a line that continues a value, and begin a comment with ;"
        raise Origin(source.file, error.errors[0][0]).error(message) from None
    sections = {}
    for section in parser.sections():
        options = [(*name.split(" ", 1), value) for name, value in parser.items(section)]
        settings = {name: Node(value, Origin(source.file, int(line))) for line, name, value in options}
        sections[section] = Node(settings, Origin(source.file, parser.headers.get(section, 0)))
    return sections
