"""Reads the output of members: their log files with the rotated ones, from the end, or as it comes."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import islice
from pathlib import Path

from quaestor_actors.adapters.output.log_parts import WantedLines, inode_of, lines_in_order, unreadable
from quaestor_actors.adapters.output.rotation import numbered
from quaestor_actors.core.crossing import Crossing
from quaestor_actors.core.member.last_error import error_in
from quaestor_actors.util import bounded, paths

TimedLine = tuple[float | None, bytes]
"""When a line was written, in seconds since the epoch, or None if that is not known; and the line."""

_BLOCK_BYTES = 65536
AT_ONCE = 4 << 20
"""One call reads at most so much of a file; the next calls read the rest."""
_LONGEST_REST = 1 << 20
"""An unfinished line is held back up to this length; it may travel to another host and back."""
_LONGEST_ROTATION_S = 5.0
"""After this time, a rotation has certainly emptied the file."""
_TAIL_BYTES = 8192
"""`last_words` reads so much of the end of a file."""
_STACK_BYTES = 32768
"""`last_error` reads so much of it: an error may stand above a long stack."""
_LONGEST_LINE = 4000
"""So many characters of a line are read."""
_SHOWN_CHARS = 500
"""The status of thousands of members that fail must fit into one message."""
_LINES_OF_OTHERS = 10
"""So many lines of another process may follow an error in a shared file."""
_SEPARATOR = " | "
_CUT = "…"
_TERMINAL_SEQUENCE = re.compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)?|[ -/]*[0-~])")
"""Colours, titles and other sequences of ECMA-48."""
_UNREADABLE = re.compile("\ufffd{2,}")


@lru_cache(maxsize=4096)
def log_path(directory: Path, member_id: str) -> Path:
    """Return the path of a member's log file."""
    return directory / f"{member_id.replace('/', '-')}.log"


def log_paths(directory: Path) -> dict[str, Path]:
    """Return the paths of all log files in a folder by their members, also by former members."""
    found: dict[str, Path] = {}
    for path in directory.glob("*-*.log"):
        agent, _, position = path.stem.rpartition("-")
        if agent and position.isdecimal():
            found[f"{agent}/{position}"] = path
    return dict(sorted(found.items(), key=lambda item: (item[0].rpartition("/")[0], int(item[0].rpartition("/")[2]))))


def last_words(
    path: Path,
    *,
    since: int,
    until: int | None = None,
    count: int = 3,
    max_chars: int = _SHOWN_CHARS,
    separator: str = _SEPARATOR,
    mask: Callable[[str], str] = str,
) -> str:
    """Return the last lines that were written to a file since it had a certain size, as one printable line.

    Lines are joined without empty lines, control characters and colours. If the last line alone is too long,
    its middle is left out: programs name the error at the beginning, and the remedy at the end. Invalid UTF-8 becomes
    replacement characters.

    Args:
        path: the file.
        since: its size when the writer started. If the file is shorter now, it was rotated, and all of it counts.
        until: its size when the writer ended; None: all of it counts.
        count: the maximum number of lines.
        max_chars: the maximum length of the result.
        separator: between the lines.
        mask: returns a line without secrets. It gets the line before that is cut to `max_chars`.

    Returns:
        The lines, oldest first; empty if there are none or the file cannot be read.
    """
    pieces = _end_of(path, since, until, _TAIL_BYTES)
    # Hundreds of members may end together, so this handles only the lines that will be shown.
    cleaned = (_printable(mask(_cut(piece, _LONGEST_LINE))) for piece in reversed(pieces) if piece)
    shown = (mask(line) for line in cleaned if line.strip(_CUT))
    return _joined(list(islice(shown, count)), max_chars, separator)


def last_error(
    path: Path,
    *,
    since: int,
    until: int | None = None,
    max_chars: int = _SHOWN_CHARS,
    is_shared: bool = False,
    mask: Callable[[str], str] = str,
) -> str:
    """Return the line that names the error with which the writer of a file has ended; empty if no line does.

    Args:
        path: the file.
        since: its size when the writer started, as for `last_words`.
        until: its size when the writer ended, likewise.
        max_chars: the maximum length of the result.
        is_shared: whether another process writes to the same file. Its lines may follow the error.
        mask: as for `last_words`.
    """
    lines = [
        _TERMINAL_SEQUENCE.sub("", _cut(line, _LONGEST_LINE)) for line in _end_of(path, since, until, _STACK_BYTES)
    ]
    error = error_in(lines)
    for foreign in range(1, min(len(lines), _LINES_OF_OTHERS + 1) if is_shared and not error else 0):
        if error := error_in(lines[:-foreign]):
            break
    return _joined([mask(_printable(mask(error)))], max_chars)


def _end_of(path: Path, since: int, until: int | None, at_most: int) -> list[str]:
    """Return the last lines that were written to a file between two sizes; none if it cannot be read."""
    try:
        return bounded.read(path, _read_end, path, since, until, at_most)
    except OSError:
        return []


def _read_end(path: Path, since: int, until: int | None, at_most: int) -> list[str]:
    with paths.open_regular(path) as file:
        size = os.fstat(file.fileno()).st_size
        end = size if until is None else min(size, until)
        begin = since if since <= end else 0
        start = max(begin, end - at_most)
        file.seek(start)
        text = file.read(end - start).decode(errors="replace")
    pieces = text.replace("\r", "\n").split("\n")
    # The beginning of the first line was not read.
    if start == begin:
        return pieces
    return pieces[1:] if len(pieces) > 1 else [_CUT + pieces[0]]


def _cut(line: str, max_chars: int) -> str:
    """Return the beginning of a long line with an ellipsis, by which a mask knows that a secret may go on."""
    return line if len(line) <= max_chars else line[: max_chars - len(_CUT)] + _CUT


def _printable(text: str) -> str:
    plain = _TERMINAL_SEQUENCE.sub("", text)
    if not plain.isprintable():
        plain = "".join(char if char.isprintable() else " " for char in plain)
    return " ".join(_UNREADABLE.sub("\ufffd", plain).split())


def _joined(newest_first: list[str], max_chars: int, separator: str = _SEPARATOR) -> str:
    """Join as many of the last lines as fit. The very last is shortened if it does not fit."""
    if not newest_first:
        return ""
    joined = newest_first[0]
    if len(joined) > max_chars:
        end = (max_chars - len(_CUT)) // 2
        joined = _cut(joined, max_chars - end) + joined[len(joined) - end :]
    for line in newest_first[1:]:
        longer = line + separator + joined
        if len(longer) > max_chars:
            break
        joined = longer
    return joined


def last_lines(path: Path, wanted: int | None, *, end: int | None = None, at_most: int | None = None) -> list[bytes]:
    """Return all lines of `last_output` as one list, which must fit into memory."""
    return [line for lines in last_output(path, wanted, end=end, at_most=at_most) for line in lines]


def last_output(
    path: Path, wanted: int | None, *, end: int | None = None, at_most: int | None = None
) -> Iterator[list[bytes]]:
    """Yield the last lines of a file and its rotated files, the oldest first, in batches.

    Args:
        path: the file.
        wanted: how many lines; None: all.
        end: the offset in the file at which to stop; None: at its end.
        at_most: a limit in bytes. If there is more, one byte more than that is read, and the first line may lack its
            beginning.

    Raises:
        OperationError: a file cannot be read.
    """
    return (lines for _, lines in lines_in_order(path, WantedLines(count=wanted, end=end, at_most=at_most)))


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputPosition(Crossing):
    """A reader's position. Another process can go on from there, also on another host."""

    offset: int
    rotated: int | None
    """The inode of the newest rotated file."""
    rest: bytes = b""
    """The beginning of an unfinished line."""
    is_rotating: bool = False
    rotated_end: int = 0
    """How much of the newest rotated file was read."""


class OutputFollower:
    """Reads new lines of a member's log file, across rotations and restarts of the member.

    A rotation copies the content to `NAME.1` and truncates the file. The follower then reads the rest in `NAME.1`, or
    in an older file if there were several rotations. It misses only lines that were deleted before it came there.
    """

    def __init__(self, path: Path, position: OutputPosition | None = None, *, at_once: int = AT_ONCE) -> None:
        """Begin after the last whole line that the file has now, or continue from a position.

        Args:
            path: the file.
            position: of another follower.
            at_once: how many bytes one call reads at most of a file; the next calls read the rest.
        """
        self._path = path
        self._rotated_path = numbered(path, 1)
        self._at_once = at_once
        if position is None:
            rotated = self._rotated_path
            position = OutputPosition(offset=_end_of_lines(path), rotated=inode_of(rotated), rotated_end=_size(rotated))
        self.begin = position.offset
        self.position = position
        """The position from which another follower can continue."""
        self.is_behind = False
        """Whether the last call left something to read."""
        self.has_missed = False
        """Whether lines are missing before those that the last call has returned."""
        self.written_at = 0.0
        """The time of the last write that the last call has found, in seconds since the epoch."""

    def added(self) -> list[bytes]:
        """Return the new lines. An unfinished line stays for the next call."""
        at = self.position
        self.has_missed = False
        data, offset, rotated_end = at.rest, at.offset, at.rotated_end
        # While a rotation goes on, the newest rotated file has no name for a moment.
        rotated = inode_of(self._rotated_path) or at.rotated
        # A user has renamed the file, and `OutputFile` has restored its name: the content is in a copy now.
        is_back = at.rotated is not None and rotated != at.rotated == inode_of(self._path)
        if is_back and not at.is_rotating:
            # This call may have come before the copy was complete.
            self.position = replace(at, is_rotating=True)
            return []
        if rotated != at.rotated:
            number, is_gone = (1, False) if is_back else self._number_of(at)
            if is_gone:
                # Go on with the oldest content that is certainly new.
                self.position = OutputPosition(offset=0, rotated=inode_of(numbered(self._path, max(2, number))))
                self.has_missed = self.is_behind = True
                return []
            if number > 1:
                return self._lines_of_older(number, at)
            is_over = is_back or self._was_emptied()
            begin = rotated_end if is_back else offset
            missed = _read(self._rotated_path, begin, at_most=self._at_once)
            data += missed
            if len(missed) == self._at_once or not is_over:
                self.is_behind = len(missed) == self._at_once
                return self._part_of_rotated(data, begin + len(missed), is_back=is_back)
            offset, rotated_end = 0, begin + len(missed)
        elif _size(self._path) < offset:
            # The file was truncated without a copy of its content.
            offset = 0
        new = _read(self._path, offset, at_most=self._at_once)
        self.written_at = _written_at(self._path)
        self.is_behind = len(new) == self._at_once
        lines, rest = self._whole_lines(data + new)
        self.position = OutputPosition(offset=offset + len(new), rotated=rotated, rest=rest, rotated_end=rotated_end)
        return lines

    def _was_emptied(self) -> bool:
        """Return whether a rotation has emptied the file, which it does last."""
        try:
            copy = self._rotated_path.stat()
        except FileNotFoundError:
            return False
        if _size(self._path) < copy.st_size:
            return True
        # A busy member has soon written as much again. Before, the file begins with the content of the copy.
        begin = max(0, copy.st_size - _TAIL_BYTES)
        ends = {_read(path, begin, at_most=copy.st_size - begin) for path in (self._path, self._rotated_path)}
        return len(ends) > 1 or time.time() - copy.st_ctime > _LONGEST_ROTATION_S

    def _number_of(self, at: OutputPosition) -> tuple[int, bool]:
        """Return the number of the rotated file with the content in which a position is, and whether that is gone."""
        number = 1
        while (older := inode_of(numbered(self._path, number + 1))) not in {None, at.rotated}:
            number += 1
        # A reader may have got some lines that the copy lacks.
        is_shorter = _size(numbered(self._path, number)) + _LONGEST_REST < at.offset
        return number, is_shorter or (number > 1 and older != at.rotated)

    def _lines_of_older(self, number: int, at: OutputPosition) -> list[bytes]:
        """Return lines of a file that was rotated more than once. The next call reads on there, or in the next file."""
        path = numbered(self._path, number)
        new, inode = _read(path, at.offset, at_most=self._at_once), inode_of(path)
        self.is_behind = True
        if self._number_of(at) != (number, False):
            # The files were renamed meanwhile.
            return []
        self.written_at = _written_at(path)
        lines, rest = self._whole_lines(at.rest + new)
        if len(new) == self._at_once:
            self.position = replace(at, offset=at.offset + len(new), rest=rest)
        else:
            self.position = OutputPosition(offset=0, rotated=inode, rest=rest)
        return lines

    def _part_of_rotated(self, data: bytes, end: int, *, is_back: bool) -> list[bytes]:
        """Return the lines of a part of the newest rotated file; the next call reads on there."""
        self.written_at = _written_at(self._rotated_path)
        lines, rest = self._whole_lines(data)
        at = replace(self.position, rest=rest, is_rotating=True)
        self.position = replace(at, rotated_end=end) if is_back else replace(at, offset=end)
        return lines

    def _whole_lines(self, data: bytes) -> tuple[list[bytes], bytes]:
        """Return the whole lines, and the beginning of an unfinished one."""
        whole, end, rest = data.rpartition(b"\n")
        if len(rest) > min(self._at_once, _LONGEST_REST):
            whole, end, rest = whole + end + rest, b"\n", b""
        return whole.split(b"\n") if end else [], rest


def _written_at(path: Path) -> float:
    now = time.time()
    try:
        return min(path.stat().st_mtime, now)
    except FileNotFoundError:
        return now


def _size(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0


def _end_of_lines(path: Path) -> int:
    size = _size(path)
    begin = max(0, size - _BLOCK_BYTES)
    data = _read(path, begin)
    # Do not wait for the end of a line that is longer than a block.
    return begin + (data.rfind(b"\n") + 1 if b"\n" in data or not begin else len(data))


def _read(path: Path, offset: int, *, at_most: int = AT_ONCE) -> bytes:
    try:
        with paths.open_regular(path) as file:
            file.seek(offset)
            return file.read(at_most)
    except FileNotFoundError:
        return b""
    except OSError as error:
        raise unreadable(path, error) from error
