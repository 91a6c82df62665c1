"""Faults that only the history of many reads and writes shows."""

from __future__ import annotations

from repo.mutants.planting import Fault

_HISTORIES = ("tests/e2e/peers/test_histories.py",)

FAULTS_OF_HISTORIES = (
    Fault(
        name="histories: a member sends a write again after its daemon has ended",
        file="cluster/request.py",
        old='frozenset({"hand_over", "set"})',
        new='frozenset({"hand_over"})',
        tests=_HISTORIES,
    ),
    Fault(
        name="histories: a write that was not answered is repeated without a condition",
        file="core/peers/slots.py",
        old="return (*self.operations, put), (own, *self.transaction_conditions)",
        new="return (*self.operations, put), self.transaction_conditions",
        tests=_HISTORIES,
    ),
)
