"""Reads members' log files and their rotated files, either the last lines or new ones as they come."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Container
from dataclasses import replace
from itertools import islice
from pathlib import Path

from quaestor_actors.adapters.output.log_parts import LogLineQuery, build_read_error, read_inode, read_lines_in_order
from quaestor_actors.adapters.output.rotation import build_rotated_path
from quaestor_actors.core.member.log_search import TERMINAL_SEQUENCE
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.data_classes import dataclass

TimedLine = tuple[float | None, bytes]
"""A line with the time at which it was written, in seconds since the epoch, or None if that is not known."""

_BLOCK_BYTES = 65536
MAX_READ_BYTES = 4 << 20
"""Of one file in one call. The next calls read the rest."""
_MAX_REST_BYTES = 1 << 20
"""Of an unfinished line. It is part of the reader's position, which may be sent to another host and back."""
_MAX_ROTATION_S = 5.0
"""The seconds after which the writer of a log has certainly left the file that was rotated."""
_EXCERPT_TAIL_BYTES = 8192
_ERROR_TAIL_BYTES = 32768
"""An error may be above a long stack trace."""
_MAX_LINE_CHARS = 4000
_MAX_EXCERPT_CHARS = 500
"""The status of thousands of failing members must fit one message."""
_MAX_FOREIGN_LINES = 10
"""If two processes share a log, the other one may have written this many lines after the error."""
_SEPARATOR = " | "
_ELLIPSIS = "…"
_NUMBERS = re.compile(r"\d+")
_UNREADABLE_RUN = re.compile("\ufffd{2,}")


def build_log_path(directory: Path, member_id: str) -> Path:
    return directory / f"{member_id.replace('/', '-')}.log"


def find_log_paths(directory: Path) -> dict[str, Path]:
    """Return the log files in a directory by member id, including those of previous members."""
    found: dict[str, Path] = {}
    for path in directory.glob("*-*.log"):
        agent, _, position = path.stem.rpartition("-")
        if agent and position.isdecimal():
            found[str(MemberName(agent, position))] = path
    return dict(
        sorted(found.items(), key=lambda item: (MemberName.parse(item[0]).agent, MemberName.parse(item[0]).number))
    )


def read_log_excerpt(
    path: Path,
    *,
    since: int,
    until: int | None = None,
    count: int = 3,
    max_chars: int = _MAX_EXCERPT_CHARS,
    separator: str = _SEPARATOR,
    foreign: Container[str] = (),
    mask: Callable[[str], str] = str,
) -> str:
    """Return the last lines of a file as one printable line, or "" if there are none or it cannot be read.

    Lines are joined without empty lines, control characters and colours. If the last line alone is too long,
    its middle is left out: programs name the error at the beginning, and the remedy at the end. Invalid UTF-8 becomes
    replacement characters.

    Args:
        since: the file's size when the writer started. If it is shorter now, it was rotated, and all of it counts.
        until: its size when the writer ended; None: all of it counts.
        foreign: the result of `read_line_shapes` for another writer of the file. Such lines at the end are left out.
        mask: returns a line without secrets. It gets the line before that is cut to `max_chars`.
    """
    pieces = _drop_foreign_end(_try_tail(path, since, until, _EXCERPT_TAIL_BYTES), foreign)
    # Hundreds of members may end together, so this handles only the lines that will be shown.
    cleaned = (_make_printable(mask(_cut(piece, _MAX_LINE_CHARS))) for piece in reversed(pieces) if piece)
    masked_lines = (mask(line) for line in cleaned if line.strip(_ELLIPSIS))
    return _join_lines(list(islice(masked_lines, count)), max_chars, separator)


def read_last_error(
    path: Path,
    *,
    since: int,
    until: int | None = None,
    is_shared: bool = False,
    foreign: Container[str] = (),
    mask: Callable[[str], str] = str,
) -> str:
    """Return the log line with the error that ended a process, or an empty string if there is none.

    If the file `is_shared`, lines of another process may follow the error. The rest is as for `read_log_excerpt`.
    """
    from quaestor_actors.core.member.last_error import find_error_line  # noqa: PLC0415 - its patterns are slow to compile

    lines = [
        TERMINAL_SEQUENCE.sub("", _cut(line, _MAX_LINE_CHARS))
        for line in _drop_foreign_end(_try_tail(path, since, until, _ERROR_TAIL_BYTES), foreign)
    ]
    error = find_error_line(lines)
    for count in range(1, min(len(lines), _MAX_FOREIGN_LINES + 1) if is_shared and not error else 0):
        if error := find_error_line(lines[:-count]):
            break
    return _join_lines([mask(_make_printable(mask(error)))], _MAX_EXCERPT_CHARS)


def read_line_shapes(path: Path, *, since: int, until: int) -> frozenset[str]:
    """Return the last lines between two offsets without their numbers, to recognise further ones of their writer."""
    lines = _try_tail(path, since, until, _ERROR_TAIL_BYTES) if since < until else []
    return frozenset(_NUMBERS.sub("", line) for line in lines)


def _drop_foreign_end(lines: list[str], foreign: Container[str]) -> list[str]:
    while foreign and lines and (not lines[-1] or _NUMBERS.sub("", lines[-1]) in foreign):
        lines.pop()
    return lines


def _try_tail(path: Path, since: int, until: int | None, max_bytes: int) -> list[str]:
    try:
        return bounded.read_with_timeout(path, _read_tail, path, since, until, max_bytes)
    except OSError:
        return []


def _read_tail(path: Path, since: int, until: int | None, max_bytes: int) -> list[str]:
    with paths.open_regular_file(path) as file:
        size = os.fstat(file.fileno()).st_size
        end = size if until is None else min(size, until)
        begin = since if since <= end else 0
        start = max(begin, end - max_bytes)
        file.seek(start)
        text = file.read(end - start).decode(errors="replace")
    pieces = text.replace("\r", "\n").split("\n")
    # The beginning of the first line was not read.
    if start == begin:
        return pieces
    return pieces[1:] if len(pieces) > 1 else [_ELLIPSIS + pieces[0]]


def _cut(line: str, max_chars: int) -> str:
    """Cut a long line. The ellipsis tells the masking that the line may end in the middle of a secret."""
    return line if len(line) <= max_chars else line[: max_chars - len(_ELLIPSIS)] + _ELLIPSIS


def _make_printable(text: str) -> str:
    plain = TERMINAL_SEQUENCE.sub("", text)
    if not plain.isprintable():
        plain = "".join(char if char.isprintable() else " " for char in plain)
    return " ".join(_UNREADABLE_RUN.sub("\ufffd", plain).split())


def _join_lines(newest_first: list[str], max_chars: int, separator: str = _SEPARATOR) -> str:
    """Join as many of the newest lines as fit. The very last line is shortened if it does not."""
    if not newest_first:
        return ""
    joined = newest_first[0]
    if len(joined) > max_chars:
        end = (max_chars - len(_ELLIPSIS)) // 2
        joined = _cut(joined, max_chars - end) + joined[len(joined) - end :]
    for line in newest_first[1:]:
        longer = line + separator + joined
        if len(longer) > max_chars:
            break
        joined = longer
    return joined


def read_last_lines(path: Path, wanted: int | None) -> list[bytes]:
    """Return the last lines (None: all) of a log and its rotated files, which must fit into memory."""
    return [line for _, lines in read_lines_in_order(path, LogLineQuery(count=wanted)) for line in lines]


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputPosition(WireMessage):
    """A reader's position in a log. Another process can continue from there, also on another host."""

    offset: int
    rotated: int | None
    """The inode of the log's newest rotated file. When it changes, the log has been rotated."""
    rest: bytes = b""
    """The beginning of an unfinished line."""
    is_rotating: bool = False


class LogTailReader:
    """Reads new lines of a member's log file like `tail -f`, across rotations and restarts of the member.

    After a rotation, it gets its unread lines from `NAME.1`, or from an older file after several rotations.
    It misses only lines whose file was deleted before they were read.
    """

    def __init__(
        self,
        path: Path,
        position: OutputPosition | None = None,
        *,
        max_read_bytes: int = MAX_READ_BYTES,
        max_line_bytes: int | None = None,
    ) -> None:
        """Start at `position`, or else after the last whole line. A line above `max_line_bytes` may come in parts."""
        self._path = path
        self._rotated_path = build_rotated_path(path, 1)
        self._max_read_bytes = max_read_bytes
        self._max_rest_bytes = min(max_line_bytes or max_read_bytes, _MAX_REST_BYTES)
        if position is None:
            position = OutputPosition(offset=_find_end_of_last_line(path), rotated=read_inode(self._rotated_path))
        self.start_offset = position.offset
        self.position = position
        self.has_unread_output = False
        """Whether the last call of `read_new_lines` left some output unread."""
        self.has_missed_lines = False
        """Whether lines were lost before those that `read_new_lines` last returned."""
        self.last_write_at = 0.0
        """The time of the log's last write as of the last read, in seconds since the epoch."""

    def read_new_lines(self) -> list[bytes]:
        """Return the new lines. An unfinished line stays for the next call."""
        at = self.position
        self.has_missed_lines = False
        data, offset = at.rest, at.offset
        # During a rotation, the newest rotated file has no name for a moment.
        rotated = read_inode(self._rotated_path) or at.rotated
        if rotated != at.rotated:
            number, is_gone = self._find_number(at)
            if is_gone:
                # Continue with the oldest content that is certainly new.
                self.position = OutputPosition(
                    offset=0, rotated=read_inode(build_rotated_path(self._path, max(2, number)))
                )
                self.has_missed_lines = self.has_unread_output = True
                return []
            if number > 1:
                return self._read_older(number, at)
            is_over = self._is_rotation_over()
            missed = _read_at(self._rotated_path, offset, max_bytes=self._max_read_bytes)
            data += missed
            if len(missed) == self._max_read_bytes or not is_over:
                self.has_unread_output = len(missed) == self._max_read_bytes
                self.last_write_at = _read_mtime(self._rotated_path)
                lines, rest = self._split(data)
                self.position = replace(at, offset=offset + len(missed), rest=rest, is_rotating=True)
                return lines
            offset = 0
        elif _read_size(self._path) < offset:
            # The file was truncated without a copy of its content.
            offset = 0
        new = _read_at(self._path, offset, max_bytes=self._max_read_bytes)
        if read_inode(self._rotated_path) not in {None, rotated}:
            # The log was rotated in this moment.
            self.has_unread_output = True
            return []
        self.last_write_at = _read_mtime(self._path)
        self.has_unread_output = len(new) == self._max_read_bytes
        lines, rest = self._split(data + new)
        self.position = OutputPosition(offset=offset + len(new), rotated=rotated, rest=rest)
        return lines

    def _is_rotation_over(self) -> bool:
        """Return whether the log has new content. logrotate may have renamed it under its writer, or only copied it."""
        try:
            copy = self._rotated_path.stat()
        except FileNotFoundError:
            return False
        if time.time() - copy.st_ctime > _MAX_ROTATION_S:
            return True
        if (size := _read_size(self._path)) < copy.st_size:
            return size > 0
        # A busy member has soon written as much again. Before, the file begins with the content of the copy.
        begin = max(0, copy.st_size - _EXCERPT_TAIL_BYTES)
        ends = {_read_at(path, begin, max_bytes=copy.st_size - begin) for path in (self._path, self._rotated_path)}
        return len(ends) > 1

    def _find_number(self, at: OutputPosition) -> tuple[int, bool]:
        """Return the N of the file `NAME.N` that now holds a position, and whether the content there is gone."""
        number = 1
        while (older := read_inode(build_rotated_path(self._path, number + 1))) not in {None, at.rotated}:
            number += 1
        # A reader may have got some lines that the copy lacks.
        is_shorter = _read_size(build_rotated_path(self._path, number)) + _MAX_REST_BYTES < at.offset
        return number, is_shorter or (number > 1 and older != at.rotated)

    def _read_older(self, number: int, at: OutputPosition) -> list[bytes]:
        """Read on in `NAME.2` or an older file, after several rotations since the last read."""
        path = build_rotated_path(self._path, number)
        new, inode = _read_at(path, at.offset, max_bytes=self._max_read_bytes), read_inode(path)
        self.has_unread_output = True
        if self._find_number(at) != (number, False):
            # The files were renamed meanwhile.
            return []
        self.last_write_at = _read_mtime(path)
        lines, rest = self._split(at.rest + new)
        if len(new) == self._max_read_bytes:
            self.position = replace(at, offset=at.offset + len(new), rest=rest)
        else:
            self.position = OutputPosition(offset=0, rotated=inode, rest=rest)
        return lines

    def _split(self, data: bytes) -> tuple[list[bytes], bytes]:
        """Split bytes into whole lines and the beginning of an unfinished line."""
        whole, end, rest = data.rpartition(b"\n")
        if len(rest) > self._max_rest_bytes:
            whole, end, rest = whole + end + rest, b"\n", b""
        return whole.split(b"\n") if end else [], rest


def _read_mtime(path: Path) -> float:
    now = time.time()
    try:
        return min(path.stat().st_mtime, now)
    except FileNotFoundError:
        return now


def _read_size(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0


def _find_end_of_last_line(path: Path) -> int:
    size = _read_size(path)
    begin = max(0, size - _BLOCK_BYTES)
    data = _read_at(path, begin)
    # Do not wait for the end of a line that is longer than a block.
    return begin + (data.rfind(b"\n") + 1 if b"\n" in data or not begin else len(data))


def _read_at(path: Path, offset: int, *, max_bytes: int = MAX_READ_BYTES) -> bytes:
    try:
        with paths.open_regular_file(path) as file:
            file.seek(offset)
            return file.read(max_bytes)
    except FileNotFoundError:
        return b""
    except OSError as error:
        raise build_read_error(path, error) from error
