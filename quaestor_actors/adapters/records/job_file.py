"""Stores the history of a job's runs in a file.

The file is in the log directory, because it must outlive a boot.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from quaestor_actors.core.job.record import JobHistory, format_job_record, parse_job_record
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.atomic_file import write_atomically


class JobHistoryFile:
    """The file `AGENT.runs`. If it cannot be written, the history is saved in the runtime directory instead."""

    def __init__(self, log_directory: Path, agent: str, *, runtime: Path) -> None:
        self.path = log_directory / f"{agent}.runs"
        self._fallback = runtime / self.path.name

    @property
    def is_unsaved(self) -> bool:
        """Whether the latest history is only in the runtime directory."""
        return self._fallback.exists()

    def load(self) -> JobHistory:
        """Return the history of the job's runs, which is empty if there is no file.

        Raises:
            OSError: the file cannot be read.
            ValueError: it is damaged, or of another version.
        """
        path = self._fallback if self.is_unsaved else self.path
        try:
            return parse_job_record(bounded.read_with_timeout(path, paths.read_regular_file, path).decode())
        except FileNotFoundError, NotADirectoryError:
            return JobHistory()

    def save(self, record: JobHistory) -> None:
        """Raise an OSError if it fails. It does not sync, because the supervisors of all agents would have to wait."""
        try:
            bounded.write_with_timeout(self.path, write_atomically, self.path, format_job_record(record))
        except OSError:
            with suppress(OSError):
                write_atomically(self._fallback, format_job_record(record))
            raise
        self._fallback.unlink(missing_ok=True)
