"""The history of a cluster that runs here or has run here, and whether its files are still those in force."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.records.history import NAME, History
from quaestor_actors.core.changes.history import Entry, Past
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.records import log_directory_of
from quaestor_actors.util.directory_names import links_in


def history_of(name: str | None) -> tuple[Path, Past]:
    """Return the log directory of a cluster, and its history.

    Args:
        name: of the cluster; None: the only one that runs, else the one that ran last.

    Raises:
        NotRunningError: no such cluster has run here.
        OperationError: several clusters run, or only another user can read the history.
    """
    directory = log_directory_of(name)
    return directory, history_in(directory)


def history_in(logs: Path) -> Past:
    """Return the history of the cluster with this log directory."""
    return History(logs / NAME).read()


def entry_of(past: Past, number: int) -> Entry:
    """Return the entry of a number.

    Raises:
        ConflictError: there is none.
    """
    found = past.entry(number)
    if found is None:
        kept = (
            f"there are {past.entries[0].number} to {past.entries[-1].number}" if past.entries else "there is none yet"
        )
        raise ConflictError(f"the history has no configuration {number}; {kept}")
    return found


def entry_before(past: Past) -> Entry:
    """Return the last good entry before the one in force.

    Raises:
        ConflictError: there is none.
    """
    if past.good_before is None:
        raise ConflictError("there is no good configuration before the current one; `quaestor history` lists them all")
    return past.good_before


def changed_since(configuration: Configuration) -> tuple[str, ...]:
    """Return the files, and the links in their folder's path, that are others now. Comments and spaces do not count."""
    links = links_in(Path(configuration.folder))
    changed = [link for link, target in configuration.links.items() if links.get(link) != target]
    return (*changed, *(name for name, content in configuration.files.items() if not _has(Path(name), content)))


def _has(file: Path, content: bytes) -> bool:
    """Return whether a file has the same values as this content."""
    try:
        if file.is_file() and file.read_bytes() == content:
            return True
    except OSError:
        return False
    # A second is long for a command, so only changed files need this.
    from quaestor_actors.config.digest import digest_of
    from quaestor_actors.config.yaml.document import document_of, read_document
    from quaestor_actors.config.yaml.report import Report

    documents = (read_document(file, Report(file=str(file))), document_of(content, Report(file=str(file))))
    now, then = (None if each is None else digest_of([each]) for each in documents)
    return now == then
