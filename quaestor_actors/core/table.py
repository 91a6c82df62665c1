"""An immutable mapping with cheap changes: a changed copy shares all but one of its parts with the original."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain
from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")

_PARTS = 64
"""With thousands of entries, copying one part and the tuple of parts costs little compared with one large dict."""


class Table(Mapping[K, V]):
    """The mapping. Its order is none in particular."""

    __slots__ = ("_parts", "_size")

    def __init__(self, parts: tuple[dict[K, V], ...] = ({},) * _PARTS, size: int = 0) -> None:
        """Take the parts; without arguments, the table is empty."""
        self._parts = parts
        self._size = size

    def __getitem__(self, key: K) -> V:
        """Return the value of a key."""
        return self._parts[hash(key) % _PARTS][key]

    def __iter__(self) -> Iterator[K]:
        """Return all keys."""
        return chain.from_iterable(self._parts)

    def __len__(self) -> int:
        """Return the number of entries."""
        return self._size

    def changed(self, key: K, value: V) -> Table[K, V]:
        """Return a copy in which the key has this value."""
        at = hash(key) % _PARTS
        part = {**self._parts[at], key: value}
        return Table(self._with(at, part), self._size + len(part) - len(self._parts[at]))

    def without(self, key: K) -> Table[K, V]:
        """Return a copy without the key, which must be there."""
        at = hash(key) % _PARTS
        part = dict(self._parts[at])
        del part[key]
        return Table(self._with(at, part), self._size - 1)

    def updated(self, changes: Mapping[K, V | None]) -> Table[K, V]:
        """Return a copy in which the keys have these values; None: the key is removed, if it is there."""
        parts = list(self._parts)
        for key, value in changes.items():
            at = hash(key) % _PARTS
            if parts[at] is self._parts[at]:
                parts[at] = dict(parts[at])
            if value is None:
                parts[at].pop(key, None)
            else:
                parts[at][key] = value
        return Table(tuple(parts), sum(map(len, parts)))

    def has_same_entries(self, other: Table[K, V]) -> bool:
        """Return whether the tables are equal; much faster than `==`."""
        return self._size == other._size and self._parts == other._parts

    def _with(self, at: int, part: dict[K, V]) -> tuple[dict[K, V], ...]:
        return (*self._parts[:at], part, *self._parts[at + 1 :])
