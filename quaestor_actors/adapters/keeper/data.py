"""Reads and writes the files of a managed etcd: its data directory and the keeper's state files."""

from __future__ import annotations

import ctypes
import json
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from quaestor_actors.adapters.etcd.first_start import has_lost_log, undo_unfinished_start
from quaestor_actors.adapters.etcd.wal import has_had_leader, has_write_ahead_log, read_data_owner
from quaestor_actors.core.etcd.flags import START_RECORD_FILE
from quaestor_actors.core.etcd.founding import EtcdDataStatus, EtcdDiskState
from quaestor_actors.util.atomic_file import write_atomically

TICKET_BYTES = 16
_UNTIL_RESTART = "until the next start"


class EtcdFiles:
    """The paths need not exist yet. Methods that write raise `OSError`."""

    def __init__(
        self, directory: Path, *, data: Path, etcd: Path, log: Path | None = None, owner: tuple[int, int] | None = None
    ) -> None:
        """Know where the files of one etcd are.

        Args:
            directory: contains all the other paths.
            data: has etcd's data, and the records that must vanish with it.
            etcd: etcd's `--data-dir`.
            log: etcd's `--wal-dir`; None: it has none.
            owner: the user and the group that etcd runs as; None: those of this process.
        """
        self.directory, self.etcd_data_dir, self.wal_directory = directory, etcd, log
        self.alone_file = directory / "alone"
        """The file with which an operator declares that the other hosts have lost their data for good."""
        self._data, self._owner = data, owner
        self._wal = log or etcd / "member" / "wal"
        self._database = etcd / "member" / "snap" / "db"
        self._ticket = data / "ticket"
        self._founders = data / "founders.json"
        self._damaged = data / "damaged"
        self._crashes = data / "crashes"
        self._plain_port = data / "plain-port"
        self._listed = data / "listed"
        self._waits = directory / "waits"
        self._started = directory / START_RECORD_FILE

    def prepare(self) -> None:
        """Call this before a start, while no etcd runs in the directory."""
        with _act_as(self._owner):
            if self._database.exists():
                undo_unfinished_start(self.etcd_data_dir, self.wal_directory)
        self.create()

    def create(self) -> None:
        """Create the directories, for their owner alone, and the ticket that stands for this host without data."""
        with _act_as(self._owner):
            for each in (self.directory, self._data):
                each.mkdir(mode=0o700, parents=True, exist_ok=True)
            if not has_write_ahead_log(self._wal) and not self._ticket.exists():
                write_atomically(self._ticket, os.urandom(TICKET_BYTES).hex(), is_synced=True)

    @property
    def has_lost_log(self) -> bool:
        """A new member must not start with a database that is left without its write-ahead log."""
        with _act_as(self._owner):
            return has_lost_log(self.etcd_data_dir, self.wal_directory)

    def read_state(self) -> EtcdDiskState:
        founders = json.loads(self._read(self._founders) or "{}")
        with _act_as(self._owner):
            if not has_write_ahead_log(self._wal):
                return EtcdDiskState(
                    status=EtcdDataStatus.EMPTY,
                    random_bootstrap_id=self._read(self._ticket),
                    bootstrap_id_by_founding_host=founders,
                )
            identity = read_data_owner(self._wal)
            return EtcdDiskState(
                status=EtcdDataStatus.MEMBER if has_had_leader(self._wal) else EtcdDataStatus.FOUNDING,
                bootstrap_id_by_founding_host=founders,
                member_id="" if identity is None else identity.member_id,
                cluster_id="" if identity is None else identity.cluster_id,
                is_declared_last_host_with_data=self.alone_file.exists(),
                directory=str(self._data.absolute()),
            )

    def record_founders(self, founders: Mapping[str, str]) -> None:
        self._write(self._founders, json.dumps(dict(founders), sort_keys=True))

    @property
    def was_listed(self) -> bool:
        """Whether this host, while it had no data, found itself in etcd's member list. If so, it keeps its entry."""
        return bool(self._read(self._listed))

    def record_listed(self) -> None:
        self._write(self._listed, "yes")

    @property
    def is_damaged(self) -> bool:
        """Whether this host's data was found to differ from that of the other hosts."""
        with _act_as(self._owner):
            return self._damaged.exists()

    def record_damage(self) -> None:
        self._write(self._damaged, "yes")

    @property
    def has_plain_port(self) -> bool:
        """Whether etcd listens for the others without TLS, because it is not yet secured."""
        return bool(self._read(self._plain_port))

    def record_plain_port(self, *, is_ending: bool) -> None:
        """Without `is_ending`, the port is plain from etcd's next start on. With it, only until that start."""
        self._write(self._plain_port, _UNTIL_RESTART if is_ending else "yes")

    def count_crashes(self, *, has_crashed: bool) -> int:
        """Record whether etcd's last run crashed, and return the number of crashes in a row with this data."""
        dots = self._read(self._crashes) + "." if has_crashed else ""
        self._write(self._crashes, dots)
        return len(dots)

    def record_start(self, *, is_alone: bool) -> None:
        """If etcd starts alone, `alone_file` stays for now: etcd may be killed before it has removed the others."""
        start = str(os.getpid())
        self._write(self.alone_file, start if is_alone else "")
        if self._read(self._plain_port) == _UNTIL_RESTART:
            self._write(self._plain_port, "")
        self.wait_reason = ""
        self._write(self._started, start)

    @property
    def has_started_alone(self) -> bool:
        """Whether etcd was last started because of `alone_file`, and that file still exists."""
        return self._read(self.alone_file) == self.start_id != ""

    def record_serving(self) -> None:
        """Remove the files that only the start needed. The ticket must not be used again after a loss of the data."""
        self._write(self._ticket, "")
        if self.has_started_alone:
            self._write(self.alone_file, "")
        self.wait_reason = ""

    @property
    def start_id(self) -> str:
        """A text that differs after each start of etcd."""
        return self._read(self._started)

    def move_aside(self) -> Path:
        """Rename the data directory so that etcd starts without it, and return its new path."""
        with _act_as(self._owner):
            # The log goes first, because with a log alone the host would pass for a member.
            for each in (path for path in (self.wal_directory, self._data) if path is not None and path.exists()):
                aside = next(path for number in count(1) if not (path := Path(f"{each}.unused-{number}")).exists())
                each.rename(aside)
        self.create()
        return aside.absolute()

    @property
    def wait_reason(self) -> str:
        """The reason why etcd does not start yet; empty if it is starting or has started."""
        return self._read(self._waits)

    @wait_reason.setter
    def wait_reason(self, reason: str) -> None:
        self._write(self._waits, reason)

    def _read(self, file: Path) -> str:
        """Return "" if the file cannot be read."""
        try:
            with _act_as(self._owner):
                return file.read_text(encoding="utf-8")
        except OSError:
            return ""

    def _write(self, file: Path, text: str) -> None:
        """An empty text removes the file."""
        with _act_as(self._owner):
            if not text:
                file.unlink(missing_ok=True)
            elif text != self._read(file):
                write_atomically(file, text, is_synced=file.parent == self._data)


@contextmanager
def _act_as(owner: tuple[int, int] | None) -> Iterator[None]:
    """Access files with this uid and gid, on this thread only; see setfsuid(2).

    This protects root in that user's directories, where the user could plant symlinks to other files.
    """
    if owner is None:
        yield
        return
    library = ctypes.CDLL(None)
    group, user = library.setfsgid(ctypes.c_uint32(owner[1])), library.setfsuid(ctypes.c_uint32(owner[0]))
    try:
        yield
    finally:
        library.setfsuid(user)
        library.setfsgid(group)
