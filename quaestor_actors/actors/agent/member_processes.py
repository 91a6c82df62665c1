"""Starts, finds, watches, signals and measures the processes of one agent's members."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.actors.agent.host_watch import HostWatch
from quaestor_actors.actors.agent.member_outputs import LastOutput, MemberOutputs
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.event_ring import EventRing
from quaestor_actors.adapters.members.launching import account_of
from quaestor_actors.adapters.members.processes import Ending, WatchedProcess
from quaestor_actors.adapters.records.term_file import TermFile
from quaestor_actors.core.agent.adoption import FoundProcess
from quaestor_actors.core.agent.launch import LaunchSpec, are_started_alike, launch_spec
from quaestor_actors.core.member.limits import Limits
from quaestor_actors.core.member.state import (
    Fact,
    Member,
    MemoryMeasured,
    PortHeld,
    ProcessExited,
    Spawn,
    Spawned,
    SpawnFailed,
    StrangerFound,
    beside,
    own_name,
)
from quaestor_actors.core.probe import ProbeKind, can_tell_apart
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import AgentSpec, Slot
from quaestor_actors.errors import SpawnError

if TYPE_CHECKING:
    from quaestor_actors.core.xds.bootstrap import ControlPlane


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberEnd:
    """The end of a member's process."""

    member_id: str
    fact: ProcessExited
    """Everything that decides about what follows."""
    explain: Callable[[], ProcessExited]
    """Returns the same fact with all words for people; call it once. To find them takes longer than to start a process.
    """


ExitHandler = Callable[[MemberEnd], None]


class MemberProcesses:
    """The live processes of one agent's members, by member id."""

    def __init__(
        self,
        owner: CarriedActor,
        *,
        spec: AgentSpec,
        environment: Mapping[str, str],
        log_directory: Path,
        ring: EventRing,
        tag: str,
        on_exit: ExitHandler,
        masked: Callable[[str], str],
    ) -> None:
        """Begin without any processes.

        Args:
            owner: the agent's supervisor, which watches the processes' descriptors.
            spec: the agent's specification; the attribute may be replaced at any time.
            environment: the variables that members inherit.
            log_directory: the folder for their output.
            ring: the agent's events.
            tag: the agent's part of its members' marks, unique on this machine: the path of its state file. The file
                `floating.term` in the same folder says which floating members this host may run.
            on_exit: called after the end of each process.
            masked: returns a line of a member's output without secrets.
        """
        self.spec = spec
        self.control_plane: ControlPlane | None = None
        """Where members find services by xDS; it may be replaced at any time, and counts from the next start on."""
        self._shared: tuple[AgentSpec, LaunchSpec] | None = None
        """A specification whose members are all started alike, and how."""
        self._owner = owner
        self._outside = owner.outside
        self._environment = environment
        self._outputs = MemberOutputs(owner, log_directory, ring=ring)
        self._memory_kills = owner.shared(HostWatch).memory_kills
        self._groups = owner.shared(HostWatch).member_groups(Path(tag).parent)
        self._agent_tag = tag
        self._terms = TermFile(Path(tag).parent)
        self._on_exit = on_exit
        self._masked = masked
        self._processes: dict[str, WatchedProcess] = {}
        self._new_outputs: dict[str, tuple[ProcessId, os.stat_result | None]] = {}
        """The members whose output `follow_outputs` has to follow: their processes, and the status of their logs."""
        self._killed: set[str] = set()
        """The members to which this supervisor has sent SIGKILL."""
        self._last_marks: dict[str, str] = {}
        """Of the last process of each member."""

    # Starting and finding

    def spawn(self, effect: Spawn, spec: AgentSpec, others: Iterable[Member]) -> Fact:
        """Start a member's process by a specification, unless one of `others` or another process has its port."""
        name = own_name(effect.member_id)
        number = int(name.rpartition("/")[2])
        launch = self._launch_spec(spec, number)
        if self.spec.floating is not None and (refusal := self._refusal(number, launch.token)) is not None:
            return SpawnFailed(incarnation=effect.incarnation, reason=refusal)
        host = launch.host_name
        try:
            port = self._outside.ports.free_port(host) if launch.port is None else launch.port
        except OSError as error:
            reason = f"no port is available on {host}: {error.strerror or error}"
            return SpawnFailed(incarnation=effect.incarnation, reason=reason)
        is_taken = launch.port is not None and self._outside.ports.is_taken(host, port)
        if is_taken and not self._can_share(beside(name) if name == effect.member_id else name, launch, spec, port):
            return self._port_taken(effect, port, others)
        mark = self._last_marks[name] = f"{self._agent_tag} {name} {effect.incarnation} {port}"
        group = self._group_for(name, launch, mark) if spec.has_limits else None
        try:
            watched = self._outside.processes.spawn(
                launch if group is None else replace(launch, control_group=str(group)),
                member=mark,
                port=port,
                environment=self._environment_of(name, launch),
                log_path=self._outputs.begin(effect.member_id),
            )
        except SpawnError as error:
            return SpawnFailed(incarnation=effect.incarnation, reason=str(error))
        self._watch(effect.member_id, effect.incarnation, watched)
        self._groups.follow(watched.process.pid, group)
        return Spawned(incarnation=effect.incarnation, process=watched.process, port=port)

    def _group_for(self, member: str, launch: LaunchSpec, mark: str) -> Path | None:
        """Return a new control group with a member's limits; None: it has to run without them."""
        try:
            return self._groups.make(Limits.of(launch.memory_limit_bytes, launch.cpu_limit), member=member, mark=mark)
        except OSError as error:
            self._owner.log.warning("%s runs without its limits: %s: %s", member, error.strerror, error.filename)
            return None

    def _environment_of(self, member: str, launch: LaunchSpec) -> Mapping[str, str]:
        """Return the variables that a member inherits, with the bootstrap of xDS unless there is one already."""
        if self.control_plane is None:
            return self._environment
        from quaestor_actors.core.xds.bootstrap import FILE_VARIABLE, VARIABLE, variable_of  # noqa: PLC0415

        if {FILE_VARIABLE, VARIABLE} & {*self._environment, *dict(launch.environment), *dict(launch.secrets)}:
            return self._environment
        return {**self._environment, **variable_of(self.control_plane, member)}

    def _can_share(self, other: str, launch: LaunchSpec, spec: AgentSpec, port: int) -> bool:
        """Return whether a member's two processes may listen on one port, and a health check can tell them apart."""
        former = self._processes.get(other)
        if former is None or not can_tell_apart(spec.probe, spec.environment):
            return False
        if not self._outside.processes.listens_on(former.process, port):
            # Its sockets cannot be seen, so its own health check would fail, too.
            return False
        try:
            account = account_of(launch)
        except SpawnError:
            # The start itself reports that.
            return True
        uid = None if account is None else account.uid
        return self._outside.ports.can_be_shared(launch.host_name, port, uid=uid)

    def _launch_spec(self, spec: AgentSpec, number: int) -> LaunchSpec:
        if not are_started_alike(spec):
            return launch_spec(spec, number)
        if self._shared is None or self._shared[0] is not spec:
            self._shared = spec, launch_spec(spec, number)
        return self._shared[1]

    def _refusal(self, number: int, token: int | None) -> str | None:
        """Return why a floating member must not start here: another host may run it already."""
        if token is None:
            return "it must not run on this host"
        return self._terms.refusal(Slot(self.spec.agent_type, number), token, now=self._outside.boot_clock())

    def _port_taken(self, effect: Spawn, port: int, others: Iterable[Member]) -> Fact:
        on_port = (each for each in others if each.port == port and each.member_id != effect.member_id)
        known = (own_name(each.member_id) for each in on_port if each.process or each.foreign)
        if (member := next(known, None) or self._find_member_on(port, besides=effect.member_id)) is not None:
            return PortHeld(incarnation=effect.incarnation, port=port, holder=member)
        holder, is_successor = self._outside.ports.holder_of(port), own_name(effect.member_id) != effect.member_id
        if self.spec.probe.kind is ProbeKind.NONE or self.spec.floating is not None or is_successor:
            # A floating member never adopts a foreign process: the host must know its start, and end it in time.
            return SpawnFailed(incarnation=effect.incarnation, reason=f"port {port} is taken by {holder.text}")
        found = None if holder.pid is None else self._outside.processes.watch_pid(holder.pid)
        if found is not None and self._outside.processes.is_tagged(
            found.process, f"{self._agent_tag} {effect.member_id} "
        ):
            # It is this member, left by a cluster whose state file is lost.
            self._watch(effect.member_id, effect.incarnation, found)
            self._groups.follow(found.process.pid, self._groups.find(found.process.pid))
            return Spawned(incarnation=effect.incarnation, process=found.process, port=port)
        if found is not None:
            self._watch(effect.member_id, effect.incarnation, found, is_foreign=True)
        return StrangerFound(
            incarnation=effect.incarnation,
            process=None if found is None else found.process,
            port=port,
            holder=holder.text,
        )

    def _find_member_on(self, port: int, *, besides: str) -> str | None:
        """Return a member of any agent of this cluster that was started on a port, and still runs."""
        for tag in self._outside.processes.find_tagged(f"{Path(self._agent_tag).parent}/").values():
            found = re.fullmatch(rf"(.+)\.json (\1/[0-9]+) [0-9]+ {port}", tag)
            if found and found[2] != besides:
                return found[2]
        return None

    def adopt(self, member: Member) -> bool:
        """Watch the recorded process of a member; return whether it still runs."""
        if member.port is not None and member.member_id == own_name(member.member_id):
            self._last_marks[member.member_id] = (
                f"{self._agent_tag} {member.member_id} {member.incarnation} {member.port}"
            )
        watched = self._outside.processes.watch(member.process) if member.process else None
        if watched is not None:
            self._watch(member.member_id, member.incarnation, watched, is_foreign=member.foreign)
            self._groups.follow(watched.process.pid, self._groups.find(watched.process.pid))
        return watched is not None

    def find_all(self) -> list[FoundProcess]:
        """Return every live process with a mark of this agent."""
        found = []
        folder = f"{Path(self._agent_tag).parent}/"
        marked = self._owner.once_for_all(folder, lambda: self._outside.processes.find_tagged(folder))
        start = f"{self._agent_tag.removeprefix(folder)} "
        for process, tag in marked.items():
            if not tag.startswith(start):
                continue
            # The agent's name may hold spaces. Any program can put nonsense into an environment.
            numbers = re.fullmatch(r"(.+/[0-9]+) ([0-9]+) ([0-9]+)", tag.removeprefix(start))
            if numbers:
                member_id, incarnation, port = numbers.groups()
                found.append(
                    FoundProcess(member_id=member_id, incarnation=int(incarnation), port=int(port), process=process)
                )
        return found

    def find_remains(self, member_id: str) -> list[ProcessId]:
        """Return what the ended processes of a member have started and left running."""
        # The whole mark also finds those that have overwritten their environment, as databases do.
        prefixes = filter(None, (f"{self._agent_tag} {member_id} ", self._last_marks.get(member_id)))
        return list(dict.fromkeys(each for prefix in prefixes for each in self._outside.processes.find_remains(prefix)))

    def end_duplicate(self, duplicate: FoundProcess) -> None:
        """Kill the second process of a member."""
        watched = self._outside.processes.watch(duplicate.process)
        if watched is not None:
            self._owner.log.warning("%s has a second process, %s: killed", duplicate.member_id, duplicate.process)
            self._outside.processes.signal_group(watched, signal.SIGKILL)
            self._outside.processes.forget(watched)

    # Watching and ending

    def _watch(self, member_id: str, incarnation: int, watched: WatchedProcess, *, is_foreign: bool = False) -> None:
        self.let_go(member_id)
        self._processes[member_id] = watched
        self._new_outputs[member_id] = watched.process, self._outputs.status(member_id)
        handler = self._foreign_exited if is_foreign else self._exited
        self._owner.watch(watched.pidfd, lambda: handler(member_id, incarnation))

    def follow_outputs(self) -> None:
        """Look after the output of new processes. That takes as long as a start, so call it after the other starts."""
        new, self._new_outputs = self._new_outputs, {}
        for member_id, (process, found) in new.items():
            self._outputs.follow(member_id, process, found)

    def _exited(self, member_id: str, incarnation: int) -> None:
        watched = self._processes.pop(member_id)
        self._owner.unwatch(watched.pidfd)
        ending = self._outside.processes.reap(watched)
        was_killed = member_id in self._killed
        self._killed.discard(member_id)
        fact = ProcessExited(
            incarnation=incarnation,
            reason=ending.reason,
            normal=ending.normal,
            code=ending.code,
            left=self._left_by(member_id, incarnation) if ending.normal else "",
        )
        output = self._outputs.take_last(member_id)

        def explain() -> ProcessExited:
            by_limit = self._groups.ended(watched.process.pid)
            if by_limit is not None and not ending.normal:
                # The common counter has this kill, too, and must not explain the end of another member with it.
                self._memory_kills.look()
                return self._explained(fact, replace(ending, reason=by_limit), output)
            known = ending if was_killed else self._memory_kills.explained(ending, watched.process.pid)
            return self._explained(fact, known, output)

        self._on_exit(MemberEnd(member_id=member_id, fact=fact, explain=explain))

    def _explained(self, fact: ProcessExited, ending: Ending, output: LastOutput) -> ProcessExited:
        try:
            reason = output.explained(ending)
            if fact.normal and self.spec.job is None:
                return replace(fact, reason=reason)
            error = "" if fact.normal else output.error(ending, self._masked, now=self._outside.wall_clock())
            return replace(fact, reason=reason, error=error, output=output.line(self._masked))
        finally:
            output.close()

    def _left_by(self, member_id: str, incarnation: int) -> str:
        """Return a process that goes on after a member's end, as text for people.

        It is empty if there is none, or if the process may take the member's place on its port.
        """
        if self.spec.ports and self.spec.probe.kind is not ProbeKind.NONE and not self.spec.never_run_twice:
            return ""
        left = self._outside.processes.find_remains(f"{self._agent_tag} {member_id} {incarnation} ")
        return next((f"pid {each.pid}" for each in left), "")

    def _foreign_exited(self, member_id: str, incarnation: int) -> None:
        # The cluster did not start this process, so the rest of its group goes on.
        self.let_go(member_id)
        fact = ProcessExited(incarnation=incarnation, reason="the adopted process ended")
        self._on_exit(MemberEnd(member_id=member_id, fact=fact, explain=lambda: fact))

    def switch(self, name: str, incarnations: tuple[int, int]) -> None:
        """Let the process beside a member take the member's name, and the former one its own.

        Args:
            name: the member.
            incarnations: of its new process, and of the former one.
        """
        former, new = self._processes.pop(name, None), self._processes.pop(beside(name), None)
        for member_id, incarnation, watched in zip((name, beside(name)), incarnations, (new, former), strict=True):
            # Any of them may have ended at this moment.
            if watched is not None:
                self._processes[member_id] = watched
                self._owner.unwatch(watched.pidfd)
                self._owner.watch(watched.pidfd, partial(self._exited, member_id, incarnation))
        both = (None if watched is None else watched.process for watched in (new, former))
        self._outputs.switch(name, *both)

    def let_go(self, member_id: str) -> None:
        """Stop watching a member's process, which goes on."""
        self._killed.discard(member_id)
        self._new_outputs.pop(member_id, None)
        if watched := self._processes.pop(member_id, None):
            self._owner.unwatch(watched.pidfd)
            self._outputs.let_go(member_id)
            self._groups.let_go(watched.process.pid)
            self._outside.processes.forget(watched)

    def let_go_of_all(self) -> None:
        """Stop watching all processes, which go on."""
        for member_id in list(self._processes):
            self.let_go(member_id)

    def signal(self, member_id: str, process: ProcessId, number: signal.Signals) -> None:
        """Send a signal to the process group of a member, if that process still lives."""
        watched = self._processes.get(member_id)
        if watched is not None and watched.process == process:
            if number is signal.SIGKILL:
                self._killed.add(member_id)
            self._outside.processes.signal_group(watched, number)
            if number is not signal.SIGKILL and self._outside.processes.is_stopped(watched.process.pid):
                # A suspended process gets the polite signal only when it goes on. systemd does the same.
                self._outside.processes.signal_group(watched, signal.SIGCONT)

    # Regular checks

    def measure(self, members: Mapping[str, Member]) -> list[tuple[str, MemoryMeasured]]:
        """Return the memory of every member that has a process."""
        measured = []
        for name, watched in self._processes.items():
            used = self._outside.processes.rss_bytes(watched.process.pid)
            if used is not None and name in members:
                fact = MemoryMeasured(incarnation=members[name].incarnation, resident_bytes=used)
                measured.append((name, fact))
        return measured

    def look_at_outputs(self) -> None:
        """Repair log files that were renamed or removed, and rotate files that are too large."""
        self._outputs.look(self.spec.output)
