"""The turns of many agents at starting members."""

from __future__ import annotations

from quaestor_actors.core.agent import start_slots
from quaestor_actors.core.agent.start_slots import MAX_START_SLOT_HOLD_S, StartSlots


def test__agents_wait__they_are_called_in_order_when_members_serve() -> None:
    turns = StartSlots(capacity=2)
    turns = start_slots.record(turns, "a", (10.0, 10.0), waits=False)
    for name in ("b", "c", "d"):
        turns = start_slots.record(turns, name, (), waits=True)
    assert start_slots.count_free(turns, 11.0) == 0
    assert start_slots.choose_next(turns, 11.0) == (("b",), 10.0 + MAX_START_SLOT_HOLD_S)
    turns = start_slots.record(turns, "a", (10.0,), waits=False)
    assert start_slots.choose_next(turns, 11.0) == (("b",), 11.0)
    turns = start_slots.record(turns, "a", (), waits=False)
    assert start_slots.choose_next(turns, 11.0) == (("b", "c"), 11.0)
    turns = start_slots.record(turns, "b", (11.0,), waits=False)
    assert start_slots.choose_next(turns, 11.0) == (("c",), 11.0)


def test__members_that_never_serve__hold_up_others_only_for_a_turn() -> None:
    turns = start_slots.record(StartSlots(capacity=2), "a", (10.0, 12.0), waits=True)
    assert start_slots.count_free(turns, 10.0 + MAX_START_SLOT_HOLD_S - 0.1) == 0
    assert start_slots.count_free(turns, 10.0 + MAX_START_SLOT_HOLD_S) == 1
    assert start_slots.count_free(turns, 12.0 + MAX_START_SLOT_HOLD_S) == 2


def test__nothing_has_changed__the_turns_are_the_same_object() -> None:
    turns = start_slots.record(StartSlots(capacity=2), "a", (10.0,), waits=True)
    assert start_slots.record(turns, "a", (10.0,), waits=True) is turns
    assert start_slots.record(turns, "b", (), waits=False) is turns
