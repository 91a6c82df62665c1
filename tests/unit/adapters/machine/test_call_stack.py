"""Calls below `with_preallocated_call_stack` need no new memory, however deep they are."""

from __future__ import annotations

import resource
from collections.abc import Callable

from quaestor_actors.adapters.machine.call_stack import with_preallocated_call_stack

CALLS = 200


def test__call_at_any_depth__maps_no_memory() -> None:
    # Without room, one depth of a hundred or so costs each call a page.
    assert max(faults_by_depth()) >= CALLS
    assert max(with_preallocated_call_stack(faults_by_depth)()) < CALLS / 2


def faults_by_depth() -> list[int]:
    return [at_depth(depth, faults_of_calls) for depth in range(300)]


def at_depth(depth: int, action: Callable[[], int]) -> int:
    return at_depth(depth - 1, action) if depth else action()


def faults_of_calls() -> int:
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for _ in range(CALLS):
        nothing()
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before


def nothing() -> None:
    pass
