"""Stores in a file which floating members this host may run, and until when its lease allows it.

Three processes read it: the next coordinator after a crash, an agent's supervisor before it starts a floating member,
and the fencing watchdog.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from dataclasses import field, replace
from pathlib import Path
from typing import Annotated

from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.core.hosts.grants import HostLease
from quaestor_actors.core.spec import Slot
from quaestor_actors.util import records
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import NOT_STORED, Key

TERM_FILE_NAME = "floating.term"

FORMAT_VERSION = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class SavedLeaseTerm:
    """The saved term of a host's lease, with the floating members that the host may run during it."""

    lease_and_expiry: Annotated[HostLease | None, Key("term")]
    kill_margin_s: Annotated[float, Key("margin_s")]
    """The seconds before the end of the lease's term at which floating members are killed."""
    agents: frozenset[str] = frozenset()
    """The floating agents, including previous ones whose members may still run."""
    fencing_tokens_by_slot: Annotated[Mapping[Slot, int], NOT_STORED] = field(default_factory=dict)
    """The members that may run, each with its fencing token. The file has them as rows, in `granted`."""

    @property
    def stop_at(self) -> float:
        """The time from which no floating member may run, in seconds since the boot."""
        return -math.inf if self.lease_and_expiry is None else self.lease_and_expiry.expires_at - self.kill_margin_s


class LeaseTermFile:
    """A damaged file, or one of an earlier boot, counts as missing."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / TERM_FILE_NAME

    def load(self) -> SavedLeaseTerm | None:
        try:
            document = json.loads(self._path.read_text(encoding="utf-8"))
            if (document["version"], document["boot"]) != (FORMAT_VERSION, read_boot_id()):
                return None
            rows = records.decode(tuple[tuple[str, int, int], ...], document["granted"])
            tokens = {Slot(agent, number): token for agent, number, token in rows}
            return replace(records.decode(SavedLeaseTerm, document), fencing_tokens_by_slot=tokens)
        except (FileNotFoundError, *records.DAMAGED):
            return None

    def save(self, term: SavedLeaseTerm) -> None:
        """Raise an OSError if the file cannot be written."""
        rows = [(slot.agent, slot.number, token) for slot, token in sorted(term.fencing_tokens_by_slot.items())]
        document = {"version": FORMAT_VERSION, "boot": read_boot_id(), **records.encode(term), "granted": rows}
        write_atomically(self._path, json.dumps(document))

    def remove(self) -> None:
        self._path.unlink(missing_ok=True)

    def find_objection(self, slot: Slot, token: int, *, now: float) -> str | None:
        """Return why a floating member with this fencing token must not start. `now` is by the clock since boot."""
        found = self.load()
        if found is None or found.fencing_tokens_by_slot.get(slot) != token:
            return "this host may not run it now"
        if now >= found.stop_at:
            return "this host may not run it any more: its lease could not be kept alive"
        return None
