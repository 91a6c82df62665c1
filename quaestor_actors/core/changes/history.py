"""Defines the history of a cluster's configurations: when each was applied, by whom, and its outcome."""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, Final

from quaestor_actors.core.changes.request import ChangeOrigin
from quaestor_actors.core.changes.verdict import Canary, ChangeStep, ChangeStepKind
from quaestor_actors.core.configuration import Configuration, parse_release_name
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.states import ConfigurationOutcome
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import Key

_REVERTED: Final = frozenset({ConfigurationOutcome.ROLLED_BACK, ConfigurationOutcome.ABORTED})


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryEntry:
    """A configuration that was in force, or on trial."""

    number: int
    """From 1."""
    at: float
    """When it was applied, in seconds since the epoch."""
    by: str
    how: str
    """In words that begin with a `ChangeOrigin`."""
    configuration: Configuration
    actions: tuple[str, ...] = ()
    """What it has changed, for people, and without secrets."""
    former: int | None = None
    """The number of the last good configuration when this one was applied."""
    canary: Canary | None = None
    """So many members of each changed agent get it, until an operator decides."""
    result: ConfigurationOutcome = ConfigurationOutcome.TRIAL
    reason: str = ""
    judged_at: float | None = None
    """None while it is on trial."""
    rolled_back_from_number: Annotated[int | None, Key("set_aside")] = None
    """The number of the configuration from which an operator has rolled back to this one, or None.

    After such a rollback, the configuration files still contain that other configuration. None means that they contain
    this one.
    """
    steps: tuple[ChangeStep, ...] | None = None
    """None in the entries that 0.2.0 has written."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationHistory:
    """The history entries of a cluster, the oldest first."""

    entries: tuple[HistoryEntry, ...] = ()
    unreadable_files: tuple[str, ...] = ()
    """The damaged files of the history, each with the reason."""

    def find_entry(self, number: int) -> HistoryEntry | None:
        """Old entries are removed in time."""
        return next((each for each in self.entries if each.number == number), None)

    @property
    def latest_entry(self) -> HistoryEntry | None:
        return self.entries[-1] if self.entries else None

    @property
    def latest_number(self) -> int:
        return self.entries[-1].number if self.entries else 0

    @property
    def last_good_entry(self) -> HistoryEntry | None:
        """The one to which a failed change rolls back."""
        return next((each for each in reversed(self.entries) if each.result is ConfigurationOutcome.GOOD), None)

    @property
    def previous_good_entry(self) -> HistoryEntry | None:
        """The last good one before that in force."""
        return None if (current := self._last_deploy) is None else self.find_entry(current.former or 0)

    @property
    def rollback_entry(self) -> HistoryEntry | None:
        """The entry to which a plain rollback goes. After a rollback it goes no further, and never back again."""
        return self.entry_in_force if self.has_rolled_back else self.previous_good_entry

    @property
    def _last_deploy(self) -> HistoryEntry | None:
        """A rollback keeps a command's edit of the list of hosts, so that is no step to take back."""
        current = self.entry_in_force
        while current is not None and current.how.startswith(ChangeOrigin.HOST_LIST):
            current = self.find_entry(current.former or 0)
        return current

    @property
    def release(self) -> str:
        return "" if (entry := self.entry_in_force) is None else entry.configuration.release

    @property
    def previous_release(self) -> str:
        return "" if (entry := self.previous_good_entry) is None else entry.configuration.release

    @property
    def has_rolled_back(self) -> bool:
        """Whether a rollback has brought the configuration in force."""
        return (current := self._last_deploy) is not None and current.how.startswith(ChangeOrigin.ROLLBACK)

    def find_release(self, release: str) -> HistoryEntry | None:
        """Return the last entry in which a release has proven itself, if any."""
        good = (each for each in reversed(self.entries) if each.result is ConfigurationOutcome.GOOD)
        return next((each for each in good if each.configuration.release == release), None)

    @property
    def entry_in_force(self) -> HistoryEntry | None:
        """That of the configuration which the cluster runs or has on trial.

        It is not stored, but derived from the entries' outcomes. So writing one file changes both the outcome and the
        entry in force, and a crash cannot leave them inconsistent.
        """
        latest = self.latest_entry
        return self.last_good_entry if latest is not None and latest.result in _REVERTED else latest

    @property
    def rolled_back_entry(self) -> HistoryEntry | None:
        """The entry that the files still have, although it has failed or an operator has gone back from it."""
        latest = self.latest_entry
        if latest is not None and latest.rolled_back_from_number is not None:
            return self.find_entry(latest.rolled_back_from_number)
        return None if latest is self.entry_in_force else latest

    def has_overtaken(self, other: ConfigurationHistory, release: str) -> bool:
        """Return whether this host has got a release that another has never had, after that one got `release`."""
        files, latest = other.rolled_back_entry or other.entry_in_force, self.entry_in_force
        if files is None or latest is None or files.configuration.release != release or self.has_rolled_back:
            return False
        known = {parse_release_name(each.configuration.release) for each in other.entries}
        return parse_release_name(self.release) not in known and latest.former is not None and latest.at > files.at

    def is_in_force(self, configuration: Configuration) -> bool:
        """Return whether a configuration is in force or on trial.

        No configuration is in force while a failed change is paused, because the members then run different ones.
        """
        entry = self.entry_in_force
        if entry is None or entry.result is ConfigurationOutcome.PAUSED:
            return False
        return entry.configuration.is_equivalent_to(configuration)

    def with_entry(self, entry: HistoryEntry) -> ConfigurationHistory:
        by_number = {each.number: each for each in (*self.entries, entry)}
        return ConfigurationHistory(entries=tuple(by_number[number] for number in sorted(by_number)))

    def without_old_entries(self) -> ConfigurationHistory:
        """Return only the entries that decide what is in force, good and rolled back."""
        needed = (self.latest_entry, self.last_good_entry, self.rolled_back_entry)
        return ConfigurationHistory(entries=tuple(each for each in self.entries if each in needed))

    def without_reverted_entry(self) -> ConfigurationHistory:
        """Return the history up to the entry in force."""
        number = 0 if self.entry_in_force is None else self.entry_in_force.number
        return ConfigurationHistory(entries=tuple(each for each in self.entries if each.number <= number))

    def with_files_in_force(self) -> ConfigurationHistory:
        """Return the history as it counts once the files have the configuration in force again."""
        if (entry := self.entry_in_force) is None:
            return self
        return self.without_reverted_entry().with_entry(replace(entry, rolled_back_from_number=None))


def explain_unapplied(history: ConfigurationHistory) -> str:
    """Return why the configuration of the files is not in force, or an empty text if the history knows no reason."""
    entry, good, files = history.latest_entry, history.last_good_entry, history.rolled_back_entry
    if entry is None:
        return ""
    again = "" if good is None else f", and {good.number} is in force again"
    ran = [name for step in entry.steps or () if step.kind is ChangeStepKind.RUN for name in step.agents]
    stays = f"; a rollback does not undo what {format_member_list(ran)} may have done" if ran else ""
    link = _advise_on_link(history)
    if entry.result is ConfigurationOutcome.ROLLED_BACK:
        return f"configuration {entry.number} failed{again}: {entry.reason}{stays}{link}"
    if entry.result is ConfigurationOutcome.ABORTED:
        return f"configuration {entry.number} was {entry.reason}{again}{stays}{link}"
    if entry.result is ConfigurationOutcome.PAUSED:
        return f"configuration {entry.number} failed, and the change is paused: {entry.reason}"
    if files is None:
        return ""
    why = "which failed" if files.result is ConfigurationOutcome.ROLLED_BACK else f"but {entry.by} has rolled it back"
    return f"the files still have configuration {files.number}, {why}{link}"


def _advise_on_link(history: ConfigurationHistory) -> str:
    left, kept = history.rolled_back_entry, history.entry_in_force
    if left is None or kept is None or not (link := kept.configuration.release_link):
        return ""
    target = kept.configuration.links[link]
    is_elsewhere = left.configuration.links.get(link) != target
    return f"; point the link {link} at {target}, or at a new release" if is_elsewhere else ""
