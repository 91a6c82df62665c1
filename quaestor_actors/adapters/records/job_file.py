"""The file with the record of a job. It lies in the log directory, because it must outlive a boot."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.records.runtime_directory import write_atomically
from quaestor_actors.core.job.record import Record, record_in, text_of
from quaestor_actors.files import bounded, paths


class JobFile:
    """The file `AGENT.runs`."""

    def __init__(self, log_directory: Path, agent: str) -> None:
        """Name the file, without opening it."""
        self.path = log_directory / f"{agent}.runs"

    def load(self) -> Record:
        """Return the record; an empty one if there is no file.

        Raises:
            OSError: the file cannot be read.
            ValueError: it is damaged, or of another version.
        """
        try:
            return record_in(bounded.read(self.path, paths.read_regular, self.path).decode())
        except (FileNotFoundError, NotADirectoryError):
            return Record()

    def save(self, record: Record) -> None:
        """Write the file. It does not wait for the disk, because the supervisors of all agents would wait, too.

        Raises:
            OSError: the file could not be written.
        """
        bounded.write(self.path, write_atomically, self.path, text_of(record))
