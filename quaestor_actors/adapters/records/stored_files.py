"""The files of one service's stored requests. Only those methods may run on an event loop that say so.

`NAME.record` is JSON with a `version`. `NAME.request` and `NAME.answer` have a line of JSON, and then the body. A
gateway locks `NAME.request` while it writes or runs that request, so a free lock shows that the gateway has ended.
"""

from __future__ import annotations

import errno
import fcntl
import json
import logging
import os
import re
import threading
import time
import zlib
from collections import deque
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO

from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.adapters.records.runtime_directory import make_private_directory
from quaestor_actors.core.stored_requests import (
    Erase,
    Ledger,
    Outcome,
    Part,
    Save,
    StoredRequest,
    Writes,
    make_tag,
    replace_damaged,
)
from quaestor_actors.util import records
from quaestor_actors.util.atomic_file import PRIVATE_MODE, sync_directory, write_atomically
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.printable import make_file_word

FORMAT_VERSION = 1
DIRECTORY_NAME = "stored-requests"
MAX_HEAD_BYTES = 8_000_000
"""More than the JSON of any headers that a gateway lets through."""
PIECE_BYTES = 1_000_000
"""Each piece of a file has its own checksum, so that a download can begin anywhere."""

_PASSING_ERRORS = errno.EMFILE, errno.ENFILE, errno.ENOMEM
_PARTS = {each.value: each for each in Part}
_KEY = re.compile(rb'"key": ?"([0-9a-f]{64})"')
_LOCK, _DIGITS = "lock", 8

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestHead:
    method: str
    target: str
    fields: tuple[tuple[str, str], ...]
    """As the member gets them."""
    promised: str | None = None
    """The headers of a preflight that the gateway has allowed, and that the member must allow, too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AnswerHead:
    reason: str
    fields: tuple[tuple[str, str], ...]


class DamagedFileError(Exception):
    """The file is missing, or is not as it was written."""


def encode_head(head: RequestHead | AnswerHead) -> bytes:
    return f"{records.dumps(head)}\n".encode()


def locate_store(log_directory: Path, service: str) -> Path:
    return log_directory / DIRECTORY_NAME / f"{make_file_word(service)}-{make_tag(service)}"


class StoredFiles:
    def __init__(self, directory: Path, marks: Path) -> None:
        """`marks` is a directory in memory, for those of unsent requests."""
        self.directory, self._marks = directory, marks

    def lock(self, keep_s: float) -> BinaryIO | None:
        """Return the lock of the one gateway that may write records, or None if another has it.

        Its file has `keep_s`, for the time after the service's removal.
        """
        for each in self.directory.parent, self.directory:
            if not each.is_dir():
                sync_directory(make_private_directory(each, variables="QUAESTOR_LOG_DIR").parent)
        if (file := _lock(_open(self.directory / _LOCK, os.O_CREAT | os.O_RDWR))) is not None:
            # A full disk can be emptied only with the lock.
            with suppress(OSError):
                os.pwrite(file.fileno(), b"%30.3f" % keep_s, 0)
        return file

    def is_there(self) -> bool:
        """Return False if the directory has been removed since `lock`."""
        try:
            (self.directory / _LOCK).stat()
        except FileNotFoundError:
            return False
        return True

    def load(self) -> Ledger:
        """Read all records, and erase what no record needs. That needs the `lock`."""
        # A killed gateway may have left a record that no client has heard of yet.
        sync_directory(self.directory)
        names = os.listdir(self.directory)  # noqa: PTH208 - a Path for each of many files would delay the start
        files = [(name, _PARTS[part]) for name, _, part in (each.partition(".") for each in names) if part in _PARTS]
        read = {name: self._read_record(name) for name, part in files if part is Part.RECORD}
        ledger = Ledger(filter(None, read.values()))
        foreign = {name for name, request in read.items() if request is None}
        for each in ledger.iter_leftovers(each for each in files if each[0] not in foreign):
            # A gateway may be about to submit the request.
            if each.name in read or not self.is_held(each.name):
                self.erase(each)
        for name in (each for each in names if each.startswith(".") and f".{Part.RECORD}." in each):
            (self.directory / name).unlink()
        return ledger

    def perform(self, writes: Writes) -> None:
        """Return when the change of the record would outlast a power cut."""
        name = record.request.name if isinstance(record := writes.record, Save) else record.name
        if writes.is_unsent:
            self._locate_mark(name).touch(PRIVATE_MODE)
        if isinstance(record, Save):
            text = json.dumps({"version": FORMAT_VERSION, **records.encode(record.request)})
            write_atomically(self._locate(name, Part.RECORD), text, is_synced=True)
        else:
            self._locate(*record).unlink(missing_ok=True)
        sync_directory(self.directory)
        if not writes.is_unsent:
            self.remove_mark(name)
        for each in writes.then:
            self.erase(each)

    def is_unsent(self, name: str) -> bool:
        """Return whether no member has had the request since its START. This may run on an event loop."""
        return self._locate_mark(name).exists()

    def remove_mark(self, name: str) -> None:
        """Call this before a member gets the request. This may run on an event loop."""
        self._locate_mark(name).unlink(missing_ok=True)

    def accept(self, request: StoredRequest) -> None:
        """Write the first record. A submission that has been given up has lost its file, and raises an `OSError`."""
        self._locate(request.name, Part.REQUEST).stat()
        self.perform(Writes(Save(request)))

    def take_back(self, name: str) -> bool:
        """Erase a new record whose write has failed. Return False if it is there to stay."""
        self.erase(Erase(name, Part.RECORD))
        with suppress(OSError):
            sync_directory(self.directory)
        return not self.has_record(name)

    def erase(self, write: Erase) -> None:
        """For a file that no record needs. If it stays, the next `load` tries again."""
        try:
            self._locate(*write).unlink(missing_ok=True)
        except OSError as error:
            log.warning("cannot erase %s: %s", error.filename, error.strerror)

    def has_record(self, name: str) -> bool:
        return self._locate(name, Part.RECORD).exists()

    def create(self, name: str, part: Part) -> BinaryIO:
        """Return an empty file, with its lock."""
        file = _open(self._locate(name, part), os.O_CREAT | os.O_TRUNC | os.O_RDWR)
        fcntl.flock(file, fcntl.LOCK_EX)
        return file

    def hold(self, request: StoredRequest) -> tuple[BinaryIO, RequestHead] | None:
        """Return the locked file of a request, or None if a gateway holds it. Raise a `DamagedFileError`."""
        if (file := _lock(self._open_whole(request.name, Part.REQUEST, request.file_bytes))) is None:
            return None
        try:
            for offset in range(0, request.file_bytes if request.checksums else 0, PIECE_BYTES):
                _read_piece(file, offset, request.checksums)
            line = os.pread(file.fileno(), min(request.file_bytes - request.size, MAX_HEAD_BYTES), 0)
            return file, records.loads(RequestHead, line)
        except (OSError, DamagedFileError, *records.DAMAGED) as error:
            file.close()
            raise DamagedFileError(self._locate(request.name, Part.REQUEST)) from error

    def is_held(self, name: str) -> bool:
        with suppress(FileNotFoundError):
            if (file := _lock(_open(self._locate(name, Part.REQUEST), os.O_RDONLY))) is None:
                return True
            file.close()
        return False

    def read_answer(self, name: str, outcome: Outcome, offset: int) -> bytes:
        """Return an answer's file up to the end of a piece, or raise a `DamagedFileError`."""
        with self._open_whole(name, Part.ANSWER, outcome.file_bytes) as file:
            if outcome.checksums and not outcome.checksums.endswith(_seal(outcome)):
                raise DamagedFileError(self._locate(name, Part.RECORD))
            return _read_piece(file, offset, outcome.checksums)

    def _open_whole(self, name: str, part: Part, size: int) -> BinaryIO:
        path = self._locate(name, part)
        with suppress(FileNotFoundError, PermissionError, IsADirectoryError):
            if os.fstat((file := _open(path, os.O_RDONLY)).fileno()).st_size == size:
                return file
            file.close()
        raise DamagedFileError(path)

    def _read_record(self, name: str) -> StoredRequest | None:
        """Return None for a record of a later version, whose files must stay as they are."""
        path, text = f"{self.directory}/{name}.{Part.RECORD}", b""
        try:
            with _open(path, os.O_RDONLY) as file:
                document = json.loads(text := file.read())
            if document["version"] > FORMAT_VERSION:
                log.warning("%s has version %d, so its request is left alone", path, document["version"])
                return None
            if (request := records.decode(StoredRequest, document)).name == name and request.is_sound:
                if request.outcome is not None and request.outcome.file_bytes > PIECE_BYTES:
                    # A wrong size would take the room of all other requests.
                    self._open_whole(name, Part.ANSWER, request.outcome.file_bytes).close()
                return request
        except (OSError, DamagedFileError, *records.DAMAGED) as error:
            if isinstance(error, OSError) and error.errno in _PASSING_ERRORS:
                raise
        log.warning("%s is damaged, so its request has failed", path)
        key = _KEY.search(text or b"")
        return replace_damaged(name, key=key[1].decode() if key else "", written_at=os.lstat(path).st_mtime)

    def _locate(self, name: str, part: Part) -> Path:
        return self.directory / f"{name}.{part}"

    def _locate_mark(self, name: str) -> Path:
        """A power cut could undo the removal of a mark that is not in memory."""
        return self._marks / f"stored-{name}-{read_boot_id()}.unsent"


class NewFile:
    """The file of a request or an answer. An event loop may `append` while a thread writes."""

    def __init__(self, files: StoredFiles, name: str, part: Part) -> None:
        self._files, self._name, self._part = files, name, part
        self.size = self.written = 0
        self._unwritten, self._checksums = deque[bytes](), list[int]()
        self._file: BinaryIO | None = None
        self._lock = threading.Lock()

    @property
    def unwritten(self) -> int:
        return self.size - self.written

    @property
    def checksums(self) -> str:
        return "".join(map(_format_checksum, self._checksums))

    def append(self, piece: bytes) -> None:
        self._unwritten.append(piece)
        rest = memoryview(piece)
        while rest:
            if not self.size % PIECE_BYTES:
                self._checksums.append(0)
            fitting = rest[: PIECE_BYTES - self.size % PIECE_BYTES]
            self._checksums[-1] = zlib.crc32(fitting, self._checksums[-1])
            self.size, rest = self.size + len(fitting), rest[len(fitting) :]

    def write(self, size: int) -> None:
        """Write so much of the file. After an `OSError`, the same call may be made again."""
        with self._lock:
            while self._unwritten and self.written < size:
                self._file = self._file or self._files.create(self._name, self._part)
                written = os.pwrite(self._file.fileno(), piece := self._unwritten[0], self.written)
                self._unwritten[0], self.written = piece[written:], self.written + written
                if written == len(piece):
                    self._unwritten.popleft()

    def sync(self) -> None:
        """After an `OSError`, the kernel has dropped what it could not write."""
        with self._lock:
            if self._file is not None:
                os.fsync(self._file.fileno())
                sync_directory(self._files.directory)

    def complete(self, outcome: Outcome) -> Outcome:
        return replace(outcome, file_bytes=self.size, checksums=self.checksums + _seal(outcome))

    def close(self) -> None:
        """Wait for a write that is under way, and make no other."""
        with self._lock:
            self._unwritten.clear()
            if self._file is not None:
                self._file.close()
                self._file = None

    def discard(self) -> None:
        """Close the file of a request, and erase it unless the request has been accepted all the same."""
        self.close()
        if not self._files.has_record(self._name):
            self._files.erase(Erase(self._name, self._part))


def erase_abandoned(log_directory: Path, services: Collection[str]) -> list[str]:
    """Erase the expired requests of all other services, and return the tags of those that have none left.

    A record's last write is the beginning of its `keep_s`.
    """
    used, emptied = {locate_store(log_directory, each) for each in services}, []
    for directory in {each.parent for each in (log_directory / DIRECTORY_NAME).glob(f"*/{_LOCK}")} - used:
        if (lock := _lock(_open(directory / _LOCK, os.O_RDONLY))) is not None:
            # 0.6.0 has left the file empty.
            with lock, suppress(ValueError):
                oldest, found = time.time() - float(lock.read()), list(directory.glob(f"*.{Part.RECORD}"))
                for record in (expired := [each for each in found if each.stat().st_mtime < oldest]):
                    for part in reversed(Part):
                        record.with_suffix(f".{part}").unlink(missing_ok=True)
                if expired == found:
                    emptied.append(directory.name.rpartition("-")[2])
    return emptied


def _read_piece(file: BinaryIO, offset: int, checksums: str) -> bytes:
    number, skipped = divmod(offset, PIECE_BYTES)
    piece = os.pread(file.fileno(), PIECE_BYTES, offset - skipped)
    if checksums and not checksums.startswith(_format_checksum(zlib.crc32(piece)), _DIGITS * number):
        raise DamagedFileError(file.name)
    return piece[skipped:]


def _seal(outcome: Outcome) -> str:
    return _format_checksum(zlib.crc32(json.dumps((outcome.status, outcome.trailers)).encode()))


def _format_checksum(checksum: int) -> str:
    return f"{checksum:0{_DIGITS}x}"


def _open(path: Path | str, flags: int) -> BinaryIO:
    """A pipe in the place of the file blocks nothing."""
    flags |= os.O_CLOEXEC | os.O_NONBLOCK
    return open(path, "rb", buffering=0, opener=lambda at, _: os.open(at, flags, PRIVATE_MODE))


def _lock(file: BinaryIO) -> BinaryIO | None:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        file.close()
        return None
    return file
