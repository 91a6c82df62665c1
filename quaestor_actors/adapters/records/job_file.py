"""The file with the record of a job. It lies in the log directory, because it must outlive a boot."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from quaestor_actors.adapters.records.runtime_directory import write_atomically
from quaestor_actors.core.job.record import Record, record_in, text_of
from quaestor_actors.util import bounded, paths


class JobFile:
    """The file `AGENT.runs`."""

    def __init__(self, log_directory: Path, agent: str, *, runtime: Path) -> None:
        """Name the file, without opening it. The runtime directory keeps a record that cannot be written."""
        self.path = log_directory / f"{agent}.runs"
        self._copy = runtime / self.path.name

    @property
    def is_behind(self) -> bool:
        """Whether the last record is only in the runtime directory."""
        return self._copy.exists()

    def load(self) -> Record:
        """Return the record; an empty one if there is no file.

        Raises:
            OSError: the file cannot be read.
            ValueError: it is damaged, or of another version.
        """
        path = self._copy if self.is_behind else self.path
        try:
            return record_in(bounded.read(path, paths.read_regular, path).decode())
        except (FileNotFoundError, NotADirectoryError):
            return Record()

    def save(self, record: Record) -> None:
        """Write the file. It does not wait for the disk, because the supervisors of all agents would wait, too.

        Raises:
            OSError: the file could not be written.
        """
        try:
            bounded.write(self.path, write_atomically, self.path, text_of(record))
        except OSError:
            with suppress(OSError):
                write_atomically(self._copy, text_of(record))
            raise
        self._copy.unlink(missing_ok=True)
