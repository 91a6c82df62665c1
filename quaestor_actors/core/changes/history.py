"""The configurations that a cluster has had: when each began, by whom, and with what result."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from quaestor_actors.core.changes.verdict import Canary, ChangeStep
from quaestor_actors.core.configuration import Configuration

SAVED: Final = "the files were saved"
"""How a configuration has come that the file watch found."""


class Result(StrEnum):
    """How a configuration has turned out."""

    TRIAL = "on_trial"
    CANARY = "canary"
    """Some members have proven it, and the others wait for a person."""
    GOOD = "good"
    ROLLED_BACK = "rolled_back"
    """It failed, and the last good one came back."""
    PAUSED = "paused"
    """It failed, and waits for a person. The members that it has reached keep it."""
    REPLACED = "replaced"
    """The next one came before the end of its trial."""
    ABORTED = "aborted"
    """A person has ended its trial, and the last good one came back."""


_TAKEN_BACK: Final = frozenset({Result.ROLLED_BACK, Result.ABORTED})


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """A configuration that was in force, or on trial."""

    number: int
    """1, 2, ..."""
    at: float
    """Seconds since the epoch."""
    by: str
    """The name of the user."""
    how: str
    """The way in which it came, for people: `launched`, `the file was saved`, `rollback to 5`."""
    configuration: Configuration
    actions: tuple[str, ...] = ()
    """The changes that it made, for people, without secrets."""
    former: int | None = None
    """The last good one when it began; None: there was none."""
    canary: Canary | None = None
    """How many members of each changed agent have it until a person decides; None: all members get it."""
    result: Result = Result.TRIAL
    reason: str = ""
    """Why it has this result, for people."""
    judged_at: float | None = None
    """None: it is on trial."""
    set_aside: int | None = None
    """The configuration of the files, if a person has gone back from it to this one; None: the files have this one."""
    steps: tuple[ChangeStep, ...] | None = None
    """Its steps before the commit; None: version 0.2.0 has written it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Past:
    """The entries of a cluster, the oldest first."""

    entries: tuple[Entry, ...] = ()
    unreadable: tuple[str, ...] = ()
    """Damaged files among them, each with the reason."""

    def entry(self, number: int) -> Entry | None:
        """Return the entry of a number; None: there is none, or it was removed as too old."""
        return next((each for each in self.entries if each.number == number), None)

    @property
    def last_good(self) -> Entry | None:
        """The entry to which a failed change goes back; None: none was proven yet."""
        return next((each for each in reversed(self.entries) if each.result is Result.GOOD), None)

    @property
    def good_before(self) -> Entry | None:
        """The last good entry before the one in force; None: there is none, or it was removed as too old."""
        present = self.in_force
        return None if present is None or present.former is None else self.entry(present.former)

    @property
    def in_force(self) -> Entry | None:
        """The entry with which the cluster runs, or which is on trial there; None: there is none.

        It follows from the results. So one written file changes both, and a kill leaves no contradiction.
        """
        latest = self.entries[-1] if self.entries else None
        return self.last_good if latest is not None and latest.result in _TAKEN_BACK else latest
