"""The parts of a member's log and of its rotated files that have the wanted lines, and the lines in them."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import BinaryIO

from quaestor_actors.adapters.output.line_times import LineTimes, times_of
from quaestor_actors.adapters.output.rotation import numbered
from quaestor_actors.errors import OperationError
from quaestor_actors.util import paths

_BLOCK_BYTES = 65536
"""A command may read the logs of a thousand members at the same time."""
LONGEST_LINE = 16 << 20

LinesOfATime = tuple[float | None, list[bytes]]
"""When lines were written, in seconds since the epoch, or None if that is not known; and the lines."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WantedLines:
    """Which lines of a log are wanted, rotated files included."""

    count: int | None = None
    """So many of the last ones; None: all."""
    end: int | None = None
    """The offset in the log at which to stop; None: at its end."""
    at_most: int | None = None
    """A limit in bytes. If there is more, one byte more is read, and the first line may lack its beginning."""
    since: float | None = None
    """Leave out earlier lines. In seconds since the epoch."""
    until: float | None = None
    """Leave out later lines."""
    has_times: bool = False
    """Whether the lines' times are wanted, too."""
    is_watched: bool = True
    """Whether a supervisor looks after the log now."""
    longest_line: int = LONGEST_LINE
    """In bytes. A longer line is returned in parts."""
    at_once: int = _BLOCK_BYTES
    """How many bytes are read at a time, and held until their lines are taken."""

    @property
    def needs_times(self) -> bool:
        """Whether somebody must look for the times."""
        return self.has_times or self.since is not None or self.until is not None


@dataclass(frozen=True, slots=True)
class _Part:
    """A part of an open file."""

    file: BinaryIO
    begin: int
    end: int
    times: LineTimes | None


def lines_in_order(path: Path, wanted: WantedLines) -> Iterator[LinesOfATime]:
    """Yield the wanted lines of a log, the oldest first.

    Raises:
        OperationError: a file cannot be read.
    """
    with ExitStack() as files:
        yield from _lines_in(_pieces(path, _parts(path, wanted, files), wanted.at_once), wanted.longest_line)


def inode_of(path: Path) -> int | None:
    """Return the inode of a file; None: there is none."""
    try:
        return path.stat().st_ino
    except FileNotFoundError:
        return None


def _parts(path: Path, wanted: WantedLines, files: ExitStack) -> list[_Part]:
    """Return the parts that have the wanted lines, the oldest first."""
    found: list[_Part] = []
    missing, room = wanted.count, None if wanted.at_most is None else wanted.at_most + 1
    names = list(_with_rotated(path))
    for name in names:
        if missing == 0 or room == 0:
            break
        try:
            file = files.enter_context(paths.open_regular(name))
            status = os.fstat(file.fileno())
            times = times_of(path, name, status, names, is_watched=wanted.is_watched) if wanted.needs_times else None
            first, last = _period(file, status.st_size, times, wanted)
            last = last if wanted.end is None or name != path else min(wanted.end, last)
            # The very last byte ends the last line. Do not count it as the end of an earlier one.
            begin, missing = _beginning(file, first, last if found else last - 1, missing)
        except FileNotFoundError:
            break
        except OSError as error:
            raise unreadable(name, error) from error
        if room is not None:
            begin = max(begin, last - room)
            room -= max(0, last - begin)
        if begin < last:
            found.append(_Part(file, begin, last, times))
        if first > 0:
            # All other files are older.
            break
    return found[::-1]


def _period(file: BinaryIO, size: int, times: LineTimes | None, wanted: WantedLines) -> tuple[int, int]:
    """Return the offsets between which a file has the lines of the wanted period."""
    if times is None or (wanted.since is None and wanted.until is None):
        return 0, size
    begin, end = times.period(wanted.since, wanted.until)
    # A line belongs to the time of its end.
    return begin if begin >= size else _line_begin(file, begin), end if end >= size else _line_begin(file, end)


def _line_begin(file: BinaryIO, offset: int) -> int:
    """Return where the line begins that goes on at an offset."""
    end = offset
    while end > 0 and offset - end < LONGEST_LINE:
        begin = max(0, end - _BLOCK_BYTES)
        file.seek(begin)
        if (line_end := file.read(end - begin).rfind(b"\n")) >= 0:
            return begin + line_end + 1
        end = begin
    return end


def _beginning(file: BinaryIO, first: int, end: int, missing: int | None) -> tuple[int, int | None]:
    """Return where the last `missing` lines between two offsets begin, and how many lines there are too few."""
    if missing is None:
        return first, None
    while end > first:
        begin = max(first, end - _BLOCK_BYTES)
        file.seek(begin)
        block = file.read(end - begin)
        lines = block.count(b"\n")
        if lines >= missing:
            return begin + len(block.rsplit(b"\n", missing)[0]) + 1, 0
        missing, end = missing - lines, begin
    return first, missing


def _pieces(path: Path, parts: Iterable[_Part], at_once: int) -> Iterator[tuple[float | None, bytes]]:
    """Yield the content of the parts in pieces, each with the time of the lines that end in it."""
    rotated = inode_of(numbered(path, 1))
    for part in parts:
        for offset, data in _blocks(path, part, rotated, at_once):
            if part.times is None:
                yield None, data
            else:
                yield from part.times.pieces(offset, data)


def _blocks(path: Path, part: _Part, rotated: int | None, at_once: int) -> Iterator[tuple[int, bytes]]:
    """Yield the content of a part with its offsets, also if the log is rotated meanwhile.

    Args:
        path: of the log.
        part: of the log or of a rotated file.
        rotated: the inode that the newest rotated file had at the beginning.
        at_once: the greatest length of a piece, in bytes.
    """
    offset, file, is_live = part.begin, part.file, part.file.name == str(path)
    with ExitStack() as opened:
        try:
            file.seek(offset)
            while data := file.read(min(at_once, part.end - offset)):
                if is_live and inode_of(numbered(path, 1)) != rotated:
                    # The log was emptied, so this data may be newer.
                    is_live = False
                    if (moved := _moved(path, rotated)) is None:
                        return
                    file = opened.enter_context(moved.open("rb"))
                    file.seek(offset)
                    continue
                yield offset, data
                offset += len(data)
        except OSError as error:
            raise unreadable(Path(part.file.name), error) from error


def _moved(path: Path, rotated: int | None) -> Path | None:
    """Return the rotated file with what the log had when the newest rotated file was another one; None: it is gone."""
    for name in _with_rotated(path):
        if name != path and inode_of(_next(path, name)) == rotated:
            return name
    return None


def _next(path: Path, rotated: Path) -> Path:
    return numbered(path, int(rotated.name.rpartition(".")[2]) + 1)


def _lines_in(pieces: Iterable[tuple[float | None, bytes]], longest: int) -> Iterator[LinesOfATime]:
    at: float | None = None
    begun: list[bytes] = []
    length = 0
    for at, data in pieces:
        whole, line_end, rest = data.rpartition(b"\n")
        if line_end:
            yield at, b"".join([*begun, whole]).split(b"\n")
            begun, length = [], 0
        begun.append(rest)
        length += len(rest)
        if length > longest:
            yield at, [b"".join(begun)]
            begun, length = [], 0
    if length:
        yield at, [b"".join(begun)]


def _with_rotated(path: Path) -> Iterator[Path]:
    """Yield a file and its rotated files, the newest first."""
    yield path
    for number in count(1):
        if not (file := numbered(path, number)).exists():
            return
        yield file


def unreadable(file: Path, error: OSError) -> OperationError:
    """Return the error for a file that cannot be read."""
    return OperationError(f"cannot read {file}: {error.strerror}")
