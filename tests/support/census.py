"""Finds what an object keeps alive, to show that nothing of a removed thing stays in any of its tables."""

from __future__ import annotations

import gc
import logging
from collections import deque
from collections.abc import Iterator
from types import FunctionType, ModuleType

_OUTSIDE_PACKAGES = ("support.", "quaestor_actors.testing.", "thespian.", "asyncio.")
"""The fakes and libraries that lead from one object under test to all others."""


def find_mentions(root: object, word: str) -> list[str]:
    """Return the path to each text with this word that `root` keeps alive."""
    found = ((path, each) for path, each in _walk(root) if isinstance(each, str) and word in each)
    # A `ChunkedMap` drops the names of removed entries when they outnumber the others.
    return [f"{path} = {each!r}" for path, each in found if not path.endswith("._numbers<key>")]


def _walk(root: object) -> Iterator[tuple[str, object]]:
    # It holds the objects, so that no id is used twice.
    seen = {id(root): root}
    pending = deque([(type(root).__name__, root)])
    while pending:
        path, each = pending.popleft()
        yield path, each
        for step, child in _list_children(each):
            # The types of older Cythons have a descriptor there.
            module = type(child).__module__
            is_outside = (
                isinstance(child, type | ModuleType | logging.RootLogger)
                or not isinstance(module, str)
                or module.startswith(_OUTSIDE_PACKAGES)
            )
            if id(child) not in seen and not is_outside:
                seen[id(child)] = child
                pending.append((path + step, child))


def _list_children(parent: object) -> Iterator[tuple[str, object]]:
    if isinstance(parent, FunctionType):
        yield from ((f"<{parent.__name__}>", cell) for cell in parent.__closure__ or ())
        return
    # Other threads may change a dictionary during the walk, but not during a copy.
    if isinstance(parent, dict):
        # The collector does not report keys that are texts.
        yield from (("<key>", key) for key in dict.copy(parent))
    yield from ((f".{name}", value) for name, value in getattr(parent, "__dict__", {}).copy().items())
    for name in getattr(type(parent), "__slots__", ()):
        yield f".{name}", getattr(parent, name, None)
    yield from (("[]", child) for child in gc.get_referents(parent))
