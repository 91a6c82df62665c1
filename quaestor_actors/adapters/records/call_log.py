"""Writes and searches the log of calls, which has the record of each ended call, in files of its own for each service.

A line is a JSON array that begins with `FORMAT_VERSION`. A later version may append values without raising that.
Readers skip the lines that are damaged or have another version. Hosts send each other calls as such lines, too.
"""

from __future__ import annotations

import json
import os
import sys
import threading
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from quaestor_actors.adapters.output.rotation import LogRotationError, build_rotated_path, rotate
from quaestor_actors.adapters.records.event_log import EventLog
from quaestor_actors.core.balancing.call_record import CallRecord, CallState
from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.call_query import CallQuery, measure_duration_s
from quaestor_actors.util import bounded
from quaestor_actors.util.printable import make_file_word

FORMAT_VERSION = 1
FILE_BYTES, ROTATED_FILES = 25_000_000, 9
"""Together, the files of a service hold about a million calls."""
MAX_UNWRITTEN_CALLS = 20_000
"""Of each service. Further ones are dropped."""
WRITE_DELAY_S = 0.25
"""For so long, calls are collected for one write."""
CLOSE_TIMEOUT_S = 0.5
_SUFFIX = ".calls"
_BLOCK_BYTES = 120_000
_MAX_SECONDS = 1e11
"""A larger number is damaged, and cannot be shown as a date."""

LogPositions = Mapping[str, tuple[int, int]]
"""For the name of each log, the inode of its newest file, and the offset up to which that file has been read."""
Loss = tuple[str, float, float, str]
"""A service, the times of its first and its last call that the log lacks, and the last reason."""


def encode_call(call: CallRecord) -> str:
    times = round(float(call.at), 3), round(float(call.wait_s), 4), round(float(call.work_s), 4)
    texts = call.id, call.service, call.caller, call.method, call.address, call.member, call.release, call.waits_for
    values = FORMAT_VERSION, *times, call.state, call.result, call.size, call.tries, call.is_background, *texts
    later = (call.reason, True) if call.is_stored else (call.reason,) if call.reason else ()
    return json.dumps((*values, *later), separators=(",", ":"))


def decode_calls(lines: Iterable[str | bytes]) -> Iterator[CallRecord]:
    for line in lines:
        with suppress(ValueError, TypeError, RecursionError):
            yield _decode_call(line)


def _decode_call(line: str | bytes) -> CallRecord:
    version, at, wait_s, work_s, state, result, size, tries, is_background, *texts = json.loads(line)
    call_id, service, caller, method, address, member, release, waits_for = map(str, texts[:8])
    if version != FORMAT_VERSION or not all(0 <= each < _MAX_SECONDS for each in (at, wait_s, work_s)):
        raise ValueError(line)
    return CallRecord(
        at=at,
        id=call_id,
        service=service,
        caller=caller,
        method=method,
        size=None if size is None else int(size),
        address=address,
        member=member,
        release=release,
        wait_s=wait_s,
        work_s=work_s,
        tries=int(tries),
        state=CallState(state),
        result=None if result is None else CallResult(result),
        is_background=bool(is_background),
        waits_for=waits_for,
        reason="".join(map(str, texts[8:9])),
        is_stored=any(texts[9:10]),
    )


def name_log(service: str) -> str:
    """The name of a service may be any text."""
    readable = make_file_word(service)
    return f"{readable}-{zlib.crc32(service.encode(errors='replace')):08x}{_SUFFIX}"


class CallLogWriter:
    """Thread-safe. Only its own thread touches the disk, so a call never waits for that."""

    def __init__(self, directory: Path, *, file_bytes: int = FILE_BYTES) -> None:
        self._directory, self._file_bytes = directory, file_bytes
        self._changed = threading.Condition()
        self._unwritten: dict[str, list[CallRecord]] = {}
        self._losses: dict[str, Loss] = {}
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, name="call log", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def add(self, service: str, calls: Sequence[CallRecord]) -> None:
        with self._changed:
            if len(unwritten := self._unwritten.setdefault(service, [])) < MAX_UNWRITTEN_CALLS:
                unwritten += calls
                self._changed.notify()
            else:
                self._record_loss(service, calls, "the disk is too slow, or does not answer")

    def list_losses(self) -> tuple[Loss, ...]:
        with self._changed:
            return tuple(self._losses.values())

    def close(self) -> None:
        """Write the remaining calls, unless the disk hangs."""
        with self._changed:
            self._closed.set()
            self._changed.notify()
        if self._thread.is_alive():
            self._thread.join(CLOSE_TIMEOUT_S)

    def _run(self) -> None:
        while self._unwritten or not self._closed.is_set():
            with self._changed:
                self._changed.wait_for(lambda: self._unwritten or self._closed.is_set())
            self._closed.wait(WRITE_DELAY_S)
            with self._changed:
                batches, self._unwritten = self._unwritten, {}
            for service, calls in batches.items():
                self._write(service, calls)

    def _write(self, service: str, calls: Sequence[CallRecord]) -> None:
        path, lines = self._directory / name_log(service), "".join([f"{encode_call(each)}\n" for each in calls])
        try:
            rotate(path, max_bytes=self._file_bytes, files=ROTATED_FILES)
            EventLog(path, max_bytes=sys.maxsize).append_lines(lines.encode())
        except (OSError, LogRotationError) as error:
            self._record_loss(service, calls, str(error))

    def _record_loss(self, service: str, calls: Sequence[CallRecord], reason: str) -> None:
        with self._changed:
            times = [*self._losses.get(service, ())[1:3], *(each.at for each in calls)]
            self._losses[service] = service, min(times), max(times), reason


class _FilePart(NamedTuple):
    """Whole lines of an open file."""

    descriptor: int
    inode: int
    start: int
    end: int


def search_calls(directory: Path, query: CallQuery, after: LogPositions) -> tuple[list[CallRecord], LogPositions]:
    """Return the wanted calls that were written after the positions, and the new positions. This can take seconds.

    Raises:
        OSError: a file cannot be read, or the disk does not answer.
    """
    bounded.read_with_timeout(directory, bounded.await_answer, str(directory))
    names = set(map(name_log, query.services)) or {each.name for each in directory.glob(f"*{_SUFFIX}")}
    found, positions = list[CallRecord](), dict(after)
    for name in sorted(names):
        with ExitStack() as closing:
            if parts := list(_open_parts(directory / name, after.get(name), closing)):
                positions[name] = parts[0].inode, parts[0].end
                found += _search_blocks((block for part in parts for block in _read_backwards(part)), query)
    return query.select(found), positions


def _open_parts(path: Path, after: tuple[int, int] | None, closing: ExitStack) -> Iterator[_FilePart]:
    """Yield the newest first. A rotation moves the files in that direction, too, so none is missed."""
    inodes = set[int]()
    for file in (path, *(build_rotated_path(path, number + 1) for number in range(ROTATED_FILES))):
        try:
            descriptor = os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        except FileNotFoundError:
            continue
        closing.callback(os.close, descriptor)
        status = os.fstat(descriptor)
        tail = max(0, status.st_size - _BLOCK_BYTES)
        end = tail + os.pread(descriptor, status.st_size - tail, tail).rfind(b"\n") + 1
        if after is not None and after[0] == status.st_ino:
            # The file may have been emptied since.
            yield _FilePart(descriptor, status.st_ino, after[1] if after[1] <= end else 0, end)
            return
        if status.st_ino not in inodes:
            inodes.add(status.st_ino)
            yield _FilePart(descriptor, status.st_ino, 0, end)


def _read_backwards(part: _FilePart) -> Iterator[bytes]:
    """Yield blocks of whole lines. A line that is longer than a block is damaged, and comes in pieces."""
    end = part.end
    while end > part.start:
        start = max(part.start, end - _BLOCK_BYTES)
        block = os.pread(part.descriptor, end - start, start)
        skipped = block.find(b"\n", 0, -1) + 1 if start > part.start else 0
        yield block[skipped:]
        end = start + skipped


def _search_blocks(blocks: Iterable[bytes], query: CallQuery) -> list[CallRecord]:
    """Return the matching calls until there are enough. Parsing is slow, so a line's text and times must fit first."""
    texts = (query.id or query.caller,) if query.id or query.caller else query.results
    needles = [json.dumps(each)[1:-1].encode() for each in texts] or [b""]
    found: list[CallRecord] = []
    for block in blocks if query.count else ():
        if present := [each for each in needles if each in block]:
            lines = (line for line in reversed(block.split(b"\n")) if any(map(line.__contains__, present)))
            found += filter(query.matches, decode_calls(line for line in lines if _has_wanted_times(line, query)))
        if query.wants_slowest and len(found) > 2 * query.count:
            found = query.select(found)
            query = replace(query, min_duration_s=measure_duration_s(found[0]))
        is_before_period = any(oldest.at < query.since for oldest in decode_calls([block[: block.find(b"\n")]]))
        if is_before_period or (len(found) >= query.count and not query.wants_slowest):
            break
    return found[::-1]


def _has_wanted_times(line: bytes, query: CallQuery) -> bool:
    try:
        _, at, wait_s, work_s, _ = line.split(b",", 4)
        return query.matches_times(float(at), float(wait_s) + float(work_s))
    except ValueError:
        return False
