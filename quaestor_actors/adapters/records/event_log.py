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
import os
import stat
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache, lru_cache
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock, read_boot_id
from quaestor_actors.core.event import Event, decode_event, encode_event
from quaestor_actors.errors import OperationError
from quaestor_actors.util import paths

MAX_EVENT_FILE_BYTES = 1_000_000
_MAX_EVENT_BYTES = 16_384
"""The number of bytes that are read from the end of an event log to find its last event.

If that event is longer, this shortcut is not used, and the log is read as usual.
"""
MAX_EVENT_WRITE_DELAY_S = 10.0
"""The maximum seconds by which an event may reach its log late or out of order."""


if TYPE_CHECKING:
    from quaestor_actors.core.event import EventJson

    class _EventLineJson(EventJson):
        boot: str
        """The beginning of the boot's id."""
        booted: float
        """The time of the boot, in seconds since the epoch."""


class EventLog:
    """The event log of one writer, kept in two files that are rotated."""

    def __init__(self, path: Path, *, max_bytes: int = MAX_EVENT_FILE_BYTES) -> None:
        """Store the paths of the log's two files and their size limit, without opening anything."""
        self.path = path
        self._older_path = build_older_log_path(path)
        self._max_bytes = max_bytes

    def append(self, events: Iterable[Event]) -> None:
        """Append events to the log, either all of them or none.

        Raises:
            OSError: the events could not be written.
        """
        boot, booted_at = _read_short_boot_id(), round(_compute_boot_time(), 1)
        documents: Iterator[_EventLineJson] = (
            {**encode_event(event), "boot": boot, "booted": booted_at} for event in events
        )
        data = "".join(json.dumps(document, separators=(",", ":")) + "\n" for document in documents).encode()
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

    It misses none unless a file is dropped twice between two reads.
    """

    def __init__(self, path: Path) -> None:
        """Create a reader that starts at the oldest event of the log."""
        self._path = path
        self._inode: int | None = None
        self._offset = 0

    def read_new_lines(self) -> list[bytes]:
        """Return the whole lines that were added since the last call, unparsed, because parsing is slow.

        Raises:
            OperationError: only another user can read them.
        """
        try:
            newer = paths.open_regular_file(self._path)
        except FileNotFoundError:
            return []
        except PermissionError as error:
            raise OperationError(f"cannot read {self._path}: {error.strerror}") from error
        with newer:
            inode = os.fstat(newer.fileno()).st_ino
            before = [] if inode == self._inode else self._read_rest_of_older_file()
            if inode != self._inode:
                self._inode, self._offset = inode, 0
            return before + self._read_whole_lines(newer)

    def _read_rest_of_older_file(self) -> list[bytes]:
        try:
            older = paths.open_regular_file(build_older_log_path(self._path))
        except FileNotFoundError:
            return []
        with older:
            if os.fstat(older.fileno()).st_ino != self._inode:
                self._offset = 0
            return self._read_whole_lines(older)

    def _read_whole_lines(self, file: BinaryIO) -> list[bytes]:
        file.seek(self._offset)
        data = file.read()
        whole = data[: data.rfind(b"\n") + 1]
        self._offset += len(whole)
        return whole.splitlines()


def build_older_log_path(path: Path) -> Path:
    """Return the path of the older of an event log's two files."""
    return path.with_name(f"{path.name}.1")


def parse_event(line: bytes) -> Event | None:
    """Parse a line of an event log, or return None if it holds no valid event."""
    try:
        document: _EventLineJson = json.loads(line)
        if document.get("boot") == _read_short_boot_id():
            # Whole seconds, so that an event has the same time at each reading.
            document["at"] += round(_compute_boot_time() - float(document["booted"]))
        return decode_event(document)
    except (AttributeError, KeyError, TypeError, ValueError, OverflowError):
        return None


@cache
def _read_short_boot_id() -> str:
    return read_boot_id()[:8]


def _compute_boot_time() -> float:
    """Return the time of the machine's boot, by the current wall clock."""
    return time.time() - read_boot_clock()


# All rings of a cluster


class ClusterEventReader:
    """Reads the new events of all event logs in a directory, including logs that appear later."""

    def __init__(self, directory: Path) -> None:
        """Create a reader that starts at the oldest events in the directory."""
        self._directory = directory
        self._readers_by_path: dict[Path, EventLogReader] = {}

    def read_new_events(
        self,
        selectors: Sequence[str] = (),
        *,
        since: float = 0.0,
        until: float | None = None,
        count: int | None = None,
        changed_rings: Iterable[Path] = (),
    ) -> list[Event]:
        """Return the events that were added since the last call, the oldest first, filtered as by `filter_events`.

        Of each event log, only the newest `count` matching events are parsed. If the caller knows which event logs have
        changed, it passes their paths as `changed_rings`, and only those are read.
        """
        found: list[Event] = []
        for path in sorted(changed_rings or self._directory.glob("*.events")):
            lines = self._readers_by_path.setdefault(path, EventLogReader(path)).read_new_lines()
            newest = islice(_iter_newest_matches(lines, selectors, since, until), count)
            found += reversed(list(newest))
            if count is not None and len(found) > 2 * count:
                # There may be hundreds of rings.
                found = _select_last_events(found, count)
        return _select_last_events(found, count)


def _select_last_events(events: list[Event], count: int | None) -> list[Event]:
    """Return the newest events, the oldest of them first. Events of one writer with the same time keep their order."""
    found = sorted(events, key=lambda event: event.at)
    return found if count is None else found[max(0, len(found) - count) :]


def _iter_newest_matches(
    lines: Sequence[bytes], selectors: Sequence[str], since: float, until: float | None
) -> Iterator[Event]:
    """Yield the events in log lines that match the selectors and the period, the newest first."""
    # As they are written in JSON. A line without any of these names need not be parsed.
    names = [json.dumps(selector.removesuffix("/*"))[1:-1].encode() for selector in selectors]
    for line in reversed(lines):
        if names and not any(name in line for name in names):
            continue
        if (event := parse_event(line)) is not None and _matches_event_filter(event, selectors, since, until):
            yield event


def read_latest_events(directory: Path, *, max_bytes: int, since: float = 0.0) -> tuple[list[Event], float]:
    """Return the newest events of all logs in a directory, and the time from which that list is complete.

    Args:
        directory: the cluster's.
        max_bytes: the number of bytes to read of each ring.
        since: events from this time on are wanted. Some earlier ones are returned, too.
    """
    found: list[Event] = []
    complete_since = 0.0
    for path in sorted(directory.glob("*.events")):
        events, is_cut = _read_latest_from_log(path, max_bytes, since - MAX_EVENT_WRITE_DELAY_S)
        if is_cut and events:
            complete_since = max(complete_since, events[0].at)
        found += events
    return sorted(found, key=lambda event: event.at), complete_since


def _read_latest_from_log(path: Path, max_bytes: int, since: float) -> tuple[list[Event], bool]:
    """Return the newest events of one event log, and whether some since `since` may be missing.

    The oldest event comes first.
    """
    with suppress(FileNotFoundError):
        state = path.stat()
        last = parse_event(_read_last_line(path, state.st_ino, state.st_size))
        if last is not None and last.at < since:
            return [], False
    data, is_cut = _read_last_whole_lines(path, max_bytes)
    if not is_cut:
        older, is_cut = _read_last_whole_lines(build_older_log_path(path), max_bytes - len(data))
        data = older + data
    found: list[Event] = []
    # To parse a line takes most of the time, and a client that follows the events asks twice a second.
    for line in reversed(data.splitlines()):
        if (event := parse_event(line)) is not None:
            if event.at < since:
                is_cut = False
                break
            found.append(event)
    return found[::-1], is_cut


@lru_cache(maxsize=1024)
def _read_last_line(path: Path, _inode: int, _size: int) -> bytes:
    """Return the last line of a file, cached by the file's path, inode and size.

    The modification time is not part of the cache key, because the clock may have been wrong when the file was written.
    """
    data, _ = _read_last_whole_lines(path, _MAX_EVENT_BYTES)
    return data.rstrip(b"\n").rpartition(b"\n")[2]


def _read_last_whole_lines(path: Path, max_bytes: int) -> tuple[bytes, bool]:
    """Return the last whole lines of a file, and whether it has earlier ones."""
    try:
        with paths.open_regular_file(path) as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - max_bytes))
            data = file.read()
    except FileNotFoundError:
        return b"", False
    if size <= max_bytes:
        return data, False
    return data[data.find(b"\n") + 1 :], True


def filter_events(
    events: Iterable[Event],
    selectors: Sequence[str],
    *,
    since: float = 0.0,
    until: float | None = None,
    count: int | None = None,
) -> list[Event]:
    """Return the events that match the selectors and the period, limited to the newest `count`.

    Args:
        events: the oldest first.
        selectors: members, agents or actors; none: all.
        since: seconds since the epoch; earlier events are left out.
        until: likewise; later events are left out.
        count: the number of newest events to return; None: all.
    """
    found = [event for event in events if _matches_event_filter(event, selectors, since, until)]
    return found if count is None else found[max(0, len(found) - count) :]


def _matches_event_filter(event: Event, selectors: Sequence[str], since: float, until: float | None) -> bool:
    """Return whether an event lies in a period and matches one of the selectors.

    `Worker/2` matches a member; `Worker` and `Worker/*` match all events of an agent.
    """
    is_named = any(_matches_subject(event.subject, selector.removesuffix("/*")) for selector in selectors)
    return since <= event.at and (until is None or event.at <= until) and (not selectors or is_named)


def _matches_subject(subject: str, name: str) -> bool:
    own = (name, f"agent/{name}", f"actor/{name}")
    return subject in own or subject.startswith(tuple(f"{each}{end}" for each in own for end in ("/", " at ")))
