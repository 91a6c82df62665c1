"""The file with the host's term: how long the host may run floating members, and which ones.

Three processes read it: the next coordinator after a crash, an agent's supervisor before it starts a floating member,
and the warden.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from quaestor_actors.adapters.machine.boot_clock import boot_id
from quaestor_actors.adapters.records.runtime_directory import write_atomically
from quaestor_actors.core.hosts.grants import Term
from quaestor_actors.core.spec import Slot

NAME = "floating.term"

VERSION = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class RememberedTerm:
    """A host's term, and the members that it entitles the host to run."""

    term: Term | None
    margin_s: float
    """How long before the end of the term floating members are killed."""
    agents: frozenset[str] = frozenset()
    """The floating agents, including former ones whose members may still run."""
    granted: Mapping[Slot, int] = field(default_factory=dict)
    """The members that may run, each with its fencing token."""

    @property
    def stops_at(self) -> float:
        """From when on no floating member may run, by the clock since boot."""
        return -math.inf if self.term is None else self.term.ends_at - self.margin_s


class TermFile:
    """The file in a directory. A damaged file, or one of an earlier boot, counts as missing."""

    def __init__(self, directory: Path) -> None:
        """Name the file, without opening it."""
        self._path = directory / NAME

    def load(self) -> RememberedTerm | None:
        """Return the last term that was saved, or None."""
        try:
            document = json.loads(self._path.read_text(encoding="utf-8"))
            if (document["version"], document["boot"]) != (VERSION, boot_id()):
                return None
            term = document["term"]
            return RememberedTerm(
                term=None if term is None else Term(lease=int(term["lease"]), ends_at=float(term["ends_at"])),
                margin_s=float(document["margin_s"]),
                agents=frozenset(map(str, document["agents"])),
                granted={Slot(str(agent), int(number)): int(token) for agent, number, token in document["granted"]},
            )
        except (FileNotFoundError, ValueError, KeyError, TypeError):
            return None

    def save(self, remembered: RememberedTerm) -> None:
        """Write the file.

        Raises:
            OSError: the file could not be written.
        """
        term = remembered.term
        document = {
            "version": VERSION,
            "boot": boot_id(),
            "term": None if term is None else {"lease": term.lease, "ends_at": term.ends_at},
            "margin_s": remembered.margin_s,
            "agents": sorted(remembered.agents),
            "granted": [[slot.agent, slot.number, token] for slot, token in sorted(remembered.granted.items())],
        }
        write_atomically(self._path, json.dumps(document))

    def remove(self) -> None:
        """Remove the file, if it exists."""
        self._path.unlink(missing_ok=True)

    def refusal(self, slot: Slot, token: int, *, now: float) -> str | None:
        """Return why a floating member must not start now, or None if it may.

        Args:
            slot: the member.
            token: its fencing token.
            now: seconds of the clock since boot.
        """
        found = self.load()
        if found is None or found.granted.get(slot) != token:
            return "this host may not run it now"
        if now >= found.stops_at:
            return "this host may not run it any more: its lease could not be kept alive"
        return None
