"""The backup file format: JSON lines, with a header first and last a SHA-256 checksum of all lines before it.

Readers ignore unknown fields. A new kind of line needs a new version.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from hashlib import sha256
from sys import intern
from typing import Final, TypeVar

from quaestor_actors.core.backup.contents import Backup, JobHistoryKey
from quaestor_actors.core.job.record import JobHistory, format_job_record, parse_job_record
from quaestor_actors.core.peers.keys import GroupDataKey
from quaestor_actors.util import records

T = TypeVar("T")

FORMAT_NAME: Final = "quaestor-backup"
FORMAT_VERSION: Final = 1
FILE_PREFIX: Final = f'{{"format":"{FORMAT_NAME}",'.encode()
"""The first bytes of a backup file, in every version."""

_encode_json = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode


class UnusableBackupError(ValueError):
    """The file is damaged, cut off, or of a later version. The message says which."""


def format_backup(backup: Backup) -> Iterator[bytes]:
    checksum = sha256()
    for document in _iter_lines(backup):
        line = f"{_encode_json(document)}\n".encode(errors="backslashreplace")
        checksum.update(line)
        yield line
    yield _checksum_line(checksum.hexdigest())


def parse_header(line: bytes) -> Backup:
    """Return a `Backup` that has only the metadata of a file's first line, or raise UnusableBackupError."""
    try:
        document = json.loads(line)
        if (version := _field(document, "version", int)) == FORMAT_VERSION:
            return records.decode(Backup, document)
    except records.DAMAGED as error:
        raise _damage_error(line, 1) from error
    raise UnusableBackupError(f"has format {version}, and this version of quaestor reads format {FORMAT_VERSION}")


def parse_backup(lines: Iterable[bytes]) -> Backup:
    """Return the backup in the lines of a file, or raise UnusableBackupError."""
    rest = iter(lines)
    first = next(rest, b"")
    header, checksum = parse_header(first), sha256(first)
    values: dict[GroupDataKey, str] = {}
    jobs: dict[JobHistoryKey, JobHistory] = {}
    steps: dict[str, str] = {}
    for number, line in enumerate(rest, start=2):
        try:
            document: Mapping[str, object] = json.loads(line)
            if "sha256" in document:
                break
            if "job" in document:
                job = JobHistoryKey(_field(document, "job", str), _field(document, "host", str))
                jobs[job] = parse_job_record(_field(document, "record", str))
            elif "step" in document:
                steps[_field(document, "step", str)] = _field(document, "record", str)
            else:
                group, state = intern(_field(document, "group", str)), intern(_field(document, "state", str))
                name = GroupDataKey(group, state, _field(document, "key", str))
                values[name] = _field(document, "value", str)
        except records.DAMAGED as error:
            raise _damage_error(line, number) from error
        checksum.update(line)
    else:
        raise UnusableBackupError("is cut off: its checksum is missing")
    if line != _checksum_line(checksum.hexdigest()) or next(rest, None) is not None:
        raise UnusableBackupError("is damaged: it does not match its checksum")
    return replace(header, values=values, job_histories=jobs, steps=steps)


def _iter_lines(backup: Backup) -> Iterator[Mapping[str, object]]:
    yield {"format": FORMAT_NAME, "version": FORMAT_VERSION, **records.encode(backup)}
    for (group, state, key), value in backup.values.items():
        yield {"group": group, "state": state, "key": key, "value": value}
    for (agent, host), record in backup.job_histories.items():
        yield {"job": agent, "host": host, "record": format_job_record(record)}
    for agent, text in backup.steps.items():
        yield {"step": agent, "record": text}


def _checksum_line(checksum: str) -> bytes:
    return f"{_encode_json({'sha256': checksum})}\n".encode()


def _field(document: Mapping[str, object], name: str, kind: type[T]) -> T:
    if not isinstance(found := document[name], kind):
        raise TypeError(f"{name} is no {kind.__name__}")
    return found


def _damage_error(line: bytes, number: int) -> UnusableBackupError:
    what = "damaged" if line.endswith(b"\n") else "cut off"
    return UnusableBackupError(f"is {what} in line {number}")
