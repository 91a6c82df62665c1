"""What several balancers know of one location, as one view."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quaestor_actors.actors.messages.loads import merge_loads
from quaestor_actors.actors.messages.view import LoadView

UNUSED = LoadView(service="W", address="a1:1", standing="offered", load=0.5)


def with_calls(ended: int, failed: int) -> LoadView:
    return replace(UNUSED, calls=(("", ended, failed),), error_rate=failed / ended, recent_calls=ended)


def merged(**answers: LoadView) -> LoadView:
    (found,) = merge_loads(["a1:1"], {host: [each] for host, each in answers.items()})
    return found


def test__reports_of_clients__are_added_up() -> None:
    found = merged(a1=replace(UNUSED, load=0.25), a2=with_calls(30, 0), a3=with_calls(10, 2))
    assert (found.load, found.calls) == (0.25, (("a2", 30, 0), ("a3", 10, 2)))
    assert found.error_rate == pytest.approx(0.05)


def test__reports_of_the_server__count_once() -> None:
    told = replace(with_calls(10, 2), counts_failures=True)
    found = merged(a1=with_calls(3, 3), a2=told, a3=told)
    assert (found.calls, found.error_rate) == ((("a2", 10, 2),), 0.2)


def test__ejection_by_any_balancer__counts_from_the_first_and_is_not_outweighed() -> None:
    first = replace(with_calls(5, 5), ejected_at=1.0, ejection="first")
    found = merged(a1=with_calls(100_000, 0), a2=replace(first, ejected_at=2.0, ejection="second"), a3=first)
    assert (found.ejected_at, found.ejection, found.error_rate) == (1.0, "first", 1.0)


def test__host_that_ignores_the_addresses__adds_none_of_its_own_members() -> None:
    other_scope = replace(UNUSED, scope="blue")
    answers = {"a1": [UNUSED, other_scope], "a2": [replace(UNUSED, address="a2:1")]}
    assert merge_loads(["a1:1"], answers) == (UNUSED, other_scope)
