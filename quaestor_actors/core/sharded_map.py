"""Copies and compares read-only mappings with thousands of entries, of which an event adds or removes a few.

A small mapping is a plain dict, which is the quickest to read. A large one is split into shards by the hashes of its
keys, and a changed copy shares all other shards with the original. It has no order: `core.chunked_map` keeps one, but
copies its index for each new key.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, ValuesView
from itertools import chain
from typing import Any, Final, TypeVar

KeyT = TypeVar("KeyT")
ValueT = TypeVar("ValueT")

MAX_UNSHARDED_ENTRIES: Final = 64
_SHARD_COUNT: Final = 64
_MISSING: Final = object()


class _ShardedMap(Mapping[KeyT, ValueT]):  # noqa: PLW1641 - a mapping has no hash
    """An immutable mapping in which the hash of a key selects its shard."""

    __slots__ = ("length", "shards")

    def __init__(self, shards: list[dict[KeyT, ValueT]], length: int) -> None:
        self.shards = shards
        self.length = length

    def __getitem__(self, key: KeyT) -> ValueT:
        return self.shards[hash(key) % _SHARD_COUNT][key]

    def __contains__(self, key: object) -> bool:
        return key in self.shards[hash(key) % _SHARD_COUNT]

    def __iter__(self) -> Iterator[KeyT]:
        return chain.from_iterable(self.shards)

    def __len__(self) -> int:
        return self.length

    def __eq__(self, other: object) -> bool:
        return self.shards == other.shards if isinstance(other, _ShardedMap) else super().__eq__(other)

    def __repr__(self) -> str:
        return repr(dict(self))

    def get(self, key: KeyT, default: Any = None) -> Any:
        return self.shards[hash(key) % _SHARD_COUNT].get(key, default)

    def values(self) -> ValuesView[ValueT]:
        return _ShardedValues(self)


class _ShardedValues(ValuesView[ValueT]):
    """The values of a sharded map, which are read without hashing their keys."""

    __slots__ = ()
    _mapping: _ShardedMap[Any, ValueT]

    def __iter__(self) -> Iterator[ValueT]:
        return chain.from_iterable(map(dict.values, self._mapping.shards))


_NO_ENTRIES: Final = _ShardedMap[Any, Any]([{}] * _SHARD_COUNT, 0)


def copy_with(
    mapping: Mapping[KeyT, ValueT], entries: Mapping[KeyT, ValueT], removed: Collection[KeyT] = ()
) -> Mapping[KeyT, ValueT]:
    """Return a copy without the `removed` keys, which need not exist, and then with the entries added or replaced."""
    if not entries and not removed:
        return mapping
    if isinstance(mapping, _ShardedMap):
        return _copy_shards_with(mapping, entries, removed)
    plain = {**mapping}
    for key in removed:
        plain.pop(key, None)
    plain.update(entries)
    return plain if len(plain) <= MAX_UNSHARDED_ENTRIES else _copy_shards_with(_NO_ENTRIES, plain, ())


def _copy_shards_with(
    mapping: _ShardedMap[KeyT, ValueT], entries: Mapping[KeyT, ValueT], removed: Collection[KeyT]
) -> _ShardedMap[KeyT, ValueT]:
    original, length = mapping.shards, mapping.length
    shards = original.copy()
    for key in removed:
        number = hash(key) % _SHARD_COUNT
        if key in shards[number]:
            if shards[number] is original[number]:
                shards[number] = original[number].copy()
            del shards[number][key]
            length -= 1
    for key, value in entries.items():
        number = hash(key) % _SHARD_COUNT
        if (shard := shards[number]) is original[number]:
            shard = shards[number] = shard.copy()
        length -= len(shard)
        shard[key] = value
        length += len(shard)
    return _ShardedMap(shards, length)


def list_changed_keys(before: Mapping[KeyT, ValueT], after: Mapping[KeyT, ValueT]) -> list[KeyT]:
    """Return the keys that only one of two versions has, or that have another object in each."""
    if before is after:
        return []
    if isinstance(before, _ShardedMap) and isinstance(after, _ShardedMap):
        pairs = zip(before.shards, after.shards, strict=True)
        return [key for old, new in pairs if old is not new for key in list_changed_keys(old, new)]
    changed = [key for key, value in after.items() if before.get(key, _MISSING) is not value]
    return changed + [key for key in before if key not in after]
