"""Stores the history of a cluster's configurations, with one file for each entry.

The launcher writes the files, and commands read them meanwhile. Configurations may hold secrets, so only their user can
read the files.
"""

from __future__ import annotations

import errno
import json
import os
import time
from collections.abc import Container, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

from quaestor_actors.adapters.records.runtime_directory import make_private_directory
from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.core.changes.verdict import Canary, ChangeStep
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.states import ConfigurationOutcome
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, paths, records
from quaestor_actors.util.atomic_file import sync_directory, write_atomically
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass

HISTORY_DIRECTORY_NAME = "history"
"""In the cluster's log directory."""
_UNWRITTEN_FILE_NAME = "history.unwritten"
MAX_HISTORY_ENTRIES = 100
_SPARE_FILES = 6
"""Each change writes its entry twice, so these last for three changes on a full disk."""
_SPARE_MARGIN_BYTES = 4096
FORMAT_VERSION = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class _Unwritten:
    """The entries that could not be written to the history's directory, and are stored in the runtime directory."""

    entries: tuple[str, ...]
    """The text of each entry's file."""
    guessed: frozenset[int]


class ConfigurationHistoryStore:
    """A cluster's history of configurations, stored in a directory.

    On a full disk, an entry overwrites a spare file, which needs no new space. One that cannot be written even so
    stays in the runtime directory until it can, and `write_error` keeps commands from reporting success.
    """

    def __init__(self, directory: Path, *, runtime: Path | None = None) -> None:
        """The first entry creates the directory. `runtime` keeps unwritten entries for the next launcher."""
        self._directory = directory
        self._unwritten_file = None if runtime is None else runtime / _UNWRITTEN_FILE_NAME
        self._unwritten: dict[int, HistoryEntry] = {}
        self._guessed: set[int] = set()
        """The numbers that new entries were given while the history's directory could not be read.

        They are only guesses, because a file with the same number may already exist.
        """
        self._last_number = 0
        self._last_good: HistoryEntry | None = None
        self.write_error = ""
        """Why the last entry could not be written, or empty if all are written."""
        self._load_unwritten()

    def _load_unwritten(self) -> None:
        if self._unwritten_file is not None:
            # Usually there is none. The files in the directory are a whole history without it.
            with suppress(OSError, *records.DAMAGED):
                stored = records.loads(_Unwritten, self._unwritten_file.read_bytes())
                self._unwritten = {each.number: each for each in map(parse_entry, stored.entries)}
                self._guessed = set(stored.guessed)
                self._last_number = max(self._unwritten)

    def _save_unwritten(self) -> None:
        if self._unwritten_file is not None:
            # The launcher reports a runtime directory that cannot be written.
            with suppress(OSError):
                if self._unwritten:
                    entries = tuple(map(serialize_entry, self._unwritten.values()))
                    stored = _Unwritten(entries=entries, guessed=frozenset(self._guessed))
                    write_atomically(self._unwritten_file, records.dumps(stored))
                else:
                    self._unwritten_file.unlink()

    def read(self) -> ConfigurationHistory:
        """Return all entries that can be read."""
        try:
            found, unreadable = self._read_files()
        except OSError as error:
            found, unreadable = {}, [f"{self._directory}: {error.strerror}"]
        found = found | self._select_unwritten(found)
        entries = _mark_replaced([entry for _, entry in sorted(found.items())])
        return ConfigurationHistory(entries=entries, unreadable_files=tuple(unreadable))

    def _select_unwritten(self, written: Container[int]) -> dict[int, HistoryEntry]:
        return {n: each for n, each in self._unwritten.copy().items() if n not in self._guessed or n not in written}

    def _read_files(self) -> tuple[dict[int, HistoryEntry], list[str]]:
        found: dict[int, HistoryEntry] = {}
        unreadable: list[str] = []
        files = bounded.read_with_timeout(self._directory, self._list_files)
        self._last_number = max(self._last_number, *files, 0)
        for number, path in sorted(files.items()):
            try:
                found[number] = bounded.read_with_timeout(path, _read_entry_file, path)
            except UnresponsiveError:
                # A part of the history would be taken for all of it.
                raise
            except FileNotFoundError:
                # The launcher has just removed it.
                continue
            except OSError as error:
                unreadable.append(f"{path}: {error.strerror}")
            except records.DAMAGED as error:
                unreadable.append(f"{path}: damaged, or of a later version ({error!r})")
        return found, unreadable

    def add_entry(
        self,
        configuration: Configuration,
        *,
        by: str,
        how: str,
        actions: tuple[str, ...] = (),
        canary: Canary | None = None,
        set_aside: int | None = None,
        steps: tuple[ChangeStep, ...] = (),
    ) -> HistoryEntry:
        """Add the next entry, with its trial still open. Like the other writes, this raises no error."""
        try:
            # A file that cannot be read keeps its number, too.
            last, last_good = bounded.read_with_timeout(self._directory, self._read_last)
        except OSError:
            last, last_good = 0, None
            if not self._last_number or self._last_number in self._guessed:
                self._guessed.add(self._last_number + 1)
        self._last_number = max(self._last_number, last) + 1
        good = [each for each in (last_good, self._last_good) if each is not None]
        entry = HistoryEntry(
            number=self._last_number,
            at=time.time(),
            by=by,
            how=how,
            configuration=configuration,
            actions=actions,
            former=max((each.number for each in good), default=None),
            canary=canary,
            rolled_back_from_number=set_aside,
            steps=steps,
        )
        self._write_entry(entry)
        return entry

    def record_canary(self, entry: HistoryEntry, canary: Canary | None) -> HistoryEntry:
        """Record how many members get an entry's configuration. That puts it on trial again."""
        limited = replace(entry, canary=canary, result=ConfigurationOutcome.TRIAL, judged_at=None)
        self._write_entry(limited)
        return limited

    def record_result(self, entry: HistoryEntry, result: ConfigurationOutcome, reason: str = "") -> HistoryEntry:
        judged = replace(entry, result=result, reason=reason, judged_at=time.time())
        self._last_good = judged if result is ConfigurationOutcome.GOOD else self._last_good
        self._write_entry(judged)
        return judged

    def remove_entry(self, entry: HistoryEntry) -> None:
        """Remove the entry that was just added. Raise an OSError if its file stays."""
        if self._unwritten.pop(entry.number, None) is not None:
            self._save_unwritten()
        else:
            bounded.write_with_timeout(self._directory, (self._directory / f"{entry.number}.json").unlink)

    def _read_last(self) -> tuple[int, HistoryEntry | None]:
        files = self._list_files()
        return max(files, default=0), self._find_last_good(files)

    def _write_entry(self, entry: HistoryEntry) -> None:
        self._unwritten[entry.number] = entry
        self.write_pending()
        if self._unwritten:
            self._save_unwritten()

    def write_pending(self) -> None:
        entries = tuple(entry for _, entry in sorted(self._unwritten.items()))
        if not entries:
            return
        try:
            bounded.write_with_timeout(self._directory, self._write_files, entries)
        except OperationError as error:
            self.write_error = str(error)
        except OSError as error:
            self.write_error = f"cannot write to {self._directory}: {error.strerror}"
        else:
            self.write_error = ""
            self._unwritten.clear()
            self._save_unwritten()

    def _write_files(self, entries: tuple[HistoryEntry, ...]) -> None:
        make_private_directory(self._directory, variables="QUAESTOR_LOG_DIR")
        written = self._list_files()
        for each in entries:
            if each.number not in self._guessed or each.number not in written:
                self._write_file(self._directory / f"{each.number}.json", serialize_entry(each))
                self._guessed.discard(each.number)
        sync_directory(self._directory)
        self._remove_old_entries()
        self._fill_spare_files()

    def _write_file(self, path: Path, text: str) -> None:
        try:
            write_atomically(path, text, is_synced=True)
        except OSError as error:
            spare = next(self._directory.glob(".spare-?"), None)
            if spare is None or error.errno not in {errno.ENOSPC, errno.EDQUOT}:
                raise
            with spare.open("r+b") as file:
                file.write(text.encode().ljust(spare.stat().st_size))
                file.flush()
                os.fsync(file)
            spare.replace(path)

    def reserve_space(self) -> None:
        """Write the spare files, which an earlier version has not done."""
        with suppress(OSError):
            bounded.write_with_timeout(self._directory, self._fill_spare_files)

    def _fill_spare_files(self) -> None:
        # The disk may be full, or the history empty.
        with suppress(OSError, ValueError):
            largest = max(self._list_files().values(), key=lambda each: each.stat().st_size)
            # It may end with the blanks of a spare file.
            size = len(paths.read_regular_file(largest).rstrip()) + _SPARE_MARGIN_BYTES
            for spare in (self._directory / f".spare-{number}" for number in range(_SPARE_FILES)):
                if not spare.exists() or spare.stat().st_size < size:
                    write_atomically(spare, b" " * (size * 3 // 2))

    def _remove_old_entries(self) -> None:
        files = self._list_files()
        last_good = self._find_last_good(files) if len(files) > MAX_HISTORY_ENTRIES else None
        needed = set() if last_good is None else {last_good.number, last_good.former}
        for number in sorted(files)[:-MAX_HISTORY_ENTRIES]:
            if number not in needed:
                files[number].unlink(missing_ok=True)
        # A writer that was killed has left its temporary file.
        for path in self._directory.glob(".*.json.*"):
            path.unlink(missing_ok=True)

    def _find_last_good(self, files: Mapping[int, Path]) -> HistoryEntry | None:
        """Read as few files as possible, because the launcher must stay small."""
        for number in sorted(files, reverse=True):
            with suppress(OSError, *records.DAMAGED):
                entry = _read_entry_file(files[number])
                if entry.result is ConfigurationOutcome.GOOD:
                    return entry
        return None

    def _list_files(self) -> dict[int, Path]:
        try:
            return {int(path.stem): path for path in self._directory.iterdir() if path.stem.isdecimal()}
        except FileNotFoundError:
            return {}


def _mark_replaced(entries: list[HistoryEntry]) -> tuple[HistoryEntry, ...]:
    """Give the result `replaced` to each entry that the next one has superseded before its verdict."""
    return tuple(
        replace(each, result=ConfigurationOutcome.REPLACED, judged_at=following.at)
        if each.result in {ConfigurationOutcome.TRIAL, ConfigurationOutcome.CANARY}
        else each
        for each, following in pairwise(entries)
    ) + tuple(entries[-1:])


def serialize_entry(entry: HistoryEntry) -> str:
    return json.dumps({"version": FORMAT_VERSION, **records.encode(entry)}, indent=1)


def parse_entry(text: str | bytes) -> HistoryEntry:
    """Build an entry from the text of its file, which may come from another version of quaestor."""
    document = json.loads(text)
    if document["version"] != FORMAT_VERSION:
        raise ValueError(f"version {document['version']}")
    return records.decode(HistoryEntry, document)


def _read_entry_file(file: Path) -> HistoryEntry:
    return parse_entry(paths.read_regular_file(file))
