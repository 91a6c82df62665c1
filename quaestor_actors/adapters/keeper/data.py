"""The files of an etcd that quaestor keeps: its data, the keeper's records in it, and what it waits for."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from itertools import count
from pathlib import Path

from quaestor_actors.adapters.etcd.first_start import has_lost_log, undo_unfinished_start
from quaestor_actors.adapters.etcd.wal import has_had_leader, has_log, identity_in
from quaestor_actors.adapters.machine.file_access import access_as
from quaestor_actors.adapters.records.runtime_directory import write_atomically
from quaestor_actors.core.etcd.flags import STARTED_FILE
from quaestor_actors.core.etcd.founding import DiskState, Standing

TICKET_BYTES = 16
_ENDING = "until the next start"


class EtcdFiles:
    """The directory of one etcd. Methods that write raise `OSError`."""

    def __init__(
        self, directory: Path, *, data: Path, etcd: Path, log: Path | None = None, owner: tuple[int, int] | None = None
    ) -> None:
        """Take the paths, which need not exist yet.

        Args:
            directory: has all others.
            data: has etcd's data, and the records that must vanish with it.
            etcd: etcd's `--data-dir`.
            log: etcd's `--wal-dir`; None: it has none.
            owner: the user and the group that etcd runs as; None: those of this process.
        """
        self.directory, self.etcd, self.own_log = directory, etcd, log
        self.alone = directory / "alone"
        """With this file an operator says that the other hosts have lost their data for good."""
        self._data, self._owner = data, owner
        self._log = log or etcd / "member" / "wal"
        self._database = etcd / "member" / "snap" / "db"
        self._ticket = data / "ticket"
        self._founders = data / "founders.json"
        self._invited = data / "invited.json"
        self._damaged = data / "damaged"
        self._crashes = data / "crashes"
        self._plain = data / "plain-port"
        self._listed = data / "listed"
        self._waits = directory / "waits"
        self._started = directory / STARTED_FILE

    def prepare(self) -> None:
        """Make the directory fit for a start. Call this only while no etcd runs in it."""
        with access_as(self._owner):
            if self._database.exists():
                undo_unfinished_start(self.etcd, self.own_log)
        self.create()

    def create(self) -> None:
        """Create the directories, for their owner alone, and a ticket if there is no data."""
        with access_as(self._owner):
            for each in (self.directory, self._data):
                each.mkdir(mode=0o700, parents=True, exist_ok=True)
            if not has_log(self._log) and not self._ticket.exists():
                write_atomically(self._ticket, os.urandom(TICKET_BYTES).hex(), is_synced=True)

    @property
    def has_database_alone(self) -> bool:
        """Whether etcd's database is left without its log. A new member must not begin with it."""
        with access_as(self._owner):
            return has_lost_log(self.etcd, self.own_log)

    def state(self) -> DiskState:
        """Return what this host has."""
        founders = json.loads(self._read(self._founders) or "{}")
        with access_as(self._owner):
            if not has_log(self._log):
                return DiskState(standing=Standing.EMPTY, ticket=self._read(self._ticket), founders=founders)
            identity = identity_in(self._log)
            return DiskState(
                standing=Standing.MEMBER if has_had_leader(self._log) else Standing.FOUNDING,
                founders=founders,
                member_id="" if identity is None else identity.member_id,
                cluster_id="" if identity is None else identity.cluster_id,
                is_last=self.alone.exists(),
                directory=str(self._data.absolute()),
            )

    def note_founders(self, founders: Mapping[str, str]) -> None:
        """Note with which hosts this one founds a cluster."""
        self._write(self._founders, json.dumps(dict(founders), sort_keys=True))

    @property
    def invited(self) -> dict[str, str]:
        """The tickets for which this host has had members added, each by a key that names the member."""
        found: dict[str, str] = json.loads(self._read(self._invited) or "{}")
        return found

    def invite(self, key: str, ticket: str) -> None:
        """Note that a member is about to be added, and for which ticket."""
        self._write(self._invited, json.dumps(self.invited | {key: ticket}))

    @property
    def was_listed(self) -> bool:
        """Whether this host, without data, has found itself among the members of etcd. It keeps that place."""
        return bool(self._read(self._listed))

    def note_listed(self) -> None:
        """Note that this host is among the members of etcd."""
        self._write(self._listed, "yes")

    @property
    def is_damaged(self) -> bool:
        """Whether the data is not that of the other hosts."""
        with access_as(self._owner):
            return self._damaged.exists()

    def note_damage(self) -> None:
        """Note that the data is not that of the other hosts."""
        self._write(self._damaged, "yes")

    @property
    def has_plain_port(self) -> bool:
        """Whether etcd listens for the others without TLS, because it is not yet secured."""
        return bool(self._read(self._plain))

    def note_plain_port(self, *, is_ending: bool) -> None:
        """Note that etcd listens without TLS: from its next start on, or only until then."""
        self._write(self._plain, _ENDING if is_ending else "yes")

    def count_crashes(self, *, has_crashed: bool) -> int:
        """Note how etcd's last run has ended, and return how many runs in a row have crashed with this data."""
        marks = self._read(self._crashes) + "." if has_crashed else ""
        self._write(self._crashes, marks)
        return len(marks)

    def note_start(self, *, is_alone: bool) -> None:
        """Note that etcd starts now. If it drops the other members, it may be killed before that: `alone` stays."""
        start = str(os.getpid())
        self._write(self.alone, start if is_alone else "")
        if self._read(self._plain) == _ENDING:
            self._write(self._plain, "")
        self.waits = ""
        self._write(self._started, start)

    @property
    def has_started_alone(self) -> bool:
        """Whether the last start has acted on the file `alone`, which is still there."""
        return self._read(self.alone) == self.last_start != ""

    def note_serving(self) -> None:
        """Note that etcd serves. Its ticket must be of no use if the data is lost, and `alone` has had its effect."""
        self._write(self._ticket, "")
        if self.has_started_alone:
            self._write(self.alone, "")
        self.waits = ""

    @property
    def last_start(self) -> str:
        """A text that differs after each start of etcd."""
        return self._read(self._started)

    def move_aside(self) -> Path:
        """Rename the data, and return its new place."""
        with access_as(self._owner):
            # The log goes first, because with a log alone the host would pass for a member.
            for each in (path for path in (self.own_log, self._data) if path is not None and path.exists()):
                aside = next(path for number in count(1) if not (path := Path(f"{each}.unused-{number}")).exists())
                each.rename(aside)
        self.create()
        return aside.absolute()

    @property
    def waits(self) -> str:
        """Why the etcd does not start yet; empty: it does, or has."""
        return self._read(self._waits)

    @waits.setter
    def waits(self, reason: str) -> None:
        self._write(self._waits, reason)

    def _read(self, file: Path) -> str:
        """Return the content of a file; empty: there is none."""
        try:
            with access_as(self._owner):
                return file.read_text(encoding="utf-8")
        except OSError:
            return ""

    def _write(self, file: Path, text: str) -> None:
        """Give a file another content; empty: remove it."""
        with access_as(self._owner):
            if not text:
                file.unlink(missing_ok=True)
            elif text != self._read(file):
                write_atomically(file, text, is_synced=file.parent == self._data)
