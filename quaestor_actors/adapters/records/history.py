"""The files of a cluster's history, one for each entry. The launcher writes them, and commands read them meanwhile.

Configurations may hold secrets, so only their user can read the files.
"""

from __future__ import annotations

import json
import time
from collections.abc import Container, Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from itertools import pairwise
from pathlib import Path
from typing import Any

from quaestor_actors.adapters.records.runtime_directory import make_private, write_atomically
from quaestor_actors.core.changes.history import Entry, Past, Result
from quaestor_actors.core.changes.verdict import Canary, ChangeStep, StepKind
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError

NAME = "history"
"""The folder in the cluster's log directory."""
_UNWRITTEN_NAME = "history.unwritten"
KEPT = 100
VERSION = 1
_DAMAGED = (ValueError, KeyError, TypeError, AttributeError)
"""The errors of a file that has no entry."""


class History:
    """The history in a folder.

    What cannot be written stays in memory, and is written later. So a full disk prevents no change of a
    cluster, and no way back.
    """

    def __init__(self, folder: Path, *, runtime: Path | None = None) -> None:
        """Name the folder; the first entry creates it.

        Args:
            folder: that of the entries.
            runtime: the cluster's runtime directory, which keeps unwritten entries for the next launcher.
        """
        self._folder = folder
        self._copy = None if runtime is None else runtime / _UNWRITTEN_NAME
        self._unwritten: dict[int, Entry] = {}
        self._guessed: set[int] = set()
        """The numbers that were given while the folder could not be read. A file may have them already."""
        self._last = 0
        self._last_proven: Entry | None = None
        self.fault = ""
        """Why the last entry could not be written, for people; empty: everything is written."""
        self._read_copy()

    def _read_copy(self) -> None:
        if self._copy is not None:
            # Usually there is none. The files in the folder are a whole history without it.
            with suppress(OSError, *_DAMAGED):
                document = json.loads(self._copy.read_bytes())
                entries = [_entry_of(json.loads(text)) for text in document["entries"]]
                self._unwritten, self._guessed = {each.number: each for each in entries}, set(document["guessed"])
                self._last = max(self._unwritten)

    def _write_copy(self) -> None:
        if self._copy is not None:
            # The launcher reports a runtime directory that cannot be written.
            with suppress(OSError):
                if self._unwritten:
                    entries = list(map(_text_of, self._unwritten.values()))
                    write_atomically(self._copy, json.dumps({"entries": entries, "guessed": list(self._guessed)}))
                else:
                    self._copy.unlink()

    def read(self) -> Past:
        """Return all entries that can be read."""
        try:
            found, unreadable = self._read_files()
        except OSError as error:
            found, unreadable = {}, [f"{self._folder}: {error.strerror}"]
        found = found | self._unwritten_beside(found)
        entries = _without_open_trials([entry for _, entry in sorted(found.items())])
        return Past(entries=entries, unreadable=tuple(unreadable))

    def _unwritten_beside(self, written: Container[int]) -> dict[int, Entry]:
        return {n: each for n, each in self._unwritten.copy().items() if n not in self._guessed or n not in written}

    def _read_files(self) -> tuple[dict[int, Entry], list[str]]:
        found: dict[int, Entry] = {}
        unreadable: list[str] = []
        files = bounded.read(self._folder, self._files)
        self._last = max(self._last, *files, 0)
        for number, path in sorted(files.items()):
            try:
                found[number] = bounded.read(path, _entry_in, path)
            except UnresponsiveError:
                # A part of the history would be taken for all of it.
                raise
            except FileNotFoundError:
                # The launcher has just removed it.
                continue
            except OSError as error:
                unreadable.append(f"{path}: {error.strerror}")
            except _DAMAGED as error:
                unreadable.append(f"{path}: damaged, or of a later version ({error!r})")
        return found, unreadable

    def add(
        self,
        configuration: Configuration,
        *,
        by: str,
        how: str,
        actions: tuple[str, ...] = (),
        canary: Canary | None = None,
        set_aside: int | None = None,
        steps: tuple[ChangeStep, ...] = (),
    ) -> Entry:
        """Begin the next entry, on trial. If it cannot be written, `fault` says why."""
        try:
            # A file that cannot be read keeps its number, too.
            last, last_good = bounded.read(self._folder, self._read_last)
        except OSError:
            last, last_good = 0, None
            if not self._last or self._last in self._guessed:
                self._guessed.add(self._last + 1)
        self._last = max(self._last, last) + 1
        good = [each for each in (last_good, self._last_proven) if each is not None]
        entry = Entry(
            number=self._last,
            at=time.time(),
            by=by,
            how=how,
            configuration=configuration,
            actions=actions,
            former=max((each.number for each in good), default=None),
            canary=canary,
            set_aside=set_aside,
            steps=steps,
        )
        self._write(entry)
        return entry

    def limit(self, entry: Entry, canary: Canary | None) -> Entry:
        """Note how many members get a configuration that is on trial. If it cannot be written, `fault` says why."""
        limited = replace(entry, canary=canary, result=Result.TRIAL, judged_at=None)
        self._write(limited)
        return limited

    def judge(self, entry: Entry, result: Result, reason: str = "") -> Entry:
        """Note the result of an entry. If it cannot be written, `fault` says why."""
        judged = replace(entry, result=result, reason=reason, judged_at=time.time())
        self._last_proven = judged if result is Result.GOOD else self._last_proven
        self._write(judged)
        return judged

    def remove(self, entry: Entry) -> None:
        """Remove the entry that was just added.

        Raises:
            OSError: its file stays.
        """
        if self._unwritten.pop(entry.number, None) is not None:
            self._write_copy()
        else:
            bounded.write(self._folder, (self._folder / f"{entry.number}.json").unlink)

    def _read_last(self) -> tuple[int, Entry | None]:
        files = self._files()
        return max(files, default=0), self._last_good(files)

    def _write(self, entry: Entry) -> None:
        self._unwritten[entry.number] = entry
        self.write_rest()
        if self._unwritten:
            self._write_copy()

    def write_rest(self) -> None:
        """Write the entries that are only in memory. If that is impossible, `fault` says why."""
        entries = tuple(entry for _, entry in sorted(self._unwritten.items()))
        if not entries:
            return
        try:
            bounded.write(self._folder, self._write_files, entries)
        except OperationError as error:
            self.fault = str(error)
        except OSError as error:
            self.fault = f"cannot write to {self._folder}: {error.strerror}"
        else:
            self.fault = ""
            self._unwritten.clear()
            self._write_copy()

    def _write_files(self, entries: tuple[Entry, ...]) -> None:
        make_private(self._folder, variables="QUAESTOR_LOG_DIR")
        written = self._files()
        for each in entries:
            if each.number not in self._guessed or each.number not in written:
                write_atomically(self._folder / f"{each.number}.json", _text_of(each), is_synced=True)
                self._guessed.discard(each.number)
        self._remove_old()

    def _remove_old(self) -> None:
        files = self._files()
        last_good = self._last_good(files)
        needed = set() if last_good is None else {last_good.number, last_good.former}
        for number in sorted(files)[:-KEPT]:
            if number not in needed:
                files[number].unlink(missing_ok=True)
        # A writer that was killed has left its temporary file.
        for path in self._folder.glob(".*.json.*"):
            path.unlink(missing_ok=True)

    def _last_good(self, files: Mapping[int, Path]) -> Entry | None:
        """Return the last entry that was proven; read as few files as possible, because the launcher stays small."""
        for number in sorted(files, reverse=True):
            with suppress(OSError, *_DAMAGED):
                entry = _entry_in(files[number])
                if entry.result is Result.GOOD:
                    return entry
        return None

    def _files(self) -> dict[int, Path]:
        """Return the files by their numbers.

        Raises:
            OSError: the folder cannot be read.
        """
        try:
            return {int(path.stem): path for path in self._folder.iterdir() if path.stem.isdecimal()}
        except FileNotFoundError:
            return {}


def _without_open_trials(entries: list[Entry]) -> tuple[Entry, ...]:
    """Return the entries; a trial has ended with the next entry, even if nobody could note that."""
    return tuple(
        replace(each, result=Result.REPLACED, judged_at=following.at)
        if each.result in {Result.TRIAL, Result.CANARY}
        else each
        for each, following in pairwise(entries)
    ) + tuple(entries[-1:])


def _text_of(entry: Entry) -> str:
    document = {"version": VERSION, **asdict(entry)}
    # Each byte that is not UTF-8 becomes a character of its own, so all other text stays readable in the file.
    files = {name: content.decode(errors="surrogateescape") for name, content in entry.configuration.files.items()}
    document["configuration"]["files"] = files
    del document["configuration"]["secrets"]
    return json.dumps(document, indent=1)


def _entry_in(file: Path) -> Entry:
    return _entry_of(json.loads(paths.read_regular(file)))


def _entry_of(document: Mapping[str, Any]) -> Entry:
    """Return the entry of a document. Another version may have other fields; new ones have a default."""
    if document["version"] != VERSION:
        raise ValueError(f"version {document['version']}")
    configuration = document["configuration"]
    return Entry(
        number=int(document["number"]),
        at=float(document["at"]),
        by=str(document["by"]),
        how=str(document["how"]),
        configuration=Configuration(
            files={name: text.encode(errors="surrogateescape") for name, text in configuration["files"].items()},
            folder=str(configuration["folder"]),
            links={str(link): str(target) for link, target in configuration["links"].items()},
            digest=str(configuration["digest"]),
            secrets_digest=str(configuration.get("secrets_digest", "")),
        ),
        actions=tuple(map(str, document["actions"])),
        former=document["former"],
        canary=None if document.get("canary") is None else Canary(**document["canary"]),
        result=Result(document["result"]),
        reason=str(document["reason"]),
        judged_at=document["judged_at"],
        set_aside=document.get("set_aside"),
        steps=None if document.get("steps") is None else tuple(map(_step_of, document["steps"])),
    )


def _step_of(document: Mapping[str, Any]) -> ChangeStep:
    agents, released = (tuple(map(str, document[key])) for key in ("agents", "released"))
    return ChangeStep(kind=StepKind(document["kind"]), agents=agents, released=released)
