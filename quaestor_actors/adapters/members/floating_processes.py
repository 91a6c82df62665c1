"""Finds and kills the processes of floating members on this host, without the help of their supervisors.

It finds them in two ways, because each way misses some. The state files lack processes that have just been started. The
environment tags may be overwritten by the process. All processes that a member has started have its tags, so they are
killed with it.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterable
from itertools import chain
from pathlib import Path

from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import Slot


class FloatingMemberKiller:
    """Finds and kills the floating members of one cluster on this host.

    The cluster is identified by the directory of its agents' state files.
    """

    def __init__(self, directory: Path) -> None:
        """Store the directory of the state files; nothing is read yet."""
        self._directory = directory

    def kill_members(self, agents: Iterable[str], must_stop: Callable[[Slot], bool]) -> dict[ProcessId, Slot]:
        """Send SIGKILL to members and to all processes that they have started; return the killed processes.

        Args:
            agents: the floating agents.
            must_stop: whether a member must not run here any more.
        """
        agents, ended = set(agents), {}
        # The state files come first: a scan of all processes of the machine takes longer.
        recorded = (found for agent in agents for found in self._iter_recorded_processes(agent))
        for process, slot in chain(recorded, self._iter_tagged_processes(agents), self._iter_orphans(agents)):
            if must_stop(slot) and (watched := processes.watch(process)) is not None:
                processes.signal_group(watched, signal.SIGKILL)
                # Some of them do not lead a process group.
                processes.kill(watched)
                processes.forget(watched)
                ended[process] = slot
        return ended

    def _iter_recorded_processes(self, agent: str) -> Iterable[tuple[ProcessId, Slot]]:
        for member in AgentStateFile(self._directory / f"{agent}.json").load().members.values():
            # The cluster never ends a foreign process.
            if member.process is not None and not member.foreign:
                yield member.process, Slot(agent, MemberName.parse(member.member_id).number)

    def _iter_orphans(self, agents: set[str]) -> Iterable[tuple[ProcessId, Slot]]:
        orphans = processes.list_orphans()
        for agent in agents if orphans else ():
            file = AgentStateFile(self._directory / f"{agent}.json")
            for name in file.load().members:
                slot = Slot(agent, MemberName.parse(name).number)
                yield from ((each.process, slot) for each in orphans if each.belongs_to(f"{file.path} {name}"))

    def _iter_tagged_processes(self, agents: set[str]) -> Iterable[tuple[ProcessId, Slot]]:
        for process, tag in processes.find_tagged_processes(f"{self._directory}/").items():
            # FILE AGENT/NUMBER INCARNATION PORT, where names may hold spaces.
            for agent in agents:
                if tag.startswith(f"{agent}.json {agent}/"):
                    number = tag.removeprefix(f"{agent}.json {agent}/").partition(" ")[0]
                    yield process, Slot(agent, int(number))
