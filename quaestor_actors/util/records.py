"""Converts dataclasses to JSON and back by their annotations, so that a stored record is declared once.

A field is stored under its name, unless its annotation has a `Key`, `INLINE` or `NOT_STORED`. So a field that is
renamed needs a `Key` with its old name. Readers ignore unknown keys, and give missing ones the field's default, so
versions can read each other's records. Sets are stored sorted, and named tuples as lists.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, Final, NamedTuple, TypeVar, get_args, get_origin, get_type_hints

T = TypeVar("T")


class Key(NamedTuple):
    """The name under which a field is stored, as in `should_run: Annotated[bool, Key("wanted")]`."""

    name: str


NOT_STORED: Final = Key("")
"""Marks a field that has its default after reading."""
INLINE: Final = Key("*")
"""Marks a field whose own fields are stored among those of its owner, and only those that have a `Key`."""

DAMAGED: Final = (ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError)
"""What reading a damaged record may raise."""

_SCALARS: Final = frozenset({str, int, float, bool, NoneType})


def encode(value: Any) -> Any:
    """Return the JSON form of a value."""
    if type(value) in _SCALARS or isinstance(value, Enum):
        return value
    if isinstance(value, bytes):
        # Each byte that is not UTF-8 becomes a character of its own, so all other text stays readable.
        return value.decode(errors="surrogateescape")
    if is_dataclass(value):
        return _encode_fields(value, is_inline=False)
    if isinstance(value, Mapping):
        return {name: encode(each) for name, each in value.items()}
    items = map(encode, value)
    return sorted(items, key=str) if isinstance(value, frozenset | set) else list(items)


def dumps(value: object) -> str:
    """Return a value as one line of JSON."""
    return json.dumps(encode(value), separators=(",", ":"))


def are_stored_alike(first: Any, second: Any) -> bool:
    """Return whether two records have the same JSON form. That is quick if no stored field was replaced."""
    stored = _list_stored_fields(first.__class__, is_inline=False)
    is_untouched = all(getattr(first, each.name) is getattr(second, each.name) for each in stored)
    return is_untouched or encode(first) == encode(second)


def decode(kind: type[T], document: object) -> T:
    """Build a value of a type from its JSON form, or raise one of `DAMAGED`."""
    annotation: Any = kind
    value: T = _build_reader(annotation)(document)
    return value


def loads(kind: type[T], text: str | bytes) -> T:
    """Build a value of a type from JSON text, or raise one of `DAMAGED`."""
    return decode(kind, json.loads(text))


def load_version(kind: type[T], text: str, version: int, *, what: str) -> T:
    """Build a record from JSON text that has a `version` beside the record's keys.

    Raises:
        ValueError: the text has another version, or is no `what`, such as `record of a job`.
    """
    document = json.loads(text)
    try:
        if (found := document["version"]) == version:
            return decode(kind, document)
    except DAMAGED as error:
        raise ValueError(f"it is no {what} ({error!r})") from error
    raise ValueError(f"it has version {found}")


class _StoredField(NamedTuple):
    name: str
    key: Key
    kind: Any


@cache
def _list_stored_fields(kind: type, *, is_inline: bool) -> tuple[_StoredField, ...]:
    hints, found = get_type_hints(kind, include_extras=True), []
    for field in fields(kind):
        hint, key = hints[field.name], NOT_STORED if is_inline or not field.init else Key(field.name)
        if get_origin(hint) is Annotated:
            hint, key = get_args(hint)
        if key != NOT_STORED:
            found.append(_StoredField(field.name, key, hint))
    return tuple(found)


def _encode_fields(record: Any, *, is_inline: bool) -> dict[str, Any]:
    document: dict[str, Any] = {}
    for name, key, _ in _list_stored_fields(record.__class__, is_inline=is_inline):
        value = getattr(record, name)
        if key is INLINE:
            document |= _encode_fields(value, is_inline=True)
        else:
            document[key.name] = value if type(value) in _SCALARS else encode(value)
    return document


_Reader = Callable[[Any], Any]


@cache
def _build_reader(kind: Any) -> _Reader:
    """Look at a type only once, because that takes longer than reading a value."""
    origin, parts = get_origin(kind), get_args(kind)
    if origin is UnionType:
        read = _build_reader(parts[0])
        return lambda value: None if value is None else read(value)
    if origin in {Mapping, dict}:
        read = _build_reader(parts[1])
        return lambda value: {name: read(each) for name, each in value.items()}
    if origin is frozenset or ... in parts:
        read = _build_reader(parts[0])
        return lambda value: origin(map(read, _check(value, list | tuple)))
    if origin is tuple:
        readers = tuple(map(_build_reader, parts))
        return lambda value: tuple(read(each) for read, each in zip(readers, value, strict=True))
    if is_dataclass(kind):
        return _build_record_reader(kind, is_inline=False)
    if issubclass(kind, tuple):
        read = _build_reader(tuple.__class_getitem__(tuple(get_type_hints(kind).values())))
        return lambda value: kind(*read(value))
    if kind is bytes:
        return lambda value: _check(value, str).encode(errors="surrogateescape")
    if kind is float:
        return lambda value: float(_check(value, int | float))
    return kind if issubclass(kind, Enum) else lambda value: _check(value, kind)


def _build_record_reader(kind: Any, *, is_inline: bool) -> _Reader:
    stored = _list_stored_fields(kind, is_inline=is_inline)
    keyed = [(name, key.name, _build_reader(hint)) for name, key, hint in stored if key is not INLINE]
    inline = [(name, _build_record_reader(hint, is_inline=True)) for name, key, hint in stored if key is INLINE]

    def read_record(document: Any) -> Any:
        _check(document, Mapping)
        values = {name: read(document[key]) for name, key, read in keyed if key in document}
        return kind(**values, **{name: read(document) for name, read in inline})

    return read_record


def _check(value: Any, kind: Any) -> Any:
    if not isinstance(value, kind):
        raise TypeError(f"a value has the wrong type, {type(value).__name__}")
    return value
