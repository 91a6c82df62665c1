"""Stores the records of the tokens that this host has issued, so that they survive a reboot."""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path

from quaestor_actors.core.hosts.admission import Admission
from quaestor_actors.util import records
from quaestor_actors.util.atomic_file import sync_directory, write_atomically, write_temporary_replacement


class AdmissionStore:
    """A file for each token, and a second one once it was used. The methods raise `OSError`."""

    def __init__(self, log_directory: Path) -> None:
        self.directory = log_directory / "admissions"

    def read(self) -> list[Admission]:
        """Return all records. A damaged one admits nobody, and is left out."""
        found = []
        for file in self.directory.glob("*.json"):
            with suppress(FileNotFoundError, *records.DAMAGED):
                found.append(records.loads(Admission, file.read_bytes()))
        return found

    def add(self, admission: Admission) -> None:
        """Store a record in place of the earlier ones of its host."""
        self.revoke(admission.host)
        self.directory.mkdir(mode=0o700, exist_ok=True)
        write_atomically(self.directory / f"{admission.nonce}.json", records.dumps(admission), is_synced=True)
        sync_directory(self.directory)

    def revoke(self, host: str) -> None:
        for admission in self.read():
            if admission.host.lower() == host.lower():
                for suffix in ("json", "used"):
                    (self.directory / f"{admission.nonce}.{suffix}").unlink(missing_ok=True)

    def bind(self, admission: Admission, join_id: str) -> bool:
        """Bind an unused token to the random id of one join, and return whether it belongs to that join."""
        file, digest = self.directory / f"{admission.nonce}.used", hashlib.sha256(join_id.encode()).hexdigest()
        temporary = write_temporary_replacement(file, digest, is_synced=True)
        try:
            # Of several processes, only one creates the link.
            with suppress(FileExistsError):
                file.hardlink_to(temporary)
        finally:
            temporary.unlink()
        sync_directory(self.directory)
        return file.read_text(encoding="ascii") == digest
