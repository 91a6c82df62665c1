"""Finds and reads the requested lines in a member's log and in its rotated files."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import BinaryIO, NamedTuple

from quaestor_actors.adapters.output.line_times import LogLineTimes, load_line_times
from quaestor_actors.adapters.output.rotation import build_rotated_path, read_file_size
from quaestor_actors.errors import OperationError
from quaestor_actors.util import paths
from quaestor_actors.util.data_classes import dataclass

_BLOCK_BYTES = 65536
"""A command may read the logs of a thousand members at once."""
MAX_LINE_BYTES = 16 << 20

TimedLines = tuple[float | None, list[bytes]]
"""Lines with the time at which they were written, in seconds since the epoch, or None if that is not known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogLineQuery:
    """Selects lines of a log and of its rotated files. None means no limit."""

    count: int | None = None
    """Counted from the end."""
    end: int | None = None
    """The offset in the log at which to stop."""
    max_bytes: int | None = None
    """Counted from the end. Of a longer log, one byte more is returned, and the first line may lack its beginning."""
    since: float | None = None
    """In seconds since the epoch, as `until` is."""
    until: float | None = None
    includes_times: bool = False
    is_watched: bool = True
    """Whether a supervisor still records the times at which this log is written."""
    max_line_bytes: int = MAX_LINE_BYTES
    """A longer line is returned in parts."""
    read_block_bytes: int = _BLOCK_BYTES
    """These stay in memory until their lines are consumed."""

    @property
    def needs_times(self) -> bool:
        return self.includes_times or self.since is not None or self.until is not None


@dataclass(frozen=True, slots=True)
class _FileRange:
    file: BinaryIO
    start: int
    end: int
    times: LogLineTimes | None


class LineBlock(NamedTuple):
    """Consecutive lines that were written at the same time, the oldest first."""

    written_at: float | None
    lines: list[bytes]
    may_be_cut_at_start: bool = False
    is_cut_at_end: bool = False


class RotatedAwayError(Exception):
    """A rotation has emptied the log while it was being read."""


def read_lines_in_order(path: Path, wanted: LogLineQuery) -> Iterator[TimedLines]:
    """Yield the wanted lines of a log, the oldest first. Raises `OperationError` if a file cannot be read."""
    with ExitStack() as files:
        chunks = _read_pieces(_open_ranges(path, wanted, files), wanted.read_block_bytes)
        yield from _split(chunks, wanted.max_line_bytes)


def read_lines_newest_first(path: Path, wanted: LogLineQuery) -> Iterator[LineBlock]:
    """Yield the wanted lines of a log in blocks, the newest block first.

    Raises:
        OperationError: a file cannot be read.
        RotatedAwayError: the older lines are gone.
    """
    with ExitStack() as files:
        chunks = _read_backwards(_open_ranges(path, wanted, files), wanted.read_block_bytes)
        yield from _split_backwards(chunks, wanted.max_line_bytes)


def read_total_size(path: Path) -> int:
    """Return the bytes of a log with its rotated files."""
    return sum(map(read_file_size, _list_files(path)))


def read_inode(path: Path) -> int | None:
    try:
        return path.stat().st_ino
    except FileNotFoundError:
        return None


def _open_ranges(path: Path, wanted: LogLineQuery, files: ExitStack) -> list[_FileRange]:
    """Find the ranges. Their files stay open, so a later rotation does not matter."""
    rotated = read_inode(build_rotated_path(path, 1))
    parts = _find_ranges(path, wanted, files)
    if read_inode(build_rotated_path(path, 1)) == rotated:
        return parts
    # The files were renamed meanwhile. The next rotation is a second away at least.
    files.close()
    return _find_ranges(path, wanted, files)


def _find_ranges(path: Path, wanted: LogLineQuery, files: ExitStack) -> list[_FileRange]:
    """Return the byte ranges of the log files that hold the requested lines, the oldest first."""
    found: list[_FileRange] = []
    missing, remaining_bytes = wanted.count, None if wanted.max_bytes is None else wanted.max_bytes + 1
    names = list(_list_files(path))
    for name in names:
        if missing == 0 or remaining_bytes == 0:
            break
        try:
            file = files.enter_context(paths.open_regular_file(name))
            status = os.fstat(file.fileno())
            times = (
                load_line_times(path, name, status, names, is_watched=wanted.is_watched) if wanted.needs_times else None
            )
            first, last = _find_period(file, status.st_size, times, wanted)
            last = last if wanted.end is None or name != path else min(wanted.end, last)
            # The very last byte ends the last line. Do not count it as the end of an earlier one.
            begin, missing = _find_tail_start(file, first, last if found else last - 1, missing)
        except FileNotFoundError:
            # The log itself is missing for a moment of each rotation.
            continue
        except OSError as error:
            raise build_read_error(name, error) from error
        if remaining_bytes is not None:
            begin = max(begin, last - remaining_bytes)
            remaining_bytes -= max(0, last - begin)
        if begin < last:
            found.append(_FileRange(file, begin, last, times))
        if first > 0:
            # All other files are older.
            break
    return found[::-1]


def _find_period(file: BinaryIO, size: int, times: LogLineTimes | None, wanted: LogLineQuery) -> tuple[int, int]:
    if times is None or (wanted.since is None and wanted.until is None):
        return 0, size
    begin, end = times.find_range(wanted.since, wanted.until)
    # A line belongs to the time of its end.
    return (
        begin if begin >= size else _find_line_start(file, begin),
        end if end >= size else _find_line_start(file, end),
    )


def _find_line_start(file: BinaryIO, offset: int) -> int:
    end = offset
    while end > 0 and offset - end < MAX_LINE_BYTES:
        begin = max(0, end - _BLOCK_BYTES)
        file.seek(begin)
        if (line_end := file.read(end - begin).rfind(b"\n")) >= 0:
            return begin + line_end + 1
        end = begin
    return end


def _find_tail_start(file: BinaryIO, first: int, end: int, missing: int | None) -> tuple[int, int | None]:
    """Return the offset at which the last `missing` lines of a range begin, and how many older files must add."""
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


def _read_pieces(parts: Iterable[_FileRange], block_bytes: int) -> Iterator[tuple[float | None, bytes]]:
    """Yield the bytes of the ranges in pieces, each with the time of the lines that end in it."""
    for part in parts:
        for offset, data in _read_blocks(part, block_bytes):
            if part.times is None:
                yield None, data
            else:
                yield from part.times.split_by_time(offset, data)


def _read_backwards(parts: list[_FileRange], block_bytes: int) -> Iterator[tuple[float | None, bytes]]:
    for part in reversed(parts):
        for end in range(part.end, part.start, -block_bytes):
            begin = max(part.start, end - block_bytes)
            blocks = _read_blocks(replace(part, start=begin, end=end), block_bytes)
            data = b"".join([block for _, block in blocks])
            if len(data) < end - begin:
                raise RotatedAwayError
            yield from [(None, data)] if part.times is None else reversed(list(part.times.split_by_time(begin, data)))


def _read_blocks(part: _FileRange, block_bytes: int) -> Iterator[tuple[int, bytes]]:
    try:
        offset = part.file.seek(part.start)
        while offset < part.end and (data := part.file.read(min(block_bytes, part.end - offset))):
            yield offset, data
            offset += len(data)
    except OSError as error:
        raise build_read_error(Path(part.file.name), error) from error


def _split(pieces: Iterable[tuple[float | None, bytes]], longest: int) -> Iterator[TimedLines]:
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


def _split_backwards(pieces: Iterable[tuple[float | None, bytes]], longest: int) -> Iterator[LineBlock]:
    """Split pieces of a log that come newest first. A line has the time of the piece that holds its end."""
    line: bytes | None = None
    line_at, is_cut = None, False
    for at, piece in pieces:
        if not piece:
            continue
        older, line_end, start = (piece if line is not None else piece.removesuffix(b"\n")).rpartition(b"\n")
        if line is None:
            line, line_at, is_cut = b"", at, not piece.endswith(b"\n")
        line = start + line
        while len(line) > longest:
            yield LineBlock(line_at, [line[-longest:]], may_be_cut_at_start=True, is_cut_at_end=is_cut)
            line, is_cut = line[:-longest], True
        if line_end:
            lines = older.split(b"\n")
            if line_at == at:
                yield LineBlock(at, [*lines[1:], line], is_cut_at_end=is_cut)
            else:
                yield LineBlock(line_at, [line], is_cut_at_end=is_cut)
                if len(lines) > 1:
                    yield LineBlock(at, lines[1:])
            line, line_at, is_cut = lines[0], at, False
    if line is not None:
        yield LineBlock(line_at, [line], may_be_cut_at_start=True, is_cut_at_end=is_cut)


def _list_files(path: Path) -> Iterator[Path]:
    """Yield a file and its rotated files, the newest first."""
    yield path
    for number in count(1):
        if not (file := build_rotated_path(path, number)).exists():
            return
        yield file


def build_read_error(file: Path, error: OSError) -> OperationError:
    return OperationError(f"cannot read {file}: {error.strerror}")
