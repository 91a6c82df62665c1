"""Reads another tool's configuration files, and records their comments and read permissions."""

from __future__ import annotations

import re
import stat
from bisect import bisect_right
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from quaestor_actors.config.yaml.report import escape_unprintable
from quaestor_actors.config.yaml.text import ESCAPED_BYTE, LINE_BREAK, decode_text
from quaestor_actors.errors import ConfigError, ConfigFault
from quaestor_actors.util import paths
from quaestor_actors.util.directory_names import find_current_directory

MAX_IMPORTED_FILE_BYTES: Final = 2 * 1024 * 1024

_COMMENT_DELIMITERS: Final = re.compile(r"^\s*(?:[#;]+|//|/\*+|\*+(?!/)) ?|\*{1,9}/$")
_REJECTED: Final = (
    (re.compile("^\x1b", re.MULTILINE), "a colour code of a terminal; copy the text without colours"),
    (re.compile("\0"), "a NUL; the file is no text, or partly UTF-16; save it as UTF-8"),
    (
        re.compile(r"^(?:<{7}|>{7}) ", re.MULTILINE),
        "a mark of an unfinished merge; choose one side, and remove the marks",
    ),
)


@dataclass(frozen=True, slots=True, order=True)
class SourceLine:
    file: Path
    """Absolute."""
    line: int = 0
    """It starts at 1, and 0 means the whole file."""

    @property
    def name(self) -> str:
        """The file's path for messages, relative to the current directory if the file is inside it."""
        here = find_current_directory()
        return escape_unprintable(str(self.file.relative_to(here) if self.file.is_relative_to(here) else self.file))

    def __str__(self) -> str:
        return f"{self.name}:{self.line}" if self.line else self.name

    def build_error(self, message: str) -> ConfigError:
        return ConfigError(
            (ConfigFault(file=str(self), line=0, column=0, path="", message=escape_unprintable(message)),)
        )


class SourceFile:
    """The decoded text and the comments of one imported file. Its lines end with a line feed."""

    def __init__(self, file: Path, raw: bytes) -> None:
        self.file = file
        self.comments: dict[int, list[str]] = {}
        """The file's comments, by the number of the code line that they are above or next to."""
        try:
            text = decode_text(raw)
        except UnicodeError:
            raise SourceLine(file).build_error("is no text in UTF-8 or UTF-16; save it as UTF-8") from None
        # A file that was joined from two may have a second byte order mark.
        text = LINE_BREAK.sub("\n", text).replace("\n\ufeff", "\n").lstrip("\ufeff")
        self._non_utf8_offsets = [found.start() for found in ESCAPED_BYTE.finditer(text)]
        self.text = ESCAPED_BYTE.sub(lambda found: bytes([ord(found[0]) - 0xDC00]).decode("cp1252", "replace"), text)
        self._line_starts = [0, *(found.end() for found in re.finditer("\n", text))]
        for pattern, message in _REJECTED:
            if found := pattern.search(text):
                raise self.find_line(found.start()).build_error(message)

    def find_line(self, offset: int) -> SourceLine:
        return SourceLine(self.file, bisect_right(self._line_starts, offset))

    def keep_comments(self, spans: Iterable[tuple[int, int]]) -> None:
        """Record the file's comments, given as ordered (start, end) offsets in the text.

        Raises:
            ConfigError: a byte outside of them is not UTF-8.
        """
        spans = list(spans)
        pieces, last = [], 0
        for start, end in spans:
            pieces += [self.text[last:start], re.sub("[^\n]", " ", self.text[start:end])]
            last = end
        code = "".join(pieces) + self.text[last:]
        if (at := next((at for at in self._non_utf8_offsets if code[at] != " "), None)) is not None:
            raise self.find_line(at).build_error(
                f"a byte is not UTF-8 (in Windows-1252 it is {code[at]}); save it as UTF-8"
            )
        owners = _find_owners(self.text.split("\n"), code.split("\n"))
        self.comments = {}
        for start, end in spans:
            owner = owners[self.find_line(start).line]
            comment_lines = [_COMMENT_DELIMITERS.sub("", line).rstrip() for line in self.text[start:end].split("\n")]
            self.comments.setdefault(owner, []).extend(line for line in comment_lines if line)


def _find_owners(lines: list[str], code: list[str]) -> dict[int, int]:
    """Return, for each line number, the number of the code line that a comment on that line describes.

    That is usually the next code line. Comments that follow code and end at a blank line, or at the end of the file,
    belong to the previous code line.
    """
    owners: dict[int, int] = {}
    waiting: list[int] = []
    last, is_after_code = 0, False
    for number, (line, its_code) in enumerate(zip(lines, code, strict=True), 1):
        waiting.append(number)
        if its_code.strip():
            last = number
        if its_code.strip() or (is_after_code and not line.strip()):
            owners |= dict.fromkeys(waiting, last)
            waiting, is_after_code = [], last == number
    return owners | dict.fromkeys(waiting, last)


class SourceFiles:
    def __init__(self) -> None:
        self.files: dict[Path, SourceFile] = {}

    def read(self, file: Path, named_at: SourceLine | None = None) -> SourceFile:
        """Read and cache a file to import. `named_at` is the line of another file that refers to it.

        Raises:
            ConfigError: it cannot be read, or is no text.
        """
        file = to_absolute(file)
        if file not in self.files:
            place, name = named_at or SourceLine(file), f"{file}: " if named_at else ""
            try:
                if not stat.S_ISREG(file.stat().st_mode):
                    raise place.build_error(f"{name}not an ordinary file; name a file of settings")
                with file.open("rb") as stream:
                    raw = stream.read(MAX_IMPORTED_FILE_BYTES + 1)
            except OSError as error:
                raise place.build_error(f"{name}{error.strerror}; name a file that this user can read") from None
            if len(raw) > MAX_IMPORTED_FILE_BYTES:
                raise place.build_error(f"{name}larger than 2 MiB, which is too much for a configuration; split it")
            self.files[file] = SourceFile(file, raw)
        return self.files[file]

    @property
    def are_world_readable(self) -> bool:
        real = [file.resolve() for file in self.files]
        directories = {directory for file in real for directory in file.parents}
        return all(file.stat().st_mode & stat.S_IROTH for file in real) and all(
            directory.stat().st_mode & stat.S_IXOTH for directory in directories
        )


def to_absolute(path: Path) -> Path:
    """Make a path absolute without resolving symbolic links.

    A path through a link such as `current` thus stays valid when the link is switched to a new version of a program.
    """
    return Path(paths.make_absolute(path))
