"""Stores the registry's etcd lease in a file, so that a restarted registry actor can reuse it.

The file also holds the incarnation numbers that the actor has given out for other clusters' locations. So after a crash
of the actor, neither etcd nor the balancers see any change.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from pathlib import Path
from typing import Annotated

from quaestor_actors.util import records
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import Key

LEASE_FILE_NAME = "registry.lease"


@dataclass(frozen=True, slots=True, kw_only=True)
class SavedLease:
    """The state that a restarted registry actor takes from its predecessor, above all its etcd lease."""

    lease: int
    ttl_s: float
    kept_incarnations: Annotated[Mapping[str, tuple[int, int]], Key("carried")] = field(default_factory=dict)
    """The incarnation numbers that this registry has given out for locations registered by other clusters.

    They are saved so that a restart does not change them; see `core.registry.registrar.RegistrarState`.
    """


class LeaseFile:
    """A damaged file counts as missing."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / LEASE_FILE_NAME

    def load(self) -> SavedLease | None:
        try:
            return records.loads(SavedLease, self._path.read_bytes())
        except (FileNotFoundError, *records.DAMAGED):
            return None

    def save(self, saved: SavedLease) -> None:
        """Raise an OSError if the file cannot be written."""
        write_atomically(self._path, records.dumps(saved))

    def exists(self) -> bool:
        return self._path.exists()

    def remove(self) -> None:
        self._path.unlink(missing_ok=True)
