"""An agent's state file on a disk that may be full, and whose writer may be killed while it writes."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.bystander import Bystander

from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.core.agent.state import AgentState


@dataclass(slots=True, kw_only=True)
class Disk:
    """The disk on which all agents of a simple system write."""

    bystander: Bystander
    may_die: Callable[[], None]
    """Kills the actor that writes, if the test wants that now."""
    is_full: bool = False
    part: float = 0.0
    """The part of a line that is written if the disk is full."""

    def make_notes(self, path: Path) -> SimpleNotes:
        return SimpleNotes(path, self)

    def write(self) -> None:
        """Raise an error if the disk is full."""
        self.may_die()
        if self.is_full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class SimpleNotes(AgentStateFile):
    """A real file whose last line may be incomplete."""

    def __init__(self, path: Path, disk: Disk) -> None:
        super().__init__(path)
        self._disk = disk

    def save(self, group: AgentState) -> None:
        super().save(group)
        self._disk.bystander.sees_notes(str(self.path), group)

    def remove(self) -> None:
        super().remove()
        self._disk.bystander.sees_loss_of_notes(str(self.path))

    def _rewrite_file(self, group: AgentState) -> None:
        self._disk.write()
        super()._rewrite_file(group)

    def _append_records(self, records: list[dict[str, Any]]) -> None:
        size = self.path.stat().st_size
        super()._append_records(records)
        try:
            self._disk.write()
        except BaseException:
            os.truncate(self.path, size + int((self.path.stat().st_size - size) * self._disk.part))
            raise
