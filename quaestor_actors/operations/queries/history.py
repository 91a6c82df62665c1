"""Reads a local cluster's configuration history, and checks whether its files differ from those in force."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.records.history import HISTORY_DIRECTORY_NAME, ConfigurationHistoryStore
from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.records import find_log_directory
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.util.directory_names import read_symlinks


def load_history(name: str | None) -> tuple[Path, ConfigurationHistory]:
    """Return what `find_log_directory` does, and the history there."""
    directory = find_log_directory(name)
    return directory, read_history(directory)


def read_history(logs: Path) -> ConfigurationHistory:
    return ConfigurationHistoryStore(logs / HISTORY_DIRECTORY_NAME).read()


def require_entry(history: ConfigurationHistory, number: int) -> HistoryEntry:
    found = history.find_entry(number)
    if found is None:
        kept = (
            f"there are {history.entries[0].number} to {history.entries[-1].number}"
            if history.entries
            else "there is none yet"
        )
        raise ConflictError(f"the history has no configuration {number}; {kept}")
    return found


def require_rollback_entry(history: ConfigurationHistory) -> HistoryEntry:
    """Return the entry to which a plain rollback goes."""
    if history.rollback_entry is None:
        raise ConflictError("there is no good configuration before the current one; `quaestor history` lists them all")
    if history.has_rolled_back:
        remark_on_repeat()
    return history.rollback_entry


def remark_on_repeat(*options: str) -> None:
    other = format_advised_command("rollback", "NUMBER", *options)
    emit_remark(f"the last deploy was rolled back already, so this goes no further; `{other}` does")


def list_changed_files(configuration: Configuration) -> tuple[str, ...]:
    """Return the files and directory symlinks of a stored configuration that have since changed on disk.

    Changes of comments and spaces do not count.
    """
    links = read_symlinks(Path(configuration.folder))
    changed = [link for link, target in configuration.links.items() if links.get(link) != target]
    return (
        *changed,
        *(name for name, content in configuration.files.items() if not _has_same_values(Path(name), content)),
    )


def _has_same_values(file: Path, content: bytes) -> bool:
    try:
        if file.is_file() and file.read_bytes() == content:
            return True
    except OSError:
        return False
    # A second is long for a command, so only changed files need this.
    from quaestor_actors.config.digest import compute_config_digest
    from quaestor_actors.config.yaml.document import parse_document, read_document
    from quaestor_actors.config.yaml.report import ConfigReport

    documents = (
        read_document(file, ConfigReport(file=str(file))),
        parse_document(content, ConfigReport(file=str(file))),
    )
    now, then = (None if each is None else compute_config_digest([each]) for each in documents)
    return now == then
