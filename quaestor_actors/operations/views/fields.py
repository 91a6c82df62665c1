"""Builds the documents of `-o json`, `-o yaml` and the HTTP API from their declarations.

A document is declared as a `TypedDict`. Its JSON follows from that by `build_document`, and its schema in
docs/reference/schemas by `make reference`. So its docstrings are for users:

- That of a field, or else that of the field's class, is the description in the schema.
- That of a whole output is the title of the schema.

A field is `NotRequired` if it may be missing, also in the output of an earlier version. A class is `final` if its
schema forbids further fields.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import field, replace
from functools import cache
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    NamedTuple,
    NotRequired,
    Protocol,
    TypedDict,
    TypeVar,
    Union,
    cast,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from quaestor_actors.operations.views.listing import SCHEMA_VERSION
from quaestor_actors.operations.views.text import format_timestamp
from quaestor_actors.util.data_classes import dataclass

_Document = TypeVar("_Document", bound=Mapping[str, object])
_Function = Callable[[Any, float], object]
"""A function of a view or a value, and of the time in seconds since the epoch."""


class Field:
    """What the type of a field does not say. It stands in `Annotated`, where a later one overrides an earlier one."""

    def __init__(
        self, source: str | _Function = "", *, convert: Callable[[Any], object] | None = None, **keywords: object
    ) -> None:
        """Describe a field.

        Args:
            source: the attribute of the view, if it has another name than the field, or a function of the view and the
                time. A path such as `tree.version` gives None if `tree` is None.
            convert: turns a value other than None into its JSON form.
            keywords: keywords of the JSON schema, such as `minimum`. `enum` and `examples` may be enumerations.
        """
        self.source, self.convert, self.keywords = source, convert, keywords


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """An annotation, taken apart."""

    kind: Any
    """The type without `NotRequired`, `Annotated` and `| None`."""
    is_required: bool = True
    is_nullable: bool = False
    source: str | _Function = ""
    convert: Callable[[Any], object] | None = None
    keywords: Mapping[str, Any] = field(default_factory=dict)


def read_shape(annotation: Any) -> Shape:
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is NotRequired:
        return replace(read_shape(arguments[0]), is_required=False)
    if origin in {Union, UnionType} and NoneType in arguments:
        others = tuple(each for each in arguments if each is not NoneType)
        return replace(read_shape(Union[others]), is_nullable=True)  # noqa: UP007 - `|` takes no tuple
    if origin is not Annotated:
        return Shape(kind=annotation)
    shape = read_shape(arguments[0])
    for each in arguments[1:]:
        source, convert = each.source or shape.source, each.convert or shape.convert
        shape = replace(shape, source=source, convert=convert, keywords={**shape.keywords, **each.keywords})
    return shape


def read_shapes(document: Any) -> dict[str, Shape]:
    """Return the shapes of a document's fields, in their order."""
    shapes = {key: read_shape(each) for key, each in get_type_hints(document, include_extras=True).items()}
    return shapes | {key: replace(shapes[key], is_required=False) for key in document.__optional_keys__}


def build_document(kind: type[_Document], view: object = None, /, now: float = 0.0, **values: object) -> _Document:
    """Return the document of a view, with the fields in the order of their declaration.

    Each field gets the view's attribute of its name. Nested views become documents in the same way. A field that is
    not required, and may not be null, is left out if its value is None.

    Args:
        kind: the declaration.
        view: has the attributes.
        now: seconds since the epoch, if a field depends on the time.
        values: take the place of attributes, by the names of the fields.
    """
    recipe = _get_recipe(kind, tuple(values))
    document = recipe.blank | values
    for key, name in recipe.attributes:
        document[key] = getattr(view, name)
    for key, compute in recipe.functions:
        document[key] = compute(view, now)
    for key, convert in recipe.converters:
        if document[key] is not None:
            document[key] = convert(document[key], now)
    for key in recipe.omitted_if_none:
        if document[key] is None:
            del document[key]
    return cast("_Document", document)


def build_optional_document(kind: type[_Document], view: object, now: float = 0.0) -> _Document | None:
    return None if view is None else build_document(kind, view, now)


class _Recipe(NamedTuple):
    """The fields of a document, sorted by the work that they need. A status may have thousands of documents."""

    blank: dict[str, object]
    attributes: list[tuple[str, str]]
    functions: list[tuple[str, _Function]]
    converters: list[tuple[str, _Function]]
    omitted_if_none: list[str]


@cache
def _get_recipe(kind: Any, given: tuple[str, ...]) -> _Recipe:
    shapes = read_shapes(kind)
    if unknown := [key for key in given if key not in shapes]:
        raise TypeError(f"{kind.__name__} has no field {unknown[0]}")
    sources = {key: _prepare_source(shape.source or key) for key, shape in shapes.items() if key not in given}
    return _Recipe(
        blank=dict.fromkeys(shapes),
        attributes=[(key, source) for key, source in sources.items() if isinstance(source, str)],
        functions=[(key, source) for key, source in sources.items() if callable(source)],
        converters=[(key, convert) for key, shape in shapes.items() if (convert := _prepare_converter(shape))],
        omitted_if_none=[key for key, shape in shapes.items() if not shape.is_required and not shape.is_nullable],
    )


def _prepare_source(source: str | _Function) -> str | _Function:
    if callable(source) or "." not in source:
        return source
    outer, inner = source.split(".")
    return lambda view, _now: None if (part := getattr(view, outer)) is None else getattr(part, inner)


def _prepare_converter(shape: Shape) -> _Function | None:
    if (convert := shape.convert) is not None:
        return lambda value, _now: convert(value)
    if is_typeddict(shape.kind):
        return lambda view, now: build_document(shape.kind, view, now)
    if get_origin(shape.kind) is Mapping:
        return lambda pairs, _now: dict(pairs)
    if get_origin(shape.kind) is not Sequence:
        return None
    if (convert_item := _prepare_converter(read_shape(get_args(shape.kind)[0]))) is None:
        return lambda items, _now: list(items)
    return lambda items, now: [convert_item(each, now) for each in items]


class _HasSince(Protocol):
    @property
    def since(self) -> float | None: ...


def _measure_age(view: _HasSince, now: float) -> float | None:
    return None if view.since is None else round(max(0.0, now - view.since), 3)


def rounded(digits: int) -> Field:
    return Field(convert=lambda number: round(number, digits))


Time = Annotated[str, Field(convert=format_timestamp, format="date-time")]
"""A time in ISO 8601, from seconds since the epoch."""
Age = Annotated[float, Field(_measure_age, minimum=0)]
"""The seconds since the view's `since`."""
Filled = Annotated[str, Field(convert=lambda text: text or None)]
"""A text that is null or missing where the view has an empty one."""
Count = Annotated[int, Field(minimum=0)]
Amount = Annotated[float, Field(minimum=0)]
Share = Annotated[float, Field(minimum=0, maximum=1)]
Percentage = Annotated[float, Field(minimum=0, maximum=100)]
Port = Annotated[int, Field(minimum=1, maximum=65535)]


class SchemaVersionField(TypedDict):
    """The beginning of every whole output."""

    schemaVersion: Annotated[int, Field(lambda _view, _now: SCHEMA_VERSION, const=SCHEMA_VERSION)]
    """Within one version, fields are only added."""


class OptionalHostNameField(TypedDict, total=False):
    """The host of an entry."""

    cluster_host: Filled
    """The host, in a cluster of several hosts; otherwise this is missing."""
