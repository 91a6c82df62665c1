"""An immutable mapping whose modified copies are cheap, because they share unchanged shards."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain
from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")

_SHARD_COUNT = 64
"""The number of dictionaries (shards) into which a `PersistentMap` is split.

A change copies only one shard and the tuple of shards. With thousands of entries, that is far cheaper than copying them
all.
"""


class PersistentMap(Mapping[K, V]):
    """An immutable, unordered mapping whose changed copies share most of their data."""

    __slots__ = ("_shards", "_size")

    def __init__(self, shards: tuple[dict[K, V], ...] = ({},) * _SHARD_COUNT, size: int = 0) -> None:
        """Wrap the given shards; without arguments, the mapping is empty."""
        self._shards = shards
        self._size = size

    def __getitem__(self, key: K) -> V:
        """Return the value of a key."""
        return self._shards[hash(key) % _SHARD_COUNT][key]

    def __iter__(self) -> Iterator[K]:
        """Return all keys."""
        return chain.from_iterable(self._shards)

    def __len__(self) -> int:
        """Return the number of entries."""
        return self._size

    def with_entry(self, key: K, value: V) -> PersistentMap[K, V]:
        """Return a copy in which the key has this value."""
        at = hash(key) % _SHARD_COUNT
        shard = {**self._shards[at], key: value}
        return PersistentMap(self._replace_shard(at, shard), self._size + len(shard) - len(self._shards[at]))

    def with_key_removed(self, key: K) -> PersistentMap[K, V]:
        """Return a copy without the key, which must be there."""
        at = hash(key) % _SHARD_COUNT
        shard = dict(self._shards[at])
        del shard[key]
        return PersistentMap(self._replace_shard(at, shard), self._size - 1)

    def with_changes(self, changes: Mapping[K, V | None]) -> PersistentMap[K, V]:
        """Return a copy with several keys set, where a value of None removes the key if it is there."""
        shards = list(self._shards)
        for key, value in changes.items():
            at = hash(key) % _SHARD_COUNT
            if shards[at] is self._shards[at]:
                shards[at] = dict(shards[at])
            if value is None:
                shards[at].pop(key, None)
            else:
                shards[at][key] = value
        return PersistentMap(tuple(shards), sum(map(len, shards)))

    def has_same_entries(self, other: PersistentMap[K, V]) -> bool:
        """Return whether two maps have the same keys and values, much faster than `==` does."""
        return self._size == other._size and self._shards == other._shards

    def _replace_shard(self, at: int, shard: dict[K, V]) -> tuple[dict[K, V], ...]:
        return (*self._shards[:at], shard, *self._shards[at + 1 :])
