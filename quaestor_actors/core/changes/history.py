"""Defines the history of a cluster's configurations: when each was applied, by whom, and its outcome."""

from __future__ import annotations

from typing import Final

from quaestor_actors.core.changes.verdict import Canary, ChangeStep
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.states import ConfigurationOutcome
from quaestor_actors.util.data_classes import dataclass

APPLIED_BY_FILE_WATCHER_TEXT: Final = "the files were saved"
"""The origin that the history records for a configuration that was applied by the file watcher."""


_REVERTED_OUTCOMES: Final = frozenset({ConfigurationOutcome.ROLLED_BACK, ConfigurationOutcome.ABORTED})


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryEntry:
    """A configuration that was in force, or on trial."""

    number: int
    """The number of the configuration in the history, from 1."""
    at: float
    """When the configuration was applied, in seconds since the epoch."""
    by: str
    """The name of the user who applied the configuration."""
    how: str
    """How the configuration was applied, in words: `launched`, `the file was saved`, `rollback to 5`."""
    configuration: Configuration
    actions: tuple[str, ...] = ()
    """Readable descriptions of the changes that the configuration made, without secrets."""
    former: int | None = None
    """The number of the last good configuration when this one was applied, or None if there was none."""
    canary: Canary | None = None
    """The limit on how many members get the configuration as a canary, or None if all get it.

    It applies to each changed agent, until an operator decides.
    """
    result: ConfigurationOutcome = ConfigurationOutcome.TRIAL
    reason: str = ""
    """Why the configuration has this result, in words."""
    judged_at: float | None = None
    """The time at which the configuration got its verdict, or None while it is on trial."""
    rolled_back_from_number: int | None = None
    """The number of the configuration from which an operator has rolled back to this one, or None.

    After such a rollback, the configuration files still contain that other configuration. None means that they contain
    this one.
    """
    steps: tuple[ChangeStep, ...] | None = None
    """The steps in which this configuration is rolled out, or None in entries from quaestor 0.2.0."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationHistory:
    """The history entries of a cluster, the oldest first."""

    entries: tuple[HistoryEntry, ...] = ()
    unreadable_files: tuple[str, ...] = ()
    """The damaged files of the history, each with the reason."""

    def find_entry(self, number: int) -> HistoryEntry | None:
        """Return the entry with this number, or None if there is none or it was removed as too old."""
        return next((each for each in self.entries if each.number == number), None)

    @property
    def last_good_entry(self) -> HistoryEntry | None:
        """The entry to which a failed change rolls back, or None if no configuration was proven yet."""
        return next((each for each in reversed(self.entries) if each.result is ConfigurationOutcome.GOOD), None)

    @property
    def previous_good_entry(self) -> HistoryEntry | None:
        """The last good entry before the one in force, or None if there is none or it was removed as too old."""
        current = self.entry_in_force
        return None if current is None or current.former is None else self.find_entry(current.former)

    @property
    def entry_in_force(self) -> HistoryEntry | None:
        """The entry of the configuration that the cluster runs or has on trial, or None if there is none.

        It is not stored, but derived from the entries' outcomes. So writing one file changes both the outcome and the
        entry in force, and a crash cannot leave them inconsistent.
        """
        latest = self.entries[-1] if self.entries else None
        return self.last_good_entry if latest is not None and latest.result in _REVERTED_OUTCOMES else latest
