"""The planted faults fit the code as it is now; that tests notice each of them is for `make mutants` to show."""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterator
from itertools import zip_longest

import pytest
from mutants.faults import FAULTS
from mutants.planting import ROOT, Fault


def statements(program: str, line: int) -> Iterator[str]:
    """Return the statements that reach a line or follow it, one by one: a dump of a whole file takes long."""
    return (ast.dump(each) for each in ast.parse(program).body if each.end_lineno >= line)


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test__planted_fault__is_another_program_in_one_place(fault: Fault) -> None:
    before = (ROOT / "quaestor_actors" / fault.file).read_text()
    after = fault.planted_in(before)
    line = before[: before.index(fault.old)].count("\n")
    assert any(old != new for old, new in zip_longest(statements(before, line), statements(after, line)))
    assert all((ROOT / test).exists() for test in fault.tests)


def test__planted_faults__have_names_of_their_own() -> None:
    assert set(Counter(fault.name for fault in FAULTS).values()) == {1}
