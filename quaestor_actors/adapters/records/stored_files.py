"""The files of one service's stored requests. Each function waits for the disk, so none may run on an event loop.

`NAME.record` is JSON with a `version`. `NAME.request` and `NAME.answer` have a line of JSON, and then the body. A
gateway locks `NAME.request` while it writes or runs that request, so a free lock shows that the gateway has ended.
"""

from __future__ import annotations

import errno
import fcntl
import json
import logging
import os
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from quaestor_actors.adapters.records.runtime_directory import make_private_directory
from quaestor_actors.core.stored_requests import (
    Erase,
    Ledger,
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

_PASSING_ERRORS = errno.EMFILE, errno.ENFILE, errno.ENOMEM
_PARTS = {each.value: each for each in Part}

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


class StoredFiles:
    def __init__(self, log_directory: Path, service: str) -> None:
        readable = make_file_word(service)
        self.directory = log_directory / DIRECTORY_NAME / f"{readable}-{make_tag(service)}"

    def lock(self) -> BinaryIO | None:
        """Return the lock of the one gateway that may write records, or None if another has it."""
        for each in self.directory.parent, self.directory:
            if not each.is_dir():
                sync_directory(make_private_directory(each, variables="QUAESTOR_LOG_DIR").parent)
        return _lock(_open(self.directory / "lock", os.O_CREAT | os.O_RDWR))

    def is_there(self) -> bool:
        """Return False if the directory has been removed since `lock`."""
        try:
            (self.directory / "lock").stat()
        except FileNotFoundError:
            return False
        return True

    def load(self) -> Ledger:
        """Read all records, and erase what no record needs. That needs the `lock`."""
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
        if isinstance(record := writes.record, Save):
            text = json.dumps({"version": FORMAT_VERSION, **records.encode(record.request)})
            write_atomically(self._locate(record.request.name, Part.RECORD), text, is_synced=True)
        else:
            self._locate(*record).unlink(missing_ok=True)
        sync_directory(self.directory)
        for each in writes.then:
            self.erase(each)

    def erase(self, write: Erase) -> None:
        """For a file that no record needs. If it stays, the next `load` tries again."""
        try:
            self._locate(*write).unlink(missing_ok=True)
        except OSError as error:
            log.warning("cannot erase %s: %s", error.filename, error.strerror)

    def erase_unaccepted(self, name: str) -> None:
        if not self._locate(name, Part.RECORD).exists():
            self.erase(Erase(name, Part.REQUEST))

    def create(self, name: str, part: Part) -> BinaryIO:
        """Return an empty file, with its lock. `write` fills it, and `sync` completes it."""
        file = _open(self._locate(name, part), os.O_CREAT | os.O_TRUNC | os.O_RDWR)
        fcntl.flock(file, fcntl.LOCK_EX)
        return file

    def sync(self, file: BinaryIO) -> None:
        os.fsync(file.fileno())
        sync_directory(self.directory)

    def require(self, name: str, part: Part) -> None:
        """Raise an `OSError` unless the file is there."""
        self._locate(name, part).stat()

    def hold(self, request: StoredRequest) -> tuple[BinaryIO, RequestHead] | None:
        """Return the locked file of a request, or None if a gateway holds it. Raise a `DamagedFileError`."""
        if (file := _lock(self._open_whole(request.name, Part.REQUEST, request.file_bytes))) is None:
            return None
        try:
            line = os.pread(file.fileno(), min(request.file_bytes - request.size, MAX_HEAD_BYTES), 0)
            return file, records.loads(RequestHead, line)
        except (OSError, *records.DAMAGED) as error:
            file.close()
            raise DamagedFileError(self._locate(request.name, Part.REQUEST)) from error

    def is_held(self, name: str) -> bool:
        with suppress(FileNotFoundError):
            if (file := _lock(_open(self._locate(name, Part.REQUEST), os.O_RDONLY))) is None:
                return True
            file.close()
        return False

    def read_answer(self, name: str, *, file_bytes: int, offset: int, max_bytes: int) -> bytes:
        """Return a piece of an answer's file, or raise a `DamagedFileError`."""
        with self._open_whole(name, Part.ANSWER, file_bytes) as file:
            return os.pread(file.fileno(), max_bytes, offset)

    def _open_whole(self, name: str, part: Part, size: int) -> BinaryIO:
        path = self._locate(name, part)
        with suppress(FileNotFoundError, PermissionError, IsADirectoryError):
            if os.fstat((file := _open(path, os.O_RDONLY)).fileno()).st_size == size:
                return file
            file.close()
        raise DamagedFileError(path)

    def _read_record(self, name: str) -> StoredRequest | None:
        """Return None for a record of a later version, whose files must stay as they are."""
        path = f"{self.directory}/{name}.{Part.RECORD}"
        try:
            with open(path, "rb", buffering=0) as file:  # noqa: PTH123 - as in `load`
                document = json.loads(file.read())
            if document["version"] > FORMAT_VERSION:
                log.warning("%s has version %d, so its request is left alone", path, document["version"])
                return None
            if (request := records.decode(StoredRequest, document)).name == name:
                return request
        except (OSError, *records.DAMAGED) as error:
            if isinstance(error, OSError) and error.errno in _PASSING_ERRORS:
                raise
        log.warning("%s is damaged, so its request has failed", path)
        return replace_damaged(name, written_at=os.lstat(path).st_mtime)

    def _locate(self, name: str, part: Part) -> Path:
        return self.directory / f"{name}.{part}"


def write(file: BinaryIO, data: bytes, offset: int) -> None:
    """After an `OSError`, the same call may be made again."""
    view = memoryview(data)
    while view:
        written = os.pwrite(file.fileno(), view, offset)
        view, offset = view[written:], offset + written


def _open(path: Path, flags: int) -> BinaryIO:
    return open(path, "rb", buffering=0, opener=lambda at, _: os.open(at, flags | os.O_CLOEXEC, PRIVATE_MODE))


def _lock(file: BinaryIO) -> BinaryIO | None:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        file.close()
        return None
    return file
