"""Ends the processes that an agent's members have started and left behind, once their member is stopped for good.

With `neverRunTwice` they also end before the member's next process starts.

To find them takes a look at every process of the machine. After one look, all agents whose members end within the next
tenth of a second look together.
"""

from __future__ import annotations

import signal
from collections.abc import Callable
from functools import partial
from pathlib import Path

from quaestor_actors.actors.carrier import CarriedActor, Carrier
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.member.state import EndRemains, own_name
from quaestor_actors.core.process_id import ProcessId

WAKE_KEY = "remains"
LOOK_KEY = "look for remains"
PAUSE_S = 0.1
PATIENCE_S = 3.0
"""From the polite signal to SIGKILL. It must be shorter than a supervisor's margin beyond its members' deadlines."""


class _Looks:
    """When an agent of this carrier may look next."""

    def __init__(self, _carrier: Carrier) -> None:
        self.next_at = 0.0


class MemberRemains:
    """The processes left behind by one agent's members."""

    def __init__(self, owner: CarriedActor, *, tag: str, on_gone: Callable[[], None]) -> None:
        """Begin without any.

        Args:
            owner: the agent's supervisor, which watches their descriptors.
            tag: the agent's part of its members' marks.
            on_gone: called after the last of them has ended.
        """
        self._owner = owner
        self._processes = owner.outside.processes
        self._agent_tag = tag
        self._on_gone = on_gone
        self._requested: dict[tuple[str, int | None], bool] = {}
        """Members whose remains have still to be looked for, with the incarnation, and whether to kill them at once."""
        self._ending: dict[int, WatchedProcess] = {}

    @property
    def are_gone(self) -> bool:
        """Whether all of them have ended."""
        return not self._requested and not self._ending

    @property
    def ending(self) -> list[int]:
        """The pids of those that have got a signal, and still run."""
        return [watched.process.pid for watched in self._ending.values()]

    def add(self, effect: EndRemains) -> None:
        """Remember a member that has ended."""
        self._requested[own_name(effect.member_id), effect.incarnation] = effect.force

    def end(self, polite: signal.Signals) -> None:
        """Find the remains of all remembered members, and send them the polite signal.

        If another agent has looked just now, the supervisor gets `LOOK_KEY` instead, and calls this again.
        """
        if not self._requested:
            return
        folder = f"{Path(self._agent_tag).parent}/"
        start = f"{self._agent_tag.removeprefix(folder)} "
        found = self._owner.once_for_all(("remains", folder), lambda: self._look(folder))
        if found is None:
            self._owner.wake_at(LOOK_KEY, self._owner.shared(_Looks).next_at)
            return
        requested, self._requested = self._requested, {}
        for process, tag in found.items():
            # FILE MEMBER INCARNATION PORT, where the names of the file and of the member may hold spaces.
            if not tag.startswith(start):
                continue
            member_id, incarnation, _ = tag.removeprefix(start).rsplit(" ", 2)
            force = requested.get((member_id, None), requested.get((member_id, int(incarnation))))
            if force is not None:
                self.end_process(member_id, process, signal.SIGKILL if force else polite)

    def end_process(self, member_id: str, process: ProcessId, number: signal.Signals) -> None:
        """Signal one of them if it still runs, and watch for its end."""
        if (watched := self._processes.watch(process)) is None:
            return
        self._owner.log.info("%s left %s running: ending it, too", member_id, process)
        self._ending[watched.pidfd] = watched
        self._owner.watch(watched.pidfd, partial(self._ended, watched))
        self._processes.kill(watched, number)
        self._processes.kill(watched, signal.SIGCONT)
        self._owner.wake_at(WAKE_KEY, self._owner.outside.clock() + PATIENCE_S)

    def _look(self, folder: str) -> dict[ProcessId, str] | None:
        """Return the remains of all agents; None: it is too early for another look."""
        now, looks = self._owner.outside.clock(), self._owner.shared(_Looks)
        if now < looks.next_at:
            return None
        looks.next_at = now + PAUSE_S
        return self._processes.find_remains(folder)

    def kill(self) -> None:
        """Kill the processes that have not ended after the polite signal."""
        for watched in self._ending.values():
            self._processes.kill(watched)

    def let_go_of_all(self) -> None:
        """Stop watching them."""
        for watched in self._ending.values():
            self._owner.unwatch(watched.pidfd)
            self._processes.forget(watched)
        self._ending.clear()

    def _ended(self, watched: WatchedProcess) -> None:
        self._owner.unwatch(watched.pidfd)
        del self._ending[watched.pidfd]
        self._processes.forget(watched)
        if not self._ending:
            self._owner.wake_at(WAKE_KEY, None)
            self._on_gone()
