"""Only a draft can be changed, and only until it is frozen."""

from dataclasses import FrozenInstanceError

import pytest

from quaestor_actors.util.drafts import draft, draftable, freeze


@draftable
class Tally:
    count: int = 0
    names: frozenset[str] = frozenset()


def test__changed_draft__becomes_a_new_state_and_leaves_the_old_one():
    before = Tally()
    tally = draft(before)
    tally.count += 1
    tally.names |= {"a"}

    assert freeze(tally, before) == Tally(count=1, names=frozenset("a"))
    assert before == Tally()


def test__unchanged_draft__gives_the_old_state_itself():
    before = Tally(count=1)

    assert freeze(draft(before), before) is before


def test__state_and_frozen_draft__refuse_assignments():
    before = Tally()
    tally = draft(before)
    freeze(tally, before)

    for state in (before, tally):
        with pytest.raises(FrozenInstanceError):
            state.count = 1
