"""Parses etcd's write-ahead log to find its member ID, its etcd version, and whether a leader was ever elected.

The format is the same in etcd 3.4 to 3.6 (`server/storage/wal`). A file is a sequence of records, each a length
followed by a protobuf message. The first record holds a checksum, and the second the IDs of the member and its cluster.
"""

from __future__ import annotations

import mmap
import os
import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from quaestor_actors.core.etcd.known_bugs import Version, parse_version

if TYPE_CHECKING:
    from pathlib import Path

_IDENTITY: Final = 1
_ENTRY: Final = 2
_SNAPSHOT: Final = 5
"""These three are types of records."""
_HEAD_BYTES: Final = 65_536
_LENGTH_MASK: Final = (1 << 56) - 1
"""The bits above it in a record's header count the padding."""
_FIRST_TERM: Final = 1
"""The Raft term of the log entries that a new etcd cluster's members write before the first election."""
_VERSION_KEY: Final = b"/0/version"
"""The key in etcd's v2 store under which the cluster's version is set, up to etcd 3.5."""
_VERSION_FIELD: Final = 1300
"""The protobuf field number of `cluster_version_set`, which sets the cluster's version from etcd 3.6 on."""
_MAY_SET_VERSION: Final = re.compile(_VERSION_KEY + rb"|\xa2\x51")
"""It matches both forms of such a record, and few others. Decoding all records would take seconds."""
_MAX_VERSION_BYTES: Final = 128

_MORE_BIT: Final = 128


class DataOwner(NamedTuple):
    cluster_id: str
    member_id: str


def has_write_ahead_log(directory: Path) -> bool:
    """A directory that exists and cannot be read counts as having a log."""
    try:
        return any(each.suffix == ".wal" for each in directory.iterdir())
    except OSError:
        return os.path.exists(directory)  # noqa: PTH110 - `Path.exists` raises if a directory may not be entered


def read_data_owner(directory: Path) -> DataOwner | None:
    """Return the etcd member that has written the log in a directory, or None if no log is readable."""
    try:
        first = islice(_records(_read_head(max(directory.glob("*.wal")))), 2)
        return next(filter(None, map(_parse_owner, first)), None)
    except OSError, ValueError, struct.error, IndexError:
        return None


def has_had_leader(directory: Path) -> bool:
    """Return whether an etcd member's write-ahead log shows that it has ever worked under an elected leader.

    Such a member may have acknowledged writes. If the log cannot be read, the result is True.
    """
    try:
        oldest = min(directory.glob("*.wal"))
        # The first file is called SEQUENCE-INDEX.wal, with zeros.
        return bool(oldest.stem.strip("0-")) or any(map(_is_after_election, _records(_read_head(oldest))))
    except OSError, ValueError, struct.error, IndexError:
        return True


def is_log_blank(directory: Path) -> bool:
    """Return whether a log is missing, or has only the three records with which etcd creates it.

    Raises:
        OSError: the file cannot be read.
    """
    files = list(directory.glob("*.wal"))
    if len(files) != 1 or files[0].stem.strip("0-"):
        return not files
    try:
        # When etcd opens a log, it cuts off the zeros and adds them again. A kill in between leaves none.
        records = list(_records(_read_head(files[0]) + bytes(8)))
        types = [_parse_fields(each).get(1) for each in records[1:]]
        return types == [_IDENTITY, _SNAPSHOT] and not _is_after_election(records[2])
    except ValueError, struct.error, IndexError:
        return False


def read_log_version(directory: Path) -> Version:
    """Return the cluster's minor version as last set in the newest write-ahead log file.

    The version is empty if that file sets none.

    Raises:
        OSError: the file cannot be read.
    """
    version: Version = ()
    # There may be no file, and the last record may be torn.
    with (
        suppress(FileNotFoundError, ValueError, struct.error, IndexError),
        max(directory.glob("*.wal")).open("rb") as stream,
        mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ) as content,
    ):
        for record in _records(content):
            if len(record) < _MAX_VERSION_BYTES and _MAY_SET_VERSION.search(record):
                version = parse_version(_read_version(record).decode("ascii", "ignore"))[:2] or version
    return version


def _read_version(record: bytes) -> bytes:
    """Return the cluster version that a log record sets, or empty bytes for any other record."""
    fields = _parse_fields(record)
    request = _parse_fields(_get_bytes(_parse_fields(_get_bytes(fields, 3)), 4)) if fields.get(1) == _ENTRY else {}
    if request.get(3) == _VERSION_KEY and request.get(2) == b"PUT":
        return _get_bytes(request, 4)
    return _get_bytes(_parse_fields(_get_bytes(request, _VERSION_FIELD)), 1)


def _get_bytes(fields: dict[int, int | bytes], number: int) -> bytes:
    return value if isinstance(value := fields.get(number), bytes) else b""


def _read_head(file: Path) -> bytes:
    with file.open("rb") as stream:
        return stream.read(_HEAD_BYTES)


def _records(head: bytes | mmap.mmap) -> Iterator[bytes]:
    """Yield the records of a write-ahead log file, up to the zeros that follow the last one.

    Raises:
        struct.error: there are more records than the head has.
    """
    at = 0
    while field := struct.unpack_from("<Q", head, at)[0]:
        length = field & _LENGTH_MASK
        yield head[at + 8 : at + 8 + length]
        at += 8 + (length + 7) // 8 * 8


def _is_after_election(record: bytes) -> bool:
    match _parse_fields(record):
        case {1: kind, 3: bytes() as entry} if kind == _ENTRY:
            return int(_parse_fields(entry).get(2, 0)) > _FIRST_TERM
        case {1: kind, 3: bytes() as snapshot} if kind == _SNAPSHOT:
            return int(_parse_fields(snapshot).get(1, 0)) > 0
    return False


def _parse_owner(record: bytes) -> DataOwner | None:
    fields = _parse_fields(record)
    data = fields.get(3)
    if fields.get(1) != _IDENTITY or not isinstance(data, bytes):
        return None
    match _parse_fields(data):
        case {1: int() as member, 2: int() as cluster}:
            return DataOwner(member_id=f"{member:x}", cluster_id=f"{cluster:x}")
    return None


def _parse_fields(message: bytes) -> dict[int, int | bytes]:
    """Return the fields of a protobuf message that are numbers or bytes, by field number."""
    fields: dict[int, int | bytes] = {}
    at = 0
    while at < len(message):
        key, at = _parse_varint(message, at)
        value, at = _parse_varint(message, at)
        if key & 7 == 0:
            fields[key >> 3] = value
        else:
            fields[key >> 3] = message[at : at + value]
            at += value
    return fields


def _parse_varint(message: bytes, at: int) -> tuple[int, int]:
    """Return the value at a position, and the position after it."""
    number = shift = 0
    while message[at] & _MORE_BIT:
        number |= (message[at] & ~_MORE_BIT) << shift
        at, shift = at + 1, shift + 7
    return number | message[at] << shift, at + 1
