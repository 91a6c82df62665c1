"""Reads an etcd database file to find its etcd version, and whether it was ever used.

The file is a bbolt database: two header pages, of which the later one names the root of a tree of buckets. Each bucket
is a tree of pages, or has its only page inside its own entry. Numbers have the machine's byte order.
"""

from __future__ import annotations

import mmap
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from quaestor_actors.core.etcd.known_bugs import Version, parse_version

_HEADER: Final = struct.Struct("=16xI4xI4xQ24xQ")
"""The magic number, the page size, the root page and the transaction number."""
_MAGIC: Final = 0xED0CDAED
_PAGE: Final = struct.Struct("=8xHH4x")
"""The kind of a page, and its number of elements."""
_BRANCH_PAGE_KIND: Final = 1
_LEAF_PAGE_KIND: Final = 2
_BRANCH: Final = struct.Struct("=8xQ")
_LEAF: Final = struct.Struct("=4xIII")
"""The offset to the key, the size of the key, and the size of the value, which comes right after the key."""
_BUCKET: Final = struct.Struct("=Q8x")
_FIRST_WITH_TERM: Final = (3, 5)
"""From this version on, etcd stores the Raft term in its database, even in a cluster with older members."""


def read_database_version(file: Path) -> Version:
    """Return the oldest minor version of etcd that may open a database file.

    The version is empty if the file is missing or damaged, or does not tell.

    Raises:
        OSError: the file cannot be read.
    """
    cluster, meta = _read_buckets(file, b"cluster", b"meta") or ({}, {})
    stored = (cluster.get(b"clusterVersion", b""), meta.get(b"storageVersion", b""))
    versions = [parse_version(each.decode("ascii", "ignore"))[:2] for each in stored]
    return max([*versions, _FIRST_WITH_TERM if b"term" in meta else ()])


def is_database_blank(file: Path) -> bool:
    """Return whether an etcd database file exists, is intact, and has neither a member nor a key.

    Raises:
        OSError: the file cannot be read.
    """
    buckets = _read_buckets(file, b"members", b"cluster")
    # Keys may be many, so they are read only if there is nothing else.
    return buckets == [{}, {}] and _read_buckets(file, b"key") == [{}]


def _read_buckets(file: Path, *names: bytes) -> list[dict[bytes, bytes]] | None:
    """Return the content of the named bbolt buckets, or None if the database is missing or damaged."""
    try:
        with file.open("rb") as stream, mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ) as content:
            return _parse_buckets(content, *names)
    except FileNotFoundError, ValueError, struct.error, OverflowError, RecursionError:
        return None


def _parse_buckets(content: mmap.mmap, *names: bytes) -> list[dict[bytes, bytes]]:
    _, page_size, _, _ = _HEADER.unpack_from(content)
    headers = (_HEADER.unpack_from(content, at) for at in (0, page_size))
    _, root = max((transaction, page) for magic, _, page, transaction in headers if magic == _MAGIC)

    def walk(source: mmap.mmap | bytes, start: int) -> Iterator[tuple[bytes, bytes]]:
        kind, count = _PAGE.unpack_from(source, start)
        if kind not in {_BRANCH_PAGE_KIND, _LEAF_PAGE_KIND}:
            raise ValueError(f"a page of kind {kind}")
        for number in range(count):
            at = start + _PAGE.size + number * _LEAF.size
            if kind == _BRANCH_PAGE_KIND:
                yield from walk(content, _BRANCH.unpack_from(source, at)[0] * page_size)
            else:
                distance, key_size, value_size = _LEAF.unpack_from(source, at)
                value_at = at + distance + key_size
                yield source[at + distance : value_at], source[value_at : value_at + value_size]

    def read_bucket(entry: bytes) -> dict[bytes, bytes]:
        (page,) = _BUCKET.unpack_from(entry)
        return dict(walk(content, page * page_size) if page else walk(entry, _BUCKET.size))

    buckets = dict(walk(content, root * page_size))
    return [read_bucket(buckets[name]) if name in buckets else {} for name in names]
