"""Reads and writes the files of a managed etcd: its data directory and the keeper's state files."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from itertools import count
from pathlib import Path

from quaestor_actors.adapters.etcd.first_start import has_lost_write_ahead_log, undo_unfinished_start
from quaestor_actors.adapters.etcd.wal import has_had_leader, has_write_ahead_log, read_data_owner
from quaestor_actors.adapters.machine.file_access import access_files_as_user
from quaestor_actors.core.etcd.flags import START_RECORD_FILE
from quaestor_actors.core.etcd.founding import EtcdDataStatus, EtcdDiskState
from quaestor_actors.util.atomic_file import write_atomically

JOIN_TICKET_BYTES = 16
_PLAINTEXT_UNTIL_RESTART_MARKER = "until the next start"


class EtcdFiles:
    """The data directory and the keeper's state files of one etcd.

    Methods that write raise `OSError`.
    """

    def __init__(
        self, directory: Path, *, data: Path, etcd: Path, log: Path | None = None, owner: tuple[int, int] | None = None
    ) -> None:
        """Store the paths, which need not exist yet.

        Args:
            directory: contains all the other paths.
            data: has etcd's data, and the records that must vanish with it.
            etcd: etcd's `--data-dir`.
            log: etcd's `--wal-dir`; None: it has none.
            owner: the user and the group that etcd runs as; None: those of this process.
        """
        self.directory, self.etcd_data_dir, self.wal_directory = directory, etcd, log
        self.other_hosts_lost_flag_file = directory / "alone"
        """The file with which an operator declares that the other hosts have lost their data for good."""
        self._data_and_records_directory, self._owner_uid_and_gid = data, owner
        self._effective_wal_directory = log or etcd / "member" / "wal"
        self._database_file = etcd / "member" / "snap" / "db"
        self._join_ticket_file = data / "ticket"
        self._founding_hosts_file = data / "founders.json"
        self._admitted_tickets_file = data / "invited.json"
        self._damage_flag_file = data / "damaged"
        self._crash_count_file = data / "crashes"
        self._plaintext_peer_port_file = data / "plain-port"
        self._membership_flag_file = data / "listed"
        self._start_delay_reason_file = directory / "waits"
        self._start_id_file = directory / START_RECORD_FILE

    def prepare_for_start(self) -> None:
        """Prepare the directory for a start of etcd. Call this only while no etcd runs in it."""
        with access_files_as_user(self._owner_uid_and_gid):
            if self._database_file.exists():
                undo_unfinished_start(self.etcd_data_dir, self.wal_directory)
        self.create_directories()

    def create_directories(self) -> None:
        """Create etcd's directories, and a random ticket that identifies this host while it has no data.

        The directories are accessible only to their owner.
        """
        with access_files_as_user(self._owner_uid_and_gid):
            for each in (self.directory, self._data_and_records_directory):
                each.mkdir(mode=0o700, parents=True, exist_ok=True)
            if not has_write_ahead_log(self._effective_wal_directory) and not self._join_ticket_file.exists():
                write_atomically(self._join_ticket_file, os.urandom(JOIN_TICKET_BYTES).hex(), is_synced=True)

    @property
    def has_database_without_wal(self) -> bool:
        """Whether etcd's database file exists although its write-ahead log (WAL) is missing.

        A new etcd member must not start with such a leftover database.
        """
        with access_files_as_user(self._owner_uid_and_gid):
            return has_lost_write_ahead_log(self.etcd_data_dir, self.wal_directory)

    def read_disk_state(self) -> EtcdDiskState:
        """Return the state of this host's etcd data on disk."""
        founders = json.loads(self._read_file(self._founding_hosts_file) or "{}")
        with access_files_as_user(self._owner_uid_and_gid):
            if not has_write_ahead_log(self._effective_wal_directory):
                return EtcdDiskState(
                    status=EtcdDataStatus.EMPTY,
                    random_bootstrap_id=self._read_file(self._join_ticket_file),
                    bootstrap_id_by_founding_host=founders,
                )
            identity = read_data_owner(self._effective_wal_directory)
            return EtcdDiskState(
                status=EtcdDataStatus.MEMBER
                if has_had_leader(self._effective_wal_directory)
                else EtcdDataStatus.FOUNDING,
                bootstrap_id_by_founding_host=founders,
                member_id="" if identity is None else identity.member_id,
                cluster_id="" if identity is None else identity.cluster_id,
                is_declared_last_host_with_data=self.other_hosts_lost_flag_file.exists(),
                directory=str(self._data_and_records_directory.absolute()),
            )

    def record_founding_hosts(self, founders: Mapping[str, str]) -> None:
        """Record the hosts with which this host founds an etcd cluster."""
        self._write_or_remove_file(self._founding_hosts_file, json.dumps(dict(founders), sort_keys=True))

    @property
    def tickets_of_admitted_hosts(self) -> frozenset[str]:
        """The tickets of the hosts that 0.3.0 has added as voters here, which may still have to start."""
        return frozenset(json.loads(self._read_file(self._admitted_tickets_file) or "{}").values())

    @property
    def was_host_in_member_list(self) -> bool:
        """Whether this host, while it had no etcd data, found itself in etcd's member list.

        If so, it keeps its entry in that list.
        """
        return bool(self._read_file(self._membership_flag_file))

    def record_host_in_member_list(self) -> None:
        """Record that this host is among the members of etcd."""
        self._write_or_remove_file(self._membership_flag_file, "yes")

    @property
    def is_damaged(self) -> bool:
        """Whether this host's data was found to differ from that of the other hosts."""
        with access_files_as_user(self._owner_uid_and_gid):
            return self._damage_flag_file.exists()

    def record_damage(self) -> None:
        """Record that this host's data differs from that of the other hosts."""
        self._write_or_remove_file(self._damage_flag_file, "yes")

    @property
    def has_plaintext_peer_port(self) -> bool:
        """Whether etcd listens for the others without TLS, because it is not yet secured."""
        return bool(self._read_file(self._plaintext_peer_port_file))

    def record_plaintext_peer_port(self, *, is_ending: bool) -> None:
        """Record that this host's etcd uses no TLS on the port for the other hosts.

        Without `is_ending`, this holds from etcd's next start on. With `is_ending`, it holds only until that start.
        """
        self._write_or_remove_file(
            self._plaintext_peer_port_file, _PLAINTEXT_UNTIL_RESTART_MARKER if is_ending else "yes"
        )

    def update_crash_count(self, *, has_crashed: bool) -> int:
        """Record whether etcd's last run crashed, and return the number of crashes in a row with this data."""
        crash_dots = self._read_file(self._crash_count_file) + "." if has_crashed else ""
        self._write_or_remove_file(self._crash_count_file, crash_dots)
        return len(crash_dots)

    def record_start(self, *, is_alone: bool) -> None:
        """Record in the state files that etcd starts now.

        If etcd starts without the other hosts, the operator's `other_hosts_lost_flag_file` is kept for now, because
        etcd may be killed before it has removed the other members.
        """
        start = str(os.getpid())
        self._write_or_remove_file(self.other_hosts_lost_flag_file, start if is_alone else "")
        if self._read_file(self._plaintext_peer_port_file) == _PLAINTEXT_UNTIL_RESTART_MARKER:
            self._write_or_remove_file(self._plaintext_peer_port_file, "")
        self.start_delay_reason = ""
        self._write_or_remove_file(self._start_id_file, start)

    @property
    def has_started_without_other_hosts(self) -> bool:
        """Whether etcd was last started without the other hosts, because of `other_hosts_lost_flag_file`.

        It is true only while that file still exists.
        """
        return self._read_file(self.other_hosts_lost_flag_file) == self.last_etcd_start_id != ""

    def record_etcd_is_serving(self) -> None:
        """Record that etcd now serves requests, by removing the files that were only needed for its start.

        This host's join ticket is removed, so that it cannot be used again after a loss of the data. The operator's
        `other_hosts_lost_flag_file` is removed if etcd was started because of it.
        """
        self._write_or_remove_file(self._join_ticket_file, "")
        if self.has_started_without_other_hosts:
            self._write_or_remove_file(self.other_hosts_lost_flag_file, "")
        self.start_delay_reason = ""

    @property
    def last_etcd_start_id(self) -> str:
        """A text that differs after each start of etcd."""
        return self._read_file(self._start_id_file)

    def move_data_aside(self) -> Path:
        """Rename the data directory so that etcd starts without it, and return its new path."""
        with access_files_as_user(self._owner_uid_and_gid):
            # The log goes first, because with a log alone the host would pass for a member.
            for each in (
                path
                for path in (self.wal_directory, self._data_and_records_directory)
                if path is not None and path.exists()
            ):
                aside = next(path for number in count(1) if not (path := Path(f"{each}.unused-{number}")).exists())
                each.rename(aside)
        self.create_directories()
        return aside.absolute()

    @property
    def start_delay_reason(self) -> str:
        """The reason why etcd does not start yet; empty if it is starting or has started."""
        return self._read_file(self._start_delay_reason_file)

    @start_delay_reason.setter
    def start_delay_reason(self, reason: str) -> None:
        self._write_or_remove_file(self._start_delay_reason_file, reason)

    def _read_file(self, file: Path) -> str:
        """Return the content of a file, or an empty string if it cannot be read."""
        try:
            with access_files_as_user(self._owner_uid_and_gid):
                return file.read_text(encoding="utf-8")
        except OSError:
            return ""

    def _write_or_remove_file(self, file: Path, text: str) -> None:
        """Write a text to a file, or remove the file if the text is empty."""
        with access_files_as_user(self._owner_uid_and_gid):
            if not text:
                file.unlink(missing_ok=True)
            elif text != self._read_file(file):
                write_atomically(file, text, is_synced=file.parent == self._data_and_records_directory)
