"""Notes the times at which a member wrote its output.

A member writes straight into its log, so nothing sees its lines pass. But its supervisor looks at the size of the log
every second, or every fourth one while the member is quiet. After a write it notes the new size, and the time of the
last write, in a hidden file beside the log. `adapters.output.line_times` finds the time of a line there.

Times count from the machine's boot, so nothing is wrong after the clock was set. The notes name the log by its inode,
so they belong to the same content after anyone has renamed it.
"""

from __future__ import annotations

import errno
import os
import struct
import time
from array import array
from contextlib import suppress
from dataclasses import dataclass, replace
from math import inf
from pathlib import Path

from quaestor_actors.adapters.machine.boot_clock import boot_clock, boot_id
from quaestor_actors.adapters.output.rotation import PRIVATE, WRITE, numbered
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError

LONGEST_PAUSE_S = 10.0
"""A supervisor looks at each log more often. If none has looked for so long, only the last line has a time."""
_MARK = struct.Struct("=dQ")
"""A time in seconds since the boot, and the size of the log after the last write until then."""
_HEADER = struct.Struct("=Qd16s")
"""The inode of the log, the time of the boot in seconds since the epoch, and the beginning of the boot's id."""
_LEAST_MARKS = 1024
_BYTES_PER_MARK = 512
_MOST_MARKS = 16384
"""The notes may have a thirtieth of the size of their log, but always 16 kB, and never more than 256 kB."""
_SPREAD = 1024
CLOCK_STEP_S = 0.5
"""If the clock has moved by more since the boot, somebody has set it."""
TICK_S = 1e-6
"""Only marks of a pair have the same time."""


def times_path(log: Path) -> Path:
    """Return the path of the notes of a log, or of a rotated one."""
    return log.with_name(f".{log.name}.times")


@dataclass(frozen=True, slots=True)
class Source:
    """What the times in a file of notes refer to."""

    inode: int
    """Of the log."""
    booted: float
    """The time of the boot from which the times count, in seconds since the epoch."""
    boot: bytes

    def written(self) -> bytes:
        """Return the beginning of the file."""
        return _HEADER.pack(self.inode, self.booted, self.boot)


@dataclass(slots=True)
class Marks:
    """The marks of a log: the lines that end after one size, and not after the next one, have the next one's time.

    The first mark has the size 0, and a time before all lines; minus infinity if it is not known when the log began.
    Two marks with the same time enclose lines that no supervisor has seen in time: they were written at that time or
    before.
    """

    times: array[float]
    """In seconds since the boot. They never go back."""
    sizes: array[int]

    def written(self) -> bytes:
        """Return the marks as they are in the file."""
        data = bytearray(len(self.times) * _MARK.size)
        memoryview(data).cast("d")[0::2] = memoryview(self.times)
        memoryview(data).cast("Q")[1::2] = memoryview(self.sizes)
        return bytes(data)

    def thinned(self, now: float, most: int) -> Marks:
        """Return at most so many of the marks. The older a line is, the less exact its time becomes."""
        share = 2 / most
        while len(kept := self._places(now, share)) > most and share < 1:
            share *= 1.3
        kept = kept[-most:]
        return Marks(array("d", [self.times[each] for each in kept]), array("Q", [self.sizes[each] for each in kept]))

    def _places(self, now: float, share: float) -> list[int]:
        """Return the places of marks without which a time would be wrong by more than this share of its age."""
        times, last = self.times, len(self.times) - 1
        kept, following, is_pair = [last], times[last], False
        for place in range(last - 1, 0, -1):
            at, before = times[place], times[place - 1]
            # Neither a mark of a pair is left out, nor the one before it.
            was_pair, is_pair = is_pair, at == times[place + 1]
            if following - before > share * (now - at) or is_pair or was_pair or at == before:
                kept.append(place)
                following = at
        kept.append(0)
        return kept[::-1]


def read_source(notes: Path) -> Source | None:
    """Return what a file of notes refers to; None: there is none, or it cannot be read."""
    try:
        with paths.open_regular(notes) as file:
            return _source_in(file.read(_HEADER.size))
    except OSError:
        return None


def read_notes(notes: Path) -> tuple[Source, Marks] | None:
    """Return all that is in a file of notes; None: there is none, or it cannot be read."""
    try:
        data = paths.read_regular(notes)
    except OSError:
        return None
    source, count = _source_in(data), (len(data) - _HEADER.size) // _MARK.size
    if source is None or count == 0:
        return None
    body = data[_HEADER.size : _HEADER.size + count * _MARK.size]
    times, sizes = array("d", body)[0::2], array("Q", body)[1::2]
    while len(sizes) > 1 and sizes[-1] == 0:
        # The machine lost its power before the disk had these marks.
        del times[-1], sizes[-1]
    return source, Marks(times, sizes)


def _end_of(notes: Path) -> tuple[Source, int, tuple[float, int]] | None:
    """Return what a file of notes refers to, the number of marks, and the last one; None: there are none.

    A supervisor may take over a thousand members at once, so it does not read all their marks.
    """
    try:
        with paths.open_regular(notes) as file:
            source = _source_in(file.read(_HEADER.size))
            count = (os.fstat(file.fileno()).st_size - _HEADER.size) // _MARK.size
            if source is None or count <= 0:
                return None
            file.seek(_HEADER.size + (count - 1) * _MARK.size)
            return source, count, _MARK.unpack(file.read(_MARK.size))
    except OSError:
        return None


def _source_in(data: bytes) -> Source | None:
    return Source(*_HEADER.unpack_from(data)) if len(data) >= _HEADER.size else None


def this_boot() -> bytes:
    """Return the beginning of this boot's id."""
    return boot_id()[:16].encode()


class WriteTimes:
    """Notes the times of one log."""

    def __init__(self, log: Path, found: os.stat_result | None = None) -> None:
        """Begin before the member writes, or go on with the notes of a predecessor.

        Args:
            log: the file.
            found: its status when the member was started; None: the present one.
        """
        self._log = log
        self._path = times_path(log)
        self._source = Source(inode=0, booted=0.0, boot=b"")
        self._count = 0
        """The number of marks in the file."""
        self._last = (-inf, 0)
        """The last mark."""
        self._found = found or _status(log)
        """The log as this writer has found it; None: there was none, or it is noted."""
        self._complete_until = inf
        """The boot clock's time until which all writes were seen; infinite while each look sees the last writes."""
        self.is_behind = False
        """Whether the last call could not write the notes."""
        if self._found is not None and self._found.st_size == 0:
            # This tells readers that no supervisor has missed the first lines.
            with suppress(UnresponsiveError):
                bounded.write(log, self.note, self._found)

    def note(self, log: os.stat_result) -> None:
        """Note the size of the log and the time of its last write, if there was a write since the last call."""
        try:
            self._note(log)
        except OSError:
            # A full disk is reported elsewhere.
            if not self.is_behind:
                self.is_behind, self._complete_until = True, boot_clock()
        else:
            self.is_behind, self._complete_until = False, inf

    def emptied(self, *, is_moved: bool = False) -> None:
        """Leave the notes to the rotated file that has the content of the log now, and begin anew.

        Args:
            is_moved: whether there certainly is such a file; otherwise its size and time tell.
        """
        try:
            if self._found is not None:
                self._resume(self._found)
            self._begin_anew(self._source.inode, is_moved=is_moved, is_known=True)
        except OSError:
            self.is_behind = True

    def _note(self, log: os.stat_result) -> None:
        if self._found is not None:
            self._resume(log)
        try:
            self._add(log)
        except FileNotFoundError:
            # A user has removed the notes.
            self._last, self._complete_until = (-inf, 0), -inf
            self._begin_anew(log.st_ino, is_known=False)
            self._add(log)

    def _resume(self, log: os.stat_result) -> None:
        """Go on with the notes of a predecessor, and note what was written before this writer began."""
        if (source := read_source(self._path)) is not None and source.boot != this_boot():
            self._count_from_this_boot()
        if (end := _end_of(self._path)) is not None:
            self._source, self._count, self._last = end
        found, self._found = self._found, None
        self._complete_until = -inf
        if found is not None and found.st_ino == log.st_ino:
            self._add(found)
            self._complete_until = inf

    def _count_from_this_boot(self) -> None:
        """Write the notes of an earlier boot anew. That boot's clock is not set any more."""
        if (notes := read_notes(self._path)) is not None:
            former, marks = notes
            self._source = Source(inode=former.inode, booted=_booted(), boot=this_boot())
            earlier = former.booted - self._source.booted
            self._write_all(Marks(array("d", [each + earlier for each in marks.times]), marks.sizes))

    def _add(self, log: os.stat_result) -> None:
        is_same = log.st_ino == self._source.inode
        if not is_same or log.st_size < self._last[1]:
            # If a predecessor was killed during a rotation, the log has got all its lines since the last mark.
            since = self._last[0] if is_same else -inf
            self._begin_anew(log.st_ino, is_known=self._complete_until == inf or log.st_size == 0, since=since)
        if log.st_size == self._last[1]:
            return
        now = boot_clock()
        booted = time.time() - now
        if abs(booted - self._source.booted) > CLOCK_STEP_S:
            self._source = replace(self._source, booted=booted)
            self._write(self._source.written(), 0)
        marks = self._new_marks(log, now)
        self._write(b"".join([_MARK.pack(*mark) for mark in marks]), _HEADER.size + self._count * _MARK.size)
        self._count += len(marks)
        self._last = marks[-1]
        most = min(max(_LEAST_MARKS, log.st_size // _BYTES_PER_MARK), _MOST_MARKS)
        # The notes of a thousand members must not be thinned in the same second.
        if self._count > most - most * (log.st_ino % _SPREAD) // (4 * _SPREAD):
            self._thin(now, most * 5 // 8)

    def _new_marks(self, log: os.stat_result, now: float) -> list[tuple[float, int]]:
        before = self._last[0]
        at = log.st_mtime - self._source.booted
        if self._complete_until == inf and not now - LONGEST_PAUSE_S <= at <= now:
            # A file server has another clock, or the clock was set in this second.
            at = now
        at = max(min(at, now), before + TICK_S)
        last = (at, log.st_size)
        return [(at, log.st_size - 1), last] if at - max(before, self._complete_until) > LONGEST_PAUSE_S else [last]

    def _begin_anew(self, inode: int, *, is_moved: bool = False, is_known: bool, since: float = -inf) -> None:
        """Begin the notes of a log that is new or was emptied.

        Args:
            inode: of the log.
            is_moved: whether its former content is certainly in the newest rotated file.
            is_known: whether the log was empty a moment ago.
            since: otherwise a time at which it was empty or before, in seconds since the boot.
        """
        rotated = _status(numbered(self._log, 1)) if self._last[1] else None
        if rotated is not None and (is_moved or self._is_same(rotated)):
            self._leave_to(rotated)
        now = boot_clock()
        self._source = Source(inode=inode, booted=time.time() - now, boot=this_boot())
        # The log may have got its first lines since the last look.
        self._last = (now - LONGEST_PAUSE_S / 2 if is_known else since, 0)
        self._count = 1
        _replace(self._path, self._source.written() + _MARK.pack(*self._last))

    def _is_same(self, rotated: os.stat_result) -> bool:
        """Return whether somebody has renamed the log, or has copied it before it was emptied."""
        at, size = self._last
        is_copy = rotated.st_size >= size and rotated.st_mtime >= at + self._source.booted - 1
        return is_copy or rotated.st_ino == self._source.inode

    def _leave_to(self, rotated: os.stat_result) -> None:
        self._write(replace(self._source, inode=rotated.st_ino).written(), 0)
        number = 1
        while numbered(self._log, number + 1).exists():
            number += 1
        for each in range(number, 0, -1):
            newer = self._path if each == 1 else times_path(numbered(self._log, each - 1))
            if newer.exists():
                newer.replace(times_path(numbered(self._log, each)))
        while (older := times_path(numbered(self._log, number := number + 1))).exists():
            older.unlink()

    def _thin(self, now: float, most: int) -> None:
        if (notes := read_notes(self._path)) is not None:
            self._write_all(notes[1].thinned(now, most))

    def _write_all(self, marks: Marks) -> None:
        _replace(self._path, self._source.written() + marks.written())
        self._count = len(marks.times)

    def _write(self, data: bytes, offset: int) -> None:
        file = os.open(self._path, WRITE)
        try:
            _write_whole(file, data, offset)
        finally:
            os.close(file)


def _booted() -> float:
    return time.time() - boot_clock()


def _status(path: Path) -> os.stat_result | None:
    try:
        return paths.stat(path)
    except OSError:
        return None


def _replace(path: Path, data: bytes) -> None:
    """Write a file whole or not at all."""
    unfinished = path.with_name(f"{path.name}.new")
    file = os.open(unfinished, WRITE | os.O_CREAT | os.O_TRUNC, PRIVATE)
    try:
        _write_whole(file, data, 0)
    except OSError:
        unfinished.unlink()
        raise
    finally:
        os.close(file)
    unfinished.replace(path)


def _write_whole(file: int, data: bytes, offset: int) -> None:
    if os.pwrite(file, data, offset) < len(data):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
