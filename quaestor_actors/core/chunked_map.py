"""An immutable, ordered mapping for states with thousands of entries, of which an event changes a few.

A copy with a changed entry shares all other chunks with the original. So a copy, a comparison with an earlier version,
and a repeated query each visit only the entries of the changed chunks.
"""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterable, Iterator, Mapping, ValuesView
from itertools import chain, zip_longest
from typing import Any, Final, Generic, TypeVar

ValueT = TypeVar("ValueT")
ResultT = TypeVar("ResultT")

CHUNK_SIZE: Final = 64


class _Chunk(Generic[ValueT]):
    """Consecutive entries, and the results of the queries that have been run on them."""

    __slots__ = ("entries", "results")

    def __init__(self, entries: dict[str, ValueT]) -> None:
        self.entries = entries
        self.results: dict[Callable[[ValueT], Any], Any] = {}


class ChunkedMap(Mapping[str, ValueT]):
    """An immutable mapping from names to values, in the order of insertion.

    The functions of queries must be pure, defined once, and used for one kind of query, because their results are
    cached by function.
    """

    __slots__ = ("_chunks", "_length", "_numbers")

    def __init__(self, entries: Mapping[str, ValueT] | None = None) -> None:
        items = [] if entries is None else list(entries.items())
        self._chunks = tuple(_Chunk(dict(items[at : at + CHUNK_SIZE])) for at in range(0, len(items), CHUNK_SIZE))
        self._numbers: dict[str, int] = {}
        """The number of each name's chunk. Versions share this table, so it may have names that were removed."""
        for number, chunk in enumerate(self._chunks):
            self._numbers.update(dict.fromkeys(chunk.entries, number))
        self._length = len(items)

    def __getitem__(self, name: str) -> ValueT:
        return self._chunks[self._numbers[name]].entries[name]

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(chunk.entries for chunk in self._chunks)

    def __len__(self) -> int:
        return self._length

    def __repr__(self) -> str:
        return f"ChunkedMap({self._merge()!r})"

    def items(self) -> ItemsView[str, ValueT]:
        return self._merge().items()

    def values(self) -> ValuesView[ValueT]:
        return self._merge().values()

    def _merge(self) -> dict[str, ValueT]:
        merged: dict[str, ValueT] = {}
        for chunk in self._chunks:
            merged.update(chunk.entries)
        return merged

    def with_entries(self, entries: Mapping[str, ValueT]) -> ChunkedMap[ValueT]:
        """Return a copy in which these entries replace those with their names, or else come last."""
        if not entries:
            return self
        chunks, numbers, length = list(self._chunks), self._numbers, self._length
        copied: set[int] = set()
        for name, value in entries.items():
            if name not in self:
                if not chunks or len(chunks[-1].entries) >= CHUNK_SIZE:
                    chunks.append(_Chunk({}))
                numbers = dict(numbers) if numbers is self._numbers else numbers
                numbers[name] = len(chunks) - 1
                length += 1
            if (number := numbers[name]) not in copied:
                copied.add(number)
                chunks[number] = _Chunk(dict(chunks[number].entries))
            chunks[number].entries[name] = value
        return self._assemble(chunks, numbers, length)

    def with_content(self, entries: Mapping[str, ValueT]) -> ChunkedMap[ValueT]:
        """Return a map with exactly these entries, which shares the unchanged chunks if the names are the same."""
        current = self._merge()
        if list(current) != list(entries):
            return ChunkedMap(entries)
        pairs = zip(entries.items(), current.values(), strict=True)
        return self.with_entries({name: value for (name, value), old in pairs if value is not old})

    def remove_entry(self, name: str) -> ChunkedMap[ValueT]:
        """Return a copy without the entry of a name, which must exist."""
        chunks, number = list(self._chunks), self._numbers[name]
        chunks[number] = _Chunk(dict(chunks[number].entries))
        del chunks[number].entries[name]
        smaller = self._assemble(chunks, self._numbers, self._length - 1)
        # Removed names and emptied chunks must not pile up.
        is_sparse = max(len(self._numbers), len(chunks) * CHUNK_SIZE) > 2 * (len(smaller) + CHUNK_SIZE)
        return ChunkedMap(smaller) if is_sparse else smaller

    @classmethod
    def _assemble(cls, chunks: Iterable[_Chunk[ValueT]], numbers: dict[str, int], length: int) -> ChunkedMap[ValueT]:
        new = cls.__new__(cls)
        new._chunks, new._numbers, new._length = tuple(chunks), numbers, length  # noqa: SLF001 - its own class
        return new

    def list_changed_names(self, before: ChunkedMap[ValueT]) -> list[str]:
        """Return the names that are new or have another object than in an earlier version, then the removed ones."""
        if before is self:
            return []
        old: dict[str, ValueT] = {}
        new: dict[str, ValueT] = {}
        for first, second in zip_longest(before._chunks, self._chunks):
            if first is not second:
                old.update(first.entries if first else ())
                new.update(second.entries if second else ())
        changed = [name for name, value in new.items() if name not in old or old[name] is not value]
        return [*changed, *(name for name in old if name not in new)]

    def has_same_order(self, other: ChunkedMap[ValueT]) -> bool:
        """Return whether another version has the same names in the same order."""
        if self._numbers is other._numbers and self._length == other._length:
            pairs = zip(self._chunks, other._chunks, strict=True)
            return all(first is second or first.entries.keys() == second.entries.keys() for first, second in pairs)
        return list(self) == list(other)

    def count(self, predicate: Callable[[ValueT], object]) -> int:
        """Return the number of values for which a function is true."""
        return sum(map(len, self._select_by_chunk(predicate)))

    def select(self, predicate: Callable[[ValueT], object]) -> Iterator[ValueT]:
        """Iterate over the values for which a function is true."""
        return chain.from_iterable(self._select_by_chunk(predicate))

    def _select_by_chunk(self, predicate: Callable[[ValueT], object]) -> list[tuple[ValueT, ...]]:
        return self._query(predicate, lambda values: tuple(filter(predicate, values)))

    def collect(self, extract: Callable[[ValueT], ResultT | None]) -> set[ResultT]:
        """Return the distinct results of a function for all values, except None. They should be few."""
        return set().union(*self._query(extract, lambda values: set(map(extract, values)) - {None}))

    def find_minimum(self, extract: Callable[[ValueT], float | None]) -> float | None:
        """Return the lowest result of a function for all values, or None if all results are None."""
        minimums = self._query(extract, lambda values: _find_minimum(map(extract, values)))
        return _find_minimum(minimums)

    def _query(self, key: Callable[[ValueT], Any], compute: Callable[[Iterable[ValueT]], Any]) -> list[Any]:
        for chunk in self._chunks:
            if key not in chunk.results:
                chunk.results[key] = compute(chunk.entries.values())
        return [chunk.results[key] for chunk in self._chunks]


def _find_minimum(numbers: Iterable[float | None]) -> float | None:
    return min([number for number in numbers if number is not None], default=None)
