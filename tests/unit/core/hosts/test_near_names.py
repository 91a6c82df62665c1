"""What messages suggest in place of a name that no member has."""

from __future__ import annotations

import pytest

from quaestor_actors.core.hosts.near_names import suggest_names

MEMBERS = ("Worker/1", "Worker/2", "Store/1")
AGENTS = "Its agents: Worker, Store"


@pytest.mark.parametrize(
    ("unknown", "sentence"),
    [
        ("Wroker", f"Did you mean Worker? {AGENTS}"),
        ("Wroker/2", f"Did you mean Worker/2? {AGENTS}"),
        ("worker-2", f"Did you mean Worker/2? {AGENTS}"),
        ("Worker2", f"Did you mean Worker/2? {AGENTS}"),
        ("Stroe/7", f"Did you mean Store? {AGENTS}"),
        ("Worker/9", "Its members: Worker/1, Worker/2"),
        ("2", "Its members: Worker/1, Worker/2, Store/1"),
        ("Worker/1,Worker/2", "Names are separated by spaces"),
        ("Database", AGENTS),
        ("", AGENTS),
    ],
)
def test__instead_of__a_near_name_first_and_then_what_there_is(unknown: str, sentence: str) -> None:
    assert suggest_names(unknown, MEMBERS) == sentence


def test__instead_of__many_members__names_the_first_ones() -> None:
    members = [f"Worker/{number}" for number in range(1, 1001)]
    assert suggest_names("Worker/x", members).endswith("Worker/7, Worker/8 and 992 more")


def test__instead_of__no_members__names_the_agents() -> None:
    assert suggest_names("Storr", (), ["Store"]) == "Did you mean Store? Its agents: Store"
    assert suggest_names("Store", ()) == "It has no agents"
