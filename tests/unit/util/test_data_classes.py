"""Our decorator for dataclasses gives the same classes as the standard one."""

from __future__ import annotations

import dataclasses
import inspect
import pickle
from dataclasses import KW_ONLY, FrozenInstanceError, field, fields, replace
from types import FunctionType
from typing import Any, ClassVar

import pytest

from quaestor_actors.util import data_classes


def define(decorator: Any) -> Any:
    @decorator(frozen=True, slots=True)
    class Base:
        name: str
        port: int = 1
        _: KW_ONLY
        secret: str = field(default="", repr=False)

    @decorator(frozen=True, slots=True, kw_only=True)
    class Derived(Base):
        limit: ClassVar[int] = 3
        port: int = 2
        tags: list[str] = field(default_factory=list, hash=False)
        cached: int = field(default=0, compare=False)
        length: int = field(init=False)
        seen: tuple[int, ...] = field(init=False, default_factory=tuple)

        def __post_init__(self) -> None:
            object.__setattr__(self, "length", len(self.name))

    return Derived


def describe(kind: Any) -> list[object]:
    one = kind("a", secret="s", tags=["t"])  # noqa: S106 - no password
    others = (one, replace(one), replace(one, cached=1), replace(one, tags=[]), replace(one, port=3), "a")
    return [
        [(each.name, each.type, each.default, each.kw_only) for each in fields(kind)],
        [(name, each.kind, each.annotation) for name, each in inspect.signature(kind).parameters.items()],
        (kind.__slots__, kind.__match_args__, kind.limit, hasattr(one, "__dict__")),
        (repr(one), repr(kind("bc")), one.__getstate__(), kind("a").tags is kind("a").tags),
        [(one == other, hash(other)) for other in others],
    ]


def test__frozen_class__behaves_as_the_standard_one() -> None:
    assert describe(define(data_classes.dataclass)) == describe(define(dataclasses.dataclass))


@data_classes.dataclass(frozen=True, slots=True, kw_only=True)
class Place:
    host: str
    port: int = 80

    def __hash__(self) -> int:
        return self.port


def test__instance__is_frozen_keeps_its_own_methods_and_survives_pickling() -> None:
    place = Place(host="a")
    with pytest.raises(FrozenInstanceError):
        place.port = 1  # type: ignore[misc]  # the error under test
    with pytest.raises(FrozenInstanceError):
        del place.port
    assert hash(place) == 80
    assert pickle.loads(pickle.dumps(place)) == place  # noqa: S301 - our own bytes


def test__subclass_by_the_standard_decorator__inherits_the_fields() -> None:
    @dataclasses.dataclass(frozen=True, kw_only=True)
    class Named(Place):
        name: str

    assert dataclasses.astuple(Named(host="a", name="b")) == ("a", 80, "b")


def test__methods__are_compiled_at_their_first_use() -> None:
    kind = define(data_classes.dataclass)

    def list_compiled() -> list[str]:
        return [name for name in ("__init__", "__eq__", "__hash__") if isinstance(vars(kind)[name], FunctionType)]

    assert list_compiled() == []
    kind("a")
    assert list_compiled() == ["__init__"]
