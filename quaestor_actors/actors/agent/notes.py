"""Writes down an agent's state for a successor of its supervisor, its events for people, and its restarts to count."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.event_ring import EventRing
from quaestor_actors.adapters.records.state_file import StateFile
from quaestor_actors.adapters.records.tally import Tally
from quaestor_actors.core.agent import restart_kind
from quaestor_actors.core.agent.events import events_between
from quaestor_actors.core.agent.state import Group
from quaestor_actors.core.metrics.tallies import restarts_file


class AgentNotes:
    """The state file, the event ring and the tally of restarts of one agent."""

    def __init__(self, owner: TreeActor, *, agent: str, state_path: Path, ring: EventRing) -> None:
        """Take the files; nothing is read or written yet."""
        self._owner = owner
        self._agent = agent
        self._state_file = owner.outside.make(StateFile, state_path)
        self._ring = ring
        self._restarts = Tally(state_path.with_name(restarts_file(agent)))
        self._written = Group()
        self._has_failed = False
        self.is_job = False
        """The events of a job are about its runs, and none of these is a restart."""

    @property
    def is_behind(self) -> bool:
        """Whether something could not be written: save again after a while."""
        return self._has_failed or not self._restarts.is_kept

    def load(self) -> Group:
        """Return the predecessor's state. The first events will be the differences from it."""
        self._written = self._state_file.load()
        return self._written

    def save(self, group: Group) -> None:
        """Write down the state, then what has changed since the last time.

        If the state cannot be written, members are kept all the same. A successor then finds them by their marks.
        """
        try:
            self._state_file.save(group)
        except OSError as error:
            if not self._has_failed:
                self._owner.log.error("cannot write %s: %s", self._state_file.path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug
            self._has_failed = True
        else:
            self._has_failed = False
        before, self._written = self._written, group
        if self.is_job:
            before = replace(before, members=group.members)
        for name, kind in restart_kind.restarts_between(before, group):
            number = int(name.rpartition("/")[2])
            self._restarts.add((number - 1) * len(restart_kind.KINDS) + restart_kind.KINDS.index(kind))
        self._ring.write(events_between(before, group, agent=self._agent, at=self._ring.now))
        self._restarts.keep()

    def remove(self) -> None:
        """Remove the state file, after every member has stopped. The events stay."""
        self._state_file.remove()
