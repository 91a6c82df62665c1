"""The checker with which tests judge histories: it finds each kind of fault, and accepts all that a register does."""

from __future__ import annotations

import random
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.linearizability import (
    ANYTHING,
    MISSING,
    UNCHANGED,
    Operation,
    delete,
    exchange,
    fault_in,
    read,
    write,
)

ACCEPTED = {
    "nothing": [],
    "a missing value": [read(MISSING, 0, 1)],
    "one after the other": [write(1, 0, 1), read(1, 2, 3), exchange(1, 2, 4, 5), delete(6, 7), read(MISSING, 8, 9)],
    "a read beside a write finds the old value": [write(1, 0, 1), write(2, 2, 5), read(1, 3, 4)],
    "a read beside a write finds the new value": [write(1, 0, 1), write(2, 2, 5), read(2, 3, 4)],
    "an unanswered write that never takes effect": [write(1, 0, 1), write(2, 2), read(1, 3, 4), read(1, 8, 9)],
    "an unanswered write that takes effect late": [write(1, 0, 1), write(2, 2), read(1, 3, 4), read(2, 8, 9)],
    "unanswered writes that build on each other": [exchange(1, 2, 1), exchange(MISSING, 1, 0), read(2, 8, 9)],
    "an unanswered deletion": [write(1, 0, 1), delete(2), write(2, 3, 4), read(2, 5, 6), read(MISSING, 7, 8)],
}
REFUSED = {
    "a lost write": [write(1, 0, 1), read(MISSING, 2, 3)],
    "a stale read": [write(1, 0, 1), write(2, 2, 3), read(2, 4, 5), read(1, 6, 7)],
    "a stale read beside the write": [write(1, 0, 1), write(2, 2, 9), read(2, 3, 4), read(1, 5, 6)],
    "a value that was never written": [write(1, 0, 1), read(7, 2, 3)],
    "a write that takes effect twice": [write(1, 0, 1), write(2, 2, 3), read(2, 4, 5), read(1, 6, 7), read(2, 8, 9)],
    "an unanswered write that takes effect twice": [
        *(write(1, 0), read(1, 1, 2), write(2, 3, 4)),
        *(read(1, 5, 6), write(3, 7, 8), read(1, 9, 10)),
    ],
    "two writes in the wrong order": [write(1, 0, 1), write(2, 2, 3), read(1, 4, 5)],
    "a write before its begin": [read(1, 0, 1), write(1, 2, 3)],
    "an unanswered write before its begin": [read(1, 0, 1), write(1, 2)],
    "two conditional writes on the same value": [write(1, 0, 1), exchange(1, 2, 2, 9), exchange(1, 3, 2, 9)],
    "a conditional write on an old value": [write(1, 0, 1), write(2, 2, 3), exchange(1, 3, 4, 5)],
    "a deleted value that comes back": [write(1, 0, 1), delete(2, 3), read(1, 4, 5)],
}


@pytest.mark.parametrize("name", ACCEPTED)
def test__history_of_a_register__is_accepted(name: str) -> None:
    assert not fault_in(ACCEPTED[name])


@pytest.mark.parametrize("name", REFUSED)
def test__planted_fault__is_refused(name: str) -> None:
    assert fault_in(REFUSED[name])


def simulated(seed: int, *, clients: int, operations: int, lost: float = 0.1) -> list[Operation]:
    """Return what clients see of a register whose requests and answers are delayed, and sometimes lost."""
    chance = random.Random(seed)
    requests = []
    for client in range(clients):
        now = 0.0
        for number in range(operations):
            begin = now + chance.random()
            effect = begin + chance.random()
            end = effect + chance.random()
            is_answered = chance.random() > lost
            if not is_answered and chance.random() < 0.5:
                # It takes effect long after the client has given up.
                effect += 10 * chance.random()
            requests.append((effect, begin, end if is_answered else float("inf"), f"{client}-{number}"))
            now = end
    value, history = MISSING, []
    for _, begin, end, name in sorted(requests):
        finds, leaves = chance.choice(
            [(value, UNCHANGED), (ANYTHING, name), (value, name), (ANYTHING, MISSING), (value, MISSING)]
        )
        history.append(Operation(begin=begin, end=end, finds=finds, leaves=leaves))
        if end < float("inf") or chance.random() < 0.5:
            value = value if leaves == UNCHANGED else leaves
    return history


@given(seed=st.integers(0, 2**32), clients=st.integers(1, 6))
def test__register_with_delays_and_losses__is_accepted(seed: int, clients: int) -> None:
    assert not fault_in(simulated(seed, clients=clients, operations=30))


def test__thousands_of_operations__are_accepted_and_one_wrong_read_is_found() -> None:
    history = simulated(1, clients=5, operations=1000, lost=0.01)
    assert not fault_in(history)
    reads = [each for each in history if each.leaves == UNCHANGED and each.end < float("inf")]
    history.append(read("never written", reads[9].begin, reads[9].end))
    assert fault_in(history)


def in_some_order(history: list[Operation]) -> bool:
    """Return whether an order explains a history, by trying all."""
    if any(_explains(order) for order in permutations(history)):
        return True
    # An unanswered operation may have had no effect.
    return any(
        in_some_order([*history[:number], *history[number + 1 :]])
        for number, each in enumerate(history)
        if each.end == float("inf")
    )


def _explains(order: tuple[Operation, ...]) -> bool:
    value, begin = MISSING, 0.0
    for each in order:
        begin = max(begin, each.begin)
        if each.end < begin or each.finds not in (ANYTHING, value):
            return False
        value = value if each.leaves == UNCHANGED else each.leaves
    return True


VALUES = st.sampled_from([MISSING, 1, 2])
OPERATIONS = st.builds(
    lambda begin, lasts, finds, leaves: Operation(begin=begin, end=begin + lasts, finds=finds, leaves=leaves),
    st.integers(0, 9),
    st.sampled_from([1.5, 3.5, 6.5, float("inf")]),
    VALUES | st.just(ANYTHING),
    VALUES | st.just(UNCHANGED),
)


@given(st.lists(OPERATIONS, max_size=5))
def test__any_short_history__is_judged_as_by_trying_all_orders(history: list[Operation]) -> None:
    assert (not fault_in(history)) == in_some_order(history)
