"""Writes and reads the event logs, which keep the latest events on disk.

Each writer has its own event log (also called a ring), which outlives its process and consists of two files of JSON
lines. When the newer file is full, it replaces the older one. So a log holds between one and two full files of events.
Readers skip lines that are incomplete or hold no event.

Each line also stores when the machine was booted, by the wall clock at the time of writing. If the clock was set since
then, readers use this to correct the times of this boot's events, so that the newest events do not look old.
"""

from __future__ import annotations

import errno
import json
import math
import os
import stat
import time
from collections.abc import Iterable, Iterator, Sequence
from functools import cache, lru_cache
from pathlib import Path
from typing import Any

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock, read_boot_id
from quaestor_actors.core.event import Event, decode_event, encode_event
from quaestor_actors.errors import OperationError
from quaestor_actors.util import paths, records

ROOT_EVENTS_FILE_NAME = "cluster.events"
MAX_EVENT_FILE_BYTES = 1_000_000
_MAX_EVENT_BYTES = 16_384
"""So much is read from the end of a log to find its last event. With a longer one, the log is read as usual."""
MAX_DELAY_S = 10.0
"""The maximum seconds by which an event may reach its log late or out of order.

`events --since` relies on this order between one boot or step of the clock and the next. It may miss events in an
edited file, or where the clock was set while events waited in memory.
"""
_BLOCK_BYTES = 120_000
"""The bytes of one read. The allocator would ask the kernel for each larger buffer."""
_HEAD_BYTES = 64
"""The bytes by which a reader recognises a file. They include the time of its first event."""
_TIME_PREFIX = b'{"at":'
_STAMP_PREFIX = b'"boot":'
"""The beginning of a line's last part, its *stamp*, which changes with each boot, and each step of the clock.

It has the beginning of the boot's id in `boot`, and the boot's time in `booted`.
"""

FileRange = tuple[int, int, int]
"""The inode of a file, and two offsets in it."""


class EventLog:
    def __init__(self, path: Path, *, max_bytes: int = MAX_EVENT_FILE_BYTES) -> None:
        self.path = path
        self._older_path = build_older_log_path(path)
        self._max_bytes = max_bytes

    def append(self, events: Iterable[Event]) -> None:
        """Append all of them, or none and raise an OSError."""
        boot, booted_at = _read_boot_tag(), round(_read_boot_time(), 1)
        documents = ({**encode_event(event), "boot": boot, "booted": booted_at} for event in events)
        self.append_lines("".join(json.dumps(each, separators=(",", ":")) + "\n" for each in documents).encode())

    def append_lines(self, data: bytes) -> None:
        """Append all these whole lines, or none and raise an OSError."""
        if not data:
            return
        flags = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC
        descriptor = os.open(self.path, flags, 0o600)
        try:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise OSError(errno.EINVAL, "it is not a regular file")
            if os.fstat(descriptor).st_size + len(data) > self._max_bytes:
                self.path.replace(self._older_path)
                fresh = os.open(self.path, flags, 0o600)
                os.close(descriptor)
                descriptor = fresh
            end = os.fstat(descriptor).st_size
            if end and os.pread(descriptor, 1, end - 1) != b"\n":
                # The machine lost its power in the middle of a line: end that line first.
                data = b"\n" + data
            if os.write(descriptor, data) < len(data):
                # Without this, the next line would continue the part that was written.
                os.ftruncate(descriptor, end)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        finally:
            os.close(descriptor)


class EventLogReader:
    """Reads the new lines of one event log, across rotations of its two files.

    It misses none unless a file is dropped twice between two reads. A file that was emptied is read from its start.
    """

    def __init__(self, path: Path | str) -> None:
        # Texts and descriptors, because there may be thousands of logs, and paths and file objects are slow.
        self._path = os.fspath(path)
        self._inode: int | None = None
        self._offset = 0
        self._head = b""
        """The first bytes of the lines that were read from the current file."""
        self.has_missed_lines = False
        """Whether `read_again` has come too late."""

    def read_new_lines(self) -> list[bytes]:
        """Return the whole lines that were added since the last call, unparsed, because parsing is slow.

        Raises:
            OperationError: only another user can read them.
        """
        return [line for _, data in self.iter_new_blocks() for line in data.splitlines()]

    def iter_new_blocks(self) -> Iterator[tuple[FileRange, bytes]]:
        """Yield the whole lines that were added since the last call in blocks, each with its place.

        Raises:
            OperationError: only another user can read them.
        """
        if (newer := _open(self._path)) is None:
            return
        descriptor, status = newer
        try:
            if status.st_ino != self._inode and (older := _open(f"{self._path}.1")) is not None:
                try:
                    yield from self._read_rest(*older)
                finally:
                    os.close(older[0])
            yield from self._read_rest(descriptor, status)
        finally:
            os.close(descriptor)

    def _read_rest(self, descriptor: int, status: os.stat_result) -> Iterator[tuple[FileRange, bytes]]:
        # An emptied file may have grown beyond the offset again, so its size does not tell.
        if status.st_ino != self._inode or os.pread(descriptor, len(self._head), 0) != self._head:
            self._inode, self._offset, self._head = status.st_ino, 0, b""
        self._offset = min(self._offset, status.st_size)
        size = _BLOCK_BYTES
        while self._offset < status.st_size:
            data = os.pread(descriptor, size, self._offset)
            if end := data.rfind(b"\n") + 1:
                start, self._offset, size = self._offset, self._offset + end, _BLOCK_BYTES
                if not start:
                    self._head = data[: min(end, _HEAD_BYTES)]
                yield (status.st_ino, start, self._offset), data[:end]
            elif len(data) == size:
                size *= 2
            else:
                return

    def read_again(self, place: FileRange) -> bytes:
        """Return a part of a block, or nothing if the writer has dropped its file meanwhile."""
        inode, start, end = place
        # In this order, because a rotation moves the file from the first path to the second.
        for path in (self._path, f"{self._path}.1"):
            if (opened := _open(path)) is not None:
                try:
                    # A new file may have got the inode of a dropped one.
                    if opened[1].st_ino == inode and opened[1].st_size >= end:
                        return os.pread(opened[0], end - start, start)
                finally:
                    os.close(opened[0])
        self.has_missed_lines = True
        return b""


def _open(path: str) -> tuple[int, os.stat_result] | None:
    """Return a descriptor and the status of a regular file. Anything else counts as missing, as it might block."""
    try:
        if not stat.S_ISREG(os.stat(path).st_mode):  # noqa: PTH116 - a text
            return None
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    except PermissionError as error:
        raise OperationError(f"cannot read {path}: {error.strerror}") from error
    return descriptor, os.fstat(descriptor)


def list_event_log_names(directory: Path) -> list[str]:
    """Return the sorted file names of the event logs in a directory; none if it cannot be read."""
    try:
        return sorted(name for name in os.listdir(directory) if name.endswith(".events"))  # noqa: PTH208 - paths are slow
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return []


def build_older_log_path(path: Path) -> Path:
    return path.with_name(f"{path.name}.1")


def parse_event(line: bytes) -> Event | None:
    """Parse a line of an event log, or return None if it holds no valid event."""
    return EventClock().parse_event(line)


class EventClock:
    """Reads the times of lines by the wall clock as it is set now, so that each reading gives the same time."""

    def __init__(self) -> None:
        self._booted_at = _read_boot_time()

    def parse_event(self, line: bytes) -> Event | None:
        try:
            document = json.loads(line)
            if correction_s := _correction_s(document, self._booted_at):
                document["at"] += correction_s
            return decode_event(document)
        except records.DAMAGED:
            return None

    def read_time(self, line: bytes) -> float:
        """Return the time of a line's event, much faster than `parse_event`. Without an event, it may be -inf."""
        if line.startswith(_TIME_PREFIX):
            try:
                at, stamp_at = float(line[len(_TIME_PREFIX) : line.find(b",")]), line.rfind(_STAMP_PREFIX)
                return at if stamp_at < 0 else at + _read_correction_s(line[stamp_at:], self._booted_at)
            except KeyError, TypeError, ValueError, OverflowError:
                pass
        event = self.parse_event(line) if line else None
        return -math.inf if event is None else event.at

    def find_lines_since(self, data: bytes, since: float) -> tuple[int, float]:
        """Return an offset in whole lines before which no event is as late as `since`, and a bound for the latest time.

        Lines with the same stamp were written while the clock ran steadily, so only a few of them are read.
        """
        offset, latest_at, end = len(data), -math.inf, len(data) - 1
        while end > 0:
            first = last = data.rfind(b"\n", 0, end) + 1
            first_at = at = self.read_time(data[last:end])
            if (stamp_at := data.rfind(_STAMP_PREFIX, last, end)) >= 0 and math.isfinite(at):
                start, start_at = self._read_line_at(data, _find_first_end(data, data[stamp_at:end], end))
                if start_at <= at:
                    first, first_at, at = start, start_at, at + MAX_DELAY_S
            if at >= since:
                offset = first if first_at >= since else self._bisect(data, first, last, since)
                latest_at = max(latest_at, at)
            end = first - 1
        return offset, latest_at

    def _bisect(self, data: bytes, first: int, last: int, since: float) -> int:
        """Return the offset of a line between two with the same stamp, before which none is as late as `since`."""
        while first < last:
            middle, at = self._read_line_at(data, (first + last) // 2)
            if -math.inf < at < since - MAX_DELAY_S:
                first = data.index(b"\n", middle) + 1
            else:
                last = middle
        return first

    def _read_line_at(self, data: bytes, offset: int) -> tuple[int, float]:
        """Return the start and the time of the line that contains an offset."""
        start = data.rfind(b"\n", 0, offset) + 1
        return start, self.read_time(data[start : data.index(b"\n", offset)])


def _find_first_end(data: bytes, stamp: bytes, last_end: int) -> int:
    """Return the end of the first one of the lines with a stamp, given the end of the last one."""
    low, high, end = 0, last_end, data.index(b"\n")
    while low < high:
        if data.endswith(stamp, 0, end):
            high = data.rfind(b"\n", 0, end) + 1
        else:
            low = end + 1
        end = data.index(b"\n", (low + high) // 2)
    return end


def _correction_s(document: dict[str, Any], booted_at: float) -> int:
    """Return by how much the clock was set since a line of this boot was written.

    These are whole seconds, so that an event has the same time at each reading.
    """
    return round(booted_at - float(document["booted"])) if document.get("boot") == _read_boot_tag() else 0


@lru_cache(maxsize=64)
def _read_correction_s(stamp: bytes, booted_at: float) -> int:
    return _correction_s(json.loads(b"{" + stamp), booted_at)


@cache
def _read_boot_tag() -> str:
    return read_boot_id()[:8]


def _read_boot_time() -> float:
    """Return the time of the machine's boot, by the current wall clock."""
    return time.time() - read_boot_clock()


# All rings of a cluster


def list_logs_written_since(directory: Path, since: float) -> list[Path]:
    """Return the event logs of a directory that may have events from a time on. It reads only their last lines."""
    logs, clock = [directory / name for name in list_event_log_names(directory)], EventClock()

    def has_ended_before(path: Path) -> bool:
        try:
            state = path.stat()
            last = clock.parse_event(_read_last_line(path, state.st_ino, state.st_size))
        except FileNotFoundError:
            return False
        return last is not None and last.at < since - MAX_DELAY_S

    return [path for path in logs if since <= 0 or not has_ended_before(path)]


@lru_cache(maxsize=4096)
def _read_last_line(path: Path, _inode: int, _size: int) -> bytes:
    """Return the last line of a file, cached by the file's path, inode and size.

    The modification time is not part of the cache key, because the clock may have been wrong when the file was written.
    """
    with paths.open_regular_file(path) as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - _MAX_EVENT_BYTES))
        return file.read().rstrip(b"\n").rpartition(b"\n")[2]


def matches_event_filter(event: Event, selectors: Sequence[str], since: float, until: float | None) -> bool:
    """Return whether an event lies in a period and matches one of the selectors.

    `Worker/2` matches a member; `Worker` and `Worker/*` match all events of an agent.
    """
    is_named = not selectors or any(_matches_subject(event.subject, each.removesuffix("/*")) for each in selectors)
    return since <= event.at and (until is None or event.at <= until) and is_named


def _matches_subject(subject: str, name: str) -> bool:
    own = (name, f"agent/{name}", f"actor/{name}")
    return subject in own or subject.startswith(tuple(f"{each}{end}" for each in own for end in ("/", " at ")))
