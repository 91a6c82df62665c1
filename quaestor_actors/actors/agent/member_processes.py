"""Starts, finds, watches, signals and measures the processes of one agent's members."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from quaestor_actors.actors.agent.child_reaper import ChildReaper
from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.host_watch import SharedHostMonitor
from quaestor_actors.actors.agent.member_notifications import MemberNotifications
from quaestor_actors.actors.agent.member_outputs import EndedProcessOutput, MemberLogFiles
from quaestor_actors.actors.agent.port_pool import MemberPortPool
from quaestor_actors.actors.agent.process_scan import ProcessScan
from quaestor_actors.actors.agent.tagged_members import TaggedMemberScan
from quaestor_actors.adapters.members.launching import look_up_account
from quaestor_actors.adapters.members.processes import ProcessExit, WatchedProcess
from quaestor_actors.core.agent.adoption import TaggedMemberProcess
from quaestor_actors.core.agent.launch import LaunchSpec, are_all_members_launched_alike, build_launch_spec
from quaestor_actors.core.agent.member_map import get_deadline, is_starting
from quaestor_actors.core.agent.state import AgentState, MemberEventReported
from quaestor_actors.core.agent.xds_variables import add_xds_bootstrap
from quaestor_actors.core.diagnosis.cpu_time import add_reached_cpu_limit
from quaestor_actors.core.member.limits import CgroupLimits
from quaestor_actors.core.member.state import (
    CpuWaitMeasured,
    ForeignProcessFound,
    MemberEvent,
    MemoryMeasured,
    PortHeldByMember,
    ProcessExited,
    ProcessSpawned,
    SpawnFailed,
    SpawnProcess,
    StartDeferred,
    SupervisedMember,
    strip_successor_suffix,
    to_successor_id,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import can_distinguish_processes
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import AgentSpec, Slot, StopSpec
from quaestor_actors.errors import SpawnError
from quaestor_actors.util.data_classes import dataclass

KILLED_GROUP_TIMEOUT_S = 10.0
"""The seconds for which a start waits for the killed children of its previous process to release its port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberExit:
    """The exit of a member's process, with a function that collects its details later."""

    member_id: str
    fact: ProcessExited
    """The exit code and the other facts about the exit that are needed to decide what happens next."""
    build_detailed_exit_event: Callable[[], ProcessExited]
    """The function that returns the exit event with readable details, such as the last log line.

    Call it only once.

    Finding these details takes longer than starting a process.
    """


class MemberProcesses:
    """The live processes of one agent's members, by member id."""

    def __init__(self, agent: AgentContext, notifications: MemberNotifications) -> None:
        self._agent, self._notifications = agent, notifications
        self._env = agent.env
        self.logs = MemberLogFiles(agent)
        self._cached_launch_spec: tuple[AgentSpec, LaunchSpec] | None = None
        """A cached pair of an agent's specification and the launch settings that were built from it.

        It is used only if all members of the agent have the same launch settings.
        """
        self._oom_kill_detector = agent.get_shared_part(SharedHostMonitor).oom_kill_detector
        self._control_groups = agent.get_shared_part(SharedHostMonitor).get_control_groups(agent.state_path.parent)
        self._port_pool = agent.get_shared_part(MemberPortPool)
        self._pending_exits: list[MemberExit] = []
        """The process exits that `pop_pending_exits` has not returned yet."""
        self._processes: dict[str, WatchedProcess] = {}
        self._incarnations: dict[str, int] = {}
        self._announced_processes: set[ProcessId] = set()
        """The main processes that `MAINPID` has named. Only their own parents learn their exit status."""
        self._exit_holds: dict[ProcessId, Callable[[], None]] = {}
        """The processes whose exit is not reported yet, each with the function that learns of it instead."""
        self._untracked_outputs: dict[str, tuple[ProcessId, os.stat_result | None]] = {}
        """The new processes whose logs are not tracked yet, with each log's `stat` result, by member id."""
        self._killed_members: set[ProcessId] = set()
        """The main processes to which this supervisor has sent SIGKILL."""
        self._killed_groups: dict[str, tuple[int, float]] = {}
        """The process group that each member with a fixed port has left last, and the time of its kill."""

    @property
    def _spec(self) -> AgentSpec:
        return self._agent.plan.spec

    @property
    def _port_range(self) -> range:
        return self._agent.plan.member_rules.port_range

    # Starting and finding

    def spawn(self, effect: SpawnProcess, spec: AgentSpec) -> MemberEvent:
        """Start a member's process, unless its port is taken, and return the outcome."""
        name = strip_successor_suffix(effect.member_id)
        number = MemberName.parse(name).number
        launch = self._get_launch_spec(spec, number)
        if (
            self._spec.floating is not None
            and (refusal := self._explain_start_refusal(number, launch.token)) is not None
        ):
            return SpawnFailed(incarnation=effect.incarnation, reason=refusal)
        host = launch.host_name
        try:
            port = self._port_pool.choose_port(host, self._port_range) if launch.port is None else launch.port
        except OSError as error:
            reason = f"no port is available on {host}: {error.strerror or error}"
            return SpawnFailed(incarnation=effect.incarnation, reason=reason)
        # Before the port is tried, because the group may end in between.
        has_dying_children = self._has_dying_children(name)
        is_taken = launch.port is not None and self._env.ports.is_taken(host, port)
        if is_taken and not self._can_share_port(
            to_successor_id(name) if name == effect.member_id else name, launch, spec, port
        ):
            if has_dying_children:
                return StartDeferred(
                    incarnation=effect.incarnation,
                    reason=f"waits for port {port}, while the children of its previous process end",
                    extra_time_s=KILLED_GROUP_TIMEOUT_S,
                    needs_polling=True,
                )
            return self._handle_taken_port(effect, host, port)
        environment_tag = f"{self._agent.tag} {name} {effect.incarnation} {port}"
        environment = add_xds_bootstrap(self._agent.environment, launch, self._agent.plan.xds_control_plane, name)
        try:
            if launch.has_notify_socket:
                environment = {
                    **environment,
                    **self._notifications.open_socket(environment_tag, launch.watchdog_s),
                }
        except OSError as error:
            return SpawnFailed(
                incarnation=effect.incarnation, reason=f"cannot open its notify socket: {error.strerror}"
            )
        group = self._create_control_group(name, launch, environment_tag) if spec.has_limits else None
        try:
            watched = self._env.processes.spawn(
                launch if group is None else replace(launch, control_group=str(group)),
                member=environment_tag,
                port=port,
                environment=environment,
                log_path=self.logs.prepare_log(effect.member_id),
            )
        except SpawnError as error:
            return SpawnFailed(incarnation=effect.incarnation, reason=str(error))
        self._watch_process(effect.member_id, effect.incarnation, watched)
        self._control_groups.track_cgroup(watched.process.pid, group)
        self._port_pool.record_holder(port, watched.process, self._port_range)
        return ProcessSpawned(incarnation=effect.incarnation, process=watched.process, port=port)

    def _create_control_group(self, member: str, launch: LaunchSpec, environment_tag: str) -> Path | None:
        """Create a cgroup with a member's limits, and return its path, or None if that is not possible.

        The member then runs without its limits.
        """
        try:
            return self._control_groups.create_cgroup(
                CgroupLimits.from_spec_values(launch.memory_limit_bytes, launch.cpu_limit),
                member=member,
                environment_tag=environment_tag,
            )
        except OSError as error:
            self._agent.log.warning("%s runs without its limits: %s: %s", member, error.strerror, error.filename)
            return None

    def _can_share_port(self, other: str, launch: LaunchSpec, spec: AgentSpec, port: int) -> bool:
        """Return whether a member's old and new processes can listen on the same port.

        The result is False if the health check could not tell which of the two processes has answered.
        """
        previous = self._processes.get(other)
        if previous is None or not can_distinguish_processes(spec.probe, spec.environment):
            return False
        if not self._env.processes.listens_on(previous.process, port):
            # Its sockets cannot be seen, so its own health check would fail, too.
            return False
        try:
            account = look_up_account(launch)
        except SpawnError:
            # The start itself reports that.
            return True
        uid = None if account is None else account.uid
        return self._env.ports.can_be_shared(launch.host_name, port, uid=uid)

    def _get_launch_spec(self, spec: AgentSpec, number: int) -> LaunchSpec:
        if not are_all_members_launched_alike(spec):
            return build_launch_spec(spec, number)
        if self._cached_launch_spec is None or self._cached_launch_spec[0] is not spec:
            self._cached_launch_spec = spec, build_launch_spec(spec, number)
        return self._cached_launch_spec[1]

    def _explain_start_refusal(self, number: int, token: int | None) -> str | None:
        """Return why a floating member must not start on this host, or None if it may.

        Another host may run it already.
        """
        if token is None:
            return "it must not run on this host"
        from quaestor_actors.adapters.records.term_file import LeaseTermFile  # noqa: PLC0415 - seldom needed

        return LeaseTermFile(self._agent.state_path.parent).explain_why_member_may_not_start(
            Slot(self._spec.agent_type, number), token, now=self._env.boot_clock()
        )

    def _has_dying_children(self, member: str) -> bool:
        """Return whether children of a member's previous process have been killed, and have not ended yet.

        They keep its port until the kernel has freed their memory, and meanwhile /proc does not show whose it is.
        """
        if member not in self._killed_groups:
            return False
        group, killed_at = self._killed_groups[member]
        if self._env.clock() < killed_at + KILLED_GROUP_TIMEOUT_S and self._env.processes.has_process_group(group):
            return True
        del self._killed_groups[member]
        return False

    def _handle_taken_port(self, effect: SpawnProcess, host: str, port: int) -> MemberEvent:
        others = self._agent.state.all_processes
        on_port = (each for each in others if each.port == port and each.member_id != effect.member_id)
        known = (strip_successor_suffix(each.member_id) for each in on_port if each.process or each.has_foreign_process)
        if (member := next(known, None) or self._find_member_on_port(port, excluded=effect.member_id)) is not None:
            return PortHeldByMember(incarnation=effect.incarnation, port=port, holding_member=member)
        holder = self._env.ports.holder_of(port, host_name=host)
        is_successor = strip_successor_suffix(effect.member_id) != effect.member_id
        if not self._spec.probe.kind.is_run_by_prober or self._spec.floating is not None or is_successor:
            # A floating member never adopts a foreign process: the host must know its start, and end it in time.
            return SpawnFailed(incarnation=effect.incarnation, reason=f"port {port} is taken by {holder.text}")
        found = None if holder.pid is None else self._env.processes.watch_pid(holder.pid)
        if found is not None and self._env.processes.is_tagged(found.process, f"{self._agent.tag} {effect.member_id} "):
            # It is this member, left by a cluster whose state file is lost.
            self._watch_process(effect.member_id, effect.incarnation, found)
            self._track_found_cgroup(found.process.pid)
            return ProcessSpawned(incarnation=effect.incarnation, process=found.process, port=port)
        if found is not None:
            self._watch_process(effect.member_id, effect.incarnation, found, is_foreign=True)
        return ForeignProcessFound(
            incarnation=effect.incarnation,
            process=None if found is None else found.process,
            port=port,
            process_description=holder.text,
        )

    def _track_found_cgroup(self, pid: int) -> None:
        self._control_groups.track_cgroup(pid, self._control_groups.find_cgroup(pid))

    def _find_member_on_port(self, port: int, *, excluded: str) -> str | None:
        """Return the id of a running member of any agent that was started on a port, or None."""
        for tag in self._env.processes.find_tagged(f"{self._agent.state_path.parent}/").values():
            found = re.fullmatch(rf"(.+)\.json (\1/[0-9]+) [0-9]+ {port}", tag)
            if found and found[2] != excluded:
                return found[2]
        return None

    def adopt(self, member: SupervisedMember) -> bool:
        """Adopt the process that is recorded for a member, and return whether it is still running."""
        watched = self._env.processes.watch(member.process) if member.process else None
        if watched is not None:
            self._watch_process(member.member_id, member.incarnation, watched, is_foreign=member.has_foreign_process)
            self._port_pool.record_holder(member.port, watched.process, self._port_range)
            self._track_found_cgroup(watched.process.pid)
        return watched is not None

    def find_tagged_processes(self) -> list[TaggedMemberProcess]:
        """Return every live process with an environment tag of this agent."""
        found = []
        directory, start = f"{self._agent.state_path.parent}/", f"{self._agent.state_path.name} "
        scan = self._agent.get_shared_part(TaggedMemberScan)
        for process, tag in scan.find_members(self._agent, directory, start).items():
            # The agent's name may hold spaces. Any program can put nonsense into an environment.
            numbers = re.fullmatch(r"(.+/[0-9]+) ([0-9]+) ([0-9]+)", tag)
            if numbers:
                member_id, incarnation, port = numbers.groups()
                found.append(
                    TaggedMemberProcess(
                        member_id=member_id, incarnation=int(incarnation), port=int(port), process=process
                    )
                )
        return found

    def kill_duplicate_process(self, duplicate: TaggedMemberProcess) -> None:
        """Kill a surplus process that runs for a member which already has one."""
        watched = self._env.processes.watch(duplicate.process)
        if watched is not None:
            self._agent.log.warning("%s has a second process, %s: killed", duplicate.member_id, duplicate.process)
            self._env.processes.signal_group(watched, signal.SIGKILL)
            self._env.processes.forget(watched)

    # Watching and ending

    def _watch_process(
        self, member_id: str, incarnation: int, watched: WatchedProcess, *, is_foreign: bool = False
    ) -> None:
        self.unwatch_process(member_id)
        self._processes[member_id], self._incarnations[member_id] = watched, incarnation
        self._untracked_outputs[member_id] = watched.process, self.logs.take_status_at_start(member_id)
        handler = self._on_externally_started_process_exit if is_foreign else self._on_process_exited
        self._agent.watch(watched.pidfd, lambda: handler(member_id, incarnation))

    def follow_main_process(self, member_id: str, pid: int) -> ProcessId | None:
        """Make another process of a member its main process, and return it; or None if it is not the member's.

        A stop that has begun waits for all processes anyway.
        """
        former, incarnation = self._processes.get(member_id), self._incarnations.get(member_id)
        if former is None or incarnation is None or former.process in self._exit_holds:
            return None
        new = next((self._env.processes.watch(each) for each in self._list_others(member_id) if each.pid == pid), None)
        if new is None:
            self._agent.log.warning("%s has sent MAINPID=%d, which is none of its processes", member_id, pid)
            return None
        self._agent.unwatch(former.pidfd)
        self._agent.get_shared_part(ChildReaper).reap_later(former)
        self._control_groups.untrack_cgroup(former.process.pid)
        self._track_found_cgroup(pid)
        self._announced_processes = self._announced_processes - {former.process} | {new.process}
        self._processes[member_id] = new
        self._agent.watch(new.pidfd, partial(self._on_process_exited, member_id, incarnation))
        return new.process

    def track_new_outputs(self) -> None:
        """Start tracking the log files of newly started processes.

        This is as slow as starting a process, so call it only after all due members have been started.
        """
        new, self._untracked_outputs = self._untracked_outputs, {}
        for member_id, (process, found) in new.items():
            self.logs.track_output(member_id, process, found)
        self.logs.close_unused_relays()

    def pop_pending_exits(self) -> list[MemberExit]:
        """Return and clear the process exits that were collected since the last call."""
        exits, self._pending_exits = self._pending_exits, []
        return exits

    def _on_process_exited(self, member_id: str, incarnation: int) -> None:
        watched = self._processes[member_id]
        self._notifications.read_last_messages(watched.process)
        if self._processes.get(member_id) is not watched:
            # It has named another main process, or has another id now.
            return
        self._agent.unwatch(watched.pidfd)
        if watched.process in self._exit_holds:
            self._exit_holds[watched.process]()
            return
        del self._processes[member_id], self._incarnations[member_id]
        ending = self._env.processes.reap(watched)
        if watched.process in self._announced_processes:
            self._announced_processes.remove(watched.process)
            ending = replace(ending, reason=f"pid {watched.process.pid}, which it had named in MAINPID, has ended")
        if self._spec.ports:
            self._killed_groups[strip_successor_suffix(member_id)] = watched.group, self._env.clock()
        if ending.code in self._spec.restart.normal_exit_codes:
            ending = replace(ending, normal=True)
        was_killed = watched.process in self._killed_members
        self._killed_members.discard(watched.process)
        fact = ProcessExited(
            incarnation=incarnation,
            reason=ending.reason,
            is_normal=ending.normal,
            code=ending.code,
            leftover_process=self._describe_orphan(member_id, incarnation) if ending.normal else "",
        )
        output = self.logs.take_last_output(member_id)

        def build_detailed_exit_event() -> ProcessExited:
            by_limit = self._control_groups.remove_cgroup_and_explain_oom(watched.process.pid)
            if by_limit is not None and not ending.normal:
                # The common counter has this kill, too, and must not explain the end of another member with it.
                self._oom_kill_detector.refresh_kill_count()
                return self._add_exit_details(fact, replace(ending, reason=by_limit), output)
            known = ending if was_killed else self._oom_kill_detector.explain_exit(ending, watched.process.pid)
            if not was_killed:
                limit_s = dict(self._spec.rlimits).get("cpu")
                known = replace(known, reason=add_reached_cpu_limit(known.reason, used_s=known.cpu_s, limit_s=limit_s))
            return self._add_exit_details(fact, known, output)

        self._pending_exits.append(
            MemberExit(member_id=member_id, fact=fact, build_detailed_exit_event=build_detailed_exit_event)
        )

    def _add_exit_details(self, fact: ProcessExited, ending: ProcessExit, output: EndedProcessOutput) -> ProcessExited:
        try:
            reason = output.explain_exit(ending)
            if fact.is_normal and self._spec.job is None:
                return replace(fact, reason=reason)
            mask = self._agent.specs.mask_secrets
            error = "" if fact.is_normal else output.find_error_line(ending, mask, now=self._env.wall_clock())
            return replace(fact, reason=reason, error=error, output=output.read_last_line(mask))
        finally:
            output.close()

    def _describe_orphan(self, member_id: str, incarnation: int) -> str:
        """Return `pid N` for an orphan that a member's ended process has left running, or an empty string.

        The result is also empty if the agent allows such an orphan to continue as the member on the member's port.
        """
        if self._spec.ports and self._spec.probe.kind.is_run_by_prober and not self._spec.runs_each_member_once:
            return ""
        tag = f"{self._agent.tag} {strip_successor_suffix(member_id)}"
        left = (each for each in self._env.processes.list_orphans() if each.belongs_to(tag, incarnation))
        return next((f"pid {each.process.pid}" for each in left), "")

    def _on_externally_started_process_exit(self, member_id: str, incarnation: int) -> None:
        # The cluster did not start this process, so the rest of its group keeps running.
        self.unwatch_process(member_id)
        fact = ProcessExited(incarnation=incarnation, reason="the adopted process ended")
        self._pending_exits.append(MemberExit(member_id=member_id, fact=fact, build_detailed_exit_event=lambda: fact))

    def switch_to_successor(self, name: str, incarnations: tuple[int, int]) -> None:
        """Swap the ids of a member's process and its successor, so that the successor becomes the member.

        Args:
            name: the member.
            incarnations: those of the new process and of the previous one.
        """
        previous, new = self._processes.pop(name, None), self._processes.pop(to_successor_id(name), None)
        for member_id, incarnation, watched in zip(
            (name, to_successor_id(name)), incarnations, (new, previous), strict=True
        ):
            # Any of them may have ended at this moment.
            if watched is not None:
                self._processes[member_id], self._incarnations[member_id] = watched, incarnation
                self._agent.unwatch(watched.pidfd)
                self._agent.watch(watched.pidfd, partial(self._on_process_exited, member_id, incarnation))
        both = (None if watched is None else watched.process for watched in (new, previous))
        self.logs.switch_to_successor(name, *both)

    def unwatch_process(self, member_id: str) -> None:
        """Stop watching a member's process without ending it."""
        self._untracked_outputs.pop(member_id, None)
        self._incarnations.pop(member_id, None)
        if watched := self._processes.pop(member_id, None):
            self._killed_members.discard(watched.process)
            self._agent.unwatch(watched.pidfd)
            self.logs.untrack_output(member_id)
            self._control_groups.untrack_cgroup(watched.process.pid)
            self._env.processes.forget(watched)

    def forget_removed_members(self, members: Mapping[str, SupervisedMember]) -> None:
        """Forget what the ended processes of all members but these have left."""
        self._killed_groups = {name: group for name, group in self._killed_groups.items() if name in members}
        self.logs.forget_removed_members(members)

    def release_all(self) -> None:
        """Stop watching the processes of all members without ending them."""
        for member_id in list(self._processes):
            self.unwatch_process(member_id)
        self.logs.close_unused_relays()
        self._exit_holds.clear()

    def find(self, member_id: str, process: ProcessId) -> WatchedProcess | None:
        """Return a member's main process, if it is the given one and its exit has not been reported."""
        watched = self._processes.get(member_id)
        return watched if watched is not None and watched.process == process else None

    def list_running_incarnations(self, name: str) -> list[int]:
        """Return the incarnations of a member and its successor whose exits have not been reported."""
        return [self._incarnations[each] for each in (name, to_successor_id(name)) if each in self._processes]

    def hold_exit(self, process: ProcessId, on_exit: Callable[[], None]) -> None:
        """Neither reap a process nor report its exit until `release_exit`. The rest of its group lives on."""
        self._exit_holds[process] = on_exit

    def release_exit(self, name: str, process: ProcessId) -> None:
        """Report the exit of a process of a member, when it has ended."""
        del self._exit_holds[process]
        for member_id in (name, to_successor_id(name)):
            if (watched := self.find(member_id, process)) is not None:
                self._agent.unwatch(watched.pidfd)
                handler = partial(self._on_process_exited, member_id, self._incarnations[member_id])
                self._agent.watch(watched.pidfd, handler)

    def kill(self, member_id: str, process: ProcessId) -> None:
        """Kill the process group of a member, if that process still lives."""
        if (watched := self.find(member_id, process)) is not None:
            self._killed_members.add(process)
            self._env.processes.signal_group(watched, signal.SIGKILL)

    def send_stop_signal(self, main: WatchedProcess, stop: StopSpec) -> None:
        """Send the stop signal to a member whose exit has not been reported."""
        if (number := signal.Signals[stop.signal]) is signal.SIGKILL:
            self._killed_members.add(main.process)
        self._env.processes.send_stop_signal(main, number, stop.signal_target)

    def spawn_command(self, launch: LaunchSpec, member: SupervisedMember) -> WatchedProcess:
        """Start a command that belongs to a member's running process, and writes into its log.

        Raises:
            SpawnError: the command could not be started.
        """
        name = strip_successor_suffix(member.member_id)
        return self._env.processes.spawn(
            launch,
            member=f"{self._agent.tag} {name} {member.incarnation} {member.port}",
            port=member.port,
            environment=self._agent.environment,
            log_path=self.logs.get_output_path(name),
        )

    # Regular checks

    def measure_memory(self, members: Mapping[str, SupervisedMember]) -> list[MemberEventReported]:
        """Return the resident memory of every member that has a process, as `top` shows it."""
        measured = []
        for name in filter(members.__contains__, self._processes):
            processes = (self._processes[name].process, *self._list_others(name))
            used = sum(self._env.processes.rss_bytes(each.pid) or 0 for each in processes)
            fact = MemoryMeasured(incarnation=self._incarnations[name], resident_bytes=used)
            measured.append(MemberEventReported(member_id=name, fact=fact))
        return measured

    def _list_others(self, member_id: str) -> list[ProcessId]:
        """Return the processes of a running member other than its main process."""
        tag, main = f"{self._agent.tag} {strip_successor_suffix(member_id)}", self._processes[member_id].process
        return [
            each.process
            for each in self._agent.get_shared_part(ProcessScan).find_processes(tag)
            if each.process != main
            and each.belongs_to(tag, self._incarnations[member_id])
            and self._env.processes.is_kin(each.process.pid, main.pid)
        ]

    def measure_cpu_waits(self, group: AgentState) -> list[MemberEventReported]:
        """For each member that is overdue in starting, measure how long its process has waited for a CPU."""
        now, measured = self._env.clock(), []
        for member in group.select_processes(is_starting):
            if get_deadline(member) <= now and member.process is not None:
                waited_s = self._env.measure_longest_cpu_wait_s(member.process.pid)
                fact = CpuWaitMeasured(incarnation=member.incarnation, waited_s=waited_s)
                measured.append(MemberEventReported(member_id=member.member_id, fact=fact))
        return measured
