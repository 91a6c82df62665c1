"""The configurations that a cluster has had: when each began, by whom, and with what result."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from quaestor_actors.core.changes.verdict import Canary, ChangeStep
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.states import ConfigurationOutcome

FILES_SAVED_ORIGIN: Final = "the files were saved"
"""The `HistoryEntry.how` of a configuration that the file watch found."""


_REVERTED_OUTCOMES: Final = frozenset({ConfigurationOutcome.ROLLED_BACK, ConfigurationOutcome.ABORTED})


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryEntry:
    """A configuration that was in force, or on trial."""

    number: int
    """The number of the configuration in the history, from 1."""
    at: float
    """When the configuration was applied, in seconds since the epoch."""
    by: str
    """The name of the user."""
    how: str
    """How the configuration was applied, in words: `launched`, `the file was saved`, `rollback to 5`."""
    configuration: Configuration
    actions: tuple[str, ...] = ()
    """The changes that the configuration made, in words and without secrets."""
    former: int | None = None
    """The number of the last good configuration when this one began; None: there was none."""
    canary: Canary | None = None
    """How many members of each changed agent get the configuration until an operator decides; None: all."""
    result: ConfigurationOutcome = ConfigurationOutcome.TRIAL
    reason: str = ""
    """Why the configuration has this result, in words."""
    judged_at: float | None = None
    """When the configuration got its result; None: it is on trial."""
    set_aside: int | None = None
    """The number of the files' configuration, if an operator rolled back from it; None: the files have this one."""
    steps: tuple[ChangeStep, ...] | None = None
    """The steps of the change before the commit; None: version 0.2.0 has written the entry."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationHistory:
    """The history entries of a cluster, the oldest first."""

    entries: tuple[HistoryEntry, ...] = ()
    unreadable_files: tuple[str, ...] = ()
    """The damaged files of the history, each with the reason."""

    def find_entry(self, number: int) -> HistoryEntry | None:
        """Return the entry of a number; None: there is none, or it was removed as too old."""
        return next((each for each in self.entries if each.number == number), None)

    @property
    def last_good(self) -> HistoryEntry | None:
        """The entry to which a failed change goes back; None: none was proven yet."""
        return next((each for each in reversed(self.entries) if each.result is ConfigurationOutcome.GOOD), None)

    @property
    def previous_good(self) -> HistoryEntry | None:
        """The last good entry before the one in force; None: there is none, or it was removed as too old."""
        current = self.in_force
        return None if current is None or current.former is None else self.find_entry(current.former)

    @property
    def in_force(self) -> HistoryEntry | None:
        """The entry with which the cluster runs, or which is on trial there; None: there is none.

        It follows from the results. So one written file changes both, and a kill leaves no contradiction.
        """
        latest = self.entries[-1] if self.entries else None
        return self.last_good if latest is not None and latest.result in _REVERTED_OUTCOMES else latest
