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
    """The file `AGENT.runs`, which holds the record of a job's runs."""

    def __init__(self, log_directory: Path, agent: str, *, runtime: Path) -> None:
        """Store the path of the job's history file in the log directory, without opening it.

        If that file cannot be written, the history is saved in the runtime directory instead.
        """
        self.path = log_directory / f"{agent}.runs"
        self._fallback_file_in_runtime_dir = runtime / self.path.name

    @property
    def has_unsaved_history(self) -> bool:
        """Whether the latest history is only in the runtime directory, because writing the log directory failed."""
        return self._fallback_file_in_runtime_dir.exists()

    def load(self) -> JobHistory:
        """Return the history of the job's runs, which is empty if there is no file.

        Raises:
            OSError: the file cannot be read.
            ValueError: it is damaged, or of another version.
        """
        path = self._fallback_file_in_runtime_dir if self.has_unsaved_history else self.path
        try:
            return parse_job_record(bounded.read_with_timeout(path, paths.read_regular_file, path).decode())
        except (FileNotFoundError, NotADirectoryError):
            return JobHistory()

    def save(self, record: JobHistory) -> None:
        """Write the history of the job's runs, without syncing it to the disk.

        The supervisors of all agents would have to wait for a sync.

        Raises:
            OSError: the file could not be written.
        """
        try:
            bounded.write_with_timeout(self.path, write_atomically, self.path, format_job_record(record))
        except OSError:
            with suppress(OSError):
                write_atomically(self._fallback_file_in_runtime_dir, format_job_record(record))
            raise
        self._fallback_file_in_runtime_dir.unlink(missing_ok=True)
